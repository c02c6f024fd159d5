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
  element = h("div", { class: "virtual" });
  #scroller;
  #height;
  #render;

  /**
   * @param {HTMLElement} scroller The scrolling ancestor.
   * @param {number} height Of one row, in pixels.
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
    this.element.style.height = `${items.length * this.#height}px`;
    this.#draw();
  }

  /**
   * Scrolls to an item and returns its element.
   * @param {number} index
   */
  reveal(index) {
    const [scroller, top] = [this.#scroller, index * this.#height];
    const lowest = top + this.#height + this.element.offsetTop - scroller.clientHeight;
    scroller.scrollTop = Math.min(top, Math.max(scroller.scrollTop, lowest));
    this.#draw();
    return this.#shown.get(this.items[index]);
  }

  #draw() {
    const first = Math.max(0, Math.floor(this.#scroller.scrollTop / this.#height) - OVERSCAN);
    const visible = this.items.slice(
      first,
      first + Math.ceil(this.#scroller.clientHeight / this.#height) + 2 * OVERSCAN,
    );
    const shown = new Map(visible.map((item) => [item, this.#shown.get(item) ?? this.#render(item)]));
    for (const [item, element] of this.#shown) if (!shown.has(item)) element.remove();
    let next = this.element.firstChild;
    for (const element of shown.values()) {
      if (element === next) next = element.nextSibling;
      else this.element.insertBefore(element, next);
    }
    this.element.style.paddingTop = `${first * this.#height}px`;
    this.#shown = shown;
  }
}
