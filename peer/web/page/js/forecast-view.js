// A forecast task: its headline, and the chart of recent readings with the forecast and its band.

import { actionButton } from "./action-button.js";
import { get, post } from "./api.js";
import { computeTicks, renderTable, withTableToggle } from "./charts.js";
import { createSelect, renderField, renderFold, renderParagraphs, renderSection } from "./controls.js";
import { renderDatasetLink } from "./dataset-choice.js";
import { createResponsiveBox, h, s } from "./dom.js";
import { formatDate } from "./format.js";
import { findDatasetOf } from "./state.js";

const HOUR_S = 3600;
const DAY_S = 86400;
const TICK_STEPS_S = [HOUR_S, 3 * HOUR_S, 6 * HOUR_S, 12 * HOUR_S, DAY_S, 2 * DAY_S, 7 * DAY_S, 14 * DAY_S, 28 * DAY_S];
const MIN_TICK_SPACING_PX = 80;
const MAX_TABLE_ROWS = 200;
const MAX_NAMED_SERIES = 3;
const MAX_LISTED_ANSWERS = 8;
const FULL_TURN = 360;

const KINDS = [
	["level", "A state, such as power"],
	["amount", "Usage since last reading"],
	["total", "A meter’s rising count"],
	["angle", "A direction in degrees"],
];

/** Create the drop-down list of the kinds of series, after some `firstOptions`. */
export const createKindSelect = (id, selected, firstOptions = []) => createSelect(id, [...firstOptions, ...KINDS], selected);

const numbers = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, maximumFractionDigits: 0, roundingPriority: "morePrecision" });
const ticks = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 5 });
const days = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", timeZone: "UTC" });
const clock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", timeZone: "UTC" });

const formatValue = (value) => (value == null ? "–" : numbers.format(value));

/** Convert an ISO time to seconds on the log's own wall clock, which may differ from the browser's. */
const toSeconds = (time) => Date.parse(time.length > 10 ? `${time.slice(0, 19)}Z` : time) / 1000;

function formatMoment(time) {
	const date = toSeconds(time) * 1000;
	const day = formatDate(date / 1000, "UTC");
	return time.length > 10 ? `${day}, ${clock.format(date)}` : day;
}

const listMethodNames = (summary) => ({
	mixture: "The mixture",
	model: "The shared model",
	last_value: "The last value",
	previous_cycle: summary.step_s === DAY_S ? "The previous week" : "The previous day",
});

/** Return a forecast's answer, such as "Next 24 hours: about 29 kWh; yesterday 30." */
export function describeForecast(summary) {
	if (!summary) return "No forecast yet.";
	if (summary.series?.length) return `Forecasts ${summary.series.length} series.`;
	// No line may end between a word and its number.
	return `${summary.answer.text.replace(/ (?=-?\d)/g, "\u00a0")}.`;
}

/** Let a long column name wrap after its separators instead of inside a word. */
const renderColumnName = (name) => name.split(/([^_./]*[_./])/).filter(Boolean).map((part) => [part, h("wbr")]);

/** Render the first answers of a task with several series. */
export function renderSeriesAnswers({ series }) {
	const renderAnswer = ({ column, answer }) => h("p", {}, h("strong", {}, `${column}.`), ` ${answer.text}.`);
	return series.slice(0, MAX_LISTED_ANSWERS).map(renderAnswer);
}

/** Render a forecast's answer in the place of the form that other tasks have for trying a row. */
export const renderForecastAnswer = ({ name, forecast }) =>
	h(
		"div",
		{ class: "narrow" },
		h("h1", {}, h("span", { class: "asked" }, name), describeForecast(forecast)),
		h("p", {}, "A forecast needs no input: it follows this device’s readings."),
		h("p", { class: "links" }, h("a", { href: `#/learning/${encodeURIComponent(name)}` }, "See the forecast")),
	);

/** Render the recent error of the answer, unless the summary stands for several series. */
export const renderAccuracy = ({ series, answer }) => !series.length && answer.accuracy.length > 0 && h("p", {}, answer.accuracy.join(" "));

