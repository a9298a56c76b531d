// The choice and the preview of pictures, clips and text files.

import { renderRecorder } from "./clip-recorder.js";
import { h } from "./dom.js";
import { renderDropTarget, renderFileButton } from "./drop-zone.js";

export const NOUNS = { image: "picture", sound: "clip", text: "text" };

// The limits of peer/feeds/taught_examples.py, checked before sending.
export const MAX_EXAMPLE_BYTES = 32 * 2 ** 20;
export const MAX_EXAMPLES = 5000;
export const UPLOAD_LIMITS = "A file may have 32 MiB, and a device keeps up to 5,000 uploads or 4 GiB.";

// Safari converts HEIC pictures to JPEG unless that format is named here.
const FILE_TYPES = { image: "image/*", sound: "audio/*,.m4a,.webm", text: ".txt,.md" };
const SUFFIXES = { image: /\.(jpe?g|jfif|png|webp|hei[cf]|avif|bmp|gif|tiff?)$/i, sound: /\.(wav|flac|og[ga]|opus|mp3|aiff?|caf|m4a|aac|webm)$/i, text: /\.(txt|md)$/i };
const HAS_TOUCH_SCREEN = navigator.maxTouchPoints > 0; // A desktop browser would open its file dialog for the camera.
const PREVIEW_SIDE = 480; // Pixels, which is twice the displayed size.

/** Return the medium of a task with these columns, or undefined for an ordinary table. See peer/learning/embeddings.py. */
export const getMedium = (columns) => columns?.[0]?.name.match(/^(image|sound|text)(?: in .+)? by [\w./-]+ [0-9a-f]{16}$/)?.[1];

export const hasMedium = (file, medium) => SUFFIXES[medium].test(file.name);

export function checkSizes(files) {
	const large = files.find((file) => file.size > MAX_EXAMPLE_BYTES);
	if (large) throw new Error(`${large.name} is too large. ${UPLOAD_LIMITS}`);
}

/** Render a target for several files. A phone also offers its camera, and any browser its microphone. */
export function renderFileChoice(id, medium, note, onFiles) {
	const accept = FILE_TYPES[medium];
	const camera = medium === "image" && HAS_TOUCH_SCREEN && renderFileButton("Take a photo", { id: `${id}-camera`, accept: "image/*", capture: "environment" }, onFiles, true);
	const chooser = renderFileButton(`Choose ${NOUNS[medium]}s`, { id, accept, multiple: true }, onFiles);
	const recorder = medium === "sound" && renderRecorder(onFiles);
	return renderDropTarget(onFiles, recorder, camera && h("span", { class: "upload" }, camera), h("span", { class: "upload" }, chooser), h("p", { class: "soft" }, note));
}

/** Return a picture of a file, or null. The page's security policy forbids blob URLs, so it is drawn. Few browsers decode HEIC. */
export async function drawPreview(file) {
	const bitmap = await createImageBitmap(file, { resizeWidth: PREVIEW_SIDE }).catch(() => null);
	if (!bitmap) return null;
	const canvas = h("canvas", { width: bitmap.width, height: bitmap.height, role: "img", "aria-label": file.name });
	canvas.getContext("2d").drawImage(bitmap, 0, 0);
	return canvas;
}

/** Render the daemon's thumbnail or excerpt of a stored example. */
export function renderStoredExample(medium, src, description) {
	if (medium === "image") return h("img", { src, alt: description, loading: "lazy" });
	return medium === "sound" && h("audio", { src, controls: true, preload: "none", "aria-label": description });
}

/** Ask a question in `box`, and resolve to the value of the chosen answer, or to null. `answers` holds [text, value] pairs. */
export function choose(box, question, answers) {
	return new Promise((resolve) => {
		const renderAnswer = ([text, value], index) => {
			const onclick = () => {
				box.replaceChildren();
				resolve(value);
			};
			return h("button", { type: "button", class: index ? "button plain" : "button", onclick }, text);
		};
		const buttons = [...answers, ["Cancel", null]].map(renderAnswer);
		box.replaceChildren(h("div", { class: "letter", role: "group", "aria-label": question }, h("p", {}, question), h("div", { class: "acts" }, buttons)));
		buttons.at(-1).focus({ preventScroll: true });
		box.scrollIntoView({ block: "center" });
	});
}

/** Ask a question in `box`, and resolve to true if the owner agrees. */
export const ask = (box, question, agreement) => choose(box, question, [[agreement, true]]);

export const renderProgress = (text, value, max) => [h("p", {}, text), h("progress", { "aria-label": text, ...(max && { max, value }) })];
