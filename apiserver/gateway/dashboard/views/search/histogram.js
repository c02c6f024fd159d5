// The number of matching lines over time, by severity.

import { axisTop, localSecond } from "../../model/range.js";
import { h, svg } from "../../ui/dom.js";
import { plot, swatch } from "../../ui/plot.js";
import { zoomTo } from "../../ui/range.js";

/** The share of a bucket's width that its bar takes. */
const BAR_SHARE = 0.84;
/** The least height of a bar, in percent, so that one error among many lines is seen. */
const LEAST_HEIGHT = 3;

/** @param {import("../../client/search.js").Histogram} histogram */
export function histogramPlot({ since, until, all, warning, error }) {
  const step = (until - since) / all.length;
  const bucketAt = (/** @type {number} */ time) => Math.min(all.length - 1, Math.floor((time - since) / step));
  const spanOf = (/** @type {number} */ index) => ({ since: since + index * step, until: since + (index + 1) * step });
  const parts = (/** @type {(counts: number[]) => number} */ of) => {
    const text = (/** @type {number} */ number) => Math.max(0, number).toLocaleString("en");
    if (!warning || !error) return [swatch("accent", "Lines", text(of(all)))];
    return [
      swatch("bad", "Errors", text(of(error))),
      swatch("busy", "Warnings", text(of(warning) - of(error))),
      swatch("accent", "Other", text(of(all) - of(warning))),
    ];
  };
  const chart = plot({
    label: "Matching lines over time",
    span: { since, until },
    top: axisTop(Math.max(2, ...all)),
    format: (value) => value.toLocaleString("en", { notation: "compact" }),
    shapes: ({ x, y }) =>
      Object.entries({ accent: all, busy: warning, bad: error }).map(([tone, counts = []]) => {
        const bar = (/** @type {number} */ lines, /** @type {number} */ index) => {
          const [left, top] = [x(spanOf(index).since), Math.min(y(lines), 100 - LEAST_HEIGHT)];
          return lines ? `M${left} 100V${top}h${(100 / all.length) * BAR_SHARE}V100z` : "";
        };
        return svg("path", { class: `bars ${tone}`, d: counts.map(bar).join("") });
      }),
    describe: (time) => [localSecond(spanOf(bucketAt(time)).since), ...parts((counts) => counts[bucketAt(time)])],
    onClick: (time) => zoomTo(spanOf(bucketAt(time))),
  });
  const totals = parts((counts) => counts.reduce((sum, one) => sum + one, 0));
  const hint = h("span", { class: "hint" }, "Click or drag to zoom");
  return h("figure", {}, h("figcaption", { class: "legend" }, ...totals, hint), chart);
}
