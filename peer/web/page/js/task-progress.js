// Blocked tasks and approval requests, with the buttons that resolve them. The daemon supplies the explanations.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { renderFold, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { capitalize, formatList } from "./format.js";
import { nameOwnColumns, renderAnswerButtons, renderRequestCard, renderRequestTitle, renderShortForm } from "./request-card.js";
import { nameDevice } from "./sharing-record.js";
import { declineApproval, findMappingOf, findSharing, isTraining, state } from "./state.js";
import { awaitsRevisedTotal } from "./task-summary.js";
import { renderTaskAction } from "./wait-actions.js";

const openApprovals = new Set(); // The ids of the tasks whose optional approval is shown. It outlives re-rendering.

export const toSentence = (text) => capitalize(text).replace(/[^.!?]$/, "$&.");

export const hasConverged = (task) => task.state === "running" && Boolean(task.served?.is_converged) && !task.wait;

/** Return true if a task's file cannot be used, or its model may not match the files for another reason. */
export const needsAttention = (task) => [task, ...(task.other_waits ?? [])].some(({ wait }) => ["error", "replaced", "stalled", "unknown-labels"].includes(wait?.cause));

/** Render the progress of gossip training or of boosting, or say that training has ended. */
export function renderProgressBar(task) {
	const { wait } = task;
	if (task.state === "running" && isTraining(task)) {
		const share = task.served.progress;
		return h("progress", { max: 1, value: share, "aria-label": "Training progress" });
	}
	if (hasConverged(task)) return h("p", { class: "soft" }, "Training has ended: the model no longer improves.");
	if (wait?.cause !== "training" || wait.progress.total === null) return null;
	return h("progress", { max: wait.progress.total, value: wait.progress.done, "aria-label": "Training progress" });
}

const awaitsNewClass = (task) => Boolean(task.classes) && awaitsRevisedTotal(task) && task.wait.cause === "start";

/** Return the daemon's text on a wait, unless that would call the update after a new class the task's first shared model. */
export function describeWait(task) {
	if (!awaitsNewClass(task)) return task.wait.text;
	return `The model keeps answering. Its update with the new class waits for ${formatList(task.wait.devices)}.`;
}

/** Say who has accepted a task that is blocked. */
export function renderParticipants(task) {
	const others = findSharing(task.id)?.devices.map(({ id, name }) => nameDevice(id, name)) ?? [];
	return !awaitsNewClass(task) && h("p", {}, `Taking part: ${formatList(["this device", ...others])}.`);
}

/** Explain a wait that leaves the task running, with its button if the owner can end it here. */
export function renderWait(task) {
	const parts = [h("p", {}, task.wait.text), task.state !== "paused" && task.wait.action && renderRemedy(task)];
	return needsAttention({ wait: task.wait }) ? h("div", { class: "trouble" }, parts) : parts;
}

/** Explain the waits that accompany the main one, without the texts in `omitted`. The page is not told when a changed file is about to be read. */
export const renderOtherWaits = (task, omitted = new Set()) =>
	(task.other_waits ?? [])
		.filter(({ wait }) => wait.cause !== "file-changed")
		.map(({ wait }) => h("div", { class: wait.cause !== "not-joined" && "trouble" }, !omitted.has(wait.text) && h("p", {}, wait.text), wait.action && renderTaskAction(task, wait.action)));

/** Offer the approval with which the others continue a secure task by gossip, without this device. */
export function renderStayingOut(task) {
	const entry = task.other_waits?.find(({ wait }) => wait.cause === "staying-out" && !wait.action.place);
	if (!entry) return false;
	return renderSection(`Staying out of ${task.name}`, h("p", {}, entry.wait.text), renderOptionalApproval(task.id, "Let the others go on"));
}

