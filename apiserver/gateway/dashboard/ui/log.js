// Draws log lines with their colours and severity, and the controls that both log views have.

import { pieces } from "../model/logs.js";
import { localTime } from "../model/range.js";
import { styledSpan } from "../terminal/view.js";
import { h } from "./dom.js";
import { button, checkbox } from "./parts.js";
import { VirtualList } from "./virtual.js";

const LINE_HEIGHT = 20;
const PADDING_PX = 28;
const STAMP_LENGTH = 24;
const COLOURS = 6;
/** Sources whose colour is remembered. */
const SOURCE_LIMIT = 1000;
const WRAP_KEY = "kubus-wrap";

/** @typedef {import("../model/logs.js").Line} Line */

/**
 * @param {Line} line
 * @param {{ query: string, times: boolean }} view
 */
export function lineElement(line, { query, times }, colour = 0) {
  const texts = pieces(line, query).map(({ text, style, isMatch }) =>
    isMatch ? h("mark", {}, text) : styledSpan(text, style),
  );
  return h(
    "div",
    { class: "line", "data-severity": line.severity || null },
    times && h("span", { class: "stamp" }, line.time ? `${localTime(Date.parse(line.time))} ` : ""),
    line.source && h("span", { class: `source-${colour}` }, `${line.source} `),
    ...texts,
  );
}

/** @template {Line} L */
export class LogPane {
  /** Whether it stays at the newest line. Scrolling up ends that. */
  isAtEnd = true;
  #ruler = h("span", { class: "ruler", "aria-hidden": "true" }, "0".repeat(100));
  #scroller = h("div", { class: "log", tabindex: 0, role: "log", "aria-label": "Log" });
  /** Shown in place of the lines. */
  overlay = h("div", { class: "overlay" });
  element = h("div", { class: "screen" }, this.#ruler, this.#scroller, this.overlay);
  #view;
  #list;
  #wraps = localStorage.getItem(WRAP_KEY) !== null;
  #columns = Number.POSITIVE_INFINITY;
  /** @type {Map<string, number>} */
  #colours = new Map();

  /**
   * @param {{ query: string, times: boolean }} view Read again by each redraw.
   * @param {AbortSignal} signal
   * @param {{ onScroll?: () => void, onOpen?: (line: L) => void }} listeners
   */
  constructor(view, signal, { onScroll, onOpen }) {
    this.#view = view;
    const scroller = this.#scroller;
    const render = (/** @type {L} */ line) => {
      const element = lineElement(line, view, this.#colour(line.source));
      if (!onOpen) return element;
      element.tabIndex = 0;
      element.addEventListener("click", () => getSelection()?.toString() || onOpen(line));
      element.addEventListener("keydown", (event) => {
        if (event.key !== "Enter") return;
        // The key must not also press what the dialog focuses.
        event.preventDefault();
        onOpen(line);
      });
      return element;
    };
    this.#list = new VirtualList(scroller, (/** @type {L} */ line) => this.#height(line), render, signal);
    scroller.append(this.#list.element);
    let lastTop = 0;
    scroller.addEventListener("scroll", () => {
      const isAtEnd = scroller.scrollHeight - scroller.scrollTop - scroller.clientHeight < 2 * LINE_HEIGHT;
      if (isAtEnd ? scroller.scrollTop > lastTop : scroller.scrollTop < lastTop) this.isAtEnd = isAtEnd;
      lastTop = scroller.scrollTop;
      onScroll?.();
    });
    const observer = new ResizeObserver(() => this.set(this.lines));
    observer.observe(this.element);
    signal.addEventListener("abort", () => observer.disconnect());
  }

  get lines() {
    return this.#list.items;
  }

  /** @param {L[]} lines */
  set(lines, redraw = false) {
    const [scroller, top] = [this.#scroller, this.#list.anchor()];
    scroller.classList.toggle("wrap", this.#wraps);
    const columns = Math.floor((scroller.clientWidth - PADDING_PX) / (this.#ruler.getBoundingClientRect().width / 100));
    this.#columns = this.#wraps && columns > 0 ? columns : Number.POSITIVE_INFINITY;
    this.#list.set(lines, redraw);
    if (!this.isAtEnd) return this.#list.restore(top);
    this.#list.reveal(lines.length - 1);
    // Wide characters make a wrapped line higher than its estimate.
    scroller.scrollTop = scroller.scrollHeight;
  }

  wrapBox() {
    return checkbox("Wrap", this.#wraps, (wraps) => {
      this.#wraps = wraps;
      if (wraps) localStorage.setItem(WRAP_KEY, "1");
      else localStorage.removeItem(WRAP_KEY);
      this.set(this.lines);
    });
  }

  /** @param {string} name */
  downloadButton(name) {
    const download = () => {
      const texts = this.lines.map(({ time, source, text }) => `${time} ${source && `${source} `}${text}\n`);
      const href = URL.createObjectURL(new Blob(texts));
      h("a", { href, download: name }).click();
      URL.revokeObjectURL(href);
    };
    return button("Download", download, { icon: "download", iconOnly: true });
  }

  /** @param {L} line */
  #height({ text, source }) {
    const length = text.length + (source ? source.length + 1 : 0) + (this.#view.times ? STAMP_LENGTH : 0);
    return Math.max(1, Math.ceil(length / this.#columns)) * LINE_HEIGHT;
  }

  /** @param {string} source */
  #colour(source) {
    if (this.#colours.size >= SOURCE_LIMIT) this.#colours.clear();
    const colour = this.#colours.get(source) ?? this.#colours.size % COLOURS;
    this.#colours.set(source, colour);
    return colour;
  }
}
