// Labelled form controls and page sections.

import { h } from "./dom.js";

const FRACTIONAL_FIELDS = ["alpha", "gamma", "learning_rate", "column_fraction", "low", "high"]; // All other numeric fields are counts.

export const renderSection = (title, ...parts) => h("section", {}, h("h2", {}, title), h("div", { class: "stack" }, ...parts));

export const renderField = (label, control) => h("div", { class: "control" }, h("label", { for: control.id }, label), control);

/** Render a section that is collapsed until the user opens it. */
export const renderFold = (title, ...parts) => h("details", { class: "fold" }, h("summary", {}, title), h("div", { class: "stack" }, ...parts));

export const isPhoneWidth = () => matchMedia("(max-width: 47.99rem)").matches;

const openFolds = new Set(); // The keys of the folds that stay open when a view is redrawn.

/** Render a fold that stays open when its view is redrawn. `key` identifies it. */
export function renderLastingFold(key, title, ...parts) {
	const fold = renderFold(title, ...parts);
	fold.classList.add("lasting");
	fold.open = openFolds.has(key);
	fold.firstChild.addEventListener("click", () => openFolds.delete(key) || openFolds.add(key));
	return fold;
}

/** Render parts as they are, or in a fold at the width of a phone. */
export const renderFoldOnPhone = (key, title, ...parts) => (isPhoneWidth() ? renderLastingFold(key, title, ...parts) : h("div", { class: "unfolded" }, ...parts));

function describeValidValues({ type, min, max, step }) {
	if (type === "date") return min ? "a date that has not passed" : "a complete date";
	if (type === "time") return "a complete time of day";
	const noun = step === "any" ? "a number" : "a whole number";
	if (min && max) return `${noun} from ${min} to ${max}`;
	return min ? `${noun} of at least ${min}` : noun;
}

/** Throw an error that names the first invalid field by its label. The daemon knows only the names in its API. */
export function checkFields(...inputs) {
	for (const input of inputs.filter((each) => each.isConnected && !each.disabled)) {
		const label = input.labels[0].textContent.replace(/ \([^)]*\)$/, "");
		if (input.required && !input.value.trim() && !input.validity.badInput) throw new Error(`Fill in “${label}”.`);
		if (!input.validity.valid) throw new Error(`“${label}” must be ${describeValidValues(input)}.`);
	}
}

/** Return the value of a date field for the day that contains a Unix time. */
export const toDateValue = (seconds = Date.now() / 1000) => new Date(seconds * 1000).toLocaleDateString("sv");

export const renderParagraphs = (texts, className) => texts.map((text) => h("p", { class: className }, text));

export const createInput = (id, props) => h("input", { id, autocomplete: "off", spellcheck: "false", ...props });

export const createCheckbox = (id, checked) => h("input", { id, type: "checkbox", checked });

export const renderCheckbox = (input, label) => h("label", { class: "option" }, input, h("span", {}, label));

/** Create a numeric field for each entry of `labels`. `read(names)` shows only the named fields and returns those that are filled in. */
export function createNumberFields(prefix, labels, values = {}) {
	const getStep = (name) => (FRACTIONAL_FIELDS.includes(name) ? "any" : 1),
		inputs = Object.keys(labels).map((name) => h("input", { id: `${prefix}-${name}`, name, type: "number", step: getStep(name), value: values[name] }));
	function read(names = Object.keys(labels)) {
		for (const input of inputs) input.parentElement.hidden = !names.includes(input.name);
		const invalid = inputs.find((input) => names.includes(input.name) && !input.validity.valid);
		if (invalid) throw new Error(`${labels[invalid.name]} must be a ${invalid.step === "1" ? "whole " : ""}number.`);
		return Object.fromEntries(inputs.filter(({ name, value }) => value && names.includes(name)).map(({ name, value }) => [name, +value]));
	}
	return { element: h("div", { class: "pairs" }, inputs.map((input) => renderField(labels[input.name], input))), read };
}

export const splitLines = (text) => text.split("\n").map((line) => line.trim()).filter(Boolean);

/** Convert the value of a date field to the Unix time at which that day ends locally, or to null if it is empty. */
export function readEndOfDay(text) {
	const [year, month, day] = text.split("-").map(Number);
	return year ? new Date(year, month - 1, day + 1) / 1000 : null;
}

/** Create a drop-down list from [value, text] pairs. */
export const createSelect = (id, options, selected, onchange) =>
	h(
		"select",
		{ id, onchange },
		options.map(([value, text]) => h("option", { value, selected: value === selected }, text)),
	);

/** The models that a device can serve, as options of a drop-down list. */
export const VARIANTS = [
	["auto", "Adapted to this device (auto, recommended)"],
	["best", "The best of the three below"],
	["shared", "The shared model"],
	["personalized", "The shared model, personalized"],
	["local", "A model of its own rows only"],
];

/** The same for new work. Only a variant that the owner names is also exported and published, so the default names none. */
export const DEFAULT_AND_VARIANTS = [["", "The default"], ...VARIANTS];

/** The update policies, each labelled with the totals that it shows the others. None of them hides a rare row. */
export const UPDATE_POLICIES = [
	["batched", "Only totals over several devices"],
	["per-site", "Each device’s own totals"],
	["immediate", "Every change to a device’s rows"],
];
export const UPDATE_POLICY_LABEL = "What the others may work out";

/** Create a box that is redrawn only when its key changes, so that updates do not disturb a form inside it. */
export function createSlot() {
	const box = h("div");
	let shown;
	box.show = (key, render) => {
		if (shown !== JSON.stringify(key)) box.replaceChildren(...[render()].flat().filter(Boolean));
		shown = JSON.stringify(key);
	};
	return box;
}
