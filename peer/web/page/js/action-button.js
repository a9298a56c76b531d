// A button that runs an asynchronous action and shows any error next to itself.

import { h, announce } from "./dom.js";
import { refresh } from "./state.js";
import { renderAction } from "./waits.js";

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
					const fix = renderFix(error) ?? (error.action ? renderAction(error.action) : "");
					errorBox.replaceChildren(h("p", {}, error.message), fix);
				}
				button.disabled = false;
			},
		},
		text,
	);
	return [button, errorBox];
}

/** Create a button that states what `action` deletes for good, and runs it only after a second press. */
export function confirmedButton(text, question, successMessage, action, props = {}) {
	const box = h("div", { class: "stack" });
	const ask = () => {
		const [confirm, errorBox] = actionButton("Delete for good", successMessage, action, props);
		const cancel = h("button", { type: "button", class: "quiet", onclick: () => box.replaceChildren(button) }, "Keep");
		box.replaceChildren(h("p", { role: "alert" }, question), h("div", { class: "acts" }, confirm, cancel), errorBox);
		cancel.focus();
	};
	const button = h("button", { type: "button", class: "button", ...props, onclick: ask }, text);
	box.append(button);
	return box;
}
