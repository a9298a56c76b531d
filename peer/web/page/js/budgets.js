// The differential privacy budget of each dataset, with a control for its cap.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { checkFields, renderField, renderParagraphs, renderSection } from "./controls.js";
import { h } from "./dom.js";

const EXPLANATION =
	"Epsilon (ε) bounds what all noisy answers and models together reveal about one row. Costs add up less than linearly, " +
	"so what is spent and what is left can add up to more than the cap.";

let lastInputId = 0; // Several offers may show the same budget.

export const renderBudgets = (budgets) =>
	budgets.length > 0 && renderSection("Privacy budgets", h("p", { class: "soft" }, "Each answer or model with noise uses some of a dataset’s budget. When none is left, such work waits."), budgets.map(renderBudget));

/** Render the expected error of a differentially private task and the budget that would pay for it. */
export const renderForecast = ({ errors, budget, shortfall }) =>
	h(
		"div",
		{ class: "forecast" },
		errors.length > 0 && h("h3", {}, "Expected error"),
		renderParagraphs(errors),
		h("h3", {}, "Privacy budget"),
		shortfall && h("p", { class: "trouble" }, `${shortfall} The task will wait until you raise the cap.`),
		renderBudget(budget),
	);

function renderBudget({ dataset, label, cap, spent, left, has_exact_release, charges }) {
	const input = h("input", { id: `cap-${++lastInputId}`, type: "number", min: 0, step: "any", value: cap, required: true });
	const costs = charges.map(({ name, epsilon }) => `${name}: ε ${epsilon.toFixed(2)}`).join(" · ");
	const save = () => {
		checkFields(input);
		return post("/budgets", { dataset, label, cap: input.valueAsNumber });
	};
	return h(
		"div",
		{ class: "stack" },
		h("p", {}, h("strong", {}, label || dataset), `: ${left.toFixed(2)} left.`),
		h("meter", { max: cap, value: spent, "aria-label": `Spent budget of ${label || dataset}` }),
		has_exact_release && h("p", { class: spent > 0 ? "trouble" : "soft" }, "This dataset is also used without noise, which the budget does not cover."),
		h("details", {}, h("summary", {}, "Change the cap"), h("p", {}, `ε ${spent.toFixed(2)} of ${cap} spent. ${costs}`), h("p", { class: "soft" }, EXPLANATION), renderField("Total epsilon", input), actionButton("Save the cap", "Saved.", save)),
	);
}
