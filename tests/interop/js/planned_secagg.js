// Secure aggregation of a task with batched updates: this peer's offers, its permits and its part in a session (SPEC 10, 20).

import { hashPermit, listCohort, listOrigins, planAggregate } from "./absence.js";
import { sumStatistics } from "./carried_total.js";
import { findHighest, findRelease, takeSnapshot } from "./ledger.js";
import { packWords, unpackWords } from "./masking.js";
import { findLatest } from "./planner.js";
import { SecureAggregation } from "./secagg.js";
import { isCentred } from "./standardization.js";
import { encodeRows } from "./statistics.js";
import { listFresh, subtract } from "./waivers.js";

const START_TIMEOUT_S = 86_400;
const OFFLINE_GRACE_S = 15;
const TURN_S = 60;
/** The interval at which a plan is renewed although no statement has arrived. A request must be stable for as long. */
const REPLAN_S = 0.5;
const MAX_KEPT_SNAPSHOTS = 6;
const MAX_RECENT_VERSIONS = 4;

export class PlannedAggregation extends SecureAggregation {
  stepCount = 2;
  decision = {};
  /** The permit of the next session, as {digest, plan, members}, or null. */
  permit = null;
  /** The permits issued since the last session. Another member may have started on one just as this peer withdrew it. */
  #issued = new Map();
  #planned = { revision: -1, at: 0 };
  #requestSince = Infinity;
  #turnSince = Infinity;
  #copies = new Map();

  constructor(participation, samples, saved) {
    super(participation);
    this.task = participation.task;
    this.scope = this.id.toString("hex");
    this.snapshot = takeSnapshot(samples.map(({ row }) => row));
    this.dataset = this.peer.ledger.register(this.scope, this.snapshot);
    /** The last completed aggregate, the last cohort contributed to, and the attendance of SPEC 20.1. */
    this.record = { number: 0, members: [], view: null, cohort: 0, attendance: { total: [], kept: [], versions: [] }, ...saved };
    this.highest = this.record.cohort;
  }

  serialize() {
    return this.record;
  }

  /** Delete the copies of rows and sums, and return what must survive. The ledger keeps the hashes of released rows. */
  erase(now) {
    this.#declare(now);
    this.peer.ledger.eraseRows(this.dataset);
    this.peer.store.removeAll(`${this.scope}-`);
    return { cohort: this.record.cohort };
  }

  inheritSessions(before) {
    before.leave();
    this.highest = before.highest;
    if (before.published) this.published = before.published;
  }

  isPlausibleState(state) {
    return super.isPlausibleState(state) && isCentred(this.task, state);
  }

  /** The planner counts the peers, so their records need not have arrived. */
  findRefusalReason(now) {
    return this.participation.findRefusalReason(now, Infinity);
  }

  tick(now) {
    const { statements } = this.peer;
    if (statements.revision !== this.#planned.revision || now > this.#planned.at + REPLAN_S || this.cohort?.isOver === false) {
      this.#declare(now);
      this.#plan(now);
      this.#planned = { revision: statements.revision, at: now };
    }
    const wasAggregating = this.isAggregating;
    super.tick(now);
    if (wasAggregating !== this.isAggregating) this.#declare(now);
  }

  // Offers.

