// The evaluation of a task's models: the served model's settings, standard metrics, diagnostic plots and coefficients.

import { actionButton } from "./action-button.js";
import { accept } from "./api.js";
import { renderPlot, renderTable, withTableToggle } from "./charts.js";
import { createSelect, renderField, renderSection, VARIANTS } from "./controls.js";
import { h } from "./dom.js";
import { capitalize, formatAmount, formatNumber, nameVariant, pluralize, toPercent } from "./format.js";
import { setServing } from "./model-api.js";
import { renderNetworkAdvice } from "./model-question.js";
import { isTraining } from "./state.js";
import { getHeadline } from "./task-headline.js";

const MAX_BARS = 10;
const MAX_CONFUSION_CLASSES = 20;

const AUTO_MODEL = "The adapted model adjusts the shared one to this device’s rows, with trees where they help. It sends nothing.";

const METRIC_NAMES = {
	auc: "AUC",
	average_precision: "Average precision",
	accuracy: "Accuracy",
	balanced_accuracy: "Balanced accuracy",
	recall: "Recall",
	precision: "Precision",
	log_loss: "Log loss",
	r2: "R²",
	rmse: "RMSE",
	mae: "MAE",
};

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const format = (n) => (n == null ? "–" : formatAmount(n));
const formatUnitless = (n) => (n == null ? "–" : (Math.abs(n) < 0.0005 ? 0 : n).toFixed(3).replace("-", "−"));

let servingFields = {}; // The fields outlive re-rendering, so that a model update does not undo a choice that was not applied yet.

function getServingFields(id, serving, classes, suggested) {
	const key = JSON.stringify([id, serving, suggested]);
	if (servingFields.key === key) return servingFields;
	const use = createSelect("use", VARIANTS, serving.use),
		balanced = h("input", { type: "checkbox", checked: serving.class_weight === "balanced", onchange: () => (threshold.value = 0.5) }),
		threshold = h("input", { id: "threshold", type: "number", step: "any", value: serving.threshold }),
		positive = createSelect("positive", classes.map((name) => [name, name]), serving.positive ?? suggested);
	const apply = () => {
		if (!(threshold.value > 0 && threshold.value < 1)) throw new Error("Enter a probability between 0 and 1, such as 0.2.");
		return setServing(id, { use: use.value === serving.use ? undefined : use.value, class_weight: balanced.checked ? "balanced" : "none", threshold: +threshold.value, positive: suggested ? positive.value : undefined });
	};
	return (servingFields = { key, use, balanced, threshold, positive, button: actionButton("Apply", "The choice was saved.", apply, { class: "button plain" }) });
}

/** Say what the auto model would gain over the one in use, with a button that serves it. */
export function renderAutoGain({ id, auto_gain: gain }) {
	if (!gain) return null;
	const button = actionButton("Use the adapted model", "This device now answers with the adapted model.", () => setServing(id, { use: "auto" }), { class: "button plain" });
	return h("div", { class: "advice" }, h("p", {}, gain.text), h("p", { class: "soft" }, AUTO_MODEL), button);
}

const hasDecisionRule = (serving) => serving.class_weight !== "none" || serving.threshold !== 0.5;

/** Say that the model hardly finds a class of which the device has no test rows, and what helps. */
export function renderHiddenClass({ id, serving, assessment }) {
	const hidden = assessment?.hidden_class;
	if (!hidden || (!hidden.model && hasDecisionRule(serving))) return null;
	if (hidden.model) return h("p", { class: "trouble" }, `The pooled sums show that this model can hardly tell “${hidden.name}” from other rows.`);
	const text = `The pooled sums show that this model hardly ever answers “${hidden.name}”. Equal class weights find more, at the cost of false alarms.`;
	const button = actionButton("Weight the classes", "All classes now have equal weight.", () => setServing(id, { class_weight: "balanced" }), { class: "button plain" });
	return h("div", { class: "advice" }, h("p", {}, text), button);
}

