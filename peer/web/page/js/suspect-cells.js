// The controls with which an owner confirms the columns of the suspect cells that a task's warning names.

import { actionButton } from "./action-button.js";
import { accept } from "./api.js";
import { h } from "./dom.js";
import { findMappingOf } from "./state.js";

export function renderSuspectCells(task) {
	const renderButton = ({ column }) =>
		actionButton(
			`Such values of ${column} are right`,
			`All values of ${column} are used as they are, future ones too.`,
			() => accept(task.id, { map: { ...findMappingOf(task.id), [`${column}: outliers`]: "keep" } }),
			{ class: "button plain" },
		);
	return h("div", { class: "trouble" }, h("div", { class: "acts" }, task.suspect_cells.map(renderButton)));
}
