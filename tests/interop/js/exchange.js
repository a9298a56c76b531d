// Atomic pairwise averaging of one part of a task (SPEC 5.2 to 5.6). This module opens no sockets and reads no clock.
//
// Both peers apply opposite updates or neither does. The responder's durable write is the commit point. An initiator that has sent COMMIT
// persists its update in `doubts` until DONE or ABORTED arrives. Subclasses in gossip_statistics.js and weights.js define the
// state, when it may be exchanged, and the side effects of an update.

import { randomBytes } from "node:crypto";

import { encodeChunkFrames } from "./frames.js";
import { sha256 } from "./identity.js";
import { PayloadAssembler, fromBytes, pack, payloadSize, hashSchema, toBytes, unpack } from "./payload.js";
import { splitState } from "./state_vector.js";

const RESPONSE_TIMEOUT_S = 3;
const PIECE_TIMEOUT_S = 8;
const TRANSFER_S = 30;
export const SLOWEST_BYTES_PER_S = 65_536;
const BUSY_MS = 100;

const hex = (bytes) => bytes.toString("hex");
/** Serialize a state as a hexadecimal string for storage in JSON. */
export const stateToHex = (state) => hex(toBytes(state));
export const stateFromHex = (encoded) => fromBytes(Buffer.from(encoded, "hex"));

export const isHigher = (a, b) => a.number > b.number || (a.number === b.number && a.starter > b.starter);

export class ExchangePart {
  exchange = null;
  /** The time of the next proposal, which peer.js schedules. */
  nextAt = 0;

  /**
   * Create a part, restoring its state and epoch {number, starter} from `saved` if given. `participation` provides the task, its id, the
   * peer and findRefusalReason(now).
   */
  constructor(participation, part, manifest, { encoding, weight }, saved) {
    Object.assign(this, { participation, peer: participation.peer, id: participation.id, part, manifest, encoding, weight });
    this.schema = hashSchema(this.id, part, manifest);
    this.size = payloadSize(manifest, encoding);
    this.epoch = saved?.epoch ?? { number: 0, starter: this.peer.me };
    this.state = saved && stateFromHex(saved.state);
    this.doubts = new Map();
    for (const [xid, partner, delta, correction] of saved?.doubts ?? []) {
      this.doubts.set(xid, { partner, delta: stateFromHex(delta), correction: stateFromHex(correction) });
    }
    this.remembered = new Map(saved?.remembered);
  }

  /** Return the durable state as a JSON-compatible object. */
  serialize() {
    const doubts = [...this.doubts].map(([xid, { partner, delta, correction }]) => [xid, partner, stateToHex(delta), stateToHex(correction)]);
    return { epoch: this.epoch, state: stateToHex(this.state), doubts, remembered: [...this.remembered] };
  }

  // Hooks for subclasses.

  findRefusalReason(now) {
    return this.participation.findRefusalReason(now);
  }

  /** True if the part has new state to exchange. */
  get isReady() {
    return true;
  }

  /** True unless the part is in its first epoch, in which nothing is exchanged (5.1.5). */
  get hasRunningEpoch() {
    return this.epoch.number > 0;
  }

  acceptsPartner(_connection) {
    return true;
  }

  /** Send whatever a partner has to know before it receives this peer's state. */
  beforePayload(_connection) {}

  /** Return further numbers that are stored and applied together with an update. */
  computeCorrection(_delta) {
    return new Float64Array();
  }

  /** Handle the epoch that another peer reports. */
  observeEpoch(_epoch, _connection, _now) {}

  /** Return true if the partner's averaging weight is acceptable (5.2.5). */
  acceptsWeight(weight) {
    return weight === this.weight;
  }

  /** Return true if an honest peer could hold this state (7.4). */
  isPlausibleState(_state) {
    return true;
  }

  /** Handle an update {delta, correction, partner} that has just been applied. The caller persists the state afterwards. */
  onUpdate(_update) {}

  // Methods for both roles.

  /** Abort the active exchange. If COMMIT was sent, it stays in doubt. */
  interrupt() {
    if (this.exchange && this.exchange.state !== "COMMITTING") this.exchange.connection.send("Aborted", { xid: this.exchange.xid });
    this.#release();
  }

  /** Abort the active exchange and discard all in-doubt updates (5.6.2). */
  leave() {
    this.interrupt();
    this.doubts.clear();
  }

