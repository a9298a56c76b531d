// Secure aggregation cohorts (SPEC 5.9.1).

import { encodeUint64 } from "./encoding.js";
import { sha256 } from "./identity.js";

const hex = (bytes) => bytes.toString("hex");

/** Create a cohort. `members` holds hexadecimal ids, `rank` orders cohorts, and `entries` maps peers to their key advertisements. */
export function createCohort(task, { number, starter, members }) {
  const names = members.map(hex);
  const digest = sha256("chinwag roster\0", task, encodeUint64(number), starter, ...members);
  return {
    number,
    starter: hex(starter),
    members: names,
    digest,
    rank: { number, starter: [hex(starter), ...names].join("") },
    entries: new Map(),
  };
}

/** Return true if the member ids are strictly ascending and include the starter (4.23). */
export const isValidCohort = ({ starter, members }) =>
  members.every((id, k) => k === 0 || Buffer.compare(members[k - 1], id) < 0) && members.some((id) => id.equals(starter));
