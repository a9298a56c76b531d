// Controls that map local columns, categories and class labels to those of a task.

import { createSelect } from "./controls.js";
import { h } from "./dom.js";
import { pluralize } from "./format.js";
import { createUnitQuestions, describeUnitQuestions } from "./unit-questions.js";

export const ABSENT = "NA"; // The daemon reads a column with this mapping as missing in every row.

const ABSENCE_COST =
	"A column that is not in your table is missing in all your rows, which can make the shared model worse for every device. " +
	"If the rows were already shared in batched updates, the change may also need a permanent waiver from every owner.";

/** Return true if a preview shows a mismatch that the owner can resolve by mapping. */
export const needsMapping = (result) =>
	result.missing.length > 0 || result.units?.length > 0 || result.unmatched?.some(({ meaning }) => !meaning) || result.absent_targets?.length > 0;

let formCount = 0; // Several requests can be open at once, and their controls need distinct ids.

const toOptions = (texts) => texts.map((text) => [text, text]);

/**
 * Render the controls, followed by the rows as the task would read them. The choices are written to `map`.
 * `saved` holds the entries that the dataset has kept from earlier requests.
 */
export function renderMapping(result, map, loadPreview, renderPreview, target, saved = {}) {
	const { missing, suggested, absent_targets: absentTargets = [] } = result,
		values = h("div"),
		rows = h("div");
	let latest = 0;
	const units = createUnitQuestions(`task-${++formCount}`, () => {
		for (const key of Object.keys(map)) if (key.endsWith(": unit")) delete map[key];
		Object.assign(map, units.read());
		update(false);
	});
	const choose = (key, label, fallback, options, known = saved[key]) => {
		const onchange = ({ target: { value } }) => {
			if (value) map[key] = value;
			else delete map[key];
			const isColumn = [...missing, ...absentTargets].includes(key);
			if (isColumn) {
				for (const unitKey of Object.keys(units.read())) delete map[unitKey];
				units.clear();
			}
			update(isColumn);
		};
		const isSaved = options.some(([value]) => value === known);
		const select = createSelect(null, isSaved ? options : [["", fallback], ...options], map[key] ?? known, onchange);
		return h("label", { class: "matched" }, label, select);
	};
	const chooseValue = ({ column, value, rows: count, choices, meaning }) =>
		choose(`${column}:${value}`, `${column} “${value}” (${pluralize(count, "row")}) is`, "none of these", toOptions(choices), meaning);
	const show = ({ unmatched = [], ...mapped }, hasNewColumns) => {
		if (hasNewColumns) values.replaceChildren(...unmatched.map(chooseValue));
		if (hasNewColumns && unmatched.length) values.prepend(h("p", {}, "The task does not list these values. Does it have another name for them?"));
		// The controls replace the commands that the notes suggest.
		const notes = mapped.notes;
		result.proposal = mapped.proposal && Object.assign(mapped.proposal, { isWanted: result.proposal?.isWanted ?? true });
		units.show(mapped.units);
		const problem = mapped.units ? describeUnitQuestions(mapped.units) : mapped.error;
		rows.replaceChildren(h("div", {}, problem ? h("p", {}, problem) : renderPreview({ ...mapped, notes })));
	};
	async function update(hasNewColumns) {
		const request = ++latest;
		if (!missing.every((name) => map[name])) return rows.replaceChildren();
		const mapped = await loadPreview({ map }).catch((error) => ({ error: error.message }));
		if (request === latest) show(mapped, hasNewColumns);
	}
	for (const name of missing) if (suggested[name]) map[name] = suggested[name];
	if (missing.length) update(true);
	else show(result, true);
	return [
		missing.length > 0 && h("p", {}, `Your table has no ${missing.join(" or ")}. If you use a different name, choose it below:`),
		missing.map((name) => choose(name, `${name} is`, "Choose one", [...toOptions(result.columns), ...(name === target ? [] : [[ABSENT, "not in my table"]])])),
		missing.some((name) => name !== target) && h("p", { class: "soft" }, ABSENCE_COST),
		absentTargets.length > 0 && h("p", {}, "This device also gets a model for targets that it has no labels for, if enough others have them."),
		absentTargets.map((name) => choose(name, `${name} is`, "not in my table", toOptions(result.columns))),
		units.element,
		values,
		rows,
	];
}
