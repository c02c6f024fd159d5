// Draws a terminal and turns keys into the bytes that xterm sends.

import { h, styled } from "../ui/dom.js";
import { Parser } from "./parser.js";
import { SCROLLBACK_LIMIT, Screen } from "./screen.js";

/** @type {Record<string, string>} */
const CURSOR_KEYS = {
  ArrowUp: "A",
  ArrowDown: "B",
  ArrowRight: "C",
  ArrowLeft: "D",
  Home: "H",
  End: "F",
};
/** @type {Record<string, string>} */
const KEYS = {
  ...{
    Enter: "\r",
    Backspace: "\x7f",
    Tab: "\t",
    Escape: "\x1b",
    F1: "\x1bOP",
    F2: "\x1bOQ",
    F3: "\x1bOR",
    F4: "\x1bOS",
  },
  ...{
    Insert: "\x1b[2~",
    Delete: "\x1b[3~",
    PageUp: "\x1b[5~",
    PageDown: "\x1b[6~",
  },
  ...Object.fromEntries([15, 17, 18, 19, 20, 21].map((code, index) => [`F${index + 5}`, `\x1b[${code}~`])),
};
const PADDING_PX = 24;

/**
 * The bytes of a key, or undefined if it is text or belongs to the browser.
 * @param {KeyboardEvent} event
 * @param {boolean} applicationKeys
 */
function encodeKey(event, applicationKeys) {
  const { key, ctrlKey, altKey, shiftKey } = event;
  if (event.metaKey || event.isComposing || event.getModifierState("AltGraph") || (shiftKey && key === "Insert"))
    return undefined;
  if (CURSOR_KEYS[key]) return `\x1b${ctrlKey ? "[1;5" : applicationKeys ? "O" : "["}${CURSOR_KEYS[key]}`;
  if (KEYS[key]) return shiftKey && key === "Tab" ? "\x1b[Z" : KEYS[key];
  if (altKey && /^[a-z.]$/.test(key)) return `\x1b${key}`;
  const isClipboard = key === "v" || (key === "c" && getSelection()?.toString());
  return ctrlKey && !isClipboard && /^[a-z[\\\] _]$/.test(key)
    ? String.fromCharCode(key.charCodeAt(0) & 0x1f)
    : undefined;
}

/**
 * @param {string} text
 * @param {import("./screen.js").Style} style
 */
export function styledSpan(text, style) {
  const [color, backgroundColor] = style.inverse
    ? [style.background ?? "var(--screen)", style.foreground ?? "var(--screen-text)"]
    : [style.foreground ?? "", style.background ?? ""];
  const classes = /** @type {const} */ (["bold", "dim", "italic", "underline"]).filter((name) => style[name]);
  return styled(h("span", { class: classes.join(" ") }, text), { color, backgroundColor });
}

/**
 * @param {import("./screen.js").Cell[]} cells
 * @param {number} cursor The cursor's column, or -1.
 */
function lineElement(cells, cursor) {
  const line = h("div");
  const used =
    cells.findLastIndex(({ text, style }, x) => text !== " " || style.background || style.inverse || x === cursor) + 1;
  for (let start = 0, end = 1; start < used; start = end++) {
    const { style } = cells[start];
    while (end < used && cells[end].style === style && start !== cursor && end !== cursor) end++;
    const text = cells
      .slice(start, end)
      .map((cell) => cell.text)
      .join("");
    const span = line.appendChild(styledSpan(text, style));
    if (start === cursor) span.className = "cursor";
  }
  return line;
}

export class Terminal {
  #screen = new Screen();
  #scrollback = h("div");
  #lines = h("div");
  #input = h("textarea", {
    "aria-label": "Terminal",
    autocapitalize: "off",
    spellcheck: "false",
  });
  #ruler = h("span", { class: "ruler", "aria-hidden": "true" }, "0".repeat(100));
  element = h("div", { class: "terminal" }, this.#ruler, this.#scrollback, this.#lines, this.#input);
  #frame = 0;
  #parser;

  /**
   * @param {AbortSignal} signal
   * @param {(text: string) => void} onInput
   * @param {() => void} onResize
   */
  constructor(signal, onInput, onResize) {
    this.#parser = new Parser(this.#screen, onInput);
    const input = this.#input;
    const type = (/** @type {string} */ text) => {
      onInput(text);
      this.element.scrollTop = this.element.scrollHeight;
    };
    const flush = () => {
      if (input.value) type(input.value.replaceAll("\n", "\r"));
      input.value = "";
    };
    input.addEventListener("keydown", (event) => {
      if (event.key === "Escape" && event.shiftKey) return input.blur();
      const bytes = encodeKey(event, this.#parser.applicationKeys);
      if (bytes === undefined) return;
      event.preventDefault();
      type(bytes);
    });
    input.addEventListener("input", (event) => /** @type {InputEvent} */ (event).isComposing || flush());
    input.addEventListener("compositionend", flush);
    input.addEventListener("paste", (event) => {
      event.preventDefault();
      // An escape in the text could end the bracket early and run what follows.
      const text = (event.clipboardData?.getData("text") ?? "").replaceAll("\x1b", "").replace(/\r?\n/g, "\r");
      type(this.#parser.bracketedPaste ? `\x1b[200~${text}\x1b[201~` : text);
    });
    this.element.addEventListener("click", () => getSelection()?.toString() || this.focus());
    const observer = new ResizeObserver(() => this.#fit() && onResize());
    observer.observe(this.element);
    signal.addEventListener("abort", () => observer.disconnect());
  }

  get columns() {
    return this.#screen.columns;
  }

  get rows() {
    return this.#screen.rows;
  }

  focus() {
    this.#input.focus({ preventScroll: true });
  }

  /** @param {string} text */
  write(text) {
    this.#parser.write(text);
    if (!this.#frame) this.#frame = requestAnimationFrame(() => this.#draw());
  }

  /** Adapts the screen to the element, and returns whether its size has changed. */
  #fit() {
    const { width, height } = this.#ruler.getBoundingClientRect();
    const columns = Math.max(20, Math.floor((this.element.clientWidth - PADDING_PX) / (width / 100)));
    const rows = Math.max(4, Math.floor((this.element.clientHeight - PADDING_PX) / height));
    if (!width || (columns === this.columns && rows === this.rows)) return false;
    this.#screen.resize(columns, rows);
    this.write("");
    return true;
  }

  #draw() {
    this.#frame = 0;
    const [screen, element] = [this.#screen, this.element];
    const wasAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < PADDING_PX;
    this.#scrollback.append(...screen.scrolled.splice(0).map((cells) => lineElement(cells, -1)));
    for (let extra = this.#scrollback.childElementCount - SCROLLBACK_LIMIT; extra > 0; extra--)
      this.#scrollback.firstChild?.remove();
    const cursor = this.#parser.showsCursor ? Math.min(screen.x, screen.columns - 1) : -1;
    this.#lines.replaceChildren(...screen.lines.map((cells, y) => lineElement(cells, y === screen.y ? cursor : -1)));
    if (wasAtEnd) element.scrollTop = element.scrollHeight;
  }
}
