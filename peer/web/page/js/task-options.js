// The advanced options of the task form. These controls only collect input; the daemon validates it and derives the task definition.

import { createCheckbox, createNumberFields, createSelect, readEndOfDay, renderCheckbox, renderField, renderFold, splitLines } from "./controls.js";
import { h } from "./dom.js";

const MAX_CLASSES = 256;

const SETTING_LABELS = {
	size: "Size (rounds or random features)",
	depth: "Maximum depth",
	min_leaf: "Minimum rows per leaf",
	bins: "Bins per column (automatic if empty)",
	learning_rate: "Learning rate",
	column_fraction: "Fraction of columns per level",
	patience: "Rounds without gain before stopping",
	gamma: "Kernel coefficient",
	seed: "Random seed",
};

const CLUSTER_MODES = [
	["", "One model for all devices"],
	["auto", "Find clusters if they help"],
	["count", "Find a fixed number of clusters"],
	["names", "Each owner chooses a named cluster"],
];

export const canBeTarget = (column) =>
	column.kind === "number" || (column.distinct > 1 && column.distinct <= MAX_CLASSES && !["date", "identifier"].includes(column.holds));

/** Create the hyperparameter fields. `read(family)` shows those of a model family and returns their part of the task definition. */
export function createModelSettings() {
	const numbers = createNumberFields("setting", { ...SETTING_LABELS, alpha: "Regularization strength" }),
		balanced = createCheckbox("balance-classes"),
		balancedField = renderCheckbox(balanced, "Give every class the same weight in training");
	function read(family) {
		const names = family?.settings ?? [],
			{ alpha, ...settings } = numbers.read([...names, "alpha"]);
		balancedField.hidden = !names.includes("class_weight");
		if (balanced.checked && !balancedField.hidden) settings.class_weight = "balanced";
		return { alpha, settings: Object.keys(settings).length ? settings : undefined };
	}
	return { element: renderFold("Model settings", h("p", { class: "soft" }, "An empty field keeps the default."), numbers.element, balancedField), read };
}

/** Create the controls for clusters, further targets and optional columns. `read` returns their fields for POST /tasks/plan. */
export function createSiteOptions({ columns, target }) {
	const mode = createSelect("cluster-mode", CLUSTER_MODES),
		count = h("input", { id: "cluster-count", type: "number", min: 2, value: 2 }),
		names = h("input", { id: "cluster-names", placeholder: "north, south", autocomplete: "off" }),
		fields = { count: renderField("Number of clusters", count), names: renderField("Cluster names, separated by commas", names) },
		targets = columns.filter((c) => c.name !== target && !c.is_derived && canBeTarget(c)).map((c) => h("input", { type: "checkbox", value: c.name })),
		optional = createCheckbox("optional-columns");
	function read() {
		for (const [name, field] of Object.entries(fields)) field.hidden = name !== mode.value;
		if (mode.value === "names" && !names.value.includes(",")) throw new Error("Enter two or more cluster names, separated by commas.");
		return {
			clusters: { auto: "auto", count: count.value, names: names.value }[mode.value],
			extra_targets: targets.filter((box) => box.checked).map((box) => box.value),
			optional_columns: optional.checked,
		};
	}
	const element = renderFold(
		"Sites with different data",
		renderField("Clusters (groups of similar devices that share a model)", mode),
		Object.values(fields),
		h("fieldset", { class: "ticks" }, h("legend", {}, "Also predict"), targets.map((box) => h("label", { class: "tick" }, box, box.value))),
		renderCheckbox(optional, "Let devices take part without some of the columns"),
	);
	return { element, read };
}

/** Create the differential privacy controls. `read(columns)` returns the `noise` of POST /tasks/plan, and `check` requires its confirmation. */
export function createNoiseOptions({ columns, target }) {
	const enabled = createCheckbox("use-noise"),
		confirmed = createCheckbox("confirm-public"),
		epsilon = h("input", { id: "epsilon", type: "number", step: "any", value: 3 }),
		categories = columns.filter((c) => c.is_other).map((c) => [c.source, c.texts]),
		lists = [[target.name, target.classes], ...categories].filter(([, values]) => values.length).map(createValueList),
		ranges = [...columns.filter((c) => !c.source), ...(target.classes.length ? [] : [target])].map(createRange);
	const details = h(
		"div",
		{ class: "stack", hidden: true },
		renderField("Epsilon (smaller is more private and less accurate)", epsilon),
		lists.length > 0 && h("p", {}, "These lists come from your file and are published without noise. Enter all possible values, one per line."),
		h("div", { class: "pairs" }, lists.map((list) => list.element)),
		lists.length > 0 && renderCheckbox(confirmed, "These values are public knowledge."),
		ranges.length > 0 && renderFold("Known ranges (optional, they reduce the noise)", ranges.map((range) => range.element)),
	);
	function read(used) {
		details.hidden = !enabled.checked;
		if (!enabled.checked) return undefined;
		if (!epsilon.value) throw new Error("Enter an epsilon, such as 3.");
		for (const { name, element } of [...lists, ...ranges]) element.hidden = name !== target.name && !used.includes(name);
		const collect = (fields) => Object.fromEntries(fields.filter((f) => !f.element.hidden && f.read()).map((f) => [f.name, f.read()])),
			{ [target.name]: classes, ...declared } = collect(lists);
		return { epsilon: epsilon.valueAsNumber, classes, categories: declared, ranges: collect(ranges) };
	}
	function check() {
		if (enabled.checked && lists.some((list) => !list.element.hidden) && !confirmed.checked)
			throw new Error("Under “Differential privacy”, confirm that the listed values are public knowledge.");
	}
	const toggle = renderCheckbox(enabled, "Add noise that limits what the model reveals about any one row");
	return { element: renderFold("Differential privacy", toggle, details), read, check };
}

function createValueList([name, values], index) {
	const input = h("textarea", { id: `values-${index}`, rows: 3, value: values.filter(Boolean).join("\n") });
	return { name, element: renderField(`Values of ${name}`, input), read: () => splitLines(input.value) };
}

function createRange({ name }, index) {
	const bounds = createNumberFields(`range-${index}`, { low: `Lowest ${name}`, high: `Highest ${name}` });
	function read() {
		const values = Object.values(bounds.read());
		if (values.length === 1) throw new Error(`Enter both ends of the range of ${name}, or neither.`);
		return values.length > 0 && values;
	}
	return { name, element: bounds.element, read };
}

/** Create the fields for the minimum rows, minimum version and last day. `read` returns their part of the task definition. */
export function createRequirements(ownVersion) {
	const rows = createNumberFields("require", { min_rows: "Minimum rows on a device" }),
		version = h("input", { id: "min-version", autocomplete: "off" }),
		ends = h("input", { id: "ends", type: "date" });
	rows.element.append(renderField("Last day", ends));
	return {
		element: renderFold("Requirements", rows.element, renderField(`Minimum version of Chinwag (this device has ${ownVersion})`, version)),
		read: () => ({ thresholds: rows.read(), min_version: version.value.trim() || undefined, ends: readEndOfDay(ends.value) }),
	};
}
