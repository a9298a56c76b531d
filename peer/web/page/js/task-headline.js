// The daemon's headline of a task, which the commands show too.

import { actionButton } from "./action-button.js";
import { h } from "./dom.js";
import { capitalize, nameVariant } from "./format.js";
import { fetchHeadline, setServing } from "./model-api.js";
import { isTraining } from "./state.js";

const headlines = new Map(); // By task: the headline, and the state of the task that it belongs to.

/** Return the facts of which a headline must not describe older ones. During training, the scores change too often for that. */
const findPhase = (task) => JSON.stringify([task.state, task.serving, task.served?.origin, isTraining(task) || task.assessment]);

/** Fetch a task's headline if anything that it depends on has changed. */
export async function loadHeadline(task, onLoaded) {
	const joint = [task.evaluation?.score?.toFixed(3), task.evaluation?.devices?.toFixed()];
	const phase = findPhase(task);
	const key = JSON.stringify([phase, task.served?.is_converged, task.served?.n_devices, task.now, task.classes, task.assessment, task.auto_gain, joint]);
	const known = headlines.get(task.id);
	if (task.custom || "forecast" in task || known?.isLoading || known?.key === key) return;
	headlines.set(task.id, { ...known, isLoading: true });
	const headline = await fetchHeadline(task.id).catch(() => null);
	headlines.set(task.id, { key, phase, headline });
	onLoaded();
}

/** Return the phrases of a task's headline. There are none until those of its present phase have been loaded. */
export function getHeadline(task) {
	const known = headlines.get(task.id);
	return (known?.phase === findPhase(task) && known.headline) || {};
}

/** Render the step that helps after a loss, or the reason why there is none. The gain of the auto model has a button of its own. */
export function renderAdvice(task) {
	const { advice, advised_use: use } = getHeadline(task);
	if (!advice || task.auto_gain) return null;
	const serve = () => setServing(task.id, { use });
	const button = Boolean(use) && actionButton(`Use the ${nameVariant(use)}`, `This device now answers with the ${nameVariant(use)}.`, serve, { class: "button plain" });
	return h("div", { class: "advice" }, renderPhrase(advice), button);
}

/** Render a phrase as a paragraph, unless it is empty. */
export const renderPhrase = (phrase, kind) => Boolean(phrase) && h("p", { class: kind }, `${capitalize(phrase)}.`);
