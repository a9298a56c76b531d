// The derived columns and the population of a new task. The daemon parses the expressions and profiles the table that they make.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { createInput, renderField, renderFold, splitLines } from "./controls.js";
import { h } from "./dom.js";
import { pluralize } from "./format.js";

const EXAMPLE = "death5 = died == 'yes' and months <= 60";

/**
 * Create the controls for a table's profile. They outlive the form, which is rebuilt whenever the definitions change.
 *
 * `getProfile` returns the profile with the definitions applied, or null if there are none. `chooseTarget` profiles it for another target,
 * and `check` throws if the text has been edited since it was applied.
 */
export function createDefinitions(baseTarget, onChange) {
	const assignments = h("textarea", { id: "define", rows: 3, spellcheck: "false", placeholder: EXAMPLE });
	const condition = createInput("where", { placeholder: "months > 60 or died == 'yes'" });
	const readTexts = () => ({ define: splitLines(assignments.value), where: splitLines(condition.value) });
	let applied = readTexts();
	let profile = null;

	async function load(texts, target) {
		const isEmpty = !texts.define.length && !texts.where.length;
		profile = isEmpty ? null : (await post("/tasks/define", { ...texts, target })).data;
		applied = texts;
		onChange();
	}

	function apply() {
		const texts = readTexts();
		const names = texts.define.map((line) => line.split(/=|<-/)[0].trim());
		const isDerived = profile?.columns.some((column) => column.is_derived && column.name === profile.target);
		const isRemoved = isDerived && !names.includes(profile.target);
		return load(texts, profile && !isRemoved ? profile.target : baseTarget);
	}

	function check() {
		if (JSON.stringify(readTexts()) !== JSON.stringify(applied)) throw new Error("Choose “Apply” under “Derived columns and rows” first.");
	}

	const element = renderFold(
		"Derived columns and rows",
		h("p", { class: "soft" }, "Every device computes these from its own table. They use the expressions of studies."),
		renderField("Derived columns, one NAME = EXPRESSION per line", assignments),
		renderField("Use only the rows where", condition),
		h("div", {}, actionButton("Apply", "Applied.", apply, { class: "button plain" })),
	);
	return { element, check, getProfile: () => profile, chooseTarget: (target) => load(applied, target) };
}

/** Say what the definitions add to the table, and which columns would give the target away. */
export function describeDefinitions({ columns, rows, target }) {
	const list = (flag) => columns.filter((column) => column[flag]).map(({ name }) => name).join(", ");
	const derived = list("is_derived") && ` You can predict or learn from ${list("is_derived")}.`;
	const leaking = list("is_leaking") && ` These start unticked, because they would give away ${target}: ${list("is_leaking")}.`;
	return `With your definitions, this table has ${pluralize(rows, "row")}.${derived}${leaking}`;
}
