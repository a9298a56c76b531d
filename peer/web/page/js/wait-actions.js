// The controls with which an owner takes a wait's action in place. The daemon chooses the action.

import { actionButton } from "./action-button.js";
import { accept, post } from "./api.js";
import { renderDatasetLink } from "./dataset-choice.js";
import { renderPathForm } from "./followed-file.js";
import { h } from "./dom.js";
import { findDatasetOf, getCard } from "./state.js";
import { renderAction, setsOption } from "./waits.js";

const renderButton = (label, done, act) => h("div", { class: "acts" }, actionButton(label, done, act, { class: "button plain" }));

const renderLink = (label, href) => h("p", {}, h("a", { href }, label));

/** Add the classes that the task's message has named to the owner. The action's `operands` name the rare ones. */
async function proposeClasses(task, operands) {
	const named = operands.filter((option) => option.startsWith("--class=")).map((option) => option.slice("--class=".length));
	const { classes, categories } = await post(`/tasks/${task.id}/compare`, { is_forced: true, classes: named });
	// The categories of inputs were not shown to the owner, so only those of further targets are sent.
	const targets = Object.entries(categories).filter(([name]) => getCard(task).extra_targets?.includes(name));
	await post(`/tasks/${task.id}/propose`, { classes, categories: Object.fromEntries(targets) });
}

async function addMapping(task, operands) {
	const entries = operands.map((text) => [text.slice(0, text.lastIndexOf("=")), text.slice(text.lastIndexOf("=") + 1)]);
	return accept(task.id, { map: Object.fromEntries(entries) });
}

const CONTROLS = {
	"start-without": (task) => renderButton("Start without them", "The task no longer waits.", () => post(`/tasks/${task.id}/start`)),
	"train-afresh": (task) => renderButton("Train afresh", "Training begins again.", () => post(`/tasks/${task.id}/start`)),
	"take-over": (task) => renderButton("Take over", "This device has taken over the task.", () => post(`/tasks/${task.id}/take-over`)),
	"propose-classes": (task, { operands }) => [h("p", {}, "Every member sees the names of added classes."), renderButton("Add the classes", "The classes were added.", () => proposeClasses(task, operands))],
	"map-labels": (task, { operands }) => renderButton("Correct the spelling", "The rows are used now.", () => addMapping(task, operands)),
	"revise-to-open": (task) => renderLink("Go on with fewer devices", `#/sharing/gossip/${task.id}`),
	"revise-to-secure": (task) => renderLink("Return to secure aggregation", `#/sharing/secure/${task.id}`),
	invite: () => renderLink("Add a device", "#/devices/add"),
	"raise-budget": () => renderLink("See your privacy budgets", "#/studies"),
	revoke: (task, { operands }) => renderLink(`Remove ${operands[0]} under Devices`, "#/devices"),
};

/** Render the control of an action that is taken on this device, or else the instruction for it. */
export function renderTaskAction(task, action) {
	if (action.place) return renderAction(action);
	const dataset = findDatasetOf(task.id);
	if (dataset && setsOption(action, "header")) return h("p", {}, renderDatasetLink(dataset, "Check the header under My data"));
	if (dataset && setsOption(action, "replace")) return renderPathForm(dataset, { id: `path-${task.id}`, label: "If the file has moved, give its new path on this device" });
	if (action.kind === "repair" && action.command.startsWith("chinwag data map ")) return renderLink("Match the columns", `#/columns/${task.id}`);
	return CONTROLS[action.kind]?.(task, action) ?? renderAction(action);
}
