// Serving and fetching results (SPEC 5.7). A peer fetches statistics when it has none.

import { randomBytes } from "node:crypto";

import { SLOWEST_BYTES_PER_S, isHigher } from "./exchange.js";
import { encodeChunkFrames } from "./frames.js";
import { sha256 } from "./identity.js";
import { PayloadAssembler, fromBytes, pack } from "./payload.js";

/** The payload encoding of each part that can be fetched (5.3.4). */
const ENCODINGS = { statistics: "f64", weights: "f32" };
const RESULT_S = 60;
/** The minimum delay between two FETCH requests. */
const RETRY_S = 0.5;

export class ResultTransfer {
  request = null;
  retryAt = 0;

  constructor(participation) {
    this.participation = participation;
    this.statistics = participation.statistics;
  }

  /** Answer FETCH. For a trained model, serve the statistics that define the weights' feature scaling (5.7.2). */
  serve(name, connection, xid) {
    const { weights } = this.participation;
    const part = this.participation.part(name);
    const result = name === "statistics" && weights?.basis ? { epoch: weights.epoch, state: weights.basis } : part?.published;
    if (!result) return connection.send("Refuse", { xid, reason: "nothing-yet", retry_ms: 1000 });
    const [{ epoch, state }, encoding] = [result, ENCODINGS[name]];
    const payload = pack(part.manifest, state, encoding);
    connection.send("Result", {
      xid,
      epoch: epoch.number,
      starter: Buffer.from(epoch.starter, "hex"),
      encoding,
      size: payload.length,
      digest: sha256(payload),
    });
    for (const bytes of encodeChunkFrames(xid, payload)) connection.link.write(bytes);
  }

  fetch(connection, now) {
    if (this.request || now < this.retryAt) return;
    const { id, part, size } = this.statistics;
    this.request = { connection, xid: randomBytes(16), until: now + RESULT_S + size / SLOWEST_BYTES_PER_S };
    connection.chunkAllowance += size;
    connection.send("Fetch", { xid: this.request.xid, task: id, part });
  }

  matches(connection, xid) {
    return this.request?.connection === connection && this.request.xid.equals(xid);
  }

  tick(now) {
    if (this.request && (now > this.request.until || !this.request.connection.isOpen)) this.endRequest(now);
  }

  endRequest(now, wait_ms = 0) {
    this.request = null;
    this.retryAt = now + Math.max(RETRY_S, wait_ms / 1000);
  }

  onResult({ epoch: number, starter, encoding, size, digest }, now) {
    const epoch = { number, starter: starter.toString("hex") };
    const isValid =
      number > 0 && this.participation.isPlausibleEpoch(epoch, now) && encoding === ENCODINGS.statistics && size === this.statistics.size;
    if (this.request.assembler || !isValid) return this.endRequest(now);
    Object.assign(this.request, { assembler: new PayloadAssembler(size, digest), epoch });
  }

  onChunk(data, now) {
    const { assembler, epoch } = this.request;
    if (!assembler) return;
    assembler.add(data);
    if (assembler.isTooLong) return this.endRequest(now);
    if (!assembler.isComplete) return;
    const payload = assembler.payload();
    const state = payload && fromBytes(payload);
    this.endRequest(now);
    const { published } = this.statistics;
    if (!state || !this.statistics.isPlausibleState(state) || (published && !isHigher(epoch, published.epoch))) return;
    this.statistics.published = { epoch, state };
    this.participation.peer.report({ event: "fetched", epoch: epoch.number });
  }
}