export function renderRemedy(task) {
	if (awaitsNewClass(task)) return null;
	const { action, cause, deadline, until } = task.wait;
	if (task.approval && cause !== "replaced") return h("p", {}, h("a", { href: "#/sharing" }, "See what you are asked to approve"));
	if (!action) return until && !deadline && h("p", {}, `This lasts until ${until}.`);
	if (action.kind !== "approve" || action.place) return renderTaskAction(task, action);
	// Waiting classes have an offer of their own.
	return !task.classes?.waiting.length && renderOptionalApproval(task.id, "Update now");
}

export const isApprovalOpen = (id) => openApprovals.has(id);

/** Render the button that opens the approval of a task's or study's waiting rows, or that approval once it is open. */
export function renderOptionalApproval(id, label) {
	const approval = state.optionalApprovals.find((each) => each.id === id);
	if (!approval) return false;
	const close = () => openApprovals.delete(id);
	const title = approval.kind === "correction" ? "Share the waiting rows" : toSentence(approval.form.request);
	if (isApprovalOpen(id)) return renderApproval(approval, { title, onAccepted: close, onDeclined: close });
	return h("div", { class: "acts" }, actionButton(label, "The form is shown.", () => openApprovals.add(id), { class: "button plain" }));
}

/** Return a task's waits on devices that may have been replaced, which an owner must see before approving. */
function listDepartures(id) {
	const task = state.status.tasks.find((each) => each.id === id);
	return [task, ...(task?.other_waits ?? [])].map((entry) => entry?.wait).filter((wait) => ["replaced", "gone"].includes(wait?.cause));
}

/**
 * Render a request for this owner's approval of an update. If a waiver has a milder alternative, Accept chooses that.
 * An owner who has asked for the form gets a `title` in place of the request, and is told of the answer.
 */
export function renderApproval(approval, { title, onAccepted, onDeclined = () => declineApproval(approval) } = {}) {
	const { id, exposes, per_site_form: perSiteForm } = approval;
	const form = perSiteForm ?? approval.form;
	const approve = (isPerSite) => () => post(`/approvals/${id}`, { exposes, per_site: isPerSite }).then(onAccepted);
	const waive = perSiteForm && [
		h("p", {}, approval.form.risk),
		h("div", {}, actionButton("Accept, and expose single edits too", "Accepted.", approve(false), { class: "button plain" })),
	];
	return renderRequestCard(
		title ? h("h2", {}, title) : renderRequestTitle(form),
		listDepartures(id).map(({ text }) => h("p", { class: "trouble" }, text)),
		renderShortForm(nameOwnColumns(form, findMappingOf(id)), approval.dataset, approval.why && h("p", {}, toSentence(approval.why))),
		waive && renderFold("More options", ...waive),
		renderAnswerButtons(approve(Boolean(perSiteForm)), onDeclined),
	);
}

/** Offer to delete the copy of the contributed rows, if there is one. */
export const renderSnapshotForm = (task) =>
	task.snapshot?.has_copy &&
	renderConfirmation(
		task,
		"Delete the kept rows",
		"This device keeps a copy of the rows that it last contributed. Without it, a new task may need your approval once your file has changed.",
		"delete-copy",
	);

/** Let the task's maintainer end it on all devices. If its author was removed and it has none, offer to take it over. */
export function renderCloseForm(task, card) {
	if (card.is_closed) return false;
	if (card.maintainer === null) {
		const text = `${card.author_name} was removed. This device can revise and close the task in its place, and new devices then receive it.`;
		return renderConfirmation(task, "Take over", text, "take-over");
	}
	const text = "The task ends on all devices. They keep their models, which no longer change. Deleted rows that are still in the model stay in it for good.";
	return card.maintainer === state.status.peer && renderConfirmation(task, "Close for everyone", text, "close");
}

const renderConfirmation = (task, label, text, route) =>
	h(
		"details",
		{ name: task.id },
		h("summary", {}, label, h("span", { class: "hidden" }, ` ${task.name}`)),
		h("p", {}, text),
		h(
			"div",
			{ class: "acts" },
			actionButton(label, "Done.", () => post(`/tasks/${task.id}/${route}`)),
		),
	);
