// The Try it view: an input form with live predictions from the served and local models, and downloads.

import { get, getForm, post } from "../api.js";
import { renderHistogram, renderTable } from "../charts.js";
import { h, announce } from "../dom.js";
import { renderAction } from "../waits.js";
import { renderDisc } from "../disc.js";
import { renderExplanation } from "../explanation.js";
import { renderForecastAnswer } from "../forecast-view.js";
import { renderDownloads, renderJointPrediction } from "../downloads.js";
import { createMediaView } from "../media.js";
import { getMedium } from "../media-files.js";
import { getActiveTasks, getCard, getVerticalTasks, isShared, pollWhileWaiting, state } from "../state.js";
import { countDigits, formatAmount, formatList } from "../format.js";

const MAX_VISIBLE_FIELDS = 12; // Further fields are collapsed.
const MAX_DISC_CHARACTERS = 7; // Longer numbers do not fit half of the disc.
const OTHER_CATEGORY = "something else"; // A value outside the task's categories.
const savedValues = new Map(); // Form values by task and columns, preserved when a model update re-renders the page.

/** Return true if a task has a model here, whatever the owner has decided since. One of pictures, sounds or text answers from the first examples on. */
function canBeAsked(task) {
	if (task.custom || !getCard(task)) return false;
	const isAccepted = getActiveTasks().includes(task);
	if ("forecast" in task) return isAccepted || Boolean(task.forecast);
	return task.served?.n_devices != null || (isAccepted && Boolean(getMedium(getCard(task).columns)));
}

function renderTabs(tasks, current) {
	const renderTab = (task) => {
		const hasNamesake = tasks.some((other) => other !== task && other.name === task.name);
		const label = hasNamesake ? `${task.name} (${task.id.slice(0, 8)})` : task.name;
		return h("a", { href: `#/try/${encodeURIComponent(hasNamesake ? task.id : task.name)}`, "aria-current": task === current && "page" }, label);
	};
	return tasks.some((task) => task !== current) && h("nav", { class: "tabs", "aria-label": "What to ask" }, tasks.map(renderTab));
}

export default function predictView(taskName) {
	const vertical = getVerticalTasks().filter((task) => task.is_lead && task.report.batches);
	const rank = (task) => 2 * !getActiveTasks().includes(task) + ("forecast" in task);
	const learned = [...state.status.tasks.filter(canBeAsked).sort((a, b) => rank(a) - rank(b)), ...vertical];
	const task = taskName ? learned.find((t) => t.name === taskName || t.id === taskName) : learned[0];
	const tabs = renderTabs(learned, task);
	const container = h("div");
	if (!task) {
		const heading = taskName ? `This device has no model of ${taskName} yet.` : "There is nothing to ask yet.";
		return { page: h("div", { class: "narrow" }, tabs, h("h1", {}, heading), h("p", {}, "As soon as this device has learned something, you can try its predictions here.")) };
	}
	if ("forecast" in task) return { page: h("div", {}, tabs, renderForecastAnswer(task)) };
	if (!vertical.includes(task) && getMedium(getCard(task).columns)) {
		const { element, update } = createMediaView(task);
		return { page: h("div", {}, tabs, element), update, stop: pollWhileWaiting() };
	}
	let shownFields = null;
	/** Show the form, unless the model still has the same inputs. A revision can change them while the user types. */
	async function loadForm() {
		const schema = await getForm(task.id);
		if (listFields(schema) === shownFields) return;
		shownFields = listFields(schema);
		container.replaceChildren(renderForm(schema, loadForm), ...renderDownloads(task));
	}
	container.append(vertical.includes(task) ? renderVerticalTask(task) : h("p", { role: "status" }, "Loading the model …"));
	if (!vertical.includes(task)) loadForm().catch((error) => container.replaceChildren(h("h1", {}, error.message), error.action ? renderAction(error.action) : ""));
	return { page: h("div", {}, tabs, container) };
}

const listFields = (schema) => JSON.stringify(schema.columns.map(({ name, kind }) => [name, kind]));

