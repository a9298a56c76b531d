// The answer “All these devices are mine”, which the daemon words, and the choices that follow from it.

import { actionButton } from "./action-button.js";
import { get, post } from "./api.js";
import { renderParagraphs } from "./controls.js";
import { h } from "./dom.js";
import { state } from "./state.js";

const MAX_NAME_POLLS = 50;
const NAME_POLL_MS = 200;
const BEST_MODEL_NOTE = "Each device answers with the best model for its rows. You can change that for a task under “How it learned”.";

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

async function allowInviter(inviter) {
	await waitForName(inviter);
	await post("/standing-grants", { device: inviter, until: null, open_tasks: true, later_columns: true });
}

/** Record the answer. A device that was invited and has data also gives its inviter standing consent. */
export async function agreeToOwnDevices() {
	const { inviter } = await post("/own-devices");
	if (inviter && state.datasets.some((dataset) => dataset.is_default)) await allowInviter(inviter);
}

/** Render the last step for an owner who answered before this device had any data. */
export function renderPendingConsent() {
	const { is_agreed: isAgreed, inviter } = state.ownDevices;
	const dataset = state.datasets.find((each) => each.is_default);
	if (!isAgreed || !inviter || !dataset || state.standing.some((grant) => grant.terms.device === inviter)) return null;
	const name = state.peers.find((peer) => peer.id === inviter)?.name ?? "the first device";
	const question = h("strong", {}, `Use ${dataset.name} for the tasks of ${name}? `);
	const consequence = "You said that all these devices are yours, so this one would take part without asking.";
	const button = actionButton(`Use ${dataset.name}`, "Saved.", () => allowInviter(inviter));
	return h("div", { class: "ask" }, h("p", {}, question, consequence), h("div", {}, button));
}
