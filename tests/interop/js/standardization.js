// Scaling by pooled moments, for tasks whose columns have no ranges (SPEC 11.2, 11.3).
//
// A wide value is a BigInt in units of 2^-160. `moments` is the flat array (3, d + 1) of counts, means and deviations.

import { splitState } from "./state_vector.js";
import { statisticsManifest, triangleIndex } from "./statistics.js";

const WIDE_BITS = 160n;
const MIN_VARIANCE = 2 ** -150;
const TOLERANCE = 1e-3;

/** Round a number to fixed point with this many fractional bits. */
export const toFixed = (value, bits) => BigInt(Math.round(value * 2 ** Number(bits)));

const countBits = (n) => n.toString(2).length;

/** Return the binary64 value nearest to a fraction of BigInts whose denominator is positive. */
function divideExactly(numerator, denominator) {
  if (numerator < 0n) return -divideExactly(-numerator, denominator);
  const shift = Math.max(0, 64 + countBits(denominator) - countBits(numerator));
  const scaled = numerator << BigInt(shift);
  // A set last bit stands for the remainder, so that the conversion does not take an inexact quotient for a tie.
  const sticky = scaled % denominator ? 1n : 0n;
  return Number((scaled / denominator) | sticky) / 2 ** shift;
}

/**
 * List the standardized values. Each has its `index` in a row of `moments`, its `position` in z followed by the target, and the position
 * of its presence `indicator` if it has one.
 */
function listStandardized({ columns, target }) {
  const values = [];
  let width = columns.length;
  for (const [index, { is_gappy, low, source, part }] of columns.entries()) {
    const indicator = is_gappy ? width++ : undefined;
    if (low === undefined && (!source || part === "years")) values.push({ index, position: index, indicator });
  }
  if (!target.classes.length && target.low === undefined) values.push({ index: columns.length, position: width });
  return values;
}

const isPresent = ({ z }, { indicator }) => indicator === undefined || z[indicator] === 1;

function getUnit(moments, { index }) {
  const width = moments.length / 3;
  return { shift: moments[width + index], divisor: moments[2 * width + index] || 1 };
}

/** Return the wide values of step 0: the number of rows, and the count, sum and sum of squares of each standardized value. */
export function computePowerSums(task, samples) {
  const sums = [BigInt(samples.length) << WIDE_BITS];
  for (const column of listStandardized(task)) {
    const present = samples.filter((sample) => isPresent(sample, column));
    const values = present.map(({ z, y }) => toFixed(z[column.position] ?? y, WIDE_BITS));
    const total = values.reduce((sum, value) => sum + value, 0n);
    const squares = values.reduce((sum, value) => sum + value * value, 0n);
    sums.push(BigInt(values.length) << WIDE_BITS, total, squares >> WIDE_BITS);
  }
  return sums;
}

/** Return the number of rows and the moments that the totals of step 0 give. */
export function deriveMoments(task, [rows, ...sums]) {
  const width = task.columns.length + 1;
  const moments = new Float64Array(3 * width);
  for (const { index } of listStandardized(task)) {
    const [count, total, squares] = sums.splice(0, 3);
    if (count <= 0n) continue;
    const variance = divideExactly(squares * count - total * total, count * count);
    moments[index] = divideExactly(count, 1n << WIDE_BITS);
    moments[width + index] = divideExactly(total, count);
    moments[2 * width + index] = variance > MIN_VARIANCE ? Math.sqrt(variance) : 0;
  }
  return { rows: divideExactly(rows, 1n << WIDE_BITS), moments };
}

export function standardizeSamples(task, samples, moments) {
  const columns = listStandardized(task);
  return samples.map((sample) => {
    const values = [...sample.z, sample.y];
    for (const column of columns.filter((each) => isPresent(sample, each))) {
      const { shift, divisor } = getUnit(moments, column);
      values[column.position] = (values[column.position] - shift) / divisor;
    }
    return { z: values.slice(0, -1), y: values.at(-1) };
  });
}

/** Return views of a state of ridge or lda. `groups` holds the row count and the sums of each class, or of all rows. */
function viewStatistics(task, state) {
  const { rows, counts = rows, sums, second, moments } = splitState(statisticsManifest(task), state);
  const width = sums.length / counts.length;
  const groups = [...counts].map((count, k) => ({ count, sums: sums.subarray(k * width, (k + 1) * width) }));
  const getSum = (position) => groups.reduce((total, group) => total + (group.sums[position] ?? group.count), 0);
  return { rows: rows[0], width, groups, second, moments, getSum };
}

/** Convert a state, in place, from the units of its own moments to those of `moments`. */
export function convertUnits(task, state, moments) {
  const { width, groups, second, moments: before, getSum } = viewStatistics(task, state);
  const at = (i, j) => triangleIndex(width, Math.min(i, j), Math.max(i, j));
  for (const column of listStandardized(task)) {
    // The new value is ratio · value + offset · presence, where presence is 1 in a column without an indicator.
    const { position, indicator } = column;
    const from = getUnit(before, column);
    const to = getUnit(moments, column);
    const ratio = from.divisor / to.divisor;
    const offset = (from.shift - to.shift) / to.divisor;
    const square = ratio ** 2 * second[at(position, position)] + 2 * ratio * offset * getSum(position) + offset ** 2 * getSum(indicator);
    const withPresence = Array.from({ length: width }, (_, j) => (indicator === undefined ? getSum(j) : second[at(indicator, j)]));
    for (let j = 0; j < width; j++) second[at(position, j)] = ratio * second[at(position, j)] + offset * withPresence[j];
    second[at(position, position)] = square;
    for (const { count, sums } of groups) sums[position] = ratio * sums[position] + offset * (sums[indicator] ?? count);
  }
  before.set(moments);
}

/** Return true if every standardized value adds up to zero (11.3.5). */
export function isCentred(task, state) {
  const { rows, getSum } = viewStatistics(task, state);
  return listStandardized(task).every(({ position }) => Math.abs(getSum(position)) <= TOLERANCE * Math.abs(rows));
}