function renderVerticalTask(task) {
	const [lead, ...partners] = task.parties;
	return h(
		"div",
		{ class: "vertical" },
		h("h1", {}, h("span", { class: "asked" }, task.name), `Predict together with ${formatList(partners.map(({ name }) => name))}.`),
		h("p", {}, `Your file needs these columns: ${formatList([task.join_on, ...lead.columns])}.`),
		renderJointPrediction(task),
	);
}

/** Say that a kept version answers instead of the newest model. */
function renderPin(task) {
	const history = task?.model_history;
	return (history?.pinned ?? history?.held) != null && h("p", { class: "soft" }, `${history.summary} `, h("a", { href: `#/learning/${encodeURIComponent(task.name)}` }, "See the kept models"));
}

function renderForm(schema, reloadForm) {
	const answer = h("div", { class: "answer" }),
		hasRows = schema.columns.some((column) => column.usual != null),
		usual = () => Object.fromEntries(schema.columns.map((column) => [column.name, getInitialValue(column, hasRows)]));
	const key = `${schema.id} ${listFields(schema)}`;
	if (!savedValues.has(key)) savedValues.set(key, usual());
	const values = savedValues.get(key);
	let isPending = false,
		isStale = false,
		keepsOutliers = false, // It holds until the next change of a value.
		lastText = "";
	const show = (...parts) => {
		if (isStale) return; // The inputs have changed again.
		answer.setAttribute("aria-busy", "false");
		answer.replaceChildren(...parts.filter(Boolean));
		const warning = answer.querySelector(".trouble")?.innerText ?? "",
			output = `${(answer.querySelector("tbody") ?? answer.firstChild).innerText} ${warning}`.trim();
		if (lastText && output !== lastText) announce(output);
		lastText = output;
	};
	const showPrediction = async () => {
		const numbers = schema.columns.filter(({ kind }) => kind === "number").map(({ name }) => name);
		const question = { values: { ...values }, keep_outliers: keepsOutliers ? numbers : [] };
		// The page's own status is not reloaded while the user types, and another device may have joined meanwhile.
		const [output, { tasks }] = await Promise.all([post(`/predict/${schema.id}`, question), get("/status")]);
		const task = tasks.find(({ id }) => id === schema.id) ?? tasks.find(({ name }) => name === schema.name);
		const override = output.refusal && output.has_inputs && h("button", { type: "button", class: "button plain", onclick: () => requestPrediction(true) }, "The value is real: predict anyway");
		const caveat = question.keep_outliers.length > 0 && h("p", { class: "trouble" }, "The model has learned from no such value, so it may be far off.");
		if (caveat) output.now.margin = null; // It was measured on ordinary rows.
		const why = !output.refusal && output.now.answer != null && Boolean(task && getCard(task)?.target) && renderExplanation(schema.id, question);
		show(...renderOutput({ ...schema, isShared: Boolean(task) && isShared(task) }, output), override || caveat, renderPin(task), why);
	};
	const showError = async (error) => {
		await reloadForm().catch(() => null); // The error below says enough.
		show(h("h1", {}, renderTitle(schema)), h("p", { class: "trouble" }, error.message));
	};
	const requestPrediction = async (isConfirmed) => {
		keepsOutliers = isConfirmed === true;
		isStale = true;
		answer.setAttribute("aria-busy", "true"); // The style then hides the previous answer.
		if (isPending) return; // Keep one request in flight, then send the latest values.
		isPending = true;
		while (isStale) {
			isStale = false;
			await showPrediction().catch(showError);
		}
		isPending = false;
	};
	const fields = schema.columns.map((column) => createField(column, values, requestPrediction));
	const [first, more] = [fields.slice(0, MAX_VISIBLE_FIELDS), fields.slice(MAX_VISIBLE_FIELDS)].map((some) => some.map((f) => f.row));
	requestPrediction();
	return h(
		"div",
		{ class: "ask-model" },
		answer,
		h(
			"form",
			{ onsubmit: (event) => event.preventDefault() },
			h("div", { class: "fields" }, first),
			more.length > 0 && h("details", {}, h("summary", {}, `${more.length} more`), h("div", { class: "fields" }, more)),
			h(
				"div",
				{ class: "acts" },
				h(
					"button",
					{
						type: "button",
						class: "button plain",
						onclick: () => {
							Object.assign(values, usual());
							for (const f of fields) f.sync();
							requestPrediction();
						},
					},
					"Reset to typical values",
				),
			),
			h(
				"p",
				{ class: "soft" },
				schema.columns.some((column) => column.histogram.length) && "The bars show how often each value occurs in your own rows. ",
				"What you type here is not saved or shared.",
			),
		),
	);
}

