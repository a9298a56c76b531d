// Access from phones: the code that logs one in, and the list of their sessions.

import { actionButton } from "./action-button.js";
import { get, post } from "./api.js";
import { renderFold, renderSection } from "./controls.js";
import { h, renderCommand } from "./dom.js";
import { formatAgo, formatTime } from "./format.js";
import { renderQrCode } from "./qr-code.js";

const POLL_MS = 2000;

let link = null; // The open code survives re-rendering.

/** True in a browser on another device, which the daemon serves only over HTTPS. */
export const IS_REMOTE = location.protocol === "https:";

/** Render the section on phones. It follows the sessions while a code is open, because a login causes no event. */
export function renderPhones() {
	const box = h("div", { class: "stack phones" });
	let shown = null;
	async function load() {
		const phones = await get("/phones");
		const isUsed = phones.sessions.some(({ id }) => !link?.knownIds.includes(id));
		if (link && (isUsed || phones.port === null || link.expires < Date.now() / 1000)) link = null;
		if (shown !== JSON.stringify([phones, link])) box.replaceChildren(...renderAccess(phones).flat().filter(Boolean));
		shown = JSON.stringify([phones, link]);
		if (link) setTimeout(() => box.isConnected && load().catch(() => null), POLL_MS);
	}
	load().catch((error) => box.replaceChildren(h("p", { class: "trouble" }, error.message)));
	return renderSection("Phones", box);
}

function renderAccess({ port, sessions }) {
	const create = async () => {
		const created = await post("/phones/link");
		link = { ...created, expires: Date.now() / 1000 + created.valid_s, knownIds: sessions.map(({ id }) => id) };
	};
	const connect = !IS_REMOTE && !link && actionButton("Connect a phone", "The code is ready to be scanned.", create);
	const switchOff = port !== null && actionButton("Switch access off", "Access from phones is off.", () => post("/phones/off"), { class: "button plain" });
	return [
		h("p", {}, port === null ? "A phone on the same network can use this page, for example to take photos. Access is off." : `Access from phones is on, at port ${port}.`),
		link && renderLink(link),
		sessions.length > 0 && h("ul", { class: "chosen-classes" }, sessions.map(renderSession)),
		h("div", { class: "acts" }, connect, switchOff),
	];
}

const renderLink = ({ qr, url, other_urls: otherUrls, warning, fingerprint, expires }) =>
	h(
		"div",
		{ class: "letter invite" },
		renderQrCode(qr),
		h(
			"div",
			{ class: "stack" },
			h("p", {}, h("strong", {}, "Scan this code with a phone on the same network. "), warning),
			h("p", { class: "soft" }, `The code works once, until ${formatTime(expires)}. Whoever scans it can use this page.`),
			otherUrls.length > 0 && renderFold("Links for other networks", ...otherUrls.map((each) => renderCommand(each, "Copy the link"))),
			renderFold("The link and the certificate", renderCommand(url, "Copy the link"), h("p", { class: "soft" }, `SHA-256 fingerprint: ${fingerprint}`)),
		),
	);

const renderSession = ({ id, system, address, since }) =>
	h(
		"li",
		{},
		h("span", {}, h("b", {}, system), ` at ${address}, logged in ${formatAgo(since)}`),
		actionButton("Log out", "The phone is logged out.", () => post(`/phones/${id}/end`), { class: "quiet" }),
	);
