// The forms that offer the data file's columns to another device and create a vertical task from such offers.

import { actionButton } from "./action-button.js";
import { getAnswers, post } from "./api.js";
import { createCheckbox, createSelect, renderCheckbox, renderField, renderFold, renderParagraphs } from "./controls.js";
import { renderDefaultDatasetChoice } from "./dataset-choice.js";
import { h } from "./dom.js";
import { formatList } from "./format.js";
import { refresh, state } from "./state.js";
import { canBeTarget } from "./task-options.js";
import { renderCard } from "./vertical-tasks.js";

const ID_KINDS = Object.entries({ text: "Text, ignoring case", exact: "Exact text", integer: "Integers (007 is 7)" });
const BUCKETS = Object.entries({ 60: "Times, by the minute", 900: "Times, by 15 minutes", 3600: "Times, by the hour", 86400: "Times, by the day" });
const DUPLICATES = Object.entries({ "": "Refuse (by time: average)", first: "Use the first row", last: "Use the last row", mean: "Average the rows" });
const MODELS = Object.entries({ "": "Automatic", lda: "Linear discriminant analysis", "ridge-classifier": "Ridge classifier", ridge: "Ridge regression", pca: "Principal components" });
/** The label of the field for each command-line option that an error can suggest. */
const LABELS = {
	"id-kind": "Compare identifiers as",
	bucket: "Compare identifiers as",
	timezone: "Time zone",
	duplicates: "Repeated identifiers",
	target: "Column to predict",
	drop: "Columns to use",
};
const COPY_NOTE = "Vertical learning keeps its own copy of this table on this device, even if you replace or delete the upload.";

let cached = {}; // The form outlives re-rendering, so that unsent choices survive.

/** Render the form of a partner if `role` is "offer", and otherwise that of the lead. */
export function verticalFormView(role) {
	const isOffer = role === "offer",
		peers = state.peers.filter((peer) => peer.state !== "revoked").map(({ id, name }) => [id, name]),
		offers = state.status.vertical?.offers ?? [],
		key = JSON.stringify([role, state.file.source, state.data.columns.map(({ name }) => name), isOffer ? peers.sort() : offers]);
	if (cached.key !== key) cached = { key, form: isOffer ? renderOfferForm(peers) : renderTaskForm(offers, new Map(peers)) };
	const title = h("h1", {}, isOffer ? "Offer columns to another device." : "Create a vertical task.");
	return { page: h("div", { class: "narrow vertical" }, title, renderDefaultDatasetChoice(), cached.form, h("p", {}, h("a", { href: "#/data" }, "Back to my data"))) };
}

function renderOfferForm(peers) {
	if (!peers.length) return h("p", {}, "First ", h("a", { href: "#/devices/add" }, "add the device"), " that has the column to predict.");
	const to = createSelect("offer-to", peers),
		table = createTableFields([]);
	return renderReviewForm([renderField("Offer to", to), table.fields], "Review the offer", async (review) => {
		const body = { ...table.read(), to: to.value },
			name = to.selectedOptions[0].text,
			plan = await post("/vertical/offers", { ...body, is_dry_run: true });
		const send = async () => {
			await post("/vertical/offers", body);
			review.replaceChildren(h("p", {}, `Offered to ${name}. When its owner creates a task, the request appears under `, h("a", { href: "#/" }, "Home"), "."));
		};
		const terms = renderParagraphs([`Columns for ${name}: ${formatList(plan.columns)}.`, ...plan.notes, plan.disclosure]);
		return [terms, actionButton("Offer these columns", "The columns were offered.", send)];
	});
}

