// Meters and area charts.

import { h, styled, svg } from "./dom.js";

/** @param {number} fraction */
const level = (fraction) => (fraction >= 0.9 ? "bad" : fraction >= 0.75 ? "busy" : "accent");

/** @param {number} fraction */
export const percent = (fraction) => `${Math.round(fraction * 100)}%`;

/** @param {number} fraction */
export function meter(fraction) {
  const bar = h("span", { class: "bar" }, styled(h("span"), { width: percent(Math.min(1, fraction)) }));
  return h("span", { class: `meter ${level(fraction)}` }, bar, percent(fraction));
}

/**
 * A bar whose parts are in proportion to their counts.
 * @param {[Tone, number][]} parts
 */
export function stackedBar(parts) {
  const present = parts.filter(([, number]) => number > 0);
  return h(
    "div",
    { class: "stacked" },
    ...present.map(([tone, number]) => styled(h("span", { class: tone }), { flexGrow: String(number) })),
  );
}

/**
 * A share of a capacity over time, from 0 to 100%.
 * @param {string} label
 * @param {{ time: number, fraction: number }[]} points At least one.
 */
export function areaChart(label, points) {
  const [first, last] = [points[0], points[points.length - 1]];
  const y = (/** @type {number} */ fraction) => (98 - Math.min(1, fraction) * 96).toFixed(1);
  const x = (/** @type {number} */ time) => (((time - first.time) / (last.time - first.time || 1)) * 100).toFixed(1);
  const line = `M${points.map(({ time, fraction }) => `${x(time)} ${y(fraction)}`).join("L")}L100 ${y(last.fraction)}`;
  return svg(
    "svg",
    {
      class: `chart ${level(last.fraction)}`,
      viewBox: "0 0 100 100",
      preserveAspectRatio: "none",
      role: "img",
    },
    svg("title", {}, `${label}; the chart begins at ${new Date(first.time).toLocaleTimeString()}`),
    svg("path", { class: "rule", d: "M0 2H100M0 50H100M0 99H100" }),
    svg("path", { class: "area", d: `${line}V100H0z` }),
    svg("path", { class: "line", d: line }),
  );
}
