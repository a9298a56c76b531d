// A button that runs an asynchronous action and shows any error next to itself.

import { h, announce } from "./dom.js";
import { nameControls, renderNextStep } from "./next-steps.js";
import { refresh } from "./state.js";

/** Create the button and its error box. `renderFix` may return an element to show instead of the daemon's suggested command. */
export function actionButton(text, successMessage, action, props = {}, renderFix = () => null) {
	const errorBox = h("div", { class: "fault", role: "alert" });
	const button = h(
		"button",
		{
			type: "button",
			class: "button",
			...props,
			onclick: async () => {
				button.disabled = true;
				errorBox.replaceChildren();
				try {
					await action();
					await refresh();
					announce(successMessage);
				} catch (error) {
					const fix = renderFix(error) ?? (error.next ? renderNextStep(error.next) : "");
					errorBox.replaceChildren(h("p", {}, nameControls(error.message)), fix);
				}
				button.disabled = false;
			},
		},
		text,
	);
	return [button, errorBox];
}
