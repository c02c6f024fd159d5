// Usage charts of nodes and pods.

import { usageError, usageOf } from "../client/usage.js";
import { bytes, cores, quantity } from "../model/format.js";
import { areaChart, percent } from "../ui/chart.js";
import { h } from "../ui/dom.js";

/** @typedef {import("../client/usage.js").Sample} Sample */

/** A chart without a capacity is this many times as high as its peak. */
const HEADROOM = 2;

/**
 * @param {Sample[]} samples At least one.
 * @param {(resource: "cpu" | "memory") => number} capacity Zero if there is none.
 */
function charts(samples, capacity) {
  return /** @type {const} */ (["cpu", "memory"]).map((resource) => {
    const [values, total] = [samples.map((sample) => sample[resource]), capacity(resource)];
    const [used, top] = [values[values.length - 1], total || Math.max(...values) * HEADROOM || 1];
    const [label, format, unit] = resource === "cpu" ? ["CPU", cores, " cores"] : ["Memory", bytes, ""];
    const [figure, detail] = total
      ? [percent(used / total), `${format(used)} of ${format(total)}${unit}`]
      : [format(used) + unit, "no limit"];
    const points = samples.map((sample) => ({
      time: sample.time,
      fraction: sample[resource] / top,
    }));
    const caption = h("figcaption", {}, label, h("strong", {}, figure), h("span", {}, detail));
    return h("figure", {}, caption, areaChart(`${label} ${figure}`, points));
  });
}

/**
 * The usage of a node, as shares of what is allocatable.
 * @param {KubeObject} node
 */
export function usageCharts(node) {
  const samples = usageOf(node.metadata.name);
  if (samples.length === 0) return [h("p", { class: "muted" }, usageError || "No usage reported yet")];
  return charts(samples, (resource) => quantity(node.status?.allocatable?.[resource]));
}

/**
 * The usage of a pod, as shares of its limits if it has them.
 * @param {KubeObject} pod
 * @param {Sample[]} samples
 */
export function podCharts({ spec }, samples) {
  /** @type {Json[]} */
  const running = [
    ...spec.containers,
    ...(spec.initContainers ?? []).filter((/** @type {Json} */ one) => one.restartPolicy === "Always"),
  ];
  return charts(samples, (resource) => {
    const [own, ...limits] = [spec, ...running].map(({ resources }) => quantity(resources?.limits?.[resource]));
    return own || (limits.includes(0) ? 0 : limits.reduce((sum, limit) => sum + limit, 0));
  });
}
