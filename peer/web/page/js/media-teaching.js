// Teaching a classifier of pictures, sounds or text: naming the examples under an answer, and the list of taught examples.

import { buildUrl, get, post } from "./api.js";
import { createInput, createSelect, renderField, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { pluralize } from "./format.js";
import { ask, choose, NOUNS, renderProgress, renderStoredExample } from "./media-files.js";
import { sharesAtOnce } from "./share-now.js";
import { teachBatch } from "./teaching-batch.js";

const NEW_CLASS = ""; // No class has an empty name.
const PAGE_SIZE = 12;

/**
 * Call `send(label, propose)`, and again once the owner has agreed to disclose a new class or has chosen an existing one instead.
 * `recognized` is the class that the model gives to the examples, if any. Return the task's label, or null.
 */
export async function settleLabel(label, send, box, recognized) {
	const first = await send(label, false);
	if (!first.question) return first.label;
	const suggestions = [...new Set([...first.similar, recognized].filter(Boolean))];
	const guess = suggestions.length ? `Did you mean ${suggestions.map((each) => `“${each}”`).join(" or ")}? ` : "";
	const reason = recognized ? `The model already recognizes this as “${recognized}”. ` : "";
	const answers = [...suggestions.map((each) => [`Use “${each}”`, each]), ["Add the class", label]];
	const chosen = await choose(box, guess + reason + first.question, answers);
	return chosen === null ? null : (await send(chosen, chosen === label)).label;
}

/** Create a list of the classes, with a field for the name of a new one. `read` throws if that is empty. */
export function createClassChoice(id, title, classes, selected = NEW_CLASS) {
	const name = createInput(`${id}-name`, { maxlength: 60, autocapitalize: "none" });
	const nameField = renderField("Name of the new class", name);
	const showName = () => (nameField.hidden = select.value !== NEW_CLASS);
	const select = createSelect(id, [[NEW_CLASS, "A new class …"], ...classes.map((label) => [label, label])], selected, showName);
	showName();
	const read = () => {
		if (!select.value && !name.value.trim()) throw new Error("Give the new class a name.");
		return select.value || name.value.trim();
	};
	return { element: h("div", { class: "stack" }, renderField(title, select), nameField), read };
}

/** Create a form that is disabled while its action runs. The action receives a place for questions, and a function that reports progress. */
export function createForm(...parts) {
	const controls = h("fieldset", { class: "stack" }, parts);
	const question = h("div");
	const status = h("div", { role: "status" });
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const run = async (action) => {
		errorBox.textContent = "";
		controls.disabled = true;
		try {
			await action(question, (...progress) => status.replaceChildren(...renderProgress(...progress)));
		} catch (error) {
			errorBox.textContent = error.message;
			errorBox.scrollIntoView({ block: "center" });
		}
		status.replaceChildren();
		controls.disabled = false;
	};
	return { element: h("div", { class: "teach" }, controls, question, status, errorBox), run };
}

export const renderButton = (text, onclick, className = "button") => h("button", { type: "button", class: className, onclick }, text);

/** Return the class that the model recognizes in more than half of the items, or undefined. */
function findRecognized(items) {
	const answers = items.filter(({ result }) => !result.now.unfamiliar).map(({ result }) => result.now.answer);
	return answers.find((answer) => 2 * answers.filter((each) => each === answer).length > items.length);
}

/**
 * Render the form under an answer. `items` hold a `file`, its `result` and whether it `isChosen`. No class is preselected, because the
 * previous one would often be wrong. `onTaught` is called once any item has got its `label`.
 */
export function renderTeaching(card, classes, medium, items, onTaught) {
	const noun = NOUNS[medium];
	const isSeveral = items.length > 1;
	const isFamiliar = items.every(({ result }) => !result.now.unfamiliar);
	const answers = [...new Set(items.map(({ result }) => result.now.answer))];
	const teach = (readLabel) =>
		form.run(async (question, report) => {
			const chosen = items.filter((item) => item.isChosen);
			if (!chosen.length) throw new Error(`Tick at least one ${noun}.`);
			let label = readLabel();
			const settleNamed = async (item, send) => (label = await settleLabel(label, send, question, findRecognized(chosen)));
			const settleAnswered = (item, send) => settleLabel(item.result.now.answer, send, question);
			await teachBatch(card, medium, chosen, label === null ? settleAnswered : settleNamed, report);
			if (chosen.some((item) => item.label)) await onTaught();
		});
	let confirmation = isSeveral ? "Yes, these are right" : `Yes, it is ${answers[0]}`;
	if (!isFamiliar) confirmation = answers.length === 1 && `${isSeveral ? "They are all" : "It is"} ${answers[0]}`;
	const choice = createClassChoice("teach-class", isFamiliar ? "Or choose another class" : "Class", classes);
	const shortcut = confirmation && h("div", {}, renderButton(confirmation, () => teach(() => null), isFamiliar ? "button" : "button plain"));
	const form = createForm(
		h("legend", {}, h("h2", {}, isFamiliar ? "Is that right?" : isSeveral ? "What are they?" : "What is it?")),
		sharesAtOnce(card) && h("p", {}, h("strong", {}, "Teaching shares at once. "), `The others could work out the values of a ${noun} that you teach alone, so teach several together.`),
		isFamiliar && shortcut,
		choice.element,
		h("div", {}, renderButton(isSeveral ? `Teach the ticked ${noun}s` : `Teach this ${noun}`, () => teach(choice.read), isFamiliar ? "button plain" : "button")),
		// The closest class is usually wrong for an unfamiliar input, so it comes last.
		!isFamiliar && shortcut,
	);
	return form.element;
}

/** Create the list of taught examples. `load` fetches and returns them. */
export function createTaughtList(getCard, getClasses, medium, onChanged) {
	const element = h("div");
	const getRoute = () => `/media/${getCard().original_id}/examples`;
	let nShown = PAGE_SIZE;
	let examples = [];
	function renderEditor({ key, label }) {
		const choice = createClassChoice(`class-${key}`, "Class", [...new Set([label, ...getClasses()])], label);
		const relabel = (changed, propose) => post(`${getRoute()}/${key}/label`, { label: changed, propose });
		const save = async (question) => {
			const changed = await settleLabel(choice.read(), relabel, question);
			if (changed !== null) await onChanged(`Moved the ${NOUNS[medium]} to ${changed}.`);
		};
		const remove = async (question) => {
			if (!(await ask(question, `Delete this ${NOUNS[medium]} for good?`, "Delete for good"))) return;
			const { notes } = await post(`${getRoute()}/${key}/delete`);
			await onChanged([`Deleted the ${NOUNS[medium]}.`, ...notes].join(" "));
		};
		const buttons = h("div", { class: "acts" }, renderButton("Save", () => form.run(save)), renderButton("Delete", () => form.run(remove), "button plain"));
		const warning = sharesAtOnce(getCard()) && h("p", {}, `A change is shared at once, so the others could work out the values of this ${NOUNS[medium]}.`);
		const form = createForm(warning, choice.element, buttons);
		return form.element;
	}
	function renderExample(example) {
		const preview = renderStoredExample(medium, buildUrl(`${getRoute()}/${example.key}/preview`), `A ${NOUNS[medium]} labelled ${example.label}`);
		const editor = h("details", {}, h("summary", {}, example.label));
		editor.addEventListener("toggle", () => editor.replaceChildren(editor.firstChild, editor.open ? renderEditor(example) : ""));
		return h("li", {}, preview || h("p", {}, example.text), editor);
	}
	function show() {
		const showMore = () => {
			nShown += 4 * PAGE_SIZE;
			show();
		};
		const section = renderSection(
			"Your examples",
			h("p", {}, `${pluralize(examples.length, NOUNS[medium])} from this page, newest first. Open a label to change it or to delete the ${NOUNS[medium]}.`),
			h("ul", { class: `mistakes taught ${medium}` }, examples.slice(0, nShown).map(renderExample)),
			examples.length > nShown && h("div", {}, renderButton("Show more", showMore, "button plain")),
		);
		element.replaceChildren(examples.length ? section : "");
	}
	async function load() {
		({ examples } = await get(getRoute()));
		show();
		return examples;
	}
	return { element, load };
}
