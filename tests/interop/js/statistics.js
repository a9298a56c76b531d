// Sufficient statistics of the local dataset (SPEC 7.3) and plausibility checks for received statistics (7.4).

import { createEncoder } from "./encoders.js";
import { splitState, emptyState } from "./state_vector.js";

/** Return the ordered manifest, [{name, shape}], of a task's statistics (7.3.2). */
export function statisticsManifest({ model, columns, target, updates }) {
  const d = columns.length;
  const e = d + columns.filter((c) => c.is_gappy).length;
  const k = target.classes.length;
  const triangle = (n) => (n * (n + 1)) / 2;
  const arrays = {
    lda: { counts: [k], sums: [k, e], second: [triangle(e)] },
    ridge: { sums: [e + 1], second: [triangle(e + 1)] },
    "gaussian-nb": { counts: [k], sums: [k, e], squares: [k, d] },
    logistic: { counts: [k], sums: [e], squares: [d] },
  }[model];
  const scaling = updates ? { moments: [3, d + 1] } : {};
  return Object.entries({ rows: [], starter: [], ...scaling, ...arrays }).map(([name, shape]) => ({ name, shape }));
}

/** Return the place of the entry (i, j), with i ≤ j, in the triangle of a matrix with n rows. */
export const triangleIndex = (n, i, j) => i * n - (i * (i - 1)) / 2 + j - i;

/** Parse CSV text into rows of the form {column: text}. */
export function readCsv(text) {
  const [names, ...rows] = text.split(/\r?\n/).filter((line) => line.trim()).map((line) => line.split(",").map((cell) => cell.trim()));
  return rows.map((cells) => Object.fromEntries(names.map((name, k) => [name, cells[k] ?? ""])));
}

const MAX_VALUE = 1e50;

/** Return a function that reads a numeric column from a row, giving null for a missing value. */
const createColumnReader = ({ name }) => (row) => ((row[name] ?? "") === "" ? null : Number(row[name]));

/** Map a value from its declared range to [-1, 1], or return it unchanged if there is no range (7.3.1). */
const normalize = (value, { low, high }) =>
  low === undefined || high === undefined ? value : (value - (low / 2 + high / 2)) / (high / 2 - low / 2);

/** Clip a value to its declared range, which bounds each row's contribution to secure aggregation (7.3.11). */
function clipToRange(value, { low, high }) {
  return low === undefined ? value : Math.min(Math.max(value, low), high);
}

/** Encode a row as features z and target y, or return null if it must be excluded (7.3.5). `values` holds its column values. */
function encodeRow({ columns, target, privacy }, row, values) {
  const usesSecagg = privacy === "sums";
  const indicators = [];
  const z = [];
  for (const [k, column] of columns.entries()) {
    const { is_gappy, low, high } = column;
    const isPresent = values[k] !== null;
    const value = isPresent && usesSecagg ? clipToRange(values[k], column) : (values[k] ?? 0);
    if ((!isPresent && !is_gappy) || !(Math.abs(value) <= MAX_VALUE) || (isPresent && (value < low || value > high))) return null;
    z.push(isPresent ? normalize(value, column) : 0);
    if (is_gappy) indicators.push(isPresent ? 1 : 0);
  }
  const label = row[target.name] ?? "";
  const isPresent = label !== "" && (!target.classes.length || target.classes.includes(label));
  const y = target.classes.length ? target.classes.indexOf(label) : normalize(clipToRange(Number(label), target), target);
  return isPresent && Math.abs(y) <= MAX_VALUE ? { z: [...z, ...indicators], y, row } : null;
}

/** Encode the usable rows as [{z, y, row}], where y is the target value or class index. */
export function encodeRows(task, rows) {
  const reads = task.columns.map((column) => (column.source ? createEncoder(column, rows) : createColumnReader(column)));
  return rows.map((row) => encodeRow(task, row, reads.map((read) => read(row)))).filter(Boolean);
}

/** Compute the sufficient statistics of encoded rows as one state, leaving `starter` at 0. */
export function computeMoments(task, samples) {
  const manifest = statisticsManifest(task);
  const state = emptyState(manifest);
  const { rows: count, counts, sums, second, squares } = splitState(manifest, state);
  const isByClass = task.model === "lda" || task.model === "gaussian-nb";
  for (const sample of samples) {
    const z = task.model === "ridge" ? [...sample.z, sample.y] : sample.z;
    const d = task.columns.length;
    const classIndex = isByClass ? sample.y : 0;
    count[0] += 1;
    if (counts) counts[sample.y] += 1;
    z.forEach((value, i) => (sums[classIndex * z.length + i] += value));
    if (squares) z.slice(0, d).forEach((value, i) => (squares[classIndex * d + i] += value * value));
    let at = 0;
    if (second) for (let i = 0; i < z.length; i++) for (let j = i; j < z.length; j++) second[at++] += z[i] * z[j];
  }
  return state;
}

const MAX_STARTER = 16;
const MAX_ROWS = 2 ** 40;
const TOLERANCE = 1e-6;

/** Return true if a state could be an average of sufficient statistics (7.4.1). */
export function isPlausibleState(task, state) {
  const { rows, starter, counts, sums, second, squares } = splitState(statisticsManifest(task), state);
  const { columns, model } = task;
  const isBounded = model !== "ridge" && columns.every((c) => c.low !== undefined && c.high !== undefined);
  const v = isBounded ? 1 : MAX_VALUE;
  const isWithin = (array, bound) => !array || array.every((value) => Math.abs(value) <= bound);
  const bounds = [[starter, MAX_STARTER], [rows, MAX_ROWS], [counts, MAX_ROWS], [sums, MAX_ROWS * v], [squares, MAX_ROWS * v * v]];
  if (![...bounds, [second, MAX_ROWS * v * v]].every(([array, bound]) => isWithin(array, bound))) return false;

  const areEqual = (pairs) => {
    const magnitudes = (k) => Math.max(0, ...pairs.map((pair) => Math.abs(pair[k])));
    const slack = TOLERANCE * (magnitudes(0) + magnitudes(1));
    return pairs.every(([a, b]) => Math.abs(a - b) <= slack);
  };
  if (counts && !areEqual([[counts.reduce((a, b) => a + b, 0), rows[0]]])) return false;
  if (!second) return true;
  const e = columns.length + columns.filter((c) => c.is_gappy).length;
  const n = model === "ridge" ? e + 1 : e;
  const total = (i) => (model === "lda" ? counts.reduce((sum, _, k) => sum + sums[k * n + i], 0) : sums[i]);
  // Standardized sums are zero, so they are compared on the scale of the row count.
  const offset = task.updates ? rows[0] : 0;
  const diagonal = [];
  const offDiagonal = [];
  columns.filter((c) => c.is_gappy).forEach((column, k) => {
    const [value, indicator] = [columns.indexOf(column), columns.length + k];
    diagonal.push([second[triangleIndex(n, indicator, indicator)], total(indicator)]);
    offDiagonal.push([second[triangleIndex(n, value, indicator)] + offset, total(value) + offset]);
  });
  return areEqual(diagonal) && areEqual(offDiagonal);
}
