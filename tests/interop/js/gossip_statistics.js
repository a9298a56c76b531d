// Gossip averaging of the `statistics` part (SPEC 5.1). Each epoch restarts from the local sufficient statistics and runs until the average
// converges.

import { ExchangePart, isHigher, stateFromHex, stateToHex } from "./exchange.js";
import { splitState, norm } from "./state_vector.js";
import { isPlausibleState, statisticsManifest } from "./statistics.js";

const EPOCH_S = 3600;
const UNREACHABLE_S = 60;
const CONVERGED_EXCHANGES = 3;
const TOLERANCE = 1e-12;
const SCALING_TOLERANCE = 1e-7;

export class GossipStatistics extends ExchangePart {
  #converged = null;
  stableExchanges = 0;
  partners = new Set();
  /** The partners in the current run of exchanges that left the state unchanged (5.7.2). */
  stablePartners = new Set();

  constructor(participation, moments, saved) {
    super(participation, "statistics", statisticsManifest(participation.task), { encoding: "f64", weight: 1 }, saved);
    this.moments = moments;
    if (!saved) return this.#enterEpoch(this.epoch, 0);
    this.enteredAt = saved.enteredAt;
    const before = stateFromHex(saved.moments);
    this.state = this.state.map((value, k) => value + moments[k] - before[k]);
  }

  /** The result as {epoch, state}: the mean of the stored statistics (19.1.4), or else the latest converged average (5.7). */
  get published() {
    return this.participation.stored?.result ?? this.#converged;
  }

  set published(result) {
    this.#converged = result;
  }

  serialize() {
    return { ...super.serialize(), enteredAt: this.enteredAt, moments: stateToHex(this.moments) };
  }

  #enterEpoch(epoch, now) {
    this.epoch = epoch;
    this.enteredAt = now;
    this.leave();
    this.state = Float64Array.from(this.moments);
    splitState(this.manifest, this.state).starter[0] = epoch.starter === this.peer.me ? 1 : 0;
    this.partners.clear();
    this.stablePartners.clear();
    this.stableExchanges = 0;
    this.peer.save();
  }

  observeEpoch(epoch, _connection, now) {
    if (!this.participation.isPlausibleEpoch(epoch, now)) return;
    if (epoch.number === 0 && this.epoch.number === 0) this.#enterEpoch({ number: 1, starter: this.peer.me }, now);
    else if (isHigher(epoch, this.epoch)) this.#enterEpoch(epoch, now);
  }

  /** Start the next epoch. */
  startEpoch(now) {
    this.#enterEpoch({ number: this.epoch.number + 1, starter: this.peer.me }, now);
  }

  /** Start a new epoch if the current one has expired or includes data from an unreachable peer (5.1.5). */
  tick(now) {
    const isUnreachable = (partner) => now - this.peer.lastSeen(partner) > UNREACHABLE_S;
    const isOld = now - this.enteredAt > EPOCH_S || [...this.partners].some(isUnreachable);
    if (isOld && this.epoch.number > 0 && this.peer.knownPartners(this.id).some((p) => !isUnreachable(p))) this.startEpoch(now);
    super.tick(now);
  }

  isPlausibleState(state) {
    return isPlausibleState(this.participation.task, state);
  }

  onUpdate({ delta, partner }) {
    const [arrays, changes] = [splitState(this.manifest, this.state), splitState(this.manifest, delta)];
    const tolerance = this.participation.weights ? SCALING_TOLERANCE : TOLERANCE;
    const isStable = this.manifest.every(({ name }) => norm(changes[name]) <= tolerance * norm(arrays[name]));
    this.stableExchanges = isStable ? this.stableExchanges + 1 : 0;
    if (!isStable) this.stablePartners.clear();
    else this.stablePartners.add(partner);
    this.partners.add(partner);
    const starter = arrays.starter[0];
    const minPartners = Math.min(CONVERGED_EXCHANGES, this.peer.connectedPartners(this.id).length);
    const isConverged = this.stableExchanges >= CONVERGED_EXCHANGES && this.stablePartners.size >= minPartners;
    if (isConverged && starter > TOLERANCE && starter <= 2 / 3) this.published = { epoch: this.epoch, state: this.state };
  }
}
