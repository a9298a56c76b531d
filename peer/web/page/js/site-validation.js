// Leave-one-site-out validation of a task: the author's request, its progress, and the table and forest plot.

import { actionButton } from "./action-button.js";
import { accept, buildUrl, get, post } from "./api.js";
import { renderTable } from "./charts.js";
import { renderParagraphs, renderSection } from "./controls.js";
import { h } from "./dom.js";

const TITLE = "Does it work at a new site?";
const POLL_MS = 2000;

let shown = {}; // The section outlives re-rendering, so that a model update does not close the review of a request.

/** Render the validation of a two-class task whose owners accept that a site's totals are visible. */
export function renderSiteValidation(task, card) {
	if (card.classes.length !== 2 || !["per-site", "immediate"].includes(card.updates)) return null;
	if (shown.id !== task.id) shown = { id: task.id, box: h("div") };
	load(shown, card);
	return shown.box;
}

async function load(section, card) {
	const route = `/models/${section.id}/validation`;
	const status = await get(route).catch(() => null);
	const key = JSON.stringify(status);
	clearTimeout(section.timer);
	if (status?.state === "waiting" && section.box.isConnected) section.timer = setTimeout(load, POLL_MS, section, card);
	if (!status || key === section.key) return;
	section.key = key;
	section.box.replaceChildren(renderSection(TITLE, renderStatus(status, card, route)));
}

function renderStatus({ state, why, table, footnotes, result }, card, route) {
	if (state === "available") return renderRequest(card);
	if (state !== "done") return h("p", { role: "status" }, why);
	const notes = h("p", { class: "soft", style: { "white-space": "pre-line" } }, footnotes.join("\n"));
	if (!result.sites.length) return notes;
	const url = `${buildUrl(`${route}/plot`)}&at=${Date.now()}`;
	const [header, ...rows] = table.map((row) => row.map((cell) => cell.replace(", ", ",\u00a0"))); // An interval stays on one line.
	return [
		renderTable(TITLE, header, rows),
		notes,
		h("img", { src: url, style: { "max-width": "100%" }, alt: "Forest plot of the values in the table above" }),
		h("p", {}, h("a", { href: url, download: `${card.name}-validation.svg` }, "Download the plot")),
	];
}

function renderRequest(card) {
	const route = `/tasks/${card.id}/revise`;
	const review = h("div", { class: "stack" });
	let revised = null; // Avoid revising twice if accepting the revision fails.
	async function publish() {
		revised ??= await post(route, { is_validated: true });
		if (card.decision === "accepted") await accept(revised.id, {});
	}
	async function preview() {
		const { task } = await post(route, { is_validated: true, is_preview: true });
		const added = task.disclosure.filter((sentence) => !card.disclosure.includes(sentence));
		review.replaceChildren(
			...renderParagraphs([...added, "The other owners must accept the task again."]),
			h("div", {}, actionButton("Ask the other owners", "The validation was requested.", publish)),
		);
	}
	review.append(h("div", {}, actionButton("Validate by site", "The request is ready for review.", preview, { class: "button plain" })));
	return [h("p", {}, "To find out, each site can test a model that was trained on all the other sites."), review];
}
