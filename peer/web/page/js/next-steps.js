// Translation of the advice in errors and notes, which is written for the terminal, into the names of the page's own controls.

import { h, renderCommand } from "./dom.js";

/** The page's wording for each suggested command. The first match applies. */
const COMMANDS = [
	[/^(task (accept|answer|decline)|approve)/, "answer the request under Sharing"],
	[/^study (accept|review)/, "answer the request under Studies"],
	[/^study start/, "choose “Start the study” under Studies"],
	[/^study refresh/, "choose “Include new rows and devices” under Studies"],
	[/^study new/, "fill in “New study” under Studies"],
	[/^(study (log|list|status|cancel)|ask)/, "open the study under Studies"],
	[/^(task|study) (leave|close)|^leave/, "stop it under Sharing or Studies"],
	[/^task start/, "choose “Start without them” on Home"],
	[/^task new/, "choose “New task”"],
	[/^task revise/, "choose “Revise” under Sharing"],
	[/^task take-over/, "choose “Take over” under Sharing"],
	[/^task extend/, "choose “Add new rows” on Home"],
	[/^resume/, "choose “Resume sharing” under Sharing"],
	[/^grants?\b/, "check the limits under Sharing"],
	[/^trees/, "change the limits for trees under Sharing"],
	[/^budget/, "change the privacy budget under Studies"],
	[/^data offer/, "choose “Offer columns” under My data"],
	[/^(data (add|check|list|remove)|init --(data|target|header))/, "check the file under My data"],
	[/^(compare|model use)/, "choose a model under Learning"],
	[/^peers/, "see who is online under Devices"],
	[/^(invite|admit)/, "choose “Add a device” under Devices"],
	[/^recover/, "choose “Recover the network” under Devices"],
	[/^revoke/, "remove the device under Devices"],
	[/^start/, "switch the device on"],
	[/^(status|watch|task (list|show))/, "see the task on Home"],
];

/** The page's wording for commands and options that appear in the middle of a sentence. */
const OPTIONS = [
	[/with `chinwag leave TASK --erase`/g, "with “Stop” under Sharing"],
	[/--updates (batched|per-site|immediate)/g, "$1 updates"],
	[/(with|under) --epsilon\b(?! \d)/g, "$1 differential privacy"],
	[/ \(--[a-z-]+\)/g, ""],
	[/a larger --spend/g, "a larger share of the budget"],
	[/with --exact-times/g, "that allows exact event times"],
	[/--at gives/g, "“Times” gives"],
	[/with --competing/g, "under “Competing values”"],
	[/--baseline common/g, "a common baseline hazard"],
	[/--event( VALUE)?/g, "“Value that counts as the event”"],
];

const COMMAND_OR_OPTION = /\bchinwag [a-z]|(^|[\s(])--[a-z]/;

/** Replace the options in a message by the controls that set them. */
export function nameControls(text) {
	return OPTIONS.reduce((result, [pattern, wording]) => result.replace(pattern, wording), text);
}

/** Name the controls in a note, and remove any later sentence that still suggests a command. The page has its own controls for those. */
export function removeCommands(text) {
	const sentences = nameControls(text).split(/(?<=[.!?])\s+(?=[A-Z])/);
	return sentences.filter((sentence, index) => index === 0 || !COMMAND_OR_OPTION.test(sentence)).join(" ");
}

/** Render a suggested step, which may be meant for other devices. Only a step that has no control is shown as a command. */
export function renderNextStep(next) {
	const [, place, command] = next.match(/^(?:(on .*?)(?:, run)?: )?chinwag (.*)$/) ?? [];
	if (!command) return h("p", {}, `Next step: ${nameControls(next)}.`);
	const label = place ? `Next step ${place}` : "Next step";
	const control = COMMANDS.find(([pattern]) => pattern.test(command));
	if (control) return h("p", {}, `${label}: ${control[1]}.`);
	return h("div", {}, h("p", {}, `${label}, in a terminal:`), renderCommand(`chinwag ${command}`));
}
