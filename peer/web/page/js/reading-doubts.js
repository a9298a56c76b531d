// Questions about how a task or study reads the owner's file, such as the century of a two-digit year.

import { post } from "./api.js";
import { createInput, createSelect, renderField } from "./controls.js";
import { h } from "./dom.js";

const ANSWERS = [["", "Not answered"], ["if_yes", "Yes"], ["if_no", "No"]];

function getLikelyAnswer({ likely }) {
	if (likely == null) return "";
	return likely ? "if_yes" : "if_no";
}

/** Render a question about a whole table. Its dataset stores the answer, so all of its work follows. */
export function renderTableAnswers(id, doubt, onsaved) {
	const select = createSelect(id, ANSWERS.slice(1), getLikelyAnswer(doubt));
	const outcome = h("p", { role: "status" });
	async function onclick() {
		const options = Object.entries(doubt[select.value]).map(([name, value]) => `#${name}=${encodeURIComponent(value)}`);
		try {
			await post("/datasets", { source: doubt.source + options.join("") });
			outcome.textContent = "The answer was saved for this dataset.";
			await onsaved?.();
		} catch (error) {
			outcome.textContent = error.details?.plain ?? error.message;
		}
	}
	const button = h("button", { type: "button", class: "button plain", id: `${id}-save`, onclick }, "Save the answer");
	return h("div", { class: "stack" }, renderField(doubt.question, select), h("div", {}, button), outcome);
}

/** Create the field for a column that may be in another unit. The answer no needs the name of that unit, and a factor. */
function createUnitField(id, doubt, key, onchange) {
	const unit = createInput(`${id}-unit`, { placeholder: "kPa" });
	const factor = createInput(`${id}-factor`, { type: "number", step: "any", min: 0 });
	const conversion = h("div", { class: "stack", hidden: true, onchange }, renderField("Your unit", unit), renderField("To get the others’ unit, multiply by", factor));
	const select = createSelect(id, ANSWERS, "", () => {
		conversion.hidden = select.value !== "if_no";
		onchange?.();
	});
	const read = () => {
		if (select.value !== "if_no") return doubt[select.value];
		return unit.value.trim() && factor.valueAsNumber > 0 ? { [key]: `${unit.value.trim()}*${factor.valueAsNumber}` } : {};
	};
	return { field: h("div", { class: "stack" }, renderField(doubt.question, select), conversion), read };
}

/** Create the field that answers a doubt, and a function that returns its answer as mapping entries. */
function createAnswerField(id, doubt, onchange) {
	if (doubt.source) return { field: renderTableAnswers(id, doubt, onchange), read: () => ({}) };
	const unitKey = Object.keys(doubt.if_no).find((key) => key.endsWith(": unit") && doubt.if_no[key].endsWith("*FACTOR"));
	if (unitKey) return createUnitField(id, doubt, unitKey, onchange);
	if (!doubt.year) {
		const select = createSelect(id, ANSWERS, getLikelyAnswer(doubt), onchange);
		return { field: renderField(doubt.question, select), read: () => doubt[select.value] };
	}
	// The daemon checks the year, so a mistyped one is refused instead of ignored.
	const input = createInput(id, { inputmode: "numeric", onchange });
	const read = () => (input.value.trim() ? { [doubt.year.key]: input.value.trim() } : {});
	return { field: renderField(doubt.year.question, input), read };
}

/**
 * Create the list of questions. `show(doubts)` adds the new ones, keeps the others, and returns true if any is new.
 * `read()` returns the answers as mapping entries, and `clear()` removes everything.
 */
export function createDoubtQuestions(prefix, onchange) {
	// A form discards its reviewed terms at any input, but an answer is no change of the terms.
	const element = h("div", { class: "stack", oninput: (event) => event.stopPropagation() });
	const questions = new Map();
	function show(doubts = []) {
		const added = doubts.filter(({ statement }) => !questions.has(statement));
		for (const doubt of added) {
			const answer = createAnswerField(`${prefix}-doubt-${questions.size}`, doubt, onchange);
			questions.set(doubt.statement, answer.read);
			element.append(h("p", { class: "trouble" }, doubt.statement), answer.field);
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
