// The forms that create a study, accept one and ask a question.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { ABSENT } from "./column-mapping.js";
import { createSelect, renderField, renderFold } from "./controls.js";
import { findBestDataset, renderDatasetChoice } from "./dataset-choice.js";
import { h } from "./dom.js";
import { removeCommands } from "./format.js";
import { renderAnswerButtons, renderShortForm } from "./request-card.js";
import { offerStandingConsent } from "./standing-consent.js";
import { state } from "./state.js";
import { renderAnswer } from "./study-log.js";

/** Each kind of question with its title and the labels of its fields. */
const KINDS = {
	describe: ["Table 1", { first: "Columns, separated by commas (optional)", by: "Group by (optional)" }],
	count: ["Counts", { by: "Group by (optional)" }],
	mean: ["Means", { first: "Column", by: "Group by (optional)" }],
	quantiles: ["Median and quartiles", { first: "Column", by: "Group by (optional)" }],
	histogram: ["Histogram", { first: "Column", by: "Group by (optional)" }],
	crosstab: ["Cross-tabulation", { first: "Rows", second: "Columns" }],
	ttest: ["t-test", { first: "Column", by: "Two groups" }],
	corr: ["Correlations", { first: "Columns, separated by commas (optional)" }],
	glm: ["Regression", { formula: "Formula, such as outcome ~ age + sex", family: "Outcome" }],
	km: ["Survival curves", { first: "Time", second: "Event", by: "Group by (optional)" }],
	cox: ["Cox regression", { first: "Time", second: "Event", formula: "Terms, such as age + sex", baseline: "Baseline hazard" }],
};
const FAMILIES = Object.entries({ binomial: "Yes or no (logistic)", gaussian: "A measurement (linear)", poisson: "A count (Poisson)" });
const BASELINES = Object.entries({ stratified: "One per device", common: "Common to all devices" });
/** The label and example of each kind of declaration in a private study, and whether it is required. */
const DECLARATIONS = {
	category: ["Categories of", "For example F, M", true],
	date: ["Years of", "For example 2015:2024", true],
	number: ["Range or values of", "For example 18:100, or 0, 1", false],
};
const DECLARATION_ADVICE =
	"Every member sees what you enter below, so take it from the codebook and not from your rows. " +
	"List the values of any number that you will group by. An empty range is estimated, which costs up to 2 % of the budget.";
const MAX_LISTED_LEVELS = 8;
const PLAIN = { class: "button plain" };

const createInput = (id, props) => h("input", { id, autocomplete: "off", spellcheck: "false", ...props });
const createCheckbox = (checked) => h("input", { type: "checkbox", checked });
const renderTick = (box, text) => h("label", { class: "tick" }, box, text);
const renderMissingFile = () => h("p", {}, "First choose a file under ", h("a", { href: "#/data" }, "My data"), ".");
const getFileName = (source) => source.split(/[\\/]/).at(-1);

/** Return the corrections from the My data page that concern these columns. */
const getCellOverrides = (columns) =>
	Object.fromEntries(Object.entries(state.data.said.map).filter(([key]) => columns.some(({ name }) => key.startsWith(`${name}:`))));

function describeColumn({ name, unit, levels, low, high }) {
	const values = levels.length && levels.length <= MAX_LISTED_LEVELS ? levels.join(", ") : low !== null && `${low} to ${high}`;
	const details = [unit, values].filter(Boolean).join(": ");
	return details ? `${name} (${details})` : name;
}

function describeExpressions(columns) {
	const dates = columns.some(({ unit }) => unit === "date") ? " For dates, use year(d), month(d), days(start, end) or d >= 2024-01-01." : "";
	return `Columns: ${columns.map(describeColumn).join(", ")}. You can also use log(x), x^2, cut(x, 60, 70) and x is missing.${dates}`;
}

export const renderTerms = ({ columns, form }, dataset) => renderShortForm(form, dataset, h("p", {}, `Columns: ${columns.map(describeColumn).join(", ")}.`));

const mayOmitDevices = (study) => ["per-site", "immediate"].includes(study.updates) || study.devices.some((device) => device.decision === "optional");

