// A YAML editor: a transparent textarea above a highlighted copy of its text. Also shows diffs.

import { diffLines } from "../model/diff.js";
import { count } from "../model/format.js";
import { fill, h } from "./dom.js";

/** A longer text is not highlighted, so that typing stays fast. */
const HIGHLIGHT_LIMIT_LINES = 3000;
/** Unchanged lines around each change of a diff. */
const CONTEXT_LINES = 3;
const LINE = /^(\s*(?:- +)*)(?:("(?:[^"\\]|\\.)*"|[^\s#"'][^\s]*?)(:)(?=\s|$))?(.*)$/s;

/**
 * @param {string} line
 * @returns {Child[]}
 */
function highlight(line) {
  const [, indent, key, colon, value = line] = LINE.exec(line) ?? [];
  const text = value.trim();
  const isLiteral = /^(-?[\d.]+|true|false|null|\{\}|\[\]|[|>][+-]?|---)$/.test(text);
  const style = text.startsWith("#") ? "comment" : isLiteral ? "literal" : "text";
  return [indent, key && h("span", { class: "key" }, key), colon, h("span", { class: style }, value), "\n"];
}

export class Editor {
  #input = h("textarea", {
    spellcheck: "false",
    autocapitalize: "off",
    wrap: "off",
    "aria-label": "YAML",
  });
  #copy = h("pre", { "aria-hidden": "true" });
  #numbers = h("pre", { class: "numbers", "aria-hidden": "true" });
  #tabLeaves = false;
  element = h("div", { class: "editor" }, this.#numbers, h("div", { class: "sheet" }, this.#copy, this.#input));

  /** @param {() => void} [onInput] */
  constructor(onInput) {
    this.#input.addEventListener("input", () => {
      this.#draw();
      onInput?.();
    });
    this.#input.addEventListener("keydown", (event) => this.#key(event));
  }

  get value() {
    return this.#input.value;
  }

  set value(text) {
    if (text === this.#input.value && text) return;
    this.#input.value = text;
    this.#draw();
  }

  /** @param {boolean} readOnly */
  set readOnly(readOnly) {
    this.#input.readOnly = readOnly;
  }

  focus() {
    this.#input.setSelectionRange(0, 0);
    this.#input.focus();
  }

  #draw() {
    const lines = this.value.split("\n");
    fill(this.#copy, ...(lines.length > HIGHLIGHT_LIMIT_LINES ? [`${this.value}\n`] : lines.flatMap(highlight)));
    this.#numbers.textContent = lines.map((_, index) => index + 1).join("\n");
    // The textarea scrolls to its caret before the copy has made room.
    this.#input.scrollTo(0, 0);
  }

  /** @param {KeyboardEvent} event */
  #key(event) {
    // Escape and then Tab moves on, so that the editor is no keyboard trap.
    const indents = event.key === "Tab" && !event.shiftKey && !this.#tabLeaves;
    this.#tabLeaves = event.key === "Escape";
    if (this.#input.readOnly || event.ctrlKey || event.metaKey || event.isComposing) return;
    if (!indents && event.key !== "Enter") return;
    event.preventDefault();
    const before = this.value.slice(0, this.#input.selectionStart);
    const indent = /^ */.exec(before.slice(before.lastIndexOf("\n") + 1))?.[0];
    // Unlike setRangeText, this keeps the undo history.
    document.execCommand("insertText", false, indents ? "  " : `\n${indent}`);
  }
}

/**
 * @param {string} before
 * @param {string} after
 */
export function diffView(before, after) {
  const lines = diffLines(before, after);
  const isNearChange = (/** @type {number} */ index) =>
    lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some(({ sign }) => sign !== " ");
  const element = h("div", {
    class: "diff",
    tabindex: 0,
    "aria-label": "Changes",
  });
  let skipped = 0;
  const gap = () => {
    if (skipped) element.append(h("div", { class: "gap" }, count(skipped, "unchanged line")));
    skipped = 0;
  };
  for (const [index, { sign, text }] of lines.entries()) {
    if (isNearChange(index)) {
      gap();
      element.append(h(sign === "+" ? "ins" : sign === "-" ? "del" : "div", {}, `${sign} ${text}`));
    } else skipped++;
  }
  gap();
  return element;
}
