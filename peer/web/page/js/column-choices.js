// The owner's choice for each column of a request: to share it, to match it to another, or to keep it on this device.

import { actionButton } from "./action-button.js";
import { accept, post } from "./api.js";
import { createSelect, renderField, renderFold } from "./controls.js";
import { h } from "./dom.js";
import { formatList, pluralize } from "./format.js";
import { state } from "./state.js";

export const ABSENT = "NA"; // The daemon reads a column with this mapping as missing in every row.
export const KEEP_LABEL = "Keep on this device";
const MAX_VISIBLE_COLUMNS = 12; // Further columns are folded, unless they are kept or matched.
const ABSENCE_COST =
	"A column that is kept or not in your table counts as missing in all your rows, which can make the result worse for every device. " +
	"If your rows were shared before, the change may also need approval.";

const allChoices = new Map(); // By request and dataset. They outlive re-rendering.
let lastFieldId = 0;

/** Return the column of a dataset that has this name, in any case if that is unambiguous. */
function findNamesake(dataset, name) {
	const matches = dataset.columns.filter((local) => local.toLowerCase() === name.toLowerCase());
	return matches.includes(name) ? name : matches.length === 1 && matches[0];
}

/** Return the choices for a request whose short form is `form`, if it reads `dataset`. */
export function getColumnChoices(id, form, dataset) {
	const key = `${id} ${dataset.id}`;
	if (!allChoices.has(key)) allChoices.set(key, new ColumnChoices());
	const choices = allChoices.get(key);
	const registered = JSON.stringify(dataset.columns);
	const columns = choices.registered === registered ? choices.dataset.columns : dataset.columns; // A preview may have found newer ones.
	return Object.assign(choices, { key, registered, names: [...form.targets, ...form.columns], targets: form.targets, dataset: { ...dataset, columns } });
}

/** The methods take the daemon's latest preview as `known`, because the daemon decides about the columns that the owner has not touched. */
class ColumnChoices {
	prefix = `column-${++lastFieldId}`;
	chosen = new Map(); // The owner's own choices. Only these share a withheld column.
	suggested = new Map();

	/** Forget the choices, once the daemon has stored them. */
	forget() {
		allChoices.delete(this.key);
	}

	/** Preselect a preview's suggestions for the names that the file lacks. Return true if any is new. */
	suggest({ suggested, missing, columns }) {
		if (missing?.length) this.dataset.columns = columns;
		const added = Object.entries(suggested).filter(([name]) => this.names.includes(name) && !findNamesake(this.dataset, name) && !this.suggested.has(name));
		for (const [name, local] of added) this.suggested.set(name, local);
		return added.length > 0;
	}

	/** Return the local column that a name would read, ABSENT if it reads none, or "" if the owner has yet to say. */
	find(name, known) {
		if (this.chosen.has(name)) return this.chosen.get(name);
		const mapped = Object.hasOwn(known.map ?? {}, name) && known.map[name];
		const local = mapped || findNamesake(this.dataset, name) || this.suggested.get(name) || this.findOwn(name) || "";
		return (known.withheld ? known.withheld.includes(name) : this.dataset.withheld.includes(local)) ? ABSENT : local;
	}

	/** Return the local name of every column, as the form's summary needs it. */
	resolve(known) {
		return Object.fromEntries(this.names.map((name) => [name, this.find(name, known)]));
	}

	/** Return the fields `map` and `share` of a preview. An acceptance passes `known`, so that a column that was shown as kept stays so. */
	read(known) {
		const kept = known ? this.listKept(known).map(([name]) => [name, ABSENT]) : [];
		const entries = [...new Map([...this.suggested, ...this.chosen, ...kept])].filter(([, local]) => local);
		const isShared = ([, local]) => local && local !== ABSENT;
		return { map: Object.fromEntries(entries), share: [...this.chosen].filter(isShared).map(([name]) => name) };
	}

	/** Return the dataset's own column for a name, if it has one. */
	findOwn(name) {
		const { columns, map, withheld } = this.dataset;
		return findNamesake(this.dataset, name) || columns.find((local) => local === map[name]) || withheld.find((local) => local === this.suggested.get(name));
	}

	/** Return a [name, local name] pair for each column that the dataset has, and the request would not read. */
	listKept(known) {
		return this.names.filter((name) => this.find(name, known) === ABSENT && this.findOwn(name)).map((name) => [name, this.findOwn(name)]);
	}