/** Return the advice on the served model, and the form that selects it and its decision rule. `report` is undefined until it has loaded. */
export function renderServing(task, card, report) {
	const { id, serving, assessment, auto_gain: gain } = task;
	const { positive: suggested, rare_class: rare, better, hidden_class: hidden } = report ?? assessment ?? {};
	const { use, balanced, threshold, positive, button } = getServingFields(id, serving, card.classes, suggested);
	const advice = [
		renderHiddenClass(task),
		hidden && renderNetworkAdvice(task, card),
		renderAutoGain(task),
		better && !gain && !getHeadline(task).advice && report && !isTraining(task) && h("p", { class: "trouble" }, `The ${nameVariant(better)} is clearly better on your test rows than the one in use.`),
		rare &&
			!hidden &&
			!hasDecisionRule(serving) &&
			h("p", { class: "trouble" }, `“${rare.name}” is rare (${digits.format(100 * rare.share)} %). Equal class weights find more, at the cost of false alarms.`),
	];
	const form = renderSection(
		"Which model answers",
		renderField("This device answers with", use),
		report && serving.use !== report.served && ["best", "auto"].includes(serving.use) && h("p", {}, `Cross-validation on your training rows chose the ${nameVariant(report.served)}.`),
		report?.served === "auto" && h("p", {}, "Cross-validation on your training rows chose how to adapt the model to this device."),
		card.classes.length > 0 && h("label", { class: "tick" }, balanced, "Weight all classes equally"),
		suggested && [renderField("Or answer", positive), renderField("when its probability exceeds", threshold)],
		h("div", {}, button),
		h("p", { class: "soft" }, "This choice applies to this device only and sends nothing."),
	);
	return [advice, form];
}

/** List what several thresholds find and flag wrongly on the test rows, with a button that applies each. */
export function renderThresholds({ id, serving }, { positive, positive_rows: nPositive, other_rows: nOther, outcomes }) {
	const formatShare = (count, total) => (total ? [`${toPercent(count / total)}\u00a0%`, h("small", { class: "interval" }, `${formatNumber(count)} of ${formatNumber(total)}`)] : "–");
	const renderChoice = (threshold) =>
		threshold === serving.threshold && (threshold !== 0.5 || serving.class_weight === "none")
			? [String(threshold), h("small", { class: "interval" }, "in use")]
			: actionButton(`Use\u00a0${threshold}`, "The threshold was saved.", () => setServing(id, { class_weight: "none", threshold, positive }), { class: "button plain" });
	const rows = outcomes.map(({ threshold, found, false_alarms: falseAlarms }) => [renderChoice(threshold), formatShare(found, nPositive), formatShare(falseAlarms, nOther)]);
	return renderSection(
		"Decision thresholds",
		h("p", { class: "soft" }, `What happens to your test rows if the device answers “${positive}” above each probability.`),
		renderTable("Decision thresholds", ["Threshold", "Found", "False alarms"], rows),
	);
}

export const renderReport = (report) => [
	renderMetrics(report),
	renderPlots(report).length > 0 && renderSection(report.classes.length ? "Ranking and calibration" : "Residuals", h("div", { class: "plots" }, renderPlots(report))),
	report.classes.length > 0 && report.classes.length <= MAX_CONFUSION_CLASSES && renderConfusion(report),
	report.coefficients.length > 0 && renderCoefficients(report),
];

export const renderSplitAdvice = (task, report) => Object.entries(report.suggested_split).map(([option, column]) => renderSplitOption(task, option, column));

function renderSplitOption(task, option, column) {
	const [problem, remedy] =
		option === "split_by"
			? [`Rows with the same ${column} are used for both learning and testing`, "Keep them together"]
			: [`The rows form a time series in ${column}, but random rows are used for testing`, "Test on the latest rows"];
	const change = () => accept(task.id, { [option]: column });
	return renderSection(
		"Scores may be too good",
		h("p", {}, `${problem}. Changing this counts as an edit of your rows.`),
		h("div", {}, actionButton(remedy, "The test rows were changed.", change, { class: "button plain" })),
	);
}

