// A task on Home: its verdict, its score and its state on a line each, and any step that it waits for. All else is folded.

import { renderLastingFold } from "./controls.js";
import { h } from "./dom.js";
import { describeSharing } from "./sharing-record.js";
import { findSharing } from "./state.js";

/** The terms that the daemon's texts use, with their explanations. */
const GLOSSARY = [
	[/\bgrants?\b/, "A grant is your consent to a task, with its limits."],
	[/\bsessions?\b/, "In a session, the devices add up their encrypted sums together."],
];

/**
 * Render a task of any kind. The last line shows what keeps the device from sharing, or else `wait`, or else the recipients.
 * `isUrgent` is true if the wait needs the owner. `steps` are the controls that end a wait, which no fold may hide.
 */
export function renderTaskRow({ id, name }, { key = id, outcome, links, score, wait, isUrgent, steps = [], details }) {
	const obstacle = findSharing(id)?.obstacle;
	const showsWait = Boolean(wait) && !obstacle;
	const sharing = h("span", { class: "now-shared" }, describeSharing(id));
	const state = showsWait ? h("span", { class: isUrgent && "urgent" }, wait) : sharing;
	const second = showsWait ? sharing : wait;
	const head = h("div", { class: "task-head" }, h("h2", {}, name), Boolean(outcome) && h("p", {}, outcome), Boolean(links) && h("div", { class: "task-links" }, links));
	const renderRow = (...lastLines) => h("article", { id: `task-${id}` }, head, Boolean(score) && h("p", { class: "task-score" }, score), lastLines);
	if (obstacle?.cause === "removed") return renderRow(h("p", { class: "soft" }, sharing)); // It can act on no advice.
	const fold = renderLastingFold(key, state, Boolean(second) && h("p", {}, second), ...details);
	const nNotes = fold.querySelectorAll(".trouble:not(:empty), .advice, .waiting").length;
	if (nNotes) state.before(h("span", { class: "urgent notes" }, nNotes === 1 ? "1 note. " : `${nNotes} notes. `));
	const explanations = GLOSSARY.filter(([term]) => [fold, ...steps].some((part) => term.test(part.textContent))).map(([, text]) => text);
	if (explanations.length) fold.lastChild.append(h("p", { class: "soft small" }, explanations.join(" ")));
	return renderRow(fold, steps.length > 0 && h("div", { class: "stack next-steps" }, steps));
}
