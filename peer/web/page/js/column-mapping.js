// Controls that map local units, categories and class labels to those of a task.

import { createSelect } from "./controls.js";
import { h } from "./dom.js";
import { pluralize } from "./format.js";
import { createUnitQuestions, describeUnitQuestions } from "./unit-questions.js";

/** Return true if a preview shows a mismatch that the owner can resolve by mapping. */
export const needsMapping = (result) =>
	result.missing.length > 0 || result.units?.length > 0 || result.unmatched?.some(({ meaning }) => !meaning) || result.absent_targets?.length > 0;

let formCount = 0; // Several requests can be open at once, and their controls need distinct ids.

const toOptions = (texts) => texts.map((text) => [text, text]);

/** Render the controls, followed by the rows as the task would read them. The choices are written to `map`. */
export function renderMapping(result, map, loadPreview, renderPreview) {
	const values = h("div");
	const rows = h("div");
	let latest = 0;
	const units = createUnitQuestions(`task-${++formCount}`, () => {
		for (const key of Object.keys(map)) if (key.endsWith(": unit")) delete map[key];
		Object.assign(map, units.read());
		update();
	});
	const chooseValue = ({ column, value, rows: count, choices, meaning }) => {
		const key = `${column}:${value}`;
		const onchange = () => {
			if (select.value) map[key] = select.value;
			else delete map[key];
			update();
		};
		const options = choices.includes(meaning) ? toOptions(choices) : [["", "none of these"], ...toOptions(choices)];
		const select = createSelect(null, options, map[key] ?? meaning, onchange);
		return h("label", { class: "matched" }, `${column} “${value}” (${pluralize(count, "row")}) is`, select);
	};
	const show = ({ unmatched = [], ...mapped }) => {
		if (unmatched.length && !values.firstChild) values.append(h("p", {}, "The task does not list these values. Does it have another name for them?"), ...unmatched.map(chooseValue));
		result.proposal = mapped.proposal && Object.assign(mapped.proposal, { isWanted: result.proposal?.isWanted ?? true });
		units.show(mapped.units);
		const problem = mapped.units ? describeUnitQuestions(mapped.units) : mapped.error;
		rows.replaceChildren(h("div", {}, problem ? h("p", {}, problem) : renderPreview(mapped)));
	};
	async function update() {
		const request = ++latest;
		const mapped = await loadPreview({ map }).catch((error) => ({ error: error.message }));
		if (request === latest) show(mapped);
	}
	if (!result.missing.length) show(result);
	return [units.element, values, rows];
}
