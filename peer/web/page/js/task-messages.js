// A task's warnings, and its doubts about data with the controls that answer them.

import { actionButton } from "./action-button.js";
import { accept, post } from "./api.js";
import { h } from "./dom.js";
import { renderVersionNotice } from "./model-history.js";
import { findMappingOf } from "./state.js";
import { toSentence } from "./task-progress.js";

const SCORE_DROP =
	"The model has become less accurate on this device’s rows. Some device’s new rows may be wrong or different, or a device with similar rows has left.";

const renderButton = (label, done, action) => actionButton(label, done, action, { class: "button plain" });

function renderDoubts(task, kind, messages) {
	const confirm = ({ column }) =>
		renderButton(`Such values of ${column} are right`, `All values of ${column} are used as they are, future ones too.`, () =>
			accept(task.id, { map: { ...findMappingOf(task.id), [`${column}: outliers`]: "keep" } }),
		);
	const dismiss = () => post(`/tasks/${task.id}/dismiss`, { kind });
	return h(
		"div",
		{ class: "advice" },
		messages.map(({ text }) => h("p", {}, kind === "score" ? SCORE_DROP : text)),
		h("div", { class: "acts" }, kind === "cell" && task.suspect_cells.map(confirm), renderButton("Dismiss", "Hidden until its cause changes.", dismiss)),
	);
}

/** Render the faults first. Only they are highlighted, because a doubt may be false. */
export function renderMessages(task) {
	const messages = task.messages ?? [];
	const faults = messages.filter(({ field, doubt }) => field === "warning" && !doubt);
	const kinds = new Set(messages.map(({ doubt }) => doubt?.kind).filter(Boolean));
	return [
		faults.map(({ text }) => h("p", { class: "trouble" }, toSentence(text))),
		renderVersionNotice(task, true),
		[...kinds].map((kind) => renderDoubts(task, kind, messages.filter(({ doubt }) => doubt?.kind === kind))),
	];
}

export const renderDismissed = (task) =>
	task.dismissed && h("div", {}, renderButton("Show dismissed doubts", "They are shown again.", () => post(`/tasks/${task.id}/dismiss`, { undo: true })));