  /** Abort an exchange that has timed out, or send RESOLVE if COMMIT was already sent (5.6.3). */
  tick(now) {
    const { exchange } = this;
    if (!exchange || now < exchange.until) return;
    if (exchange.state !== "COMMITTING") {
      this.peer.pauses.begin(exchange.connection, now);
      return this.#abort(exchange);
    }
    exchange.connection.send("Resolve", { xid: exchange.xid, task: this.id });
    this.#release();
  }

  #begin(fields, now) {
    const payload = pack(this.manifest, this.state, this.encoding);
    const exchange = { payload, digest: sha256(payload), until: now + RESPONSE_TIMEOUT_S, ...fields, name: hex(fields.xid), part: this };
    this.exchange = exchange.connection.exchange = exchange;
    return exchange;
  }

  #release() {
    if (this.exchange) this.exchange.connection.exchange = null;
    this.exchange = null;
  }

  #abort(exchange) {
    exchange.connection.send("Aborted", { xid: exchange.xid });
    this.#release();
  }

  #transfer(exchange, now, { size, digest }) {
    exchange.state = "TRANSFERRING";
    exchange.endsAt = now + TRANSFER_S + (2 * size) / SLOWEST_BYTES_PER_S;
    exchange.until = now + PIECE_TIMEOUT_S;
    exchange.assembler = new PayloadAssembler(size, digest);
    this.beforePayload(exchange.connection);
    for (const bytes of encodeChunkFrames(exchange.xid, exchange.payload)) exchange.connection.link.write(bytes);
  }

  #applyUpdate({ delta, correction, partner }) {
    this.state = this.state.map((value, k) => value + delta[k]);
    this.peer.pauses.forget(partner);
    this.onUpdate({ delta, correction, partner });
  }

  #reportExchange(partner, role) {
    this.peer.report({ event: "exchanged", part: this.part, with: partner, role, state: this.describeState() });
  }

  onChunk(exchange, data, now) {
    if (exchange.state !== "TRANSFERRING" && exchange.state !== "WHOLE") return;
    exchange.assembler.add(data);
    // COMMIT cannot come before the partner has received this peer's state (5.6.3).
    const sendingTime = exchange.assembler.isComplete ? this.size / SLOWEST_BYTES_PER_S : 0;
    exchange.until = Math.min(exchange.endsAt, now + PIECE_TIMEOUT_S + sendingTime);
    if (exchange.assembler.isTooLong) return this.#abort(exchange);
    if (!exchange.assembler.isComplete) return;
    const payload = exchange.assembler.payload();
    const other = payload && unpack(this.manifest, payload, this.encoding);
    if (!other || !this.isPlausibleState(other)) return this.#abort(exchange);
    const own = unpack(this.manifest, exchange.payload, this.encoding);
    const share = exchange.weight / (this.weight + exchange.weight);
    exchange.delta = own.map((value, k) => share * (other[k] - value));
    exchange.correction = this.computeCorrection(exchange.delta);
    const { digest: announced } = exchange.assembler;
    const isInitiator = exchange.role === "initiator";
    exchange.commitDigest = isInitiator ? sha256(exchange.digest, announced) : sha256(announced, exchange.digest);
    if (!isInitiator) return void (exchange.state = "WHOLE");
    this.doubts.set(exchange.name, { partner: exchange.partner, delta: exchange.delta, correction: exchange.correction });
    this.peer.save();
    [exchange.state, exchange.until] = ["COMMITTING", now + RESPONSE_TIMEOUT_S];
    exchange.connection.send("Commit", { xid: exchange.xid, digest: exchange.commitDigest });
  }

  /** Release the active exchange after its connection closes. In-doubt updates are retained. */
  onDisconnect() {
    this.#release();
  }

  // Initiator.

  propose(connection, now) {
    const partner = connection.peer;
    if (this.exchange || connection.exchange || !this.isReady || [...this.doubts.values()].some((d) => d.partner === partner)) return;
    const { digest, xid } = this.#begin({ connection, partner, role: "initiator", state: "OFFERED", xid: randomBytes(16) }, now);
    connection.chunkAllowance += this.size;
    connection.send("Propose", {
      xid,
      task: this.id,
      part: this.part,
      epoch: this.epoch.number,
      starter: Buffer.from(this.epoch.starter, "hex"),
      schema: this.schema,
      encoding: this.encoding,
      weight: this.weight,
      size: this.size,
      digest,
    });
  }

  onAccept(exchange, message, now) {
    if (exchange.role !== "initiator" || exchange.state !== "OFFERED") return;
    if (message.size !== this.size || !this.acceptsWeight(message.weight)) return this.#abort(exchange);
    exchange.weight = message.weight;
    this.#transfer(exchange, now, message);
  }

  onRefuse(exchange, message, now) {
    if (exchange.role !== "initiator" || exchange.state !== "OFFERED") return;
    this.#release();
    this.peer.report({ event: "refused", part: this.part, by: exchange.partner, reason: message.reason });
    if (message.epoch !== undefined) this.observeEpoch({ number: message.epoch, starter: hex(message.starter) }, exchange.connection, now);
  }

  /** Handle DONE or ABORTED for the active exchange or for one that is in doubt with this partner (5.4.8, 5.4.9). */
  onOutcome(connection, name, isDone) {
    const doubt = this.doubts.get(name);
    if (doubt && doubt.partner === connection.peer) {
      this.doubts.delete(name);
      if (this.exchange?.name === name) this.#release();
      if (isDone) this.#applyUpdate(doubt);
      this.peer.save();
      if (isDone) this.#reportExchange(doubt.partner, "initiator");
    } else if (this.exchange?.name === name && this.exchange.connection === connection) {
      if (!isDone || this.exchange.role === "initiator") this.#release();
    }
  }

  /** Send RESOLVE for every exchange that is in doubt with this partner. */
  resolve(connection) {
    for (const [name, { partner }] of this.doubts) {
      if (partner === connection.peer && this.exchange?.name !== name) {
        connection.send("Resolve", { xid: Buffer.from(name, "hex"), task: this.id });
      }
    }
  }

  // Responder.

  onPropose(connection, message, now) {
    const refuse = (reason, more = {}) => connection.send("Refuse", { xid: message.xid, reason, retry_ms: 0, ...more });
    const refusal = this.findRefusalReason(now);
    if (refusal) return refuse(refusal);
    if (!this.acceptsPartner(connection)) return refuse("policy");
    this.observeEpoch({ number: message.epoch, starter: hex(message.starter) }, connection, now);
    const { number, starter } = this.epoch;
    if (message.epoch !== number || hex(message.starter) !== starter || !this.hasRunningEpoch) {
      return refuse("epoch", { epoch: number, starter: Buffer.from(starter, "hex") });
    }
    if (!message.schema.equals(this.schema)) return refuse("schema");
    if (message.encoding !== this.encoding) return refuse("encoding");
    if (message.size !== this.size) return refuse("schema");
    if (!this.acceptsWeight(message.weight) || [...this.remembered.values()].includes(hex(message.xid))) return refuse("policy");
    if (this.peer.pauses.isPaused(connection.peer, now)) return refuse("busy", { retry_ms: BUSY_MS });
    const own = this.exchange;
    const isCrossing = own?.state === "OFFERED" && own.partner === connection.peer && connection.peer < this.peer.me;
    if (isCrossing) this.#release();
    if (this.exchange || connection.exchange || !this.isReady) return refuse("busy", { retry_ms: BUSY_MS });
    const exchange = this.#begin(
      { connection, partner: connection.peer, role: "responder", xid: message.xid, weight: message.weight },
      now,
    );
    connection.chunkAllowance += this.size;
    connection.send("Accept", { xid: message.xid, weight: this.weight, size: this.size, digest: exchange.digest });
    this.#transfer(exchange, now, message);
  }

  /** Handle COMMIT. If it matches the exchange, apply and persist the update and return true (5.4.4, 5.4.5). */
  commit(exchange, message) {
    const isValid = exchange.role === "responder" && exchange.state === "WHOLE" && message.digest.equals(exchange.commitDigest);
    this.#release();
    if (!isValid) return false;
    this.#applyUpdate(exchange);
    this.remembered.set(exchange.partner, exchange.name);
    this.peer.save();
    this.#reportExchange(exchange.partner, "responder");
    return true;
  }

  /** Return true if the exchange named in a RESOLVE was applied. Otherwise, ensure that it never will be. */
  isApplied(partner, name) {
    if (this.remembered.get(partner) === name) return true;
    if (this.exchange?.name === name && this.exchange.role === "responder") this.#release();
    return false;
  }

  /** Return the state's arrays by name, for the event log. */
  describeState() {
    return this.toNamedArrays(this.state);
  }

  toNamedArrays(state) {
    return Object.fromEntries(Object.entries(splitState(this.manifest, state)).map(([name, array]) => [name, [...array]]));
  }
}
