// The list of a task's classes, in which the owner renames, merges or deletes this device's examples of one class.

import { get, post } from "./api.js";
import { renderSection } from "./controls.js";
import { h } from "./dom.js";
import { pluralize } from "./format.js";
import { ask, NOUNS } from "./media-files.js";
import { createClassChoice, createForm, renderButton, settleLabel } from "./media-teaching.js";

const STATES = {
	shared: "shared",
	waiting: "waiting to be shared",
	learned: "learned from others",
	withdrawn: "leaves the shared model with the next update",
	listed: "named in the task",
};

/** Create the list. `load` fetches it, and `getOffered` returns the classes that an example can be given. */
export function createClassList(getCard, medium, onChanged) {
	const element = h("div");
	const noun = NOUNS[medium];
	const getRoute = () => `/media/${getCard().original_id}/classes`;
	let classes = [];
	const getOffered = () => classes.filter(({ state }) => state !== "withdrawn").map(({ label }) => label);
	function renderEditor({ label: former, examples }) {
		const count = pluralize(examples, noun);
		const others = getOffered().filter((label) => label !== former);
		const choice = createClassChoice(`rename-${classes.findIndex(({ label }) => label === former)}`, "Rename, or merge into", others);
		const send = (label, propose) => post(`${getRoute()}/rename`, { former, label, propose });
		const rename = async (question) => {
			const label = await settleLabel(choice.read(), send, question);
			if (label !== null) await onChanged(`Moved ${count} from ${former} to ${label}.`);
		};
		const remove = async (question) => {
			if (!(await ask(question, `Delete this device’s ${count} of “${former}”?`, "Delete"))) return;
			const { notes } = await post(`${getRoute()}/delete`, { label: former });
			await onChanged([`Deleted ${count} of ${former}.`, ...notes].join(" "));
		};
		const buttons = [renderButton(`Move ${count}`, () => form.run(rename)), renderButton(`Delete ${count}`, () => form.run(remove), "button plain")];
		const form = createForm(choice.element, h("div", { class: "acts" }, buttons));
		return form.element;
	}
	function renderClass(summary) {
		const facts = summary.examples ? `${pluralize(summary.examples, noun)}, ${STATES[summary.state]}` : STATES[summary.state];
		const editor = summary.examples > 0 && h("details", {}, h("summary", {}, "Change", h("span", { class: "hidden" }, ` ${summary.label}`)));
		if (editor) editor.addEventListener("toggle", () => editor.replaceChildren(editor.firstChild, editor.open ? renderEditor(summary) : ""));
		return h("li", {}, h("p", {}, h("b", {}, summary.label), h("span", { class: "soft" }, facts)), editor);
	}
	async function load() {
		const loaded = (await get(getRoute())).classes;
		if (JSON.stringify(loaded) === JSON.stringify(classes)) return; // An open editor stays open.
		classes = loaded;
		element.replaceChildren(renderSection("Classes", h("ul", { class: "class-list" }, classes.map(renderClass))));
	}
	return { element, load, getOffered };
}
