// The form that creates a study: its dataset, columns, update policy and protection of the answers.

import { actionButton } from "./action-button.js";
import { getAnswers, post } from "./api.js";
import { createCheckbox, createInput, createSelect, renderCheckbox, renderField, renderParagraphs, UPDATE_POLICIES, UPDATE_POLICY_LABEL } from "./controls.js";
import { getDefaultDataset, renderDefaultDatasetChoice } from "./dataset-choice.js";
import { h } from "./dom.js";
import { refresh, state } from "./state.js";
import { acceptanceNotes } from "./study-acceptance.js";
import { getCellOverrides, renderTerms } from "./study-terms.js";

const MODES = Object.entries({ exact: "Exact, for a trusted analyst", noisy: "With noise (differential privacy)" });
const POLICY_ADVICE = "“Each device’s own totals” suits organisations. It allows results by site, and lets sites join or leave without the others’ approval.";

/** The label and example of each kind of declaration in a private study, and whether it is required. */
const DECLARATIONS = {
	category: { label: "Categories of", example: "For example F, M", isRequired: true },
	date: { label: "Years of", example: "For example 2015:2024", isRequired: true },
	number: { label: "Range or values of", example: "For example 18:100, or 0, 1", isRequired: false },
};
const DECLARATION_ADVICE =
	"Every member sees what you enter below, so take it from the codebook and not from your rows. " +
	"List the values of any number that you will group by. An empty range is estimated, which costs up to 2 % of the budget.";

/** The most sites in an ordinary study and in a large one. */
const MAX_DEVICES = 32;
const MAX_SITES = 128;

/** Columns of these types may identify people, so they start unticked. */
const SENSITIVE_TYPES = ["identifier", "text", "date"];

function getDeclarationKind({ holds, kind }) {
	if (holds === "date") return "date";
	return kind === "text" ? "category" : "number";
}

/** Create the field in which the analyst declares a column's public range or categories. It is never filled from the file. */
function createDeclaration(column, index) {
	const kind = getDeclarationKind(column);
	const { example, isRequired } = DECLARATIONS[kind];
	const label = `${DECLARATIONS[kind].label} ${column.name}`;
	const input = createInput(`declaration-${index}`, { placeholder: example });
	function addTo(terms) {
		const text = input.value.trim();
		if (!text && isRequired) throw new Error(`Fill in “${label}”, or leave that column out.`);
		if (!text) return;
		const isRange = kind !== "category" && !text.includes(",");
		const values = (kind === "category" ? text : text.replace(/^=/, "")).split(isRange ? /:|\.\.| to / : ",").map((value) => value.trim()).filter(Boolean);
		const isUnreadable = kind !== "category" && !values.map(Number).every(Number.isFinite);
		if (isUnreadable || (isRange && values.length !== 2)) throw new Error(`“${label}” cannot be read. ${example}.`);
		// Two numbers could be the ends of a range or the only two values. Only codes such as 0, 1 leave no doubt.
		if (kind !== "category" && !isRange && values.length === 2 && Math.abs(values[1] - values[0]) > 1 && !text.startsWith("=")) {
			throw new Error(`Is “${text}” under “${label}” a range? Write ${values.join(":")} for a range, or =${text} for exactly these two values.`);
		}
		if (isRange) terms.ranges[column.name] = values.map(Number);
		else terms.categories[column.name] = values;
	}
	return { field: renderField(isRequired ? label : `${label} (optional)`, input), addTo };
}

/** Create the settings of a private study. Call `update` when the result of `getSelectedNames` changes. */
function createNoisySettings(columns, getSelectedNames) {
	const epsilon = createInput("epsilon", { type: "number", value: 3, min: 0.1, max: 100, step: "any" });
	const declarations = new Map(columns.map((column, index) => [column.name, createDeclaration(column, index)]));
	const fields = h("div", { class: "stack" });
	const listSelected = () => getSelectedNames().filter((name) => name !== unit.value).map((name) => declarations.get(name));
	const update = () => fields.replaceChildren(...listSelected().map(({ field }) => field));
	const unit = createSelect("study-unit", [["", "Each row"], ...columns.map(({ name }) => [name, `All rows with the same ${name}`])], "", update);
	function read() {
		if (!epsilon.value || !epsilon.checkValidity()) throw new Error("Epsilon must be between 0.1 and 100.");
		const terms = { epsilon: Number(epsilon.value), unit: unit.value || null, categories: {}, ranges: {} };
		for (const declaration of listSelected()) declaration.addTo(terms);
		return terms;
	}
	update();
	const advice = h("p", { class: "soft small" }, DECLARATION_ADVICE);
	return { nodes: [renderField("Epsilon (smaller is more private)", epsilon), renderField("Protect", unit), advice, fields], update, read };
}