export function renderQuestionForm(study, path, onAsked) {
	const inputs = Object.fromEntries(["first", "second", "by"].map((name) => [name, createInput(name, { list: "study-columns" })]));
	inputs.formula = createInput("formula");
	inputs.family = createSelect("family", study.epsilon ? FAMILIES.slice(0, 1) : FAMILIES);
	inputs.baseline = createSelect("baseline", BASELINES);
	const [fields, preview, where, partial] = [h("div", { class: "stack" }), h("div"), createInput("where"), createCheckbox()];
	const spend = createInput("spend", { type: "number", min: 0, max: 100, step: "any" });
	const showFields = () => fields.replaceChildren(...Object.entries(KINDS[kind.value][1]).map(([name, label]) => renderField(label, inputs[name])));
	const offered = Object.keys(KINDS).filter((name) => !study.epsilon || !["ttest", "cox"].includes(name));
	const kind = createSelect("kind", offered.map((name) => [name, KINDS[name][0]]), "describe", showFields);
	const submit = async (dry_run) => {
		const read = (name) => (name in KINDS[kind.value][1] && inputs[name].value.trim()) || undefined;
		const question = {
			kind: kind.value,
			columns: [read("first"), read("second")].filter(Boolean),
			by: [read("by")].filter(Boolean),
			where: [where.value.trim()].filter(Boolean),
			formula: read("formula"),
			family: read("family"),
			baseline: read("baseline"),
			spend: spend.value ? spend.value / 100 : undefined,
			partial: partial.checked,
		};
		preview.replaceChildren();
		const entry = await post(`${path}/questions`, { question, dry_run });
		if (dry_run) preview.append(renderAnswer(entry));
		else onAsked(entry.number);
	};
	const [ask, askError] = actionButton("Ask", "The question was asked.", () => submit(false), { id: "ask" });
	const [tryOut, tryError] = actionButton("Show the expected error", "The expected error is shown.", () => submit(true), PLAIN);
	showFields();
	return h(
		"div",
		{ class: "stack", onkeydown: (event) => event.key === "Enter" && event.target.matches("input") && ask.click() },
		renderField("Analysis", kind),
		fields,
		renderField("Filter, such as age >= 65 and sex == 'F' (optional)", where),
		study.epsilon && renderField("Percent of the budget to spend (optional)", spend),
		mayOmitDevices(study) && renderTick(partial, "Go on without absent devices"),
		h("p", { class: "soft small" }, describeExpressions(study.columns)),
		h("datalist", { id: "study-columns" }, study.columns.map(({ name, unit }) => h("option", { value: unit === "date" ? `year(${name})` : name }))),
		h("div", { class: "acts" }, ask, study.epsilon && tryOut),
		askError,
		tryError,
		preview,
	);
}

const acceptanceNotes = new Map(); // Notes on the accepted file by study, which must outlive the form.

export const renderAcceptanceNotes = (study) => (acceptanceNotes.get(study.id) ?? []).map((note) => h("p", { class: "trouble" }, removeCommands(note)));

const chosenDatasets = new Map(); // The id of the dataset that the owner chose, by study.

/** Return the dataset that a study reads, or would read if the owner accepted it now. */
export const getStudyDataset = (study) =>
	state.datasets.find(({ id }) => id === chosenDatasets.get(study.id)) ??
	state.datasets.find(({ used_by: uses }) => uses.some(({ id }) => id === study.id)) ??
	findBestDataset(study.form.columns);

export function renderAcceptForm(study, path) {
	const decline = study.decision === "offered" && !study.is_analyst && (() => post(`${path}/leave`));
	const dataset = getStudyDataset(study);
	const datasetChoice = renderDatasetChoice(study.id, dataset, ({ id }) => chosenDatasets.set(study.id, id));
	if (!dataset) return h("div", { class: "stack" }, datasetChoice, renderAnswerButtons(null, decline));
	const review = createCheckbox(study.is_reviewed);
	const optional = createCheckbox(study.decision === "optional");
	const options = [["", "Choose a column"], ...dataset.columns.map((name) => [name, name]), [ABSENT, "not in my table"]];
	const missing = study.form.columns.filter((name) => !dataset.columns.includes(name));
	const choices = missing.map((name, k) => [name, createSelect(`map-${k}`, options, dataset.map[name])]);
	const accept = async () => {
		const map = Object.fromEntries(choices.map(([name, select]) => [name, select.value]).filter(([, local]) => local));
		const overrides = dataset.is_default && state.data ? getCellOverrides(study.columns) : {};
		const body = { source: dataset.source, map: { ...overrides, ...map }, review: review.checked, optional: optional.checked };
		acceptanceNotes.set(study.id, (await post(`${path}/accept`, body)).notes);
		if (decline) await offerStandingConsent(study.id, study.analyst);
	};
	return h(
		"div",
		{ class: "stack" },
		datasetChoice,
		choices.map(([name, select]) => renderField(`Your column for ${name}`, select)),
		h("div", {}, renderTick(review, "Hold each question until I approve it")),
		study.optional_warning && renderFold("More options", renderTick(optional, "Let questions go on without this device"), h("p", {}, study.optional_warning)),
		renderAnswerButtons(accept, decline),
	);
}

