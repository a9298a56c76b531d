// The form that creates a task: its question, columns, model, test rows and privacy.

import { actionButton } from "./action-button.js";
import { accept, createTask, getAnswers, post } from "./api.js";
import { createSelect, renderField, renderFold, DEFAULT_AND_VARIANTS } from "./controls.js";
import { h } from "./dom.js";
import { getFamilies } from "./model-api.js";
import { createModelQuestion } from "./model-question.js";
import { createRareClassChoice } from "./rare-classes.js";
import { refresh, state } from "./state.js";
import { checkCluster, renderClusterChoice } from "./submodels.js";
import { createModelSettings, createNoiseOptions, createRequirements, createSiteOptions } from "./task-options.js";
import { createTaskPlan } from "./task-plan.js";
import { capitalize } from "./format.js";
import { isBoosted, renderWeightChoice, takesWeights } from "./boosted-trees.js";

const MAX_NAME = 60; // This limit and the next are in bytes. A name leaves room for a number.
const MAX_ABOUT = 512;

let cached = null; // The form outlives re-rendering, so that a device coming online does not reset the owner's choices.
let typed = {}; // The name and the purpose also outlive a change of the target, which makes a new form.

/** Truncate text to a UTF-8 byte limit without splitting a character. */
const truncate = (text, bytes) => new TextDecoder().decode(new TextEncoder().encode(text).slice(0, bytes), { stream: true });
const getOrigin = (column) => column.source ?? column.name;

/**
 * Render the form for a profile. `tableChoices` holds the controls for the dataset and the target, and `definitions` those for derived
 * columns. `onCreated` is called once the task exists.
 */
export function renderTaskForm(profile, tableChoices, definitions, onCreated) {
	const key = JSON.stringify([profile.source, profile.card, profile.extensible_columns, profile.class_choices?.filter((choice) => choice.is_rare), profile.said]);
	if (cached?.key === key && cached.definitions === definitions) cached.plan.update();
	else cached = { key, definitions, ...createForm(profile, definitions, onCreated) };
	cached.slot.replaceChildren(tableChoices);
	if (!cached.definitionSlot.contains(definitions.element)) cached.definitionSlot.append(definitions.element);
	return cached.element;
}

function createForm(profile, definitions, onCreated) {
	const about = h("input", { id: "about", maxlength: 200, value: typed.about, placeholder: "Will the pump fail within a week?", autocomplete: "off", oninput: () => (typed.about = about.value) }),
		name = h("input", { id: "task-name", maxlength: MAX_NAME, value: typed.name || chooseName(profile.target), autocomplete: "off", oninput: () => (typed.name = name.value) }),
		slot = h("div"),
		columns = createColumnChoice(profile),
		rareClasses = createRareClassChoice(profile.class_choices),
		model = createModelChoice(profile),
		modelQuestion = createModelQuestion(),
		local = createLocalChoices(profile, columns.exclude),
		settings = createModelSettings(),
		sites = createSiteOptions(profile),
		noise = createNoiseOptions({ columns: columns.candidates, target: profile.card.target }),
		requirements = createRequirements(state.status.version);
	function readRequest() {
		const options = sites.read(),
			used = columns.read(model.select.value, options.extra_targets),
			question = truncate(about.value.trim(), MAX_ABOUT),
			card = model.apply({ ...rareClasses.apply(profile.card), columns: used, name: truncate(name.value.trim(), MAX_NAME) || chooseName(profile.target), about: question });
		const localColumns = card.local_columns?.filter((each) => ![local.read().split_by, ...options.extra_targets].includes(each));
		card.local_columns = localColumns?.length ? localColumns : undefined;
		if (!model.select.value) options.shared_model = modelQuestion.read();
		return { ...options, noise: noise.read(used.map(getOrigin)), card: { ...card, ...settings.read(model.getFamily()), ...requirements.read() } };
	}
	const plan = createTaskPlan(readRequest, state.datasets.find((dataset) => dataset.is_default)?.name, (planned) => {
		modelQuestion.show(planned.question);
		local.show(planned.card);
	});
	let isRetry = false;
	const publish = createPublisher();
	async function send() {
		if (!isRetry && state.tasks.some((task) => task.name === name.value.trim() && task.decision !== "left" && !task.is_closed))
			throw new Error("There is already a task with this name. Choose another.");
		definitions.check();
		noise.check();
		local.check();
		const id = await publish(await plan.getCard(getAnswers()));
		isRetry = true;
		await accept(id, { ...local.read(), source: state.file.source });
		await refresh(); // Otherwise Home would first show the new task as a request.
		cached = null;
		typed = {};
		onCreated();
		location.hash = "#/";
	}
	const definitionSlot = h("div");
	const options = [model.element, plan.controls, definitionSlot, ...[settings, sites, noise, requirements, local].map((part) => part.element)];
	const inputs = h(
		"div",
		{ class: "stack" },
		slot,
		renderField("Name", name),
		renderField("Purpose, for the other owners (optional)", about),
		columns.element,
		rareClasses.element,
		modelQuestion.element,
		renderFold("More options", ...options),
		local.cluster,
	);
	const summary = h("div", { class: "stack" }, plan.element, h("div", {}, actionButton("Create and ask the others", "Your request was sent.", send)));
	const onchange = ({ target }) => ![plan.element, plan.controls, slot, definitionSlot].some((part) => part.contains(target)) && plan.update();
	const element = h("form", { class: "halves-wide", onsubmit: (event) => event.preventDefault(), onchange }, inputs, summary);
	return { element, plan, slot, definitionSlot };
}

