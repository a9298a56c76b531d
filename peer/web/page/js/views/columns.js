// The view in which an owner maps the columns of a running task again, after the file has changed.

import { actionButton } from "../action-button.js";
import { accept, preview } from "../api.js";
import { needsMapping, renderMapping } from "../column-mapping.js";
import { h } from "../dom.js";
import { state } from "../state.js";
import { renderPreview } from "../task-offer.js";
import { renderAction } from "../waits.js";

/** Render the controls, or the task's advice if none of them can repair the file. */
async function renderForm(card) {
	const result = await preview(card.id);
	if (!needsMapping(result)) {
		if (!result.error) return h("p", {}, "The columns of the file match the task.");
		return [h("p", {}, result.error), result.next && renderAction({ command: result.next })];
	}
	const map = {};
	const save = async () => {
		const unanswered = result.missing.find((name) => !map[name]);
		if (unanswered) throw new Error(`Choose the column that holds ${unanswered}.`);
		await accept(card.id, { map });
		location.hash = "#/";
	};
	const loadPreview = () => preview(card.id, { map });
	return [renderMapping(result, map, loadPreview, renderPreview, card.target), actionButton("Use these columns", "The file is read again.", save)];
}

export default function columnsView(id) {
	const card = state.tasks.find((each) => each.id === id && each.decision === "accepted");
	const form = h("div", {}, h("p", { role: "status" }, card ? "Looking at your rows …" : "This device does not take part in that task."));
	const show = (content) => form.replaceChildren(h("div", { class: "stack" }, content));
	if (card) renderForm(card).then(show, (error) => show(h("p", { class: "trouble", role: "alert" }, error.message)));
	const page = h("div", { class: "narrow" }, h("h1", {}, `Match the columns of ${card?.name ?? "a task"}`), form, h("p", {}, h("a", { href: "#/" }, "Back to Home")));
	return { page, update: () => {} }; // A change of the daemon's state must not discard the owner's choices.
}
