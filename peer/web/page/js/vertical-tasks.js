// Consent requests, progress and results of vertical tasks, which join the columns of several devices.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { renderScoreBar } from "./charts.js";
import { renderFold } from "./controls.js";
import { renderDatasetChoice } from "./dataset-choice.js";
import { h } from "./dom.js";
import { describeSharing, renderLive } from "./sharing-record.js";
import { renderTaskRow } from "./task-row.js";
import { formatBytes, formatList, formatNumber, pluralize } from "./format.js";
import { renderAction, setsOption } from "./waits.js";
import { renderAnswerButtons, renderRequestCard, renderRequestTitle, renderShortForm } from "./request-card.js";
import { getVerticalTasks, state } from "./state.js";

const METRICS = { auc: ["AUC", 0.5], r2: ["R²", 0], accuracy: ["Accuracy", 0] }; // The label and the low end of the bar.
const PLAIN = { class: "button plain" };

const section = h("div", { class: "tasks vertical" });
let rendered = "";

/** Return the element that lists the vertical tasks and unused offers. It is rebuilt only when they change, so that unsent choices survive. */
export function renderVerticalTasks() {
	const tasks = getVerticalTasks().filter((task) => task.state !== "offered"),
		partners = tasks.filter((task) => task.is_lead).flatMap((task) => task.parties),
		isUsed = ({ name, columns }) => partners.some((party) => party.name === name && `${party.columns}` === `${columns}`),
		offers = (state.status.vertical?.offers ?? []).filter((offer) => !isUsed(offer)),
		key = JSON.stringify([tasks, offers, state.file.source, tasks.map(fitsDataFile), tasks.map(({ id }) => describeSharing(id))]);
	if (rendered !== key) section.replaceChildren(...tasks.map(renderTask), ...offers.map(renderOffer));
	rendered = key;
	section.style.display = section.children.length ? "" : "none";
	return section;
}

const send = (task, verb, body) => post(`/vertical/tasks/${task.id}/${verb}`, body);

const renderOffer = ({ name, columns }) =>
	h("p", { class: "letter" }, `${name} offers these columns: ${columns.join(", ")}. `, h("a", { href: "#/data/join" }, "Create a vertical task"));

/** Return true if the file under My data could replace the task's table. */
function fitsDataFile(task) {
	const has = (name) => state.data?.columns.some((column) => column.name === name),
		candidates = task.is_lead ? task.parties.slice(0, 1) : task.parties.slice(1);
	return state.file.source !== task.source && has(task.join_on) && candidates.some(({ columns }) => columns.every(has));
}

export function describeParties(task) {
	const [lead, ...partners] = task.parties.map((party) => party.name);
	const purpose = task.target ? `to predict ${task.target}` : "to find principal components";
	return `${lead} joins its table with columns from ${formatList(partners)} ${purpose}. ${task.about}`;
}

function renderTask(task) {
	const lead = task.parties[0].name;
	const isUnexplained = task.state === "waiting" && !task.why;
	const details = [
		h("p", {}, describeParties(task)),
		task.stage && h("progress", { value: task.progress, "aria-label": "Training progress" }),
		renderResults(task.report),
		task.wait?.action && renderRemedy(task),
		h("p", { class: "links" }, h("a", { href: "#/sharing" }, "What is shared")),
		["ready", "failed"].includes(task.state) && renderActions(task),
	];
	return renderTaskRow(task, {
		outcome: task.report.batches ? "The joint model is ready." : "No model yet.",
		links: task.report.batches && h("a", { href: `#/learning/${encodeURIComponent(task.name)}` }, "See the results"),
		score: task.stage && `Training: ${task.stage}.`,
		wait: isUnexplained ? `${lead} trains the model once all devices have accepted.` : task.why && task.wait.text,
		isUrgent: Boolean(task.why && task.next),
		details,
	});
}

function renderRemedy(task) {
	const { action } = task.wait;
	if (setsOption(action, "disclose-values")) return h("p", {}, "You can allow such scores with “Set limits” under Sharing.");
	if (!setsOption(action, "reuse-identifiers")) return renderAction(action);
	const reuse = actionButton("Reuse the identifiers", "Training is tried again.", () => send(task, "accept", { reuse_identifiers: true }), PLAIN);
	return [h("p", {}, task.reuse_warning), h("div", { class: "acts" }, reuse)];
}

/** Return the label of the button that reads the task's rows again, or null if there is nothing new to read. */
function labelUpdate(task, hasModel) {
	if (!fitsDataFile(task)) return hasModel ? "Add new rows" : null;
	const file = state.data.source;
	if (hasModel) return `Add new rows from ${file}`;
	return file === getFileName(task) ? `Use the latest ${file}` : `Use ${file} instead`;
}

function renderActions(task) {
	const hasModel = task.is_lead && task.state === "ready";
	const source = fitsDataFile(task) ? state.file.source : null;
	const label = labelUpdate(task, hasModel);
	const update = () => send(task, hasModel ? "extend" : "accept", { source });
	return h(
		"div",
		{ class: "acts" },
		hasModel && h("a", { class: "button", href: `#/try/${task.id}` }, "Predict a file"),
		label && actionButton(label, hasModel ? "New rows are being matched." : "The task uses this file.", update, PLAIN),
	);
}

