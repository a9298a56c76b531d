// The split disc used throughout the page: the dark left half is the local baseline, the green right half the federated model.

import { h, s } from "./dom.js";

const LEFT = "M-.04 -1A1 1 0 0 0 -.04 1Z",
	RIGHT = "M.04 -1A1 1 0 0 1 .04 1Z";

/** Render the disc in SVG with radius `r` and optional labels for its halves. */
export const renderSvgDisc = (x, y, r, isAway = false, texts = []) =>
	s(
		"g",
		{ class: `disc${isAway ? " away" : ""}`, transform: `translate(${x} ${y})` },
		[
			[LEFT, "alone", -0.47],
			[RIGHT, "now", 0.47],
		].map(([path, kind, at], k) =>
			s(
				"g",
				{ class: kind },
				s("path", { d: path, transform: `scale(${r})`, "vector-effect": "non-scaling-stroke" }),
				texts[k] != null && s("text", { x: at * r, y: r * 0.17, style: { "font-size": `${r * Math.min(0.5, 1.5 / (texts[k].length || 1))}px` } }, texts[k]),
			),
		),
	);

/** Render the disc in HTML with a local and a federated value. */
export const renderDisc = (size, alone, now) =>
	h("span", { class: `halves ${size}` }, h("b", { class: "alone" }, alone), h("b", { class: "now" }, now));

/** Briefly slide the halves against each other, unless the user prefers reduced motion. */
export function animateDisc(node) {
	if (matchMedia("(prefers-reduced-motion: reduce)").matches || !node) return;
	[...node.children]
		.slice(0, 2)
		.forEach((half, k) =>
			half.animate(
				[
					{ transform: "none" },
					{ transform: `translateY(${k ? -3 : 3}px)` },
					{ transform: `translateY(${k ? 2 : -2}px)` },
					{ transform: "none" },
				],
				{ duration: 520, easing: "ease-in-out" },
			),
		);
}
