// The form that says where a file's table is and how to reshape it, like the options --sheet, --header, --pivot and --carry.

import { actionButton } from "./action-button.js";
import { renderField } from "./controls.js";
import { h } from "./dom.js";
import { setsOption } from "./waits.js";

const LABELS = {
	sheet: "Name of the sheet or table that holds your rows",
	header: "Header: its line number, the column names separated by commas, or “none”",
	pivot: "Pivot a long table: its quantity, time and value columns, separated by commas",
	carry: "Copy baseline values to later rows: the identifier column",
	encoding: "Encoding, if letters look wrong, such as cp1252",
};

let lastInputId = 0; // The current file and a new upload may each have a form.

export const LAYOUT_OPTIONS = Object.keys(LABELS);

/** Render fields for the options in `names`. `apply` receives the `current` layout with the entered values. */
export function renderLayoutForm(names, current, apply) {
	const inputs = names.map((name) => h("input", { id: `layout-${++lastInputId}`, name, value: current[name], autocomplete: "off" })),
		submit = () => apply({ ...current, ...Object.fromEntries(inputs.map((input) => [input.name, input.value.trim()])) }),
		hideCommand = () => "";
	return h(
		"form",
		{ class: "stack", onsubmit: (event) => event.preventDefault() },
		inputs.map((input) => renderField(LABELS[input.name], input)),
		actionButton("Read the file again", "The file was read.", submit, { type: "submit", class: "button plain" }, hideCommand),
	);
}

/** Create an upload that asks for a sheet or layout if `send(file, options)` cannot read the file as it is. The question appears in `element`. */
export function createUpload(send) {
	const element = h("div", { class: "stack" });
	async function upload(file, layout = {}, query = {}) {
		try {
			await send(file, { ...layout, ...query });
			element.replaceChildren();
		} catch (error) {
			const names = [...new Set([...LAYOUT_OPTIONS.filter((name) => setsOption(error.action, name)), ...Object.keys(layout)])];
			element.replaceChildren();
			if (!names.length) throw error;
			const form = renderLayoutForm(names, layout, (changed) => upload(file, changed));
			element.append(h("p", { class: "trouble", role: "alert" }, error.message), form);
			form.elements[0].focus();
		}
	}
	return { element, upload };
}
