// A sortable, searchable table for any number of rows.

import { key } from "../client/live.js";
import { compare } from "../model/format.js";
import { fill, h } from "./dom.js";
import { icon } from "./icons.js";
import { VirtualList } from "./virtual.js";

const ROW_HEIGHT = 40;
/** Column widths are estimated from this many rows. */
const SAMPLE_SIZE = 300;
const WIDEST_CHARACTERS = 48;
const CHARACTER_PX = 7.2;
const PADDING_PX = 30;

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: Row) => string} text What search and the width go by.
 * @property {(row: Row) => Child} [render]
 * @property {(row: Row) => string | number} [order]
 * @property {number} [extra] Pixels beyond the text.
 * @property {boolean} [grows] Takes the remaining width.
 */

export class DataTable {
  /** @type {Column[]} */
  #columns = [];
  /** @type {Row[]} */
  #rows = [];
  #query = "";
  /** A column's name, with `-` in front for descending order. */
  #sort;
  #onSort;
  /** @type {WeakMap<Row, string>} */
  #searchable = new WeakMap();
  #head = h("div", { class: "row head", role: "row" });
  element = h("div", { class: "table", role: "table" });
  #list;

  /**
   * @param {AbortSignal} signal
   * @param {string} sort
   * @param {(sort: string) => void} [onSort]
   */
  constructor(signal, sort, onSort) {
    this.#sort = sort;
    this.#onSort = onSort;
    this.#list = new VirtualList(
      this.element,
      () => ROW_HEIGHT,
      (/** @type {Row} */ row) => this.#row(row),
      signal,
    );
    this.#list.element.setAttribute("role", "rowgroup");
    this.element.append(this.#head, this.#list.element);
    // Sent by the keyboard shortcuts.
    this.element.addEventListener("move", (event) => this.#move(/** @type {CustomEvent} */ (event).detail));
  }

  /** The rows that match the search. */
  get rows() {
    return this.#list.items;
  }

  /** The number of rows that match the search. */
  get size() {
    return this.#list.items.length;
  }

  /**
   * @param {Column[]} columns
   * @param {Row[]} rows
   * @param {string} query Words that must all occur in a row's cells or labels.
   */
  set(columns, rows, query) {
    const changed = columns.map(({ name }) => name).join() !== this.#columns.map(({ name }) => name).join();
    [this.#columns, this.#rows] = [columns, rows];
    if (query !== this.#query) this.element.scrollTop = 0;
    this.#query = query;
    if (changed) {
      this.#searchable = new WeakMap();
      this.#drawHead();
    }
    this.#fit();
    this.#arrange(changed);
  }

  /**
   * Moves the keyboard focus by `step` rows.
   * @param {number} step
   */
  #move(step) {
    const index = Math.max(0, Math.min(this.size - 1, this.#focused() + step));
    this.#list.reveal(index)?.querySelector("a")?.focus({ preventScroll: true });
  }

  #focused() {
    const row = this.element.contains(document.activeElement) ? document.activeElement?.closest(".row") : null;
    const focused = row?.getAttribute("data-key");
    return focused ? this.#list.items.findIndex((item) => key(item) === focused) : -1;
  }

  /** @param {boolean} redraw */
  #arrange(redraw) {
    const words = this.#query.toLowerCase().split(/\s+/).filter(Boolean);
    const column = this.#columns.find(({ name }) => name === this.#sort.replace(/^-/, ""));
    const [order, sign] = [column?.order ?? column?.text ?? key, this.#sort.startsWith("-") ? -1 : 1];
    const matching = this.#rows.filter((row) => words.every((word) => this.#textOf(row).includes(word)));
    const keyed = matching.map((row) => ({
      row,
      first: order(row),
      second: key(row),
    }));
    keyed.sort((one, other) => sign * compare(one.first, other.first) || compare(one.second, other.second));
    const focused = this.#list.items[this.#focused()];
    this.#list.set(
      keyed.map(({ row }) => row),
      redraw,
    );
    this.element.setAttribute("aria-rowcount", String(this.size + 1));
    // A row that changed has a new element.
    if (focused && this.#focused() < 0) {
      this.element
        .querySelector(`[data-key="${CSS.escape(key(focused))}"]`)
        ?.querySelector("a")
        ?.focus({ preventScroll: true });
    }
  }

  /** @param {Row} row */
  #textOf(row) {
    let text = this.#searchable.get(row);
    if (text === undefined) {
      const labels = Object.entries(row.object.metadata.labels ?? {}).map((pair) => pair.join("="));
      text = [...this.#columns.map((column) => column.text(row)), ...labels].join(" ").toLowerCase();
      this.#searchable.set(row, text);
    }
    return text;
  }

  #fit() {
    const stride = Math.ceil(this.#rows.length / SAMPLE_SIZE);
    const sample = this.#rows.filter((_, index) => index % stride === 0);
    const widths = this.#columns.map(({ name, text, extra = 0 }) => {
      const longest = Math.min(WIDEST_CHARACTERS, Math.max(0, ...sample.map((row) => text(row).length)));
      return Math.ceil(Math.max((name.length + 1) * CHARACTER_PX, longest * CHARACTER_PX + extra)) + PADDING_PX;
    });
    const tracks = widths.map(
      (width, index) => `minmax(${width}px, ${width * (this.#columns[index].grows ? 4 : 1)}fr)`,
    );
    this.element.style.setProperty("--columns", tracks.join(" "));
    this.element.style.setProperty("--width", `${widths.reduce((sum, width) => sum + width, 0)}px`);
  }

  #drawHead() {
    const cells = this.#columns.map(({ name }, index) => {
      const direction = this.#sort === name ? "ascending" : this.#sort === `-${name}` ? "descending" : null;
      const onclick = () => {
        this.#sort = this.#sort === name ? `-${name}` : name;
        this.#onSort?.(this.#sort);
        this.#drawHead();
        this.#arrange(false);
        this.#head.querySelectorAll("button")[index].focus();
      };
      const sorter = h("button", { type: "button", onclick }, name, direction && icon("down"));
      return h("div", { role: "columnheader", "aria-sort": direction }, sorter);
    });
    fill(this.#head, ...cells);
  }

  /** @param {Row} row */
  #row(row) {
    const cells = this.#columns.map(({ text, render = text }) => {
      const content = render(row);
      return h(
        "div",
        {
          role: "cell",
          title: text(row).length > WIDEST_CHARACTERS && text(row),
        },
        content,
      );
    });
    const onclick = (/** @type {MouseEvent} */ { target }) => {
      const isOnLink = target instanceof Element && target.closest("a, label");
      if (!isOnLink && !getSelection()?.toString()) element.querySelector("a")?.click();
    };
    const element = h("div", { class: "row", role: "row", "data-key": key(row), onclick }, ...cells);
    return element;
  }
}
