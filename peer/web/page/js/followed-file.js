// The form with which the daemon follows a file where it lies, instead of storing a copy.

import { actionButton } from "./action-button.js";
import { post } from "./api.js";
import { createInput } from "./controls.js";
import { h } from "./dom.js";
import { createUpload } from "./table-layout.js";

const FULL_PATH = /^([/~]|[A-Za-z]:[\\/]|\\\\)/;

let typedPath = ""; // It outlives re-rendering.

const following = createUpload(async ({ source, copy, question }, changes) => {
	const { dataset } = await post("/datasets", { source, name: copy?.name, replace: Boolean(copy), layout_changes: changes });
	if (!question) await post(`/datasets/${dataset.id}/select`);
	typedPath = "";
});

/** Render the form. If `copy` is a dataset, the file replaces that uploaded copy, also in its tasks. With a `question`, it only repairs that dataset's path. */
export function renderPathForm(copy, question) {
	// Only a browser that logged in with a password uses HTTPS, and the daemon refuses paths from it.
	if (location.protocol === "https:") return h("p", { class: "soft" }, "To follow a file that keeps growing, open this page on the device itself or through SSH.");
	const path = createInput(question?.id ?? "file-path", { value: typedPath, placeholder: "/home/pi/meter.csv", style: { flex: "1 1 14rem", "max-width": "32rem" }, oninput: () => (typedPath = path.value) });
	const follow = async () => {
		const source = path.value.trim();
		if (!FULL_PATH.test(source)) throw new Error("Give the whole path of the file, such as /home/pi/meter.csv.");
		await following.upload({ source, copy, question });
	};
	const [button, errorBox] = actionButton("Follow this file", "The file was checked.", follow, { class: "button plain" });
	const onsubmit = (event) => {
		event.preventDefault();
		button.click();
	};
	const label = copy ? "To get new rows as they arrive, give the original’s path on this device" : "Or follow a file that keeps growing, by its path on this device";
	return [h("form", { class: "origin", onsubmit }, h("label", { for: path.id }, question?.label ?? label), h("div", { class: "acts" }, path, button), errorBox), following.element];
}