/** Render the columns, cost and disclosures that an owner reads before consenting. */
export function renderCard(task, dataset = getFileName(task)) {
	const time = task.estimated_s < 90 ? pluralize(task.estimated_s, "second") : pluralize(Math.round(task.estimated_s / 60), "minute");
	const parties = task.parties.map((party) => h("p", {}, h("strong", {}, `${party.name}: `), party.columns.join(", ") || "only the target"));
	const cost = h("p", {}, `Rows are matched on ${task.join_on}. Training takes about ${time} and ${formatBytes(task.estimated_bytes)} of traffic.`);
	return renderShortForm(task.form, dataset, parties, cost);
}

const getFileName = (task) => task.source.split(/[\\/]/).at(-1);

/** Render a partner's permissions, with the buttons that answer the invitation or save a change. `source` replaces the file that was offered. */
function renderTerms(task, source) {
	const isNew = task.state === "offered";
	const current = isNew ? "ask" : task.predictions;
	const describe = (value) => ({ never: "Never", ask: "Ask me each time" })[value] ?? `Up to ${pluralize(parseInt(value), "row")} a day`;
	const choices = [...new Set(["never", "ask", "100/day", "1000/day", current])];
	const policy = h(
		"select",
		{},
		choices.map((value) => h("option", { value, selected: value === current }, describe(value))),
	);
	const disclose = h("input", { type: "checkbox", checked: task.disclose_values });
	const accept = () => send(task, "accept", { source, predictions: policy.value, disclose_values: disclose.checked });
	return h(
		"div",
		{ class: "terms" },
		h("label", {}, h("span", {}, "Predictions"), policy),
		task.reveals_values && h("label", { class: "tick" }, disclose, "Allow scores that reveal the approximate values of my columns"),
		isNew ? renderAnswerButtons(accept, () => send(task, "leave")) : h("div", { class: "acts" }, actionButton("Save limits", "The limits were saved.", accept)),
	);
}

const renderControl = (task, label, ...parts) =>
	h("details", { name: task.id }, h("summary", {}, label, h("span", { class: "hidden" }, ` ${task.name}`)), parts);

/** Render a vertical task as an entry of the list of what this device allows. */
export function renderVerticalGrant(task) {
	const stop = actionButton("Leave this task", "This device does not take part.", () => send(task, "leave"));
	const terms = renderFold("What is shared", ...renderCard(task));
	const controls = [
		!task.is_lead && renderControl(task, "Set limits", renderTerms(task)),
		renderControl(task, "Stop", h("p", {}, task.form.stop), h("div", { class: "acts" }, stop)),
	];
	return h("li", {}, h("div", {}, h("h3", {}, task.name), h("p", {}, describeParties(task)), renderLive("p", { class: "now-shared" }, () => describeSharing(task.id)), terms), h("div", {}, controls));
}

export function renderResults(report) {
	if (!report.batches) return null;
	const [label, low] = METRICS[report.metric] ?? [];
	const score = (kind, value) => h("b", { class: kind }, value.toFixed(2));
	const tested = report.test_rows ? `, and ${formatNumber(report.test_rows)} held-out rows tested the model` : "";
	return [
		label && h("p", { class: "big" }, `${label} `, score("now", report.joint), ". Alone, this device scores ", score("alone", report.alone), "."),
		label && renderScoreBar(report.alone, report.joint, low, 1, [String(low), "1"]),
		!label && report.joint != null && h("p", {}, `The components explain ${Math.round(100 * report.joint)}% of the variance.`),
		h("p", {}, `${pluralize(report.matched_rows, "row")} matched${tested}.`),
		report.answered_rows > 0 && h("p", {}, `Scores were sent on request for ${pluralize(report.answered_rows, "row")}.`),
		report.clipped?.length > 0 && h("p", { class: "soft" }, `A few values far from the usual ones were clipped in: ${report.clipped.join(", ")}.`),
		report.dropped.length > 0 && h("p", { class: "soft" }, `Left out as too rare to stay hidden: ${report.dropped.join("; ")}.`),
		report.note && h("p", { class: "soft" }, report.note),
	];
}

const invitations = new Map(); // By task: the chosen dataset, and the card, so that unsent choices survive re-rendering.

/** Render the invitation to a vertical task. The owner may replace the offered file with any dataset that has its columns. */
function renderInvitation(task) {
	if (!invitations.has(task.id)) invitations.set(task.id, {});
	const invitation = invitations.get(task.id);
	const offered = { id: "offered", name: `${getFileName(task)}, as offered` };
	const fits = (dataset) => task.form.columns.every((name) => dataset.columns.includes(name));
	const datasets = [offered, ...state.datasets.filter((dataset) => dataset.id === invitation.chosen || fits(dataset))];
	const chosen = datasets.find(({ id }) => id === invitation.chosen) ?? offered;
	const key = JSON.stringify([chosen.id, datasets.map(({ id }) => id)]);
	if (invitation.key === key) return invitation.card;
	const choice = renderDatasetChoice(task.id, chosen, ({ id }) => (invitation.chosen = id), datasets);
	const name = chosen === offered ? getFileName(task) : chosen.name;
	invitation.key = key;
	invitation.card = renderRequestCard(renderRequestTitle(task.form), renderCard(task, name), choice, renderTerms(task, chosen.source));
	return invitation.card;
}

/** Render the request to join a vertical task, or to score rows in one. */
export function renderVerticalRequest(task) {
	if (task.state === "offered") return renderInvitation(task);
	const answer = (approve) => () => send(task, "answer", { digest: task.report.request.digest, approve });
	const form = task.request_form;
	return renderRequestCard(renderRequestTitle(form), renderShortForm(form, getFileName(task)), renderAnswerButtons(answer(true), answer(false)));
}
