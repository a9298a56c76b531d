// Gossip SGD for the `weights` part (SPEC 7.5). A linear classifier is trained between exchanges on standardized features.
//
// The task's training run (training_runs.js) supplies the scaling. A new revision converts the weights, and a new run resets them.

import { ExchangePart, stateFromHex, stateToHex } from "./exchange.js";
import { identityScaling, rescaleWeights, rescaleControlVariate, computeScaling, standardize } from "./feature_scaling.js";
import { sha256 } from "./identity.js";
import { toBytes } from "./payload.js";
import { emptyState, norm } from "./state_vector.js";
import { CONTROL_GAIN, runLocalUpdate } from "./training.js";
import { TRAINING_RUNS } from "./training_runs.js";

const MAX_NORM = 10_000;
/** The decay per exchange of the weights' exponential moving average. */
const AVERAGE_DECAY = 0.8;

export const weightsManifest = ({ columns, target }) => [
  { name: "coef", shape: [columns.length, target.classes.length] },
  { name: "intercept", shape: [target.classes.length] },
];

/** Count the copies of each row, under a short hash of its features and class. */
function countRows(samples) {
  const counts = {};
  for (const { z, y } of samples) {
    const hash = sha256(toBytes(Float64Array.of(...z, y))).toString("base64", 0, 9);
    counts[hash] = (counts[hash] ?? 0) + 1;
  }
  return counts;
}

export class GossipWeights extends ExchangePart {
  /** True if a local update has run since the last exchange (7.5.3). */
  isReady = false;

  constructor(participation, samples, saved) {
    const { task } = participation;
    super(participation, "weights", weightsManifest(task), { encoding: task.encoding, weight: samples.length }, saved);
    this.samples = samples;
    this.state ??= emptyState(this.manifest);
    /** The moving average used for prediction, which is less noisy than the current weights (7.5.3). */
    this.average = saved ? stateFromHex(saved.average) : this.state;
    this.control = saved ? stateFromHex(saved.control) : emptyState(this.manifest);
    // The sum of n h over the contributors stays 0 only if h follows a change of n inversely (7.9.6).
    if (saved) this.control = this.control.map((value) => (value * saved.weight) / this.weight);
    this.exchanges = saved?.exchanges ?? 0;
    this.rowCounts = countRows(samples);
    this.hasLostRows = Object.entries(saved?.rowCounts ?? {}).some(([hash, count]) => count > (this.rowCounts[hash] ?? 0));
    /** The statistics that define the feature scaling (7.5.2). */
    this.basis = saved?.basis ? stateFromHex(saved.basis) : null;
    if (this.basis) this.#scaleRows();
  }

  serialize() {
    const { average, control, exchanges, basis, weight, rowCounts } = this;
    return {
      ...super.serialize(),
      average: stateToHex(average),
      control: stateToHex(control),
      exchanges,
      weight,
      rowCounts,
      basis: basis && stateToHex(basis),
    };
  }

  #scaleRows() {
    const { task } = this.participation;
    this.scale = computeScaling(task, this.basis);
    this.rows = this.samples.map(({ z, y }) => ({ x: standardize(task, this.scale, z), y }));
  }

  findRefusalReason(now) {
    return super.findRefusalReason(now) ?? (this.basis ? null : "nothing-yet");
  }

  acceptsPartner(connection) {
    return connection.capabilities.has(TRAINING_RUNS);
  }

  get hasRunningEpoch() {
    return this.basis !== null;
  }

  observeEpoch(epoch, connection, now) {
    if (epoch.number !== 0 || epoch.starter !== this.epoch.starter) this.participation.run.sendScaling(connection, now);
  }

  onRefuse(exchange, message, now) {
    super.onRefuse(exchange, message, now);
    if (message.reason === "nothing-yet") this.participation.run.sendScaling(exchange.connection, now);
  }

  beforePayload(connection) {
    this.participation.run.announceContributors(connection);
  }

  acceptsWeight() {
    return true;
  }

  isPlausibleState(state) {
    return norm(state) <= MAX_NORM;
  }

  /** Return to the state in which every peer begins a run (7.9.4). The caller must then adopt a scaling. */
  reset() {
    this.leave();
    this.state = emptyState(this.manifest);
    this.average = emptyState(this.manifest);
    this.control = emptyState(this.manifest);
    Object.assign(this, { exchanges: 0, basis: null, isReady: false });
  }

  /** Go on in the scaling that the statistics `basis` define, with the same predictions (7.5.5). */
  adoptScaling(epoch, basis) {
    this.interrupt();
    const before = this.basis && this.scale;
    Object.assign(this, { epoch, basis });
    this.#scaleRows();
    if (!before) return;
    this.state = rescaleWeights(this.state, before, this.scale);
    this.average = rescaleWeights(this.average, before, this.scale);
    this.control = rescaleControlVariate(this.control, before, this.scale);
    // Training makes up for a lost update of the weights, but never for one of the control variate (7.9.6).
    for (const doubt of this.doubts.values()) {
      doubt.delta = emptyState(this.manifest);
      doubt.correction = rescaleControlVariate(doubt.correction, before, this.scale);
    }
  }

  tick(now) {
    super.tick(now);
    if (!this.basis || this.isReady) return;
    this.state = runLocalUpdate(this.rows, this.state, this.control, this.participation.task.alpha, this.exchanges);
    this.isReady = true;
  }

  /** Return an update's change of n h, which cancels the partner's even if n changes before it is applied. */
  computeCorrection(delta) {
    return delta.map((value) => this.weight * CONTROL_GAIN * value);
  }

  onUpdate({ correction }) {
    this.control = this.control.map((value, k) => value + correction[k] / this.weight);
    this.average = this.average.map((value, k) => AVERAGE_DECAY * value + (1 - AVERAGE_DECAY) * this.state[k]);
    this.exchanges += 1;
    this.isReady = false;
  }

  /** The averaged weights that other peers may fetch, or null before the first exchange (5.7.2). */
  get published() {
    return this.exchanges > 0 ? { epoch: this.epoch, state: this.average } : null;
  }

  /** Return the averaged weights in the unscaled units of 7.3.1, and the control variate in the current scaling. */
  describeState() {
    return {
      ...this.toNamedArrays(rescaleWeights(this.average, this.scale, identityScaling(this.participation.task))),
      control: [...this.control],
    };
  }
}
