// Secure aggregation of the `statistics` part (SPEC 5.9). Every cohort member contributes its sufficient statistics under pairwise masks
// that cancel in the sum.
//
// The protocol is driven by tick(), which sends ENTRY and COLLECT to each member that has not received them on its current connection.
// Subclasses decide who may aggregate what. They provide minMembers, stepCount, entryFields, listCandidates(), isDue(now),
// hasContributedTo(cohort), mayContribute(cohort, isDue) and the generator runSession(cohort), which persists the contribution (5.9.9),
// yields each input as {words, point}, receives its total and returns the resulting state.

import { generateKeyPairSync } from "node:crypto";
import { isDeepStrictEqual } from "node:util";

import { ExchangePart, isHigher } from "./exchange.js";
import { encodeChunkFrames } from "./frames.js";
import { exportPublicKey, sha256 } from "./identity.js";
import { deriveAggregationId, isUsableKey, maskInput, unmaskTotal } from "./masking.js";
import { isValidCohort, createCohort } from "./cohort.js";
import { MaskedInputRequest } from "./masked_input.js";
import { isPlausibleState, statisticsManifest } from "./statistics.js";
import { resolveThresholds } from "./tasks.js";

const START_DELAY_S = 0.25;
const MAX_START_DELAY_S = 300;
const UNREACHABLE_S = 5;
const COLLECT_TIMEOUT_S = 120;
/** A cohort in which nobody has contributed after this time is replaced (5.9.3). */
const FORMATION_TIMEOUT_S = 60;
/** The maximum number of higher-ranked cohorts queued during an aggregation. */
const MAX_WAITING = 4;

const bytes = (id) => Buffer.from(id, "hex");

export class SecureAggregation extends ExchangePart {
  #published = null;
  /** The cohort that this peer has joined. Aggregation runs from the first of its `steps` until `isOver`. */
  cohort = null;
  /** Higher-ranked cohorts that this peer has yet to join. */
  waiting = [];
  /** The last cohort that this peer contributed to. Its members may still request the masked input. */
  contributed = null;
  /** The connected participants, the start of the current wait, and the number of sessions attempted without success. */
  candidates = { members: "", since: 0, tries: 0 };
  /** This part is never proposed for a pairwise exchange. */
  nextAt = Infinity;

  /** The highest cohort number known. */
  highest = 0;

  constructor(participation) {
    super(participation, "statistics", statisticsManifest(participation.task), { encoding: "f64", weight: 1 });
    this.bounds = resolveThresholds(participation.task);
  }

  /** The latest aggregate as {epoch, state}, divided by the number of members (5.9.11). */
  get published() {
    return this.#published;
  }

  set published(aggregate) {
    this.#published = aggregate;
    this.highest = Math.max(this.highest, aggregate.epoch.number);
    this.peer.report({ event: "total", ...aggregate.epoch, state: this.toNamedArrays(aggregate.state) });
  }

  isPlausibleState(state) {
    return isPlausibleState(this.participation.task, state);
  }

  get isAggregating() {
    return Boolean(this.cohort?.steps.length) && !this.cohort.isOver;
  }

  /** The requests for masked inputs in the running aggregation. */
  get inputRequests() {
    return this.isAggregating ? [...this.cohort.inputRequests.values()] : [];
  }

  onPropose(connection, { xid }) {
    this.#refuse({ connection, xid }, "policy");
  }

