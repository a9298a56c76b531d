// Secure aggregation cohorts (SPEC 5.9.1) and the release rule, which prevents differencing attacks (5.9.5).

import { encodeUint64 } from "./encoding.js";
import { sha256 } from "./identity.js";

const hex = (bytes) => bytes.toString("hex");
const hashMemberSet = (members) => sha256("chinwag company\0", ...members.map((peer) => Buffer.from(peer, "hex")));

/** The search for the previous member set tries every subset of the waiving members, so their number is limited. */
const MAX_WAIVERS = 8;

/** Create a cohort. `members` holds hexadecimal ids, `rank` orders cohorts, and `entries` maps peers to their key advertisements. */
export function createCohort(task, { number, starter, members }) {
  const names = members.map(hex);
  const digest = sha256("chinwag roster\0", task, encodeUint64(number), starter, ...members);
  return {
    number,
    starter: hex(starter),
    members: names,
    digest,
    company: hashMemberSet(names),
    rank: { number, starter: [hex(starter), ...names].join("") },
    entries: new Map(),
  };
}

/** Return true if the member ids are strictly ascending and include the starter (4.23). */
export const isValidCohort = ({ starter, members }) =>
  members.every((id, k) => k === 0 || Buffer.compare(members[k - 1], id) < 0) && members.some((id) => id.equals(starter));

const subsets = (items) => items.reduce((result, item) => [...result, ...result.map((set) => [...set, item])], [[]]);

/** Return true if every member whose input differs from an earlier aggregation has waived the release rule. */
function isDifferenceWaived({ members, entries }) {
  const waiving = [...entries.keys()].filter((peer) => entries.get(peer).at_once);
  const others = members.filter((peer) => !waiving.includes(peer));
  if (!waiving.length || !others.length) return waiving.length > 0;
  const [last, ...lasts] = others.map((peer) => entries.get(peer).last);
  if (!last || !lasts.every((each) => each?.equals(last)) || waiving.length > MAX_WAIVERS) return false;
  return subsets(waiving).some((set) => hashMemberSet([...others, ...set].sort()).equals(last.subarray(0, 32)));
}

/** Count the inputs that would be fresh but for an aborted session of this member set, using the session that most members cite. */
function countRetriedInputs(advertisements, memberSet, hasOtherInputIn) {
  const named = advertisements
    .filter(({ last, is_again }) => is_again && last?.subarray(0, 32).equals(memberSet))
    .map(({ last }) => hex(last));
  const counted = named.filter((name) => !hasOtherInputIn(name.slice(64))).map((name) => named.filter((other) => other === name).length);
  return Math.max(0, ...counted);
}

/**
 * Return true if this peer may release its masked input to the cohort.
 *
 * `isRetry` means that the peer lacks the aggregate and has contributed no other dataset to this member set. `hasOtherInputIn(digest)`
 * returns true if it contributed a different dataset to the cohort with that digest.
 */
export function mayContribute(cohort, colluders, isRetry, hasOtherInputIn) {
  const advertisements = cohort.members.map((peer) => cohort.entries.get(peer));
  const lasts = advertisements.map(({ last }) => last).filter(Boolean);
  if (advertisements.length - lasts.length + countRetriedInputs(advertisements, cohort.company, hasOtherInputIn) >= colluders + 2)
    return true;
  return (isRetry && lasts.every((last) => last.subarray(0, 32).equals(cohort.company))) || isDifferenceWaived(cohort);
}
