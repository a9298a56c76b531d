// The Studies page: the list of studies, one study with its questions and answers, and the privacy budgets.

import { actionButton } from "../action-button.js";
import { get, post } from "../api.js";
import { renderBudgets } from "../budgets.js";
import { createCheckbox, createSlot, renderCheckbox, renderFold, renderSection } from "../controls.js";
import { h } from "../dom.js";
import { formatList, pluralize } from "../format.js";
import { renderNewStudyForm } from "../new-study-form.js";
import { renderReview, renderStudyQuestions } from "../open-questions.js";
import { renderRequestCard, renderRequestTitle } from "../request-card.js";
import { describeSharing, renderLive } from "../sharing-record.js";
import { renderRemainingConsent, renderStandingOffer } from "../standing-consent.js";
import { findMappingOf, getApprovals, needsOwner, refresh, state } from "../state.js";
import { renderAction } from "../waits.js";
import { getStudyDataset, renderAcceptanceNotes, renderAcceptForm } from "../study-acceptance.js";
import { createQuestionLog, renderTable } from "../study-log.js";
import { renderPlanForm, renderPlanProgress, renderReportLinks } from "../study-plan-run.js";
import { createQuestionForm, mayOmitDevices } from "../study-question-form.js";
import { renderPlan, renderTerms } from "../study-terms.js";
import { isApprovalOpen, renderApproval, renderOptionalApproval } from "../task-progress.js";

const DECISIONS = { offered: "has not accepted", accepted: "accepted", optional: "accepted as optional", left: "declined or left" };
const STATES = { enrolling: "not started", running: "open", closed: "closed" };
const POLL_MS = 3000; // The reason for a wait can change without an event.

export default function studiesView(id) {
	const { page, load } = id ? createStudyPage(`/studies/${encodeURIComponent(id)}`, () => update()) : createListPage();
	let loading = Promise.resolve(),
		isQueued = false;
	const update = () => {
		if (isQueued) return;
		isQueued = true;
		loading = loading.then(async () => {
			isQueued = false;
			await load().catch((error) => error.status === 404 && page.replaceChildren(h("h1", {}, error.message)));
		});
	};
	const timer = setInterval(update, POLL_MS);
	update();
	return { page, update, onEvent: (kind) => kind === "study.changed" && update(), stop: () => clearInterval(timer) };
}

function createListPage() {
	const [list, form, budgets] = [createSlot(), createSlot(), createSlot()];
	const introduction = "A study answers statistical questions over all sites, such as a summary of each group, a regression or a survival curve.";
	form.append(h("p", { role: "status" }, "Loading …"));
	const load = async () => {
		const [{ studies }, response] = await Promise.all([get("/studies"), get("/budgets")]);
		list.show(studies, () => studies.length && renderSection("In this network", h("ul", { class: "rows" }, studies.map(renderStudyRow))));
		form.show([state.data?.source, state.data?.columns.length, state.datasets.length], () => renderSection("New study", renderNewStudyForm(state.data)));
		budgets.show(response, () => renderBudgets(response.budgets));
	};
	return { page: h("div", { class: "studies" }, h("h1", {}, "Studies"), h("p", {}, introduction), list, form, budgets), load };
}

const summarize = (study) =>
	[
		`Analyst: ${study.analyst}`,
		STATES[study.state],
		`${study.asked} of ${pluralize(study.questions, "question")}`,
		study.epsilon ? `${Math.round(100 * study.budget_left)} % of the privacy budget left` : "exact answers",
	].join(" · ");

const describeSpending = ({ epsilon, epsilon_spent: spent }) =>
	`The answers so far amount to ε ${spent.toFixed(2)} of ${epsilon}. Epsilon grows more slowly than the budget is spent, so the first questions use most of it.`;

/** Tell the analyst what to do about the sites that have declined or left. */
function renderDepartures(study) {
	const names = study.devices.filter(({ decision }) => decision === "left").map(({ name }) => name);
	if (!study.is_analyst || study.state === "closed" || !names.length) return null;
	const next = study.state === "enrolling" ? "“Start the study” once enough sites have accepted" : "“Include new rows and devices” to go on with the others";
	return h("p", {}, `Declined or left: ${formatList(names)}. Ask the owners to take part after all, add a device, or choose ${next}.`);
}

/** Render an invitation, whose terms follow the owner's choice of columns. */
function renderInvitation(study, path) {
	const terms = h("div");
	const showTerms = (map) => terms.replaceChildren(...renderTerms(study, getStudyDataset(study)?.name, map));
	showTerms();
	return renderRequestCard(renderRequestTitle(study.form), terms, renderPlan(study, path), renderAcceptForm(study, path, showTerms));
}

const renderStudyRow = (study) =>
	h(
		"li",
		{},
		h("a", { href: `#/studies/${study.id}` }, study.name),
		h("p", { class: "soft" }, summarize(study)),
		needsOwner(study) ? h("p", { class: "trouble" }, "Waiting for your answer") : renderLive("p", { class: "now-shared" }, () => describeSharing(study.id)),
	);

