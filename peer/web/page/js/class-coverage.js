// The classes that a device has learned from others, and those of its own that the shared model lacks.

import { actionButton } from "./action-button.js";
import { h } from "./dom.js";
import { nameClasses } from "./format.js";
import { setServing } from "./model-api.js";
import { renderShareNow } from "./share-now.js";

const servesShared = (task) => (task.serving?.use ?? "shared") === "shared";

/** Return the numbers of classes that the device knows alone and now, or null if it has learned none from others. */
export function countGain(task) {
	const { classes } = task;
	if (!classes?.learned_from_others.length || task.serving?.use === "local") return null;
	const nWaiting = classes.can_personalize && !servesShared(task) ? classes.waiting.length : 0;
	return { alone: classes.known + classes.waiting.length - classes.learned_from_others.length, now: classes.known + nWaiting };
}

/** Say which classes wait, and offer to share them or to use them here. `hasTaught` is true if the owner has just changed examples. */
export function renderWaitingClasses(task, hasTaught = false) {
	const { waiting = [], can_personalize: canPersonalize, can_share: hasUnsent } = task.classes ?? {};
	const canSwitch = canPersonalize && servesShared(task) && (waiting.length > 0 || (hasTaught && hasUnsent));
	const offer = renderShareNow(task, hasTaught);
	const subject = waiting.length ? nameClasses(waiting) : "your new examples";
	const knower = canPersonalize && !servesShared(task) ? `This device knows ${subject}, but the others do not yet.` : `The shared model does not know ${subject} yet.`;
	const personalize = () => setServing(task.id, { use: "personalized" });
	const button = actionButton("Use the personalized model", "This device now answers with the personalized model.", personalize, { class: "button plain" });
	return [
		waiting.length > 0 && h("p", {}, h("strong", {}, knower)),
		offer,
		canSwitch && h("div", {}, h("p", {}, `The personalized model knows ${subject} at once, and sends nothing.`), h("div", { class: "acts" }, button)),
	];
}
