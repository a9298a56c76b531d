// The request to join a task: its short form, the choice of a dataset, a preview of the rows and the owner's answer.

import { actionButton } from "./action-button.js";
import { renderCustomOffer } from "./custom-models.js";
import { accept, decline, get, post, preview } from "./api.js";
import { ABSENT, getColumnChoices } from "./column-choices.js";
import { needsMapping, renderMapping } from "./column-mapping.js";
import { renderForecast } from "./budgets.js";
import { renderFold, renderLastingFold, renderParagraphs } from "./controls.js";
import { findBestDataset, renderDatasetChoice } from "./dataset-choice.js";
import { checkCluster, RARE_COLUMNS_RISK, renderClusterChoice } from "./submodels.js";
import { renderWeightChoice, takesWeights } from "./boosted-trees.js";
import { h } from "./dom.js";
import { createExampleChoice } from "./media-dataset.js";
import { getMedium } from "./media-files.js";
import { getRequestRecipients } from "./recipients.js";
import { nameOwnColumns, renderAnswerButtons, renderRequestCard, renderTaskTitle, renderShortForm } from "./request-card.js";
import { offerStandingConsent, renderStandingExcess } from "./standing-consent.js";
import { refresh, state, updateState } from "./state.js";
import { formatAgo, formatList, formatMoment, pluralize } from "./format.js";

// Previews by task, or the whole prompt while it loads or columns are being mapped, so that re-rendering does not shift the page.
const previewCache = new Map();
const acceptanceFields = new Map(); // The owner's choices by task, preserved across renders.
const chosenDatasets = new Map(); // The id of the dataset that the owner chose, by task.
const pendingLookups = new Set(); // The tasks whose earlier dataset has been requested.
const exampleChoices = new Map(); // The forms for pictures, sounds and text by task, which hold files and progress.

const getDataset = (card) =>
	state.datasets.find(({ id }) => id === chosenDatasets.get(card.original_id)) ?? findBestDataset([...card.form.targets, ...card.form.columns]);

const getChoices = (card) => getDataset(card) && getColumnChoices(card.original_id, card.form, getDataset(card));

/** Preselect the dataset that the last task of this name read. Another one may fit as well, but would disclose other rows. */
async function selectFormerDataset(card) {
	const found = await post(`/tasks/${card.id}/mapping`, {}).catch(() => null);
	if (!chosenDatasets.has(card.original_id)) chosenDatasets.set(card.original_id, found?.former_dataset);
	await refresh();
}

export function renderOffer(card) {
	if (card.custom) return renderCustomOffer(card);
	if (getMedium(card.columns) && !getDataset(card)?.columns.includes(card.columns[0].name)) return renderMediaOffer(card);
	if (!chosenDatasets.has(card.original_id)) {
		if (!pendingLookups.has(card.original_id)) selectFormerDataset(card);
		pendingLookups.add(card.original_id);
		return h("p", { role: "status" }, "Looking at your rows …");
	}
	const sources = state.datasets.map(({ source }) => source),
		key = JSON.stringify([card.id, getDataset(card)?.id, getDataset(card)?.withheld, [...(getChoices(card)?.chosen ?? [])], sources, state.data?.rows, state.treeLimits, card.epsilon && state.budgets]),
		cached = previewCache.get(key);
	if (cached instanceof Element) return cached;
	const box = renderRequestCard();
	const onChosen = () => {
		previewCache.delete(key); // Its list now shows another choice.
		updateState({});
	};
	const show = (result) => {
		const focused = box.querySelector(":focus")?.id;
		box.replaceChildren(...renderOfferBody(card, result, onChosen).flat(3).filter(Boolean));
		if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
	};
	show(cached ?? { ...EMPTY_PREVIEW, isReading: true });
	if (cached) return box;
	previewCache.set(key, box);
	loadPreview(card).then(
		(result) => {
			if (result.error && !needsMapping(result)) previewCache.delete(key);
			else if (!needsMapping(result)) previewCache.set(key, result);
			show(result);
		},
		(error) => {
			previewCache.delete(key);
			show({ ...EMPTY_PREVIEW, error: error.message });
		},
	);
	return box;
}

function renderExampleChoice(card) {
	const onReady = async ({ source }) => {
		chosenDatasets.set(card.original_id, (await get("/datasets")).datasets.find((dataset) => dataset.source === source)?.id);
		await refresh();
	};
	if (!exampleChoices.has(card.original_id)) exampleChoices.set(card.original_id, createExampleChoice(onReady, card));
	return exampleChoices.get(card.original_id);
}

/** Render a request for which this device has no vectors yet. */
function renderMediaOffer(card) {
	return renderRequestCard(
		renderTaskTitle(card),
		renderShortForm(card.form),
		h("p", {}, "To take part, first choose your own examples. Nothing is sent before you accept."),
		renderExampleChoice(card).element,
		renderAnswerButtons(null, () => decline(card.id, false)),
	);
}

