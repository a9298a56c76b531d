// The versions that the members' accounts list, and the waivers that are in effect (SPEC 10.2.1, 10.3).
//
// An input is a peer id followed by a scope, both in hexadecimal.

import { encode } from "./encoding.js";
import { sha256 } from "./identity.js";
import { Version } from "./structures.js";

export const getOwner = (input) => input.slice(0, 64);
export const hashVersion = (version) => sha256("chinwag version\0", encode(Version, version)).toString("hex", 0, 16);
export const listFresh = ({ members, fresh }) => fresh.map((index) => members[index]);
export const subtract = (items, others) => items.filter((item) => !others.includes(item));
export const isSubset = (items, others) => subtract(items, others).length === 0;

export class WaiverGraph {
  #canonical = new Map();
  accounts = new Map();
  /** The versions that are not void, by id. Each has its `id` and the `inputs` of its members. */
  versions = new Map();

  /** `statements` lists {signer, account} from the oldest to the newest. */
  constructor(statements) {
    for (const { signer, account } of statements) {
      for (const scope of account.scopes) {
        this.#canonical.set(signer + scope, signer + account.scopes[0]);
        this.accounts.delete(signer + scope);
      }
      this.accounts.set(signer + account.scopes[0], account);
    }
    for (const [input, account] of this.accounts) {
      for (const version of account.versions) if (version.members.includes(getOwner(input))) this.#addVersion(version);
    }
    this.begun = [...this.accounts.keys()].filter((input) => ["waiving", "waived"].includes(this.getStage(input)));
    this.effective = this.#findEffective();
  }

  /** Return the name that all scopes on a dataset share. */
  resolve(input) {
    return this.#canonical.get(input) ?? input;
  }

  getStage(input) {
    return this.accounts.get(input)?.stage ?? "protected";
  }

  listVersions(input) {
    return [...this.versions.values()].filter(({ inputs }) => inputs.includes(input));
  }

  /** Return the inputs whose fresh rows still hide the others in a version. */
  listAnchors(version) {
    const fresh = version.fresh.map((index) => version.inputs[index]);
    return subtract(fresh, this.begun).filter((input) => (this.accounts.get(input)?.exposed_through ?? 0) < version.number);
  }

  /** Return `waivers` and all members of the versions that they would leave without a quorum of anchors. */
  findExposed(waivers) {
    const versions = subtract(waivers, this.effective).flatMap((input) => this.listVersions(input));
    const weakened = versions.filter((version) => subtract(this.listAnchors(version), waivers).length < version.quorum);
    const exposed = [...new Set([...waivers, ...weakened.flatMap(({ inputs }) => inputs)])];
    return isSubset(exposed, waivers) ? exposed : this.findExposed(exposed);
  }

  #addVersion(version) {
    const id = hashVersion(version);
    const inputs = version.members.map((peer) => this.resolve(peer + version.scope));
    const renouncers = inputs.filter((input) => this.accounts.get(input)?.renounced?.includes(id));
    if (renouncers.length < version.quorum - 1) this.versions.set(id, { ...version, id, inputs });
  }

  #findEffective() {
    let together = this.begun;
    const holds = (waiver) => {
      if (this.getStage(waiver) === "waived") return true;
      if (this.accounts.get(waiver).is_truncated) return false;
      return this.listVersions(waiver).every((version) => isSubset(version.inputs, together) || this.#isWitnessed(version, waiver));
    };
    while (!together.every(holds)) together = together.filter(holds);
    return together;
  }

  #isWitnessed(version, waiver) {
    if (!version.cohort && !listFresh(version).includes(getOwner(waiver))) return true;
    const acknowledges = (anchor) => this.accounts.get(anchor)?.acknowledged?.some((input) => this.resolve(input) === waiver);
    return this.listAnchors(version).filter(acknowledges).length >= version.quorum;
  }
}
