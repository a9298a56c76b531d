// The privacy choices for a new task and a preview of its card. The daemon supplies every default and every disclosure.

import { post } from "./api.js";
import { renderForecast } from "./budgets.js";
import { renderField, renderFold, renderParagraphs, UPDATE_POLICIES, UPDATE_POLICY_LABEL } from "./controls.js";
import { h } from "./dom.js";
import { capitalize, formatList } from "./format.js";
import { isNetwork } from "./model-api.js";
import { renderShortForm } from "./request-card.js";
import { state } from "./state.js";

const MAX_EXPECTED = 63; // A card names at most 64 devices, including its author.
const PRIVACY_LABELS = {
	sums: "Encrypted sums (secure aggregation): needs three devices or more.",
	open: "Not encrypted (gossip): works from two devices on, and the others can read the sums of a single device.",
};

/**
 * Create the form section for the request that `getRequest` returns. Call `update` when it changes, and `getCard` to submit it.
 * `onPlan` receives each plan that is shown. The returned `element` shows the plan, and `controls` holds its privacy options.
 */
export function createTaskPlan(getRequest, dataset, onPlan) {
	const errorBox = h("div", { class: "fault trouble", role: "alert" }),
		controls = h("div", { class: "plan" }),
		preview = h("div", {}),
		choices = {};
	const element = h("div", { class: "plan" }, errorBox, preview);
	let shown = null,
		isConfirmed = false,
		requests = 0;
	const load = (map) => post("/tasks/plan", { ...getRequest(), map, allows_gossip: true, ...(choices.privacy === "open" ? { privacy: "open" } : choices) });
	const choose = (change) => {
		Object.assign(choices, change);
		return update();
	};
	function show(plan) {
		const focused = [element, controls].some((part) => part.contains(document.activeElement)) && document.activeElement.id;
		const confirm = { id: "confirm-open", type: "checkbox", checked: isConfirmed, onchange: (e) => (isConfirmed = e.target.checked) };
		preview.hidden = false;
		if (JSON.stringify(plan) === JSON.stringify(shown)) return; // Replacing the controls would lose a click in progress.
		shown = plan;
		onPlan(plan);
		controls.replaceChildren(renderChoices(plan, choose));
		preview.replaceChildren(
			renderCardPreview(plan, dataset),
			needsConfirmation(plan) ? renderOption(confirm, "I understand that the others can read this device’s sums.") : "",
		);
		if (focused) document.getElementById(focused)?.focus();
	}
	async function update() {
		const request = ++requests;
		element.ariaBusy = "true";
		try {
			const plan = await load();
			if (request !== requests) return;
			errorBox.replaceChildren();
			show(plan);
		} catch (error) {
			if (request !== requests) return;
			errorBox.replaceChildren(h("p", {}, error.message));
			preview.hidden = true; // It describes the last valid choices.
		}
		if (request === requests) element.ariaBusy = "false";
	}
	const firstUpdate = update();
	/** Return the body for POST /tasks. Throw if the author has not seen or confirmed what it discloses, or if `map` leaves a doubt open. */
	async function getCard(map) {
		await firstUpdate;
		const plan = await load(map),
			isUnchanged = ["published", "disclosure"].every((key) => String(plan[key]) === String(shown?.[key]));
		show(plan);
		if (!isUnchanged) throw new Error("The task has changed. Check what the others will see, and send it again.");
		if (needsConfirmation(plan) && !isConfirmed) throw new Error("Confirm that the others may read this device’s sums, or choose encrypted sums under “More options”.");
		return plan.card;
	}
	return { element, controls, update, getCard };
}

/** Return true if the owner of all devices has already agreed to everything that the task discloses. */
export function isAgreedAlready({ card }) {
	const showsEachChange = card.updates === "immediate" || card.privacy === "open";
	return state.ownDevices.is_agreed && (Boolean(card.forecast) || (isNetwork(card.model) && card.privacy === "open")) && showsEachChange;
}

const needsConfirmation = (plan) => plan.card.privacy === "open" && !isAgreedAlready(plan);
const listCandidates = (plan) => plan.members.filter((member) => member.is_current).slice(0, MAX_EXPECTED);
const renderOption = (props, label) => h("label", { class: "option" }, h("input", props), h("span", {}, label));
const renderGroup = (legend, ...options) => h("fieldset", {}, h("legend", {}, legend), options);

function renderChoices(plan, choose) {
	const { card } = plan;
	const radios = (name, labels) =>
		Object.entries(labels).map(([value, label]) =>
			renderOption(
				{ type: "radio", name, id: `${name}-${value}`, checked: card[name] === value, onchange: () => choose({ [name]: value }) },
				label,
			),
		);
	const expect = ({ id, name, is_online: isOnline }) => {
		const others = card.expected.filter((other) => other !== id),
			onchange = (event) => choose({ expected: event.target.checked ? [...others, id] : others });
		return renderOption(
			{ type: "checkbox", id: `expect-${id}`, checked: card.expected.includes(id), onchange },
			isOnline ? name : `${name} (offline)`,
		);
	};
	const onchange = (event) => choose({ privacy: "sums", min_peers: Math.round(event.target.valueAsNumber) || null });
	return h(
		"div",
		{},
		renderGroup("Privacy", radios("privacy", PRIVACY_LABELS)),
		card.privacy === "sums" && [
			!card.epsilon && renderGroup(UPDATE_POLICY_LABEL, radios("updates", Object.fromEntries(UPDATE_POLICIES))),
			renderFold(
				"When to start",
				card.expected && plan.members.length > 0 && [
					renderGroup("Wait for an answer from", listCandidates(plan).map(expect)),
					h("p", { class: "soft" }, describeStartWait(card)),
				],
				renderField("Fewest devices in a model", h("input", { id: "min-peers", type: "number", min: 3, value: card.thresholds.min_peers, onchange })),
			),
		],
	);
}

/** Say how long the first model waits for the expected devices (SPEC 10.2.3). */
function describeStartWait(card) {
	if (card.updates === "batched") return "The first model waits up to 24 hours for them.";
	return "The first model waits up to 24 hours for a device that is online, and 5 minutes for one that is offline.";
}

function renderCardPreview(plan, dataset) {
	const published = [h("h3", {}, "What the network sees besides the name and purpose"), renderParagraphs(plan.published)];
	const form = renderShortForm(plan.form, dataset, ...published);
	const openReason = plan.open_reason && h("p", {}, `${capitalize(plan.open_reason)}.`);
	const reminder = `Your other devices, and any that you add later, can work out the values of ${formatList(plan.form.columns)} in ${dataset}.`;
	return h(
		"div",
		{},
		h("h2", {}, "What you and the others agree to"),
		isAgreedAlready(plan) ? [h("p", {}, reminder), renderFold("The full terms", form, openReason)] : [form, openReason],
		h("p", { class: "soft" }, "Everyone in the network sees the names of the columns, classes and categories."),
		renderParagraphs(plan.warnings, "trouble"),
		plan.forecast && renderForecast(plan.forecast),
	);
}
