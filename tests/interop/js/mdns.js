// Discovery on the local network by mDNS and DNS-SD (SPEC 3.9), over IPv4 multicast on the interface at which the peer listens.
//
// Anyone on the link can send these packets. They only suggest addresses to dial, and the state that they cause is bounded.

import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";

import { A, AAAA, ANY, PTR, SRV, TXT, decodeMessage, encodeQuery, encodeResponse } from "./dns.js";
import { sha256 } from "./identity.js";
import { parseAddress } from "./signed_cards.js";

const GROUP = "224.0.0.251";
const PORT = 5353;
const SERVICE = "_chinwag._tcp.local";
const VERSION = "1";
const ALPHABET = "abcdefghijklmnopqrstuvwxyz0123456789";
const NAME_LENGTH = 32;
/** The interval between queries doubles from the first value to the second, so that a healed partition is noticed within a minute. */
const QUERY_INTERVAL_MS = [1000, 60_000];
/** The least time between two responses, and between two queries for missing records (RFC 6762, section 6). */
const MIN_GAP_MS = 1000;
/** The records that are kept while the rest of their announcement may still arrive. The oldest is dropped first. */
const MAX_RECORDS = 256;
const MAX_QUESTIONS = 8;

/** Return a TXT record's values by key. Keys ignore case, and the first of several holds (RFC 6763, section 6.4). */
function readEntries(entries) {
  const values = new Map();
  for (const entry of entries.toReversed()) {
    const [key, ...value] = entry.split("=");
    values.set(key.toLowerCase(), value.join("="));
  }
  return values;
}

export class Discovery {
  #cache = new Map();
  #respondedAt = -Infinity;
  #isResponseDue = false;
  #lookedUpAt = -Infinity;

  /** Announce the IPv4 address `host` and `port`, and call `onAddress` with each address of another member of `network`. */
  constructor(network, host, port, onAddress, report) {
    const instance = Array.from({ length: NAME_LENGTH }, () => ALPHABET[randomInt(ALPHABET.length)]).join("");
    this.name = `${instance}.${SERVICE}`;
    this.tag = sha256("chinwag tag", network).toString("hex").slice(0, 16);
    this.onAddress = onAddress;
    this.records = [
      { name: SERVICE, type: PTR, target: this.name },
      { name: this.name, type: SRV, port, target: `${instance}.local` },
      { name: this.name, type: TXT, entries: [`v=${VERSION}`, `n=${this.tag}`, `i=${instance}`] },
      { name: `${instance}.local`, type: A, address: host },
    ];
    // A peer can still dial its other addresses if the port or multicast is unavailable.
    const onError = (error) => report({ event: "no discovery", says: error.message });
    this.socket = createSocket({ type: "udp4", reuseAddr: true });
    this.socket.on("error", onError);
    this.socket.on("message", (packet) => this.#receive(decodeMessage(packet)));
    this.socket.bind(PORT, () => Promise.try(() => this.#start(host)).catch(onError));
  }

  #start(host) {
    this.socket.setMulticastInterface(host);
    this.socket.setMulticastTTL(255);
    this.socket.addMembership(GROUP, host);
    this.#respond();
    this.#browse(QUERY_INTERVAL_MS[0]);
  }

  #browse(interval) {
    this.#send(encodeQuery([{ name: SERVICE, type: PTR }]));
    setTimeout(() => this.#browse(Math.min(2 * interval, QUERY_INTERVAL_MS[1])), interval);
  }

  #send(packet) {
    this.socket.send(packet, PORT, GROUP);
  }

  #respond() {
    if (this.#isResponseDue) return;
    this.#isResponseDue = true;
    setTimeout(() => {
      this.#isResponseDue = false;
      this.#respondedAt = performance.now();
      this.#send(encodeResponse(this.records));
    }, Math.max(0, this.#respondedAt + MIN_GAP_MS - performance.now()));
  }

  #receive(message) {
    if (!message) return;
    if (message.isResponse) {
      for (const record of message.records) this.#remember(record);
      this.#resolve();
      return;
    }
    const isOwn = (question) => this.records.some(({ name, type }) => name === question.name && [type, ANY].includes(question.type));
    if (message.questions.some(isOwn)) this.#respond();
  }

  #remember(record) {
    const key = JSON.stringify([record.name, record.type, record.type === PTR ? record.target : record.address]);
    this.#cache.delete(key);
    if (record.ttl > 0) this.#cache.set(key, { ...record, expires: performance.now() + 1000 * record.ttl });
    if (this.#cache.size > MAX_RECORDS) this.#cache.delete(this.#cache.keys().next().value);
  }

  #find(name, ...types) {
    const now = performance.now();
    return [...this.#cache.values()].filter((record) => record.name === name && types.includes(record.type) && record.expires > now);
  }

  /** Offer the addresses of every member whose announcement is complete, and ask for the records that the others lack. */
  #resolve() {
    const questions = [];
    for (const { target: name } of this.#find(SERVICE, PTR)) {
      if (name === this.name || !/^[a-z0-9]{1,63}\._chinwag\._tcp\.local$/.test(name)) continue;
      const [text] = this.#find(name, TXT);
      const [service] = this.#find(name, SRV);
      if (text && !this.#isMember(name, readEntries(text.entries))) continue;
      if (!text || !service) {
        questions.push({ name, type: TXT }, { name, type: SRV });
        continue;
      }
      const hosts = this.#find(service.target, A, AAAA);
      if (!hosts.length) questions.push({ name: service.target, type: A });
      for (const { type, address } of hosts) {
        const candidate = type === A ? `${address}:${service.port}` : `[${address}]:${service.port}`;
        // A link-local address is useless without its zone.
        if (address && !address.startsWith("fe80:") && parseAddress(candidate)) this.onAddress(candidate);
      }
    }
    if (!questions.length || performance.now() < this.#lookedUpAt + MIN_GAP_MS) return;
    this.#lookedUpAt = performance.now();
    this.#send(encodeQuery(questions.slice(0, MAX_QUESTIONS)));
  }

  /** Return true if a TXT record has this network's tag, a common version and the instance's name (3.9.2). */
  #isMember(name, values) {
    const versions = values.get("v")?.split(",") ?? [];
    return values.get("n") === this.tag && versions.includes(VERSION) && `${values.get("i")}.${SERVICE}` === name;
  }
}
