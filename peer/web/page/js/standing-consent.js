// Standing consent: the list of grants, the form that gives one, and its offer after a first acceptance.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { checkFields, createCheckbox, createSelect, readEndOfDay, renderCheckbox, renderField, renderFold, renderSection, toDateValue, UPDATE_POLICIES, DEFAULT_AND_VARIANTS } from "./controls.js";
import { nameDataset } from "./dataset-choice.js";
import { h } from "./dom.js";
import { formatList } from "./format.js";
import { renderAnswerButtons, renderRequestCard, renderShortForm } from "./request-card.js";
import { nameDevice } from "./sharing-record.js";
import { state } from "./state.js";

const PLAIN = { class: "button plain" };
const TREES_LABEL = "Models that often reveal single rows (boosted trees, k-means)";
const USE_LABEL = "Model that this device answers with";
const POLICIES = [...UPDATE_POLICIES, ["", "Only results with noise"]];

let offer = null; // The card that follows a first acceptance, until the owner answers it.
let form = null; // An open form is kept so that input survives re-rendering.

const preview = (body) => post("/standing-grants", { ...body, dry_run: true });

/** Render the terms without the withheld columns, which no standing consent covers. */
function renderTerms({ form, terms }) {
	const withheld = state.datasets.flatMap((dataset) => dataset.withheld);
	return renderShortForm({ ...form, columns: form.columns.filter((name) => !withheld.includes(name)) }, terms.dataset_name);
}

const renderUncovered = ({ kind, name, why }) =>
	h("p", { class: "trouble" }, `The ${kind} ${name} goes on beyond these limits, because ${why}. You can leave it under the earlier consent in this list.`);

/** Prepare the offer of standing consent, if the request `id` is the first that the owner has accepted from `author`. */
export async function offerStandingConsent(id, author) {
	const isEarlier = (request) => request.id !== id && request.decision !== "offered";
	const hasEarlierTask = state.tasks.some((card) => card.author_name === author && isEarlier(card));
	const hasEarlierStudy = state.studies.some((study) => study.analyst === author && isEarlier(study));
	if (hasEarlierTask || hasEarlierStudy || state.standing.some((grant) => grant.terms.device_name === author && grant.state !== "damaged")) return;
	const { draft } = await post("/standing-grants/suggest", { id });
	if (!draft) return;
	const trees = createCheckbox();
	const terms = h("div", {}, renderTerms(draft));
	const use = createSelect("standing-offer-use", DEFAULT_AND_VARIANTS);
	const readBody = () => ({ like: id, use: use.value || undefined, ...(trees.checked && { trees: true }) });
	trees.addEventListener("change", async () => terms.replaceChildren(...renderTerms(await preview(readBody()))));
	const close = () => (offer = null);
	const accept = () => post("/standing-grants", readBody()).then(close);
	offer = renderRequestCard(
		h("h2", {}, `Accept similar requests from ${author} without asking?`),
		terms,
		renderFold("More options", draft.terms.updates && !draft.terms.trees && renderCheckbox(trees, `Also accept: ${TREES_LABEL.toLowerCase()}`), renderField(USE_LABEL, use)),
		h("div", { class: "acts" }, actionButton("Give standing consent", "Saved.", accept, PLAIN), actionButton("Keep asking me", "Every request will ask you.", close, PLAIN)),
	);
}

export const renderStandingOffer = () => offer;

/** Say why a request asks although its author has standing consent. */
export function renderStandingExcess(id) {
	const request = state.standing.flatMap((grant) => grant.waiting).find((each) => each.id === id);
	return request && h("p", { class: "soft" }, `Your standing consent does not cover this. ${request.why}`);
}

/** Say, to an owner who is about to leave a request, that its author keeps any standing consent, and offer to end that. */
export function renderRemainingConsent(author) {
	const getName = ({ terms }) => state.peers.find((peer) => peer.id === terms.device)?.name ?? terms.device_name;
	const grants = state.standing.filter((grant) => grant.state === "active" && getName(grant) === author);
	if (!grants.length) return null;
	const revoke = () => Promise.all(grants.map((grant) => post(`/standing-grants/${grant.id}/revoke`, { leave: false })));
	return h(
		"div",
		{ class: "stack" },
		h("p", {}, `${author} keeps your standing consent, so its other requests are still accepted without asking.`),
		h("div", {}, actionButton("End the standing consent", "Revoked.", revoke, PLAIN)),
	);
}

const isRemoved = (id) => state.peers.some((peer) => peer.id === id && peer.state === "revoked");
const isInForce = (grant) => grant.state === "active" && !isRemoved(grant.terms.device);

/** The reason why a standing consent accepts nothing more, by its state. */
const LAPSES = {
	active: "That device was removed, so it can make no more requests.",
	ended: "Its last day has passed, so new requests ask you first.",
	resting: "This device was restored from a backup, so new requests ask you first. Give it again below.",
	revoked: "You have revoked it, so new requests ask you first.",
	damaged: "It was given before this device joined again, or its stored terms were altered. New requests ask you first, unless you give it again below.",
};

