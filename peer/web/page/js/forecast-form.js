// The form that creates a forecast task from the default dataset.

import { actionButton } from "./action-button.js";
import { accept, getAnswers, post } from "./api.js";
import { createInput, createSelect, renderField, renderFold, renderParagraphs } from "./controls.js";
import { h } from "./dom.js";
import { createKindSelect } from "./forecast-view.js";
import { refresh, state } from "./state.js";
import { chooseName, createPublisher } from "./task-form.js";
import { createTaskPlan, isAgreedAlready } from "./task-plan.js";

const HORIZONS = [
	["", "A day, or a week of daily readings"],
	["3600", "1 hour"],
	["21600", "6 hours"],
	["172800", "2 days"],
	["604800", "7 days"],
	["1209600", "14 days"],
];

const STEPS = [
	["", "As often as the readings"],
	["300", "5 minutes"],
	["900", "15 minutes"],
	["3600", "1 hour"],
	["86400", "1 day"],
];

let cached = null; // The form outlives re-rendering, so that a device coming online does not reset the owner's choices.

const listReadingColumns = (profile) => profile.columns.filter((column) => column.kind === "number" && column.holds !== "date");
const listTimeColumns = (profile) => profile.columns.filter((column) => column.holds === "date");

/** Return true if a table has a column of times and one of numbers. */
export const isLog = (profile) => listTimeColumns(profile).length > 0 && listReadingColumns(profile).length > 0;

/** Render the form for a profile. `datasetChoice` is the control that selects the dataset. */
export function renderForecastForm(profile, datasetChoice) {
	const key = JSON.stringify([profile.source, profile.columns.map((column) => column.name)]);
	if (cached?.key !== key) cached = { key, ...createForm(profile) };
	cached.slot.replaceChildren(datasetChoice ?? "");
	return cached.element;
}

/** Return the options that select several columns: one for each ending that columns share, and one for all. */
function listPatterns(profile) {
	const names = listReadingColumns(profile).map((column) => column.name);
	const endings = names.map((name) => name.match(/[._ ][^._ ]+$/)?.[0]).filter(Boolean);
	const shared = new Set(endings.filter((ending, index) => endings.indexOf(ending) !== index));
	const patterns = [...shared].map((ending) => [`*${ending}`, `All that end in ${ending}`]);
	return names.length > 1 ? [...patterns, ["*", "All columns of numbers"]] : [];
}

/** Create the question about a series whose kind is in doubt. It shows the consequence of the chosen answer. */
function createQuestion({ series, warning, consequences }, index) {
	const select = createKindSelect(`forecast-kind-${index}`, "", [["", "Choose …"]]);
	const consequence = h("p", { class: "trouble" }, warning);
	select.addEventListener("change", () => {
		consequence.className = select.value ? "" : "trouble";
		consequence.textContent = select.value ? `${series} ${consequences[select.value]}.` : warning;
	});
	return { series, select, element: h("div", { class: "stack" }, renderField(`What is each reading of ${series}?`, select), consequence) };
}

