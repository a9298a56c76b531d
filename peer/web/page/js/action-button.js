// A button that runs an asynchronous action and shows any error next to itself.

import { runWithAnswers } from "./api.js";
import { h, announce } from "./dom.js";
import { createDoubtQuestions } from "./reading-doubts.js";
import { refresh } from "./state.js";
import { renderAction } from "./waits.js";

let buttonCount = 0;

/** Create the button and its error box. `renderFix` may return an element to show instead of the daemon's suggested command. */
export function actionButton(text, successMessage, action, props = {}, renderFix = () => null) {
	const errorBox = h("div", { class: "fault", role: "alert" });
	const doubts = createDoubtQuestions(`action-${++buttonCount}`);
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
					await runWithAnswers(doubts.read(), action);
					await refresh();
					announce(successMessage);
				} catch (error) {
					doubts.show(error.details?.doubts);
					if (error.details?.doubts) errorBox.replaceChildren(h("p", {}, error.details.plain), doubts.element);
					else errorBox.replaceChildren(h("p", {}, error.message), renderFix(error) ?? (error.action ? renderAction(error.action) : ""));
				}
				button.disabled = false;
			},
		},
		text,
	);
	return [button, errorBox];
}

/** Create a button that states what `action` does for good, and runs it only after a second press. */
export function confirmedButton(text, question, successMessage, action, props = {}, confirmation = "Delete for good") {
	const box = h("div", { class: "stack" });
	const ask = () => {
		const [confirm, errorBox] = actionButton(confirmation, successMessage, action, props);
		const cancel = h("button", { type: "button", class: "quiet", onclick: () => box.replaceChildren(button) }, "Keep");
		box.replaceChildren(h("p", { role: "alert" }, question), h("div", { class: "acts" }, confirm, cancel), errorBox);
		cancel.focus();
	};
	const button = h("button", { type: "button", class: "button", ...props, onclick: ask }, text);
	box.append(button);
	return box;
}
