// The terms of a study, as its invitation, its proposal and its page show them.

import { get } from "./api.js";
import { h } from "./dom.js";
import { nameOwnColumns, renderShortForm } from "./request-card.js";
import { state } from "./state.js";

const MAX_LISTED_LEVELS = 8;

function describeValues({ levels, low, high }) {
	if (levels.length > 0 && levels.length <= MAX_LISTED_LEVELS) return levels.join(", ");
	return low === null ? "" : `${low} to ${high}`;
}

function describeColumn(column) {
	const details = [!column.name.includes(`(${column.unit})`) && column.unit, describeValues(column)].filter(Boolean).join(": ");
	return details ? `${column.name} (${details})` : column.name;
}

export const describeColumns = (columns) => `Columns: ${columns.map(describeColumn).join(", ")}.`;

/** Render a study's short form. `map` gives the local names of its columns. */
export function renderTerms(study, dataset, map) {
	return renderShortForm(nameOwnColumns(study.form, map), dataset, h("p", {}, describeColumns(study.columns)));
}

/** Render the analysis plan that the analyst has attached to a study. Its text is fetched when it is opened. */
export function renderPlan(study, path) {
	if (!study.has_plan) return null;
	const text = h("pre", { class: "small" });
	const ontoggle = async ({ target }) => {
		if (target.open) text.textContent = await get(`${path}/plan`).then((plans) => plans.attached, (error) => error.message);
	};
	return h(
		"details",
		{ ontoggle },
		h("summary", {}, "The analyst’s plan"),
		h("p", { class: "soft" }, "The analyst may also ask other questions."),
		h("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": "The analyst’s plan" }, text),
	);
}

/** Return the corrections from the My data page that concern these columns. */
export function getCellOverrides(columns) {
	const isRelevant = ([key]) => columns.some(({ name }) => key.startsWith(`${name}:`));
	return Object.fromEntries(Object.entries(state.data.said.map).filter(isRelevant));
}
