// The action that ends a wait. The daemon words it (peer/status/wording.py).

import { h, renderCommand } from "./dom.js";
import { renderNextStep } from "./next-steps.js";

/** Render the action of a wait. Only an action that has no control on the page is shown as a command. */
export function renderAction({ kind, place, command, control }) {
	if (kind === "repair") return renderNextStep(command);
	const label = place ? `Next step ${place}` : "Next step";
	if (control) return h("p", {}, `${label}: ${control}.`);
	return h("div", {}, h("p", {}, `${label}, in a terminal:`), renderCommand(command));
}
