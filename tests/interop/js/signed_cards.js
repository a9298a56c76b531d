// Signed envelopes ("cards") that any peer may forward (SPEC 6.4): peer records, audit checkpoints and revocations. Task cards are
// validated in tasks.js.

import { sign } from "node:crypto";
import { isIPv4, isIPv6 } from "node:net";

import { EncodingError, decode, decodeExtensible, encode } from "./encoding.js";
import { isSignedBy, peerId, exportPublicKey, readChain, sha256 } from "./identity.js";
import { LogHead, PeerRecord, RevocationBody, Signed } from "./structures.js";

const buildSigningInput = (kind, body) => Buffer.concat([Buffer.from(`chinwag/1 ${kind}\0`), body]);

export function signCard(kind, structure, value, key) {
  const body = encode(structure, value);
  return encode(Signed, { body, key: exportPublicKey(key), signature: sign(null, buildSigningInput(kind, body), key) });
}

/**
 * Verify and decode a card, and return its signer, id, body and value. Throw if the card is invalid.
 *
 * `unknownValues` lists enum values from a newer version.
 */
export function decodeCard(kind, structure, card) {
  const { body, key, signature } = decode(Signed, card);
  if (!isSignedBy(key, buildSigningInput(kind, body), signature)) throw new EncodingError("Signature");
  const { value, unknownValues } = decodeExtensible(structure, body);
  return {
    key,
    signer: peerId(key),
    id: sha256(body),
    body,
    value,
    unknownValues,
  };
}

/** Parse an address into {host, port}, or return null if it is not in canonical form (6.5.4). */
export function parseAddress(address) {
  const match = /^(?:\[([0-9a-f:.]+)\]|([a-z0-9_.-]+)):([1-9]\d{0,4})$/.exec(address);
  if (!match || +match[3] > 65535) return null;
  const [, literal, name, port] = match;
  if (literal) return isCanonicalIPv6(literal) ? { host: literal, port: +port } : null;
  if (isIPv4(name)) return isForbiddenIPv4(name) ? null : { host: name, port: +port };
  const labels = name.split(".");
  const isName = name.length <= 253 && labels.every((label) => LABEL.test(label)) && !/^(\d+|0x[0-9a-f]*)$/.test(labels.at(-1));
  return isName ? { host: name, port: +port } : null;
}

const LABEL = /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/;
const isForbiddenIPv4 = (literal) => literal === "0.0.0.0" || literal === "255.255.255.255" || /^2(2[4-9]|3\d)\./.test(literal);

function isCanonicalIPv6(literal) {
  if (!isIPv6(literal) || literal === "::" || literal.startsWith("ff") || literal.startsWith("::ffff:")) return false;
  return new URL(`http://[${literal}]/`).hostname === `[${literal}]`;
}

/** Matches an address with a URL scheme, which only newer versions understand (6.5.8). */
const URL_ADDRESS = /^[a-z][a-z0-9+.-]*:\/\/./;

const isAscending = (ids) => ids.every((id, k) => k === 0 || Buffer.compare(ids[k - 1], id) < 0);

export function decodeRecord(card) {
  const opened = decodeCard("record", PeerRecord, card);
  const { tasks } = opened.value;
  const addresses = opened.value.addresses.filter((address) => !URL_ADDRESS.test(address));
  if (!addresses.every(parseAddress)) throw new EncodingError("OutOfBounds", "invalid address");
  if (!isAscending(tasks)) throw new EncodingError("NotCanonical", "task ids are not in ascending order");
  return { ...opened, card, value: { ...opened.value, addresses } };
}

/** Verify and decode a checkpoint of the signer's audit log (6.8). */
export const decodeCheckpoint = (card) => ({ ...decodeCard("head", LogHead, card), card });

/** Return true if record `a` supersedes record `b` of the same peer (6.5.2). */
export const isNewer = (a, b) =>
  a.value.sequence > b.value.sequence || (a.value.sequence == b.value.sequence && Buffer.compare(a.body, b.body) > 0);

/** Verify and decode a revocation. `by` identifies the signer (6.6.5), and `authority` is null if the root signed it. */
function decodeRevocation(card, rootDer, root) {
  const { value, ...opened } = decodeCard("revocation", RevocationBody, card);
  const isSignedByRoot = opened.key.equals(root.raw);
  if (isSignedByRoot !== !value.certificate) throw new EncodingError("OutOfBounds", "the signer may not revoke this subject");
  const revocation = { ...opened, card, subject: value.subject.toString("hex"), by: "root", authority: null, holder: null };
  if (isSignedByRoot) return revocation;
  const { authority, leaf } = readChain(rootDer, value.authority, value.certificate, null);
  if (!authority.raw.equals(opened.key) || !leaf.holder.equals(value.subject))
    throw new EncodingError("OutOfBounds", "the signer may not revoke this subject");
  const [keyId, holder] = [authority.keyId.toString("hex"), authority.holder.toString("hex")];
  return { ...revocation, by: `${keyId} ${holder}`, authority: keyId, holder };
}

/** The revocations that a peer holds. The set does not depend on the order in which they arrive (6.6.4 to 6.6.8). */
export class RevocationSet {
  static MAX_PER_AUTHORITY = 1024;
  #entries = [];

  constructor(root, rootDer) {
    this.root = root;
    this.rootDer = rootDer;
  }

  /** Add a revocation card and return true if the set changed. Throw if the card is invalid. */
  add(card) {
    const before = this.digest();
    this.#entries.push(decodeRevocation(card, this.rootDer, this.root));
    this.#entries.sort((a, b) => Buffer.compare(a.id, b.id));
    const byRoot = new Set(this.#entries.filter((r) => !r.authority).map((r) => r.subject));
    const seen = new Set();
    const count = {};
    this.#entries = this.#entries.filter((r) => {
      const name = `${r.by} ${r.subject}`;
      if (seen.has(name) || byRoot.has(r.holder)) return false;
      seen.add(name);
      count[r.by] = (count[r.by] ?? 0) + 1;
      return !r.authority || count[r.by] <= RevocationSet.MAX_PER_AUTHORITY;
    });
    return !this.digest().equals(before);
  }

  digest() {
    return sha256(...this.#entries.map((r) => r.id));
  }

  get entries() {
    return this.#entries;
  }

  /** Return the card that revokes this certificate chain, or null. */
  findForChain({ authority, leaf }) {
    const [peer, holder, keyId] = [leaf.holder, authority.holder, authority.keyId].map((b) => b.toString("hex"));
    const matchesAuthority = (r) => r.subject === peer && r.authority === keyId && r.holder === holder;
    const matchesChain = (r) => (r.authority ? matchesAuthority(r) : r.subject === peer || r.subject === holder);
    return this.#entries.find(matchesChain)?.card ?? null;
  }

  /** Return true if the root has revoked this peer's key or an authority has revoked one of its leaf certificates. */
  hasSubject(peer) {
    return this.#entries.some((r) => r.subject === peer);
  }
}
