// Feature encoders for categorical and date columns (SPEC 7.1.9 to 7.1.11).

/** Convert full-width characters to ASCII, so that equivalent categories compare equal. */
const toHalfWidth = (text) => text.replace(/[\uff01-\uff5e]/g, (character) => String.fromCharCode(character.charCodeAt(0) - 0xfee0));
const normalizeCategory = (text) => toHalfWidth(text).toLowerCase().split(/\s+/).filter(Boolean).join(" ").replace(/\.$/, "");

/** Return a function that maps a row to the encoded feature, or to null if it is missing. `rows` is the local training set. */
export function createEncoder({ source, texts, is_other: isOther = false, part }, rows) {
  if (part) {
    const hasTimes = rows.some((row) => row[source]?.includes(":"));
    return (row) => encodeDatePart(part, row[source] ?? "", hasTimes);
  }
  const cell = (row) => normalizeCategory(row[source] ?? "");
  const listed = new Set(texts.map(normalizeCategory));
  return (row) => Number(listed.has(cell(row)) !== isOther);
}

const WEEKDAYS = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const ISO_DATETIME = /^(?:(\d{4}-\d\d-\d\d)(?:[T ]|$))?(?:(\d\d):(\d\d)(?::(\d\d(?:\.\d+)?))?)?/;
const DAY_MS = 86_400_000;

/**
 * Compute one feature of an ISO 8601 date or time, or return null if the text lacks that component. If the column contains times
 * (`hasTimes`), a bare date counts as midnight.
 */
function encodeDatePart(part, text, hasTimes) {
  const [, date, hours = date && hasTimes ? 0 : undefined, minutes = 0, seconds = 0] = ISO_DATETIME.exec(text);
  const hour = hours === undefined ? undefined : +hours + minutes / 60 + seconds / 3600;
  const wave = (angle) => (part.endsWith("sin") ? Math.sin(angle) : Math.cos(angle));
  if (part.includes("day-")) return hour === undefined ? null : wave((2 * Math.PI * hour * (part.startsWith("half") ? 2 : 1)) / 24);
  const midnight = Date.parse(date);
  if (Number.isNaN(midnight)) return null;
  if (WEEKDAYS.includes(part)) return Number(WEEKDAYS[new Date(midnight).getUTCDay()] === part);
  const years = ((midnight - Date.UTC(2000)) / DAY_MS + (hour ?? 0) / 24) / 365.25;
  return part === "years" ? years : wave(2 * Math.PI * years);
}
