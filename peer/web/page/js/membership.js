// The parts of the Devices view that keep a network alive: warnings, second inviters, shared invitations and recovery.

import { actionButton } from "./action-button.js";
import { get, post } from "./api.js";
import { checkFields, createInput, renderField, renderFold } from "./controls.js";
import { h, renderCommand } from "./dom.js";
import { formatList, formatMoment, pluralize } from "./format.js";
import { renderRequestCard, renderShortForm } from "./request-card.js";
import { renderNotice } from "./request-notices.js";
import { isOnline, state } from "./state.js";

const DAY_S = 86400;

const EXPIRED = { kind: "expiring", message: "This device’s membership has expired, so it cannot connect to the others." };

const ADVICE = {
	expiring: "Switch on a device that can invite. If all of them are lost, recover the network under Devices.",
	"single-inviter": "On the network’s founder, choose “Change” beside another device, and then “Let it invite”.",
	"recovery-incomplete": "Give them a recovery link, and remove any device that is lost.",
	"revocation-pending": "Remove or keep each under Devices.",
	"revocation-withheld": "On the network’s founder, remove or keep each under Devices.",
	restored: "Sharing shows what this device shares now.",
	"invites-closed": "Create a new invitation if devices still have to join.",
};

// The daemon does not store links, so the last one of each kind survives re-rendering here.
const links = { shared: null, recovery: null };

function listWarnings() {
	const { status } = state;
	if (!status.is_revoked && status.certificate_until <= Date.now() / 1000) return [EXPIRED];
	return status.membership.warnings;
}

/** Warn on Home when the membership is about to end, a revocation waits or the device was restored. The other warnings are not urgent, and appear under Devices. */
export const renderExpiryNotices = () =>
	listWarnings()
		.filter(({ kind }) => ["expiring", "revocation-pending", "restored"].includes(kind))
		.map(({ kind, message }) => renderNotice(`${message} `, ADVICE[kind], ...(kind === "restored" ? ["#/sharing", "See Sharing"] : ["#/devices", "See devices"])));

/** A network starts with one inviter. That is advice, and becomes a warning only once there is none. */
const isAdvice = ({ kind }) => kind === "single-inviter" && state.status.membership.inviters.length > 0;

export function renderMembershipWarnings() {
	const advise = (kind) => (kind === "single-inviter" ? ADVICE.expiring : ADVICE[kind]);
	return listWarnings()
		.filter((warning) => warning.kind !== "revocation-pending" && !isAdvice(warning))
		.map(({ kind, message }) => renderNotice(`${message} `, advise(kind)));
}

export const renderInviterAdvice = () =>
	listWarnings()
		.filter(isAdvice)
		.map(({ kind, message }) => h("p", { class: "soft origin" }, `${message} ${ADVICE[kind]}`));

/** Render a sentence of the daemon, in which backticks enclose commands. */
function renderSentence(sentence) {
	const parts = sentence.split("`").map((text, index) => (index % 2 ? h("code", {}, text) : text));
	return h("p", {}, parts);
}

/** Fill `container` with what removing a device would do to the models and to new tasks. */
export function showRevocationEffects(container, id) {
	get(`/peers/${id}/revocation`).then(
		({ effects, refusal }) => container.replaceChildren(...(refusal ? [refusal] : effects).map(renderSentence)),
		(error) => container.replaceChildren(h("p", {}, error.message)),
	);
}

/** Ask the founder's owner about each revocation that is not in force. */
export const renderPendingRevocations = () => state.status.membership.pending_revocations.map(renderPendingRevocation);

function renderPendingRevocation({ id, name, message }) {
	const effects = h("div", { class: "stack" });
	showRevocationEffects(effects, id);
	const peer = state.peers.find((known) => known.id === id);
	const remove = actionButton(`Remove ${name}`, `${name} was removed.`, () => post("/revocations", { peer: id }), { class: "button plain" });
	const keep = actionButton(`Keep ${name}`, `${name} stays a member.`, () => post(`/peers/${id}/keep`), { class: "button plain" });
	return renderRequestCard(
		h("h2", {}, `Remove ${name}?`),
		h("p", {}, `${message} Removing it cannot be undone.`),
		peer && renderDependents(peer),
		effects,
		h("div", { class: "acts" }, remove, keep),
	);
}

/** After a recovery, offer to move the former founder's standing consent to the new founder. */
export function renderConsentMoves() {
	const { founder: founderId, former_founders: former } = state.status.membership;
	const founder = state.peers.find(({ id }) => id === founderId);
	if (!founder) return null;
	const active = state.standing.filter((grant) => grant.state === "active");
	const covered = active.filter(({ terms }) => terms.device === founderId).map(({ terms }) => terms.dataset);
	const movable = active.filter(({ terms }) => former.includes(terms.device) && !covered.includes(terms.dataset));
	return movable.map((grant) => renderConsentMove(grant, founder));
}

function renderConsentMove({ id, terms }, founder) {
	const path = `/standing-grants/${id}/move`;
	const button = actionButton("Move the consent", `${founder.name} has your standing consent.`, () => post(path, { device: founder.id }));
	const form = h("div", { class: "stack" });
	post(path, { device: founder.id, dry_run: true }).then(
		(draft) => form.replaceChildren(...renderShortForm(draft.form, terms.dataset_name), h("div", { class: "acts" }, button)),
		(error) => form.replaceChildren(h("p", {}, error.message)),
	);
	return renderFold(`Move your standing consent for ${terms.dataset_name} from ${terms.device_name} to ${founder.name}`, form);
}

