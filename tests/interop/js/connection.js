// The sans-I/O state machine of one connection (SPEC 3.2 to 3.6, 3.8). The caller supplies bytes and the time, and receives callbacks.

import { EncodingError, decode } from "./encoding.js";
import { CHUNK, FrameReader, encodeMessageFrame } from "./frames.js";
import { MESSAGE_SCHEMAS, MESSAGE_NAMES } from "./structures.js";

export const CLOSE_CODES = {
  NORMAL: 0,
  PROTOCOL: 1,
  VERSION: 2,
  FRAME_TOO_LARGE: 3,
  UNKNOWN_TYPE: 4,
  BAD_STATE: 5,
  NOT_MEMBER: 6,
  REVOKED: 7,
  SELF_CONNECT: 8,
  DUPLICATE_CONNECTION: 9,
  TIMEOUT: 10,
  LIMIT: 11,
  INVITE_REFUSED: 12,
  SHUTDOWN: 13,
  INTERNAL: 14,
  UNCONFIRMED: 15,
};

const VERSION = 1;
const MAX_MESSAGE_BYTES = 65_536;
const MAX_CHUNK_BYTES = 16 + 262_144;
const MAX_HANDSHAKE_BYTES = 16_384;
const FIRST_OPTIONAL_TYPE = 0x80;
const HANDSHAKE_TIMEOUT_S = 10;
const IDLE_S = 15;
const DEAD_S = 45;

/** The next state for each handshake state and permitted message. OPEN accepts every message that is not listed here. */
const TRANSITIONS = {
  SILENT: { Hello: "OPEN" },
  WAITING: { Hello: "OPEN" },
  DOOR: { Join: "ADMITTING" },
  ADMITTING: {},
  SEEKING: { Hello: "JOINING" },
  JOINING: { Joined: "JOINED" },
  JOINED: {},
};
const HANDSHAKE_MESSAGES = new Set(["Hello", "Join", "Joined"]);
const INITIAL_STATES = { listener: "WAITING", doorkeeper: "DOOR", dialer: "SILENT", joiner: "SEEKING" };
const JOIN_MESSAGE_BY_STATE = { JOINING: "Join", ADMITTING: "Joined" };

/** An error that closes the connection with the given close code. */
export class CloseError extends Error {
  constructor(code, reason) {
    super(reason ?? code);
    this.code = code;
  }
}

/**
 * A framed connection with a handshake and keepalives.
 *
 * `link` provides write(bytes) and end(). `handler` provides hello() and the callbacks onOpen(c, hello), onMessage(c, name, fields),
 * onChunk(c, xid, data) and onClose(c, reason). If a callback throws, the connection closes: with PROTOCOL for an EncodingError, with the
 * error's code for a CloseError, and with INTERNAL otherwise.
 */
export class Connection {
  #reader = new FrameReader();
  #handshakeBytes = 0;

  constructor(role, link, handler, now) {
    Object.assign(this, {
      role,
      link,
      handler,
      state: INITIAL_STATES[role],
      since: now,
      beganAt: now,
      receivedAt: now,
      messageAt: now,
      pingAt: now,
    });
  }

  /** Send HELLO if this side is the listener, which always sends first (3.3.1). */
  start() {
    if (this.role === "listener" || this.role === "doorkeeper") this.link.write(encodeMessageFrame("Hello", this.handler.hello()));
  }

  get isOpen() {
    return this.state === "OPEN";
  }

  send(name, fields = {}) {
    if (this.isOpen || JOIN_MESSAGE_BY_STATE[this.state] === name) this.link.write(encodeMessageFrame(name, fields));
  }

