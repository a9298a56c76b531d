// The owner's ticks that share a withheld column with one task or study. No mapping does that.

import { ABSENT } from "./column-mapping.js";
import { h } from "./dom.js";
import { refresh } from "./state.js";

const ticked = new Map(); // The names of the shared columns, by request.

/** Return the `share` field of a request's acceptance. */
export const getShared = (id) => ticked.get(id) ?? [];

/** Return a mapping under which a form lists none of these columns. */
export const omitColumns = (map, names = []) => ({ ...map, ...Object.fromEntries(names.map((name) => [name, ABSENT])) });

/** Return the columns of a request that would read a withheld column of a dataset, unless they are ticked. */
export function listWithheld(id, names, dataset) {
	const withheld = (dataset?.withheld ?? []).map((name) => name.toLowerCase());
	const getLocalName = (name) => (dataset?.columns.includes(name) ? name : (dataset?.map[name] ?? name));
	return names.filter((name) => withheld.includes(getLocalName(name).toLowerCase()) && !getShared(id).includes(name));
}

/** Render a checkbox for each column that the request asks for and that this device withholds. */
export function renderShareChoices(id, withheld = []) {
	const toggle = (name) => (event) => {
		const others = getShared(id).filter((each) => each !== name);
		ticked.set(id, event.target.checked ? [...others, name] : others);
		refresh();
	};
	const names = [...new Set([...withheld, ...getShared(id)])].sort();
	const renderChoice = (name) =>
		h("label", { class: "option" }, h("input", { type: "checkbox", checked: getShared(id).includes(name), onchange: toggle(name) }), `Share ${name} with this request only. You withhold it otherwise.`);
	return names.map(renderChoice);
}