function renderMetrics({ scores, served, test_rows: rows, classes, positive }) {
	const cell = ({ value, low, high }, metric) => {
		// The errors have the unit of the target. The other metrics have none, so three decimals suffice.
		const show = ["rmse", "mae"].includes(metric) ? formatAmount : formatUnitless;
		return [value == null ? "–" : show(value), low != null && h("small", { class: "interval" }, `${show(low)} to ${show(high)}`)];
	};
	const hasIntervals = Object.values(scores.shared).some(({ low }) => low != null);
	// A phone shows only the first columns.
	const isRedundant = (name) => name === "local" && "alone" in scores && served !== "local";
	const names = Object.keys(scores).filter((name) => !isRedundant(name));
	names.sort((a, b) => (b === served) - (a === served));
	return renderSection(
		"Scores in detail",
		renderTable(
			"Scores in detail",
			["Metric", ...names.map((name) => [capitalize(name), name === served && h("small", { class: "interval" }, "in use")])],
			Object.keys(scores.shared).map((metric) => [METRIC_NAMES[metric], ...names.map((name) => cell(scores[name][metric], metric))]),
		),
		h(
			"p",
			{ class: "soft" },
			`Measured on ${pluralize(rows, "test row")} of this device${hasIntervals ? ", with 95 % intervals" : ""}. `,
			`The baseline always answers with the ${classes.length ? "most frequent class" : "average"}.`,
			scores.alone && " “Alone” is the adapted model without the other devices.",
			positive && ` The positive class is “${positive}”.`,
		),
	);
}

const renderPlots = ({ roc, calibration, residuals }) =>
	[
		["ROC curve", roc, ["False positive rate", "True positive rate"], "The nearer the top left corner, the better."],
		["Calibration", calibration, ["Predicted probability", "Observed frequency", "Rows"], "Reliable probabilities lie on the diagonal."],
		["Residual plot", residuals, ["Prediction", "Actual minus prediction"], "A good model scatters evenly around zero."],
	]
		.filter(([, points]) => points.length)
		.map(([title, points, axes, hint]) =>
			h(
				"div",
				{},
				h("h3", {}, title),
				h("p", { class: "soft" }, hint),
				withTableToggle(title, renderPlot(title, points, axes, { isCurve: points === roc, isUnit: points !== residuals }), axes, () =>
					points.map((point) => point.map((value, k) => (k < 2 ? format : formatNumber)(value))),
				),
			),
		);

const renderConfusion = ({ classes, confusion }) =>
	renderSection(
		"Confusion matrix",
		renderTable(
			"Confusion matrix",
			["Actual", ...classes.map((name) => `Predicted ${name}`)],
			confusion.map((row, i) => [classes[i], ...row.map((count, j) => h(i === j ? "b" : "span", {}, formatNumber(count)))]),
		),
	);

function renderCoefficients({ coefficients, classes, positive }) {
	const label = ({ feature, output }) => (classes.length > 2 ? `${feature}, for ${output}` : feature),
		largest = Math.abs(coefficients[0].standardized) || 1;
	const bars = coefficients
		.slice(0, MAX_BARS)
		.map((each) => [
			h("span", {}, label(each)),
			h("i", { style: { "--share": each.standardized / largest } }),
			h("span", { class: "soft" }, format(each.standardized)),
		]);
	return renderSection(
		"Coefficients",
		h("p", { class: "soft" }, `The change in the score${positive ? ` for “${positive}”` : ""} when a column rises by one standard deviation.`),
		withTableToggle("Coefficients", h("div", { class: "bars signed" }, bars), ["Column", "Per unit", "Per standard deviation"], () =>
			coefficients.map((each) => [label(each), format(each.value), format(each.standardized)]),
		),
	);
}
