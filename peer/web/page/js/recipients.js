// The choice of the devices that may receive a task's data, including those that have not joined it yet.

import { h } from "./dom.js";
import { nameDevice } from "./sharing-record.js";
import { state } from "./state.js";

const OPEN_EFFECT = "This task is open: your recipients average your contribution with the others, and so carry it on to devices that you leave out.";
const SECURE_EFFECT = "This task is secure: its sums go to all of its devices, so this one stays away while you leave out any of them.";
const ROUND_EFFECT = "This device takes part only in rounds among your recipients. Their later rounds carry its contribution on.";

function describeEffect(card) {
	if (card.custom) return card.custom.protocol === "gossip" ? OPEN_EFFECT : ROUND_EFFECT;
	return card.privacy === "sums" ? SECURE_EFFECT : OPEN_EFFECT;
}

const renderTick = (input, label) => h("label", { class: "tick" }, input, label);

/** Create the choice. `only` holds the ids of the present recipients, or is null for all. `read` returns the new ones in that form. */
export function createRecipientChoice(card, only = null, labelOfAll = "Every device, also later ones") {
	const members = state.peers.filter((peer) => peer.state !== "revoked").map(({ id }) => id);
	const onchange = () => (everyone.checked = false);
	const boxes = [...new Set([...members, ...(only ?? [])])].map((id) => h("input", { type: "checkbox", value: id, checked: !only || only.includes(id), onchange }));
	const tickAll = () => boxes.forEach((box) => (box.checked ||= everyone.checked));
	const everyone = h("input", { type: "checkbox", checked: !only, onchange: tickAll });
	function read() {
		if (everyone.checked) return null;
		const chosen = boxes.filter((box) => box.checked).map((box) => box.value);
		if (!chosen.length) throw new Error("Tick at least one device to share with.");
		return chosen;
	}
	const ticks = [renderTick(everyone, labelOfAll), ...boxes.map((box) => renderTick(box, nameDevice(box.value)))];
	return { element: h("fieldset", { class: "ticks" }, h("legend", {}, "Share with"), h("p", { class: "soft" }, describeEffect(card)), ticks), read };
}

const requestChoices = new Map(); // By task. A request is redrawn while its owner reads it.

/** Return the choice for a request. `getTerms` returns the `terms` of its acceptance, which leave any earlier limits alone. */
export function getRequestRecipients(card) {
	const key = JSON.stringify(state.peers.map(({ id, state: presence }) => [id, presence === "revoked"]));
	const known = requestChoices.get(card.original_id);
	// A device that joins meanwhile must not undo a limit that the owner has begun to set.
	if (known && (known.key === key || !known.element.querySelector("input").checked)) return known;
	const { element, read } = createRecipientChoice(card, null, "No further limit");
	const getTerms = () => (read() ? { only: read() } : null);
	requestChoices.set(card.original_id, { key, element, getTerms });
	return requestChoices.get(card.original_id);
}
