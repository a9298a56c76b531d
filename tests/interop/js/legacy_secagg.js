// Secure aggregation of a task without an update policy: one sum, under the release rule of SPEC 5.9.4 and 5.9.5.

import { mayContribute } from "./cohort.js";
import { ContributionHistory } from "./contributions.js";
import { EMPTY_ITERATE_DIGEST, countFractionalBits } from "./masking.js";
import { SecureAggregation } from "./secagg.js";
import { toFixed } from "./standardization.js";

const MAX_MEMBERS = 64;

export class LegacyAggregation extends SecureAggregation {
  stepCount = 1;
  /** The connections on which the aggregate has been requested since their last ENTRY. */
  queried = new WeakSet();

  constructor(participation, samples, saved) {
    super(participation);
    this.history = new ContributionHistory(participation.task, samples, saved);
    this.highest = Math.max(0, ...this.history.sums.map(({ number }) => number));
  }

  serialize() {
    return this.history.serialize();
  }

  /** Return the history that survives erasing the task, so that contributed rows never count as fresh again (5.9.4). */
  erase() {
    return { sums: this.history.sums };
  }

  /**
   * Take over the cohorts and aggregate of the previous instance after the dataset changes.
   *
   * If this peer advertised a fresh input and the new dataset is not fresh, abort the session, because other members may rely on that
   * claim.
   */
  inheritSessions({ cohort, waiting, contributed, highest, published }) {
    Object.assign(this, { cohort, waiting, contributed, highest });
    if (published) this.published = published;
    if (!cohort || cohort.steps.length) return;
    if (this.history.lastContribution && !cohort.entries.get(this.peer.me).last) this.abortSession(cohort);
  }

  onEntry(connection, entry, now) {
    super.onEntry(connection, entry, now);
    this.queried.delete(connection);
  }

  /** Ask each connected participant in turn for the aggregate. Return true if one with our input may still arrive (5.9.12). */
  #fetch(now) {
    const { results } = this.participation;
    const next = this.#partners()
      .map((peer) => this.peer.findSecaggConnection(peer))
      .find((connection) => !this.queried.has(connection));
    if (next && !results.request && now >= results.retryAt) {
      this.queried.add(next);
      results.fetch(next, now);
    }
    return this.history.sums.length > 0 && Boolean(next || results.request);
  }

  /** Return the connected participants that support secure aggregation. */
  #partners() {
    return this.peer.connectedPartners(this.id).filter((peer) => this.peer.findSecaggConnection(peer));
  }

  // Hooks of SecureAggregation.

  get minMembers() {
    return this.bounds.min_peers;
  }

  get entryFields() {
    return { last: this.history.lastContribution, at_once: this.peer.waivesReleaseRule };
  }

  listCandidates() {
    return [this.peer.me, ...this.#partners().slice(0, MAX_MEMBERS - 1)].sort();
  }

  isDue(now) {
    return !this.history.isIncludedIn(this.published?.epoch) && !this.#fetch(now);
  }

  hasContributedTo({ digest }) {
    return this.history.hasContributedTo(digest);
  }

  mayContribute(cohort, isDue) {
    const isRetry = isDue && !this.history.hasOtherInputFor(cohort.company);
    return mayContribute(cohort, this.bounds.colluders, isRetry, (digest) => this.history.hasOtherInputIn(digest));
  }

  *runSession(cohort) {
    const peers = cohort.members.length;
    const bits = countFractionalBits(peers * this.bounds.max_rows);
    const [rows, _starter, ...sums] = this.history.state;
    this.history.add(cohort);
    this.peer.save();
    const total = yield { words: [rows, ...sums].map((value) => toFixed(value, bits)), point: EMPTY_ITERATE_DIGEST };
    const [meanRows, ...means] = total.map((word) => Number(word) / (2 ** bits * peers));
    return Float64Array.from([meanRows, 1 / peers, ...means]);
  }
}
