// The answer “All these devices are mine”, which the daemon words, and the choices that follow from it.

import { actionButton } from "./action-button.js";
import { get, post } from "./api.js";
import { renderParagraphs } from "./controls.js";
import { h } from "./dom.js";
import { nameDevice } from "./sharing-record.js";
import { refresh, state } from "./state.js";

const ANSWER_KEY = "chinwag-own-devices";
const MAX_NAME_POLLS = 50;
const NAME_POLL_MS = 200;
const BEST_MODEL_NOTE = "Each device answers with the best model for its rows. You can change that for a task under Learning.";

export const renderOwnDevicesForm = () =>
	renderParagraphs([...state.ownDevices.form, BEST_MODEL_NOTE, "To stop sharing at any time, choose “Pause everything” under Sharing."], "soft");

/** Return true if this device's invitations should let the new device invite others. */
export const passesOnInviting = () => state.ownDevices.is_agreed && !state.ownDevices.inviter;

/** Wait until a device that has just invited this one has announced its name, which a standing consent states. */
async function waitForName(id) {
	for (let poll = 0; poll < MAX_NAME_POLLS; poll++) {
		const { peers } = await get("/peers");
		if (peers.some((peer) => peer.id === id && peer.own_name)) return;
		await new Promise((resolve) => setTimeout(resolve, NAME_POLL_MS));
	}
}

async function allowInviter(inviter, dataset) {
	await waitForName(inviter);
	await post("/standing-grants", { device: inviter, source: dataset.id, until: null, open_tasks: true, later_columns: true });
}

/** Return the datasets that the consent could cover: the default one, or else all. An upload on a request does not become the default. */
function listCandidates() {
	const defaults = state.datasets.filter((dataset) => dataset.is_default);
	return defaults.length ? defaults : state.datasets;
}

/** Record the answer. A device that was invited also gives its inviter standing consent, if it is clear for which dataset. */
export async function agreeToOwnDevices() {
	const { inviter } = await post("/own-devices");
	const datasets = listCandidates();
	if (inviter && datasets.length === 1) await allowInviter(inviter, datasets[0]);
}

/** Keep the answer until this device has the id `peer`, which it gets when its inviter confirms it. The answer survives a reload. */
export function rememberOwnDevices(peer) {
	if (peer) localStorage.setItem(ANSWER_KEY, peer);
	else localStorage.removeItem(ANSWER_KEY);
}

/** Record an answer that was given while joining, once this device is a member. */
export async function applyRememberedAnswer() {
	if (state.status.joining || localStorage.getItem(ANSWER_KEY) !== state.status.peer) return;
	localStorage.removeItem(ANSWER_KEY);
	await agreeToOwnDevices();
	await refresh();
}

/** Render the last step for an owner whose answer has not led to a standing consent yet. */
export function renderPendingConsent() {
	const { is_agreed: isAgreed, inviter } = state.ownDevices;
	const isSettled = state.standing.some((grant) => grant.terms.device === inviter && grant.state !== "damaged");
	if (!isAgreed || !inviter || isSettled || state.status.is_revoked) return null;
	const name = nameDevice(inviter, "the first device");
	const datasets = listCandidates();
	if (!datasets.length) return h("div", { class: "ask" }, h("p", {}, `Requests from ${name} still ask you first, because this device has no data yet.`));
	const question = h("strong", {}, `Use ${datasets.length > 1 ? "a dataset" : datasets[0].name} for the tasks of ${name}? `);
	const consequence = "You said that all these devices are yours, so this one would take part without asking.";
	const buttons = datasets.map((dataset) => h("div", {}, actionButton(`Use ${dataset.name}`, "Saved.", () => allowInviter(inviter, dataset))));
	return h("div", { class: "ask" }, h("p", {}, question, consequence), buttons);
}
