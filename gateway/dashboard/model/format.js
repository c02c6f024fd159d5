// Ages, quantities and counts as text.

/** @type {Record<string, number>} */
const SUFFIXES = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  G: 1e9,
  T: 1e12,
  P: 1e15,
  E: 1e18,
};
const BINARY = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/**
 * The value of a Kubernetes quantity, or 0.
 * @param {string | number | undefined} text
 */
export function quantity(text) {
  const [, number = "0", suffix = ""] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([A-Za-z]*)$/.exec(String(text)) ?? [];
  return Number(number) * (BINARY.includes(suffix) ? 1024 ** BINARY.indexOf(suffix) : (SUFFIXES[suffix] ?? 0));
}

/** @param {number} value */
export function bytes(value) {
  const power = Math.max(0, Math.min(BINARY.length - 1, Math.floor(Math.log2(value) / 10)));
  return `${Number((value / 1024 ** power).toPrecision(3))} ${BINARY[power]}B`;
}

/** @param {number} value */
export const cores = (value) => String(Number(value.toFixed(value < 0.1 ? 3 : 2)));

/** @param {string | undefined} time */
export function age(time) {
  const seconds = Math.max(0, Math.floor((Date.now() - Date.parse(time ?? "")) / 1000));
  if (Number.isNaN(seconds)) return "";
  if (seconds < 120) return `${seconds}s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)}m`;
  return seconds < 48 * 3600 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86_400)}d`;
}

/**
 * @param {number} number
 * @param {string} noun
 */
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

/**
 * @template {string | number} T
 * @param {T} one
 * @param {T} other
 */
export const compare = (one, other) => (one < other ? -1 : one > other ? 1 : 0);
