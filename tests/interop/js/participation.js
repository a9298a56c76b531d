// A peer's participation in one task: the task's parts and the state that they share.

import { GossipStatistics } from "./gossip_statistics.js";
import { ResultTransfer } from "./results.js";
import { encodeRows, computeMoments } from "./statistics.js";
import { PlannedAggregation } from "./planned_secagg.js";
import { resolveThresholds } from "./tasks.js";
import { TrainingRun } from "./training_runs.js";
import { GossipWeights } from "./weights.js";

const EPOCH_SLACK_S = 86_400;

/** The supported models that train weights in addition to computing statistics. */
const TRAINED_MODELS = new Set(["logistic"]);

export class TaskParticipation {
  /** Create the parts for the decoded task card `opened`. */
  constructor(opened, rows, peer, saved) {
    Object.assign(this, { task: opened.value, id: opened.id, original: opened.original ?? opened, stored: opened.stored, peer });
    const samples = encodeRows(this.task, rows);
    this.rows = samples.length;
    this.hasLeft = saved?.hasLeft ?? false;
    this.secagg = this.task.privacy === "sums" ? new PlannedAggregation(this, samples, saved?.statistics) : null;
    this.statistics = this.secagg ?? new GossipStatistics(this, computeMoments(this.task, samples), saved?.statistics);
    if (saved?.erasedEpoch) this.statistics.epoch = { number: saved.erasedEpoch, starter: peer.me };
    this.results = new ResultTransfer(this);
    this.parts = [this.statistics];
    if (!TRAINED_MODELS.has(this.task.model)) return;
    this.weights = new GossipWeights(this, samples, saved?.weights);
    this.run = new TrainingRun(this, saved?.run);
    this.parts.push(this.weights);
  }

  serialize() {
    const parts = Object.fromEntries(this.parts.map((part) => [part.part, part.serialize()]));
    return { ...parts, run: this.run?.serialize(), hasLeft: this.hasLeft };
  }

  /** Release the connections of all active exchanges. */
  onDisconnect() {
    for (const part of this.parts) part.onDisconnect();
  }

  /** Leave the task. Applied exchanges are remembered so that RESOLVE can still be answered. */
  leave() {
    for (const part of this.parts) part.leave();
    this.hasLeft = true;
  }

  /** Rejoin the task in a new epoch, because the local rows would count twice in the old one (5.1.8). */
  rejoin(now) {
    if (this.hasLeft) this.statistics.startEpoch(now);
    this.hasLeft = false;
  }

  part(name) {
    return this.parts.find(({ part }) => part === name);
  }

  /** True if the row count meets the task's minimum and, under secure aggregation, its maximum (5.9.7). */
  get hasRows() {
    const { min_rows, max_rows } = resolveThresholds(this.task);
    return this.rows >= min_rows && (!this.secagg || this.rows <= max_rows);
  }

  /** The requests that may be waiting for a chunked response. */
  get pendingRequests() {
    return [this.results, ...(this.secagg?.inputRequests ?? [])];
  }

  /** Return true if the task has expired, was closed by its author, or was superseded by an amended card (12.1.3, 12.3.1). */
  hasEnded(now) {
    const isSuperseded = !this.original.current.id.equals(this.id);
    return now > (this.task.ends ?? Infinity) || isSuperseded || this.peer.notices.hasAuthorSet(this.original, "is_closed");
  }

  /** Return the REFUSE reason if this peer cannot contribute, or null if it can (7.2). */
  findRefusalReason(now, cohortPeers = 0) {
    if (this.hasEnded(now)) return "ended";
    if (this.hasLeft) return "not-taking-part";
    const { min_peers } = this.task.thresholds;
    return !this.hasRows || 1 + Math.max(this.peer.knownPartners(this.id).length, cohortPeers) < min_peers ? "not-taking-part" : null;
  }

  /** Return true if an honest peer could have reached this epoch number by now (5.1.4). */
  isPlausibleEpoch(epoch, now) {
    return epoch.number <= now - this.task.created + EPOCH_SLACK_S;
  }

  tick(now) {
    this.run?.tick(now);
    for (const part of this.parts) part.tick(now);
    this.results.tick(now);
  }

  /** Propose an exchange of this part, and fetch the statistics if no result is available yet. */
  propose(part, connection, now) {
    if (!this.statistics.published) this.results.fetch(connection, now);
    part.propose(connection, now);
  }

  // These messages identify an exchange but not its part, so they go to every part.

  resolve(connection) {
    for (const part of this.parts) part.resolve(connection);
  }

  isApplied(partner, xid) {
    return this.parts.some((part) => part.isApplied(partner, xid));
  }

  onOutcome(connection, xid, isDone) {
    for (const part of this.parts) part.onOutcome(connection, xid, isDone);
  }
}
