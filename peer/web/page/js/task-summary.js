// Plain-language descriptions of a task's score and state, for every model family.

import { describeForecast } from "./forecast-view.js";
import { spellCount, formatList, formatNumber, toPercent, pluralize } from "./format.js";
import { getMedium } from "./media-files.js";
import { getReport } from "./model-api.js";
import { getCard } from "./state.js";
import { listTargets } from "./submodels.js";

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });
const estimates = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const formatError = (n) => (Math.abs(n) < 100 ? digits.format(n) : formatNumber(Math.round(n)));
const formatScore = (v) => toPercent(Math.max(v, 0));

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
	error: ["Usually off by ", "", "is off by ", "typical error"],
	accuracy: ["Right in ", " of 100", "gets ", "percentage of right answers"],
	auc: ["AUC ", "", "scores ", "AUC"],
	balanced_accuracy: ["Right in ", " of 100, averaged over the classes", "gets ", "balanced accuracy"],
	explained: ["Keeps ", "% of the variation between rows", "scores ", "percentage of variation kept"],
	r2: ["Explains ", "% of the variation", "scores ", "percentage of variation explained"],
};

const reports = new Map(); // By task: the evaluation of the served model, and the state of the task that it belongs to.

const servesSharedModel = ({ serving }) => !serving || (serving.use === "shared" && serving.class_weight === "none" && serving.threshold === 0.5);

/** Fetch the scores of the served model if the status, which describes the plain shared model, does not have them. */
export async function loadServedScores(task, onLoaded) {
	if (task.state === "running" && "training_progress" in task) {
		reports.delete(task.id); // A report on every passing state would keep the trainer from training.
		return;
	}
	const key = JSON.stringify([task.assessment, task.serving]);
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
	if (!servesSharedModel(task) && !reports.get(task.id)?.report) return "This is the score of the shared model.";
	const advice = assessment?.better && !task.auto_gain ? ` The ${assessment.better} model does better here. Choose it under “How it learned”.` : "";
	return `This device answers with the ${assessment?.served ?? "shared"} model.${advice}`;
}

/** Return the served model's score in the metric that the daemon chose for the task, or null if the status has a better-known one. */
function getServedScore(task) {
	const assessment = getAssessment(task);
	if (!assessment || (assessment.served === "shared" && task.typical_error)) return null;
	// Accuracy is the plainest metric, but it says little if one class is rare.
	const metric = task.metric === "accuracy" && !assessment.rare_class ? "accuracy" : assessment.metric;
	const now = assessment.scores[assessment.served]?.[metric]?.value;
	if (now == null || !SCORE_PHRASES[metric]) return null;
	const alone = (assessment.scores.alone ?? assessment.scores.local)?.[metric]?.value;
	const scale = metric === "auc" ? { format: (value) => value.toFixed(2), low: 0.5, ends: ["0.5", "1"] } : { format: formatScore, low: 0, ends: ["0", "100"] };
	return { phrases: SCORE_PHRASES[metric], alone, now, unit: "", high: 1, ...scale };
}

/** Return a task's local and served scores with their formatter and scale, or null if it has no score. */
export function getScore(task) {
	if (awaitsRevisedTotal(task)) return null; // The status then scores the local model, which is not the one that answers.
	const served = isShared(task) && getServedScore(task);
	if (served) return served;
	const error = task.typical_error;
	if (error) {
		// The scale starts at the error of always predicting the mean, so a useless model shows no progress.
		const max = task.assessment?.baseline_error || Math.max(error.now, error.alone ?? 0) || 1,
			unit = error.unit ? `\u00a0${error.unit}` : "";
		return {
			phrases: SCORE_PHRASES.error,
			alone: error.alone,
			now: error.now,
			format: formatError,
			unit,
			low: max,
			high: 0,
			ends: [formatError(max) + unit, "0"],
		};
	}
	if (task.now == null) return null;
	return {
		phrases: SCORE_PHRASES[task.metric] ?? SCORE_PHRASES.r2,
		alone: task.alone,
		now: task.now,
		format: formatScore,
		unit: "",
		low: 0,
		high: 1,
		ends: ["0", "100"],
	};
}

export const explainError = (result, target) =>
	result?.phrases === SCORE_PHRASES.error && `“Usually off by” means that half of the predictions of ${target} are closer than that.`;

/** Name a result of `getScore`, for a place that shows only its numbers. */
export const nameScore = (result) => result.phrases[3];

/** Return true if other devices contributed to the model. */
export const isShared = (task) => task.peers > 1;

/** Return true if a new class has revised the task, and the last total answers until the revision has its own. */
export const awaitsRevisedTotal = (task) => Boolean(task.classes) && !isShared(task);

/** Describe the score in a sentence. `mark(kind, text)` renders each value. */
export function describeScore(task, mark) {
	if ("forecast" in task) return [describeForecast(task.forecast)];
	const result = getScore(task);
	if (!result && listTargets(task).length) return [`Predicts ${formatList(listTargets(task))}.`];
	if (awaitsRevisedTotal(task)) return ["The next update brings a new score."];
	if (!result && task.rows && getMedium(getCard(task).columns)) return ["Answers from this device’s own examples."];
	if (!result) return [task.peers && !task.metric ? (MODEL_DESCRIPTIONS[task.model] ?? "Has learned from these rows.") : "No answer yet."];
	const [before, after, alone] = result.phrases,
		together = result.format(result.now) + result.unit;
	if (!isShared(task)) return [before, mark("alone", together), after, ", from this device’s rows alone."];
	if (result.alone == null) return [before, mark("now", together), after, "."];
	return [before, mark("now", together), after, `. Alone, this device ${alone}`, mark("alone", result.format(result.alone)), "."];
}

const describeBaseline = ({ scores, baseline_error: error }) =>
	scores.baseline.accuracy
		? `Always giving the most frequent answer gets ${formatScore(scores.baseline.accuracy.value)} of 100.`
		: `Always answering with the average is off by ${formatError(error)}.`;

/** Describe how many devices and rows the score is based on. `noun` is the word for one row. */
export function describeScoreBasis(task, noun = "row") {
	const heldOut = getAssessment(task)?.test_rows ?? task.test_rows,
		isScored = getScore(task) !== null;
	const devices = task.is_peers_estimated ? `About ${pluralize(task.peers, "device")}` : spellCount(task.peers ?? 0, "device");
	const describeRows = () => (task.is_rows_estimated ? `about ${estimates.format(task.rows_total)}` : formatNumber(task.rows_total));
	return [
		task.cluster && `This device is in the cluster “${task.cluster}”.`,
		isShared(task) && `${devices} taught each other, with ${describeRows()} ${noun}s in all.`,
		isScored && heldOut === 0 && `No ${noun}s were set aside for testing, so this score is optimistic.`,
		isScored && heldOut > 0 && heldOut < 50 && `Tested on only ${pluralize(heldOut, noun)} of this device, so this is a rough estimate.`,
		isScored && heldOut >= 50 && `Tested on ${pluralize(heldOut, noun)} of this device.`,
		task.assessment?.rare_class && `Only ${formatError(100 * task.assessment.rare_class.share)} % of the rows are “${task.assessment.rare_class.name}”.`,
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
