// Validation of task cards (SPEC 7.1): targets, model settings, columns and privacy parameters.

import { decodeCard } from "./signed_cards.js";
import { EncodingError } from "./encoding.js";
import { BaseTask, Task } from "./structures.js";

const CLASSES = "classes";
const NUMBER = "a number";
const NONE = "none";

/** The target type of each model, and its permitted settings with their defaults (null means no default). */
const MODELS = {
  lda: [CLASSES],
  ridge: [NUMBER],
  "gaussian-nb": [CLASSES],
  logistic: [CLASSES],
  "min-max-scaling": [NONE],
  imputation: [NONE, { size: 256, strategy: "mean" }],
  categories: [NONE, { size: 64 }],
  "k-means": [NONE, { size: 8, seed: null }],
  "ridge-classifier": [CLASSES],
  qda: [CLASSES],
  "multinomial-nb": [CLASSES],
  "bernoulli-nb": [CLASSES],
  "rff-ridge": [NUMBER, { size: 128, gamma: null, seed: null }],
  "rff-ridge-classifier": [CLASSES, { size: 128, gamma: null, seed: null }],
  pca: [NONE, { size: null }],
  "truncated-svd": [NONE, { size: null }],
  "standard-scaling": [NONE],
  "linear-sgd": [NUMBER],
  poisson: [NUMBER],
  svm: [CLASSES],
  "mlp-classifier": [CLASSES, { hidden: null, solver: null, seed: null }],
  "mlp-regressor": [NUMBER, { hidden: null, solver: null, seed: null }],
};

/** The upper bound on the number of columns times the `size` setting, by model. */
const MAX_CELLS = { categories: 16_384, imputation: 131_072, "k-means": 1_048_576 };
const MAX_FEATURES = 2048;

/** The models that statistics.js implements. Cards for other models are only validated and forwarded. */
const SUPPORTED_MODELS = new Set(["lda", "ridge", "gaussian-nb", "logistic"]);

/** Return the reason why this peer cannot take part in a task, or null if it can. */
export function findObstacle({ value: { model, privacy, updates, is_evaluated }, unknownValues }) {
  if (unknownValues.length) return `this peer must be updated to take part: it does not know ${unknownValues.join(", ")}`;
  if (!SUPPORTED_MODELS.has(model)) return `this peer does not support the model ${model}`;
  if (privacy === "sums" && !updates) return "the task has ended, because it has no update policy";
  if (privacy === "sums" && (model === "logistic" || model === "gaussian-nb")) return `this peer cannot sum ${model} securely`;
  return is_evaluated ? "this peer does not support held-out evaluation" : null;
}

const areDistinct = (values) => new Set(values).size === values.length;
const isRanged = ({ low, high }) => low !== undefined && high !== undefined;

/** Return true if the target suits the model and all column and class names are distinct (7.1.2, 7.1.5, 7.6.1). */
function hasValidTarget({ columns, target, model, is_evaluated, is_extensible }) {
  const { name, classes } = target;
  const [expected] = MODELS[model];
  const count = classes.length;
  const hasClasses = count >= (is_extensible ? 1 : 2);
  const matchesType = { [CLASSES]: name !== "" && hasClasses, [NUMBER]: name !== "" && count === 0, [NONE]: name === "" && count === 0 };
  return (
    matchesType[expected] &&
    areDistinct([...columns.map((c) => c.name), name]) &&
    areDistinct(classes) &&
    !(is_evaluated && expected === NONE)
  );
}

/** Return true if the columns and size settings are valid for the model (7.1.2, 7.1.6). */
function hasValidColumns({ columns, model, alpha, updates, settings = {} }) {
  const { size, strategy } = { ...MODELS[model][1], ...settings };
  if (columns.some((c) => isRanged(c) && !(c.high / 2 - c.low / 2 > 0))) return false;
  const isCategorical = ({ is_category, low, high }) => is_category && low === undefined && high === undefined;
  if (!columns.every((c) => (model === "categories" ? isCategorical(c) : !c.is_category))) return false;
  if (model === "imputation" && strategy !== "mean" && !updates && !columns.every(isRanged)) return false;
  if (["k-means", "rff-ridge", "rff-ridge-classifier"].includes(model) && columns.some((c) => c.is_gappy)) return false;
  if (model.startsWith("rff-") && size > MAX_FEATURES) return false;
  if ((model === "pca" || model === "truncated-svd") && size > columns.length) return false;
  if (model in MAX_CELLS && columns.length * size > MAX_CELLS[model]) return false;
  return model !== "qda" || alpha <= 1;
}

