// The kept models of a gossip-trained task, and the notice that one of them is served instead of the newest.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { renderTable } from "./charts.js";
import { renderSection } from "./controls.js";
import { h } from "./dom.js";
import { formatDate, formatList, formatTime, pluralize, toPercent } from "./format.js";

const renderChoice = (task, label, done, version) => actionButton(label, done, () => post(`/models/${task.id}/version`, { version }), { class: "button plain" });

/** Return the version that is served instead of the newest model, if any. */
const getVersion = ({ model_history: history }) => history?.pinned ?? history?.held;

/** Say that a kept model is served, or no longer is. `renderMessages` shows the warning of a hold, so `isWarned` leaves that out. */
export function renderVersionNotice(task, isWarned = false) {
	const history = task.model_history;
	if (!history?.is_notable) return null;
	const text = !(history.held && isWarned) && h("p", { class: history.held ? "trouble" : "" }, history.summary);
	const button = getVersion(task) && renderChoice(task, "Use the newest model", "This device now answers with the newest model.", null);
	return h("div", { class: "advice" }, text, button);
}

function formatScore(score, metric) {
	if (score == null) return "–";
	return metric === "accuracy" ? `${toPercent(score)}\u00a0%` : score.toFixed(2).replace("-", "−");
}

/** List the kept models, newest first, each with a button that pins it. */
export function renderModelHistory(task) {
	const history = task.model_history;
	if (!history?.models.length && !history?.summary) return null;
	const rows = [...history.models].reverse().map(({ version, kept_at: keptAt, n_devices: nDevices, devices, score }) => [
		version === history.pinned ? `${version}, pinned` : [renderChoice(task, `Pin\u00a0${version}`, `Version ${version} is pinned.`, version), version === history.held && h("small", { class: "interval" }, "in use")],
		`${formatDate(keptAt)}, ${formatTime(keptAt)}`,
		devices.length === nDevices && nDevices <= 4 ? formatList(devices) : pluralize(nDevices, "device"),
		formatScore(score, task.metric),
	]);
	return renderSection(
		"Kept models",
		renderVersionNotice(task) ?? (history.summary && h("p", {}, history.summary)),
		rows.length > 0 && renderTable("Kept models", ["Version", "Kept", "Devices", task.metric === "accuracy" ? "Accuracy" : "R²"], rows),
		h("p", { class: "soft" }, "The scores are for this device’s present rows. A pin sends nothing, and ends when rows are withdrawn or the task is revised."),
	);
}
