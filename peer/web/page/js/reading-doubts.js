// Questions about how a study reads the owner's file, such as the century of a two-digit year.

import { createSelect, renderField } from "./controls.js";
import { h } from "./dom.js";

const ANSWERS = [["", "Not answered"], ["if_yes", "Yes"], ["if_no", "No"]];

/**
 * Create the list of questions. `show(doubts)` adds the new ones, keeps the others, and returns true if any is new.
 * `read()` returns the answers as mapping entries, and `clear()` removes everything.
 */
export function createDoubtQuestions(prefix, onchange) {
	const element = h("div", { class: "stack" });
	const questions = new Map();
	function show(doubts = []) {
		const added = doubts.filter(({ statement }) => !questions.has(statement));
		for (const doubt of added) {
			const select = createSelect(`${prefix}-doubt-${questions.size}`, ANSWERS, "", onchange);
			questions.set(doubt.statement, () => doubt[select.value]);
			element.append(h("p", { class: "trouble" }, doubt.statement), renderField(doubt.question, select));
		}
		return added.length > 0;
	}
	function clear() {
		questions.clear();
		element.replaceChildren();
	}
	const read = () => Object.assign({}, ...[...questions.values()].map((readAnswer) => readAnswer()));
	return { element, show, read, clear };
}
