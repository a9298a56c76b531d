// Human-readable formatting of numbers, times and names.

const numberFormat = new Intl.NumberFormat("en");
const list = new Intl.ListFormat("en-GB", { type: "conjunction" });
const SMALL = ["No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine"];

export const formatNumber = (n) => numberFormat.format(n);
export const pluralize = (n, one, many = `${one}s`) => `${formatNumber(n)} ${n === 1 ? one : many}`;
export const spellCount = (n, one, many = `${one}s`) => `${SMALL[n] ?? formatNumber(n)} ${n === 1 ? one : many}`;
export const formatList = (names) => list.format(names);

/** Convert a fraction to a whole percentage without ever rounding up to 100. A sum of weights may miss 1 by a rounding error. */
export const toPercent = (share) => (share < 1 - 1e-9 ? Math.min(Math.round(100 * share), 99) : 100);

export function formatBytes(n) {
	for (const unit of ["bytes", "kB", "MB"]) {
		if (n < 1000) return `${n < 10 && unit !== "bytes" ? n.toFixed(1) : Math.round(n)}\u00a0${unit}`;
		n /= 1000;
	}
	return `${n.toFixed(1)}\u00a0GB`;
}

const MIN_DIGITS = 3;
const MAX_DIGITS = 15; // A double holds no more decimal digits.
const MAX_COMPUTED_DIGITS = 12; // The later digits of a computed number are rounding errors.

const findExponent = (n) => Math.floor(Math.log10(Math.abs(n)));

/** Format a number with at most this many significant digits. Four digits are not grouped, because they may be a year. */
function formatDigits(n, digits) {
	const isExtreme = n !== 0 && (findExponent(n) < -6 || findExponent(n) >= MAX_DIGITS);
	const options = { useGrouping: "min2", maximumSignificantDigits: digits, notation: isExtreme ? "scientific" : "standard" };
	return (n || 0).toLocaleString("en", options).replace("E", "e").replaceAll("-", "−");
}

/** Return the number of significant digits that keeps the integer part of `n`, and two digits of a change by `resolution`. */
export function countDigits(n, resolution) {
	const integerDigits = findExponent(n) < MAX_DIGITS ? findExponent(n) + 1 : 0;
	const resolvingDigits = resolution > 0 ? findExponent(n) - findExponent(resolution) + 2 : 0;
	return Math.max(MIN_DIGITS, integerDigits, Math.min(resolvingDigits, MAX_COMPUTED_DIGITS));
}

/** Format a computed number. `resolution` is its error, or the spread of the values among which it is shown. */
export const formatAmount = (n, resolution) => formatDigits(n, countDigits(n, resolution));

/** Format one of the user's own numbers, without rounding it. */
export const formatExact = (n) => formatDigits(n, MAX_DIGITS);

/** Format a nonzero number below `limit` in scientific notation, which needs less room. Return null for any other number. */
export const formatTiny = (n, limit) => (n && Math.abs(n) < limit ? n.toExponential(1).replace(".0e", "e") : null);

const toDate = (seconds) => new Date(seconds * 1000);
const CLOCK = { hour: "2-digit", minute: "2-digit" };
const DATE = { day: "numeric", month: "long", year: "numeric" };

/** Format a time of day in the browser's zone, for an axis label. */
export const formatClock = (seconds) => toDate(seconds).toLocaleTimeString("en-GB", CLOCK);

/** Format a time of day, and name the browser's zone. The device may be in another one. */
export const formatTime = (seconds) => toDate(seconds).toLocaleTimeString("en-GB", { ...CLOCK, timeZoneName: "short" });
export const formatDate = (seconds, timeZone) => toDate(seconds).toLocaleDateString("en-GB", { ...DATE, timeZone });
export const formatMoment = (seconds) => `${formatDate(seconds)}, ${formatTime(seconds)}`;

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

/** Name a variant of the model in words that need no manual. */
export const nameVariant = (variant) => `${variant === "auto" ? "adapted" : variant} model`;

let userNames = [];

/** Set the names of devices, tasks, columns and classes, whose case must not change at the start of a sentence. */
export function setUserNames(names) {
	userNames = names;
}

export function capitalize(text) {
	const startsWith = (name) => name && text.startsWith(name) && !/^\p{L}/u.test(text.slice(name.length));
	return userNames.some(startsWith) ? text : text[0].toUpperCase() + text.slice(1);
}