  #refuse({ connection, xid }, reason = "epoch") {
    connection.send("Refuse", { xid, reason, retry_ms: 0 });
  }

  /** Return the REFUSE reason or null, counting cohort members as participants (5.9.3). */
  findRefusalReason(now) {
    const listed = [this.cohort, ...this.waiting].map((cohort) => (cohort ? cohort.members.length - 1 : 0));
    return this.participation.findRefusalReason(now, Math.max(0, ...listed));
  }

  /** Abort a cohort's session and refuse its pending COLLECT requests. */
  abortSession(cohort) {
    cohort.isOver = true;
    for (const request of cohort.collects.splice(0)) this.#refuse(request);
  }

  #abortAll() {
    for (const cohort of [this.cohort, ...this.waiting.splice(0)]) if (cohort) this.abortSession(cohort);
  }

  leave() {
    this.#abortAll();
    Object.assign(this, { cohort: null, contributed: null });
  }

  /** Do nothing on rejoining, because every session starts from the members' local rows. */
  startEpoch() {}

  tick(now) {
    if (this.findRefusalReason(now)) return this.#abortAll();
    if (this.isAggregating) return this.#collect(now);
    const members = this.#updateCandidates(now);
    this.#joinCohort(now);
    const isDue = this.isDue(now);
    if (this.cohort && !this.cohort.isOver) {
      this.#updateEntry();
      this.#sendEntries();
      if (this.#hasAllKeys() && this.mayContribute(this.cohort, isDue)) return this.#contribute(now);
    }
    if (isDue) this.#startCohort(members, now);
  }

  // Cohort formation.

  /** Handle ENTRY. A changed key means that the member restarted, so the masks of a running aggregation will not cancel. */
  onEntry(connection, { number, starter, members, key, group, permit }, now) {
    if (group || !isValidCohort({ starter, members }) || !this.participation.isPlausibleEpoch({ number }, now)) return;
    this.highest = Math.max(this.highest, number);
    const cohort = this.#registerCohort(createCohort(this.id, { number, starter, members }));
    const before = cohort.entries.get(connection.peer);
    if (!cohort.steps?.length) cohort.entries.set(connection.peer, { key, permit });
    else if (before && !before.key.equals(key)) this.abortSession(cohort);
    // A member that is behind, or that has joined anew, has not seen this peer's ENTRY.
    const isBehind = this.cohort && isHigher(this.cohort.rank, cohort.rank);
    if (isBehind || before?.key.equals(key) === false) this.cohort?.advertisedOn.delete(connection.peer);
  }

  /** Return the known cohort with this digest, or queue this one if eligible. One contributed to before a restart is ineligible. */
  #registerCohort(cohort) {
    const known = [this.cohort, ...this.waiting].find((other) => other?.digest.equals(cohort.digest));
    if (known) return known;
    const isEligible =
      cohort.members.includes(this.peer.me) &&
      cohort.members.length >= this.minMembers &&
      !this.hasContributedTo(cohort);
    if (!isEligible || (this.cohort && !isHigher(cohort.rank, this.cohort.rank))) return cohort;
    Object.assign(cohort, { collects: [], advertisedOn: new Map(), inputRequests: new Map(), steps: [], isOver: false });
    this.waiting = [...this.waiting, cohort].sort((a, b) => (isHigher(a.rank, b.rank) ? -1 : 1));
    for (const lowest of this.waiting.splice(MAX_WAITING)) this.abortSession(lowest);
    return cohort;
  }

  /** Join the highest-ranked queued cohort with a fresh key pair. */
  #joinCohort(now) {
    if (!this.waiting.length) return;
    const [highest, ...lower] = this.waiting.splice(0);
    for (const cohort of [this.cohort, ...lower]) if (cohort) this.abortSession(cohort);
    this.cohort = Object.assign(highest, generateKeyPairSync("x25519"));
    this.cohort.key = exportPublicKey(this.cohort.privateKey);
    this.#updateEntry();
    Object.assign(this.candidates, { since: now, tries: this.candidates.tries + 1 });
    this.#reportSession("entered");
  }

  /** Update this peer's ENTRY. If it has changed, schedule it to be sent to every member. */
  #updateEntry() {
    const { entries, advertisedOn, key } = this.cohort;
    const entry = { key, ...this.entryFields };
    if (!isDeepStrictEqual(entry, entries.get(this.peer.me))) advertisedOn.clear();
    entries.set(this.peer.me, entry);
  }

  #reportSession(event) {
    const { number, starter } = this.cohort;
    this.peer.report({ event, number, starter });
  }

  get #others() {
    return this.cohort.members.filter((peer) => peer !== this.peer.me);
  }

  #sendEntries() {
    const { number, starter, entries, advertisedOn } = this.cohort;
    const members = this.cohort.members.map(bytes);
    for (const peer of this.#others) {
      const connection = this.peer.findSecaggConnection(peer);
      if (!connection || advertisedOn.get(peer) === connection) continue;
      advertisedOn.set(peer, connection);
      connection.send("Entry", { task: this.id, number, starter: bytes(starter), members, ...entries.get(this.peer.me) });
    }
  }

  /** Update and return the candidates for a new cohort. */
  #updateCandidates(now) {
    const members = this.listCandidates();
    const names = members.join();
    if (!names) this.candidates.since = now;
    else if (names !== this.candidates.members) this.candidates = { members: names, since: now, tries: 0 };
    return members;
  }

  /** Start a cohort once the candidates have been stable for long enough, unless they already form the open cohort (5.9.2). */
  #startCohort(members, now) {
    const isForming = this.cohort && !this.cohort.isOver && this.cohort.members.join() === this.candidates.members;
    if (isForming && now < this.candidates.since + FORMATION_TIMEOUT_S) return;
    const wait = Math.min(MAX_START_DELAY_S, START_DELAY_S * (1 + members.indexOf(this.peer.me)) * 2 ** this.candidates.tries);
    if (now < this.candidates.since + wait || members.length < this.minMembers) return;
    this.highest += 1;
    this.#registerCohort(createCohort(this.id, { number: this.highest, starter: bytes(this.peer.me), members: members.map(bytes) }));
  }

  // Aggregation.

  #hasAllKeys() {
    const { members, entries } = this.cohort;
    const keys = members.filter((peer) => entries.has(peer)).map((peer) => entries.get(peer).key.toString("hex"));
    return new Set(keys).size === members.length;
  }

  #contribute(now) {
    const { cohort } = this;
    if (!this.#others.every((peer) => isUsableKey(cohort.privateKey, cohort.entries.get(peer).key))) return this.abortSession(cohort);
    cohort.session = this.runSession(cohort);
    this.contributed = cohort;
    this.#advance(undefined, now);
    this.#reportSession("showed");
  }

  /** Pass a total to the session, and release its next masked input or publish its result. */
  #advance(total, now) {
    const { cohort } = this;
    let output;
    try {
      output = cohort.session.next(total);
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      return this.abortSession(cohort);
    }
    if (output.done) return this.#finish(output.value);
    const { words, point } = output.value;
    const own = { id: bytes(this.peer.me), privateKey: cohort.privateKey };
    const others = this.#others.map((peer) => ({ id: bytes(peer), key: cohort.entries.get(peer).key }));
    const payload = maskInput(deriveAggregationId(cohort.digest, cohort.steps.length, point), words, own, others);
    cohort.steps.push({ point, payload });
    cohort.since = now;
    cohort.inputRequests.clear();
    for (const request of cohort.collects.splice(0)) this.onCollect(request.connection, request);
  }

  #sendMaskedInput({ connection, xid }, payload) {
    connection.send("Share", { xid, size: payload.length, digest: sha256(payload) });
    for (const frame of encodeChunkFrames(xid, payload)) connection.link.write(frame);
  }

  /** Answer COLLECT, or queue it until this peer has reached that step. */
  onCollect(connection, message) {
    const request = { ...message, connection };
    const cohort = [this.contributed, this.cohort, ...this.waiting].find((known) => known?.digest.equals(message.roster));
    if (!cohort || message.part !== this.part) return this.#refuse(request);
    if (!cohort.members.includes(connection.peer)) return this.#refuse(request, "policy");
    const step = cohort.steps[message.step];
    if (step?.point.equals(message.point)) this.#sendMaskedInput(request, step.payload);
    else if (!step && !cohort.isOver && message.step < this.stepCount) cohort.collects.push(request);
    else this.#refuse(request);
  }

  /** Request each member's masked input, retrying after reconnects, and aggregate once all have arrived. */
  #collect(now) {
    const { cohort } = this;
    const own = cohort.steps.at(-1);
    for (const peer of this.#others) {
      const input = cohort.inputRequests.get(peer);
      const connection = this.peer.findSecaggConnection(peer);
      if (input?.payload || input?.connection.isOpen || !connection) continue;
      const size = own.payload.length;
      const request = new MaskedInputRequest(connection, size, now);
      cohort.inputRequests.set(peer, request);
      connection.chunkAllowance += size;
      connection.send("Collect", {
        xid: request.xid,
        task: this.id,
        roster: cohort.digest,
        part: this.part,
        step: cohort.steps.length - 1,
        point: own.point,
      });
    }
    const inputs = this.#others.map((peer) => cohort.inputRequests.get(peer));
    if (inputs.every((input) => input?.payload)) {
      const total = unmaskTotal([own, ...inputs].map(({ payload }) => payload));
      return total ? this.#advance(total, now) : this.abortSession(cohort);
    }
    const isUnreachable = (peer) => !cohort.inputRequests.get(peer)?.payload && now > this.peer.lastSeen(peer) + UNREACHABLE_S;
    const receivedAt = Math.max(cohort.since, ...this.inputRequests.map((input) => input.receivedAt));
    const isOverdue = now > receivedAt + COLLECT_TIMEOUT_S;
    if (inputs.some((input) => input?.isRefused) || this.#others.some(isUnreachable) || isOverdue) this.abortSession(cohort);
  }

  /** End the session and publish its result. If that is missing or implausible, keep the previous one (5.9.11). */
  #finish(state) {
    const { cohort } = this;
    this.abortSession(cohort);
    if (!state || !this.isPlausibleState(state)) return;
    this.published = { epoch: { number: cohort.number, starter: cohort.starter }, state };
    this.candidates.tries = 0;
  }
}
