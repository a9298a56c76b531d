// The choice between a linear model and a neural network, for a new task and for one that is running.

import { h } from "./dom.js";
import { canRevise } from "./task-revision.js";

/** Create the question of a new task. `show` renders the one in a plan, and `read` returns the `shared_model` of POST /tasks/plan. */
export function createModelQuestion() {
	const element = h("div", { class: "plan", hidden: true });
	let answer = null,
		shown = null;
	function show(question) {
		element.hidden = !question;
		if (!question || JSON.stringify(question) === shown) return; // Replacing the buttons would lose the focus.
		shown = JSON.stringify(question);
		const options = ["linear", "network"].map((value) => {
			const checked = value === (answer ?? question.preselected),
				input = h("input", { type: "radio", name: "shared-model", id: `shared-${value}`, checked, onchange: () => (answer = value) });
			return h("label", { class: "option" }, input, h("span", {}, question[value]));
		});
		element.replaceChildren(h("fieldset", {}, h("legend", {}, question.text), options, h("p", { class: "soft" }, question.reason)));
	}
	return { element, show, read: () => answer ?? "preselected" };
}

/** Say that a shared network could learn what the local trees have found, with a link for the task's author. */
export function renderNetworkAdvice({ network_advice: advice }, card) {
	if (!advice) return null;
	const link = h("a", { class: "button plain", href: `#/sharing/network/${card.id}` }, "Share a neural network");
	return h("div", { class: "advice" }, h("p", {}, advice.text), canRevise(card) ? link : h("p", {}, "The task’s author can revise its model."));
}