/** Create the field in which the analyst declares a column's public range or categories. It is never filled from the file. */
function createDeclaration({ name, holds, kind }, index) {
	const isCategorical = kind === "text" && holds !== "date";
	const [label, placeholder, isRequired] = DECLARATIONS[holds === "date" ? "date" : isCategorical ? "category" : "number"];
	const input = createInput(`declaration-${index}`, { placeholder });
	const addTo = (terms) => {
		const text = input.value.trim();
		if (!text && isRequired) throw new Error(`Fill in “${label} ${name}”, or leave that column out.`);
		if (!text) return;
		const isRange = !isCategorical && !text.includes(",");
		const values = text.split(isRange ? /:|\.\.| to / : ",").map((value) => value.trim()).filter(Boolean);
		const isValid = isCategorical || (values.map(Number).every(Number.isFinite) && (!isRange || values.length === 2));
		if (!isValid) throw new Error(`“${label} ${name}” cannot be read. ${placeholder}.`);
		if (isRange) terms.ranges[name] = values.map(Number);
		else terms.categories[name] = values;
	};
	return { field: renderField(`${label} ${name}${isRequired ? "" : " (optional)"}`, input), addTo };
}

/** Create the settings of a private study. Call `update` when the result of `getSelectedNames` changes. */
function createPrivacySettings(columns, getSelectedNames) {
	const epsilon = createInput("epsilon", { type: "number", value: 3, min: 0.1, max: 100, step: "any" });
	const declarations = new Map(columns.map((column, index) => [column.name, createDeclaration(column, index)]));
	const fields = h("div", { class: "stack" });
	const listSelected = () => getSelectedNames().filter((name) => name !== unit.value).map((name) => declarations.get(name));
	const update = () => fields.replaceChildren(...listSelected().map(({ field }) => field));
	const unit = createSelect("study-unit", [["", "Each row"], ...columns.map(({ name }) => [name, `All rows with the same ${name}`])], "", update);
	const read = () => {
		if (!epsilon.value || !epsilon.checkValidity()) throw new Error("Epsilon must be between 0.1 and 100.");
		const terms = { epsilon: Number(epsilon.value), unit: unit.value || null, categories: {}, ranges: {} };
		for (const { addTo } of listSelected()) addTo(terms);
		return terms;
	};
	update();
	const advice = h("p", { class: "soft small" }, DECLARATION_ADVICE);
	return { nodes: [renderField("Epsilon (smaller is more private)", epsilon), renderField("Protect", unit), advice, fields], update, read };
}

export function renderNewStudyForm(data) {
	if (!data) return renderMissingFile();
	const [name, about, times, proposal] = [createInput("study-name"), createInput("study-about"), createCheckbox(), h("div", { class: "stack" })];
	const minCell = createInput("min-cell", { type: "number", value: 5, min: 3, max: 30 });
	const columns = data.columns.map((column) => [createCheckbox(!["identifier", "text", "date"].includes(column.holds)), column.name]);
	const getSelectedNames = () => columns.filter(([box]) => box.checked).map(([, text]) => text);
	const privacy = createPrivacySettings(data.columns, getSelectedNames);
	const modes = {
		exact: [renderField("Smallest cell to show", minCell), renderTick(times, "Allow survival curves with exact event times")],
		noisy: privacy.nodes,
	};
	const settings = h("div", { class: "stack" }, modes.exact);
	const choices = Object.entries({ exact: "Exact, for a trusted analyst", noisy: "With noise (differential privacy)" });
	const mode = createSelect("study-mode", choices, "exact", () => settings.replaceChildren(...modes[mode.value]));
	const propose = async () => {
		const terms = { name: name.value.trim(), about: about.value.trim(), columns: getSelectedNames() };
		if (!terms.name || !terms.columns.length) throw new Error("Give the study a name and at least one column.");
		if (mode.value === "exact") Object.assign(terms, { min_cell: Number(minCell.value), exact_times: times.checked });
		else Object.assign(terms, privacy.read());
		const plan = await post("/studies", { terms, dry_run: true });
		let id;
		const create = async () => {
			id ??= (await post("/studies", { terms })).id;
			acceptanceNotes.set(id, (await post(`/studies/${id}/accept`, { map: getCellOverrides(plan.columns) })).notes);
			location.hash = `#/studies/${id}`;
		};
		proposal.replaceChildren(...renderTerms(plan, getFileName(data.source)), ...actionButton("Create and contribute my rows", "The study was created.", create));
	};
	return h(
		"div",
		{ class: "stack", oninput: () => proposal.replaceChildren() },
		renderField("Name", name),
		renderField("Purpose", about),
		h("fieldset", { class: "ticks", onchange: privacy.update }, h("legend", {}, `Columns of ${getFileName(data.source)}`), columns.map(([box, text]) => renderTick(box, text))),
		renderField("Answers", mode),
		settings,
		h("div", {}, actionButton("Review the terms", "The terms are shown.", propose, PLAIN)),
		proposal,
	);
}
