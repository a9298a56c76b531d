// The author's choice of the labels that only a few rows have. A task lists them only if they are ticked.

import { h } from "./dom.js";
import { pluralize } from "./format.js";
import { state } from "./state.js";

/** Create a checkbox for each rare label among `choices`. `apply` returns a card with the ticked ones, or throws if too little remains. */
export function createRareClassChoice(choices = []) {
	const rare = choices.filter((choice) => choice.is_rare),
		boxes = new Map(rare.map((choice) => [choice, h("input", { type: "checkbox", checked: state.ownDevices.is_agreed })])),
		ticks = [...boxes].map(([{ label, rows }, box]) => h("label", { class: "tick" }, box, `${label} (${pluralize(rows, "row")})`)),
		countRows = (classes) => classes.reduce((sum, { rows }) => sum + rows, 0);
	function apply(card) {
		if (!rare.length) return card;
		const listed = choices.filter((choice) => !choice.is_rare || boxes.get(choice).checked),
			isTooLittle = listed.length < 2 || 2 * countRows(listed) < countRows(choices);
		if (listed.length < choices.length && isTooLittle) throw new Error("Tick the rare classes that the task should learn. Without them, too little remains.");
		return { ...card, target: { ...card.target, classes: listed.map(({ label }) => label) } };
	}
	const reason = h("p", { class: "soft" }, "Every member sees the names of the classes, and so rare a name can identify a person. The rows of unticked classes are left out.");
	return { element: rare.length > 0 && h("div", {}, h("fieldset", { class: "ticks" }, h("legend", {}, "Rare classes to learn"), ticks), reason), apply };
}
