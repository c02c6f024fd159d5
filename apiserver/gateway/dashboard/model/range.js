// Time ranges and the scales of charts. Times are Unix milliseconds, shown in the browser's time zone.

const [SECOND, MINUTE, HOUR, DAY] = [1000, 60_000, 3_600_000, 86_400_000];

/** @type {[id: string, title: string, length: number][]} */
export const RANGES = [
  ["5m", "Last 5 minutes", 5 * MINUTE],
  ["15m", "Last 15 minutes", 15 * MINUTE],
  ["1h", "Last hour", HOUR],
  ["6h", "Last 6 hours", 6 * HOUR],
  ["24h", "Last 24 hours", DAY],
  ["7d", "Last 7 days", 7 * DAY],
];
const DEFAULT_RANGE = RANGES[2];
const TICK_STEPS = [
  ...[SECOND, MINUTE].flatMap((unit) => [1, 2, 5, 15, 30].map((times) => times * unit)),
  ...[1, 2, 6, 12, 24, 48].map((hours) => hours * HOUR),
];
const TICK_LIMIT = 6;

/** @typedef {{ since: number, until: number }} Span */
/** @typedef {Span & { id: string }} TimeRange The id is empty if the range does not move with the clock. */

/**
 * The range of an address: `from` and `to`, or else `range`.
 * @param {URLSearchParams} parameters
 * @returns {TimeRange}
 */
export function rangeOf(parameters, now = Date.now()) {
  const [since, until] = ["from", "to"].map((name) => Date.parse(parameters.get(name) ?? ""));
  if (since < until) return { id: "", since, until };
  const [id, , length] = RANGES.find(([id]) => id === parameters.get("range")) ?? DEFAULT_RANGE;
  return { id, since: now - length, until: now };
}

/** @param {number} time */
export const iso = (time) => new Date(time).toISOString();

/**
 * The parameters of a fixed range, widened to whole seconds.
 * @param {Span} span
 */
export const fixedRange = ({ since, until }) => ({
  range: "",
  from: iso(Math.floor(since / SECOND) * SECOND),
  to: iso(Math.ceil(until / SECOND) * SECOND),
});

/** @param {number} time */
const zoneOffset = (time) => new Date(time).getTimezoneOffset() * MINUTE;

/**
 * Such as `2030-01-02 15:04:05.000`.
 * @param {number} time
 */
export const localTime = (time) =>
  iso(time - zoneOffset(time))
    .slice(0, 23)
    .replace("T", " ");

/** @param {number} time */
export const localSecond = (time) => localTime(time).slice(0, 19);

/**
 * The labels of a time axis, at round local times.
 * @param {Span} span
 */
export function ticks({ since, until }) {
  const wanted = (until - since) / TICK_LIMIT;
  const step = TICK_STEPS.find((step) => step >= wanted) ?? Math.ceil(wanted / DAY) * DAY;
  const first = Math.ceil((since - zoneOffset(since)) / step) * step + zoneOffset(since);
  return Array.from({ length: Math.ceil((until - first) / step) }, (_, index) => {
    const time = first + index * step;
    const [date, clock] = localSecond(time).split(" ");
    const isDate = step >= DAY || (step >= HOUR && clock === "00:00:00");
    return { time, text: isDate ? date.slice(5) : clock.slice(0, step < MINUTE ? 8 : 5) };
  });
}

/**
 * The top of a value axis: a round number, whose half is round too, of at least `peak`.
 * @param {number} peak Above zero.
 * @param {number} base 1024 for bytes.
 */
export function axisTop(peak, base = 1000) {
  const unit = base ** Math.floor(Math.log(peak) / Math.log(base));
  const decade = unit * 10 ** Math.floor(Math.log10(peak / unit));
  const top = decade * ([1, 2, 4, 6, 8].find((times) => times * decade >= peak) ?? 10);
  return top >= 1000 * unit ? base * unit : top;
}
