// The map of who is connected to whom, with the links that are missing and the traffic that this device forwards.

import { get } from "./api.js";
import { renderSvgDisc } from "./disc.js";
import { createResponsiveBox, h, s } from "./dom.js";
import { formatBytes, formatList, pluralize } from "./format.js";
import { isOnline, state } from "./state.js";

const MAX_DRAWN_DEVICES = 13; // More names do not fit at phone width. The list of devices still gives each route.
const MAX_NAME_LENGTH = 14;
const MAX_EXPLAINED_LINKS = 5;
const POLL_MS = 5000;

const LINE_STYLES = {
	direct: { stroke: "var(--edge)", "stroke-width": 2 },
	broker: { stroke: "var(--edge)", "stroke-width": 2, "stroke-dasharray": "2 5" },
	missing: { stroke: "var(--orange)", "stroke-width": 2, "stroke-dasharray": "8 6" },
};
const LINE_LABELS = { direct: "connected", broker: "through a broker", missing: "cannot connect" };

const getName = (id) => (id === state.status.peer ? state.status.name : (state.peers.find((peer) => peer.id === id)?.name ?? "another device"));
const isMissing = (first, second) => state.missingLinks.some(({ devices }) => devices.includes(first) && devices.includes(second));

/** Return true if a device may be running, but has no connection to this one. */
export const isCutOff = (peer) => isMissing(state.status.peer, peer.id);

/** Say through what an online device is reached, or return "" if it is connected directly. */
export function describeRoute({ connection }) {
	if (connection.kind === "broker") return "through a broker";
	return connection.via.length ? `through ${connection.via.map(getName).join(", then ")}` : "";
}

/** Return true if two other devices are connected without a forwarder, as far as this device knows. */
export function areNeighbours(first, second) {
	if (first.connection.neighbours) return first.connection.neighbours.includes(second.id);
	if (second.connection.neighbours) return second.connection.neighbours.includes(first.id);
	// A device that lacks a link reports its neighbours, unless its release is too old for that.
	return isOnline(first) && isOnline(second) && (first.connection.can_forward || second.connection.can_forward);
}

/** Call `onChange` when a route changes while the map is shown, because that causes no event. */
export function watchConnections(onChange) {
	const summarize = (peers, missingLinks) => JSON.stringify([Object.fromEntries(peers.map((peer) => [peer.id, peer.connection])), missingLinks]);
	setInterval(async () => {
		if (document.hidden || !document.getElementById("connections")) return;
		const latest = await get("/peers").catch(() => null); // The event stream reports connection loss.
		if (latest && summarize(latest.peers, latest.missing_links) !== summarize(state.peers, state.missingLinks)) onChange();
	}, POLL_MS);
}

export function renderConnections(members) {
	if (members.length < 2) return null;
	// The list of devices already explains this device's own missing links.
	const explained = state.missingLinks.filter(({ devices }) => !devices.includes(state.status.peer)).slice(0, MAX_EXPLAINED_LINKS),
		links = listLinks(members),
		kinds = Object.keys(LINE_LABELS).filter((kind) => links.some((link) => link.kind === kind));
	return h(
		"section",
		{ id: "connections" },
		h("h2", {}, "Who reaches whom"),
		h(
			"div",
			{ class: "stack" },
			members.length < MAX_DRAWN_DEVICES && [
				createResponsiveBox("network", (width) => drawMap(members, links, width)),
				h("p", { class: "soft tools" }, kinds.map(renderLegendEntry)),
			],
			explained.map(({ why, next }) => [h("p", {}, why), h("p", {}, h("strong", {}, `To repair it, ${next}`))]),
			h("p", { class: "soft" }, "Devices without a link of their own talk through others, which see only encrypted data. ", describeForwarding()),
		),
	);
}

function describeForwarding() {
	const { forwarding } = state.status;
	if (forwarding.state === "off") return "This device forwards nothing, because its settings say forward = false.";
	if (forwarding.state === "metered") return "This device forwards nothing now, because its network may be metered.";
	if (!forwarding.forwarded_bytes) return "This device has not had to forward anything.";
	return `This device forwards ${pluralize(forwarding.n_streams, "connection")}, ${formatBytes(forwarding.forwarded_bytes)} so far.`;
}