/** Render the warnings about series that may be misread, and about stale and unusual readings. */
export function renderForecastWarnings(summary, dataset) {
	const isStale = [summary, ...summary.series].some((each) => each.is_stale);
	const copyNotice = summary.is_copy && h("p", { class: isStale ? "trouble" : "soft" }, "This task reads an uploaded copy, which gets no new readings. ", renderDatasetLink(dataset, "Follow the original"));
	if (summary.series.length) return [renderSeriesWarnings(summary.series), copyNotice];
	const warnings = [summary.doubt].filter(Boolean);
	if (summary.is_stale) warnings.push(`The readings are stale. The last one is from ${formatMoment(summary.last_reading)}.`);
	if (summary.is_unusual) warnings.push(`The latest reading is unusual: ${describeUnusual(summary.events.at(-1), summary.answer.unit)}.`);
	return [warnings.map((text) => h("p", { class: "trouble" }, text)), copyNotice];
}

function renderSeriesWarnings(series) {
	const render = (flag, problem) => {
		const names = series.filter((each) => each[flag]).map((each) => each.column);
		const more = names.length > MAX_NAMED_SERIES ? ` and ${names.length - MAX_NAMED_SERIES} more` : "";
		return names.length > 0 && h("p", { class: "trouble" }, `${problem} in ${names.slice(0, MAX_NAMED_SERIES).join(", ")}${more}.`);
	};
	return [render("doubt", "The readings may be misread"), render("is_stale", "The readings are stale"), render("is_unusual", "The latest reading is unusual")];
}

function describeUnusual({ kind, value, expected }, unit) {
	const quantity = unit ? `${formatValue(value)} ${unit}` : formatValue(value);
	return kind === "stuck" ? `stuck at ${quantity}` : `${quantity} where about ${formatValue(expected)} was expected`;
}

const loaded = new Map(); // By task: the last report, and the summary for which it was fetched.
const chosenSeries = new Map(); // By task.

/** Return a task's last fetched report or error. If its status has changed since, fetch another and then call `onLoaded`. */
export function loadForecast(task, onLoaded) {
	const names = (task.forecast?.series ?? []).map((each) => each.column);
	const series = names.find((name) => name === chosenSeries.get(task.id)) ?? names[0];
	const query = series === undefined ? "" : `?series=${encodeURIComponent(series)}`;
	const choose = (name) => {
		chosenSeries.set(task.id, name);
		onLoaded();
	};
	const key = JSON.stringify([task.forecast, task.epoch, task.state, series]);
	const known = loaded.get(task.id) ?? {};
	if (known.key !== key && !known.isLoading) {
		loaded.set(task.id, { ...known, isLoading: true });
		const finish = (result) => {
			loaded.set(task.id, { key, result: { ...result, choose, id: task.id } });
			onLoaded();
		};
		get(`/forecast/${task.id}${query}`).then(finish, (error) => finish({ error: error.message }));
	}
	return known.result;
}

/** Render the sections of a report from `loadForecast`. */
export function renderForecastReport(report) {
	if (!report) return null;
	if (report.error) return h("p", { class: "trouble" }, report.error);
	const { summary, steps } = report;
	const { unit, is_total: isTotal } = summary.answer;
	const quantity = (unit === "°" ? "degrees" : unit) ?? summary.column;
	const title = isTotal ? `${quantity} per ${formatStep(summary.step_s)}` : quantity;
	const columns = { forecast: "Forecast", low: "Low", high: "High" };
	if (summary.method === "mixture") columns.expected = "Expected";
	const listRows = () =>
		steps
			.filter((_, index) => index % Math.ceil(steps.length / MAX_TABLE_ROWS) === 0)
			.map((step) => [formatMoment(step.time), ...Object.keys(columns).map((name) => formatValue(step[name]))]);
	const single = { ...summary, series: [] };
	const guide = `The chart shows ${title}. The readings end at the dotted line, where the forecast begins. About 9 in 10 readings fall in the band.`;
	return [
		renderSeriesChoice(report),
		renderSection(
			renderColumnName(summary.column),
			summary.series.length > 0 && h("p", { class: "big" }, describeForecast(single)),
			renderAccuracy(single),
			renderForecastWarnings(single, findDatasetOf(report.id)),
			summary.doubt && renderKindChoice(report),
			withTableToggle("Forecast", h("div", {}, h("p", { class: "key" }, title), renderChart(report)), ["Time", ...Object.values(columns)], listRows),
			h("p", { class: "soft" }, guide),
		),
		renderMixtureOffer(report),
		renderUnusual(summary),
		renderSection(
			"Details",
			(!summary.doubt || report.notes.length > 0) && renderFold("How the log is read", !summary.doubt && renderKindChoice(report), renderParagraphs(report.notes, "soft")),
			renderFold("The method and its errors", h("p", {}, summary.explanation), renderErrors(summary)),
		),
	];
}

