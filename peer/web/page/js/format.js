// Human-readable formatting of numbers, times and names.

const numberFormat = new Intl.NumberFormat("en");
const list = new Intl.ListFormat("en-GB", { type: "conjunction" });
const SMALL = ["No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine"];

export const formatNumber = (n) => numberFormat.format(n);
export const pluralize = (n, one, many = `${one}s`) => `${formatNumber(n)} ${n === 1 ? one : many}`;
export const spellCount = (n, one, many = `${one}s`) => `${SMALL[n] ?? formatNumber(n)} ${n === 1 ? one : many}`;
export const formatList = (names) => list.format(names);
export const formatTitle = (name) => {
	const text = name.replace(/[-_]+/g, " ");
	return text[0].toUpperCase() + text.slice(1);
};

/** Convert a fraction to a whole percentage without ever rounding up to 100. A sum of weights may miss 1 by a rounding error. */
export const toPercent = (share) => (share < 1 - 1e-9 ? Math.min(Math.round(100 * share), 99) : 100);

export function formatBytes(n) {
	for (const unit of ["bytes", "kB", "MB"]) {
		if (n < 1000) return `${n < 10 && unit !== "bytes" ? n.toFixed(1) : Math.round(n)}\u00a0${unit}`;
		n /= 1000;
	}
	return `${n.toFixed(1)}\u00a0GB`;
}

/** Format a number with fewer decimals as its magnitude grows. Four digits are not grouped, because they may be a year. */
export const formatAmount = (n) =>
	n.toLocaleString("en", { useGrouping: "min2", maximumFractionDigits: Math.abs(n) < 10 ? 2 : Math.abs(n) < 100 ? 1 : 0 }).replace("-", "−");

/** Format a nonzero number below `limit` in scientific notation, which needs less room. Return null for any other number. */
export const formatTiny = (n, limit) => (n && Math.abs(n) < limit ? n.toExponential(1).replace(".0e", "e") : null);

const toDate = (seconds) => new Date(seconds * 1000);
export const formatTime = (seconds) => toDate(seconds).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
export const formatDate = (seconds) => toDate(seconds).toLocaleDateString("en-GB", { day: "numeric", month: "long" });

/** Format a short date for an axis label. */
export const formatShortDate = (seconds) =>
	formatDay(seconds) === "Today" ? "today" : toDate(seconds).toLocaleDateString("en-GB", { day: "numeric", month: "short" });

export function formatDay(seconds) {
	const midnight = new Date().setHours(0, 0, 0, 0);
	const days = Math.round((midnight - toDate(seconds).setHours(0, 0, 0, 0)) / 864e5);
	if (days < 2) return days < 1 ? "Today" : "Yesterday";
	return days < 7 ? toDate(seconds).toLocaleDateString("en-GB", { weekday: "long" }) : formatDate(seconds);
}

export function formatAgo(seconds) {
	const elapsed = Date.now() / 1000 - seconds;
	if (elapsed < 5) return "just now";
	if (elapsed < 90) return `${Math.round(elapsed)} seconds ago`;
	if (elapsed < 3600) return `${Math.round(elapsed / 60)} minutes ago`;
	return `${formatDay(seconds).replace(/^(Today|Yes)/, (w) => w.toLowerCase())} at ${formatTime(seconds)}`;
}

const MAX_NAMED_CLASSES = 12;

export function nameClasses(labels) {
	const others = labels.length - MAX_NAMED_CLASSES;
	return formatList(others > 1 ? [...labels.slice(0, MAX_NAMED_CLASSES), `${formatNumber(others)} more`] : labels);
}

export const capitalize = (text) => text[0].toUpperCase() + text.slice(1);
