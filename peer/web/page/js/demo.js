// The demo page: local peers side by side, with their scores and their predictions for a drawn digit.

import { redeemLoginToken, get, post } from "./api.js";
import { renderScoreBar } from "./charts.js";
import { renderCommand, h, announce } from "./dom.js";
import { renderDisc, animateDisc } from "./disc.js";
import createPad from "./views/pad.js";
import { capitalize, spellCount, formatList, toPercent } from "./format.js";

const POLL_INTERVAL_MS = 500;
const PREDICTION_PAUSE_MS = 3000; // Predictions compete with gossip training for each peer's trainer.
const INITIAL_DIGIT = 7;

const main = document.getElementById("main"),
	headline = h("h1", {}, "The devices are starting."),
	progress = h("p", { class: "origin" }),
	list = h("ul", { class: "readers" }),
	padContainer = h("div"),
	pooled = h("p", { class: "soft" }),
	pixelGrid = h(
		"div",
		{ class: "seen", "aria-hidden": "true" },
		Array.from({ length: 64 }, () => h("i")),
	);
const devices = new Map(); // Device panels by name.
let ink = null,
	truth = null, // The true label of the drawing, if known.
	lastSnapshot = "",
	predictedAt = 0,
	isPredictionPending = false, // True if a running device has not yet returned a prediction.
	isOver = false,
	lastAnnouncement = "";

function createDevicePanel({ name, knows }) {
	const disc = renderDisc("large", "", ""),
		score = h("p"),
		pairing = h("p", { class: "soft" }),
		gone = h(
			"p",
			{ class: "soft", hidden: true },
			"Stopped. The others carry on, and may forget the digits that only this device has seen.",
		),
		bar = h("div"),
		toggle = h("button", { type: "button", class: "quiet", disabled: true });
	let isRunning = true,
		line = null;
	toggle.addEventListener("click", async () => {
		toggle.disabled = true;
		await post(`/demo/peers/${name}`, { is_running: !isRunning }).catch(handleError);
	});
	const item = h(
		"li",
		{},
		h("h2", {}, name),
		disc,
		h("p", { class: "ends" }, h("span", {}, "alone"), h("span", {}, "now")),
		h("p", {}, "has only seen ", h("b", {}, knows.join("\u00a0"))),
		bar,
		score,
		pairing,
		gone,
		toggle,
	);
	return {
		item,
		knows,
		get isRunning() {
			return isRunning;
		},
		follow(peer, running, isGossip) {
			isRunning = peer.is_running;
			item.classList.toggle("away", !isRunning);
			toggle.textContent = isRunning ? `Stop ${name}` : `Bring ${name} back`;
			toggle.disabled = isRunning && running < 2;
			gone.hidden = isRunning;
			score.hidden = bar.hidden = !isRunning;
			pairing.hidden = !isRunning || !isGossip || !peer.partner;
			pairing.textContent = `Exchange ${peer.exchanges}: paired with ${peer.partner}.`;
			if (peer.alone == null || peer.now == null) return;
			if (!line) bar.append((line = renderScoreBar(peer.alone, peer.alone)));
			requestAnimationFrame(() => line.move(peer.now)); // Wait one frame so that the change is animated.
			score.replaceChildren(
				"Right in ",
				h("b", { class: "now" }, toPercent(peer.now)),
				" of 100, alone in ",
				h("b", { class: "alone" }, toPercent(peer.alone)),
				".",
			);
		},
		showPrediction({ alone, now }) {
			const [own, all] = disc.children;
			if (now != null && all.textContent !== now) animateDisc(disc);
			own.textContent = alone ?? "–";
			all.textContent = now ?? "–";
		},
	};
}

function summarizePredictions(readings) {
	const available = Object.entries(readings).filter(([, reading]) => reading.now != null),
		now = new Set(available.map(([, reading]) => reading.now));
	if (!available.length) return "They have learned nothing yet.";
	if (now.size > 1) return "They do not agree yet.";
	const [digit] = now;
	if (truth != null && digit !== `${truth}`) {
		const hasSeen = [...devices.values()].some((panel) => panel.isRunning && panel.knows.includes(truth));
		return `They read a ${digit}, but it is a ${truth}${hasSeen ? "" : ", which none of the remaining devices has seen"}.`;
	}
	const right = available.filter(([, reading]) => reading.alone === digit).map(([name]) => name);
	if (right.length === available.length) return `That is a ${digit}.`;
	return `That is a ${digit}. ${right.length ? `Alone, only ${formatList(right)} would have known.` : "Alone, nobody would have known."}`;
}

