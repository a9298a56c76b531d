// The form that makes a dataset from uploaded examples or from a folder, with the encoder's download and the progress.

import { post } from "./api.js";
import { createInput, createSelect, renderField, renderFold } from "./controls.js";
import { h } from "./dom.js";
import { renderFileButton } from "./drop-zone.js";
import { formatBytes, formatNumber, pluralize } from "./format.js";
import { makeReadable, nameUpload } from "./media-conversion.js";
import { ask, checkSizes, getMedium, hasMedium, MAX_EXAMPLES, NOUNS, renderFileChoice, renderProgress, UPLOAD_LIMITS } from "./media-files.js";
import { IS_REMOTE } from "./phones.js";

const MEDIA = [
	["image", "Pictures"],
	["sound", "Sounds"],
	["text", "Text files"],
];
const ENOUGH_EXAMPLES = 30; // A task needs 20 training rows by default, and about a fifth is held out.

/**
 * Create the form, for the task `card` or else for a new one. `onReady` receives the last answer of POST /media-datasets, whose notes
 * `getNotes` returns.
 */
export function createExampleChoice(onReady, card) {
	const id = `examples-${card?.original_id.slice(0, 8) ?? "new"}`;
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const progress = h("div", { role: "status" });
	const question = h("div");
	const uploads = createUploads(id, card, errorBox);
	let notes = [];
	const report = (...step) => progress.replaceChildren(...renderProgress(...step));
	const start = async (getOrigin) => {
		errorBox.textContent = "";
		controls.disabled = true;
		try {
			const ready = await prepare({ ...(await getOrigin()), task: card?.original_id }, report, question, progress);
			if (ready) {
				notes = ready.notes;
				await onReady(ready);
			}
		} catch (error) {
			errorBox.textContent = error.message;
		}
		progress.replaceChildren();
		controls.disabled = false;
	};
	const path = createInput(`${id}-path`, { placeholder: "/home/pi/photos" });
	const usePath = h("button", { type: "button", class: "button plain", onclick: () => start(() => ({ source: path.value.trim() })) }, "Use this folder");
	// The daemon refuses paths from a browser on another device.
	const pathForm = !IS_REMOTE && renderFold("Use a folder on the device instead", renderField("Path of a folder with one subfolder per class", path), usePath);
	const upload = h("button", { type: "button", class: "button", onclick: () => start(() => uploads.send(report)) }, "Use these examples");
	const controls = h("fieldset", { class: "stack example-choice", "aria-label": "Examples" }, uploads.element, h("div", {}, upload), pathForm);
	return { element: h("div", { class: "stack examples" }, controls, question, progress, errorBox), getNotes: () => notes };
}

/** Repeat the request until the dataset is ready. Return null if the owner declines the download. */
async function prepare(request, report, question, progress) {
	let nExamples = 0;
	report("Looking at the examples …");
	for (;;) {
		const step = await post("/media-datasets", request);
		if (step.state === "ready") return step;
		if (step.state === "needs-download") {
			progress.replaceChildren();
			if (!(await ask(question, step.notes[0], "Download it"))) return null;
			request.download = step.encoder;
		} else if (step.state === "downloading") {
			report(`Downloading the helper model: ${formatBytes(step.done)} so far`, step.done, step.total);
		} else if (step.total) {
			nExamples = Math.max(nExamples, step.total);
			const done = nExamples - step.total + step.done;
			report(`Reading the examples: ${formatNumber(done)} of ${formatNumber(nExamples)}`, done, nExamples);
		}
	}
}

