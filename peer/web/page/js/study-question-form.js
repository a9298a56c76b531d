// The form with which the analyst asks a study one of the common questions.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { checkFields, createCheckbox, createInput, createSelect, renderCheckbox, renderField } from "./controls.js";
import { h } from "./dom.js";
import { patchChildren } from "./patch.js";
import { renderAnswer } from "./study-log.js";
import { describeColumns } from "./study-terms.js";

const COLUMNS = "Columns, separated by commas (optional)";
const BY = "Group by (optional)";
const EVENT = "Value that counts as the event (optional)";
const COMPETING = "Competing values, such as dead, for a cumulative incidence (optional)";
const MODEL_BY = "Fit and pool one model for each, such as site (optional)";

/** Each kind of question with its title and the labels of its fields. */
const KINDS = {
	describe: ["Table 1", { first: COLUMNS, by: BY }],
	count: ["Counts", { by: BY }],
	mean: ["Means", { first: "Column", by: BY }],
	quantiles: ["Median and quartiles", { first: "Column", by: BY }],
	histogram: ["Histogram", { first: "Column", by: BY }],
	crosstab: ["Cross-tabulation", { first: "Rows", second: "Columns" }],
	ttest: ["t-test", { first: "Column", by: "Two groups" }],
	corr: ["Correlations", { first: COLUMNS }],
	glm: ["Regression", { formula: "Formula, such as outcome ~ age + sex", family: "Outcome", event: EVENT, each: MODEL_BY }],
	km: ["Survival curves", { first: "Time", second: "Event", event: EVENT, competing: COMPETING, by: BY, times: "Times, such as 30, 180 (optional)" }],
	cox: [
		"Cox regression",
		{ first: "Time", second: "Event", event: EVENT, formula: "Terms, such as age + sex", baseline: "Baseline hazard", each: MODEL_BY },
	],
};
const EXACT_KINDS = ["ttest", "cox"];
const FAMILIES = Object.entries({ binomial: "Yes or no (logistic)", gaussian: "A measurement (linear)", poisson: "A count (Poisson)" });
const BASELINES = Object.entries({ stratified: "One per device", common: "Common to all devices" });

export const mayOmitDevices = (study) => study.updates !== "batched" || study.devices.some((device) => device.decision === "optional");

const hasSiteVariable = (study) => study.updates !== "batched" && !study.epsilon;

function describeExpressions(study) {
	const sentences = [describeColumns(study.columns), "You can also use log(x), x^2, cut(x, 60, 70) and x is missing."];
	if (study.columns.some(({ unit }) => unit === "date")) sentences.push("For dates, use year(d), month(d), days(start, end) or d >= 2024-01-01.");
	if (hasSiteVariable(study)) sentences.push("The variable site names each device, and (1 | site) adds a random intercept to a formula.");
	return sentences.join(" ");
}

function renderSuggestions(study) {
	const names = study.columns.map(({ name, unit }) => (unit === "date" ? `year(${name})` : name));
	if (hasSiteVariable(study) && !names.includes("site")) names.push("site");
	return h("datalist", { id: "study-columns" }, names.map((value) => h("option", { value })));
}

function parseTimes(text = "") {
	const times = text.split(/[,\s]+/).filter(Boolean).map(Number);
	if (!times.every(Number.isFinite)) throw new Error("Enter the times as numbers, separated by commas.");
	return times;
}

/** Split a list at its commas, unless the whole text is one of the study's categories. */
function parseValues(study, text = "") {
	if (study.columns.some(({ levels }) => levels.includes(text))) return [text];
	return text.split(",").map((value) => value.trim()).filter(Boolean);
}

/** Create the form. Its `update` takes the study again, whose columns and devices change with each refresh. */
export function createQuestionForm(study, path, onAsked) {
	const inputs = {
		first: createInput("first", { list: "study-columns" }),
		second: createInput("second", { list: "study-columns" }),
		by: createInput("by", { list: "study-columns" }),
		each: createInput("each", { list: "study-columns" }),
		formula: createInput("formula"),
		event: createInput("event"),
		competing: createInput("competing"),
		times: createInput("times"),
		family: createSelect("family", study.epsilon ? FAMILIES.slice(0, 1) : FAMILIES, undefined, showFields),
		baseline: createSelect("baseline", BASELINES),
	};
	const offered = Object.keys(KINDS).filter((name) => !study.epsilon || !EXACT_KINDS.includes(name));
	const kind = createSelect("kind", offered.map((name) => [name, KINDS[name][0]]), "describe", showFields);
	const where = createInput("where");
	const spend = createInput("spend", { type: "number", min: 0.001, max: 100, step: "any" });
	const partial = createCheckbox();
	const fields = h("div", { class: "stack" });
	const preview = h("div");
	const shownLabels = {};

	/** Return the labels of the fields that apply to the chosen analysis. */
	function getLabels() {
		const labels = { ...KINDS[kind.value][1] };
		if (kind.value === "glm" && inputs.family.value !== "binomial") delete labels.event;
		if (study.epsilon) delete labels.times;
		if (study.epsilon) delete labels.competing;
		if (study.epsilon && kind.value === "glm") delete labels.each;
		return labels;
	}

	function showFields(event) {
		// A value is carried to another analysis only under the same label. "Column" is no "Time".
		for (const [name, label] of Object.entries(getLabels())) {
			if (inputs[name].matches("input") && shownLabels[name] !== label) inputs[name].value = "";
			shownLabels[name] = label;
		}
		fields.replaceChildren(...Object.entries(getLabels()).map(([name, label]) => renderField(label, inputs[name])));
		event?.target.focus();
	}

	function readQuestion() {
		const labels = getLabels();
		const read = (name) => (name in labels && inputs[name].value.trim()) || undefined;
		return {
			kind: kind.value,
			columns: [read("first"), read("second")].filter(Boolean),
			by: [read("by"), read("each")].filter(Boolean),
			where: [where.value.trim()].filter(Boolean),
			formula: read("formula"),
			family: read("family"),
			baseline: read("baseline"),
			event: read("event"),
			competing: parseValues(study, read("competing")),
			times: parseTimes(read("times")),
			spend: spend.value ? spend.value / 100 : undefined,
			partial: partial.checked,
			recognizes_reference: true,
		};
	}

	async function submit(isDryRun) {
		preview.replaceChildren();
		checkFields(spend);
		const entry = await post(`${path}/questions`, { question: readQuestion(), dry_run: isDryRun });
		if (isDryRun) preview.append(renderAnswer(entry));
		else onAsked(entry.number);
	}

	const [ask, askError] = actionButton("Ask", "The question was asked.", () => submit(false), { id: "ask" });
	const [tryOut, tryError] = actionButton("Show the expected error", "The expected error is shown.", () => submit(true), { class: "button plain" });
	const onkeydown = (event) => {
		if (event.key === "Enter" && event.target.matches("input")) ask.click();
	};
	showFields();
	const omission = renderCheckbox(partial, "Go on without absent devices");
	const hints = h("div");
	const update = (current) => {
		study = current;
		omission.hidden = !mayOmitDevices(study);
		patchChildren(hints, h("p", { class: "soft small" }, describeExpressions(study)), renderSuggestions(study));
	};
	const element = h(
		"div",
		{ class: "stack", onkeydown },
		renderField("Analysis", kind),
		fields,
		renderField("Filter, such as age >= 65 and sex == 'F' (optional)", where),
		study.epsilon && renderField("Percent of the budget to spend (optional)", spend),
		omission,
		hints,
		h("div", { class: "acts" }, ask, study.epsilon && tryOut),
		askError,
		tryError,
		preview,
	);
	return { element, update };
}
