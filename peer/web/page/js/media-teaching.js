// Teaching a classifier of pictures, sounds or text: naming the examples under an answer, and the list of taught examples.

import { buildUrl, get, post } from "./api.js";
import { createInput, createSelect, renderField, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { formatNumber, pluralize } from "./format.js";
import { ask, checkSizes, NOUNS, renderStoredExample } from "./media-files.js";

const NEW_CLASS = ""; // No class has an empty name.
const PAGE_SIZE = 12;

/** Call `send(label, propose)`, and again once the owner has agreed to disclose a new class. Return the task's label, or null. */
async function settleLabel(label, send, question) {
	const first = await send(label, false);
	if (!first.question) return first.label;
	return (await ask(question, first.question, "Add the class")) ? (await send(label, true)).label : null;
}

/** Create a list of the classes, with a field for the name of a new one. `read` throws if that is empty. */
function createClassChoice(id, title, classes, selected) {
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
function createForm(...parts) {
	const controls = h("fieldset", { class: "stack" }, parts);
	const question = h("div");
	const status = h("p", { role: "status" });
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const run = async (action) => {
		errorBox.textContent = "";
		controls.disabled = true;
		try {
			await action(question, (text) => (status.textContent = text));
		} catch (error) {
			errorBox.textContent = error.message;
		}
		status.textContent = "";
		controls.disabled = false;
	};
	return { element: h("div", { class: "teach" }, controls, question, status, errorBox), run };
}

const renderButton = (text, onclick, className = "button") => h("button", { type: "button", class: className, onclick }, text);

/**
 * Render the form under an answer. `items` hold a `file`, its `result` and whether it `isChosen`. `onTaught` receives the labels that
 * were stored. `lastLabel` is preselected for an unfamiliar input, because a new class needs several examples.
 */
export function renderTeaching(card, medium, items, lastLabel, onTaught) {
	const noun = NOUNS[medium];
	const [{ result }] = items;
	const isFamiliar = items.every((item) => !item.result.now.unfamiliar);
	const teach = (getLabel) =>
		form.run(async (question, report) => {
			const chosen = items.filter((item) => item.isChosen);
			if (!chosen.length) throw new Error(`Tick at least one ${noun}.`);
			checkSizes(chosen.map(({ file }) => file));
			const labels = [];
			for (const item of chosen) {
				const send = async (label, propose) => {
					report(`Learning ${formatNumber(labels.length + 1)} of ${formatNumber(chosen.length)} …`);
					const taught = await post(`/media/${card.original_id}/examples?${new URLSearchParams({ label, propose, name: item.file.name })}`, item.file);
					if (taught.question) report("");
					return taught;
				};
				const label = await settleLabel(getLabel(item), send, question);
				if (label === null) break;
				labels.push(label);
			}
			if (labels.length) await onTaught(labels);
		});
	const confirmation = items.length > 1 ? "Yes, these are right" : `Yes, it is ${result.now.answer}`;
	const choice = createClassChoice("teach-class", isFamiliar ? "Or choose another class" : "Class", card.classes, isFamiliar ? result.now.answer : (lastLabel ?? NEW_CLASS));
	const form = createForm(
		h("legend", {}, h("h2", {}, isFamiliar ? "Is that right?" : items.length > 1 ? "What are they?" : "What is it?")),
		isFamiliar && h("div", {}, renderButton(confirmation, () => teach((item) => item.result.now.answer))),
		choice.element,
		h("div", {}, renderButton(items.length > 1 ? `Teach the ticked ${noun}s` : `Teach this ${noun}`, () => teach(choice.read), isFamiliar ? "button plain" : "button")),
		h("p", { class: "soft" }, `A taught ${noun} stays on this device and joins the task’s dataset.`),
	);
	return form.element;
}

/** Create the list of taught examples. `load` fetches it. */
export function createTaughtList(getCard, medium, onChanged) {
	const element = h("div");
	const getRoute = () => `/media/${getCard().original_id}/examples`;
	let nShown = PAGE_SIZE;
	let examples = [];
	function renderEditor({ key, label }) {
		const choice = createClassChoice(`class-${key}`, "Class", getCard().classes, label);
		const relabel = (changed, propose) => post(`${getRoute()}/${key}/label`, { label: changed, propose });
		const save = async (question) => (await settleLabel(choice.read(), relabel, question)) !== null && onChanged();
		const remove = () => post(`${getRoute()}/${key}/delete`).then(onChanged);
		const buttons = h("div", { class: "acts" }, renderButton("Save", () => form.run(save)), renderButton("Delete", () => form.run(remove), "button plain"));
		const form = createForm(choice.element, buttons);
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
	}
	return { element, load };
}