function createExactSettings() {
	const policy = createSelect("study-updates", UPDATE_POLICIES, state.defaultUpdates.updates ?? "batched");
	const minCell = createInput("min-cell", { type: "number", value: 5, min: 3, max: 30 });
	const times = createCheckbox();
	const nodes = [
		renderField(UPDATE_POLICY_LABEL, policy),
		h("p", { class: "soft small" }, POLICY_ADVICE),
		renderField("Hide groups with fewer rows than", minCell),
		renderCheckbox(times, "Allow survival curves with exact event times"),
	];
	function read() {
		if (!minCell.value || !minCell.checkValidity()) throw new Error("The smallest group must have between 3 and 30 rows.");
		return { updates: policy.value, min_cell: Number(minCell.value), exact_times: times.checked };
	}
	return { nodes, read };
}

/** Render the terms that the daemon derives from the form, with the button that creates the study. */
async function renderProposal(terms) {
	const { name, source } = getDefaultDataset() ?? { name: state.data.source };
	const plan = await post("/studies", { terms, source, dry_run: true });
	let id; // A retry after a failed acceptance must not create the study again.
	async function create() {
		const map = { ...getCellOverrides(plan.columns), ...getAnswers() };
		id ??= (await post("/studies", { terms, source, map })).id;
		const { notes } = await post(`/studies/${id}/accept`, { source, map });
		acceptanceNotes.set(id, notes);
		await refresh();
		location.hash = `#/studies/${id}`;
	}
	return h(
		"div",
		{ class: "letter stack" },
		h("h3", {}, "What you and the others agree to"),
		renderTerms(plan, name),
		renderParagraphs(plan.notes, "soft"),
		h("div", {}, actionButton("Create and contribute my rows", "The study was created.", create)),
	);
}

export function renderNewStudyForm(data) {
	if (!data) return h("p", {}, "First choose a file under ", h("a", { href: "#/data" }, "My data"), ".");
	const name = createInput("study-name");
	const about = createInput("study-about");
	const boxes = new Map(data.columns.map((column) => [column.name, createCheckbox(null, !SENSITIVE_TYPES.includes(column.holds))]));
	const getSelectedNames = () => [...boxes.keys()].filter((column) => boxes.get(column).checked);
	const modes = { exact: createExactSettings(), noisy: createNoisySettings(data.columns, getSelectedNames) };
	const settings = h("div", { class: "stack" }, modes.exact.nodes);
	const mode = createSelect("study-mode", MODES, "exact", () => settings.replaceChildren(...modes[mode.value].nodes));
	const isLarge = createCheckbox(null, state.peers.length >= MAX_DEVICES);
	const proposal = h("div");
	async function propose() {
		const terms = { name: name.value.trim(), about: about.value.trim(), columns: getSelectedNames() };
		if (!terms.name || !terms.columns.length) throw new Error("Give the study a name and at least one column.");
		if (isLarge.checked) terms.max_sites = MAX_SITES;
		proposal.replaceChildren(await renderProposal({ ...terms, ...modes[mode.value].read() }));
	}
	const ticks = [...boxes].map(([column, box]) => h("label", { class: "tick" }, box, column));
	return h(
		"div",
		{ class: "stack", oninput: () => proposal.replaceChildren() },
		renderDefaultDatasetChoice(),
		renderField("Name", name),
		renderField("Purpose", about),
		h("fieldset", { class: "ticks", onchange: modes.noisy.update }, h("legend", {}, "Columns"), ticks),
		renderField("Answers", mode),
		settings,
		renderCheckbox(isLarge, `Allow up to ${MAX_SITES} sites instead of ${MAX_DEVICES}`),
		h("div", {}, actionButton("Review the terms", "The terms are shown.", propose, { class: "button plain" })),
		proposal,
	);
}