export function renderStandingConsent() {
	if (state.status.is_revoked) return null;
	const grants = state.standing.filter((grant) => isInForce(grant) || grant.state === "resting" || grant.running.length);
	const peers = state.peers.filter((peer) => peer.state !== "revoked" && peer.id !== state.status.peer);
	if (!form?.open) form = peers.length > 0 && state.datasets.length > 0 ? renderForm(peers) : null;
	if (!grants.length && !form) return null;
	const list = grants.length ? h("ul", { class: "rows" }, grants.map(renderGrant)) : h("p", {}, "None. Every request asks you first.");
	return renderSection("Standing consent", list, form);
}

function renderGrant(grant) {
	const revoke = (label, leave) => actionButton(label, "Revoked.", () => post(`/standing-grants/${grant.id}/revoke`, { leave }), PLAIN);
	const isActive = ["active", "resting"].includes(grant.state);
	const description = h(
		"div",
		{},
		h("h3", {}, `Requests from ${nameDevice(grant.terms.device, grant.terms.device_name)}`),
		!isInForce(grant) && h("p", {}, h("strong", {}, "No longer in force. "), LAPSES[grant.state]),
		grant.running.length > 0 && h("p", {}, h("mark", {}, `Accepted without asking: ${formatList(grant.running)}.`)),
		isInForce(grant) && renderTerms(grant),
	);
	const buttons = [isActive && revoke("Revoke", false), grant.running.length > 0 && revoke(isActive ? "Revoke and leave these" : "Leave these", true)];
	return h("li", {}, description, h("div", { class: "acts" }, buttons));
}

function renderForm(peers) {
	const device = createSelect("standing-device", peers.map((peer) => [peer.id, peer.name]));
	const dataset = createSelect("standing-dataset", state.datasets.map((each) => [each.id, nameDataset(each)]), undefined, showColumns);
	const columns = h("fieldset", { class: "ticks" });
	const topics = createCheckbox();
	const topicsField = h("div", {}, renderCheckbox(topics, "Also sensors that first report on this feed’s topics later"));
	const policy = createSelect("standing-updates", POLICIES, state.defaultUpdates.updates ?? "batched");
	const trees = createCheckbox();
	const exactAnswers = createCheckbox();
	const exactTimes = createCheckbox();
	const epsilon = h("input", { id: "standing-epsilon", type: "number", min: 0.1, max: 100, step: "any" });
	const until = h("input", { id: "standing-until", type: "date", min: toDateValue() });
	const hasNoEnd = createCheckbox();
	const use = createSelect("standing-use", DEFAULT_AND_VARIANTS);
	hasNoEnd.onchange = () => (until.disabled = hasNoEnd.checked);
	const review = h("div");
	function showColumns() {
		const { name: datasetName, columns: all, withheld } = state.datasets.find(({ id }) => id === dataset.value);
		const names = all.filter((name) => !withheld.includes(name));
		topics.checked = false;
		topicsField.hidden = !state.status.feeds?.some((feed) => feed.kind === "mqtt" && feed.dataset === datasetName);
		const ticks = names.map((name) => h("label", { class: "tick" }, h("input", { type: "checkbox", value: name, checked: true }), name));
		columns.replaceChildren(h("legend", {}, "Columns that requests may read"), ...ticks);
	}
	async function showReview() {
		checkFields(epsilon, until);
		const body = {
			device: device.value,
			source: dataset.value,
			columns: [...columns.querySelectorAll(":checked")].map((box) => box.value),
			topics: topics.checked,
			updates: policy.value || null,
			trees: trees.checked,
			exact_answers: exactAnswers.checked,
			exact_times: exactTimes.checked,
			use: use.value || undefined,
			epsilon: epsilon.valueAsNumber || null,
			until: hasNoEnd.checked ? null : (readEndOfDay(until.value) ?? undefined),
		};
		if (!body.columns.length) throw new Error("Tick at least one column.");
		const close = () => (form = null);
		const draft = await preview(body);
		const accept = () => post("/standing-grants", { ...body, topics: draft.terms.topics }).then(close);
		const title = h("h3", {}, `You are about to ${draft.form.request}.`);
		review.replaceChildren(renderRequestCard(title, renderTerms(draft), draft.uncovered.map(renderUncovered), renderAnswerButtons(accept, close)));
	}
	showColumns();
	const element = renderFold(
		"Accept a device’s requests in advance",
		renderField("Device", device),
		renderField("Dataset that they may read", dataset),
		columns,
		topicsField,
		renderField("The most that the others may work out", policy),
		renderCheckbox(exactAnswers, "Studies with exact answers, which can reveal single rows"),
		renderCheckbox(exactTimes, "Exact event times in the survival curves of such studies"),
		renderFold("Further kinds of work", renderCheckbox(trees, TREES_LABEL), renderField("Requests with noise, up to this privacy loss (epsilon; lower is safer)", epsilon)),
		renderField("Last day of the consent (by default in 90 days)", until),
		renderCheckbox(hasNoEnd, "No end date"),
		renderField(USE_LABEL, use),
		h("div", {}, actionButton("Review the consent", "The terms are shown.", showReview, PLAIN)),
		review,
	);
	element.addEventListener("input", () => review.replaceChildren());
	return element;
}
