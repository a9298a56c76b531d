// Tasks whose model a user script trains: the consent request, the progress and the metric curves.

import { actionButton } from "./action-button.js";
import { accept, decline, post } from "./api.js";
import { renderPlot, renderTable, withTableToggle } from "./charts.js";
import { renderFold, renderLastingFold } from "./controls.js";
import { h } from "./dom.js";
import { getRequestRecipients } from "./recipients.js";
import { renderTaskRow } from "./task-row.js";
import { capitalize, formatAmount, formatBytes, formatNumber, pluralize } from "./format.js";
import { renderAnswerButtons, renderRequestCard, renderTaskTitle, renderShortForm } from "./request-card.js";
import { renderAction } from "./waits.js";

const CLUSTER_ADVICE = "Devices that name the same cluster train a model of their own.";

const clusters = new Map(); // The cluster typed for each offer, preserved across renders.

const formatMetric = (value) => formatAmount(value, Math.abs(value) / 100);
const renderTerms = (card) => Object.entries(card.custom.terms).map(([label, text]) => h("p", {}, h("strong", {}, `${capitalize(label)}: `), text));

const DEVICE_COLUMNS = [
	["Device", "name", String],
	["State", "state", String],
	["Seconds per round", "seconds_per_round", (seconds) => seconds.toFixed(2)],
	["Rounds trained", "rounds", formatNumber],
	["Examples", "examples", formatNumber],
	["Share of the model", "share", (share) => `${Math.round(100 * share)}%`],
];

function describeRounds({ round, rounds, is_endless }) {
	if (is_endless) return `${pluralize(round, "round")} done`;
	return `${formatNumber(round)} of ${pluralize(rounds, "round")} done`;
}

/** Render each device's pace and share, without the columns that the protocol does not disclose. */
function renderDevices(devices) {
	const columns = DEVICE_COLUMNS.filter(([, key]) => devices.some((device) => device[key] != null));
	const head = columns.map(([title]) => title);
	const rows = devices.map((device) => columns.map(([, key, format]) => (device[key] == null ? "–" : format(device[key]))));
	return h("section", {}, h("h2", {}, "Devices"), renderTable("Pace and share of each device", head, rows));
}

export function renderCustomOffer(card) {
	const cluster = h("input", { type: "text", maxlength: 32, value: clusters.get(card.id), oninput: () => clusters.set(card.id, cluster.value) });
	const carried = h("div");
	const showCarried = ({ notes }) => carried.replaceChildren(...notes.map((note) => h("p", {}, note)));
	post(`/tasks/${card.id}/mapping`, {}).then(showCarried, () => {}); // Accepting reports a failure.
	const author = card.author_name;
	const block = actionButton(`Never from ${author}`, `${author} will not ask again.`, () => decline(card.id, true), { class: "quiet" });
	return renderRequestCard(
		renderTaskTitle(card),
		renderShortForm(card.form, null, renderTerms(card)),
		carried,
		renderLastingFold(`recipients ${card.id}`, "Limit the recipients", getRequestRecipients(card).element),
		renderFold("More options", h("label", { class: "matched" }, "Cluster (optional)", cluster), h("p", { class: "soft" }, CLUSTER_ADVICE)),
		h("p", { class: "soft" }, "After accepting, start your training script."),
		renderAnswerButtons(() => accept(card.id, { cluster: cluster.value.trim(), terms: getRequestRecipients(card).getTerms() }), () => decline(card.id, false), block),
	);
}

function renderProgress(task) {
	const latest = task.custom.history.at(-1),
		place = task.custom.cluster ? ` in cluster ${task.custom.cluster}` : "",
		traffic = task.bytes_sent ? ` ${formatBytes(task.bytes_sent)} sent.` : "";
	return [
		task.wait && h("p", {}, task.wait.text),
		task.warning && h("p", { class: "trouble" }, `${capitalize(task.warning)}.`),
		task.notice && h("p", {}, `${capitalize(task.notice)}.`),
		task.custom.epsilon != null && h("p", {}, `Privacy spent so far: ε ${task.custom.epsilon.toFixed(2)}.`),
		latest && h("p", { class: "soft" }, `Last round: ${pluralize(latest.devices, "device")}${place}, ${pluralize(latest.examples, "example")}.${traffic}`),
	];
}

export function renderCustomSummary(task) {
	const metrics = Object.entries(task.custom.history.at(-1)?.metrics ?? {}).slice(0, 3);
	return renderTaskRow(task, {
		outcome: `${describeRounds(task.custom)}.`,
		links: h("a", { href: `#/learning/${encodeURIComponent(task.name)}` }, "How it learned"),
		score: metrics.length > 0 && metrics.map(([name, value], index) => [index ? ", " : "", `${name} `, h("b", { class: "now" }, formatMetric(value))]),
		wait: task.wait?.text,
		details: renderProgress({ ...task, wait: null }),
	});
}

export function renderCustomLearning(task, card) {
	const { history } = task.custom,
		names = [...new Set(history.flatMap((entry) => Object.keys(entry.metrics)))],
		curves = names.map((name) => [name, history.filter((entry) => Object.hasOwn(entry.metrics, name)).map((entry) => [entry.round, entry.metrics[name]])]);
	curves.push(["Devices in the round", history.map((entry) => [entry.round, entry.devices])]);
	return [
		h("h1", {}, h("span", { class: "asked" }, card.about || task.name), `${describeRounds(task.custom)}.`),
		h("div", { class: "origin" }, renderProgress(task), task.wait?.action && renderAction(task.wait.action)),
		history.length > 0 && h("section", {}, h("h2", {}, "Averages over the devices"), h("div", { class: "plots" }, curves.map(renderCurve))),
		task.custom.devices.length > 1 && renderDevices(task.custom.devices),
		h("section", {}, h("h2", {}, "The task"), h("div", {}, renderTerms(card))),
	];
}

function renderCurve([name, points]) {
	const plot = renderPlot(name, points, ["Round", name], { isCurve: points.length > 1 });
	return withTableToggle(name, plot, ["Round", name], () => points.map(([round, value]) => [String(round), formatMetric(value)]));
}
