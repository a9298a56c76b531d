// The statements about what this device shares. They put the daemon's record into words, and infer nothing.

import { loadSharing } from "./api.js";
import { h } from "./dom.js";
import { formatList, formatNumber } from "./format.js";
import { patchChildren } from "./patch.js";
import { findSharing, state } from "./state.js";

const POLL_MS = 2000;
const MAX_LISTED_NAMES = 4; // Longer lists are replaced by a count.

const renderers = new WeakMap();

/** Create an element whose content follows the record and the audit log, also while its view is not redrawn. */
export function renderLive(tag, props, render) {
	const element = h(tag, { ...props, "data-live": true }, render());
	renderers.set(element, render);
	return element;
}

/** Poll the record, because sharing hours and other devices change it without an event. `onChange` is called after each change. */
export function followSharing(onChange) {
	const poll = async () => {
		const isNeeded = state.sharing.length > 0 && !document.hidden && !document.body.classList.contains("stale");
		const before = state.sharing;
		const loaded = isNeeded && (await loadSharing().catch(() => null)); // The event stream reports connection loss.
		setTimeout(poll, POLL_MS);
		if (!loaded || before !== state.sharing) return; // A reload has overtaken this request.
		Object.assign(state, loaded);
		for (const element of document.querySelectorAll("[data-live]")) patchChildren(element, renderers.get(element)());
		if (JSON.stringify(before) !== JSON.stringify(loaded.sharing)) onChange();
	};
	setTimeout(poll, POLL_MS);
}

export const listDevices = (names) => (names.length > MAX_LISTED_NAMES ? `${formatNumber(names.length)} devices` : formatList(names));

/** Return the name under which the page shows a device, and say if it is no longer a member. */
export function nameDevice(id, fallback = id.slice(0, 8)) {
	const peer = state.peers.find((each) => each.id === id);
	if (peer?.state === "revoked") return `${peer.name || fallback} (removed)`;
	return peer?.name || fallback;
}

/** Group [name, obstacle] pairs. Return the names without an obstacle, and a [reason, names] pair for each reason. */
function groupByObstacle(entries) {
	const listNames = (why) => entries.filter(([, obstacle]) => obstacle?.why === why).map(([name]) => name);
	const reasons = new Set(entries.map(([, obstacle]) => obstacle?.why).filter(Boolean));
	return [listNames(undefined), [...reasons].map((why) => [why, listNames(why)])];
}

/** Say with whom a task or study shares now, and why not with the others. */
export function describeSharing(id) {
	const record = findSharing(id);
	if (!record) return "";
	if (record.obstacle) return `Shares nothing now, because ${record.obstacle.why}.`;
	if (!record.devices.length) return "Shares nothing now, because no other device takes part.";
	const [recipients, others] = groupByObstacle(record.devices.map((device) => [nameDevice(device.id, device.name), device.obstacle]));
	const lead = recipients.length ? `Shares with ${listDevices(recipients)}.` : "Shares nothing now.";
	return [lead, ...others.map(([why, names]) => `Not with ${listDevices(names)}, because ${why}.`)].join(" ");
}

/** Return a [name, obstacle] pair for each task and study in which a device takes part. */
const listActivitiesOf = (peer) => state.sharing.flatMap(({ name, devices }) => devices.filter(({ id }) => id === peer.id).map(({ obstacle }) => [name, obstacle]));

export const listSharedWith = (peer) => groupByObstacle(listActivitiesOf(peer))[0];

/** Say what this device shares with another one now, and why not the rest. */
export function describeSharingWith(peer) {
	const [shared, others] = groupByObstacle(listActivitiesOf(peer).filter(([, obstacle]) => obstacle?.cause !== "ended"));
	const lead = shared.length ? `You share ${formatList(shared)} with it.` : "You share nothing with it now.";
	return [lead, ...others.map(([why, names]) => `Not ${formatList(names)}, because ${why}.`)].join(" ");
}

/** Return the audit log's totals of the device's current day, which need not be the browser's. */
export const listSentToday = () => state.sent.filter(({ day }) => day === state.clock.today);

/** Name the zone of the sharing hours and of the audit log's days, as in "CET, UTC+01:00". */
export function nameDeviceZone() {
	const { zone, utc_offset_s: offset } = state.clock;
	if (zone === "UTC") return zone;
	return `${zone}, UTC${offset < 0 ? "−" : "+"}${new Date(1000 * Math.abs(offset)).toISOString().slice(11, 16)}`;
}
