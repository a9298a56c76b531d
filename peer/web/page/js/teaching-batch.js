// The upload of several taught examples, which the model learns at once. The browser notes them first, so that it can tell after a reload
// which of them arrived.

import { post } from "./api.js";
import { formatList, formatNumber, pluralize } from "./format.js";
import { nameUpload } from "./media-conversion.js";
import { checkSizes, NOUNS } from "./media-files.js";

const KEY_BYTES = 12; // An example's key is the start of its SHA-256 hash. See peer/feeds/taught_examples.py.

const getStorageKey = (card) => `teaching ${card.original_id}`;

async function computeKey(file) {
	const hash = await crypto.subtle.digest("SHA-256", await file.arrayBuffer());
	return [...new Uint8Array(hash, 0, KEY_BYTES)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

function describeArrival(medium, nFiles, missing) {
	const count = `${formatNumber(nFiles - missing.length)} of ${pluralize(nFiles, NOUNS[medium])} arrived.`;
	return missing.length ? `${count} These did not: ${formatList(missing)}.` : count;
}

/**
 * Store the `file` of each item, and refit the model once. Each stored item gets the `label` that the task has for it, and is not sent
 * again. `settle(item, send)` chooses the label and calls `send(label, propose)`. It returns null if the owner cancels.
 */
export async function teachBatch(card, medium, items, settle, report) {
	const route = `/media/${card.original_id}`;
	checkSizes(items.map(({ file }) => file));
	const notes = [];
	for (const { file } of items) notes.push({ name: file.name, key: await computeKey(file) });
	localStorage.setItem(getStorageKey(card), JSON.stringify(notes));
	try {
		for (const [index, item] of items.entries()) {
			const send = (label, propose) => {
				report(`Storing ${formatNumber(index + 1)} of ${formatNumber(items.length)} …`, index, items.length);
				return post(`${route}/examples?${new URLSearchParams({ label, propose, defer: true, name: nameUpload(item.file, medium) })}`, item.file);
			};
			item.label ??= await settle(item, send);
			if (item.label === null) break;
		}
		report("Learning …");
		if (items.some(({ label }) => label)) await post(`${route}/learn`);
	} catch (error) {
		const missing = items.filter(({ label }) => !label).map(({ file }) => file.name);
		throw new Error(`${error.message} ${describeArrival(medium, items.length, missing)}`, { cause: error });
	}
	localStorage.removeItem(getStorageKey(card));
}

/** Have the model learn those examples of an interrupted batch that are among the stored `examples`. Return a report, or null. */
export async function finishInterruptedBatch(card, medium, examples) {
	const notes = JSON.parse(localStorage.getItem(getStorageKey(card)));
	if (!notes) return null;
	await post(`/media/${card.original_id}/learn`);
	localStorage.removeItem(getStorageKey(card));
	const missing = notes.filter(({ key }) => !examples.some((example) => example.key === key)).map(({ name }) => name);
	return `Teaching was interrupted. ${describeArrival(medium, notes.length, missing)}`;
}
