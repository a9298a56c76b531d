// A task's training run (SPEC 7.9): its number, the revision of its feature scaling, and its contributors.
//
// Peers exchange weights only in the same run and scaling. Two peers that differ send each other theirs, and both keep the higher one. A
// run lasts until a contributor departs or loses a row, and the next one starts from the initial weights.

import { encodeUint64 } from "./encoding.js";
import { isHigher } from "./exchange.js";
import { fillGaps, hasMoved, isUsableScaling } from "./feature_scaling.js";
import { sha256 } from "./identity.js";
import { toBytes, unpack } from "./payload.js";

export const TRAINING_RUNS = "training-runs";

const MAX_LISTED_CONTRIBUTORS = 64;
const MAX_KNOWN_CONTRIBUTORS = 1024;
/** A record that names this many tasks says nothing about further ones (6.5.5). */
const MAX_RECORD_TASKS = 32;
const REVISION_INTERVAL_S = 1;
const RESTART_DELAY_S = 5;
/** Any run but the first lasts this many exchanges, so that its model comes into use however often devices leave. */
const MIN_RUN_EXCHANGES = 160;

/** Return the epoch under which weights in a scaling are exchanged (7.9.2). */
function deriveEpoch(run, { revision, is_converged, values }) {
  const header = [encodeUint64(run), encodeUint64(revision), Buffer.of(is_converged ? 1 : 0)];
  return { number: 0, starter: sha256("chinwag scaling\0", ...header, values).toString("hex") };
}

export class TrainingRun {
  #restartAt = null;
  #revisedAt = 0;
  /** The agreed statistics that the scaling was last compared with. Each set causes at most one revision. */
  #reviewed = null;

  constructor(participation, saved) {
    Object.assign(this, { participation, peer: participation.peer, task: participation.task, weights: participation.weights });
    this.number = saved?.number ?? 0;
    /** The revision of the scaling, or 0 while there is none. */
    this.revision = saved?.revision ?? 0;
    this.isConverged = saved?.isConverged ?? false;
    /** True if the run must be replaced, because this peer has lost a row or its control variate. */
    this.isDamaged = saved?.isDamaged || this.weights.hasLostRows;
    /** The sequence of each contributor's record, by peer id. */
    this.contributors = new Map(saved?.contributors.map(([peer, sequence]) => [peer, BigInt(sequence)]));
  }

  serialize() {
    const { number, revision, isConverged, isDamaged } = this;
    return { number, revision, isConverged, isDamaged, contributors: [...this.contributors].map(([peer, sequence]) => [peer, `${sequence}`]) };
  }

  // Sending.

  /** Send the scaling to a neighbour whose weights have another one, or none (7.9.2). It is derived from the rows, so 7.2 applies. */
  sendScaling(connection, now) {
    if (!this.revision || this.participation.findRefusalReason(now) || !connection.capabilities.has(TRAINING_RUNS)) return;
    this.#send(connection, { revision: this.revision, is_converged: this.isConverged, values: toBytes(this.weights.basis) });
  }

  /** Join the contributors, and name them to a partner before it can apply this peer's weights (7.9.7). */
  announceContributors(connection) {
    if (!this.contributors.get(this.peer.me)) {
      this.contributors.set(this.peer.me, BigInt(this.peer.own.value.sequence));
      this.peer.save();
    }
    this.#send(connection);
  }

