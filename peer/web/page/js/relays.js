// Settings for the MQTT brokers that relay connections to devices on other networks.

import { actionButton } from "./action-button.js";
import { addRelay, removeRelay } from "./api.js";
import { h } from "./dom.js";
import { state } from "./state.js";
import { pluralize } from "./format.js";

let draft = null; // The form is kept so that input survives re-rendering.

export function renderRelays() {
	return h(
		"section",
		{},
		h("h2", {}, "On other networks"),
		h(
			"div",
			{},
			state.status.relays.length > 0 && h("ul", { class: "rows" }, state.status.relays.map(renderBroker)),
			...state.status.published.filter(({ broker }) => !state.status.relays.some(({ url }) => url === broker)).map(renderEndedPublication),
			(draft ??= renderRelayForm()),
		),
	);
}

function renderEndedPublication({ task, broker }) {
	const ending = `${task} is no longer published, because this device has stopped using ${broker}. `;
	return h("p", { class: "trouble" }, ending, "To move or end the publication, follow ", h("code", {}, "chinwag status"), ".");
}

function renderBroker({ url, is_connected: isConnected, trouble, members }) {
	const details = isConnected ? `Connected. ${pluralize(members, "other device")} there.${trouble ? ` But ${trouble}.` : ""}` : `Not connected: ${trouble ?? "still trying"}.`;
	const name = url.replace(/^\w+:\/\//, "");
	return h(
		"li",
		{},
		h("div", {}, h("h3", {}, name), h("p", { class: "soft" }, details)),
		h(
			"div",
			{},
			actionButton("Stop using it", `${name} is not used any more.`, () => removeRelay(url), { class: "button plain" }),
		),
	);
}

function renderRelayForm() {
	const field = (label, name, props) => h("label", {}, h("span", {}, label), h("input", { name, autocomplete: "off", ...props }));
	const fields = h(
		"form",
		{ class: "terms" },
		field("Broker", "url", { placeholder: "mqtt://192.168.1.10", required: true }),
		field("User", "user", {}),
		field("Password", "password", { type: "password" }),
		h("label", { class: "tick" }, h("input", { name: "unencrypted", type: "checkbox" }), "Allow an unencrypted password"),
		h(
			"details",
			{},
			h("summary", {}, "Certificates"),
			h("p", { class: "soft" }, "Files on this device, if the broker needs them."),
			field("Certificate authority", "authority"),
			field("Client certificate", "certificate"),
			field("Client key", "key"),
		),
	);
	const use = async () => {
		const details = Object.fromEntries([...new FormData(fields)].filter(([, value]) => value));
		if (!details.url) throw new Error("Enter the broker’s address.");
		await addRelay({ ...details, unencrypted: "unencrypted" in details });
		draft = null;
	};
	fields.append(h("div", { class: "acts" }, actionButton("Use this broker", "Devices on other networks can be reached now.", use)));
	fields.addEventListener("submit", (event) => {
		event.preventDefault();
		fields.querySelector(".acts button").click();
	});
	return h(
		"details",
		{ name: "relay" },
		h("summary", {}, "Reach devices elsewhere"),
		h(
			"p",
			{},
			"Connect through an MQTT broker that both devices can reach, such as Home Assistant’s. It only relays encrypted data. Do the same on the other device.",
		),
		fields,
	);
}
