// A QR code, drawn from the rows in hexadecimal that the daemon returns.

import { s } from "./dom.js";

export function renderQrCode(rows) {
	const n = rows.length,
		dark = rows
			.flatMap((row, y) => [...BigInt(`0x${row}`).toString(2).padStart(n, "0")].map((bit, x) => (bit === "1" ? `M${x} ${y}h1v1h-1z` : "")))
			.join("");
	return s(
		"svg",
		{
			class: "qr",
			viewBox: `-4 -4 ${n + 8} ${n + 8}`,
			role: "img",
			"aria-label": "The link as a QR code",
			"shape-rendering": "crispEdges",
		},
		s("rect", { x: -4, y: -4, width: n + 8, height: n + 8, fill: "#fff" }),
		s("path", { d: dark, fill: "#000" }),
	);
}