const MAX_CATEGORIES = 4096;

/** Return true if all encoded features are declared correctly (7.1.9, 7.1.10). */
function hasValidEncodedFeatures({ columns, target, needs = [] }) {
  const isValidFeature = ({ source, texts, is_other, part, low, high, is_category, is_gappy }) => {
    if (source === undefined) return texts === undefined && part === undefined && is_other === undefined;
    if (low !== undefined || high !== undefined || is_category || source === target.name) return false;
    return texts === undefined ? part !== undefined && is_other === undefined : part === undefined && !is_gappy && areDistinct(texts);
  };
  const listed = columns.reduce((sum, { texts = [] }) => sum + texts.length, 0);
  return columns.every(isValidFeature) && listed <= MAX_CATEGORIES && (needs.includes("made-columns") || !columns.some((c) => c.source));
}

/** The models with arrays that are not averaged, which rules out secure aggregation. */
const UNSUMMED_MODELS = new Set(["min-max-scaling", "categories"]);
/** Return a task's thresholds with the secure aggregation defaults filled in (7.1.1). */
export const resolveThresholds = ({ thresholds, updates }) => ({ max_rows: updates ? Infinity : 131_072, colluders: 1, ...thresholds });

/** Return true if the model, ranges and thresholds are valid for the privacy mode (7.1.12). */
function hasValidPrivacy(task) {
  const { privacy, model, columns, target, thresholds } = task;
  const { low, high } = target;
  if (privacy === "open") return [low, high, thresholds.max_rows, thresholds.colluders].every((value) => value === undefined);
  const isUnbounded = (value) => value.low === undefined && value.high === undefined;
  const isScaled = (value) => value.high / 2 - value.low / 2 > 0 || (task.updates && isUnbounded(value));
  const hasRange = MODELS[model][0] === NUMBER ? isScaled(target) : isUnbounded(target);
  const { colluders, min_peers } = resolveThresholds(task);
  return !UNSUMMED_MODELS.has(model) && hasRange && columns.every((c) => c.source || isScaled(c)) && min_peers >= colluders + 2;
}

/** Return true if the fields of later versions come with their requirements (7.1.13, 19.1.1, 20). */
function hasValidPolicy({ privacy, updates, expected, wait_for_absent, stores_statistics, needs = [] }) {
  if (Boolean(updates) !== needs.includes("ledger") || (updates && privacy !== "sums") || (expected && !updates)) return false;
  if (wait_for_absent !== undefined && !(updates && needs.includes("absent-devices"))) return false;
  return !stores_statistics || (privacy === "open" && needs.includes("stored-statistics"));
}

export function isValidTask(task) {
  return [hasValidTarget, hasValidColumns, hasValidEncodedFeatures, hasValidPrivacy, hasValidPolicy].every((check) => check(task));
}

/**
 * Verify and decode a task card. Return null, instead of throwing, if it is invalid only in its encoded features or secure aggregation
 * fields, because the sender need not know those (2.5.6).
 */
export function decodeTask(card) {
  try {
    return readTask(Task, card);
  } catch {
    readTask(BaseTask, card);
    return null;
  }
}

/** Decode and validate a task. One with unknown enum values is accepted, because only a newer version can validate it (7.1.8). */
function readTask(structure, card) {
  const opened = decodeCard("task", structure, card);
  if (opened.unknownValues.length) return { ...opened, card };
  const { model, settings = {} } = opened.value;
  const allowed = Object.keys(MODELS[model][1] ?? {});
  if (!Object.keys(settings).every((name) => allowed.includes(name))) throw new EncodingError("OutOfBounds", "unsupported model setting");
  if (!isValidTask(opened.value)) throw new EncodingError("OutOfBounds", "invalid task");
  return { ...opened, card };
}
