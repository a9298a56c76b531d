// The offer to release a task's waiting rows at once, with the daemon's form for that approval.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { h } from "./dom.js";
import { formatList, pluralize } from "./format.js";
import { getMedium, NOUNS } from "./media-files.js";
import { describeSharing } from "./sharing-record.js";
import { findSharing, getCard, holdsCurrentRows, refresh, state, updateState } from "./state.js";
import { describeWait, renderApproval } from "./task-progress.js";

const POLL_MS = 500;
const MAX_POLLS = 40; // After a new class, the devices first agree on the revised task.
const FEW_EXAMPLES = 20; // The size of a batch that a device releases without asking.

// These survive re-rendering, and hold the original ids of tasks.
const notices = new Map();
const openForms = new Set();
const approvedClasses = new Map();

export const sharesAtOnce = (card) => card.privacy !== "sums" || card.updates === "immediate";

const findApproval = (approvals, card) => approvals.find(({ id }) => id === card.id || card.former_ids.includes(id));
const getNoun = (card) => NOUNS[getMedium(card.columns)] ?? "row";
const describeObstacle = (task) => describeWait(task).replace(/ rows(?=[ ,.:])/g, ` ${getNoun(getCard(task))}s`);

/** Scroll to a task's form or its outcome, which a phone would not show otherwise. */
const reveal = (card, block) => document.getElementById(`share-${card.original_id}`)?.scrollIntoView({ block });

/** Show a text below the button. The button's own error box is lost when the view is rendered again. */
function showNotice(card, text) {
	notices.set(card.original_id, text);
	updateState({});
}

async function waitForApproval(card) {
	for (let poll = 0; poll < MAX_POLLS; poll++) {
		const { approvals, optional } = await post("/approvals");
		if (findApproval([...approvals, ...optional], card)) {
			notices.delete(card.original_id);
			openForms.add(card.original_id);
			updateState({ approvals, optionalApprovals: optional });
			return reveal(card, "end");
		}
		if (poll === 0) showNotice(card, "Asking the other devices …");
		await new Promise((resolve) => setTimeout(resolve, POLL_MS));
	}
	const error = new Error("There is nothing to approve yet. Try again when the other devices are online.");
	showNotice(card, error.message);
	throw error;
}

/** Say how few examples the others would see as one sum. The form counts the changes to every class. */
function describeSum({ waiting = [] }, approval, noun) {
	const count = approval?.smallest_group;
	return [
		!waiting.length && "Your latest changes are not in the shared model yet.",
		count === 1 && `The others could work out the values of a single ${noun}.`,
		count > 1 && `The others would see ${pluralize(count, noun)} of one class as one sum.`,
		count > 1 && count < FEW_EXAMPLES && "A sum of so few says much about each.",
	]
		.filter(Boolean)
		.join(" ");
}

/** Render the offer, or its form once the owner has opened that. `isExpected` is true if the daemon may not have the form yet. */
export function renderShareNow(task, isExpected) {
	const card = getCard(task);
	const { waiting = [], can_share: canShare } = task.classes ?? {};
	const approval = findApproval([...state.optionalApprovals, ...state.approvals], card);
	const approved = approvedClasses.get(card.original_id);
	const id = `share-${card.original_id}`;
	if (approved && approval?.kind !== "correction") return h("p", { id, role: "status" }, describeApproved(task, approved));
	if (isExpected && !approval && sharesAtOnce(card)) return h("p", { role: "status" }, describeSent(task));
	// An offline device can keep the form away, so the owner is told whom the task waits for.
	const obstacle = !approval && waiting.length > 0 && task.wait ? h("p", {}, describeObstacle(task)) : null;
	if (!approval && !canShare && !(isExpected && waiting.length)) return obstacle;
	const sum = describeSum(task.classes ?? {}, approval, getNoun(card));
	if (!approval || !openForms.has(card.original_id)) {
		const button = actionButton("Share now", "Read what this would share.", () => waitForApproval(card));
		const notice = !approval && notices.has(card.original_id) && h("p", { role: "status" }, notices.get(card.original_id));
		return h("div", { class: "share-now" }, h("p", {}, sum), obstacle, h("div", { class: "acts" }, button), notice);
	}
	const onDeclined = () => openForms.delete(card.original_id);
	const onAccepted = async () => {
		openForms.delete(card.original_id);
		approvedClasses.set(card.original_id, waiting);
		await refresh();
		reveal(card, "center");
	};
	return h("div", { id, class: "share-now" }, h("p", {}, sum), renderApproval(approval, { title: "Share this now?", onAccepted, onDeclined }));
}

/** Say what has become of a change in a task that needs no approval. */
function describeSent(task) {
	const partners = findSharing(task.id)?.devices.filter((device) => !device.obstacle) ?? [];
	if (task.wait) return describeObstacle(task);
	if (!partners.length) return describeSharing(task.id);
	if (!task.classes || task.classes.waiting.length || !holdsCurrentRows(task)) return "Sharing …";
	return `Shared with ${formatList(partners.map(({ name }) => name))}.`;
}

function describeApproved(task, labels) {
	if (holdsCurrentRows(task) && !task.classes?.waiting.length) return labels.length ? `Shared. The others now know ${formatList(labels)}.` : "Shared.";
	return `You have approved the update. ${task.wait ? describeObstacle(task) : "The devices are adding up their sums …"}`;
}

/** Forget the outcome of the last approval, because the owner has changed the examples again. */
export function resetShareNow(card) {
	approvedClasses.delete(card.original_id);
	notices.delete(card.original_id);
}
