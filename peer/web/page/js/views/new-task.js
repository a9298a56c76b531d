// The New task view: the choice of a dataset and a target, followed by the task form.

import { setTarget } from "../api.js";
import { createSelect, renderField } from "../controls.js";
import { renderDefaultDatasetChoice } from "../dataset-choice.js";
import { h } from "../dom.js";
import { refresh, state } from "../state.js";
import { renderTaskForm } from "../task-form.js";
import { canBeTarget } from "../task-options.js";

export default function newTaskView() {
	const profile = state.data;
	const title = h("h1", {}, "New task");
	if (!profile) {
		const link = h("a", { class: "button", href: "#/data" }, "Choose a file");
		return { page: h("div", { class: "narrow" }, title, h("p", {}, "A task learns from a table, and this device has none yet."), link) };
	}
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const apply = (request) => request.then(refresh, (error) => (errorBox.textContent = error.message));
	const targets = profile.columns.filter((column) => canBeTarget(column) || column.name === profile.target).map(({ name }) => [name, name]);
	const target = createSelect("target", targets, profile.target, () => apply(setTarget(target.value)));
	const choices = h("div", {}, h("div", { class: "pairs" }, renderDefaultDatasetChoice(), renderField("Column to predict", target)), errorBox);
	const body = profile.card ? renderTaskForm(profile, choices) : [choices, h("p", {}, profile.obstacle ?? "No column of this file can be learned.")];
	return { page: h("div", { class: "new-task" }, title, body) };
}
