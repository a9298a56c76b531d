// The reasons for one answer: how far each column moves it from the average answer.

import { post } from "./api.js";
import { h } from "./dom.js";
import { formatAmount, formatList } from "./format.js";

const MAX_REASONS = 6;

function renderReasons({ scale, label, average, contributions }) {
	const entries = Object.entries(contributions).filter(([, change]) => change !== 0);
	if (!entries.length) return [h("p", {}, "No column moves this answer away from the average one.")];
	const largest = Math.abs(entries[0][1]);
	const isValue = scale === "value";
	const describe = (change) => (isValue ? `${change > 0 ? "+" : ""}${formatAmount(change)}` : change > 0 ? "for" : "against");
	const renderBar = ([name, change]) => [h("span", {}, name), h("i", { style: { "--share": change / largest } }), h("span", { class: "soft" }, describe(change))];
	const rest = entries.slice(MAX_REASONS).map(([name]) => name);
	return [
		h("p", {}, isValue ? `The average answer for your rows is ${formatAmount(average)}. Each column moves it by:` : `How strongly each column speaks for or against “${label}”:`),
		h("div", { class: "bars signed" }, entries.slice(0, MAX_REASONS).map(renderBar)),
		h("p", { class: "soft small" }, rest.length > 0 && `${formatList(rest)} count less. `, "This describes the model, and proves no cause."),
	];
}

/** Render a button that explains the answer to `question`. That needs the training rows, so it is done only on request. */
export function renderExplanation(id, question) {
	const onclick = async () => {
		box.replaceChildren(h("p", {}, "Working out why …"));
		try {
			const { explanation, refusal } = await post(`/predict/${id}`, { ...question, explain: true });
			box.replaceChildren(...(explanation ? renderReasons(explanation) : [h("p", {}, refusal)]));
		} catch (error) {
			box.replaceChildren(h("p", {}, error.message));
		}
	};
	const box = h("div", { class: "stack explanation", "aria-live": "polite" }, h("button", { type: "button", class: "button plain", onclick }, "Why this answer?"));
	return box;
}
