// Feature standardization for training (SPEC 7.5.2), conversion of weights between scalings (7.5.5), and revision of a scaling (7.9.3).

import { splitState } from "./state_vector.js";
import { isPlausibleState, statisticsManifest } from "./statistics.js";

/** A variance below this fraction of the mean square is treated as rounding error. */
const EPSILON = 1e-12;
/** The change of a mean or deviation, relative to the deviation, that justifies a revision. */
const REVISION_TOLERANCE = 0.05;

/** Compute each column's {mean, factor} from statistics, in the units of 7.3.1. */
export function computeScaling(task, state) {
  const { rows: [rows], sums, squares } = splitState(statisticsManifest(task), state);
  const { columns } = task;
  let indicator = columns.length;
  const result = columns.map(({ is_gappy }, i) => {
    const observed = is_gappy ? sums[indicator++] : rows;
    const mean = observed > EPSILON * rows ? sums[i] / observed : 0;
    const variance = squares[i] / rows - (observed / rows) * mean * mean;
    return { mean, variance: variance > (EPSILON * squares[i]) / rows ? variance : 0 };
  });
  const count = result.filter(({ variance }) => variance > 0).length;
  return result.map(({ mean, variance }) => ({ mean, factor: variance > 0 ? 4 / (Math.sqrt(count) * Math.sqrt(variance)) : 0 }));
}

/** Return the scaling that leaves every column unchanged. */
export const identityScaling = ({ columns }) => columns.map(() => ({ mean: 0, factor: 1 }));

/** Standardize a row's feature vector z (7.3.1). Missing values become 0. */
export function standardize({ columns }, scale, z) {
  let indicator = columns.length;
  return columns.map(({ is_gappy }, i) => (is_gappy && !z[indicator++] ? 0 : (z[i] - scale[i].mean) * scale[i].factor));
}

/**
 * Call change(index, interceptIndex, shift, ratio) for each coefficient to convert it between two scalings. The state holds `coef`, of
 * shape (columns, classes), followed by `intercept`.
 */
function forEachCoefficient(state, before, after, change) {
  const classes = state.length / (before.length + 1);
  before.forEach(({ mean, factor }, i) => {
    const shift = (after[i].mean - mean) * factor;
    const ratio = after[i].factor ? factor / after[i].factor : 0;
    for (let k = 0; k < classes; k++) change(i * classes + k, before.length * classes + k, shift, ratio);
  });
}

/** Convert weights to another scaling while preserving their predictions. */
export function rescaleWeights(weights, before, after) {
  const result = Float64Array.from(weights);
  forEachCoefficient(weights, before, after, (index, intercept, shift, ratio) => {
    result[intercept] += shift * weights[index];
    result[index] = weights[index] * ratio;
  });
  return result;
}

/** Convert a control variate to another scaling. Like a gradient, it transforms inversely to the weights. */
export function rescaleControlVariate(control, before, after) {
  const result = Float64Array.from(control);
  forEachCoefficient(control, before, after, (index, intercept, shift, ratio) => {
    result[index] = ratio ? (control[index] - shift * control[intercept]) / ratio : 0;
  });
  return result;
}

/** Return true if statistics may be the scaling of a run: they have rows, no negative count, and stem from several peers (7.9.3). */
export function isUsableScaling(task, state) {
  const { rows: [rows], starter: [starter], counts } = splitState(statisticsManifest(task), state);
  return isPlausibleState(task, state) && rows > 0 && counts.every((count) => count >= -1e-9) && starter > EPSILON && starter <= 2 / 3;
}

/** Copy the moments per row of the classes and varying columns that only `other` has. Return `state` itself if there are none. */
export function fillGaps(task, state, other) {
  const filled = Float64Array.from(state);
  const ours = splitState(statisticsManifest(task), filled);
  const theirs = splitState(statisticsManifest(task), other);
  const ratio = ours.rows[0] / theirs.rows[0];
  const otherScale = computeScaling(task, other);
  let indicator = task.columns.length;
  computeScaling(task, state).forEach(({ factor }, i) => {
    const places = task.columns[i].is_gappy ? [i, indicator++] : [i];
    if (factor > 0 || otherScale[i].factor === 0) return;
    for (const place of places) ours.sums[place] = ratio * theirs.sums[place];
    ours.squares[i] = ratio * theirs.squares[i];
  });
  if (ours.counts.some((count, k) => count <= 0 && theirs.counts[k] > 0)) {
    const counts = ours.counts.map((count, k) => (count > 0 ? count : ratio * theirs.counts[k]));
    const total = counts.reduce((a, b) => a + b);
    ours.counts.set(counts.map((count) => (count * ours.rows[0]) / total));
  }
  return filled.every((value, k) => value === state[k]) ? state : filled;
}

/** Return true if the statistics `after` have a new class, or give a column a noticeably different mean or deviation. */
export function hasMoved(task, before, after) {
  if (fillGaps(task, before, after) !== before) return true;
  const scale = computeScaling(task, before);
  // A factor is 4 / √c divided by the deviation.
  const unit = Math.sqrt(scale.filter(({ factor }) => factor > 0).length) / 4;
  return computeScaling(task, after).some(({ mean, factor }, i) => {
    const shift = Math.abs(mean - scale[i].mean) * scale[i].factor * unit;
    return shift > REVISION_TOLERANCE || Math.abs(factor - scale[i].factor) > REVISION_TOLERANCE * scale[i].factor;
  });
}
