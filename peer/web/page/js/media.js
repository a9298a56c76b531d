// The Try it view for pictures, sounds and text: answers for the owner's examples, teaching, and the model's mistakes.

import { buildUrl, get, post } from "./api.js";
import { renderWaitingClasses } from "./class-coverage.js";
import { createClassList } from "./class-list.js";
import { renderCheckbox, renderSection, splitLines } from "./controls.js";
import { h, announce } from "./dom.js";
import { renderModelDownload } from "./downloads.js";
import { formatAmount, formatList, formatNumber, pluralize } from "./format.js";
import { makeReadable } from "./media-conversion.js";
import { checkSizes, drawPreview, getMedium, NOUNS, renderFileChoice, renderProgress, renderStoredExample } from "./media-files.js";
import { createTaughtList, renderButton, renderTeaching } from "./media-teaching.js";
import { patchChildren } from "./patch.js";
import { resetShareNow } from "./share-now.js";
import { findDatasetOf, getCard, refresh, state } from "./state.js";
import { finishInterruptedBatch } from "./teaching-batch.js";

const NONE_OF_THESE = "None of these";
const MAX_CLASSES_SHOWN = 5;
const MAX_FILES = 50; // The daemon remembers the vectors of a few more, so that teaching encodes none of them again.
const TYPING_PAUSE_MS = 400;

const views = new Map(); // By task, so that a visit to another page does not discard the owner's examples.

/** Return the view of a task, and the function that updates it in place. */
export function createMediaView(task) {
	const { original_id: originalId } = getCard(task);
	if (!views.has(originalId)) views.set(originalId, createView(task));
	const view = views.get(originalId);
	view.update();
	return view;
}

function createView(firstTask) {
	let task = firstTask;
	let card = getCard(task);
	let basis = null;
	let use = task.serving?.use;
	let hasTaught = false;
	const medium = getMedium(card.columns);
	const outcome = h("p", { role: "status" });
	const waiting = h("div", { class: "stack waiting" });
	const nextStep = h("div", { class: "stack next-step" }, outcome, waiting);
	const review = h("div");
	const download = h("div");
	const canTeach = () => card.classes.length > 0 && state.status.feeds?.some((feed) => feed.kind === "media" && feed.source === findDatasetOf(card.id)?.source);
	const showError = (box) => (error) => box.replaceChildren(h("p", { class: "trouble" }, error.message));
	const onChanged = async (message) => {
		hasTaught = true;
		resetShareNow(card);
		await Promise.all([refresh(), classes.load(), taught.load()]);
		question.dropTaught();
		outcome.textContent = message;
		nextStep.hidden = false;
		question.element.scrollIntoView();
	};
	const onAsked = (isAsking) => {
		// The form under an answer comes first.
		if (isAsking) outcome.textContent = "";
		nextStep.hidden = isAsking;
	};
	const classes = createClassList(() => card, medium, onChanged);
	const question = createQuestion(() => card, () => canTeach() && classes.getOffered(), medium, nextStep, onAsked, onChanged);
	const taught = createTaughtList(() => card, classes.getOffered, medium, onChanged);
	const onLoaded = async (examples) => {
		const message = await finishInterruptedBatch(card, medium, examples);
		if (message) await onChanged(message);
	};
	if (canTeach()) taught.load().then(onLoaded).catch(showError(taught.element));

	function update() {
		// A task gets a new id whenever a device adds a class.
		const isRevision = (each) => getCard(each)?.original_id === card.original_id;
		task = state.status.tasks.find(isRevision) ?? task;
		card = getCard(task) ?? card;
		patchChildren(waiting, renderWaitingClasses(task, hasTaught));
		if (use !== task.serving?.use) question.repeat();
		use = task.serving?.use;
		const current = JSON.stringify([task.id, task.serving, task.rows, task.test_rows, task.rows_total, task.classes]);
		if (current === basis || task.rows == null) return;
		if (basis !== null && medium === "text") question.renew();
		basis = current;
		download.replaceChildren(renderModelDownload(task));
		if (canTeach()) classes.load().catch(showError(classes.element));
		get(`/media/${task.id}`)
			.then((result) => review.replaceChildren(...renderReview(task.id, result).filter(Boolean)))
			.catch(showError(review));
	}
	return { element: h("div", {}, question.element, classes.element, taught.element, review, download), update };
}

/**
 * Create the input for examples, and the place for their answers. `getClasses` returns false if the device cannot teach. `repeat` asks
 * the model again, and `dropTaught` does so without the examples that have been stored.
 */
