// The questions that running work has for this device's owner, each with the control that answers it.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { addEntries } from "./column-choices.js";
import { createSlot } from "./controls.js";
import { h } from "./dom.js";
import { createDoubtQuestions, renderTableAnswers } from "./reading-doubts.js";
import { nameOwnColumns, renderAnswerButtons, renderRequestCard, renderRequestTitle, renderShortForm } from "./request-card.js";
import { findDatasetOf, findMappingOf, listDoubts, listStudyDoubts, refresh, state } from "./state.js";

let lastQuestionId = 0;

/** Render the first question of a study that waits for the owner's review. */
export function renderReview(study) {
	const form = nameOwnColumns(study.held_forms[0], findMappingOf(study.id));
	const answer = (approve) => () => post(`/studies/${study.id}/questions/${study.held[0]}/review`, { approve });
	return renderRequestCard(renderRequestTitle(form), renderShortForm(form, findDatasetOf(study.id)?.name), renderAnswerButtons(answer(true), answer(false)));
}

/** Render a doubt about the file of a task or study. */
function renderDoubt({ work, doubt }) {
	const id = `question-${++lastQuestionId}`;
	const renderCard = (...parts) => h("div", { class: "letter stack" }, h("h2", {}, `${work.name} has a question about your file.`), ...parts);
	if (doubt.source) return renderCard(h("p", {}, doubt.statement), renderTableAnswers(id, doubt, refresh));
	const question = createDoubtQuestions(id);
	question.show([doubt]);
	const save = () => {
		if (!Object.keys(question.read()).length) throw new Error("Fill in every field of the answer.");
		return addEntries(work, question.read());
	};
	return renderCard(question.element, h("div", {}, actionButton("Save the answer", "The answer was saved.", save)));
}

export const renderStudyQuestions = (study) => listStudyDoubts(study).map(renderDoubt);

const slot = createSlot(); // It outlives re-rendering, because it holds half-typed answers.

/** Bring the questions on Home up to date, and return their container. */
export function renderOpenQuestions() {
	const reviews = state.studies.filter((study) => !state.status.is_revoked && study.state !== "closed" && study.held.length > 0);
	const key = [listDoubts(), reviews.map(({ id, held }) => [id, held[0], findMappingOf(id)])];
	slot.show(key, () => [...reviews.map(renderReview), ...listDoubts().map(renderDoubt)]);
	return slot;
}