/** Create the list of files by class. They stay in the browser until `send` uploads them and returns the request for their dataset. */
function createUploads(id, card, errorBox) {
	let medium = getMedium(card?.columns) ?? "image";
	let examples = [];
	let upload = null; // An interrupted or extended upload goes on with the same id.
	const sent = new Set();
	const list = h("div");
	const choice = h("div");
	const label = createInput(`${id}-label`, { list: `${id}-classes`, maxlength: 60, placeholder: "robin", autocapitalize: "none" });
	const setExamples = (changed) => {
		examples = changed;
		list.replaceChildren(renderClasses(examples, medium, (removed) => setExamples(examples.filter((each) => each.label !== removed))));
	};
	const add = async (added, problem) => {
		const problems = added.length ? [] : [problem];
		const readable = [];
		for (const { file, label } of added) {
			try {
				readable.push({ file: await makeReadable(file, medium), label });
			} catch (error) {
				problems.push(error.message);
			}
		}
		errorBox.textContent = problems.join(" ");
		setExamples([...examples, ...readable]);
	};
	const addFiles = (files) => {
		const name = label.value.trim();
		add(name ? files.map((file) => ({ file, label: name })) : [], "Name the class first, and then choose its examples.");
		if (!name) label.focus();
	};
	const addFolder = (files) => add(labelBySubfolder(files, medium), `This folder has no subfolder with ${NOUNS[medium]}s.`);
	const showChoice = () => choice.replaceChildren(renderFileChoice(`${id}-files`, medium, `They stay on this device. ${UPLOAD_LIMITS}`, addFiles));
	const select = createSelect(`${id}-medium`, MEDIA, medium, () => {
		medium = select.value;
		setExamples([]);
		showChoice();
	});
	showChoice();
	setExamples([]);

	async function send(report) {
		const nClasses = new Set(examples.map((each) => each.label.toLowerCase())).size;
		if (nClasses < (card ? 1 : 2)) throw new Error(card ? "Choose some examples first." : "Choose examples of at least two classes.");
		if (examples.length > MAX_EXAMPLES) throw new Error(`These are too many files. ${UPLOAD_LIMITS}`);
		checkSizes(examples.map(({ file }) => file));
		if ([...sent].some((example) => !examples.includes(example))) {
			// Nothing that the owner has removed may stay on the device.
			await post("/media-datasets/discard", { upload });
			upload = null;
			sent.clear();
		}
		upload ??= `uploads-${crypto.getRandomValues(new Uint32Array(1))[0].toString(16).padStart(8, "0")}`;
		for (const example of examples.filter((each) => !sent.has(each))) {
			report(`Uploading: ${formatNumber(sent.size)} of ${formatNumber(examples.length)}`, sent.size, examples.length);
			const query = new URLSearchParams({ upload, medium, label: example.label, name: nameUpload(example.file, medium) });
			await post(`/media-datasets/examples?${query}`, example.file).catch((error) => {
				throw new Error(`${error.message} The first ${formatNumber(sent.size)} of ${formatNumber(examples.length)} files arrived, and are not sent again.`);
			});
			sent.add(example);
		}
		return { upload };
	}
	const folderButton = renderFileButton("Upload a folder of class folders", { id: `${id}-folder`, webkitdirectory: true }, addFolder);
	const classes = h("datalist", { id: `${id}-classes` }, card?.classes.map((value) => h("option", { value })));
	const parts = [!card && renderField("Kind of examples", select), renderField("Name of a class", label), classes, choice, list, h("div", { class: "upload" }, folderButton)];
	return { element: h("div", { class: "stack" }, parts), send };
}

function labelBySubfolder(files, medium) {
	const located = files.map((file) => ({ file, parts: file.webkitRelativePath.split("/").slice(1) }));
	const isExample = ({ file, parts }) => parts.length > 1 && hasMedium(file, medium) && !parts.some((part) => /^(\.|@eaDir|__MACOSX)/.test(part));
	return located.filter(isExample).map(({ file, parts }) => ({ file, label: parts[0] }));
}

function renderClasses(examples, medium, onRemove) {
	const counts = new Map();
	for (const { label } of examples) counts.set(label, (counts.get(label) ?? 0) + 1);
	const renderClass = ([label, count]) => {
		const remove = h("button", { type: "button", class: "quiet", "aria-label": `Remove ${label}`, onclick: () => onRemove(label) }, "Remove");
		return h("li", {}, h("span", {}, h("b", {}, label), `: ${pluralize(count, NOUNS[medium])}`), remove);
	};
	const advice = `Add one class after another. A device adds to the shared model once it has about ${ENOUGH_EXAMPLES} examples in all.`;
	return h("div", {}, counts.size > 0 && h("ul", { class: "chosen-classes" }, [...counts].map(renderClass)), h("p", { class: "soft" }, advice));
}
