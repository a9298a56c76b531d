// The choice of the next aggregate of a batched task under the release rule (SPEC 10.2). This module performs no I/O.
//
// A plan is {version, roles, waivers}, where `roles` maps each peer, in ascending order, to "new", "unchanged", "copy", "correction" or
// "waived". A decision has a `plan` that may run, a `cause` for which the full update waits, both or neither.

import { getOwner, hashVersion, isSubset, listFresh, subtract } from "./waivers.js";

export const isActive = (offer) => ["loading", "ready", "running"].includes(offer.status);

/** Compare two lists lexicographically. */
export function compareLists(a, b) {
  const index = a.findIndex((item, k) => item !== b[k]);
  if (index < 0) return 0;
  return a[index] < b[index] ? -1 : 1;
}

/** Return the `number` and `members` of the latest aggregate that any offer reports. */
export function findLatest(offers) {
  const rank = ({ number, members }) => [number, members.join()];
  return [{ number: 0, members: [] }, ...offers.values()].sort((a, b) => compareLists(rank(a), rank(b))).at(-1);
}

export class ReleasePlanner {
  /**
   * `terms` holds the task's scope, quorum and floor, the `expected` peers that it still waits for, the waiver `graph`, and the
   * predicates isOnline, isAwaited and isRevoked. The peers in `carried` count as online.
   */
  constructor(terms, offers, carried = []) {
    Object.assign(this, { terms, offers, carried, graph: terms.graph, latest: findLatest(offers) });
    const available = [...offers.keys()].sort().filter((peer) => terms.isOnline(peer) || carried.includes(peer));
    this.ready = available.filter((peer) => offers.get(peer).status === "ready");
    this.included = this.ready.filter((peer) => this.latest.members.includes(peer));
    this.current = this.included.filter((peer) => offers.get(peer).is_current && offers.get(peer).number === this.latest.number);
    this.hasDepartures = this.latest.members.some((peer) => this.hasLeft(peer));
  }

  hasLeft(peer) {
    return this.terms.isRevoked(peer) || this.offers.get(peer)?.status === "left";
  }

