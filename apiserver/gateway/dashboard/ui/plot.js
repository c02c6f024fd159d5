// The frame of a chart over time: axes, markers, the values under the pointer, and zoom.

import { ticks } from "../model/range.js";
import { fill, h, styled, svg } from "./dom.js";
import { zoomTo } from "./range.js";

/** A shorter drag is a click. */
const DRAG_PX = 5;

/** @typedef {{ time: number, kind: "change" | "restart", text: string }} Marker */
/** @typedef {{ x: (time: number) => number, y: (value: number) => number }} Scale Both go from 0 to 100. */

/**
 * @param {object} options
 * @param {string} options.label
 * @param {import("../model/range.js").Span} options.span
 * @param {number} options.top The value at the upper edge.
 * @param {(value: number) => string} options.format
 * @param {(scale: Scale) => SVGElement[]} options.shapes
 * @param {(time: number) => Child[]} options.describe
 * @param {Marker[]} [options.markers]
 * @param {(time: number) => void} [options.onClick]
 */
export function plot({ label, span, top, format, shapes, describe, markers = [], onClick }) {
  const { since, until } = span;
  const x = (/** @type {number} */ time) => ((time - since) / (until - since)) * 100;
  const y = (/** @type {number} */ value) => 100 - (value / top) * 100;
  /** @type {(element: HTMLElement, time: number) => HTMLElement} */
  const at = (element, time) => styled(element, { left: `${x(time)}%` });
  const [band, readout] = [h("div", { class: "band", hidden: true }), h("div", { class: "readout", hidden: true })];
  const area = h(
    "div",
    { class: "area" },
    svg(
      "svg",
      { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": label },
      svg("path", { class: "rule", d: "M0 0H100M0 50H100M0 100H100" }),
      ...shapes({ x, y }),
    ),
    ...markers.map(({ time, kind }) => at(h("span", { class: `marker marker-${kind}` }), time)),
    band,
    readout,
  );

  /** @type {PointerEvent | null} */
  let pressed = null;
  const timeOf = (/** @type {PointerEvent} */ { clientX }) => {
    const { left, width } = area.getBoundingClientRect();
    return since + Math.max(0, Math.min(1, (clientX - left) / width)) * (until - since);
  };
  const covered = (/** @type {PointerEvent} */ event) => [pressed ?? event, event].map(timeOf).sort((a, b) => a - b);
  const hide = () => {
    [pressed, band.hidden, readout.hidden] = [null, true, true];
  };
  area.addEventListener("pointerdown", (event) => {
    if (event.button !== 0) return;
    pressed = event;
    area.setPointerCapture(event.pointerId);
  });
  area.addEventListener("pointermove", (event) => {
    const [[from, to], time] = [covered(event), timeOf(event)];
    styled(at(band, from), { width: `${x(to) - x(from)}%` }).hidden = false;
    fill(readout, ...describe(time)).hidden = false;
    styled(readout, x(time) < 50 ? { left: `${x(time)}%`, right: "" } : { left: "", right: `${100 - x(time)}%` });
  });
  area.addEventListener("pointerup", (event) => {
    const [from, to] = covered(event);
    if (pressed && Math.abs(event.clientX - pressed.clientX) < DRAG_PX) onClick?.(timeOf(event));
    else if (from < to) zoomTo({ since: from, until: to });
    hide();
  });
  area.addEventListener("pointerleave", hide);
  return h(
    "div",
    { class: "plot" },
    h("div", { class: "values" }, ...[top, top / 2, 0].map((value) => h("span", {}, value ? format(value) : "0"))),
    area,
    h("div", { class: "times" }, ...ticks(span).map(({ time, text }) => at(h("span", {}, text), time))),
  );
}

/**
 * One entry of a legend or of the values under the pointer.
 * @param {string} colour A class that sets `--fill`.
 * @param {string} name
 */
export const swatch = (colour, name, value = "") =>
  h("span", { class: `swatch ${colour}` }, h("span", {}, name), value && h("strong", {}, value));
