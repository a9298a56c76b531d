// A button that records a clip with the microphone.

import { h } from "./dom.js";

const MAX_CLIP_MS = 60_000; // The encoder hears only excerpts of a longer clip.
const LABEL = "Record a clip";

/** Render the button and its error box, or nothing in a browser that cannot record. `onFiles` receives the clip. */
export function renderRecorder(onFiles) {
	if (!navigator.mediaDevices || !window.MediaRecorder) return null;
	const errorBox = h("p", { class: "trouble", role: "alert" });
	const button = h("button", { type: "button", class: "button", onclick: () => (recorder ? recorder.stop() : start()) }, LABEL);
	let recorder = null;
	async function start() {
		errorBox.textContent = "";
		button.disabled = true;
		// These filters are made for speech, and would remove the sounds that a task is about.
		const audio = { echoCancellation: false, noiseSuppression: false, autoGainControl: false };
		const stream = await navigator.mediaDevices.getUserMedia({ audio }).catch(() => null);
		button.disabled = false;
		if (!stream) {
			errorBox.textContent = "The microphone cannot be used. Allow it in the browser’s settings for this page.";
			return;
		}
		const stop = () => recorder?.stop();
		const timer = setTimeout(stop, MAX_CLIP_MS);
		addEventListener("hashchange", stop, { once: true });
		recorder = new MediaRecorder(stream);
		recorder.ondataavailable = ({ data }) => {
			clearTimeout(timer);
			for (const track of stream.getTracks()) track.stop();
			recorder = null;
			button.textContent = LABEL;
			onFiles([new File([data], `Recording at ${new Date().toLocaleTimeString("en-GB")}`)]);
		};
		recorder.start();
		button.textContent = "Stop recording";
	}
	return [button, errorBox];
}
