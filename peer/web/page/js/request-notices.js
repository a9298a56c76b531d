// The banners on Home: the device's warnings, waiting requests, and those that standing consent has accepted.

import { h } from "./dom.js";
import { formatList } from "./format.js";
import { isOwnTask } from "./request-card.js";
import { nameDevice } from "./sharing-record.js";
import { getApprovals, getOffers, getStudyRequests, getVerticalRequests, state } from "./state.js";

const ACCEPTANCE_NOTICE_S = 86_400; // How long Home announces a request that standing consent has accepted.

export const renderNotice = (who, what, href, act) =>
	h("div", { class: "ask" }, h("p", {}, h("strong", {}, who), what), href && h("a", { class: "button plain", href }, act));

export const renderDeviceWarnings = () =>
	(state.status.device_warnings ?? []).map(({ message, next, hint }) => renderNotice("", `${message} Next: ${next} (${hint}).`));

const renderRequestNotice = (form, requester = form.requester, href = "#/sharing") =>
	renderNotice(`${requester} asks you `, `to ${form.request}.`, href, "See request");

const renderJoiningNotice = ({ refusal }) =>
	refusal ? renderNotice("", refusal, "#/devices", "See devices") : renderNotice("This device waits to join. ", "Do both screens show the same words?", "#/devices", "Compare");

function renderOfferNotice(card) {
	if (isOwnTask(card)) return renderNotice("This device has yet ", `to ${card.form.request}.`, "#/sharing", "See request");
	return renderRequestNotice(card.form, card.author_name);
}

function renderAcceptanceNotices({ accepted, running, terms, state: validity }) {
	if (validity !== "active") return [];
	const recent = accepted.filter(({ at, name }) => running.includes(name) && Date.now() / 1000 - at < ACCEPTANCE_NOTICE_S);
	const reason = `${nameDevice(terms.device, terms.device_name)} has your standing consent.`;
	return recent.length ? renderNotice(`This device joined ${formatList(recent.map(({ name }) => name))}. `, reason, "#/sharing", "See sharing") : [];
}

export function renderRequestNotices() {
	if (state.status.is_revoked) return [];
	return [
		...getOffers().map(renderOfferNotice),
		...getApprovals().map((approval) => renderRequestNotice(approval.per_site_form ?? approval.form)),
		...getVerticalRequests().map((task) => renderRequestNotice(task.state === "offered" ? task.form : task.request_form)),
		...getStudyRequests().filter((study) => !study.held.length).map((study) => renderRequestNotice(study.form, study.analyst, `#/studies/${study.id}`)),
		state.status.joining && renderJoiningNotice(state.status.joining),
		...state.pending.map((guest) => renderNotice(`${guest.name} wants to join. `, "Do both screens show the same words?", "#/devices", "Compare")),
		...state.standing.flatMap(renderAcceptanceNotices),
	].filter(Boolean);
}
