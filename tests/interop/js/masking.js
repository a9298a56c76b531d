// Fixed-point encoding and pairwise additive masking for secure aggregation (SPEC 5.9.6 to 5.9.8, 5.9.11). The masks cancel modulo 2^64 in
// the sum over all members.

import { createCipheriv, createPublicKey, diffieHellman, hkdfSync } from "node:crypto";

import { encodeUint64 } from "./encoding.js";
import { sha256 } from "./identity.js";

const WORD_BYTES = 8;
const CHECK_WORDS = 4;
/** One row adds at most 2² to any value of `statistics` (7.3.11). */
const ROW_BITS = 2;

export const EMPTY_ITERATE_DIGEST = sha256("chinwag point\0");

/** Derive the id of one aggregation of `statistics`, the only part that this peer sums. */
export const deriveAggregationId = (digest, step, point) => sha256("chinwag sum\0", digest, "statistics\0", encodeUint64(step), point);

/** Return the number of fractional bits that leaves headroom for a sum over this many rows. */
export const countFractionalBits = (rows) => 62 - ROW_BITS - (rows > 1 ? BigInt(rows - 1).toString(2).length : 0);

/** Encode BigInts modulo 2^64. */
export function packWords(words) {
  const payload = Buffer.alloc(WORD_BYTES * words.length);
  words.forEach((word, k) => payload.writeBigUInt64LE(BigInt.asUintN(64, word), WORD_BYTES * k));
  return payload;
}

export function unpackWords(payload) {
  return Array.from({ length: payload.length / WORD_BYTES }, (_, k) => payload.readBigInt64LE(WORD_BYTES * k));
}

const SPKI = Buffer.from("302a300506032b656e032100", "hex");

/** Derive the pairwise mask of two members. OpenSSL throws if the X25519 shared secret is all zeros. */
function deriveMask(aggregationId, privateKey, key, ids, size) {
  const publicKey = createPublicKey({ key: Buffer.concat([SPKI, key]), format: "der", type: "spki" });
  const info = Buffer.concat([Buffer.from("chinwag mask\0"), ...ids.sort(Buffer.compare)]);
  const secret = hkdfSync("sha256", diffieHellman({ privateKey, publicKey }), aggregationId, info, 32);
  return createCipheriv("chacha20", Buffer.from(secret), Buffer.alloc(16)).update(Buffer.alloc(size));
}

/** Mask an input. `others` lists the other members as [{id, key}]. Throw if one of their keys is invalid. */
export function maskInput(aggregationId, input, { id, privateKey }, others) {
  let words = [...input, ...Array(CHECK_WORDS).fill(0n)];
  for (const other of others) {
    const mask = unpackWords(deriveMask(aggregationId, privateKey, other.key, [id, other.id], WORD_BYTES * words.length));
    const sign = Buffer.compare(id, other.id) < 0 ? 1n : -1n;
    words = words.map((word, k) => word + sign * mask[k]);
  }
  return packWords(words);
}

/** Return the sum of all masked inputs, or null if the masks did not cancel. */
export function unmaskTotal(payloads) {
  const words = payloads.map(unpackWords).reduce((sum, input) => sum.map((word, k) => BigInt.asIntN(64, word + input[k])));
  return words.splice(-CHECK_WORDS).every((word) => word === 0n) ? words : null;
}

/** Return true if a member's key gives a secret mask. */
export function isUsableKey(privateKey, key) {
  try {
    deriveMask(Buffer.alloc(0), privateKey, key, [], 0);
    return true;
  } catch {
    return false;
  }
}
