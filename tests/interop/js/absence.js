// Plans that carry the snapshots of absent devices (SPEC 20.1 to 20.3), and the permit of a plan. This module performs no I/O.
//
// A plan's `carry` is {total, holder, absent, leaving}. A plan without one starts a total from zero.

import { encodeUint64 } from "./encoding.js";
import { sha256 } from "./identity.js";
import { ReleasePlanner, compareLists, findLatest, isActive } from "./planner.js";
import { hashVersion, isSubset, subtract } from "./waivers.js";

const bytes = (id) => Buffer.from(id, "hex");
const findSession = (total, peer) => total?.find((snapshot) => snapshot.peer === peer)?.session;

/** Return the peers that send a masked input under a plan. */
export function listCohort({ roles, carry }) {
  return subtract([...roles.keys(), ...(carry?.leaving ?? [])], carry?.absent ?? []).sort();
}

/** Return the permit of a plan that follows the aggregate numbered `previous` (10.2.1, 20.1.2). */
export function hashPermit(scope, previous, { version, roles, carry }) {
  const parts = [bytes(scope), encodeUint64(previous), version ? bytes(version.id) : Buffer.alloc(16)];
  for (const [peer, role] of roles) parts.push(bytes(peer), Buffer.of(role === "waived" ? 1 : 0));
  if (carry) {
    const mark = (peer) => Number(carry.absent.includes(peer)) + 2 * Number(carry.leaving.includes(peer));
    const snapshots = carry.total.flatMap(({ peer, session }) => [bytes(peer), bytes(session), Buffer.of(mark(peer))]);
    parts.push(sha256("chinwag carry\0", bytes(carry.holder), ...snapshots));
  }
  return sha256("chinwag permit\0", ...parts).toString("hex");
}

/** Return each offer's report of the origin that a peer's snapshot has in a version. */
export function listOrigins(offers, version, peer) {
  const reports = [...offers.values()].flatMap(({ attendance }) => attendance?.versions ?? []);
  return reports.filter((report) => report.version === version.id).map(({ origins }) => origins[version.members.indexOf(peer)]);
}

/** Decide on a task's next aggregate. Besides what ReleasePlanner needs, `terms` holds `isWaitOver` and listOffers(scope). */
export function planAggregate(terms, offers) {
  const { total, holders } = chooseTotal(terms, offers);
  if (!total) return new ReleasePlanner(terms, offers).decide();
  const listed = total.map(({ peer }) => peer);
  const related = relateOffers(offers, total);
  const fromZero = new ReleasePlanner(terms, related);
  const offline = listed.filter((peer) => !offers.has(peer) || (!terms.isOnline(peer) && isActive(offers.get(peer))));
  if (!offline.length) return fromZero.decide();

  const online = subtract(listed, offline).filter(terms.isOnline);
  const keepsSnapshot = (peer) => offers.get(peer).attendance?.kept.includes(findSession(total, peer));
  const restored = online.filter((peer) => offers.get(peer).status === "ready" && !keepsSnapshot(peer));
  const leaving = online.filter((peer) => fromZero.hasLeft(peer) && keepsSnapshot(peer) && offers.get(peer).attendance.can_subtract);
  const staying = subtract(listed, leaving);
  if (staying.some((peer) => fromZero.hasLeft(peer))) return fromZero.decide();

  const absent = [...offline, ...restored];
  const standIns = total.filter(({ peer }) => absent.includes(peer)).map((snapshot) => makeStandIn(terms, snapshot, fromZero.latest));
  const decision = new ReleasePlanner(terms, new Map([...related, ...standIns]), absent).decide();
  if (!decision.plan) return decision;
  const omitted = subtract(staying, [...decision.plan.roles.keys()]);
  if (omitted.length) {
    const isPaused = omitted.some((peer) => offers.get(peer)?.status === "paused");
    const without = fromZero.decide();
    return without.plan && isPaused && !terms.isWaitOver && !fromZero.hasDepartures ? { cause: "absent" } : without;
  }

  const plan = { ...decision.plan, carry: { total, absent, leaving } };
  const cohort = listCohort(plan);
  if (cohort.length < terms.quorum) return { cause: "offline" };
  plan.carry.holder = cohort.find((peer) => holders.includes(peer));
  if (plan.carry.holder) return { ...decision, plan };
  return leaving.length ? fromZero.decide() : { cause: "absent" };
}

/** Return the newest total and the peers that hold it. Once the wait is over, only those that are online count. */
function chooseTotal(terms, offers) {
  const getTotal = (peer) => offers.get(peer)?.attendance?.total;
  const rank = (peer) => [offers.get(peer).number, getTotal(peer).map((snapshot) => snapshot.peer + snapshot.session).join()];
  const candidates = [...offers.keys()].filter((peer) => getTotal(peer)?.length && (!terms.isWaitOver || terms.isOnline(peer)));
  const newest = candidates.map(rank).sort(compareLists).at(-1);
  const holders = candidates.filter((peer) => compareLists(rank(peer), newest) === 0);
  return { total: getTotal(holders[0]), holders };
}

/** Restate the offers relative to a total. A peer that slept through its update is current if its snapshot was carried. */
function relateOffers(offers, total) {
  const { number } = findLatest(offers);
  const members = total.map(({ peer }) => peer);
  const related = new Map();
  for (const [peer, offer] of offers) {
    const isListed = members.includes(peer) && findSession(offer.attendance?.total, peer) === findSession(total, peer);
    related.set(peer, { ...offer, number, members, is_current: isListed && offer.is_current });
  }
  return related;
}

/** Return a carried peer and the offer that it would make for its standing snapshot (20.2.1). */
function makeStandIn({ graph, scope, listOffers }, { peer, origin }, { number, members }) {
  const input = graph.resolve(peer + scope);
  const holdsSnapshot = (version) => {
    if (!origin || version.number < origin) return false;
    const reported = listOrigins(listOffers(version.scope), version, peer);
    if (reported.length) return isSubset(reported, [origin]);
    return version.number === origin && graph.accounts.get(input)?.versions.some((entered) => hashVersion(entered) === version.id);
  };
  const unchanged = graph.listVersions(input).filter(holdsSnapshot).map(({ id }) => id);
  return [peer, { status: "ready", number, members, is_current: true, unchanged }];
}
