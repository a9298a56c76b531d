// Controls that predict a whole file and download the result or the served model.

import { actionButton } from "./action-button.js";
import { isBoosted } from "./boosted-trees.js";
import { createSelect, renderField, renderFold, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { renderDropZone } from "./drop-zone.js";
import { nameVariant, pluralize } from "./format.js";
import { downloadModel, downloadPredictions } from "./model-api.js";
import { listTargets } from "./submodels.js";
import { renderLayoutForm } from "./table-layout.js";

const FORMATS = [
	["safetensors", "safetensors, for Chinwag"],
	["onnx", "ONNX, for other runtimes"],
	["lightgbm", "LightGBM text, for SHAP"],
	["skops", "skops, for scikit-learn"],
	["npz", "NumPy arrays"],
];

const cache = new Map(); // Controls by task, so that a model update does not discard their messages.

export function renderDownloads(task) {
	const key = `${task.id} ${task.serving.use} ${listTargets(task)}`;
	if (!cache.has(key)) cache.set(key, [renderFilePrediction(`/predict/${task.id}`, "The file is not kept or shared."), renderModelDownload(task)]);
	return cache.get(key);
}

/** Render the file prediction of a vertical task that this device leads. Its last disclosure is the one about predictions. */
export function renderJointPrediction({ id, disclosures }) {
	if (!cache.has(id)) cache.set(id, renderFilePrediction(`/vertical/tasks/${id}/predict`, `The file is not kept. ${disclosures.at(-1)}`));
	return cache.get(id);
}

const describeModels = ({ rows, joint_rows, refused, variant }) =>
	variant
		? `${pluralize(rows - refused, "row")} with the ${nameVariant(variant)}`
		: `${pluralize(joint_rows, "row")} jointly and ${pluralize(rows - joint_rows - refused, "row")} with the local model,`;

function renderFilePrediction(route, disclosure) {
	const status = h("div", { role: "status" });
	const layoutForm = h("div");
	const predict = async (file, layout = {}) => {
		status.replaceChildren(h("p", {}, `Reading ${file.name} …`));
		const fold = renderFold("Choose its sheet, or name its columns", renderLayoutForm(["sheet", "header"], layout, (changed) => predict(file, changed)));
		try {
			const result = await downloadPredictions(route, file, layout);
			status.replaceChildren(
				h("p", {}, `Predicted ${describeModels(result)} and saved them as ${result.file}.`),
				result.refused ? h("p", { class: "trouble" }, `No prediction for ${pluralize(result.refused, "row")}.`) : "",
				...result.notes.map((note) => h("p", { class: "soft" }, note)),
			);
		} catch (error) {
			status.replaceChildren(h("p", { class: "trouble" }, error.message));
			fold.open = true;
		}
		layoutForm.replaceChildren(fold);
	};
	const note = `You get the same rows back with a prediction for each. A predicted class comes with its probability. ${disclosure}`;
	return renderSection("Predict a whole file", renderDropZone("Drop a table here, or", note, predict), status, layoutForm);
}

export function renderModelDownload(task) {
	const format = createSelect("format", FORMATS.filter(([name]) => name !== (isBoosted(task.model) ? "skops" : "lightgbm"))),
		target = createSelect("export-target", listTargets(task).map((name) => [name, name]));
	const warning = h("p", { class: "trouble", role: "status" });
	const save = async () => (warning.textContent = (await downloadModel(task, format.value, target.value)).warning ?? "");
	return renderSection(
		"Use the model elsewhere",
		target.length > 0 && renderField("Target", target),
		renderField("File format", format),
		task.serving.use !== "shared" && h("p", {}, "You get the shared model, unless you have chosen another under Learning. That one may reveal your rows to whoever you give it to."),
		h("div", {}, actionButton("Download the model", "The model was saved.", save, { class: "button plain" }), warning),
	);
}