	/** Throw an error if one of these names has no column yet. */
	check(names, known) {
		const unanswered = names.find((name) => !this.find(name, known));
		if (unanswered) throw new Error(`Choose your column for ${unanswered}.`);
	}

	renderChoice(name, known, onchange) {
		const { dataset } = this;
		const value = this.find(name, known);
		const own = findNamesake(dataset, name);
		const mark = (local) => (dataset.withheld.includes(local) ? " (otherwise kept)" : "");
		const candidates = [...new Set([...dataset.columns, value])].filter((local) => local && local !== ABSENT); // A value may be a constant.
		const others = candidates.filter((local) => !own || (local !== own && (local === value || !this.names.includes(local))));
		const mayLack = value === ABSENT || !(known.absent_targets?.includes(name) || (this.targets.length === 1 && name === this.targets[0]));
		const options = [
			own ? [own, `Share${mark(own)}`] : ["", known.absent_targets?.includes(name) ? "not in my table" : "Choose one"],
			mayLack && [ABSENT, this.findOwn(name) ? KEEP_LABEL : "not in my table"],
			...others.map((local) => [local, own ? `Share ${local} instead${mark(local)}` : local + mark(local)]),
		];
		const select = createSelect(`${this.prefix}-${this.names.indexOf(name)}`, options.filter(Boolean), value, () => {
			this.chosen.set(name, select.value);
			onchange();
		});
		return renderField(own ? name : `Your column for ${name}`, select);
	}

	/** Render a choice for each of `names`, and say what keeping a column does. */
	render(known, onchange, names = this.names) {
		const isPlain = (name) => this.find(name, known) === name && !this.chosen.has(name);
		const fields = renderColumnFields(names, isPlain, (name) => this.renderChoice(name, known, onchange));
		const kept = this.listKept(known).map(([, local]) => local);
		const promise = kept.length > 0 && h("p", {}, `Kept on this device: ${formatList(kept)}. Once you accept, that holds for all later requests too.`);
		const cost = names.some((name) => [ABSENT, ""].includes(this.find(name, known))) && h("p", { class: "soft" }, ABSENCE_COST);
		return h("fieldset", { class: "stack column-choices" }, h("legend", {}, "Your columns"), fields, promise, renderReaders(kept), cost);
	}
}

/** Render a field for each name. In a long list, those for which `isPlain` is true are folded. */
export function renderColumnFields(names, isPlain, renderChoice) {
	const folded = names.slice(MAX_VISIBLE_COLUMNS).filter(isPlain);
	const renderGrid = (some) => h("div", { class: "pairs" }, some.map(renderChoice));
	return [renderGrid(names.filter((name) => !folded.includes(name))), folded.length > 0 && renderFold(pluralize(folded.length, "more column"), renderGrid(folded))];
}

/** Add mapping entries to a task or study in which this device takes part. */
export function addEntries({ id, kind }, map) {
	if (kind !== "study") return accept(id, { map });
	return post(`/studies/${id}/accept`, { map, optional: state.studies.find((study) => study.id === id).decision === "optional" });
}

function renderReader(reader, onChanged) {
	const statement = `${reader.name} still reads ${formatList(reader.columns)}.`;
	if (!reader.is_weight && !Object.keys(reader.map).length) {
		const link = h("a", { href: reader.kind === "study" ? `#/studies/${reader.id}` : "#/sharing" }, `Stop taking part in ${reader.name}`);
		return h("p", { class: "trouble" }, `${statement} It cannot do without. `, link);
	}
	const stopReading = () => (reader.is_weight ? accept(reader.id, { sample_weight: "" }) : addEntries(reader, reader.map));
	const stop = actionButton(`Stop sharing this with ${reader.name}`, "Saved.", () => stopReading().then(onChanged), { class: "button plain" });
	const caveat = h("p", { class: "soft" }, "What was sent cannot be recalled, and the change may need your approval.");
	return h("div", {}, h("p", { class: "trouble" }, statement), caveat, h("div", { class: "acts" }, stop));
}

/** Name the running work that still reads any of these local columns, each with the control that ends that. */
export function renderReaders(columns) {
	if (!columns.length) return null;
	const box = h("div", { class: "stack readers-of-columns" }, h("p", { role: "status" }, "Looking for running work that reads them …"));
	const load = () =>
		post("/withheld-columns", { add: columns, dry_run: true }).then(
			({ readers }) => box.replaceChildren(...readers.map((reader) => renderReader(reader, load))),
			(error) => box.replaceChildren(h("p", { class: "trouble" }, error.message)),
		);
	load();
	return box;
}