async function updatePredictions() {
	const requested = ink;
	const { readings } = await post("/demo/readings", { ink });
	if (requested !== ink) return; // The drawing changed during the request.
	for (const [name, reading] of Object.entries(readings)) devices.get(name).showPrediction(reading);
	isPredictionPending = Object.entries(readings).some(([name, reading]) => reading.now == null && devices.get(name).isRunning);
	headline.textContent = summarizePredictions(readings);
	if (headline.textContent !== lastAnnouncement) announce((lastAnnouncement = headline.textContent));
}

const onDraw = (values, digit = null) => {
	ink = values;
	truth = digit;
	[...pixelGrid.children].forEach((field, k) => field.style.setProperty("--ink-share", values[k] / 16));
	updatePredictions().catch(handleError);
};

async function poll() {
	const demo = await get("/demo");
	if (!devices.size) {
		for (const peer of demo.peers) devices.set(peer.name, createDevicePanel(peer));
		list.append(...[...devices.values()].map((panel) => panel.item));
		headline.textContent = `${spellCount(demo.peers.length, "device")} on this computer are starting.`;
	}
	if (!demo.is_ready) return;
	const running = demo.peers.filter((peer) => peer.is_running).length;
	for (const peer of demo.peers) devices.get(peer.name).follow(peer, running, demo.is_gossip);
	progress.textContent = `${capitalize(demo.progress)}. The scores cover all ten digits.`;
	if (demo.pooled != null) pooled.textContent = `Training on all the digits in one place would score ${toPercent(demo.pooled)} of 100.`;
	if (!padContainer.hasChildNodes()) {
		const { examples } = await get("/demo/examples");
		const drawing = createPad(examples, onDraw);
		padContainer.append(drawing.element);
		drawing.show(INITIAL_DIGIT);
	}
	const snapshot = JSON.stringify([demo.progress, demo.peers.map((peer) => [peer.is_running, peer.alone, peer.now])]);
	if (demo.is_gossip && !isPredictionPending && Date.now() - predictedAt < PREDICTION_PAUSE_MS) return;
	if ((snapshot !== lastSnapshot || isPredictionPending) && ink) await updatePredictions(); // An updated model may predict differently.
	lastSnapshot = snapshot;
	predictedAt = Date.now();
}

function handleError(error) {
	if (error.status && error.status !== 401) return; // One peer did not respond; the next poll shows its state.
	isOver = true;
	document.body.classList.add("stale");
	const isUnauthorized = error.status === 401;
	document
		.getElementById("banner")
		.replaceChildren(
			h(
				"div",
				{ class: "notice" },
				h(
					"p",
					{},
					h("strong", {}, isUnauthorized ? "The link to this page works only once. " : "The demo is over. "),
					isUnauthorized ? "To see it again, type:" : "Nothing of it is left on this computer. To learn from your own rows, type:",
				),
				renderCommand(isUnauthorized ? "chinwag demo" : "chinwag open"),
			),
		);
}

main.append(
	headline,
	progress,
	h(
		"div",
		{ class: "draw" },
		padContainer,
		h(
			"div",
			{},
			list,
			h(
				"div",
				{ class: "eyes" },
				pixelGrid,
				h(
					"div",
					{},
					h(
						"p",
						{ class: "soft" },
						"What they see of your drawing: 64 lighter or darker squares. ",
						"Each learned from its own digits, then they talked. No digit left its device.",
					),
					pooled,
				),
			),
		),
	),
);
document.querySelector("footer").append(h("p", {}, "All of this happens on this computer. To end the demo, press q in its terminal."));

const token = location.hash.match(/^#t=([\w-]+)$/)?.[1];
if (token) {
	history.replaceState(null, "", "/");
	await redeemLoginToken(token).catch(() => {}); // An expired link is harmless if the browser already has a session.
}
while (!isOver) {
	await poll().catch(handleError);
	await new Promise((done) => setTimeout(done, POLL_INTERVAL_MS));
}
