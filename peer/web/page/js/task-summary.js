// Plain-language descriptions of a task's score and state, for every model family.

import { describeForecast } from "./forecast-view.js";
import { formatAmount, formatList, formatNumber, nameVariant, pluralize, spellCount, toPercent } from "./format.js";
import { getMedium } from "./media-files.js";
import { getReport } from "./model-api.js";
import { getCard, isShared, isTraining } from "./state.js";
import { listTargets } from "./submodels.js";
import { getHeadline } from "./task-headline.js";

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const estimates = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const formatScore = (v) => toPercent(Math.max(v, 0));
const formatR2 = (v) => (v <= -10 ? formatNumber(Math.round(v)) : v.toFixed(3)).replace("-", "−");

const PERCENT_SCALE = { format: formatScore, low: 0, ends: ["0", "100"] };

/** The metrics that are not shown as percentages. R² has the digits of the headline, and may be negative. */
const SCALES = {
	auc: { format: (value) => value.toFixed(2), low: 0.5, ends: ["0.5", "1"] },
	r2: { format: formatR2, low: 0, ends: ["0", "1"] },
};

/** Descriptions of the models that have no score. */
const MODEL_DESCRIPTIONS = {
	"k-means": "Groups similar rows.",
	"standard-scaling": "Knows the average and spread of each column.",
	"min-max-scaling": "Knows the lowest and the highest value of each column.",
	imputation: "Fills in missing values.",
	categories: "Knows the categories in each column.",
};

/** Per metric: the text before and after the federated score, the text before the local score, and the name of the score. */
const SCORE_PHRASES = {
	accuracy: ["Right in ", " of 100", "gets ", "percentage of right answers"],
	auc: ["AUC ", "", "scores ", "AUC"],
	balanced_accuracy: ["Right in ", " of 100, averaged over the classes", "gets ", "balanced accuracy"],
	explained: ["Keeps ", "% of the variation between rows", "scores ", "percentage of variation kept"],
	r2: ["R² ", "", "scores ", "fit (1 is perfect)"],
};

const reports = new Map(); // By task: the evaluation of the served model, and the state of the task that it belongs to.

const servesSharedModel = ({ serving }) => !serving || (serving.use === "shared" && serving.class_weight === "none" && serving.threshold === 0.5);

const findReportKey = (task) => JSON.stringify([task.assessment, task.serving]);

/** Return true until the scores of the served model have arrived. Those of another model would contradict the headline. */
export const awaitsServedScores = (task) =>
	Boolean(task.assessment) && !servesSharedModel(task) && !isTraining(task) && reports.get(task.id)?.key !== findReportKey(task);

/** Fetch the scores of the served model if the status, which describes the plain shared model, does not have them. */
export async function loadServedScores(task, onLoaded) {
	if (task.state === "running" && isTraining(task)) {
		reports.delete(task.id); // A report on every passing state would keep the trainer from training.
		return;
	}
	const key = findReportKey(task);
	const known = reports.get(task.id);
	if (!task.assessment || servesSharedModel(task) || known?.isLoading || known?.key === key) return;
	reports.set(task.id, { ...known, isLoading: true });
	const report = await getReport(task.id).catch(() => null);
	reports.set(task.id, { key, report });
	onLoaded();
}

/** Return the evaluation that the headline shows, with the name of the model that it describes under `served`. */
function getAssessment(task) {
	const report = !servesSharedModel(task) && reports.get(task.id)?.report;
	return report || (task.assessment && { ...task.assessment, served: "shared" });
}

/** Say which model the headline score belongs to. */
export function describeServedModel(task) {
	const assessment = getAssessment(task);
	if (awaitsServedScores(task)) return "";
	if (!servesSharedModel(task) && !reports.get(task.id)?.report) return "This is the score of the shared model.";
	const advice = assessment?.better && !task.auto_gain && !getHeadline(task).advice ? ` The ${nameVariant(assessment.better)} does better here. Choose it under Learning.` : "";
	return `This device answers with the ${nameVariant(assessment?.served ?? "shared")}.${advice}`;
}

/** Return the served model's score in the metric that the daemon chose for the task, or null if it has none. */
function getServedScore(task) {
	const assessment = getAssessment(task);
	if (!assessment) return null;
	// Accuracy is the plainest metric, but it says little if one class is rare.
	const metric = task.metric === "accuracy" && !assessment.rare_class ? "accuracy" : assessment.metric;
	const now = assessment.scores[assessment.served]?.[metric]?.value;
	if (now == null || !SCORE_PHRASES[metric]) return null;
	const alone = (assessment.scores.alone ?? assessment.scores.local)?.[metric]?.value;
	const errors = metric === "r2" && [assessment.served, "alone" in assessment.scores ? "alone" : "local"].map((name) => assessment.scores[name]?.mae?.value);
	return { phrases: SCORE_PHRASES[metric], errors, alone, now, high: 1, ...(SCALES[metric] ?? PERCENT_SCALE) };
}