/** Return a function that publishes a task and returns its id. A retry after a failed acceptance reuses the task, or closes it if its terms changed. */
export function createPublisher() {
	let previous = null;
	return async (card) => {
		const terms = JSON.stringify({ ...card, name: null });
		if (previous?.terms === terms) return previous.id;
		if (previous) await post(`/tasks/${previous.id}/close`);
		previous = null; // If creating the replacement fails, a retry must not reuse the closed task.
		previous = { terms, id: (await createTask(card)).id };
		return previous.id;
	};
}

/** Create a checkbox per input column. `read` hides further targets and columns that the model cannot use, and returns the ticked features. */
function createColumnChoice({ card, columns: found, extensible_columns: extensible = [], tree_columns: treeColumns = [] }) {
	const leaking = found.filter((column) => column.is_leaking).map(({ name }) => name);
	const isTicked = (column) => !treeColumns.includes(column) && !leaking.includes(getOrigin(column));
	const candidates = [...card.columns, ...treeColumns, ...extensible],
		// A column with many values may identify people, and the task would list those values, so it starts unticked.
		boxes = new Map(candidates.map((column) => [getOrigin(column), h("input", { type: "checkbox", checked: isTicked(column) })])),
		ticks = [...boxes].map(([name, box]) => h("label", { class: "tick" }, box, name));
	function read(model, targets) {
		const excluded = new Set([...targets, ...(isBoosted(model) ? [] : treeColumns.map(getOrigin))]),
			columns = candidates.filter((column) => !excluded.has(getOrigin(column)) && boxes.get(getOrigin(column)).checked);
		for (const [name, box] of boxes) box.parentElement.hidden = excluded.has(name);
		if (!columns.length) throw new Error("Tick at least one column to learn from.");
		return columns;
	}
	const exclude = (name) => boxes.has(name) && (boxes.get(name).checked = false);
	return { element: h("fieldset", { class: "ticks" }, h("legend", {}, "Columns to learn from"), ticks), candidates, read, exclude };
}

/** Create the choices that concern only this device. `show` adapts them to a planned task, and `read` returns the body of its acceptance. */
function createLocalChoices(profile, excludeColumn) {
	const fields = {},
		use = createSelect("use", DEFAULT_AND_VARIANTS),
		split = createSplitChoice(profile, excludeColumn),
		numeric = profile.columns.filter((column) => column.kind === "number" && column.name !== profile.target && !column.is_derived),
		weight = renderWeightChoice("sample-weight", numeric.map((column) => column.name), fields),
		cluster = h("div", { hidden: true });
	let clusterNames = [];
	weight.addEventListener("change", () => excludeColumn(fields.sample_weight));
	function show(card) {
		weight.hidden = !takesWeights(card);
		if (String(card.cluster_names ?? []) === String(clusterNames)) return;
		clusterNames = card.cluster_names ?? [];
		delete fields.cluster;
		cluster.hidden = !clusterNames.length;
		cluster.replaceChildren(renderClusterChoice("cluster", clusterNames, fields));
	}
	const read = () => ({ map: profile.said.map, use: use.value || undefined, ...split.getFields(), ...fields, ...(weight.hidden && { sample_weight: "" }) }),
		element = renderFold("On this device", renderField("This device answers with", use), split.element, weight);
	return { element, cluster, show, read, check: () => checkCluster(clusterNames, fields) };
}

/** Name a task after its target, with a number if that name is taken. */
export function chooseName(target, number = 1) {
	const name = truncate(target, MAX_NAME) + (number > 1 ? `-${number}` : "");
	return state.tasks.some((task) => task.name === name) ? chooseName(target, number + 1) : name;
}

/** Create the list of models that suit the table. `apply` returns a card for the chosen one. The first entry leaves the choice to the question. */
function createModelChoice({ classes, columns }) {
	const select = createSelect("model", [["", "The proposed model"]]),
		does = Object.keys(classes).length ? "classifies" : "estimates",
		fits = (family) => columns.every((c) => !c.is_used || ((family.has_gaps || !c.missing) && (family.has_negatives || !(c.low < 0))));
	let families = [];
	const list = ({ models }) => {
		families = models.filter((family) => family.does === does && fits(family));
		select.append(...families.map(({ name, title }) => h("option", { value: name }, capitalize(title))));
	};
	getFamilies().then(list, () => {}); // Without the list, the proposed model is still available.
	const getFamily = () => families.find(({ name }) => name === select.value);
	const apply = (proposal) => {
		const family = getFamily();
		if (!family) return proposal;
		const allowed = proposal.columns.map((column) => ({ ...column, is_gappy: column.is_gappy && family.has_gaps }));
		return { ...proposal, model: family.name, columns: allowed };
	};
	return { element: renderField("Model", select), select, getFamily, apply };
}

/** Create the choice of test rows. A repeated identifier is preselected as the group. */
function createSplitChoice({ columns, rows, target }, onChange) {
	const others = columns.filter((column) => column.name !== target && column.distinct > 2 && !column.is_derived),
		groups = others.filter((column) => ["identifier", "text", "category"].includes(column.holds) && column.distinct < rows),
		times = others.filter((column) => column.holds === "date" || /year|time|day|week/i.test(column.name)),
		repeated = groups.find((column) => column.holds === "identifier"),
		encode = (fields) => JSON.stringify(fields);
	const options = [
		[encode({}), "Automatic, as in earlier tasks"],
		[encode({ holdout: 0.2 }), "Random rows"],
		...groups.map(({ name }) => [encode({ split_by: name }), `All rows of some values of ${name}`]),
		...times.map(({ name }) => [encode({ split_time: name }), `The latest rows by ${name}`]),
	];
	const getFields = () => JSON.parse(select.value),
		select = createSelect("split", options, encode({ split_by: repeated?.name }), () => onChange(getFields().split_by));
	return { element: options.length > 1 && renderField("Rows set aside for testing", select), getFields };
}