  receive(bytes, now) {
    if (this.state === "CLOSED") return;
    this.receivedAt = now;
    this.#reader.push(bytes);
    try {
      let frame;
      while (this.state !== "CLOSED" && (frame = this.#reader.next((type, length) => this.#checkHeader(type, length))))
        this.#handleFrame(frame, now);
    } catch (error) {
      if (error instanceof EncodingError) this.close("PROTOCOL", error.message);
      else if (error instanceof CloseError) this.close(error.code, error.message);
      else this.close("INTERNAL", error.stack);
    }
  }

  /** Enforce timeouts and send PING on an idle connection (3.5). */
  tick(now) {
    if (this.state === "CLOSED") return;
    if (!this.isOpen && now - this.since >= HANDSHAKE_TIMEOUT_S) this.close("TIMEOUT");
    else if (this.isOpen && now - this.receivedAt >= DEAD_S) this.close("TIMEOUT");
    else if (this.isOpen && now - Math.max(this.messageAt, this.pingAt) >= IDLE_S) {
      this.pingAt = now;
      this.send("Ping");
    }
  }

  /** Close the connection, sending CLOSE first if the current state permits it (3.3.2). */
  close(code, reason = code) {
    if (this.state === "CLOSED") return;
    if (this.state !== "SILENT" && this.state !== "SEEKING") this.link.write(encodeMessageFrame("Close", { code: CLOSE_CODES[code] }));
    this.onDisconnect(`we: ${code}${reason === code ? "" : ` (${reason})`}`);
  }

  /** Mark the connection as closed, end the transport and notify the handler. */
  onDisconnect(reason) {
    if (this.state === "CLOSED") return;
    this.state = "CLOSED";
    this.link.end();
    this.handler.onClose(this, reason);
  }

  #checkHeader(type, length) {
    if (type < FIRST_OPTIONAL_TYPE && type !== CHUNK && !MESSAGE_NAMES[type]) throw new CloseError("UNKNOWN_TYPE");
    if (length > (type === CHUNK ? MAX_CHUNK_BYTES : MAX_MESSAGE_BYTES)) throw new CloseError("FRAME_TOO_LARGE");
    if (this.state === "OPEN" || this.state === "JOINING") return;
    this.#handshakeBytes += 4 + length;
    if (this.#handshakeBytes > MAX_HANDSHAKE_BYTES) throw new CloseError("LIMIT");
  }

  #handleFrame({ type, payload }, now) {
    if (type >= FIRST_OPTIONAL_TYPE) {
      this.#handleOptionalFrame(type, payload);
      return;
    }
    if (type === CHUNK) {
      if (!this.isOpen) throw new CloseError("BAD_STATE");
      if (payload.length <= 16) throw new CloseError("PROTOCOL");
      this.handler.onChunk(this, payload.subarray(0, 16), payload.subarray(16));
      return;
    }
    const name = MESSAGE_NAMES[type];
    const next = name === "Close" ? "CLOSED" : this.isOpen && !HANDSHAKE_MESSAGES.has(name) ? "OPEN" : TRANSITIONS[this.state]?.[name];
    if (!next) throw new CloseError("BAD_STATE", `${name} in ${this.state}`);
    const fields = decode(MESSAGE_SCHEMAS[name], payload);
    this.messageAt = now;
    if (name === "Close") this.onDisconnect(`they: ${Object.keys(CLOSE_CODES).find((k) => CLOSE_CODES[k] === fields.code) ?? fields.code}`);
    else if (name === "Hello") this.#handleHello(next, fields, now);
    else if (name === "Ping") this.send("Pong");
    else if (name !== "Pong") {
      if (next !== this.state) [this.state, this.since] = [next, now];
      this.handler.onMessage(this, name, fields);
    }
  }

  /** Deliver an optional message. Skip it if it is unknown or malformed, or if the connection is not open (3.2.6, 4.22.1). */
  #handleOptionalFrame(type, payload) {
    const name = MESSAGE_NAMES[type];
    if (!name || !this.isOpen) return;
    let fields;
    try {
      fields = decode(MESSAGE_SCHEMAS[name], payload);
    } catch {
      return;
    }
    this.handler.onMessage(this, name, fields);
  }

  #handleHello(next, hello, now) {
    const isDialer = this.state === "SILENT";
    [this.state, this.since] = [next, now];
    if (!hello.versions.includes(VERSION)) throw new CloseError("VERSION");
    if (isDialer) this.link.write(encodeMessageFrame("Hello", this.handler.hello()));
    this.handler.onOpen(this, hello);
  }
}