  decide() {
    const wait = this.#findReasonToWait();
    if (wait) return wait;
    const bases = this.#listBases();
    const repeats = bases.map((version) => this.#planRepeat(version, this.#assignRoles(version)));
    const [best] = [this.#planNewVersion(), ...repeats].filter(Boolean).sort((a, b) => compareLists(this.#rank(a), this.#rank(b)));
    if (this.#lacksNothing(best)) return best.waivers.length ? { cause: "waiving" } : { plan: best };

    const decision = this.#explain(best);
    const partial = bases.map((version) => this.#planPartial(version)).filter(Boolean);
    const [largest] = partial.sort((a, b) => b.roles.size - a.roles.size);
    if (largest?.waivers.length === 0) decision.plan = largest;
    return decision;
  }

  #input(peer) {
    return this.graph.resolve(peer + this.terms.scope);
  }

  #findReasonToWait() {
    const { terms, offers } = this;
    const active = [...offers.keys()].filter((peer) => isActive(offers.get(peer)));
    const present = active.filter(terms.isOnline);
    if (!this.latest.number && !subtract(terms.expected, present).every((peer) => this.hasLeft(peer))) return { cause: "start" };
    if (!isSubset(present, this.ready)) return { cause: "loading" };
    if (this.latest.number && isSubset(this.ready, this.current) && !this.hasDepartures) return {};
    if (this.ready.length < terms.floor || active.some(terms.isAwaited)) return { cause: "offline" };
    return null;
  }

  /** List the versions that some peer offers to repeat, newest first, and then null for the plan in which all waive. */
  #listBases() {
    const offers = this.ready.map((peer) => this.offers.get(peer));
    const ids = new Set(offers.flatMap(({ unchanged = [], copies = [], correctable = [] }) => [...unchanged, ...copies, ...correctable]));
    const versions = [...this.graph.versions.values()].filter(({ id }) => ids.has(id));
    return [...versions.sort((a, b) => compareLists([b.number, b.id], [a.number, a.id])), null];
  }

  #planNewVersion() {
    const { graph, terms } = this;
    const members = this.ready.filter((peer) => graph.getStage(this.#input(peer)) !== "waived");
    const isFresh = (peer) => this.offers.get(peer).is_fresh && !graph.begun.includes(this.#input(peer));
    const fresh = [...members.keys()].filter((index) => isFresh(members[index]));
    if (fresh.length < terms.quorum) return null;
    const highest = Math.max(...this.ready.map((peer) => graph.accounts.get(this.#input(peer))?.highest ?? 0));
    const version = { scope: terms.scope, number: highest + 1, quorum: terms.quorum, members, fresh };
    const roles = new Map(this.ready.map((peer) => [peer, members.includes(peer) ? "new" : "waived"]));
    return { version: { ...version, id: hashVersion(version) }, roles, waivers: [] };
  }

  /** Return the least exposing role in which each ready peer could contribute its current rows to a repeat of `version`. */
  #assignRoles(version) {
    const hidden = subtract(version?.inputs ?? [], this.graph.effective);
    const chooseRole = (peer) => {
      const { unchanged = [], correctable = [] } = this.offers.get(peer);
      if (!hidden.includes(this.#input(peer))) return "waived";
      if (unchanged.includes(version.id)) return "unchanged";
      return correctable.includes(version.id) ? "correction" : "waived";
    };
    return new Map(this.ready.map((peer) => [peer, chooseRole(peer)]));
  }

  /** Plan a repeat of `version` with the waivers that it needs, or return null if too few anchors would remain. */
  #planRepeat(version, roles) {
    const { graph } = this;
    const inputs = [...roles.keys()].map((peer) => this.#input(peer));
    const repeated = inputs.filter((input) => roles.get(getOwner(input)) !== "waived");
    const exposed = graph.findExposed(subtract([...inputs, ...(version?.inputs ?? [])], repeated));
    const hidden = subtract(repeated, exposed);
    if (version) {
      const anchors = graph.listAnchors(version).filter((input) => hidden.includes(input));
      if (anchors.length < Math.max(version.quorum, this.terms.quorum)) return null;
    }
    const finalRoles = [...roles].map(([peer, role]) => [peer, hidden.includes(this.#input(peer)) ? role : "waived"]);
    const settled = graph.effective.filter((input) => !inputs.includes(input) || graph.getStage(input) === "waived");
    return { version, roles: new Map(finalRoles), waivers: subtract(exposed, settled) };
  }

  /** Plan a repeat that needs no approval, with kept snapshots and without newcomers, if it improves the model (10.2.4). */
  #planPartial(version) {
    const roles = new Map();
    for (const [peer, role] of this.#assignRoles(version)) {
      if (this.#isApproved(peer, role)) roles.set(peer, role);
      else if (this.offers.get(peer).copies?.includes(version?.id)) roles.set(peer, "copy");
    }
    const plan = roles.size >= this.terms.floor && this.#planRepeat(version, roles);
    if (!plan || !this.#lacksNothing(plan)) return null;
    const peers = [...roles.keys()];
    const current = peers.filter((peer) => plan.roles.get(peer) !== "copy");
    if (!isSubset(this.current, current) || !isSubset(this.included, peers)) return null;
    const isBetter = current.length > this.current.length || peers.length > this.included.length || this.hasDepartures;
    return isBetter ? plan : null;
  }

  #isApproved(peer, role) {
    if (role === "unchanged") return true;
    if (role === "correction") return Boolean(this.offers.get(peer).may_correct);
    const input = this.#input(peer);
    const waivers = subtract(this.graph.findExposed([input]), this.graph.effective);
    return this.graph.getStage(input) !== "protected" && this.#lacksNothing({ roles: new Map(), waivers });
  }

  /** Return the offline peers, and the inputs' approvals of waivers and corrections, that a plan lacks. */
  #findMissing({ roles, waivers }) {
    const { graph, terms, offers } = this;
    const isOffline = (input) => !terms.isOnline(getOwner(input));
    const pending = subtract(waivers, graph.begun);
    const away = pending.filter((input) => isOffline(input) || offers.get(getOwner(input))?.status === "paused");
    for (const input of waivers) {
      for (const version of graph.listVersions(input).filter((each) => listFresh(each).includes(getOwner(input)))) {
        const witnesses = subtract(graph.listAnchors(version), waivers);
        const absent = witnesses.filter(isOffline);
        if (witnesses.length - absent.length < version.quorum) away.push(...absent);
      }
    }
    const correcting = [...roles.keys()].filter((peer) => roles.get(peer) === "correction" && !offers.get(peer).may_correct);
    return {
      offline: [...new Set(away.map(getOwner))],
      waivers: subtract(pending, away).filter((input) => graph.getStage(input) === "protected"),
      corrections: correcting.map((peer) => this.#input(peer)),
    };
  }

  #lacksNothing(plan) {
    return Object.values(this.#findMissing(plan)).flat().length === 0;
  }

  #rank(plan) {
    const { offline, waivers, corrections } = this.#findMissing(plan);
    const roles = [...plan.roles.values()];
    const corrected = roles.filter((role) => role === "correction");
    return [offline.length, waivers.length, corrections.length, plan.waivers.length, corrected.length, roles.includes("new")];
  }

  #explain(plan) {
    const { offline, corrections } = this.#findMissing(plan);
    const couldBeFresh = subtract(this.ready, this.carried).filter((peer) => !this.graph.begun.includes(this.#input(peer)));
    const canWaitForRows = couldBeFresh.length >= this.terms.quorum && !this.hasDepartures;
    if (offline.length) return { cause: "offline", canWaitForRows };
    return { cause: "approval", canWaitForRows, request: { waivers: plan.waivers.toSorted(), corrections, lost: [], activate: [] } };
  }
}
