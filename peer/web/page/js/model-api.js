// Client for the endpoints that evaluate, select and download a task's model.

import { fetchRoute, get, post, toError } from "./api.js";
import { h } from "./dom.js";

const REVOKE_URL_MS = 60_000; // A browser may still be reading the file after the click.

export const getFamilies = () => get("/models");
export const getReport = (id, target) => get(`/models/${id}/report?${new URLSearchParams(target && { target })}`);
export const fetchHeadline = (id) => get(`/models/${id}/headline`);
export const setServing = (id, choice) => post(`/models/${id}/use`, choice);

export function downloadModel({ id, name }, format, target) {
	const query = new URLSearchParams({ format, ...(target && { target }) });
	return download(`/models/${id}/export?${query}`, undefined, ({ variant }) => `${[name, target, variant].filter(Boolean).join("-")}.${format}`);
}

export const downloadPredictions = (route, file, layout) =>
	download(`${route}/file?${new URLSearchParams({ name: file.name, ...layout })}`, file, () => `${file.name.replace(/\.[^.]*$/, "")}-predictions.csv`);

/** Save a response as a file and return the daemon's description of it, with the `file` name added. */
async function download(path, body, formatName) {
	const response = await fetchRoute(path, { method: body ? "POST" : "GET", body });
	if (!response.ok) throw toError(await response.json(), response.status);
	const result = JSON.parse(response.headers.get("X-Chinwag-Result")),
		href = URL.createObjectURL(await response.blob());
	h("a", { href, download: formatName(result) }).click();
	setTimeout(() => URL.revokeObjectURL(href), REVOKE_URL_MS);
	return { ...result, file: formatName(result) };
}

export const isNetwork = (model) => ["mlp-classifier", "mlp-regressor"].includes(model);
