// Client for the daemon's REST API, with one function per endpoint. Error responses are thrown as Errors.

import { EVENT_EFFECTS } from "./events.js";

const ROOT = "/api/v1";
const HIDDEN_POLL_MS = 60_000;
const KEY_ITEM = "chinwag-key";

/** Return the page key, which the daemon requires besides the cookie. Unlike the cookie, it never reaches another port of this host. */
const getKey = () => localStorage.getItem(KEY_ITEM) ?? "page";

/** Send a request to the API. Another site would need a CORS preflight to send its header, and the daemon refuses those. */
export const fetchRoute = (path, { headers, ...options }) =>
	fetch(ROOT + path, { ...options, headers: { "X-Chinwag": getKey(), ...headers } }).catch(() => {
		throw new Error("The connection to the device was lost.");
	});

/** Convert the body of an error response to an Error. */
export const toError = ({ error, action, details }, status) => Object.assign(new Error(error), { action, details, status });

/** Return the URL of a route for an image, link or event stream, none of which can send a header. */
export const buildUrl = (path) => `${ROOT}${path}?page_key=${getKey()}`;

let currentAnswers = {};

/** Return the owner's answers to the doubts that stopped the last attempt of the running action. */
export const getAnswers = () => currentAnswers;

/** Run an action so that each acceptance in it includes the mapping entries that answer the doubts of its last attempt. */
export async function runWithAnswers(answers, action) {
	currentAnswers = answers;
	try {
		await action();
	} finally {
		currentAnswers = {};
	}
}

async function call(method, path, body) {
	if (/\/(accept|extend)$/.test(path) && Object.keys(currentAnswers).length > 0) body = { ...body, map: { ...body.map, ...currentAnswers } };
	const isFile = body instanceof Blob;
	const response = await fetchRoute(path, {
		method,
		headers: body && !isFile ? { "Content-Type": "application/json" } : {},
		body: isFile ? body : body && JSON.stringify(body),
	});
	if (response.status === 401 && path !== "/session") dispatchEvent(new Event("loggedout"));
	if (response.headers.has("X-Chinwag-Key")) localStorage.setItem(KEY_ITEM, response.headers.get("X-Chinwag-Key"));
	const payload = await response.json();
	if (!response.ok) throw toError(payload, response.status);
	return payload;
}

export const get = (path) => call("GET", path);
export const post = (path, body = {}) => call("POST", path, body);
const encode = encodeURIComponent;

/** Exchange the single-use token of a login link for a session cookie. */
export const redeemLoginToken = (token) => post("/session", { word: token });

/** Exchange the remote-access password for a session cookie. */
export const signIn = (password) => post("/session", { password });

export const load = async () => {
	const [main, sharing, { datasets }, { grants }, defaultUpdates] = await Promise.all([loadMain(), loadSharing(), get("/datasets"), get("/standing-grants"), get("/default-updates")]);
	return { ...main, ...sharing, datasets, standing: grants, defaultUpdates };
};

/** Load the daemon's record of what is shared now, and the daily totals of its audit log. */
export async function loadSharing() {
	const [{ activities, clock }, { days }] = await Promise.all([get("/sharing"), get("/sent/days")]);
	return { sharing: activities, clock, sent: days };
}

const loadMain = async () => {
	const [{ budgets }, { grants }, treeLimits, { studies }, { approvals, optional }, status, peers, tasks, declined, pending, data] = await Promise.all([
		get("/budgets"),
		get("/grants"),
		get("/tree-limits"),
		get("/studies"),
		get("/approvals"),
		get("/status"),
		get("/peers"),
		get("/tasks"),
		get("/declined"),
		get("/pending"),
		get("/data"),
	]);
	return {
		status,
		peers: peers.peers,
		missingLinks: peers.missing_links,
		studies,
		budgets,
		grants,
		treeLimits,
		approvals,
		optionalApprovals: optional,
		tasks: tasks.tasks,
		declined,
		pending: pending.pending,
		data: data.data,
		file: data,
	};
};

export const preview = (id, params) => (params ? post : get)(`/tasks/${id}/preview`, params);
export const uploadFile = (file, layout) => post(`/data?${new URLSearchParams({ name: file.name, ...layout })}`, file);
export const setLayout = (layout) => post("/data/layout", layout);
export const setTarget = (target, payload) => post("/data/target", { target, ...payload });
export const createTask = (card) => post("/tasks", card);
export const accept = (id, params) => post(`/tasks/${id}/accept`, params);
export const decline = (id, forever) => post(`/tasks/${id}/decline`, { forever });
export const undecline = (id) => post(`/declined/${id}/undo`);
export const grant = (id, terms) => post(`/tasks/${id}/grant`, terms);
export const pause = (isPaused) => post(isPaused ? "/pause" : "/resume");
export const getAllDays = () => get("/sent/days?last=100000");
export const leave = (id, erase, at_once) => post(`/tasks/${id}/leave`, { erase, at_once });
export const invite = () => post("/invites", { confirm: true });
export const join = (link, leave_network, at) => post("/join", { link, leave_network, at });
export const admit = (id, yes) => post(`/pending/${id}`, { yes });
export const addRelay = (params) => post("/relays", params);
export const removeRelay = (url) => post("/relays/leave", { url });
export const rename = (peer, name) => post(`/peers/${peer}/name`, { name });
export const revoke = (peer) => post("/revocations", { peer });
export const getForm = (name) => get(`/predict/${encode(name)}`);

/** Subscribe to the daemon's events. `onEvent` receives the type and fields, and `onOffline` whether the connection is down. */
export function subscribe(onEvent, onOffline) {
	// All tabs share six connections, so a hidden tab gives up its stream. It polls, to keep the count of requests in its title.
	let stream = document.hidden ? null : openStream(onEvent, onOffline);
	document.addEventListener("visibilitychange", () => {
		stream?.close();
		if (document.hidden) return;
		stream = openStream(onEvent, onOffline);
		onEvent("gap", {});
	});
	setInterval(() => document.hidden && onEvent("gap", {}), HIDDEN_POLL_MS);
}

function openStream(onEvent, onOffline) {
	const stream = new EventSource(buildUrl("/events"));
	stream.onopen = () => onOffline(false);
	stream.onerror = () => {
		onOffline(true);
		// A browser does not reconnect after an error response. This request finds out whether the session has ended.
		if (stream.readyState === EventSource.CLOSED) get("/status").catch(() => null);
	};
	for (const kind of Object.keys(EVENT_EFFECTS)) stream.addEventListener(kind, (event) => onEvent(kind, JSON.parse(event.data)));
	return stream;
}
