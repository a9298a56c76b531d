// The daemon's headline of a task, which the commands show too.

import { h } from "./dom.js";
import { capitalize } from "./format.js";
import { fetchHeadline } from "./model-api.js";

const headlines = new Map(); // By task: the headline, and the state of the task that it belongs to.

/** Fetch a task's headline if anything that it depends on has changed. */
export async function loadHeadline(task, onLoaded) {
	const joint = [task.evaluation?.score?.toFixed(3), task.evaluation?.devices?.toFixed()];
	const key = JSON.stringify([task.state, task.is_settled, task.peers, task.now, task.classes, task.assessment, task.serving, joint]);
	const known = headlines.get(task.id);
	if (task.custom || "forecast" in task || known?.isLoading || known?.key === key) return;
	headlines.set(task.id, { ...known, isLoading: true });
	const headline = await fetchHeadline(task.id).catch(() => null);
	headlines.set(task.id, { key, headline });
	onLoaded();
}

/** Return the phrases of a task's headline. There are none until it has been loaded. */
export const getHeadline = (task) => headlines.get(task.id)?.headline ?? {};

/** Render a phrase as a paragraph, unless it is empty. */
export const renderPhrase = (phrase, kind) => Boolean(phrase) && h("p", { class: kind }, `${capitalize(phrase)}.`);
