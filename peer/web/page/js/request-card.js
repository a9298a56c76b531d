// The card on which an owner reads and answers a request of any kind. The daemon supplies its text as a short form.

import { actionButton } from "./action-button.js";
import { renderFold } from "./controls.js";
import { h } from "./dom.js";
import { state } from "./state.js";

/** The control that ends each kind of consent. */
const STOP_CONTROLS = {
	task: "“Stop” under Sharing",
	custom: "“Stop” under Sharing",
	vertical: "“Stop” under Sharing",
	scores: "“Stop” under Sharing",
	study: "“Leave the study” under Studies",
	question: "“Leave the study” under Studies",
	standing: "“Revoke” under Sharing",
};

const renderEntry = (label, content, className) => h("div", { class: className }, h("dt", {}, label), h("dd", {}, content));

/** Return a form that names the owner's own columns, as in "Alter (as age)". `map` gives the local names. Absent columns are left out. */
export function nameOwnColumns(form, map = {}) {
	const getLocalName = (name) => (Object.hasOwn(map, name) && map[name]) || name;
	const isPresent = (name) => name === "NA" || getLocalName(name) !== "NA";
	const label = (name) => (getLocalName(name) === name ? name : `${getLocalName(name)} (as ${name})`);
	return { ...form, columns: form.columns.filter(isPresent).map(label), targets: form.targets.filter(isPresent).map(label) };
}

function describeReading(form, dataset) {
	if (form.reads) return form.reads;
	const targets = form.targets.map((name) => [h("strong", {}, name), " (the target), "]);
	const columns = form.also_reads ? [...form.columns, `and ${form.also_reads}`] : form.columns;
	return [dataset ? `From your dataset ${dataset}: ` : "From your dataset: ", ...targets.flat(), `${columns.join(", ")}.`];
}

const HEADING_OF_REQUEST = "About the request";

/** Render every disclosure under its heading. `moreDetails` stand under the last one, about the request itself. */
function renderDetails({ details, headings = [] }, ...moreDetails) {
	const getHeading = (index) => headings[index] ?? "The terms";
	const renderPart = (heading) => {
		const items = details.filter((_, index) => getHeading(index) === heading).map((text) => h("li", {}, text));
		const more = heading === HEADING_OF_REQUEST ? moreDetails.flat().filter(Boolean) : [];
		return items.length + more.length > 0 && h("div", { class: "detail" }, h("p", {}, h("strong", {}, heading)), items.length > 0 && h("ul", {}, items), more);
	};
	const order = new Set(details.map((_, index) => getHeading(index)).filter((heading) => heading !== HEADING_OF_REQUEST));
	return renderFold("Details", [...order, HEADING_OF_REQUEST].map(renderPart));
}

/** Render the answers of a short form, followed by its details. `moreDetails` are further elements for those. */
export function renderShortForm(form, dataset, ...moreDetails) {
	const control = STOP_CONTROLS[form.subject ?? form.kind];
	const entries = h(
		"dl",
		{ class: "short-form" },
		renderEntry("Why", form.about ? `${form.purpose} “${form.about}”` : form.purpose),
		form.who && renderEntry("Who", form.who),
		renderEntry("Reads", describeReading(form, dataset)),
		renderEntry("Sends", form.sends),
		renderEntry("Risk", form.risk, "risk"),
		renderEntry("Stop", control ? `Any time: choose ${control}. ${form.stop}` : form.stop),
	);
	return [entries, renderDetails(form, ...moreDetails)];
}

/** Return true if this device created the task. */
export const isOwnTask = (card) => card.author === state.status.peer;

export const renderTaskTitle = (card) => (isOwnTask(card) ? h("h2", {}, `You are about to ${card.form.request}.`) : renderRequestTitle(card.form, card.author_name));

export const renderRequestTitle = (form, requester = form.requester) => h("h2", {}, `${requester} asks you to ${form.request}.`);

/** Render the Accept and Decline buttons. Without `accept`, the request can only be declined. */
export function renderAnswerButtons(accept, decline, ...moreButtons) {
	const acceptButton = accept && actionButton("Accept", "Accepted.", accept);
	const declineButton = decline && actionButton("Decline", "Declined.", decline, { class: "button plain" });
	return h("div", { class: "acts" }, acceptButton, declineButton, moreButtons);
}

export const renderRequestCard = (...parts) => h("div", { class: "letter request" }, ...parts);