  #send(connection, scaling) {
    let contributors = [...this.contributors].map(([peer, sequence]) => ({ peer, sequence, follows_epochs: false }));
    if (contributors.length > MAX_LISTED_CONTRIBUTORS) {
      contributors = contributors.filter(({ peer }) => peer === this.peer.me || peer === connection.peer);
    }
    connection.send("TrainingState", { task: this.participation.id, run: this.number, contributors, scaling });
  }

  // Receiving.

  onState({ run, contributors, scaling }, now) {
    if (run < this.number || this.participation.findRefusalReason(now)) return;
    if (scaling) this.#receiveScaling(run, scaling, now);
    if (run !== this.number) return;
    let isChanged = false;
    for (const { peer, sequence } of contributors) {
      const known = this.contributors.get(peer);
      if (known === undefined ? this.contributors.size >= MAX_KNOWN_CONTRIBUTORS : sequence <= known) continue;
      // The others know of a contribution that this peer has forgotten, so its control variate was erased (7.9.8).
      if (peer === this.peer.me && known === undefined && sequence > 0) this.isDamaged = true;
      this.contributors.set(peer, BigInt(sequence));
      isChanged = true;
    }
    if (isChanged) this.peer.save();
  }

  /** Adopt a higher scaling, and complete it with the classes and columns that only the present one has (7.9.3). */
  #receiveScaling(run, scaling, now) {
    const isSameRun = run === this.number && this.revision > 0;
    const offered = { number: scaling.revision, starter: deriveEpoch(run, scaling).starter };
    if (isSameRun && !isHigher(offered, { number: this.revision, starter: this.weights.epoch.starter })) return;
    if (!this.participation.isPlausibleEpoch({ number: Math.max(run, scaling.revision) }, now)) return;
    const statistics = unpack(this.participation.statistics.manifest, scaling.values, "f64");
    if (!statistics || !isUsableScaling(this.task, statistics)) return;
    const filled = isSameRun ? fillGaps(this.task, statistics, this.weights.basis) : statistics;
    this.#adopt(run, scaling.revision + (filled === statistics ? 0 : 1), filled, scaling.is_converged);
  }

  /** Train in this run and scaling from now on. A higher run discards everything that was learned (7.9.4). */
  #adopt(number, revision, statistics, isConverged) {
    if (number > this.number || !this.revision) {
      this.weights.reset();
      this.isDamaged &&= number === this.number && this.contributors.has(this.peer.me);
      this.#restartAt = null;
    }
    if (number > this.number) this.contributors.clear();
    Object.assign(this, { number, revision, isConverged });
    const epoch = deriveEpoch(number, { revision, is_converged: isConverged, values: toBytes(statistics) });
    this.weights.adoptScaling(epoch, statistics);
    this.peer.save();
  }

  // Revisions and new runs.

  tick(now) {
    const agreed = this.participation.statistics.published?.state;
    if (!agreed || this.participation.findRefusalReason(now) || now < this.#revisedAt + REVISION_INTERVAL_S) return;
    if (!isUsableScaling(this.task, agreed)) return;
    this.#revisedAt = now;
    if (!this.revision) this.#adopt(this.number, 1, agreed, true);
    else if (this.#isRestartDue(now)) this.#adopt(this.number + 1, 1, agreed, true);
    else this.#revise(agreed);
  }

  /** Make the next revision if newly agreed statistics differ from the scaling (7.9.5). */
  #revise(agreed) {
    if (this.#reviewed && !hasMoved(this.task, this.#reviewed, agreed)) return;
    this.#reviewed = agreed;
    const filled = fillGaps(this.task, agreed, this.weights.basis);
    if (!this.isConverged || hasMoved(this.task, this.weights.basis, filled)) this.#adopt(this.number, this.revision + 1, filled, true);
  }

  #isRestartDue(now) {
    if (!this.isDamaged && !this.contributors.keys().some((peer) => this.#hasDeparted(peer))) {
      this.#restartAt = null;
      return false;
    }
    if (this.#restartAt === null) {
      this.#restartAt = now + RESTART_DELAY_S;
      // The running average still holds the rows that have gone (5.1.5).
      this.participation.statistics.startEpoch(now);
    }
    return now >= this.#restartAt && (this.number === 0 || this.weights.exchanges >= MIN_RUN_EXCHANGES);
  }

  /** Return true if a contributor was revoked or has withdrawn. Being unreachable is no departure (7.9.8). */
  #hasDeparted(peer) {
    if (peer === this.peer.me) return false;
    const sequence = this.contributors.get(peer);
    if (this.peer.revocations.hasSubject(peer) || this.participation.stored?.findWithdrawalTime(peer) > sequence) return true;
    const record = this.peer.records.get(peer)?.value;
    if (!record || record.sequence <= sequence) return false;
    const { id } = this.participation;
    const isBeyondRecord = record.tasks.length === MAX_RECORD_TASKS && Buffer.compare(id, record.tasks.at(-1)) > 0;
    return !isBeyondRecord && !record.tasks.some((task) => task.equals(id));
  }
}
