// The controls that list this device's datasets and choose one for a request.

import { actionButton, confirmedButton } from "./action-button.js";
import { post } from "./api.js";
import { createSelect, renderField, renderSection } from "./controls.js";
import { h } from "./dom.js";
import { ACCEPTED_FILE_TYPES, renderFileButton } from "./drop-zone.js";
import { formatList, formatMoment } from "./format.js";
import { refresh, state } from "./state.js";
import { createUpload } from "./table-layout.js";

const PLAIN = { class: "button plain" };

const findFeed = (dataset) => state.status?.feeds?.find((feed) => feed.dataset === dataset.name);

/** Return false for the vectors of pictures, sounds or text, whose columns mean nothing on their own. */
const canBeShown = (dataset) => dataset.is_default || findFeed(dataset)?.kind !== "media";

/** Return a dataset's name. That of uploaded examples is a random id, so they are numbered instead. */
export function nameDataset(dataset) {
	const uploaded = state.datasets.filter(({ name }) => /^uploads-[0-9a-f]{8}$/.test(name));
	return uploaded.includes(dataset) ? `Uploaded examples ${uploaded.indexOf(dataset) + 1}` : dataset.name;
}

/** Return the dataset that has most of the named columns. The default dataset wins a tie. */
export function findBestDataset(columns) {
	const hasColumn = (dataset, name) => dataset.columns.some((local) => local.toLowerCase() === name.toLowerCase());
	const score = (dataset) => columns.filter((name) => hasColumn(dataset, name) || name in dataset.map).length + dataset.is_default / 2;
	return [...state.datasets].sort((a, b) => score(b) - score(a))[0];
}

const uploads = new Map(); // By the id of their button. They outlive re-rendering, because one may hold a file that awaits an answer.

/** Render a button that uploads a further dataset. `onAdded` receives it. */
function renderUpload(id, label, onAdded) {
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const send = async (file, layout) => {
		const { dataset } = await post(`/datasets/upload?${new URLSearchParams({ name: file.name, ...layout })}`, file);
		onAdded(dataset);
		await refresh();
	};
	if (!uploads.has(id)) uploads.set(id, createUpload(send));
	const { element, upload } = uploads.get(id);
	const onFiles = ([file]) => upload(file).catch((error) => (errorBox.textContent = error.message));
	return h("div", { class: "upload" }, renderFileButton(label, { id, accept: ACCEPTED_FILE_TYPES }, onFiles), errorBox, element);
}

/** Make a dataset the default one, which My data shows. */
export async function selectDataset(dataset) {
	if (!dataset.is_default) await post(`/datasets/${dataset.id}/select`);
	await refresh();
}

/** Render a link to My data that shows this dataset there. */
export function renderDatasetLink(dataset, label) {
	const onclick = async (event) => {
		event.preventDefault();
		if (dataset) await selectDataset(dataset);
		location.hash = "#/data";
	};
	return h("a", { href: "#/data", onclick }, label);
}

export const getDefaultDataset = () => state.datasets.find((dataset) => dataset.is_default);

/** Render the choice of the dataset from which new tasks, studies and offers are made. My data shows the same one. */
export function renderDefaultDatasetChoice() {
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const onchange = async () => {
		try {
			await post(`/datasets/${select.value}/select`);
			await refresh();
		} catch (error) {
			errorBox.textContent = error.message;
		}
	};
	const options = state.datasets.filter(canBeShown).map((dataset) => [dataset.id, nameDataset(dataset)]);
	const select = createSelect("dataset", options, getDefaultDataset()?.id, onchange);
	return h("div", {}, renderField("Dataset", select), errorBox);
}

/** Render the choice among `datasets`, and an upload. `onChange` receives the chosen dataset. */
export function renderDatasetChoice(id, current, onChange, datasets = state.datasets, hasUpload = true) {
	const options = datasets.map((dataset) => [dataset.id, nameDataset(dataset)]);
	const select = createSelect(`dataset-${id}`, options, current?.id, () => {
		onChange(datasets.find((dataset) => dataset.id === select.value));
		refresh();
	});
	const upload = hasUpload && renderUpload(`upload-${id}`, options.length ? "Use another file" : "Choose a file", onChange);
	return h("div", { class: "dataset-choice" }, options.length > 0 && renderField("Dataset", select), upload);
}

/** Render where the feed of a dataset reads from, when it last did so, and its problem if it has one. */
function renderFeed(dataset) {
	const feed = findFeed(dataset);
	if (!feed) return null;
	const age = feed.updated_at == null ? "No reading has arrived yet." : `Last updated ${formatMoment(feed.updated_at)}.`;
	const problem = feed.error ? `Failing since ${formatMoment(feed.failing_since)}. ${feed.error} To repair it: ${feed.next}` : feed.warning;
	const skipped = feed.skipped ? ` Skipped: ${feed.skipped.toLocaleString()}, most recently ${feed.skipped_example}.` : "";
	return [h("p", { class: "soft" }, `${nameDataset(dataset) === dataset.name ? `Fed from ${feed.address}. ` : ""}${age}${skipped}`), problem && h("p", { class: "trouble" }, problem)];
}

function renderDataset(dataset) {
	const uses = dataset.used_by.map((use) => use.name);
	const description = [nameDataset(dataset) === dataset.name && `${dataset.label}.`, dataset.is_default && "Shown above.", uses.length > 0 && `Used by ${formatList(uses)}.`];
	const name = (label) => [label, h("span", { class: "hidden" }, ` ${dataset.name}`)];
	const button = (label, verb) => actionButton(name(label), "Done.", () => post(`/datasets/${dataset.id}/${verb}`), PLAIN);
	const question = `This deletes the rows of ${nameDataset(dataset)} that Chinwag has stored. They may exist nowhere else.`;
	const remove = dataset.is_copy || dataset.is_fed || dataset.is_frame ? confirmedButton(name("Remove"), question, "Done.", () => post(`/datasets/${dataset.id}/remove`), PLAIN) : button("Remove", "remove");
	return h(
		"li",
		{},
		h("div", {}, h("h3", {}, nameDataset(dataset)), h("p", { class: "soft" }, description.filter(Boolean).join(" ")), renderFeed(dataset)),
		h("div", { class: "acts" }, !dataset.is_default && canBeShown(dataset) && button("Show", "select"), !uses.length && remove),
	);
}

export const renderDatasetList = () =>
	state.datasets.length > 0 &&
	renderSection("Datasets", h("ul", { class: "rows" }, state.datasets.map(renderDataset)), renderUpload("add-dataset", "Add a dataset", () => {}));