function formatStep(seconds) {
	if (seconds === DAY_S) return "day";
	if (seconds === HOUR_S) return "hour";
	if (seconds === 60) return "minute";
	return seconds % HOUR_S ? `${seconds / 60} minutes` : `${seconds / HOUR_S} hours`;
}

/** Render the setting of what a series measures on this device. */
function renderKindChoice({ id, summary }) {
	const select = createKindSelect("series-kind", summary.kind);
	const save = async () => {
		await post(`/forecast/${id}/readings`, { series: summary.column, kind: select.value });
		await get(`/forecast/${id}`); // This waits until the forecast is renewed.
	};
	const button = actionButton("Read it this way", "The log was read again.", save, { class: "button plain" });
	return h("div", { class: "stack" }, renderField(`What is each reading of ${summary.column}?`, select), h("div", {}, button));
}

function renderSeriesChoice({ summary, choose }) {
	if (!summary.series.length) return null;
	const renderLink = ({ column, is_stale: isStale, is_unusual: isUnusual }) => {
		const onclick = (event) => {
			event.preventDefault();
			choose(column);
		};
		return h("a", { href: location.hash, "aria-current": column === summary.column && "page", onclick }, column, isStale && " (stale)", isUnusual && " (unusual)");
	};
	const sorted = [...summary.series].sort((a, b) => a.column.localeCompare(b.column, "en", { numeric: true }));
	return h("nav", { class: "tabs", "aria-label": "Series" }, sorted.map(renderLink));
}

function renderErrors(summary) {
	const names = listMethodNames(summary);
	const rows = Object.keys(names)
		.filter((method) => method in summary.errors)
		.map((method) => [method === summary.method ? `${names[method]} (in use)` : names[method], formatValue(summary.errors[method])]);
	if (!rows.length) return null;
	const basis = `Measured over the whole horizon on the latest ${summary.scored_steps.toLocaleString("en")} steps, which the model was not trained on.`;
	const heading = summary.answer.unit ? `Mean error of a step (${summary.answer.unit})` : "Mean error of a step";
	return [renderTable("Forecast errors", ["Forecast", heading], rows), h("p", { class: "soft" }, basis)];
}

/** Offer the mixture to a task that still serves the method of version 0.5. */
function renderMixtureOffer({ id, summary }) {
	if (summary.method === "mixture") return null;
	const switchToMixture = async () => {
		await post(`/forecast/${id}/use`, { serves_mixture: true });
		await get(`/forecast/${id}`); // This waits until the forecast is renewed.
	};
	return renderSection(
		"A better forecast",
		h("p", {}, "A mixture of the model and simple forecasts is usually more accurate. Switching affects only this device and sends nothing to the others."),
		h("div", {}, actionButton("Use the mixture", "This device now serves the mixture.", switchToMixture)),
	);
}

function renderUnusual({ events, answer }) {
	const formatSpan = ({ time, until }) => (time === until ? formatMoment(time) : `${formatMoment(time)} to ${formatMoment(until)}`);
	const rows = [...events].reverse().map((event) => [formatSpan(event), describeUnusual(event, answer.unit)]);
	return renderSection(
		"Unusual readings",
		rows.length ? renderTable("Unusual readings", ["Time", "Reading"], rows) : h("p", {}, "None recently."),
		h("p", { class: "soft" }, "They are judged by this device’s own errors, and stay here unless you publish them."),
	);
}

/** Split readings into runs without a gap. */
function splitAtGaps(readings) {
	const runs = [[]];
	for (const reading of readings) {
		if (reading.value == null) runs.push([]);
		else runs.at(-1).push(reading);
	}
	return runs;
}