/** Load the preview. If this device has values to add to the card, the preview shows the extended task and holds the `proposal`. */
async function loadPreview(card, { map } = {}) {
	const choices = getChoices(card);
	const chosen = choices?.read();
	const params = { ...chosen, map: { ...chosen?.map, ...map }, source: getDataset(card)?.source };
	const current = await preview(card.id, params);
	if (choices?.suggest(current)) return loadPreview(card, { map });
	if (!card.accepts_proposals || current.missing.length) return current;
	// A failed comparison is ignored, because the preview reports the error.
	const compare = (is_forced) => post(`/tasks/${card.id}/compare`, { ...params, is_forced, with_preview: true }).catch(() => null);
	const cautious = await compare(false),
		isClear = !cautious?.doubtful.length || Boolean(cautious.preview), // A few misspelled labels do not hold back the other values.
		found = isClear ? cautious : await compare(true),
		isWanted = isClear || Boolean(getMedium(card.columns)); // Devices join such a task for each other's classes.
	const rare = found?.rare ?? {};
	if (!found?.preview && !Object.keys(rare).length) return current;
	const { classes, categories } = found;
	const { unmatched, refusal } = current; // The owner may map these values instead of adding them.
	// A file that fits only with its rare labels is shown as it would be read with them.
	const named = current.error && !found.preview && (await post(`/tasks/${card.id}/compare`, { ...params, classes: Object.keys(rare), with_preview: true }).catch(() => null));
	const shown = found.preview ?? named?.preview ?? current;
	return { ...shown, carried: current.carried, withheld: current.withheld, unmatched, refusal, proposal: { classes, categories, rare, named: new Set(), target: card.target, isWanted } };
}

/** Accept the task with the values that the owner has ticked. */
async function allow(card, result, values) {
	const { proposal, useBest, missing } = result;
	getChoices(card).check(missing, result);
	const { map, share } = getChoices(card).read(result);
	const fields = { ...acceptanceFields.get(card.original_id), source: getDataset(card).source, map: { ...map, ...values }, share, terms: getRequestRecipients(card).getTerms() };
	checkCluster(card.cluster_names, fields);
	if (proposal) {
		const { classes, categories } = proposal.isWanted ? proposal : { classes: [], categories: {} };
		fields.proposal = { classes: [...classes, ...proposal.named], categories };
	}
	// Only a change of the default is a choice, which then applies to exports too.
	if (useBest === Boolean(card.epsilon)) fields.use = useBest ? "auto" : "shared";
	const { id } = await accept(card.id, fields);
	await offerStandingConsent(id, card.author_name);
}

const renderCheckbox = (label, checked, set) =>
	h("label", { class: "option" }, h("input", { type: "checkbox", checked, onchange: (event) => set(event.target.checked) }), label);

function renderProposal(proposal) {
	const added = Object.entries({ [proposal.target]: proposal.classes, ...proposal.categories }).filter(([, texts]) => texts.length);
	const values = added.map(([column, texts]) => `${formatList(texts.map((text) => text || "“missing”"))} (${column})`).join("; ");
	const label = `Add your values that the task lacks: ${values}. Every member will see them.`;
	const renderRare = ([text, count]) =>
		renderCheckbox(`Add the class ${text}. It has only ${pluralize(count, "row")}, so its name could identify a person. Every member will see it.`, proposal.named.has(text), (isNamed) =>
			isNamed ? proposal.named.add(text) : proposal.named.delete(text),
		);
	const frequent = added.length > 0 && renderCheckbox(label, proposal.isWanted, (isWanted) => (proposal.isWanted = isWanted));
	return h("div", {}, frequent, Object.entries(proposal.rare).map(renderRare));
}

/** Render the owner's further choices: the cluster, sample weights and rare columns. */
function renderTaskChoices(card, result) {
	if (!acceptanceFields.has(card.original_id)) acceptanceFields.set(card.original_id, { cluster: card.cluster });
	const fields = acceptanceFields.get(card.original_id),
		unread = result.columns.filter((name) => !result.used.includes(name));
	const cluster = renderClusterChoice(`cluster-${card.id}`, card.cluster_names, fields);
	const useBest = "Predict with the model that works best here: shared, personalized or local, with local trees if they help. This sends nothing more.";
	const advanced = [
		card.target && renderCheckbox(useBest, result.useBest ?? !card.epsilon, (isChosen) => (result.useBest = isChosen)),
		!card.cluster_names && cluster,
		takesWeights(card) && !result.error && unread.length > 0 && renderWeightChoice(`weight-${card.id}`, unread, fields),
		card.optional_columns && renderCheckbox(`Also share rare columns. ${RARE_COLUMNS_RISK}`, fields.share_rare_columns, (isShared) => (fields.share_rare_columns = isShared)),
	];
	const recipients = renderLastingFold(`recipients ${card.original_id}`, "Limit the recipients", getRequestRecipients(card).element);
	return [card.cluster_names && cluster, recipients, advanced.some(Boolean) && renderFold("More options", advanced)];
}

const EMPTY_PREVIEW = { source: "your table", columns: [], used: [], missing: [] };