function createQuestion(getCard, getClasses, medium, nextStep, onAsked, onTaught) {
	const noun = NOUNS[medium];
	const title = h("span", { class: "asked" }, getCard().about || getCard().name);
	const answer = h("div", { class: "answer" });
	const previews = h("ul", { class: `mistakes ${medium === "text" ? "text" : "image"} chosen` });
	const count = h("p", { role: "status" });
	const teaching = h("div", { oninput: () => (isTeaching = true), onclick: () => (isTeaching = true) });
	const problems = h("div", { class: "trouble", role: "alert" });
	const show = (heading, ...parts) => answer.replaceChildren(h("h1", {}, title, heading), ...parts.filter(Boolean));
	let items = [];
	let typedName = "";
	let nRequests = 0;
	let isTeaching = false;
	async function askModel(item) {
		item.file = await makeReadable(item.file, medium);
		checkSizes([item.file]);
		return post(`/predict/${getCard().original_id}/example?${new URLSearchParams({ name: item.file.name })}`, item.file);
	}
	async function predict() {
		const request = ++nRequests;
		isTeaching = false;
		// A further shot keeps the name that the owner has typed.
		typedName = items.length ? (teaching.querySelector("input")?.value ?? typedName) : "";
		teaching.replaceChildren();
		onAsked(items.length > 0);
		if (!items.length) return show(`Try a ${noun}.`);
		for (const [index, item] of items.entries()) {
			if (item.result) continue;
			show("One moment …", ...(items.length > 1 ? renderProgress(`Answering ${index + 1} of ${items.length}`, index, items.length) : []));
			const result = await askModel(item).catch((error) => ({ error: error.message }));
			if (request !== nRequests) return;
			item.result = result;
			item.caption.textContent = result.error ? "No answer" : nameAnswer(result.now);
			if (result.now?.unfamiliar) item.caption.append(`; closest: ${result.now.answer}`);
		}
		const errors = new Set(items.map(({ result }) => result.error).filter(Boolean));
		problems.append(...[...errors].map((error) => h("p", {}, error)));
		const answered = items.filter(({ result }) => !result.error);
		if (!answered.length) return show("No answer.");
		show(...(items.length > 1 ? renderSummary(answered) : renderPrediction(answered[0].result)));
		announce(answer.querySelector("h1").lastChild.textContent);
		if (!getClasses()) return;
		teaching.replaceChildren(renderTeaching(getCard(), getClasses(), medium, answered, () => onTaught(describeTaught(answered, noun))));
		teaching.querySelector("input").value = typedName;
		count.scrollIntoView({ block: "nearest" });
	}
	function choose(chosen) {
		problems.replaceChildren(chosen.length > MAX_FILES ? h("p", {}, `Only the first ${MAX_FILES} of ${formatNumber(chosen.length)} files are shown.`) : "");
		items = chosen.slice(0, MAX_FILES);
		const listed = medium === "text" && items.length < 2 ? [] : items;
		const remove = (item) => keep(items.filter((each) => each !== item));
		previews.replaceChildren(...listed.map((item) => renderChosen(item, medium, items.length > 1, remove)));
		previews.hidden = count.hidden = !listed.length;
		count.replaceChildren(`${pluralize(items.length, noun)} so far. `, renderButton("Start again", () => keep([]), "quiet"));
		predict();
	}
	/** Reduce the examples to these, also in the text box. */
	function keep(kept) {
		input.setTexts?.(kept.map(({ file }) => file));
		choose(kept);
	}
	const createItem = (file) => ({ file, isChosen: true, caption: h("span") });
	// A camera or a microphone gives one file at a time, so new files join the earlier ones.
	const add = (files) => choose([...items.filter(({ result }) => !result?.error), ...files.map(createItem)]);
	const replace = (files) => choose(files.map(createItem));
	const repeat = () => choose(items.map((item) => ({ ...item, result: null })));
	const dropTaught = () => {
		typedName = "";
		teaching.replaceChildren();
		keep(items.filter(({ label }) => !label).map(({ file }) => createItem(file)));
	};
	// A newer model answers at once, unless the owner is teaching.
	const renew = () => items.length > 0 && !isTeaching && repeat();
	const onTyped = () => {
		nRequests++;
		teaching.replaceChildren();
		show("One moment …");
	};
	choose([]);
	const note = `A ${noun} is kept only if you teach it, and is never sent to the others.`;
	const input = medium === "text" ? renderTextInput(note, replace, onTyped) : renderFileChoice("file", medium, note, add);
	const parts = h("div", { class: "example-input stack" }, nextStep, input, count, problems, teaching, previews);
	return { element: h("div", { class: "ask-model" }, answer, parts), repeat, renew, dropTaught };
}

function describeTaught(items, noun) {
	const labels = items.map(({ label }) => label).filter(Boolean);
	return `Saved ${pluralize(labels.length, noun)} as ${formatList([...new Set(labels)])}.`;
}

const typedTexts = new WeakMap(); // The text of each file that was made from the text box.

