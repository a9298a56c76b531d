// Keeps the folds open that the owner has opened, whichever code redraws them.

/** Identify a fold by its title and the heading of its entry. `parent` is the place from which a removed one was taken. */
function findKey(fold, parent) {
	const entry = fold.closest("li, article, .request") ?? parent.closest("li, article, .request");
	return `${entry?.querySelector("h2, h3")?.textContent} ${fold.firstChild.textContent}`;
}

function listFolds(records, field) {
	const inNode = (node) => (node instanceof Element ? [node, ...node.querySelectorAll("details")].filter((each) => each.matches("details")) : []);
	return records.flatMap((record) => [...record[field]].flatMap(inNode).map((fold) => [findKey(fold, record.target), fold]));
}

/** Open each new fold below `root` that replaces an open one. A fold whose own button is at work has served its purpose, and may close. */
export function keepFoldsOpen(root) {
	new MutationObserver((records) => {
		const wasOpen = ([, fold]) => fold.open && !fold.isConnected && !fold.querySelector("button:disabled");
		const keys = new Set(listFolds(records, "removedNodes").filter(wasOpen).map(([key]) => key));
		for (const [key, fold] of keys.size ? listFolds(records, "addedNodes") : []) fold.open ||= keys.has(key);
	}).observe(root, { childList: true, subtree: true });
}
