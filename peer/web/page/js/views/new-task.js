// The New task view: the choice of a dataset and a target, followed by the task form.

import { setTarget } from "../api.js";
import { createSelect, renderField } from "../controls.js";
import { renderDefaultDatasetChoice } from "../dataset-choice.js";
import { h } from "../dom.js";
import { isLog, renderForecastForm } from "../forecast-form.js";
import { renderMediaTaskForm } from "../media-task-form.js";
import { refresh, state } from "../state.js";
import { createDefinitions, describeDefinitions } from "../task-definitions.js";
import { renderTaskForm } from "../task-form.js";
import { canBeTarget } from "../task-options.js";

let cached = null; // The definitions outlive re-rendering, until the table or its target changes.

function getDefinitions({ source, target, columns, said }) {
	const key = JSON.stringify([source, target, columns.map(({ name }) => name), said]);
	if (cached?.key !== key) cached = { key, definitions: createDefinitions(target, refresh) };
	return cached.definitions;
}

export default function newTaskView(kind) {
	const title = h("h1", {}, "New task");
	if (kind === "media") return { page: h("div", { class: "new-task" }, renderKinds(kind), title, renderMediaTaskForm()) };
	if (!state.data) {
		const link = h("a", { class: "button", href: "#/data" }, "Choose a file");
		const reason = state.file.reading ? "Your rows are being read." : (state.file.error ?? "This device has no table yet.");
		return { page: h("div", { class: "narrow" }, renderKinds(kind), title, h("p", {}, reason), !state.file.reading && link) };
	}
	const definitions = getDefinitions(state.data);
	const derived = definitions.getProfile();
	const profile = derived ?? state.data;
	const chooseTarget = derived ? definitions.chooseTarget : setTarget;
	const tabs = renderKinds(kind, profile);
	if (isLog(profile) && kind === "forecast") return { page: h("div", { class: "new-task" }, tabs, title, renderForecastForm(profile, renderDefaultDatasetChoice())) };
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const apply = (request) => request.then(refresh, (error) => (errorBox.textContent = error.message));
	const targets = profile.columns.filter((column) => canBeTarget(column) || column.name === profile.target).map(({ name }) => [name, name]);
	const target = createSelect("target", targets, profile.target, () => apply(chooseTarget(target.value)));
	const summary = derived && h("p", { class: "soft", role: "status" }, describeDefinitions(derived));
	const choices = h("div", { class: derived && "stack" }, h("div", { class: "pairs" }, renderDefaultDatasetChoice(), renderField("Column to predict", target)), summary, errorBox);
	const obstacle = h("p", {}, profile.obstacle ?? "No column of this file can be learned.");
	const body = profile.card ? renderTaskForm(profile, choices, definitions, () => (cached = null)) : [choices, obstacle, definitions.element];
	return { page: h("div", { class: "new-task" }, tabs, title, body) };
}

const renderKinds = (kind, profile = state.data) =>
	h(
		"nav",
		{ class: "tabs", "aria-label": "Kind of task" },
		h("a", { href: "#/new", "aria-current": !["forecast", "media"].includes(kind) && "page" }, "Predict a column"),
		profile && isLog(profile) ? h("a", { href: "#/new/forecast", "aria-current": kind === "forecast" && "page" }, "Forecast readings") : null,
		h("a", { href: "#/new/media", "aria-current": kind === "media" && "page" }, "Pictures, sounds or text"),
	);
