// The form with which an author revises a task. The daemon previews the revision before anything is published.

import { actionButton } from "./action-button.js";
import { accept, post } from "./api.js";
import { createNumberFields, createSelect, readEndOfDay, renderField, renderFold, renderParagraphs, splitLines, UPDATE_POLICIES, UPDATE_POLICY_LABEL } from "./controls.js";
import { h } from "./dom.js";
import { capitalize } from "./format.js";
import { getFamilies, isNetwork } from "./model-api.js";
import { nameOwnColumns, renderShortForm } from "./request-card.js";
import { findDatasetOf, findMappingOf, refresh, state } from "./state.js";

const NUMBER_LABELS = { min_rows: "Minimum rows on a device", min_peers: "Fewest devices in a model", alpha: "Regularization strength" };

export const canRevise = (card) => card.maintainer === state.status.peer && !card.is_closed && !card.custom && !card.obstacle;

export function revisionView(card) {
	const fields = createFields(card),
		review = h("div", { class: "stack", tabindex: -1 });
	async function preview() {
		const changes = fields.read();
		review.replaceChildren(...renderReview(card, changes, await post(`/tasks/${card.id}/revise`, { ...changes, is_preview: true })));
		review.focus();
	}
	const form = h(
		"form",
		{ onsubmit: (event) => event.preventDefault(), oninput: () => review.replaceChildren() },
		fields.elements,
		actionButton("Review the changes", "The revision is ready for review.", preview, { class: "button plain" }),
		review,
	);
	const introduction = h("p", {}, "The revision replaces the task on all devices. To add columns, close the task and create a new one.");
	// The empty update keeps the input when the state is reloaded.
	return { page: h("div", { class: "narrow question" }, h("h1", {}, `Revise ${card.name}`), introduction, form), update() {} };
}

/** Show the revision with which a secure task goes on by gossip. */
export const gossipView = (card) => createReviewView(card, `Continue ${card.name} with fewer devices, without encrypted sums`, { privacy: "open" });

/** Show the revision that withdraws a proposal to go on by gossip. */
export const secureView = (card) => createReviewView(card, `Return ${card.name} to secure aggregation`, { privacy: "sums" });

/** Show the revision that the status of a linear task advises, or the general form if there is no such advice. */
export function networkView(card) {
	const advice = state.status.tasks.find(({ id }) => id === card.id)?.network_advice;
	if (!advice) return revisionView(card);
	return createReviewView(card, `Share a neural network for ${card.name}`, { model: advice.model, privacy: advice.privacy, auto_tune: true });
}

function createReviewView(card, title, changes) {
	const review = h("div", { class: "stack" });
	post(`/tasks/${card.id}/revise`, { ...changes, is_preview: true }).then(
		(preview) => review.replaceChildren(...renderReview(card, changes, preview)),
		(error) => review.replaceChildren(h("p", { class: "trouble" }, error.message)),
	);
	return { page: h("div", { class: "narrow question" }, h("h1", {}, title), review), update() {} };
}

/** Create the fields. `read` returns only the changed values, because even an unchanged `min_peers` would alter the start condition. */
function createFields(card) {
	const current = { ...card, ...card.thresholds },
		about = h("input", { id: "about", maxlength: 200, value: card.about }),
		model = createModelSelect(card),
		boxes = [...new Set(card.columns.map((c) => c.source ?? c.name))].map((value) => h("input", { type: "checkbox", checked: true, value })),
		gaps = h("input", { id: "gaps", type: "checkbox" }),
		categorical = [...(card.classes.length ? [card.target] : []), ...card.columns.filter((c) => c.is_other).map((c) => c.source)],
		lists = categorical.map((name, k) => [name, h("textarea", { id: `values-${k}`, rows: 2 })]),
		numbers = createNumberFields("revise", NUMBER_LABELS, current),
		updates = createSelect("updates", card.updates ? UPDATE_POLICIES : [["", "As before"], ...UPDATE_POLICIES], card.updates),
		ends = h("input", { id: "ends", type: "date" });
	numbers.element.append(renderField("New last day", ends));
	function read() {
		const values = { about: about.value.trim(), model: model.value, updates: updates.value || null, ...numbers.read() },
			{ [card.target]: classes, ...categories } = Object.fromEntries(lists.map(([name, input]) => [name, splitLines(input.value)])),
			changed = Object.fromEntries(Object.entries(values).filter(([name, value]) => value !== current[name]));
		if (isNetwork(changed.model) && !("alpha" in changed) && !card.epsilon) changed.auto_tune = true;
		if (gaps.checked) changed.has_gaps = true;
		return { ...changed, classes, categories, ends: readEndOfDay(ends.value), drop: boxes.filter((b) => !b.checked).map((b) => b.value) };
	}
	const elements = [
		renderField("Purpose, for the other owners", about),
		h("fieldset", { class: "ticks" }, h("legend", {}, "Columns to learn from"), boxes.map((box) => h("label", { class: "tick" }, box, box.value))),
		card.columns.some((c) => !c.is_gappy && !c.texts) && h("label", { class: "option" }, gaps, "Allow missing values in every column"),
		renderField("Model", model),
		renderFold(
			"More options",
			card.privacy === "sums" && renderField(UPDATE_POLICY_LABEL, updates),
			numbers.element,
			lists.map(([name, input]) => renderField(`Further values of ${name}, one per line`, input)),
		),
	];
	return { elements, read };
}

function createModelSelect(card) {
	const select = createSelect("model", [[card.model, capitalize(card.model_title)]]);
	const list = ({ models }) => {
		const does = models.find(({ name }) => name === card.model)?.does,
			others = models.filter((family) => family.does === does && family.name !== card.model);
		select.append(...others.map(({ name, title }) => h("option", { value: name }, capitalize(title))));
	};
	getFamilies().then(list, () => {}); // Without the list, the other fields can still be revised.
	return select;
}

function renderReview(card, changes, { task, keeps_consent: keepsConsent, warnings }) {
	let revised = null; // Avoid revising twice if accepting the revision fails.
	async function publish() {
		revised ??= await post(`/tasks/${card.id}/revise`, changes);
		if (card.decision === "accepted") await accept(revised.id, {});
		await refresh();
		location.hash = "#/";
	}
	const consent = keepsConsent ? "It discloses nothing more, so the other owners’ consent carries over." : "The other owners must accept it again.";
	return [
		h("h2", {}, "What you and the others agree to"),
		...renderShortForm(nameOwnColumns(task.form, findMappingOf(card.id)), findDatasetOf(card.id)?.name),
		h("p", {}, h("strong", {}, consent)),
		...renderParagraphs(warnings, "trouble"),
		h("div", {}, actionButton("Replace the task", "The task was revised.", publish)),
	];
}