/** Offer an invitation for several devices, and list the open invitations so that they can be withdrawn. */
export function renderSharedInvitations() {
	if (!state.status.may_invite) return null;
	const devices = createInput("invite-devices", { type: "number", min: 1, value: 10, required: true });
	const days = createInput("invite-days", { type: "number", min: 0.01, max: 30, step: "any", value: 1, required: true });
	const create = async () => {
		checkFields(devices, days);
		links.shared = await post("/invites", { devices: Number(devices.value), ttl_s: Math.round(Number(days.value) * DAY_S) });
	};
	const open = h("div", { class: "stack" });
	const shown = links.shared;
	const warning = h("p", {}, "Run this on each device. Anyone with the link can join without comparing words, so treat it like a password.");
	const link = shown && h("div", {}, warning, renderCommand(`chinwag setup ${shown.link}`));
	const fold = renderFold(
		"Invite several devices, or withdraw an invitation",
		renderField("Number of devices", devices),
		renderField("Days for which the link works", days),
		h("div", { class: "acts" }, actionButton("Create the link", "The link is ready.", create, { class: "button plain" })),
		link,
		open,
	);
	fold.open = Boolean(shown);
	const showOpen = ({ invites }) => {
		open.replaceChildren(...invites.map(renderOpenInvitation));
		if (shown && !invites.some(({ id }) => id === shown.id)) link.remove(); // It was withdrawn elsewhere, or is used up.
	};
	get("/invites").then(showOpen, (error) => open.replaceChildren(h("p", {}, error.message)));
	return fold;
}

function renderOpenInvitation({ id, devices, expires }) {
	const admits = devices === null ? "former members" : pluralize(devices, "more device");
	const withdraw = async () => {
		await post(`/invites/${id}/withdraw`);
		for (const kind of Object.keys(links)) if (links[kind]?.id === id) links[kind] = null;
	};
	const button = actionButton(`Withdraw ${id}`, "The invitation was withdrawn.", withdraw, { class: "button plain" });
	return h("div", { class: "acts" }, h("p", {}, `Open for ${admits} until ${formatMoment(expires)}.`), button);
}

/** Offer to make this device the founder, or to create another recovery link if it has become that. */
export function renderRecovery() {
	const { is_founder: isFounder, awaiting_recovery: awaited } = state.status.membership;
	if (isFounder && !awaited.length && !links.recovery) return null;
	const create = async () => {
		links.recovery = await post("/recovery", { replace_root: true });
	};
	const label = isFounder ? "Create a recovery link" : "Make this device the founder";
	const fold = renderFold(
		"Recover the network",
		!isFounder && [
			h("p", {}, "If the device that founded the network is lost, one other device takes its place. Every device keeps its data, consent, privacy budgets and models."),
			h("p", {}, "Do this on one device only. If another device has given you a recovery link, paste it under “This device was invited”."),
		],
		h("div", { class: "acts" }, actionButton(label, "The recovery link is ready.", create, { class: "button plain" })),
		links.recovery && [
			h("p", {}, `On each other device, paste this link under “This device was invited”. It admits only members, until ${formatMoment(links.recovery.expires)}.`),
			renderCommand(links.recovery.link, "Copy the link"),
		],
	);
	fold.open = Boolean(links.recovery);
	return fold;
}

/** Ask for the owner's agreement after a recovery link was pasted in place of an invitation. */
export function renderRecoveryConsent(link) {
	const follow = async () => {
		await post("/recovery/join", { link });
		location.hash = "#/devices";
	};
	return h(
		"div",
		{},
		h("p", {}, "The device that made it becomes the network’s founder. This device keeps its data, consent, privacy budgets and models."),
		actionButton("Follow the recovery", "This device is in the recovered network.", follow, { class: "button plain" }),
	);
}

/** Let the founder make another device an inviter. */
export function renderPromotion(peer) {
	const member = state.status.members.find(({ id }) => id === peer.id);
	if (member?.may_invite) return h("p", {}, "It can invite devices and renew memberships.");
	if (!state.status.membership.is_founder || !isOnline(peer)) return null;
	const promote = () => post(`/peers/${peer.id}/promote`);
	return [
		h("p", {}, "A second device that can invite keeps the network running if this one is lost. It can add any device to the network."),
		actionButton("Let it invite", `${peer.name} can invite now.`, promote, { class: "button plain" }),
	];
}

/** Warn that removing an inviter also removes the devices whose certificates it signed, and offer to renew those first. */
export function renderDependents(peer) {
	const dependents = state.peers.filter((other) => other !== peer && other.state !== "revoked" && other.certified_by === peer.id);
	if (!dependents.length || !state.status.membership.is_founder) return null;
	const names = formatList(dependents.map(({ name }) => name));
	const renew = async () => {
		for (const { id } of dependents) await post(`/peers/${id}/renew`);
	};
	return [
		h("p", {}, h("strong", {}, `Removing it also removes ${names}, because it signed their certificates.`)),
		actionButton(`Keep ${names}`, "They have certificates from this device now.", renew, { class: "button plain" }),
	];
}
