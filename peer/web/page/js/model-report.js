// The evaluation of a task's models: the served model's settings, standard metrics, diagnostic plots and coefficients.

import { actionButton } from "./action-button.js";
import { accept } from "./api.js";
import { renderPlot, renderTable, withTableToggle } from "./charts.js";
import { createSelect, renderField, renderSection, VARIANTS } from "./controls.js";
import { h } from "./dom.js";
import { formatNumber, formatTiny, formatTitle, pluralize } from "./format.js";
import { setServing } from "./model-api.js";

const MAX_BARS = 10;
const MAX_CONFUSION_CLASSES = 20;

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
function format(n) {
	if (n == null) return "–";
	if (n === 0) return "0"; // This includes negative zero.
	const isModerate = Math.abs(n) < 10 && Math.abs(n) >= 0.01;
	const text = isModerate ? n.toFixed(3) : (formatTiny(n, 1e-4) ?? digits.format(n));
	return text.replaceAll("-", "−");
}

let servingFields = {}; // The fields outlive re-rendering, so that a model update does not undo a choice that was not applied yet.

function getServingFields(id, serving) {
	const key = JSON.stringify([id, serving]);
	if (servingFields.key === key) return servingFields;
	const use = createSelect("use", VARIANTS, serving.use),
		balanced = h("input", { type: "checkbox", checked: serving.class_weight === "balanced", onchange: () => (threshold.value = 0.5) }),
		threshold = h("input", { id: "threshold", type: "number", step: "any", value: serving.threshold });
	const apply = () => {
		if (!(threshold.value > 0 && threshold.value < 1)) throw new Error("Enter a probability between 0 and 1, such as 0.2.");
		return setServing(id, { use: use.value, class_weight: balanced.checked ? "balanced" : "none", threshold: +threshold.value });
	};
	return (servingFields = { key, use, balanced, threshold, button: actionButton("Apply", "The choice was saved.", apply, { class: "button plain" }) });
}

/** Say what the auto model would gain over the one in use, with a button that serves it. */
export function renderAutoGain({ id, auto_gain: gain }) {
	if (!gain) return null;
	const button = actionButton("Use the auto model", "This device now answers with the auto model.", () => setServing(id, { use: "auto" }), { class: "button plain" });
	return h("div", { class: "advice" }, h("p", {}, gain.text), button);
}

/** Render the form that selects the served model and its decision rule. `report` is undefined until it has loaded. */
export function renderServing({ id, serving, assessment, auto_gain: gain }, card, report) {
	const { positive, rare_class: rare, better } = report ?? assessment ?? {};
	const { use, balanced, threshold, button } = getServingFields(id, serving);
	const hasRule = serving.class_weight !== "none" || serving.threshold !== 0.5;
	return renderSection(
		"Which model answers",
		renderAutoGain({ id, auto_gain: gain }),
		better && !gain && report && h("p", { class: "trouble" }, `The ${better} model is clearly better on your test rows than the one in use.`),
		rare &&
			!hasRule &&
			h("p", { class: "trouble" }, `“${rare.name}” is rare (${digits.format(100 * rare.share)} %). To miss it less often, weight the classes.`),
		renderField("This device answers with", use),
		report && serving.use !== report.served && ["best", "auto"].includes(serving.use) && h("p", {}, `Cross-validation on your training rows chose the ${report.served} model.`),
		report?.served === "auto" && h("p", {}, "Cross-validation on your training rows chose how to adapt the model to this device."),
		card.classes.length > 0 && h("label", { class: "tick" }, balanced, "Weight all classes equally"),
		positive && renderField(`Or answer “${positive}” when its probability exceeds`, threshold),
		h("div", {}, button),
		h("p", { class: "soft" }, "This choice applies to this device only and sends nothing."),
	);
}

export const renderReport = (task, report) => [
	Object.entries(report.suggested_split).map(([option, column]) => renderSplitAdvice(task, option, column)),
	renderMetrics(report),
	renderSection(report.classes.length ? "Ranking and calibration" : "Residuals", h("div", { class: "plots" }, renderPlots(report))),
	report.classes.length > 0 && report.classes.length <= MAX_CONFUSION_CLASSES && renderConfusion(report),
	report.coefficients.length > 0 && renderCoefficients(report),
];

function renderSplitAdvice(task, option, column) {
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
	const cell = ({ value, low, high }) => [format(value), low != null && h("small", { class: "interval" }, `${format(low)} to ${format(high)}`)];
	return renderSection(
		"Scores in detail",
		renderTable(
			"Scores in detail",
			["Metric", ...Object.keys(scores).map((name) => [formatTitle(name), name === served && h("small", { class: "interval" }, "in use")])],
			Object.keys(scores.shared).map((metric) => [METRIC_NAMES[metric], ...Object.values(scores).map((each) => cell(each[metric]))]),
		),
		h(
			"p",
			{ class: "soft" },
			`Measured on ${pluralize(rows, "test row")} of this device, with 95 % intervals. `,
			`The baseline always answers with the ${classes.length ? "most frequent class" : "average"}.`,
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
