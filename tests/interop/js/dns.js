// The DNS messages that mDNS and DNS-SD need (RFC 1035, RFC 6763). Names are written without compression, and read with it.

import { SocketAddress } from "node:net";

export const A = 1;
export const PTR = 12;
export const TXT = 16;
export const AAAA = 28;
export const SRV = 33;
export const ANY = 255;

const HEADER_BYTES = 12;
const RESPONSE_FLAGS = 0x8400;
const INTERNET = 1;
/** The class bit with which a record replaces the cached ones of its name and type (RFC 6762, section 10.2). */
const CACHE_FLUSH = 0x8000;
const TTL_S = 120;
const POINTER = 0xc0;
/** A name of 255 bytes has fewer labels than this, so more steps show a loop of pointers. */
const MAX_NAME_STEPS = 256;

const writeNumbers = (...numbers) => Buffer.from(numbers.flatMap((number) => [number >> 8, number & 255]));
const writeStrings = (texts) => Buffer.concat(texts.flatMap((text) => [Buffer.of(text.length), Buffer.from(text, "latin1")]));
const writeName = (name) => writeStrings([...name.split("."), ""]);

const WRITERS = {
  [A]: ({ address }) => Buffer.from(address.split(".").map(Number)),
  [PTR]: ({ target }) => writeName(target),
  [TXT]: ({ entries }) => writeStrings(entries),
  [SRV]: ({ port, target }) => Buffer.concat([writeNumbers(0, 0, port), writeName(target)]),
};

/** Encode a query for a list of {name, type}. */
export function encodeQuery(questions) {
  const header = writeNumbers(0, 0, questions.length, 0, 0, 0);
  return Buffer.concat([header, ...questions.flatMap(({ name, type }) => [writeName(name), writeNumbers(type, INTERNET)])]);
}

/** Encode a response. Each record has a name, a type and the fields of that type. */
export function encodeResponse(records) {
  const parts = [writeNumbers(0, RESPONSE_FLAGS, 0, records.length, 0, 0)];
  for (const record of records) {
    const data = WRITERS[record.type](record);
    const recordClass = record.type === PTR ? INTERNET : INTERNET | CACHE_FLUSH;
    parts.push(writeName(record.name), writeNumbers(record.type, recordClass, 0, TTL_S, data.length), data);
  }
  return Buffer.concat(parts);
}

/** A cursor in a packet. Every method throws RangeError at the end of the packet. */
class Reader {
  constructor(packet, position) {
    this.packet = packet;
    this.position = position;
  }

  readBytes(count) {
    if (this.position + count > this.packet.length) throw new RangeError("the packet is truncated");
    this.position += count;
    return this.packet.subarray(this.position - count, this.position);
  }

  readNumber(size) {
    return this.readBytes(size).readUIntBE(0, size);
  }

  /** Read a string that follows its length. Latin-1 gives every byte a character, so no content is invalid. */
  readString() {
    return this.readBytes(this.readNumber(1)).toString("latin1");
  }

  /** Read a name in lower case, because names compare without regard to case. */
  readName() {
    const labels = [];
    let reader = this;
    for (let step = 0; step < MAX_NAME_STEPS; step++) {
      if (this.packet[reader.position] >= POINTER) {
        reader = new Reader(this.packet, reader.readNumber(2) & 0x3fff);
        continue;
      }
      const label = reader.readString();
      if (!label) return labels.join(".").toLowerCase();
      labels.push(label);
    }
    throw new RangeError("a name has a loop of pointers");
  }

  readQuestion() {
    const question = { name: this.readName(), type: this.readNumber(2) };
    this.readBytes(2);
    return question;
  }

  readRecord() {
    const record = this.readQuestion();
    record.ttl = this.readNumber(4);
    const size = this.readNumber(2);
    const content = new Reader(this.packet, this.position);
    const data = this.readBytes(size);
    if (record.type === A && size === 4) record.address = data.join(".");
    if (record.type === AAAA && size === 16) {
      const groups = data.toString("hex").match(/.{4}/g);
      record.address = new SocketAddress({ address: groups.join(":"), family: "ipv6" }).address;
    }
    if (record.type === PTR) record.target = content.readName();
    if (record.type === SRV) {
      content.readBytes(4);
      record.port = content.readNumber(2);
      record.target = content.readName();
    }
    if (record.type === TXT) {
      const strings = new Reader(data, 0);
      record.entries = [];
      while (strings.position < size) record.entries.push(strings.readString());
    }
    return record;
  }
}

/** Decode a packet as {isResponse, questions, records}, or return null if it is malformed. */
export function decodeMessage(packet) {
  try {
    const header = new Reader(packet, 2);
    const [flags, questions, answers, authorities, additions] = Array.from({ length: 5 }, () => header.readNumber(2));
    const reader = new Reader(packet, HEADER_BYTES);
    return {
      isResponse: flags >= 0x8000,
      questions: Array.from({ length: questions }, () => reader.readQuestion()),
      records: Array.from({ length: answers + authorities + additions }, () => reader.readRecord()),
    };
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}