function renderOfferBody(card, result, onChosen) {
	const author = card.author_name;
	const dataset = getDataset(card);
	const map = {};
	const canAccept = dataset && !result.isReading && !result.refusal && (!result.error || needsMapping(result));
	const facts = [
		`Asked ${formatAgo(card.created)}. The model is ${card.model_title}.`,
		card.ends && `The task ends after ${formatMoment(card.ends - 1)}.`,
		card.min_version && `It requires Chinwag ${card.min_version} or newer.`,
		...(card.structure ?? []),
		`Not sent: ${describeUndisclosed(card, result)}`,
	];
	const label = result.rows ? `${dataset.name} (${pluralize(result.rows, "row")})` : dataset?.name;
	const block = actionButton(`Never from ${author}`, `${author} will not ask again.`, () => decline(card.id, true), { class: "quiet" });
	const buttons = renderAnswerButtons(canAccept && (() => allow(card, result, map)), () => decline(card.id, false), card.author !== state.status.peer && block);
	const rows = h(
		"div",
		{},
		renderOfferDatasets(card, dataset),
		dataset && !getMedium(card.columns) && renderColumnChoices(card, result, onChosen),
		result.isReading ? h("p", {}, "Looking at your rows …") : renderRows(card, result, map),
		result.forecast && renderForecast(result.forecast),
	);
	const form = nameOwnColumns(card.form, getChoices(card)?.resolve(result));
	const terms = h("div", {}, renderShortForm(form, label, renderParagraphs(facts.filter(Boolean))), renderParagraphs(result.carried ?? []), renderStandingExcess(card.id));
	return [
		renderTaskTitle(card),
		h("div", { class: "halves-wide" }, terms, rows),
		renderTaskChoices(card, result),
		result.refusal && h("p", { class: "trouble" }, `${result.refusal} Ask ${author} for coarser trees, or change your limits below.`),
		buttons,
	];
}

/** Render a choice for each column. The pattern by which a forecast selects several series is none. */
function renderColumnChoices(card, result, onChosen) {
	const choices = getChoices(card);
	const isColumn = (name) => !card.forecast || result.missing.includes(name) || choices.find(name, result);
	return choices.render(result, onChosen, choices.names.filter(isColumn));
}

function renderOfferDatasets(card, dataset) {
	const choose = ({ id }) => chosenDatasets.set(card.original_id, id);
	if (!getMedium(card.columns)) return renderDatasetChoice(card.id, dataset, choose);
	const fitting = state.datasets.filter(({ columns }) => columns.includes(card.columns[0].name));
	const { element, getNotes } = renderExampleChoice(card);
	const choice = renderDatasetChoice(card.id, dataset, choose, fitting, false);
	return h("div", { class: "stack" }, choice, renderParagraphs(getNotes(), "soft"), renderFold("Use other examples", element));
}

/** Preview the rows, or explain why they do not fit and offer a fix. Mapping choices are written to `map`. */
function renderRows(card, result, map) {
	if (!result.source) return h("p", {}, "This device has no table yet.");
	// The values of a vector mean nothing to its owner.
	const renderResult = getMedium(card.columns) ? ({ proposal }) => (proposal ? [renderProposal(proposal)] : []) : renderPreview;
	if (needsMapping(result)) return renderMapping(result, map, (params) => loadPreview(card, params), renderResult);
	if (result.error) return h("p", { class: "trouble" }, result.error);
	return renderResult(result);
}

const isRead = ({ used, map }, name) => used.includes(name) && map[name] !== ABSENT;

function describeUndisclosed(card, result) {
	const unread = result.columns.filter((name) => !isRead(result, name) && !card.local_columns?.includes(name));
	const isUncertain = result.error || result.absent_targets?.length, // The owner may yet map one of these columns.
		exception = takesWeights(card) ? ", unless chosen as row weights" : "";
	const columns = isUncertain || !unread.length ? "" : ` Not read: ${formatList(unread)}${exception}.`;
	return `your file and its rows, apart from what can be worked out as described here.${columns}`;
}

/** Render the newest rows as the task would read them, with the notes on that reading. */
export function renderPreview(result) {
	const renderHeader = (name) => {
		if (!isRead(result, name)) return h("th", { scope: "col", class: "unseen" }, h("s", {}, name), " ", h("small", {}, "not shared"));
		return h("th", { scope: "col" }, name, " ", result.map[name] && h("small", {}, `your ${result.map[name]}`));
	};
	const renderCell = (cell, index) => {
		const name = result.columns[index];
		if (isRead(result, name)) return h("td", {}, cell || h("span", { class: "soft" }, "missing"));
		return h("td", { class: "unseen" }, !result.used.includes(name) && h("s", {}, cell));
	};
	const rows = result.three.map((row) => h("tr", {}, row.map(renderCell)));
	const table = h("table", { class: "peek" }, h("thead", {}, h("tr", {}, result.columns.map(renderHeader))), h("tbody", {}, rows));
	return [
		h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Your newest three rows" }, table),
		h("p", { class: "soft" }, "Your newest three rows, as the task would see them."),
		result.proposal && renderProposal(result.proposal),
		result.notes?.map((note) => h("p", { class: "soft" }, note)),
	];
}
