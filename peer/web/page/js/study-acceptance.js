// The form with which an owner contributes a dataset to a study. It compares the file's spelling of categories with the analyst's first.

import { post } from "./api.js";
import { getColumnChoices } from "./column-choices.js";
import { createCheckbox, createSelect, renderCheckbox, renderField, renderFold, renderParagraphs } from "./controls.js";
import { findBestDataset, renderDatasetChoice } from "./dataset-choice.js";
import { h } from "./dom.js";
import { formatTime, pluralize } from "./format.js";
import { createDoubtQuestions } from "./reading-doubts.js";
import { renderAnswerButtons } from "./request-card.js";
import { offerStandingConsent } from "./standing-consent.js";
import { findDatasetOf, findMappingOf, state } from "./state.js";
import { getCellOverrides } from "./study-terms.js";
import { createUnconfirmedUnit, createUnitQuestions, describeUnitQuestions } from "./unit-questions.js";

/** Notes on the accepted file by study, which must outlive the form. */
export const acceptanceNotes = new Map();

const chosenDatasets = new Map(); // The id of the dataset that the owner chose, by study.

export function renderAcceptanceNotes(study) {
	const notes = new Set([...(acceptanceNotes.get(study.id) ?? []), ...study.notes]);
	return [...renderParagraphs(study.warnings, "trouble"), ...renderParagraphs([...notes].filter((note) => !study.warnings.includes(note)), "soft")];
}

/** Return the dataset that a study reads, or would read if the owner accepted it now. */
export function getStudyDataset(study) {
	const chosen = state.datasets.find(({ id }) => id === chosenDatasets.get(study.id));
	const former = state.datasets.find(({ source }) => source === study.former_source);
	return chosen ?? findDatasetOf(study.id) ?? former ?? findBestDataset(study.form.columns);
}

/** Return the mapping entries of the drop-down lists that have a value. `selects` maps each entry's key to its list. */
function readMapping(selects) {
	const entries = [...selects].map(([key, select]) => [key, select.value]);
	return Object.fromEntries(entries.filter(([, value]) => value));
}

/**
 * Create the comparison of the file's categories with the study's.
 *
 * `update(request)` reads the file and lists the values that differ. It resolves to true if a value or note was not shown before.
 * It rejects while a unit needs confirming, after adding that question to `units`. Units that only one side states go to `unconfirmed`,
 * and doubts about the reading to `doubts`.
 * `read` returns the owner's answers as mapping entries, and `onChecked` receives each result.
 */
function createSpellingCheck(study, path, units, unconfirmed, doubts, onChecked) {
	const element = h("div", { class: "stack" });
	let selects = new Map();
	let shownNotes = [];
	let latest = 0;

	function show({ unmatched, notes, rows }) {
		const earlier = selects;
		selects = new Map();
		const fields = unmatched.map(({ column, value, rows: count, choices }, index) => {
			const key = `${column}:${value}`;
			const options = [["", "a category of its own"], ...choices.map((choice) => [choice, choice])];
			selects.set(key, createSelect(`spelling-${index}`, options, earlier.get(key)?.value));
			return renderField(`${column} “${value}” (${pluralize(count, "row")}) is`, selects.get(key));
		});
		element.replaceChildren(h("p", { class: "soft" }, `${pluralize(rows, "row")} would be used.`), ...renderParagraphs(notes, "soft"));
		if (fields.length > 0) {
			const advice = `Your file has values that ${study.analyst} does not use. If they are other spellings, say what they mean.`;
			element.append(h("p", { class: "trouble" }, advice), ...fields);
		}
		const hasNewNotes = notes.some((note) => !shownNotes.includes(note));
		shownNotes = notes;
		return hasNewNotes || [...selects.keys()].some((key) => !earlier.has(key));
	}

	async function update(request) {
		const number = ++latest;
		const result = await post(`${path}/check`, request);
		if (number !== latest) return false;
		onChecked(result);
		const hasNewUnits = unconfirmed.show(result.unconfirmed_units);
		const hasNewDoubts = doubts.show(result.doubts);
		if (!result.units) return show(result) || hasNewUnits || hasNewDoubts;
		units.show(result.units);
		throw new Error(describeUnitQuestions(result.units));
	}

	const showError = (error) => element.replaceChildren(h("p", { class: "trouble" }, error.message));
	return { element, update, showError, read: () => readMapping(selects) };
}

