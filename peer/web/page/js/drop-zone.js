// A target for dropping or choosing a file, by default a table.

import { h } from "./dom.js";

export const ACCEPTED_FILE_TYPES =
  ".csv,.tsv,.txt,.dat,.xlsx,.xlsm,.xlsb,.xls,.ods,.json,.jsonl,.ndjson,.gz,.zip,.parquet," +
  ".db,.sqlite,.sqlite3,.sav,.zsav,.dta,.sas7bdat,.xpt,text/csv,text/plain";

export function renderDropZone(prompt, note, onFile, isPrimary = false) {
	const onFiles = ([file]) => onFile(file);
	const button = renderFileButton("Choose a file", { id: "file", accept: ACCEPTED_FILE_TYPES }, onFiles, isPrimary);
	return renderDropTarget(onFiles, h("p", {}, prompt), button, h("p", { class: "soft" }, note));
}

/** Render a hidden file input with the attributes `props`, and the label that serves as its button. */
export function renderFileButton(label, props, onFiles, isPrimary = false) {
	const choose = () => {
		if (input.files.length) onFiles([...input.files]);
		input.value = ""; // Otherwise choosing the same file again would fire no event.
	};
	const input = h("input", { type: "file", class: "hidden", ...props, onchange: choose });
	return [input, h("label", { for: props.id, class: isPrimary ? "button" : "button plain" }, label)];
}

export function renderDropTarget(onFiles, ...parts) {
	const zone = h(
		"div",
		{
			class: "drop",
			ondragover: (event) => {
				event.preventDefault();
				zone.classList.add("over");
			},
			ondragleave: () => zone.classList.remove("over"),
			ondrop: (event) => {
				event.preventDefault();
				zone.classList.remove("over");
				if (event.dataTransfer.files.length) onFiles([...event.dataTransfer.files]);
			},
		},
		...parts,
	);
	return zone;
}
