// The action that ends a wait or repairs an error. The daemon words it (peer/status/).

import { h, renderCommand } from "./dom.js";

/** Render an action. Only an action that has no control on the page is shown as a command. */
export function renderAction({ kind, place, command, control }) {
	const label = place ? `Next step ${place}` : "Next step";
	// Another device does not say whether a pause or its owner's limits hold it back. Its own page does.
	if (kind === "resume" && place) return h("p", {}, `${label}: see under Sharing why it shares nothing, and change that there.`);
	if (control) return h("p", {}, `${label}: ${control}.`);
	return h("div", {}, h("p", {}, `${label}, in a terminal:`), renderCommand(command));
}

/** Return true if an action, which may be missing, sets the given command-line option. */
export const setsOption = (action, option) => action?.options?.includes(option) ?? false;