/** Render the form. `onColumns` receives the local name of each column whenever one changes. */
export function renderAcceptForm(study, path, onColumns = () => {}) {
	const isInvitation = study.decision === "offered" && !study.is_analyst;
	const decline = isInvitation && (() => post(`${path}/leave`));
	const dataset = getStudyDataset(study);
	const datasetChoice = renderDatasetChoice(study.id, dataset, ({ id }) => chosenDatasets.set(study.id, id));
	if (!dataset) return h("div", { class: "stack" }, datasetChoice, renderAnswerButtons(null, decline));

	const review = createCheckbox(null, study.is_reviewed);
	const optional = createCheckbox(null, study.decision === "optional");
	const units = createUnitQuestions(`study-${study.id}`, checkFile);
	const unconfirmed = createUnitQuestions(`study-${study.id}-unconfirmed`, changeUnit, createUnconfirmedUnit);
	const doubts = createDoubtQuestions(`study-${study.id}`, checkFile);
	const spellings = createSpellingCheck(study, path, units, unconfirmed, doubts, showColumns);
	const choices = getColumnChoices(study.id, study.form, dataset);
	const columns = h("div");
	let known = findDatasetOf(study.id) === dataset ? { map: findMappingOf(study.id), withheld: [] } : {};
	let shownColumns;
	if (!known.map) choices.suggest({ suggested: dataset.map });

	function showColumns(result = known) {
		known = result;
		const resolved = choices.resolve(known);
		if (JSON.stringify(resolved) === shownColumns) return;
		shownColumns = JSON.stringify(resolved);
		const focused = columns.querySelector(":focus")?.id;
		columns.replaceChildren(choices.render(known, changeColumn));
		if (focused) document.getElementById(focused).focus({ preventScroll: true });
		onColumns(resolved);
	}
	function readFileChoices(shown) {
		const { map, share } = choices.read(shown);
		const overrides = dataset.is_default && state.data ? getCellOverrides(study.columns) : {};
		return { source: dataset.source, share, map: { ...overrides, ...map, ...unconfirmed.read(), ...units.read(), ...doubts.read() } };
	}

	function changeColumn() {
		showColumns();
		unconfirmed.clear();
		doubts.clear();
		changeUnit();
	}

	function changeUnit() {
		units.clear();
		checkFile();
	}

	function checkFile() {
		if (Object.values(choices.resolve(known)).every(Boolean)) spellings.update(readFileChoices()).catch(spellings.showError);
	}

	async function accept() {
		choices.check(choices.names, known);
		const { source, map, share } = readFileChoices(known);
		// The analyst's spellings can arrive after the invitation, and a note can say what accepting would approve.
		if (await spellings.update({ source, map, share })) throw new Error("Read what was found in your file above, then accept again.");
		const body = { source, map: { ...map, ...spellings.read() }, share, optional: optional.checked };
		if (review.checked !== study.is_reviewed) body.review = review.checked;
		const { notes } = await post(`${path}/accept`, body);
		choices.forget();
		acceptanceNotes.set(study.id, study.source ? [`Your choices were saved at ${formatTime(Date.now() / 1000)}.`, ...notes] : notes);
		scrollTo(0, 0);
		if (isInvitation) await offerStandingConsent(study.id, study.analyst);
	}

	showColumns();
	checkFile();
	const optionalChoice = [renderCheckbox(optional, "Let questions go on without this device"), h("p", {}, study.optional_warning)];
	return h(
		"div",
		{ class: "stack" },
		datasetChoice,
		columns,
		unconfirmed.element,
		units.element,
		doubts.element,
		spellings.element,
		renderCheckbox(review, "Hold each question until I approve it"),
		study.optional_warning && renderFold("More options", ...optionalChoice),
		renderAnswerButtons(accept, decline),
	);
}