/** Create the page of one study. `update` requests another call of its `load`. */
function createStudyPage(path, update) {
	const [head, review, consent, offer, form, planForm, planProgress, devices, terms] = Array.from({ length: 9 }, createSlot);
	const log = createQuestionLog(path);
	let question = null;
	head.append(h("p", { role: "status" }, "Loading the study …"));
	const spending = h("p", { class: "soft" });
	const load = async () => {
		const [study, { questions }, run] = await Promise.all([get(path), get(`${path}/questions`), get(`${path}/plan/run`)]);
		// The record of what is shared must not be older than the decision beside it.
		if (study.decision !== state.studies.find(({ id }) => id === study.id)?.decision) await refresh();
		const isInvited = needsOwner(study) && study.decision === "offered" && !study.is_analyst;
		const isUnderReview = study.held.length > 0; // No other request is shown meanwhile, because all have the same buttons.
		const approval = !isUnderReview && getApprovals().find(({ id }) => id === study.id);
		const isAsked = isUnderReview || isInvited || Boolean(approval);
		const mayAsk = study.is_analyst && study.state === "running";
		const hasAnswers = questions.some((question) => question.state === "answered");
		const consentKey = [study.state === "closed", study.decision, study.source, study.is_reviewed, getStudyDataset(study)?.source, state.datasets.length, state.standing.map((grant) => grant.state), findMappingOf(study.id), getStudyDataset(study)?.withheld];
		head.show([summarize(study), study.why, study.devices, isUnderReview, hasAnswers, approval, state.optionalApprovals, isApprovalOpen(study.id), renderAcceptanceNotes(study).map((note) => note.textContent)], () => [
			h("h1", {}, study.name),
			study.about && h("p", {}, study.about),
			h("p", { class: "soft" }, summarize(study)),
			!isInvited && (!study.is_analyst || study.source) && renderLive("p", { class: "now-shared" }, () => describeSharing(study.id)),
			renderDepartures(study),
			study.why && h("p", { role: "status" }, study.wait?.text ?? study.why),
			// The controls for an action on this device are below.
			study.wait?.action?.place && renderAction(study.wait.action),
			study.wait?.cause === "few-new-rows" && !isUnderReview && renderOptionalApproval(study.id, "Approve the waiting rows"),
			...(isUnderReview ? [] : renderAcceptanceNotes(study)),
			hasAnswers && !isUnderReview && renderReportLinks(`${path}/report`, "report"),
			approval && renderApproval(approval),
		]);
		const dataset = getStudyDataset(study)?.name;
		consent.show(consentKey, () => isInvited && renderInvitation(study, path));
		review.show([study.held, study.doubts, findMappingOf(study.id)], () => [isUnderReview && renderReview(study), ...renderStudyQuestions(study)]);
		offer.show([Boolean(renderStandingOffer()), isAsked], () => !isAsked && renderStandingOffer());
		if (mayAsk) question ??= createQuestionForm(study, path, log.reveal); // A refresh must not reset a half-typed question.
		question?.update(study);
		form.show(mayAsk, () => mayAsk && renderSection("Ask a question", question.element));
		spending.textContent = study.epsilon ? describeSpending(study) : "";
		planForm.show(mayAsk, () => mayAsk && renderSection("Analysis plan", renderPlanForm(study, path, update), planProgress));
		planProgress.show(run, () => renderPlanProgress(run, path));
		devices.show([study.devices, study.state], () => !isInvited && renderDevices(study, path));
		terms.show(consentKey, () => !isInvited && renderSection("Terms", Boolean(study.epsilon) && renderFold("The budget in detail", spending), renderTerms(study, dataset, findMappingOf(study.id)), renderPlan(study, path), renderChanges(study, path)));
		log.update(questions, study);
	};
	return { page: h("div", { class: "studies" }, head, review, consent, offer, form, planForm, log.section, devices, terms), load };
}

function renderDevices(study, path) {
	const rows = study.devices.map((d) => [d.name, DECISIONS[d.decision], { true: "yes", false: "no" }[d.is_online] ?? "unknown", d.is_in_cohort ? "yes" : "no"]);
	const isNew = study.state === "enrolling";
	const partial = createCheckbox();
	const label = isNew ? "Start the study" : "Include new rows and devices";
	const start = () => post(`${path}/start`, { partial: partial.checked });
	const controls = [
		mayOmitDevices(study) && renderCheckbox(partial, "Go on without absent devices"),
		h("div", {}, actionButton(label, "Requested.", start, { class: isNew ? "button" : "button plain" })),
	];
	return renderSection(
		"Devices",
		renderTable([["device", "decision", "online", "included"], ...rows], "Devices in the study"),
		study.is_analyst && study.state !== "closed" && controls,
	);
}

function renderChanges(study, path) {
	if (study.state === "closed" || state.status.is_revoked) return null;
	const renderExit = (label, text, verb, ...notes) =>
		h(
			"details",
			{},
			h("summary", {}, label),
			h("p", {}, text),
			notes,
			actionButton(label, "Done.", () => post(`${path}/${verb}`)),
		);
	// The form reads the file, so it is made only when it is opened.
	const form = h("div");
	const ontoggle = ({ target }) => {
		form.replaceChildren(target.open ? renderAcceptForm(study, path) : "");
	};
	return [
		h("details", { ontoggle }, h("summary", {}, study.source ? "Change the file or the options" : study.decision === "left" ? "Take part after all" : "Contribute rows"), form),
		study.source && renderExit("Leave the study", "This device answers no further questions. Earlier answers cannot be recalled.", "leave", renderRemainingConsent(study.analyst)),
		study.is_analyst && renderExit("Close the study", "No further questions can be asked. Every device keeps the log.", "close"),
	];
}