function renderTaskForm(offers, names) {
	if (!offers.length) return h("p", {}, "No device has offered columns yet. Ask the other owner to choose “Offer columns” under My data.");
	const [name, about] = ["vertical-name", "vertical-about"].map((id) => h("input", { id, autocomplete: "off" })),
		partners = offers.map(({ id }) => h("input", { type: "checkbox", value: id, checked: offers.length === 1 })),
		target = createSelect("vertical-target", state.data.columns.filter(canBeTarget).map(({ name }) => [name, name]), state.data.target),
		model = createSelect("vertical-model", MODELS, "", () => (target.disabled = model.value === "pca")),
		splines = createCheckbox(),
		table = createTableFields([["", "As offered"]], renderField("Model", model), renderCheckbox(splines, "Fit curves (splines) to numeric columns"));
	const fields = [
		renderField("Name", name),
		renderField("Purpose (optional)", about),
		renderChoices("Partners", partners, offers.map(({ id, name, columns }) => `${names.get(id) ?? name}: ${columns.join(", ")}`)),
		renderField(LABELS.target, target),
		table.fields,
	];
	return renderReviewForm(fields, "Review the terms", async () => {
		const body = {
			...table.read(),
			name: name.value.trim(),
			about: about.value.trim(),
			partners: partners.filter((box) => box.checked).map((box) => box.value),
			target: (!target.disabled && target.value) || null,
			model: model.value || null,
			splines: splines.checked,
		};
		if (!/^[^/]+$/.test(body.name)) throw new Error("Give the task a name, without slashes.");
		if (!body.partners.length || body.partners.length > 3) throw new Error("Choose one to three partners.");
		const plan = await post("/vertical/tasks", { ...body, is_dry_run: true });
		const create = async () => {
			await post("/vertical/tasks", body);
			await refresh();
			cached = {};
			location.hash = "#/";
		};
		return [[renderParagraphs(plan.notes), renderCard(plan)], actionButton("Create and take part", "The task was created.", create)];
	});
}

const renderChoices = (legend, boxes, labels) =>
	h("fieldset", { class: "ticks" }, h("legend", {}, legend), boxes.map((box, k) => h("label", { class: "tick" }, box, labels[k])));

/** Create the fields that describe how the data file is joined. `read` returns their values as request fields. */
function createTableFields(defaultRules, ...moreFields) {
	const { columns } = state.data,
		names = columns.map(({ name }) => name),
		joinOn = createSelect("join-on", names.map((name) => [name, name]), columns.find(({ holds }) => holds === "identifier")?.name),
		rule = createSelect("join-rule", [...defaultRules, ...ID_KINDS, ...BUCKETS]),
		duplicates = createSelect("duplicates", DUPLICATES),
		timezone = h("input", { id: "timezone", placeholder: "For example Europe/Berlin" }),
		used = names.map(() => h("input", { type: "checkbox", checked: true }));
	const read = () => ({
		source: state.file.source,
		kinds: state.data.said.kinds,
		map: getAnswers(),
		join_on: joinOn.value,
		...(+rule.value ? { bucket_s: +rule.value } : { id_kind: rule.value || null }),
		duplicates: duplicates.value || null,
		timezone: timezone.value.trim() || null,
		drop: names.filter((_, k) => !used[k].checked),
	});
	const more = [renderChoices(LABELS.drop, used, names), renderField(LABELS.duplicates, duplicates), renderField(LABELS.timezone, timezone), moreFields];
	return { fields: [renderField("Column that identifies a row", joinOn), renderField(LABELS.bucket, rule), renderFold("More options", more)], read };
}

/** Render a form that can be confirmed only after a review. `prepare` returns the terms and the button, and any edit discards them. */
function renderReviewForm(fields, label, prepare) {
	const review = h("div", { class: "stack", id: "review", tabindex: -1 });
	let edits = 0;
	const discard = () => {
		review.replaceChildren();
		return ++edits;
	};
	const show = async () => {
		const edit = discard(),
			[terms, button] = await prepare(review);
		if (edit !== edits) return;
		review.append(h("div", { class: "letter stack" }, terms, state.file.is_copy && h("p", { class: "soft" }, COPY_NOTE), button));
		review.focus();
	};
	const renderFix = ({ action }) => {
		const field = LABELS[action?.options[0]];
		if (field) form.querySelector("details").open = true;
		return field && h("p", {}, `Change “${field}” above, or correct the file.`);
	};
	const button = actionButton(label, "The terms are shown.", show, { class: "button plain" }, renderFix),
		form = h("div", { class: "stack", oninput: discard }, fields, button, review);
	return form;
}
