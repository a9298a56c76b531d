// The log of a study's questions, with their tables, plots and downloads.

import { actionButton } from "./action-button.js";
import { buildUrl, get, post } from "./api.js";
import { renderSection } from "./controls.js";
import { h } from "./dom.js";
import { formatMoment } from "./format.js";

/** The daemon calls a question "refused" whoever has ended it, and its error says who. */
const STATE_SUFFIXES = { answered: "", waiting: " (waiting)", running: " (running)", refused: " (not answered)", missed: " (missed)" };

export function renderTable([header, ...rows], label) {
	const head = header.map((name) => h("th", { scope: "col" }, name));
	const body = rows.map((row) => h("tr", {}, ...row.map((cell) => h("td", {}, cell))));
	const table = h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body));
	return h("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": label }, table);
}

/** Render an answer. A dry run has no `url`, and therefore no plot or downloads. */
export function renderAnswer({ number, text, display }, url) {
	const link = (name, suffix, label) => h("a", { href: buildUrl(`${url}/${name}`), download: `question-${number}.${suffix}` }, label);
	return h(
		"div",
		{ class: "stack" },
		display.warnings.map((warning) => h("p", { class: "trouble" }, h("strong", {}, "Warning: "), warning)),
		display.has_plot && h("img", { src: buildUrl(`${url}/plot`), alt: `Plot of ${text}. The table below holds its values.` }),
		renderTable(display.table, text),
		display.sections?.map(({ title, table }) => [h("h3", {}, title), renderTable(table, title)]),
		display.statistics_table.length > 0 && renderTable([["statistic", "value"], ...display.statistics_table], `Statistics of ${text}`),
		h("p", { class: "soft small" }, display.footnotes.join(" ")),
		url && h("p", { class: "acts" }, link("table", "csv", "Download CSV"), display.has_plot && link("plot", "svg", "Download the plot")),
	);
}

/** Create the log, newest first. An answer is fetched when its entry is opened. */
export function createQuestionLog(path) {
	const list = h("ol", { class: "questions", reversed: true });
	const origin = h("p", { class: "soft small" }, "The study asks question 1 by itself when it starts, to count the rows.");
	const section = h("div", { hidden: true }, renderSection("Questions and answers", list, origin));
	const items = new Map();
	const update = (questions, study) => {
		section.hidden = !questions.length;
		for (const question of questions) {
			const [old, key] = [items.get(question.number), JSON.stringify(question)];
			if (old?.key === key) continue;
			const isHeld = study.held.includes(question.number); // The request at the top of the page shows it.
			const wasOpen = old ? old.isHeld || old.node.firstChild.open : question === questions.at(-1);
			const isOpen = question.state === "waiting" ? !isHeld : question.number > 1 && wasOpen;
			const options = { isOpen, mayCancel: study.is_analyst };
			const node = renderEntry(question, `${path}/questions/${question.number}`, options);
			if (old) old.node.replaceWith(node);
			else list.prepend(node);
			items.set(question.number, { key, node, isHeld });
		}
	};
	const reveal = (number) => {
		const details = items.get(number)?.node.firstChild;
		details?.setAttribute("open", "");
		details?.scrollIntoView({ block: "nearest" });
	};
	return { section, update, reveal };
}

function renderEntry(question, path, { isOpen, mayCancel }) {
	const body = h("div", { class: "stack" });
	const plain = { class: "button plain" };
	if (question.error) body.append(h("p", { class: question.state === "missed" ? "soft" : "trouble" }, question.error));
	else if (question.state !== "answered") {
		const actions = [
			mayCancel && actionButton("Cancel the question", "Cancelled.", () => post(`${path}/cancel`), plain),
		];
		body.append(h("p", { role: "status" }, question.wait?.text ?? "Waiting for the devices …"), h("div", { class: "acts" }, actions));
	}
	const ontoggle = async ({ target }) => {
		if (!target.open || question.state !== "answered" || body.querySelector("table")) return;
		const full = await get(path).catch((error) => ({ error: error.message }));
		body.replaceChildren(full.error ? h("p", { class: "trouble" }, full.error) : renderAnswer(full, path));
	};
	const facts = h("p", { class: "soft small" }, [question.title && question.text, question.at && formatMoment(question.at), question.devices.join(", "), question.absent?.length > 0 && `without ${question.absent.join(", ")}`].filter(Boolean).join(" · "));
	const title = `${question.number}. ${question.title ?? question.text}${STATE_SUFFIXES[question.state]}`;
	return h("li", {}, h("details", { open: isOpen, ontoggle }, h("summary", {}, title), facts, body));
}
