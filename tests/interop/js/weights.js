// Gossip SGD for the `weights` part (SPEC 7.5). A linear classifier is trained between exchanges on standardized features.
//
// The part follows the epoch of the converged statistics that define the scaling. A new epoch rescales the weights instead of resetting
// them.

import { ExchangePart, isHigher, stateFromHex, stateToHex } from "./exchange.js";
import { identityScaling, rescaleWeights, rescaleControlVariate, computeScaling, standardize } from "./feature_scaling.js";
import { emptyState, norm } from "./state_vector.js";
import { CONTROL_GAIN, runLocalUpdate } from "./training.js";

const MAX_NORM = 10_000;
/** The decay per exchange of the weights' exponential moving average. */
const AVERAGE_DECAY = 0.8;

export const weightsManifest = ({ columns, target }) => [
  { name: "coef", shape: [columns.length, target.classes.length] },
  { name: "intercept", shape: [target.classes.length] },
];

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
    this.exchanges = saved?.exchanges ?? 0;
    /** The statistics that define the feature scaling for this epoch (7.5.5). */
    this.basis = saved?.basis ? stateFromHex(saved.basis) : null;
    if (this.basis) this.#scaleRows();
  }

  serialize() {
    const { average, control, exchanges, basis } = this;
    return {
      ...super.serialize(),
      average: stateToHex(average),
      control: stateToHex(control),
      exchanges,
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

  observeEpoch(epoch, connection, now) {
    this.participation.observeWeightsEpoch(epoch, connection, now);
  }

  acceptsWeight() {
    return true;
  }

  isPlausibleState(state) {
    return norm(state) <= MAX_NORM;
  }

  /** Move the weights and drift parts to the epoch of newly converged statistics in one durable step (5.1.7, 7.5.7). */
  enterEpoch({ epoch, state }) {
    this.leave();
    const before = this.basis && this.scale;
    Object.assign(this, { epoch, basis: state });
    this.#scaleRows();
    if (before) {
      this.state = rescaleWeights(this.state, before, this.scale);
      this.average = rescaleWeights(this.average, before, this.scale);
      this.control = rescaleControlVariate(this.control, before, this.scale);
    }
    this.participation.drift.start(epoch);
    this.peer.save();
  }

  tick(now) {
    super.tick(now);
    const { published } = this.participation.statistics;
    if (published && isHigher(published.epoch, this.epoch)) this.enterEpoch(published);
    // Cards that were signed at the same time have equal numbers, so a later merge can have a lower epoch (19.1.4).
    const merged = this.participation.stored?.result;
    if (merged && isHigher(this.epoch, merged.epoch)) this.enterEpoch(merged);
    if (!this.basis || this.isReady) return;
    this.state = runLocalUpdate(this.rows, this.state, this.control, this.participation.task.alpha, this.exchanges);
    this.isReady = true;
  }

  onUpdate(delta) {
    this.control = this.control.map((value, k) => value + CONTROL_GAIN * delta[k]);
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
