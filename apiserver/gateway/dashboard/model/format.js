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

const [SECOND, MINUTE, HOUR, DAY, YEAR] = /** @type {[number, string][]} */ ([
  [1, "s"],
  [60, "m"],
  [3600, "h"],
  [86_400, "d"],
  [365 * 86_400, "y"],
]);
/** @type {[below: number, ...units: [number, string][]][]} */
const AGE_UNITS = [
  [2 * MINUTE[0], SECOND],
  [10 * MINUTE[0], MINUTE, SECOND],
  [3 * HOUR[0], MINUTE],
  [8 * HOUR[0], HOUR, MINUTE],
  [2 * DAY[0], HOUR],
  [8 * DAY[0], DAY, HOUR],
  [2 * YEAR[0], DAY],
  [8 * YEAR[0], YEAR, DAY],
];

/**
 * An age as `kubus get` prints it. The server's cell would not advance, so a test holds the two formats equal.
 * @param {string | undefined} time
 */
export function age(time, now = Date.now()) {
  const seconds = Math.max(0, Math.floor((now - Date.parse(time ?? "")) / 1000));
  if (Number.isNaN(seconds)) return "";
  const [, [size, unit], small] = AGE_UNITS.find(([below]) => seconds < below) ?? [0, YEAR];
  const rest = small && Math.floor((seconds % size) / small[0]);
  return `${Math.floor(seconds / size)}${unit}${small && rest ? `${rest}${small[1]}` : ""}`;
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

/** @type {(one: KubeObject, other: KubeObject) => number} */
export const newestFirst = (one, other) =>
  compare(other.metadata.creationTimestamp ?? "", one.metadata.creationTimestamp ?? "");
