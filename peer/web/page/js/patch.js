// Minimal DOM patching. Only differences are applied, which preserves focus and CSS transitions.

import { h } from "./dom.js";

/** Update an element's children to match the given ones. */
export function patchChildren(box, ...children) {
	const nodes = [...h("div", {}, ...children).childNodes];
	nodes.forEach((child, k) => {
		const existing = box.childNodes[k];
		if (!existing) box.append(child);
		else if (!existing.isEqualNode(child)) patchNode(existing, child);
	});
	while (box.childNodes.length > nodes.length) box.lastChild.remove();
}

const listFocusable = (node) => [...(node.querySelectorAll?.("a, button, input, select, summary, [tabindex]") ?? [])];

function replaceKeepingFocus(existing, child) {
	const focused = listFocusable(existing).indexOf(document.activeElement);
	existing.replaceWith(child);
	listFocusable(child)[focused]?.focus({ preventScroll: true });
}

function patchNode(existing, child) {
	const isOther = existing.nodeName !== child.nodeName || existing.id !== child.id;
	// Buttons are replaced, because patching would keep their old listeners.
	if (isOther || child.nodeName === "BUTTON" || child.querySelector?.("button")) replaceKeepingFocus(existing, child);
	else if (child.nodeType === Node.TEXT_NODE) existing.data = child.data;
	else {
		if (existing.open) child.open = true; // The owner has opened this fold.
		for (const { name } of [...existing.attributes]) if (!child.hasAttribute(name)) existing.removeAttribute(name);
		for (const { name, value } of child.attributes) {
			if (name === "style")
				existing.style.cssText = value; // The Content Security Policy blocks the style attribute.
			else if (existing.getAttribute(name) !== value) existing.setAttribute(name, value);
		}
		patchChildren(existing, ...child.childNodes);
	}
}
