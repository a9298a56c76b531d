// The choice for each column of a dataset under My data, which holds for all later requests.

import { post } from "./api.js";
import { KEEP_LABEL, renderColumnFields, renderReaders } from "./column-choices.js";
import { createSelect, renderField, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { state } from "./state.js";

const EXPLANATION = "A column is shared only with work that you accept. One that you keep is kept from all later requests, whichever file has it.";

/** Render the choices. `runAction(action, message)` runs a change and shows its error. */
export function renderDatasetColumns(dataset, runAction) {
	const forms = [...state.tasks, ...state.studies].map(({ form }) => form).filter((form) => form && !form.reads);
	const aliases = Object.keys(dataset.map).filter((name) => dataset.columns.includes(dataset.map[name]) && !name.includes(":"));
	const wanted = [...new Set([...forms.flatMap((form) => [...form.targets, ...form.columns]), ...aliases])].filter((name) => !dataset.columns.includes(name));
	const findChoice = (column) => (dataset.withheld.includes(column) ? "keep" : `as ${wanted.find((name) => dataset.map[name] === column) ?? ""}`);

	async function choose(column, choice) {
		const earlier = findChoice(column);
		const findAlias = (each) => wanted.find((name) => each === `as ${name}`);
		const entries = [[findAlias(earlier), ""], [findAlias(choice), column]].filter(([name]) => name);
		if (choice !== "keep" && entries.length) await post("/datasets", { source: dataset.source, map: Object.fromEntries(entries) });
		if ([choice, earlier].includes("keep")) await post("/withheld-columns", { [choice === "keep" ? "add" : "remove"]: [column] });
	}
	const renderChoice = (column) => {
		const options = [["as ", "Share"], ["keep", KEEP_LABEL], ...wanted.map((name) => [`as ${name}`, `Share it as ${name}`])];
		const onchange = () => runAction(() => choose(column, select.value), `The choice for ${column} was saved.`);
		const select = createSelect(`dataset-column-${dataset.columns.indexOf(column)}`, options, findChoice(column), onchange);
		return renderField(column, select);
	};
	const fields = renderColumnFields(dataset.columns, (column) => findChoice(column) === "as ", renderChoice);
	return renderSection("What may be shared", h("p", { class: "soft" }, EXPLANATION), h("div", { class: "stack column-choices" }, fields, renderReaders(dataset.withheld)));
}