function createForm(profile) {
	const toOptions = (columns) => columns.map(({ name }) => [name, name]);
	const column = createSelect("forecast-column", [...toOptions(listReadingColumns(profile)), ...listPatterns(profile)], profile.target);
	const labelColumns = profile.columns.filter((each) => each.holds !== "date");
	const by = createSelect("forecast-by", [["", "None"], ...toOptions(labelColumns)], "");
	const time = createSelect("forecast-time", [["", "Detect it"], ...toOptions(listTimeColumns(profile))], "");
	const horizon = createSelect("forecast-horizon", HORIZONS, "");
	const step = createSelect("forecast-step", STEPS, "");
	const readings = createKindSelect("forecast-readings", "", [["", "Detect it"]]);
	let answers = []; // The series whose kind was asked for, each with its drop-down list.
	const name = createInput("task-name", { maxlength: 60, value: chooseName("forecast") });
	const slot = h("div");
	const notes = h("div", { class: "stack", role: "status" });
	const controls = h("div");
	const summary = h("div", { class: "stack" });
	const publish = createPublisher();
	let proposal = null;
	let plan = null;
	let requests = 0;
	let isRetry = false;
	let readingMap = {}; // The answers to doubts on which the proposal rests.

	const getSelection = () => (by.value ? `${column.value} by ${by.value}` : column.value);

	/** Return the card's settings. The other devices probably measure the same as the author, so they need not ask again. */
	function getSettings() {
		const { forecast, columns } = proposal.card;
		const kind = answers.find(({ series }) => series === columns[1].name)?.select.value;
		return ["level", "amount"].includes(kind) ? { ...forecast, readings: kind } : forecast;
	}

	async function send() {
		const isTaken = state.tasks.some((task) => task.name === name.value.trim() && task.decision !== "left" && !task.is_closed);
		if (isTaken && !isRetry) throw new Error("There is already a task with this name. Choose another.");
		if (JSON.stringify(getAnswers()) !== JSON.stringify(readingMap)) {
			readingMap = getAnswers();
			await propose(); // Another order of dates gives another step.
		}
		const unanswered = answers.find(({ select }) => !select.value);
		if (unanswered) throw new Error(`Say what each reading of ${unanswered.series} is.`);
		const stated = proposal.card.columns[1].name; // A selection that is too long for the card is mapped instead.
		const map = Object.fromEntries(answers.map(({ series, select }) => [`${series}: readings`, select.value]));
		if (readings.value === "angle") map["*: readings"] = "angle"; // A card cannot state this kind.
		if (stated !== getSelection()) map[stated] = getSelection();
		const id = await publish(await plan.getCard({ ...map, ...readingMap }));
		isRetry = true;
		await accept(id, { source: state.file.source, ...(Object.keys(map).length > 0 && { map }) });
		await refresh();
		cached = null;
		location.hash = "#/";
	}

	function showPlan() {
		if (plan) return plan.update();
		const getRequest = () => ({ card: { ...proposal.card, forecast: getSettings(), name: name.value.trim() || chooseName("forecast") } });
		const [button, errorBox] = actionButton("Create and ask the others", "Your request was sent.", send);
		const labelButton = (shown) => {
			const asksNobody = isAgreedAlready(shown) && !state.ownDevices.inviter;
			button.textContent = asksNobody ? "Create the task" : "Create and ask the others";
		};
		plan = createTaskPlan(getRequest, state.datasets.find((dataset) => dataset.is_default)?.name, labelButton);
		controls.append(plan.controls);
		summary.append(plan.element, h("div", {}, button, errorBox));
	}

	async function propose() {
		const request = ++requests;
		const parse = (select) => (select.value ? JSON.parse(select.value) : null);
		const choices = { column: getSelection(), time_column: time.value || null, horizon_s: parse(horizon), step_s: parse(step), readings: readings.value === "angle" ? "level" : readings.value || null };
		summary.hidden = true; // It describes the previous choices.
		const answer = await post("/forecasts/proposal", { ...choices, map: readingMap }).catch((error) => ({ error }));
		if (request !== requests) return;
		if (answer.error) return notes.replaceChildren(h("p", { class: "trouble" }, answer.error.message));
		proposal = answer;
		answers = answer.questions.map(createQuestion);
		notes.replaceChildren(...renderParagraphs(answer.notes, "soft"), ...answers.map(({ element }) => element));
		await showPlan();
		summary.hidden = false;
	}

	for (const select of [column, by, time, horizon, step, readings]) select.addEventListener("change", propose);
	name.addEventListener("change", () => plan?.update());
	propose();
	const options = renderFold("More options", renderField("Step", step), renderField("Column of times", time), renderField("What the column measures", readings), controls);
	const inputs = h("div", { class: "stack" }, slot, renderField("Column to forecast", column), labelColumns.length > 1 && renderField("Column that names the sensor", by), renderField("How far ahead", horizon), renderField("Name", name), notes, options);
	return { slot, element: h("form", { class: "halves-wide", onsubmit: (event) => event.preventDefault() }, inputs, summary) };
}