function listTimeTicks(start, end, width) {
	const step = TICK_STEPS_S.find((each) => (width * each) / (end - start) >= MIN_TICK_SPACING_PX) ?? TICK_STEPS_S.at(-1);
	const times = [];
	for (let time = Math.ceil(start / step) * step; time <= end; time += step) times.push(time);
	return times.map((time) => [time, (time % DAY_S ? clock : days).format(time * 1000)]);
}

/** Return a report whose directions lie within half a turn of the expected one, so that no line jumps at north. */
function centreDirections({ summary, steps, recent }) {
	const start = summary.answer.value - FULL_TURN / 2;
	const move = (degrees) => (degrees == null ? null : start + ((degrees - start + FULL_TURN) % FULL_TURN));
	const moveReading = (reading) => ({ ...reading, value: move(reading.value) });
	const moveStep = (step) => {
		const forecast = move(step.forecast);
		if (step.low == null) return { ...step, forecast };
		const below = (step.forecast - step.low + FULL_TURN) % FULL_TURN;
		const above = (step.high - step.forecast + FULL_TURN) % FULL_TURN;
		return { ...step, forecast, low: forecast - below, high: forecast + above };
	};
	return { summary: { ...summary, unusual: summary.unusual.map(moveReading) }, steps: steps.map(moveStep), recent: recent.map(moveReading) };
}

function renderChart(report) {
	const isAngle = report.summary.kind === "angle";
	const { summary, steps, recent } = isAngle ? centreDirections(report) : report;
	const formatTick = (value) => ticks.format(isAngle ? (value + 2 * FULL_TURN) % FULL_TURN : value);
	const start = toSeconds(recent[0].time);
	const end = toSeconds(steps.at(-1).time);
	const banded = steps.filter((step) => step.low != null);
	const flagged = summary.unusual.filter((reading) => toSeconds(reading.time) >= start);
	const values = [...recent, ...flagged].map((reading) => reading.value).concat(steps.flatMap((step) => [step.forecast, step.low, step.high]));
	const levels = computeTicks(values.filter((value) => value != null));
	const description = `${summary.column}: recent readings, and a forecast from ${formatValue(steps[0].forecast)} to ${formatValue(steps.at(-1).forecast)}.`;
	return createResponsiveBox("course forecast", (width) => {
		const height = Math.round(Math.min(Math.max(width * 0.42, 220), 340));
		const [left, right, top, bottom] = [56, width - 24, 12, height - 28];
		const x = (seconds) => left + ((right - left) * (seconds - start)) / (end - start);
		const y = (value) => bottom - ((bottom - top) * (value - levels[0])) / (levels.at(-1) - levels[0]);
		const trace = (points, field) => points.map((point) => `${x(toSeconds(point.time)).toFixed(1)},${y(point[field]).toFixed(1)}`).join(" ");
		const origin = x(toSeconds(recent.at(-1).time));
		const latest = recent.slice(-1); // The forecast starts there, so that a single step shows too.
		return s(
			"svg",
			{ width, height, role: "img", "aria-label": description },
			banded.length > 0 && s("polygon", { points: `${trace(latest, "value")} ${trace(banded, "high")} ${trace([...banded].reverse(), "low")}` }),
			levels.map((value) => [
				s("line", { class: "grid", x1: left, x2: right, y1: y(value), y2: y(value) }),
				s("text", { x: left - 8, y: y(value) + 4, class: "end" }, formatTick(value)),
			]),
			listTimeTicks(start, end, right - left).map(([time, label]) => s("text", { x: x(time), y: height - 6, class: "mid" }, label)),
			s("line", { class: "note", x1: origin, x2: origin, y1: top, y2: bottom }),
			splitAtGaps(recent).map((run) => s("polyline", { class: "readings", points: `${trace(run.slice(0, 1), "value")} ${trace(run, "value")}` })),
			s("polyline", { points: `${trace(latest, "value")} ${trace(steps, "forecast")}` }),
			flagged.map((reading) => s("circle", { cx: x(toSeconds(reading.time)), cy: y(reading.value), r: 4 })),
		);
	});
}
