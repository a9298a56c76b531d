// The daily audit log of outgoing data, as a two-week chart, a table and text.

import { actionButton } from "./action-button.js";
import { getAllDays } from "./api.js";
import { withTableToggle } from "./charts.js";
import { h } from "./dom.js";
import { state } from "./state.js";
import { spellCount, formatList, formatBytes, formatDay, formatNumber, pluralize, formatShortDate, formatTitle } from "./format.js";

const DAYS = 14;
const DEFAULT_DAYS = 31; // The number of days that the daemon returns by default.
const MAX_CHART_ROWS = 12; // Devices with their own row in the chart.

const sum = (entries, key) => entries.reduce((all, x) => all + x[key], 0);

let older = []; // Earlier entries, loaded on request.

async function loadOlder() {
	const first = state.sent[0].day;
	older = (await getAllDays()).days.filter((x) => x.day < first);
}

export function renderAuditLog() {
	const { sent } = state;
	if (!sent.length) return h("section", {}, h("h2", {}, "What left this device"), h("p", {}, "Nothing has been sent."));
	const all = [...older, ...sent],
		days = listDays(all),
		log = (some) =>
			h(
				"ol",
				{ class: "log" },
				some.map((d) => renderDay(all, d)),
			);
	return h(
		"section",
		{},
		h("h2", {}, "What left this device"),
		h(
			"div",
			{},
			h("p", { class: "big" }, `${formatBytes(sum(all, "bytes"))} in ${pluralize(days.length, "day")}.`),
			renderRowScores(all),
			withTableToggle(
				"What left this device",
				renderChart(sent),
				["Day", "To", "For", "Times", "Size", "Your own sums, unmixed"],
				[...all]
					.reverse()
					.map((x) => [
						formatDay(x.day),
						x.peer,
						formatTitle(x.task),
						formatNumber(x.exchanges),
						formatBytes(x.bytes),
						formatNumber(x.own_sums),
					]),
			),
			h(
				"p",
				{ class: "key dots" },
				h("span", {}, h("i", { class: "dot" }), "encrypted or mixed with others’"),
				h("span", {}, h("i", { class: "dot own" }), "some were your own sums or scores of single rows"),
			),
			log(days.slice(0, 3)),
			days.length > 3 &&
				h(
					"details",
					{ class: "more", open: older.length > 0 },
					h("summary", {}, spellCount(days.length - 3, "earlier day")),
					log(days.slice(3)),
					days.length === DEFAULT_DAYS &&
						h("div", { class: "acts" }, actionButton("Show all days", "All days are shown.", loadOlder, { class: "quiet" })),
				),
		),
	);
}

/** Name the devices that received scores of single rows, or return null if there are none. */
export function renderRowScores(entries) {
	const recipients = [...new Set(entries.filter((x) => x.has_row_scores).map((x) => x.peer))];
	if (!recipients.length) return null;
	return h("p", {}, h("mark", {}, `Scores for single rows were sent to ${formatList(recipients)}.`));
}

const listDays = (sent) => [...new Set(sent.map((x) => x.day))].sort((a, b) => b - a);

/** Render the last two weeks with one row per device and one dot per day, sized by bytes sent. */
function renderChart(sent) {
	const today = new Date().setHours(0, 0, 0, 0) / 1000,
		column = (x) => DAYS - 1 - Math.round((today - x.day) / 86400), // Rounding absorbs daylight saving changes.
		recent = sent.filter((x) => column(x) >= 0);
	const sizes = new Map();
	for (const x of recent) sizes.set(x.peer, (sizes.get(x.peer) ?? 0) + x.bytes);
	const names = [...sizes.keys()].sort((a, b) => sizes.get(b) - sizes.get(a)),
		rest = names.length > MAX_CHART_ROWS ? names.splice(MAX_CHART_ROWS - 1) : [];
	const lines = [...names.map((name) => [name, [name]]), ...(rest.length ? [[`${rest.length} others`, rest]] : [])].map(([name, peers]) => {
		const cells = Array.from({ length: DAYS }, () => []);
		for (const x of recent) if (peers.includes(x.peer)) cells[column(x)].push(x);
		return [name, cells];
	});
	const max = Math.max(...lines.flatMap(([, cells]) => cells.map((entries) => sum(entries, "bytes"))));
	return h(
		"div",
		{ class: "punch", role: "img", "aria-label": `How much left in the last ${DAYS} days, by device`, style: { "--days": DAYS } },
		lines.map(([name, cells]) => [
			h("span", {}, name),
			cells.map((entries) =>
				h("i", {
					class: !entries.length ? "none" : entries.some((x) => x.own_sums || x.has_row_scores) ? "own" : "",
					title: entries.length ? `${formatDay(entries[0].day)}, ${name}: ${formatBytes(sum(entries, "bytes"))}` : null,
					style: { "--size": Math.sqrt(sum(entries, "bytes") / max) },
				}),
			),
		]),
		h("span"),
		Array.from({ length: DAYS }, (_, k) => {
			const ago = DAYS - 1 - k;
			return h("small", {}, ago % 7 ? "" : ago ? formatShortDate(new Date().setHours(12) / 1000 - ago * 86400) : "today");
		}),
	);
}

/** List what the entries held. The log keeps this for a month. */
function describeContents(start, entries) {
	const contents = [...new Set(entries.flatMap((x) => x.contents))];
	return contents.length > 0 && h("span", { class: "soft" }, `${start}: ${contents.join("; ")}. `);
}

function renderDay(sent, d) {
	const entries = sent.filter((x) => x.day === d);
	return h(
		"li",
		{},
		h("h3", {}, formatDay(d)),
		h(
			"div",
			{},
			[...new Set(entries.map((x) => x.task))].map((task) => {
				const taskEntries = entries.filter((x) => x.task === task),
					to = taskEntries.filter((x) => x.id),
					names = [...new Set(to.map((x) => x.peer))], // Two tasks may share a name.
					of = (name) => to.filter((x) => x.peer === name),
					own = names.filter((name) => sum(of(name), "own_sums"));
				return h(
					"p",
					{},
					`${formatTitle(task)}: `,
					names.map((name, k) => [k ? ", " : "", h("b", {}, formatBytes(sum(of(name), "bytes"))), ` to ${name}`]),
					to.length > 0 && ". ",
					describeContents("These held", to),
					describeContents(
						"Every member received",
						taskEntries.filter((x) => !x.id),
					),
					own.length > 0 && h("mark", {}, `${formatList(own)} saw your own sums, unmixed.`),
				);
			}),
		),
	);
}
