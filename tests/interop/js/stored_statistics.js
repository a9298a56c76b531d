// The signed statistics that the members of an open task store and forward, so that absent devices stay in the model (SPEC 19).

import { encodeUint64 } from "./encoding.js";
import { sha256 } from "./identity.js";
import { payloadSize, toBytes, unpack } from "./payload.js";
import { decodeCard, signCard } from "./signed_cards.js";
import { emptyState, splitState } from "./state_vector.js";
import { isPlausibleState, statisticsManifest } from "./statistics.js";
import { DeviceStatistics } from "./structures.js";

const MAX_BYTES = 57_344;
const MAX_SHARED = 64;
const MAX_CARDS = 128;

export const storesStatistics = (task) => task.stores_statistics && payloadSize(statisticsManifest(task), "f64") <= MAX_BYTES;

const isNewer = (entry, known) => !known || (entry.number - known.number || entry.signed - known.signed) > 0;

export class StoredStatistics {
  /** The mean of the shared cards as {epoch, state}, or null if the pairwise average applies. */
  result = null;
  #cards = new Map();
  /** The connections that have received the present index. */
  #informed = new WeakSet();
  /** For each connection that has sent an index, the signers whose cards were requested on it. */
  #requested = new WeakMap();

  constructor(opened, peer) {
    this.opened = opened;
    this.peer = peer;
    this.manifest = statisticsManifest(opened.value);
    this.file = `statistics-${opened.id.toString("hex")}.json`;
    for (const card of peer.store.readJson(this.file) ?? []) {
      const content = openStatistics(Buffer.from(card, "hex"));
      this.#cards.set(content.peer, content);
    }
    this.result = this.#merge();
  }

  /** The owner's decision on the newest amendment also holds for the cards of the earlier ones (19.1.3). */
  get #isTakingPart() {
    const newest = (this.opened.original ?? this.opened).current.participation;
    return this.opened.participation?.hasLeft === false && newest?.hasLeft === false;
  }

  tick(now) {
    for (const signer of this.#cards.keys()) {
      const isWanted = signer === this.peer.me || (this.#isTakingPart && !this.peer.revocations.hasSubject(signer));
      if (isWanted) continue;
      this.#cards.delete(signer);
      this.#onChange();
    }
    this.#signIfChanged(now);
    if (!this.#cards.size) return;
    for (const connection of this.peer.listCapable("stored-statistics")) {
      if (!this.#informed.has(connection)) connection.send("StatisticsIndex", { task: this.opened.id, entries: [...this.#cards.values()] });
      this.#informed.add(connection);
    }
  }

  onIndex(connection, { entries }) {
    if (!this.#requested.has(connection)) {
      this.#requested.set(connection, new Set());
      this.#informed.delete(connection);
    }
    if (!this.#isTakingPart) return;
    for (const entry of entries.filter((each) => isNewer(each, this.#cards.get(each.peer)))) {
      this.#requested.get(connection).add(entry.peer);
      connection.send("StatisticsRequest", { task: this.opened.id, peer: entry.peer });
    }
  }

  /** Return the time at which a member signed its withdrawal, or 0 if its card is not withdrawn. */
  findWithdrawalTime(signer) {
    const card = this.#cards.get(signer);
    return card?.state === "withdrawn" ? card.signed : 0;
  }

  onRequest(connection, { peer }) {
    if (this.#cards.has(peer)) connection.send("StatisticsCard", { card: this.#cards.get(peer).card });
  }

  onCard(connection, content, now) {
    const known = this.#cards.get(content.peer);
    if (!this.#requested.get(connection)?.has(content.peer) || !this.#isTakingPart || !isNewer(content, known)) return;
    if (!this.opened.participation.isPlausibleEpoch(content, now) || this.peer.revocations.hasSubject(content.peer)) return;
    if (!known && this.#cards.size >= MAX_CARDS) return;
    if (content.values) {
      const state = unpack(this.manifest, content.values, "f64");
      if (!state || !isPlausibleState(this.opened.value, state)) return;
    }
    this.#cards.set(content.peer, content);
    this.#onChange();
  }

  #signIfChanged(now) {
    const own = this.#cards.get(this.peer.me);
    const { participation } = this.opened;
    if (!this.#isTakingPart) {
      if (own?.values) this.#sign({ state: "withdrawn" }, now);
      return;
    }
    if (participation.findRefusalReason(now) || (own && now < own.signed + this.#cards.size)) return;
    const values = toBytes(participation.statistics.moments);
    if (!own?.values?.equals(values)) this.#sign({ state: "shared", values }, now);
  }

  #sign(fields, now) {
    const body = { task: this.opened.id, number: this.#highest + 1, signed: Math.floor(now), ...fields };
    this.#cards.set(this.peer.me, openStatistics(signCard("statistics", DeviceStatistics, body, this.peer.identity.key)));
    this.#onChange();
  }

  get #highest() {
    return Math.max(0, ...[...this.#cards.values()].map(({ number }) => number));
  }

  #onChange() {
    this.peer.store.writeJson(this.file, [...this.#cards.values()].map(({ card }) => card.toString("hex")));
    this.#informed = new WeakSet();
    this.result = this.#merge();
  }

  /** Average the shared cards (19.1.4). */
  #merge() {
    const cards = [...this.#cards.keys()].sort().map((signer) => this.#cards.get(signer));
    const shared = cards.filter(({ values }) => values);
    if (shared.length < 2 || shared.length > MAX_SHARED || cards.length >= MAX_CARDS) return null;
    if (cards.some(({ state }) => state === "restricted")) return null;
    const sum = emptyState(this.manifest);
    for (const { values } of shared) unpack(this.manifest, values, "f64").forEach((value, k) => (sum[k] += value));
    splitState(this.manifest, sum).starter[0] = 1;
    const names = shared.flatMap(({ peer, number, signed }) => [Buffer.from(peer, "hex"), encodeUint64(number), encodeUint64(signed)]);
    const epoch = { number: this.#highest, starter: sha256(...names).toString("hex") };
    return { epoch, state: sum.map((value) => value / shared.length) };
  }
}

/** Return the contents and signer of a card of statistics, or null if it is invalid. */
export function openStatistics(card) {
  try {
    const { signer, value } = decodeCard("statistics", DeviceStatistics, card);
    return (value.state === "shared") === "values" in value ? { ...value, peer: signer.toString("hex"), card } : null;
  } catch {
    return null;
  }
}
