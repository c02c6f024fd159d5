// Cards that keep themselves current, and their tables. They poll, since a proxy allows a page only a few watches.

import { poll } from "../client/http.js";
import { localSecond } from "../model/range.js";
import { fill, h, successive, update } from "./dom.js";
import { button, card, plainTable } from "./parts.js";
import { failure, loading, notice } from "./states.js";

const REFRESH_MS = 5000;
const FIRST_ROWS = 10;
/** Each "Show more" multiplies the rows by this. */
const ROWS_FACTOR = 5;

const writes = new EventTarget();

/** Makes every panel load again, after the user has changed something. */
export const refreshPanels = () => writes.dispatchEvent(new Event("write"));

/**
 * @template T
 * @param {object} options
 * @param {string} options.title
 * @param {Child} [options.aside]
 * @param {AbortSignal} options.signal
 * @param {(signal: AbortSignal) => Promise<T>} options.load
 * @param {(data: T) => Child[]} options.render
 * @param {number} [options.intervalMs]
 * @param {string} [options.whenForbidden]
 */
export function panel({ title, aside, signal, load, render, intervalMs = REFRESH_MS, whenForbidden }) {
  const body = h("div", { class: "panel" }, loading());
  const nextSignal = successive(signal);
  const start = () => {
    const signal = nextSignal();
    const draw = async () => {
      const data = await load(signal);
      if (!signal.aborted) update(body, data, () => render(data));
    };
    poll(intervalMs, signal, draw, (error) => update(body, error.message, () => [failure(error, whenForbidden)]));
  };
  writes.addEventListener("write", start, { signal });
  start();
  return card(title, aside, body);
}

/**
 * Returns a function that draws a table, and remembers how many rows the user asked for. On a phone, a row is a list.
 * @param {string[]} headers
 * @returns {<T>(items: T[], cells: (item: T) => Child[], whenEmpty: string) => HTMLElement}
 */
export function records(headers, firstRows = FIRST_ROWS) {
  let limit = firstRows;
  return (items, cells, whenEmpty) => {
    if (items.length === 0) return remark(whenEmpty);
    const element = h("div", { class: "records" });
    const showMore = () => {
      limit *= ROWS_FACTOR;
      draw();
    };
    const draw = () => {
      const table = plainTable(headers, items.slice(0, limit).map(cells));
      for (const cell of table.querySelectorAll("td")) cell.dataset.label = headers[cell.cellIndex];
      const rest = items.length - limit;
      fill(element, table, rest > 0 && h("footer", {}, button(`Show more (${rest})`, showMore, { style: "quiet" })));
    };
    draw();
    return element;
  };
}

/** @param {Child[]} content */
export const remark = (...content) => h("p", { class: "remark muted" }, ...content);

/**
 * A cell with a second, smaller line.
 * @param {Child} main
 * @param {Child} detail
 */
export const detailed = (main, detail) => h("div", { class: "detailed" }, main, detail && h("small", {}, detail));

/** @param {string | undefined} time */
export const moment = (time) => time && h("span", { class: "nowrap" }, localSecond(Date.parse(time)));

/** @param {string} message A finding of `kubus status`. */
export const findingNotice = (message) => notice("bad", message.charAt(0).toUpperCase() + message.slice(1));