/** Return a field's initial value: the typical local value, or the current date and time. */
function getInitialValue({ kind, usual, low, high, texts, is_whole: isWhole, is_local: isLocal }, hasRows) {
	if (isLocal) return null;
	if (kind === "number" && usual == null && hasRows) return null; // This device lacks the column, and zero would be a measurement.
	const now = new Date(Date.now() - 60000 * new Date().getTimezoneOffset()).toISOString();
	if (kind === "number") {
		const value = usual ?? ((low ?? 0) + (high ?? low ?? 0)) / 2;
		return isWhole ? Math.round(value) : Number(value.toPrecision(countDigits(value, (high - low) / 10)));
	}
	return { text: usual ?? texts[0] ?? OTHER_CATEGORY, date: now.slice(0, 10), time: now.slice(11, 16), moment: now.slice(0, 16) }[kind];
}

/** Create an input field. Its `sync` method displays the current entry of `values`. */
function createField(column, values, requestPrediction) {
	const { name, kind } = column,
		id = `f-${name}`,
		label = h("label", { for: id }, name);
	if (kind === "number") return createSlider(column, values, requestPrediction, id, label);
	const input =
		kind === "text" && !column.is_local
			? h(
					"select",
					{ id },
					[...column.texts, OTHER_CATEGORY].map((text) => h("option", { value: text }, text || "(missing)")),
				)
			: h("input", { id, type: kind === "moment" ? "datetime-local" : kind, placeholder: column.is_local && "optional" });
	const sync = () => {
		input.value = values[name] ?? "";
	};
	input.addEventListener("input", () => {
		values[name] = input.value || null;
		requestPrediction();
	});
	sync();
	return { sync, row: h("div", { class: "field" }, label, h("span", { class: "choice" }, input)) };
}

function createSlider(column, values, requestPrediction, id, label) {
	const { name, unit, is_whole: isWhole, histogram: counts } = column,
		low = column.low ?? 0,
		high = column.high ?? low,
		digits = isWhole ? 0 : Math.max(2 - Math.floor(Math.log10(high - low || 1)), 0);
	const number = h("input", { type: "number", id, step: "any", placeholder: "missing" }),
		step = `1e-${digits}`,
		range = high > low && h("input", { type: "range", min: low, max: high, step, "aria-label": `${name} slider` }),
		distribution = h("div");
	const draw = () => {
		const at = (values[name] - low) / (high - low);
		if (counts.length && range)
			distribution.replaceChildren(renderHistogram(counts, values[name] == null ? null : Math.min(Math.max(at, 0), 1)));
	};
	const sync = () => {
		number.value = values[name] ?? "";
		if (range) range.value = values[name];
		draw();
	};
	for (const input of [number, range || number])
		input.addEventListener("input", () => {
			values[name] = input.value === "" ? null : +input.value;
			if (range && input === number) range.value = values[name] ?? low;
			if (input === range) number.value = input.value;
			draw();
			requestPrediction();
		});
	sync();
	const row = h(
		"div",
		{ class: "field" },
		label,
		h("span", { class: "unit" }, number, unit),
		h("div", { class: "track" }, distribution, range),
	);
	return { sync, row };
}