/** List the lines of the map as {ends: [id, id], kind}. A forwarded connection has none, because it follows the other lines. */
function listLinks(members) {
	const links = state.missingLinks.map(({ devices }) => ({ ends: devices, kind: "missing" }));
	for (const [index, peer] of members.entries()) {
		const { kind } = peer.connection;
		if (kind === "direct" || kind === "broker") links.push({ ends: [state.status.peer, peer.id], kind });
		for (const other of members.slice(index + 1)) if (areNeighbours(peer, other)) links.push({ ends: [peer.id, other.id], kind: "direct" });
	}
	return links;
}

const renderLegendEntry = (kind) =>
	h(
		"span",
		{},
		s("svg", { width: 32, height: 10, "aria-hidden": "true" }, s("line", { x1: 0, y1: 5, x2: 26, y2: 5, style: LINE_STYLES[kind] })),
		LINE_LABELS[kind],
	);

function drawMap(members, links, availableWidth) {
	const me = { id: state.status.peer, name: state.status.name, note: "this device", isRunning: true },
		devices = [me, ...members.map(describeDevice)],
		width = Math.min(availableWidth, 560),
		height = devices.length > 6 ? 440 : 280,
		places = new Map();
	// On a ring, no line passes through a third device.
	for (const [index, device] of devices.entries()) {
		const angle = -Math.PI / 2 + (2 * Math.PI * index) / devices.length,
			x = width / 2 + (width / 2 - 56) * Math.cos(angle),
			y = height / 2 + (height / 2 - 56) * Math.sin(angle);
		places.set(device.id, { ...device, x, y, isAbove: Math.sin(angle) < -0.01, anchor: chooseAnchor(Math.cos(angle)) });
	}
	const drawn = links.filter(({ ends }) => ends.every((id) => places.has(id))),
		bottom = Math.max(...[...places.values()].map(({ y }) => y + 56));
	return s(
		"svg",
		{ width, height: bottom, role: "img", "aria-label": describeMap(devices, drawn) },
		drawn.map(({ ends, kind }) => {
			const [from, to] = ends.map((id) => places.get(id));
			return s("line", { "data-link": kind, x1: from.x, y1: from.y, x2: to.x, y2: to.y, style: LINE_STYLES[kind] });
		}),
		[...places.values()].map(drawDevice),
	);
}

/** Let the labels point outwards near the top and the bottom of the ring, where devices stand side by side. */
function chooseAnchor(cosine) {
	if (Math.abs(cosine) < 0.01 || Math.abs(cosine) > 0.55) return "middle";
	return cosine > 0 ? "start" : "end";
}

function describeDevice(peer) {
	const isRunning = isOnline(peer) || isCutOff(peer);
	let note = isRunning ? "unreachable" : "offline";
	if (isOnline(peer)) note = peer.connection.via.length ? `via ${getName(peer.connection.via[0])}` : "";
	return { id: peer.id, name: peer.name, note, isRunning };
}

/** Shorten a long name in its middle, unless another device would then look the same. */
function shorten(name) {
	const cut = (text) => (text.length > MAX_NAME_LENGTH ? `${text.slice(0, MAX_NAME_LENGTH / 2)}…${text.slice(1 - MAX_NAME_LENGTH / 2)}` : text);
	return [state.status, ...state.peers].some((other) => other.name !== name && cut(other.name) === cut(name)) ? name : cut(name);
}

function drawDevice({ name, note, isRunning, x, y, isAbove, anchor }) {
	const halo = { "paint-order": "stroke", stroke: "var(--page)", "stroke-width": "6px" },
		left = x + { start: -12, middle: 0, end: 12 }[anchor],
		top = isAbove ? y - (note ? 38 : 21) : y + 31;
	return [
		s("circle", { class: "ground", cx: x, cy: y, r: 17 }),
		renderSvgDisc(x, y, 12, !isRunning),
		s("text", { x: left, y: top, class: "name", style: { "text-anchor": anchor } }, shorten(name)),
		note ? s("text", { x: left, y: top + 17, class: "soft", style: { ...halo, "text-anchor": anchor } }, shorten(note)) : null,
	];
}

function describeMap(devices, links) {
	const sentences = devices.map(({ id, name }) => {
		const others = links.filter(({ ends, kind }) => kind !== "missing" && ends.includes(id)).map(({ ends }) => getName(ends.find((end) => end !== id)));
		return `${name} is connected to ${others.length ? formatList(others) : "no device"}.`;
	});
	return sentences.join(" ");
}
