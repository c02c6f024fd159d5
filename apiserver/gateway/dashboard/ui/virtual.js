// A list that keeps only its visible rows in the document.

import { h } from "./dom.js";

/** Rows beyond each edge of the viewport. */
const OVERSCAN = 8;

/** @template T */
export class VirtualList {
  /** @type {T[]} */
  items = [];
  /** @type {Map<T, HTMLElement>} */
  #shown = new Map();
  /** The offset of each row, and of the end. */
  #tops = [0];
  element = h("div", { class: "virtual" });
  #scroller;
  #height;
  #render;

  /**
   * @param {HTMLElement} scroller The scrolling ancestor.
   * @param {(item: T) => number} height Of one row, in pixels.
   * @param {(item: T) => HTMLElement} render
   * @param {AbortSignal} signal
   */
  constructor(scroller, height, render, signal) {
    this.#scroller = scroller;
    this.#height = height;
    this.#render = render;
    scroller.addEventListener("scroll", () => this.#draw(), { passive: true });
    const observer = new ResizeObserver(() => this.#draw());
    observer.observe(scroller);
    signal.addEventListener("abort", () => observer.disconnect());
  }

  /**
   * An item that is the same object as before keeps its element, unless `redraw` is set.
   * @param {T[]} items
   */
  set(items, redraw = false) {
    this.items = items;
    if (redraw) {
      this.#shown.clear();
      this.element.replaceChildren();
    }
    this.#tops = [0];
    for (const [index, item] of items.entries()) this.#tops.push(this.#tops[index] + this.#height(item));
    this.element.style.height = `${this.#tops[items.length]}px`;
    this.#draw();
  }

  /**
   * Scrolls to an item and returns its element.
   * @param {number} index
   */
  reveal(index) {
    const [scroller, top] = [this.#scroller, this.#tops[index] ?? 0];
    const lowest = this.#tops[index + 1] + this.element.offsetTop - scroller.clientHeight;
    scroller.scrollTop = Math.min(top, Math.max(scroller.scrollTop, lowest));
    this.#draw();
    return this.#shown.get(this.items[index]);
  }

  /** The item at the upper edge, and how far it is scrolled out. */
  anchor() {
    const index = this.#indexAt(this.#scroller.scrollTop);
    return { item: this.items[index], offset: this.#scroller.scrollTop - this.#tops[index] };
  }

  /**
   * Scrolls back to a result of `anchor`, after items were added or removed above it.
   * @param {{ item: T, offset: number }} anchor
   */
  restore({ item, offset }) {
    const top = this.#tops[this.items.indexOf(item)] + offset;
    if (Number.isNaN(top) || top === this.#scroller.scrollTop) return;
    this.#scroller.scrollTop = top;
    this.#draw();
  }

  /** @param {number} offset */
  #indexAt(offset) {
    let [low, high] = [0, this.items.length];
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if (this.#tops[middle] <= offset) low = middle;
      else high = middle;
    }
    return low;
  }

  #draw() {
    const { scrollTop, clientHeight } = this.#scroller;
    const first = Math.max(0, this.#indexAt(scrollTop) - OVERSCAN);
    const visible = this.items.slice(first, this.#indexAt(scrollTop + clientHeight) + 1 + OVERSCAN);
    const shown = new Map(visible.map((item) => [item, this.#shown.get(item) ?? this.#render(item)]));
    for (const [item, element] of this.#shown) if (!shown.has(item)) element.remove();
    let next = this.element.firstChild;
    for (const element of shown.values()) {
      if (element === next) next = element.nextSibling;
      else this.element.insertBefore(element, next);
    }
    this.element.style.paddingTop = `${this.#tops[first]}px`;
    this.#shown = shown;
  }
}