const renderTitle = (schema) => h("span", { class: "asked" }, schema.about || schema.name);
const toConfidence = (chance) => Math.min(Math.max(Math.round(100 * (chance ?? 0)), 1), 99); // Never show 0 or 100.

function renderProbability(label, chance) {
	const bar = h("i", { class: label === "Alone" && "alone", style: { "--share": chance ?? 0 } });
	return h("div", { class: "probability" }, `${label}: `, h("b", {}, `${toConfidence(chance)} %`), bar);
}

/** Render the predictions and name the inputs that the model had to fill in, or say why the row has no prediction. */
function renderOutput(schema, output) {
	const { refusal, imputed, targets } = output;
	const hasAnswer = targets?.some(({ now }) => now.answer != null); // One target's alarm stands without the others.
	if (refusal && !hasAnswer) return [h("h1", {}, renderTitle(schema), "No prediction."), h("p", { class: "trouble" }, refusal)];
	const note = imputed.length > 0 && h("p", { class: "trouble" }, `Not given, so the model has filled in a value: ${formatList(imputed)}.`);
	const distance = output.is_distant && h("p", { class: "trouble" }, "A value lies beyond the training rows.");
	return [...(targets ? renderTargets : renderPredictions)(schema, output), note, distance, refusal && h("p", { class: "trouble" }, refusal)];
}

/** Render one row of predictions for each target of a task that has several. */
function renderTargets(schema, { targets }) {
	const cell = (prediction) => {
		if (prediction?.answer == null) return "–";
		const { answer, chances, margin } = prediction;
		return chances ? [answer, h("small", { class: "interval" }, `${toConfidence(chances[answer])} % likely`)] : formatAmount(answer, margin);
	};
	const rows = targets.map(({ name, now, alone }) => [name, h("b", { class: "now" }, cell(now)), cell(alone)]);
	return [h("h1", {}, renderTitle(schema)), h("div", { class: "verdict" }, renderTable("Predictions", ["Target", "Prediction", "Alone"], rows))];
}

/** Render the served model's prediction, and that of the local baseline if other devices have contributed. */
function renderPredictions(schema, { now, alone: baseline, variant }) {
	const alone = schema.isShared ? baseline : null;
	const source = !schema.isShared || variant === "local" ? "This device alone" : "Together";
	const heading = renderTitle(schema),
		output = (value) => (value == null ? "–" : formatAmount(value, now.margin)),
		ends = h("p", { class: "ends" }, h("span", {}, "alone"), h("span", {}, source.toLowerCase()));
	if (now.made)
		return [
			h("h1", {}, heading),
			h(
				"dl",
				{ class: "made" },
				Object.entries(now.made).map(([name, value]) => [h("dt", {}, name), h("dd", {}, output(value))]),
			),
		];
	if (now.chances) {
		const of = now.answer;
		return [
			h("h1", {}, heading, now.answer),
			h(
				"div",
				{ class: "verdict" },
				h("p", { class: "soft" }, `The probability of “${of}”:`),
				renderProbability(source, now.chances[of]),
				alone && renderProbability("Alone", alone.chances[of]),
			),
			alone && h("p", {}, `Alone, this device would say ${alone.answer === now.answer ? "the same" : `“${alone.answer}”`}.`),
		];
	}
	const numbers = [output(alone?.answer), output(now.answer)],
		disc = renderDisc(`large ${numbers.some((text) => text.length > 4) ? "longer" : "long"}`, ...numbers),
		off = (margin) => formatAmount(+margin.toPrecision(2));
	return [
		h("h1", {}, heading, output(now.answer)),
		alone && h("div", { class: "verdict" }, numbers.every((text) => text.length <= MAX_DISC_CHARACTERS) ? [disc, ends] : `Alone, this device would say ${numbers[0]}.`),
		now.margin != null &&
			h(
				"p",
				{},
				`In 8 of 10 of your own rows, the model is off by less than ${off(now.margin)}.`,
				alone?.margin != null && ` Alone, by ${off(alone.margin)}.`,
			),
	];
}
