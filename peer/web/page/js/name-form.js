// The form that renames this device.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { checkFields } from "./controls.js";
import { h } from "./dom.js";
import { state } from "./state.js";

export function renderNameForm() {
	const name = h("input", { id: "own-name", value: state.status.name, maxlength: 64, autocomplete: "off", required: true });
	const save = () => {
		checkFields(name);
		return post("/name", { name: name.value.trim() });
	};
	return h(
		"form",
		{ class: "origin", novalidate: true, onsubmit: (event) => event.preventDefault() },
		h("label", { for: name.id }, "What should the others call this device?"),
		h("div", { class: "acts" }, name, actionButton("Save the name", "The name was saved.", save, { type: "submit", class: "button plain" })),
	);
}
