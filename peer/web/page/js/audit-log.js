// The daily audit log of outgoing data, as a two-week chart, a table and text.

import { actionButton } from "./action-button.js";
import { getAllDays } from "./api.js";
import { withTableToggle } from "./charts.js";
import { renderLastingFold } from "./controls.js";
import { h } from "./dom.js";
import { nameDeviceZone, renderLive } from "./sharing-record.js";
import { state } from "./state.js";
import { spellCount, formatList, formatBytes, formatDate, formatNumber, pluralize } from "./format.js";

const DAY_S = 86_400;
const DAYS = 14;
const DEFAULT_DAYS = 31; // The number of days that the daemon returns by default.
const MAX_CHART_ROWS = 12; // Devices with their own row in the chart.

const sum = (entries, key) => entries.reduce((all, x) => all + x[key], 0);

let older = []; // Earlier entries, loaded on request.

async function loadOlder() {
	const first = state.sent[0].day;
	older = (await getAllDays()).days.filter((x) => x.day < first);
}

/** Return the number of the device's days since `day`. Rounding absorbs daylight saving changes. */
const countDaysAgo = (day) => Math.round((state.clock.today - day) / DAY_S);

/** Name one of the device's days by its date there, whatever the zone of the browser. */
function formatDay(day) {
	const noon = day + state.clock.utc_offset_s + DAY_S / 2;
	return ["Today", "Yesterday"][countDaysAgo(day)] ?? formatDate(noon, "UTC");
}

export const renderAuditLog = () => h("section", { class: "audit" }, h("h2", {}, "What left this device"), renderLive("div", {}, renderEntries));

function renderEntries() {
	const { sent } = state;
	if (!sent.length) return h("p", {}, "Nothing has been sent.");
	const all = [...older, ...sent],
		days = listDays(all),
		log = (some) =>
			h(
				"ol",
				{ class: "log" },
				some.map((d) => renderDay(all, d)),
			);
	const toRow = (x) => [formatDay(x.day), x.peer, x.task, x.first_time, x.last_time, formatNumber(x.exchanges), formatBytes(x.bytes), formatNumber(x.own_sums)];
	const showAll = days.length === DEFAULT_DAYS && h("div", { class: "acts" }, actionButton("Show all days", "All days are shown.", loadOlder, { class: "quiet" }));
	return [
		h("p", { class: "big" }, `${formatBytes(sum(all, "bytes"))} in ${pluralize(days.length, "day")}.`),
		h("p", { class: "soft" }, `Days and times follow the device’s clock (${nameDeviceZone()}).`),
		renderRowScores(all),
		withTableToggle("What left this device", renderChart(sent), ["Day", "To", "For", "First", "Last", "Times", "Size", "Your own sums, unmixed"], all.map(toRow).reverse()),
		h(
			"p",
			{ class: "key dots" },
			h("span", {}, h("i", { class: "dot" }), "encrypted or mixed with others’"),
			h("span", {}, h("i", { class: "dot own" }), "some were your own sums or scores of single rows"),
		),
		log(days.slice(0, 3)),
		days.length > 3 && renderLastingFold("earlier days", spellCount(days.length - 3, "earlier day"), log(days.slice(3)), showAll),
	];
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
	const column = (x) => DAYS - 1 - countDaysAgo(x.day),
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
			return h("small", {}, ago % 7 ? "" : ago ? `${ago} days ago` : "today");
		}),
	);
}

/** List what the entries held. The log keeps this for a month. */
function describeContents(start, entries) {
	const contents = [...new Set(entries.flatMap((x) => x.contents))];
	return contents.length > 0 && h("span", { class: "soft" }, `${start}: ${contents.join("; ")}. `);
}

function describeTimes(entries) {
	const times = entries.flatMap((x) => [x.first_time, x.last_time]).sort();
	return times[0] === times.at(-1) ? `At ${times[0]}. ` : `From ${times[0]} to ${times.at(-1)}. `;
}

/** Name the columns that a task read on one day. Notices and a user's own script read none that Chinwag knows. */
function describeColumns(entries) {
	if (entries.some((x) => x.columns === null)) return h("span", { class: "read-columns" }, "Columns read: not recorded. ");
	const columns = [...new Set(entries.flatMap((x) => x.columns))];
	return columns.length > 0 && h("span", { class: "read-columns" }, "Columns read: ", h("b", {}, columns.join(", ")), ". ");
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
					`${task}: `,
					names.map((name, k) => [k ? ", " : "", h("b", {}, formatBytes(sum(of(name), "bytes"))), ` to ${name}`]),
					to.length > 0 && ". ",
					describeTimes(taskEntries),
					describeContents("These held", to),
					describeColumns(taskEntries),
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
