// Controls with which an owner confirms that a column is in another unit than the card's, and gives the factor where one is needed.

import { createCheckbox, createInput, renderCheckbox, renderField } from "./controls.js";
import { h } from "./dom.js";

/** Create the controls of one question. `read` returns the declaration, or "" until the owner has confirmed it. */
function createQuestion(id, { column, given, wanted, declaration }, onchange) {
	const needsFactor = declaration !== given;
	const suggested = declaration.slice(given.length + 1);
	const confirmation = createCheckbox(`${id}-convert`, false);
	const factor = createInput(`${id}-factor`, { type: "number", step: "any", min: 0, value: suggested === "FACTOR" ? "" : suggested });
	const read = () => {
		if (!confirmation.checked) return "";
		if (!needsFactor) return given;
		return factor.valueAsNumber > 0 ? `${given}*${factor.valueAsNumber}` : "";
	};
	const element = h(
		"div",
		{ class: "stack", onchange },
		renderCheckbox(confirmation, `Convert ${column} from ${given} to ${wanted}`),
		needsFactor && renderField(`To get ${wanted}, multiply by`, factor),
	);
	return { element, read };
}

/** Create the field for a unit that only the table or only the study states. `read` returns "" while the field is empty. */
export function createUnconfirmedUnit(id, { column, given, wanted }, onchange) {
	const input = createInput(id, given ? { type: "number", step: "any", min: 0 } : {});
	let problem = `The study has ${column} in ${wanted}, but your table states no unit.`;
	let label = `Your unit of ${column}, if it is another`;
	if (given) {
		problem = `Your table has ${column} in ${given}, but the study states no unit. Ask the analyst which one it uses.`;
		label = `If the units differ, multiply ${column} by`;
	}
	const read = () => {
		if (!given) return input.value.trim();
		return input.value ? `${given}*${input.valueAsNumber}` : "";
	};
	const element = h("div", { class: "stack", onchange }, h("p", { class: "trouble" }, problem), renderField(label, input));
	return { element, read };
}

/**
 * Create the list of unit questions. `show(questions)` adds the new ones, keeps the others, and returns true if any is new.
 * `read()` returns the answers as mapping entries, and `clear()` removes everything, as after another choice of columns.
 */
export function createUnitQuestions(prefix, onchange, createControl = createQuestion) {
	const element = h("div", { class: "stack" });
	const controls = new Map();
	function show(questions = []) {
		const added = questions.filter(({ column }) => !controls.has(column));
		for (const question of added) {
			const control = createControl(`${prefix}-unit-${controls.size}`, question, onchange);
			controls.set(question.column, control);
			element.append(control.element);
		}
		return added.length > 0;
	}
	function read() {
		const entries = [...controls].map(([column, control]) => [`${column}: unit`, control.read()]);
		return Object.fromEntries(entries.filter(([, declaration]) => declaration));
	}
	function clear() {
		controls.clear();
		element.replaceChildren();
	}
	return { element, show, read, clear };
}

/** Return the message that stands above unanswered unit questions. */
export const describeUnitQuestions = (questions) =>
	`Your table has ${questions.map(({ column, given }) => `${column} in ${given}`).join(" and ")}. Confirm the conversion before you accept.`;
