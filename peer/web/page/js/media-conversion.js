// Conversion of the files that phones produce and the device cannot read: HEIC pictures to JPEG, and M4A or WebM sound to WAV.

import { get } from "./api.js";
import { h } from "./dom.js";
import { MAX_EXAMPLE_BYTES } from "./media-files.js";

const READABLE = { image: /\.(jpe?g|jpe|jfif|png|webp|avif|bmp|gif|tiff?)$/i, sound: /\.(wave?|flac|og[ga]|opus|mp3|aiff?|caf)$/i };
const ADVICE = {
	image: "Save it as JPEG, or set the camera to “Most Compatible”.",
	sound: "Save it as WAV or MP3.",
};
const MAX_SIDE = 2048; // Pixels. The encoder sees far fewer, and Safari refuses a canvas above 16 megapixels.
const MAX_PIXELS = 50e6; // See peer/media/limits.py.
const JPEG_QUALITY = 0.92;
const SAMPLE_RATE = 48_000;
const N_EXCERPTS = 6; // The encoder hears only these parts of a long clip.
const EXCERPT_FRAMES = 10 * SAMPLE_RATE;
const WAV_HEADER_BYTES = 44;

/** Return a file that the device can read, under the same name. Throw an error that names the file if there is none. */
export async function makeReadable(file, medium) {
	if (medium === "text") return file;
	const start = new TextDecoder("latin1").decode(await file.slice(0, 12).arrayBuffer());
	// Some apps keep the suffix of a JPEG or MP3 file for other content.
	const isHeic = /^.{4}ftyp(he[iv]|mif|msf)/s.test(start) && !/\.avif$/i.test(file.name);
	const isContainer = medium === "sound" && (start.slice(4, 8) === "ftyp" || start.startsWith("\x1aE"));
	const isHuge = start.startsWith("\xff\xd8") && (await countJpegPixels(file)) > MAX_PIXELS;
	if (READABLE[medium].test(file.name) && !isHeic && !isContainer && !isHuge) return file;
	if (isHeic && (await get("/media-datasets/formats")).reads_heic) return file;
	const converted = await (medium === "image" ? encodeJpeg(file) : encodeWav(file)).catch(() => null);
	if (!converted && isHuge) return file; // The device may still be able to reduce it.
	if (!converted) throw new Error(`Neither this browser nor the device can read ${file.name}. ${ADVICE[medium]}`);
	return new File([converted], file.name, { type: converted.type });
}

/** Return the name under which a file is uploaded, whose suffix tells the daemon how to store it. */
export function nameUpload(file, medium) {
	const suffix = { "image/jpeg": ".jpg", "audio/wav": ".wav" }[file.type];
	return suffix && !READABLE[medium]?.test(file.name) ? file.name + suffix : file.name;
}

/** Return the size that the frame header of a JPEG file states, or 0. */
async function countJpegPixels(file) {
	const view = new DataView(await file.arrayBuffer());
	for (let offset = 2; offset + 9 < view.byteLength; offset += 2 + view.getUint16(offset + 2)) {
		if ([0xffc0, 0xffc1, 0xffc2].includes(view.getUint16(offset))) return view.getUint16(offset + 5) * view.getUint16(offset + 7);
	}
	return 0;
}

function joinExcerpts(samples) {
	const joined = new Float32Array(N_EXCERPTS * EXCERPT_FRAMES);
	for (let index = 0; index < N_EXCERPTS; index++) {
		const start = Math.floor((index * (samples.length - EXCERPT_FRAMES)) / (N_EXCERPTS - 1));
		joined.set(samples.subarray(start, start + EXCERPT_FRAMES), index * EXCERPT_FRAMES);
	}
	return joined;
}

async function encodeJpeg(file) {
	const bitmap = await createImageBitmap(file);
	const scale = Math.min(1, MAX_SIDE / Math.max(bitmap.width, bitmap.height));
	const canvas = h("canvas", { width: Math.ceil(scale * bitmap.width), height: Math.ceil(scale * bitmap.height) });
	const context = canvas.getContext("2d");
	context.fillStyle = "white"; // The device also puts a transparent picture on white.
	context.fillRect(0, 0, canvas.width, canvas.height);
	context.drawImage(bitmap, 0, 0, canvas.width, canvas.height);
	bitmap.close();
	return new Promise((resolve) => canvas.toBlob(resolve, "image/jpeg", JPEG_QUALITY));
}

/** Return a clip as 16-bit PCM. The channels stay apart, because the device aligns them before it mixes them. */
async function encodeWav(file) {
	const sound = await new OfflineAudioContext(1, 1, SAMPLE_RATE).decodeAudioData(await file.arrayBuffer());
	const nChannels = sound.numberOfChannels;
	const frameBytes = 2 * nChannels;
	let channels = Array.from({ length: nChannels }, (_, channel) => sound.getChannelData(channel));
	if (WAV_HEADER_BYTES + sound.length * frameBytes > MAX_EXAMPLE_BYTES) channels = channels.map(joinExcerpts);
	const dataBytes = channels[0].length * frameBytes;
	const view = new DataView(new ArrayBuffer(WAV_HEADER_BYTES + dataBytes));
	const writeText = (offset, text) => new Uint8Array(view.buffer).set(new TextEncoder().encode(text), offset);
	writeText(0, "RIFF");
	view.setUint32(4, view.byteLength - 8, true);
	writeText(8, "WAVEfmt ");
	view.setUint32(16, 16, true); // The size of the format chunk.
	view.setUint16(20, 1, true); // PCM.
	view.setUint16(22, nChannels, true);
	view.setUint32(24, SAMPLE_RATE, true);
	view.setUint32(28, SAMPLE_RATE * frameBytes, true);
	view.setUint16(32, frameBytes, true);
	view.setUint16(34, 16, true); // Bits per sample.
	writeText(36, "data");
	view.setUint32(40, dataBytes, true);
	for (let channel = 0; channel < nChannels; channel++) {
		channels[channel].forEach((sample, frame) => {
			const clipped = Math.max(-1, Math.min(1, sample));
			view.setInt16(WAV_HEADER_BYTES + frame * frameBytes + 2 * channel, Math.round(clipped * 0x7fff), true);
		});
	}
	return new Blob([view], { type: "audio/wav" });
}
