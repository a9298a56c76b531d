// The two sums of a session with an update policy (SPEC 11.3, 20.1.3, 20.1.6). Words are BigInts. This module performs no I/O.

import { sha256 } from "./identity.js";
import { EMPTY_ITERATE_DIGEST, countFractionalBits } from "./masking.js";
import { toBytes } from "./payload.js";
import { computePowerSums, convertUnits, deriveMoments, standardizeSamples, toFixed } from "./standardization.js";
import { computeMoments } from "./statistics.js";

const DIGIT_BITS = 56;
const WIDE_DIGITS = 7;
const LIMBS = 3;
const LIMB_BITS = 80;

/** Return the signed digits of a BigInt, the least significant first. Throw if it does not fit. */
function splitDigits(value, count) {
  const digits = [];
  let rest = value;
  while (digits.length < count) {
    digits.push(BigInt.asIntN(DIGIT_BITS, rest));
    rest = (rest - digits.at(-1)) >> BigInt(DIGIT_BITS);
  }
  if (rest) throw new RangeError("a sum is too large for secure aggregation");
  return digits;
}

const joinDigits = (digits) => digits.reduceRight((value, digit) => (value << BigInt(DIGIT_BITS)) + digit, 0n);

function decodeWide(words) {
  return Array.from({ length: words.length / WIDE_DIGITS }, (_, k) => joinDigits(words.slice(k * WIDE_DIGITS, (k + 1) * WIDE_DIGITS)));
}

/** Convert fixed-point values to limbs of the same value, with all the most significant limbs first. */
function encodeLimbs(values, bits) {
  const digits = values.map((value) => splitDigits(value << BigInt(LIMB_BITS - bits), LIMBS));
  return [2, 1, 0].flatMap((place) => digits.map((each) => each[place]));
}

function decodeLimbs(words) {
  const count = words.length / LIMBS;
  return Array.from({ length: count }, (_, k) => Number(joinDigits([words[2 * count + k], words[count + k], words[k]])) / 2 ** LIMB_BITS);
}

/**
 * Yield this peer's inputs as {words, point}, receive their totals, and return the resulting `state` and the new `total`.
 *
 * `devices` counts the snapshots of the new total. `previous` is null for a total from zero. Otherwise it holds the previous `total` if
 * this peer is the holder, and the `snapshot` that it replaces if it has one. `keep(snapshot)` must store the new one durably. A snapshot
 * has the layout of a total, with zeros for the moments. A task that does not carry totals sums single words and no moments.
 */
export function* sumStatistics(task, samples, { devices, previous, keep }) {
  const carriesTotals = task.wait_for_absent !== undefined;
  const headerSize = carriesTotals ? 3 * (task.columns.length + 1) : 0;
  const wide = computePowerSums(task, samples).flatMap((value) => splitDigits(value, WIDE_DIGITS));
  const first = [...Array(headerSize).fill(0n), ...wide];
  const addOffset = (words, start) =>
    words.map((word, k) => word + (previous?.total?.[start + k] ?? 0n) - (previous?.snapshot?.[start + k] ?? 0n));

  const firstInput = addOffset(first, 0);
  if (carriesTotals && !previous) firstInput[0] = 1n;
  const firstTotal = yield { words: firstInput, point: EMPTY_ITERATE_DIGEST };
  const { rows, moments } = deriveMoments(task, decodeWide(firstTotal.slice(headerSize)));
  const scaling = previous ? new Float64Array(BigInt64Array.from(firstTotal.slice(0, headerSize)).buffer) : moments;
  const point = sha256("chinwag point\0", "moments\0", toBytes(scaling.map((value) => value + 0)));

  const local = computeMoments(task, standardizeSamples(task, samples, scaling));
  const hasSingleWords = !carriesTotals || (!previous && firstTotal[0] === BigInt(devices));
  const bits = hasSingleWords ? countFractionalBits(Math.max(Math.ceil(rows), 1)) : LIMB_BITS;
  const values = [local[0], ...local.subarray(2 + scaling.length)].map((value) => toFixed(value, bits));
  const limbs = encodeLimbs(values, bits);
  keep([...first, ...limbs]);
  const secondTotal = yield { words: hasSingleWords ? values : addOffset(limbs, first.length), point };
  const totalLimbs = hasSingleWords ? encodeLimbs(secondTotal, bits) : secondTotal;

  const [meanRows, ...means] = decodeLimbs(totalLimbs).map((value) => value / devices);
  const state = Float64Array.from([meanRows, 1 / devices, ...scaling, ...means]);
  if (previous) convertUnits(task, state, moments);
  return { state, total: [...new BigInt64Array(scaling.buffer), ...firstTotal.slice(headerSize), ...totalLimbs] };
}