/** Return a task's local and served scores with their formatter and scale, or null if it has no score. */
export function getScore(task) {
	if (awaitsRevisedTotal(task)) return null; // The status then scores the local model, which is not the one that answers.
	const served = (isShared(task) || task.metric === "r2") && getServedScore(task);
	if (served) return served;
	if (task.now == null) return null;
	const metric = task.metric in SCORE_PHRASES ? task.metric : "r2";
	return { phrases: SCORE_PHRASES[metric], alone: task.alone, now: task.now, high: 1, ...(SCALES[metric] ?? PERCENT_SCALE) };
}

/** State and explain the R² of a regression, whose headline gives the mean error instead. */
export function explainR2(task) {
	const result = getScore(task);
	if (result?.phrases !== SCORE_PHRASES.r2) return null;
	const meaning = `R² is the share of the variation in ${getCard(task).target} that the model explains. 1 is perfect, and below 0 is worse than the average of the test rows.`;
	return hasMeanError(result) && !awaitsServedScores(task) ? `${describeMetric(task, result, (_, text) => text).join("")} ${meaning}` : meaning;
}

const hasMeanError = (result) => result.errors?.[0] != null;

/** Name a result of `getScore`, for a place that shows only its numbers. */
export const nameScore = (result) => result.phrases[3];

/** Return true if the task was revised, and an earlier revision's model answers until the new one has its own. */
export const awaitsRevisedTotal = (task) => Boolean(task.served?.revision) && task.served.revision !== task.id;

/** Describe the score in a sentence. `mark(kind, text)` renders each value. */
export function describeScore(task, mark) {
	if ("forecast" in task) return [describeForecast(task.forecast)];
	if (awaitsServedScores(task)) return ["The model is being scored."];
	const result = getScore(task);
	if (!result && listTargets(task).length) return [`Predicts ${formatList(listTargets(task))}.`];
	if (awaitsRevisedTotal(task)) return ["The next update brings a new score."];
	if (!result && task.rows && getMedium(getCard(task).columns)) return ["Answers from this device’s own examples."];
	if (!result) return [task.served?.n_devices && !task.metric ? (MODEL_DESCRIPTIONS[task.model] ?? "Has learned from these rows.") : "No answer yet."];
	if (!hasMeanError(result)) return describeMetric(task, result, mark);
	const [now, alone] = result.errors.map((error) => error != null && formatAmount(+error.toPrecision(2)));
	const start = ["On average within ", mark(isShared(task) ? "now" : "alone", now), ` of the true ${getCard(task).target}`];
	if (!isShared(task)) return [...start, ", from this device’s rows alone."];
	return alone ? [...start, ". Alone, within ", mark("alone", alone), "."] : [...start, "."];
}

function describeMetric(task, result, mark) {
	const [before, after, alone] = result.phrases,
		together = result.format(result.now);
	if (!isShared(task)) return [before, mark("alone", together), after, ", from this device’s rows alone."];
	if (result.alone == null) return [before, mark("now", together), after, "."];
	return [before, mark("now", together), after, `. Alone, this device ${alone}`, mark("alone", result.format(result.alone)), "."];
}

const describeBaseline = ({ scores }) =>
	scores.baseline.accuracy
		? `Always giving the most frequent answer gets ${formatScore(scores.baseline.accuracy.value)} of 100.`
		: `Always answering with the average of the training rows would be off by ${formatAmount(+(scores.baseline.mae.value ?? 0).toPrecision(2))}.`;

/** Describe how many devices and rows the score is based on. `noun` is the word for one row. */
export function describeScoreBasis(task, noun = "row") {
	const heldOut = getAssessment(task)?.test_rows ?? task.test_rows,
		isScored = getScore(task) !== null;
	const { served } = task;
	const devices = served?.is_estimated ? `About ${pluralize(served.n_devices, "device")}` : spellCount(served?.n_devices ?? 0, "device");
	const describeRows = () => (task.is_rows_estimated ? `about ${estimates.format(served.n_rows)}` : formatNumber(served.n_rows));
	return [
		task.cluster && `This device is in the cluster “${task.cluster}”.`,
		isShared(task) && `${devices} taught each other, with ${describeRows()} ${noun}s in all.`,
		isScored && heldOut === 0 && `No ${noun}s were set aside for testing, so this score is optimistic.`,
		isScored && heldOut > 0 && heldOut < 50 && `Tested on only ${pluralize(heldOut, noun)} of this device, so this is a rough estimate.`,
		isScored && heldOut >= 50 && `Tested on ${pluralize(heldOut, noun)} of this device.`,
		task.assessment?.rare_class && `Only ${digits.format(100 * task.assessment.rare_class.share)} % of the rows are “${task.assessment.rare_class.name}”.`,
		task.assessment && describeBaseline(task.assessment),
	]
		.filter(Boolean)
		.join(" ");
}

/** Return chart annotations [[time, text]] for devices that joined, grouping those close in time. */
export function groupJoins(task, start, end) {
	const near = Math.max(end - start, 60) / 6,
		groups = [];
	for (const [at, name] of task.joined) {
		const when = Math.min(Math.max(at, start), end);
		if (groups.length && when - groups.at(-1)[0] < near) groups.at(-1)[1].push(name);
		else groups.push([when, [name]]);
	}
	return groups.map(([at, names]) => [
		at,
		`${names.length < 3 ? formatList(names) : `${names.length} devices`} ${names.length > 1 ? "join" : "joins"}`,
	]);
}