  get #isFresh() {
    return this.peer.ledger.countUnreleased(this.snapshot) >= this.bounds.min_rows;
  }

  /** Return a released snapshot, or null if it is gone or this task would read only a part of it. */
  #loadCopy(view) {
    if (view === this.snapshot.view) return this.snapshot;
    if (!this.#copies.has(view)) {
      const rows = this.peer.ledger.loadRows(view);
      this.#copies.set(view, rows && encodeRows(this.task, rows).length === rows.length ? takeSnapshot(rows) : null);
    }
    return this.#copies.get(view);
  }

  /** The current rows, or those released last while too few rows are new (10.6.2). */
  get #offered() {
    const last = this.dataset.releases.at(-1);
    return (last && !this.#isFresh && this.#loadCopy(last.view)) || this.snapshot;
  }

  /** Return the snapshot that this peer may contribute to a version, or null (10.2.2, 10.2.5). */
  #chooseSnapshot(version) {
    const release = findRelease(this.dataset, version);
    if (release) return this.#loadCopy(release.view);
    const isAsPlanned = this.#isFresh || !listFresh(version).includes(this.peer.me);
    return isAsPlanned && version.number > findHighest(this.dataset) ? this.#offered : null;
  }

  #describeRows() {
    const { ledger } = this.peer;
    const { view } = this.#offered;
    const entered = this.dataset.releases.slice(-MAX_RECENT_VERSIONS).map(({ version }) => version);
    const interrupted = ledger.listUnrecorded(this.dataset).filter((version) => ledger.findOrigin(version) === version.number);
    const usable = [...entered, ...interrupted].filter((version) => this.#chooseSnapshot(version));
    const unchanged = usable.filter((version) => this.#chooseSnapshot(version).view === view);
    const listIds = (versions) => [...new Set(versions.map(({ id }) => id))];
    return {
      is_current: this.record.view === view,
      is_fresh: this.#isFresh,
      unchanged: listIds(unchanged),
      copies: listIds(subtract(usable, unchanged)),
    };
  }

  #describeStatus(now) {
    const refusal = this.findRefusalReason(now);
    if (refusal) return { status: refusal === "ended" ? "frozen" : "left" };
    if (this.isAggregating) return { status: "running", permit: this.cohort.entries.get(this.peer.me).permit };
    const request = now > this.#requestSince + REPLAN_S ? this.decision.request : undefined;
    return { status: "ready", ...this.#describeRows(), request };
  }

  /** The offer goes first, because its origins tell the others how to read a new version in the account (20.2.2). */
  #declare(now) {
    const { number, members, attendance } = this.record;
    const offer = { scope: this.scope, number, members, ...this.#describeStatus(now) };
    if (this.task.wait_for_absent !== undefined) offer.attendance = attendance;
    this.peer.statements.declare({ offer });
    this.peer.ledger.updateAccount(this.dataset);
  }

  // Plans.

  #listOffers() {
    return new Map([...this.peer.statements.listOffers(this.scope)].filter(([peer]) => !this.peer.revocations.hasSubject(peer)));
  }

  #listExpected(offers, now) {
    const { notices } = this.peer;
    const { original } = this.participation;
    const hasStarted = notices.hasAuthorSet(original, "is_started") || [...offers.values()].some((offer) => offer.attendance?.has_started);
    if (hasStarted || now >= this.task.created + START_TIMEOUT_S) return [];
    const excused = notices.list(original.id.toString("hex")).filter(({ is_excused, cluster }) => is_excused || cluster);
    return subtract(this.task.expected ?? [], excused.map(({ signer }) => signer));
  }

  #buildTerms(offers, latest, now) {
    const { peer } = this;
    const waits = [...offers.values()].map(({ attendance }) => attendance?.wait).filter((wait) => wait?.after === latest);
    const isOnline = (member) => member === peer.me || peer.isConnected(member);
    return {
      scope: this.scope,
      quorum: this.bounds.colluders + 2,
      floor: this.bounds.min_peers,
      expected: this.#listExpected(offers, now),
      graph: peer.statements.graph,
      isWaitOver: waits.some(({ since }) => now >= since + this.task.wait_for_absent),
      isOnline,
      isAwaited: (member) => !isOnline(member) && now < peer.lastSeen(member) + OFFLINE_GRACE_S,
      isRevoked: (member) => peer.revocations.hasSubject(member),
      listOffers: (scope) => peer.statements.listOffers(scope),
    };
  }

  #plan(now) {
    this.permit = null;
    this.decision = {};
    if (this.findRefusalReason(now)) return;
    const offers = this.#listOffers();
    const latest = findLatest(offers).number;
    if (this.participation.isPlausibleEpoch({ number: latest }, now)) this.highest = Math.max(this.highest, latest);
    this.decision = planAggregate(this.#buildTerms(offers, latest, now), offers);
    const { plan, cause, request, canWaitForRows } = this.decision;

    // A contributor asks nobody for a waiver that the next rows would make unnecessary (10.6.4).
    const asksOwners = request && !(canWaitForRows && this.record.number);
    this.#requestSince = asksOwners ? Math.min(this.#requestSince, now) : Infinity;
    const { attendance } = this.record;
    if (cause === "absent" && attendance.wait?.after !== latest) attendance.wait = { after: latest, since: Math.floor(now) };

    if (plan && listCohort(plan).includes(this.peer.me) && !this.#waitsForTurn(plan, now)) {
      this.permit = { digest: hashPermit(this.scope, latest, plan), plan, members: listCohort(plan) };
      this.#issued.set(this.permit.digest, this.permit);
    }
    for (const [peer, offer] of offers) {
      if (this.peer.isConnected(peer) && this.#issued.has(offer.permit)) this.permit = this.#issued.get(offer.permit);
    }
    this.#fetchLatest(offers, latest, now);
  }

  /** Return true while fresh rows are held for another task that has missed the dataset's newest version (10.2.7). */
  #waitsForTurn(plan, now) {
    const { releases, scopes } = this.dataset;
    const findLastStarted = (scope) => findHighest({ releases: releases.filter(({ version }) => version.scope === scope) });
    const goesFirst = (scope) => {
      const decision = this.peer.tasks.get(scope)?.participation?.secagg.decision ?? {};
      const hasMissed = findHighest({ releases: releases.filter((release) => release.scope === scope) }) < findHighest(this.dataset);
      const wantsRows = decision.plan || decision.cause === "loading" || decision.canWaitForRows;
      return hasMissed && wantsRows && findLastStarted(scope) < findLastStarted(this.scope);
    };
    const isHeld = plan.roles.get(this.peer.me) === "new" && scopes.some(goesFirst);
    this.#turnSince = isHeld ? Math.min(this.#turnSince, now) : Infinity;
    return isHeld && now < this.#turnSince + TURN_S;
  }

  /** Fetch an aggregate that this peer has missed, or has lost in a restart. */
  #fetchLatest(offers, latest, now) {
    if (this.isAggregating || latest <= (this.published?.epoch.number ?? 0)) return;
    const holders = [...offers.keys()].filter((peer) => offers.get(peer).number === latest);
    const connections = holders.map((peer) => this.peer.findSecaggConnection(peer)).filter(Boolean);
    if (connections.length) this.participation.results.fetch(connections[Math.floor(Math.random() * connections.length)], now);
  }

  // Hooks of SecureAggregation.

  get minMembers() {
    return this.bounds.colluders + 2;
  }

  get entryFields() {
    return { permit: this.permit?.digest };
  }

  listCandidates() {
    return this.permit?.members ?? [];
  }

  isDue() {
    return this.permit !== null;
  }

  hasContributedTo({ number }) {
    return number <= this.record.cohort;
  }

  mayContribute({ members, entries }) {
    const { permit } = this;
    if (permit?.members.join() !== members.join() || members.some((peer) => entries.get(peer).permit !== permit.digest)) return false;
    if (!members.every((peer) => peer === this.peer.me || this.peer.isConnected(peer))) return false;
    return permit.plan.roles.get(this.peer.me) !== "waived" && this.#chooseSnapshot(permit.plan.version) !== null;
  }

  *runSession(cohort) {
    const { plan } = this.permit;
    const { record } = this;
    const session = cohort.digest.toString("hex", 0, 16);
    const snapshot = this.#chooseSnapshot(plan.version);
    const origins = this.#enter(cohort, plan, snapshot);
    const settings = { devices: plan.roles.size, previous: this.#loadPrevious(plan), keep: (words) => this.#keepSnapshot(session, words) };
    const { state, total } = yield* sumStatistics(this.task, encodeRows(this.task, snapshot.rows), settings);
    if (!this.isPlausibleState(state)) return null;

    const members = [...plan.roles.keys()];
    const carried = plan.carry?.total.filter(({ peer }) => plan.carry.absent.includes(peer)) ?? [];
    const at = Math.floor(Date.now() / 1000);
    const describe = (peer) => carried.find((each) => each.peer === peer) ?? { peer, session, origin: origins.get(peer) ?? 0, at };
    const replaced = record.number;
    this.peer.store.write(`${this.scope}-total-${cohort.number}.bin`, packWords(total));
    Object.assign(record, { number: cohort.number, members, view: snapshot.view });
    Object.assign(record.attendance, { total: members.map(describe), wait: undefined });
    this.peer.save();
    this.peer.store.removeAll(`${this.scope}-total-${replaced}.bin`);
    return state;
  }

  /** Durably record the contribution, and return the origin of each protected member's snapshot. */
  #enter(cohort, { version, roles, carry }, snapshot) {
    const { attendance } = this.record;
    const offers = this.peer.statements.listOffers(version.scope);
    const findOrigin = (peer) => {
      if (carry?.absent.includes(peer)) return carry.total.find((each) => each.peer === peer).origin;
      return listOrigins(offers, version, peer)[0] ?? version.number;
    };
    if (roles.get(this.peer.me) === "new") {
      const report = { version: version.id, origins: version.members.map(findOrigin) };
      attendance.versions = [report, ...attendance.versions].slice(0, MAX_RECENT_VERSIONS);
    }
    attendance.has_started = true;
    this.record.cohort = cohort.number;
    this.#issued.clear();
    this.peer.ledger.release(this.dataset, this.scope, version, snapshot);
    this.peer.save();
    return new Map(version.members.filter((peer) => roles.get(peer) !== "waived").map((peer) => [peer, findOrigin(peer)]));
  }

  #loadPrevious({ carry }) {
    if (!carry) return null;
    const { me, store } = this.peer;
    const listed = carry.total.find(({ peer }) => peer === me);
    const previous = {};
    if (carry.holder === me) previous.total = unpackWords(store.read(`${this.scope}-total-${this.record.number}.bin`));
    if (listed) previous.snapshot = unpackWords(store.read(`${this.scope}-snapshot-${listed.session}.bin`));
    return previous;
  }

  /** Store a new snapshot. Those that some total lists are the last to be dropped. */
  #keepSnapshot(session, words) {
    const { me, store } = this.peer;
    const { attendance } = this.record;
    const standing = [...this.#listOffers().values()].flatMap((offer) => offer.attendance?.total ?? []).filter(({ peer }) => peer === me);
    const listed = attendance.kept.filter((kept) => standing.some((snapshot) => snapshot.session === kept));
    store.write(`${this.scope}-snapshot-${session}.bin`, packWords(words));
    attendance.kept = [session, ...listed, ...subtract(attendance.kept, listed)];
    const dropped = attendance.kept.splice(MAX_KEPT_SNAPSHOTS);
    this.peer.save();
    for (const name of dropped) store.removeAll(`${this.scope}-snapshot-${name}.bin`);
  }
}
