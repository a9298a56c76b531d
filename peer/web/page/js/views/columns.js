// The view in which an owner maps the columns of a running task again, after the file has changed.

import { actionButton } from "../action-button.js";
import { accept, preview } from "../api.js";
import { getColumnChoices } from "../column-choices.js";
import { needsMapping, renderMapping } from "../column-mapping.js";
import { h } from "../dom.js";
import { findDatasetOf, findMappingOf, state } from "../state.js";
import { renderPreview } from "../task-offer.js";
import { renderAction } from "../waits.js";

/** Render the controls, or the task's advice if none of them can repair the file. */
async function renderForm(card, reload) {
	const choices = getColumnChoices(`repair ${card.id}`, card.form, findDatasetOf(card.id));
	const loadPreview = ({ map } = {}) => preview(card.id, { ...choices.read(), map: { ...choices.read().map, ...map } });
	const result = await loadPreview();
	if (choices.suggest(result)) return renderForm(card, reload);
	if (result.error && !needsMapping(result) && !choices.chosen.size) return [h("p", {}, result.error), result.next && renderAction({ command: result.next })];
	// The mapping in use may name a column that the file has lost.
	const inUse = Object.entries(findMappingOf(card.id)).filter(([name]) => !result.missing.includes(name));
	const known = { ...result, map: { ...Object.fromEntries(inUse), ...result.map }, withheld: result.withheld ?? [] };
	const values = {};
	const save = async () => {
		choices.check(result.missing, known);
		await accept(card.id, { ...choices.read(), map: { ...choices.read().map, ...values } });
		choices.forget();
		location.hash = "#/";
	};
	return [choices.render(known, reload), renderMapping(result, values, loadPreview, renderPreview), actionButton("Use these columns", "The file is read again.", save)];
}

export default function columnsView(id) {
	const card = state.tasks.find((each) => each.id === id && each.decision === "accepted");
	const form = h("div", {}, h("p", { role: "status" }, "This device does not take part in that task."));
	const show = (content) => form.replaceChildren(h("div", { class: "stack" }, content));
	const load = () => {
		show(h("p", { role: "status" }, "Looking at your rows …"));
		renderForm(card, load).then(show, (error) => show(h("p", { class: "trouble", role: "alert" }, error.message)));
	};
	if (card) load();
	const page = h("div", { class: "narrow" }, h("h1", {}, `Match the columns of ${card?.name ?? "a task"}`), form, h("p", {}, h("a", { href: "#/" }, "Back to Home")));
	return { page, update: () => {} }; // A change of the daemon's state must not discard the owner's choices.
}
