// The form that creates a task from pictures, sounds or text files: first the examples, and then the terms.

import { actionButton } from "./action-button.js";
import { accept } from "./api.js";
import { createInput, renderField, renderFold, renderParagraphs } from "./controls.js";
import { h } from "./dom.js";
import { formatList, pluralize } from "./format.js";
import { createExampleChoice } from "./media-dataset.js";
import { getMedium, NOUNS } from "./media-files.js";
import { createRareClassChoice } from "./rare-classes.js";
import { refresh, state } from "./state.js";
import { chooseName, createPublisher } from "./task-form.js";
import { createTaskPlan } from "./task-plan.js";

let form = null; // It outlives re-rendering, because it holds the chosen files and the progress.

export function renderMediaTaskForm() {
	if (form) return form;
	const { element } = createExampleChoice(async (dataset) => {
		await refresh();
		form.replaceChildren(renderTerms(dataset, () => form.replaceChildren(element)));
		document.getElementById("task-name")?.focus();
	});
	form = h("div", {}, element);
	return form;
}

function renderTerms({ card, class_choices: classes, source, total, notes }, onBack) {
	const noun = NOUNS[getMedium(card.columns)];
	const defaultName = chooseName(`${noun}s`);
	const name = createInput("task-name", { maxlength: 60, value: defaultName, autocapitalize: "none", onchange: () => plan.update() });
	const about = h("input", { id: "about", maxlength: 120, placeholder: "Which bird is this?", autocomplete: "off", onchange: () => plan.update() });
	const getName = () => name.value.trim() || defaultName;
	const rareClasses = createRareClassChoice(classes);
	const plan = createTaskPlan(() => ({ card: { ...rareClasses.apply(card), name: getName(), about: about.value.trim() } }), null, () => {});
	const publish = createPublisher();
	let isRetry = false;
	async function send() {
		if (!isRetry && state.tasks.some((task) => task.name === getName() && task.decision !== "left" && !task.is_closed))
			throw new Error("There is already a task with this name. Choose another.");
		const id = await publish(await plan.getCard());
		isRetry = true;
		await accept(id, { source });
		await refresh(); // Otherwise Home would first show the new task as a request.
		form = null;
		location.hash = "#/";
	}
	const inputs = h(
		"div",
		{ class: "stack" },
		h("p", {}, `${pluralize(total, noun)} of ${formatList(classes.map(({ label }) => label))}. `, h("button", { type: "button", class: "quiet", onclick: onBack }, "Change")),
		renderParagraphs(notes, "soft"),
		renderField("Name", name),
		renderField("Purpose, for the other owners (optional)", about),
		rareClasses.element && h("div", { onchange: () => plan.update() }, rareClasses.element),
		renderFold("More options", plan.controls),
	);
	const summary = h("div", { class: "stack" }, plan.element, h("div", {}, actionButton("Create and ask the others", "Your request was sent.", send)));
	return h("div", { class: "halves-wide" }, inputs, summary);
}