/** Render the text box. Its method `setTexts` shows the texts of the given files instead. */
function renderTextInput(note, choose, onTyped) {
	let timer;
	const createFile = (text, index) => {
		const file = new File([text], isPerLine.checked ? `Text ${index + 1}` : "The text");
		typedTexts.set(file, text);
		return file;
	};
	const submit = () => choose((isPerLine.checked ? splitLines(area.value) : [area.value.trim()]).filter(Boolean).map(createFile));
	const oninput = () => {
		onTyped();
		clearTimeout(timer);
		timer = setTimeout(submit, TYPING_PAUSE_MS);
	};
	const area = h("textarea", { id: "example-text", rows: 5, oninput });
	const isPerLine = h("input", { type: "checkbox", oninput });
	const element = h("div", {}, h("label", { for: area.id }, "Type or paste a text"), area, renderCheckbox(isPerLine, "Several texts, one per line"), h("p", { class: "soft" }, note));
	element.setTexts = (files) => (area.value = files.map((file) => typedTexts.get(file)).join("\n"));
	return element;
}

/** Render a chosen file. One of several also has its answer, and a box that includes it in teaching. */
function renderChosen(item, medium, isOneOfSeveral, onRemove) {
	const box = h("input", { type: "checkbox", checked: item.isChosen, onchange: () => (item.isChosen = box.checked) });
	const remove = h("button", { type: "button", class: "quiet", "aria-label": `Remove ${item.file.name}`, onclick: () => onRemove(item) }, "Remove");
	const element = h("li", {}, isOneOfSeveral && h("label", { class: "option" }, box, item.caption), h("p", { class: "soft" }, typedTexts.get(item.file) ?? item.file.name), remove);
	if (medium === "image") item.preview ??= drawPreview(item.file);
	item.preview?.then((canvas) => canvas && element.prepend(canvas));
	return element;
}

function nameAnswer({ answer, chances, margin, unfamiliar }) {
	if (unfamiliar) return NONE_OF_THESE;
	return chances ? answer : formatAmount(answer, margin);
}

/** Return the heading and the details for several answers. */
function renderSummary(items) {
	const counts = new Map();
	for (const name of items.map(({ result }) => nameAnswer(result.now))) counts.set(name, (counts.get(name) ?? 0) + 1);
	const ranked = [...counts].sort((a, b) => b[1] - a[1]);
	if (ranked.length === 1) return [`${ranked[0][0]}.`];
	const latest = h("p", {}, `The latest is “${nameAnswer(items.at(-1).result.now)}”.`);
	return [`${formatNumber(items.length)} answers.`, latest, h("ul", { class: "learned-classes" }, ranked.map(([name, count]) => h("li", {}, `${name}: ${count}`)))];
}

/** Return the heading and the details of a prediction. */
function renderPrediction({ now, alone }) {
	const heading = `${nameAnswer(now)}.`;
	if (!now.chances) return [heading];
	if (now.unfamiliar) return [heading, h("p", {}, `It resembles no class that this device knows. The closest is “${now.answer}”.`)];
	const likely = Object.entries(now.chances)
		.sort((a, b) => b[1] - a[1])
		.filter(([, chance], rank) => rank < MAX_CLASSES_SHOWN && chance > 0);
	const bars = likely.map(([label, chance]) => {
		const percent = chance < 0.01 ? "< 1" : Math.min(Math.round(100 * chance), 99);
		return h("div", { class: "probability" }, `${label}: `, h("b", {}, `${percent} %`), h("i", { style: { "--share": chance } }));
	});
	const comparison = alone && `Alone, this device would say ${nameAnswer(alone) === nameAnswer(now) ? "the same" : `“${nameAnswer(alone)}”`}.`;
	return [heading, h("div", { class: "verdict" }, bars), comparison && h("p", {}, comparison)];
}

function renderReview(taskId, { medium, test_rows: nTested, wrong: nWrong, mistakes }) {
	const noun = NOUNS[medium];
	const shown = mistakes.length && mistakes.length < nWrong ? ` These are the ${mistakes.length} that it was most sure of.` : "";
	return [
		nTested > 0 &&
			renderSection(
				"Mistakes on this device",
				h("p", {}, `The model gets ${nWrong || "none"} of ${pluralize(nTested, `test ${noun}`)} wrong, which it has not learned from.${shown}`),
				mistakes.length > 0 && h("ul", { class: `mistakes ${medium}` }, mistakes.map((mistake) => renderMistake(taskId, medium, mistake))),
			),
	];
}

function renderMistake(taskId, medium, { name, label, predicted, preview }) {
	const src = preview && buildUrl(`/media/${taskId}/previews/${preview}`);
	return h(
		"li",
		{},
		renderStoredExample(medium, src, `${name}, labelled ${label}`),
		h("p", {}, h("b", {}, label), `, taken for ${predicted}`),
		h("p", { class: "soft" }, name),
	);
}
