// Keeps terminals running while the user looks at other tabs and pages, and lists them in the sidebar.

import { fill, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { button } from "../ui/parts.js";

export const TERMINAL_LIMIT = 8;

/**
 * @typedef {object} Kept
 * @property {string} choice The pod and container, separated by a slash.
 * @property {string} href The tab that shows it.
 * @property {HTMLElement} element
 * @property {HTMLElement} status
 * @property {AbortController} stop
 */

/** @type {Map<string, Kept>} By the uid of the object whose tab opened it. */
export const kept = new Map();
const list = h("div", { class: "terminals", role: "group", "aria-label": "Open terminals" });

function draw() {
  const entry = (/** @type {Kept} */ { choice, href, stop }) =>
    h(
      "div",
      {},
      icon("terminal"),
      h("a", { href, title: choice }, choice),
      button("Close terminal", () => stop.abort(), { icon: "close", style: "quiet", iconOnly: true }),
    );
  fill(list, ...[...kept.values()].map(entry));
}

/**
 * @param {string} uid
 * @param {Kept} terminal It stays until its `stop` is aborted.
 */
export function keep(uid, terminal) {
  kept.set(uid, terminal);
  terminal.stop.signal.addEventListener("abort", () => kept.delete(uid) && draw());
  draw();
}

/** @param {AbortSignal} signal Closes them all, so that none outlives its user's session. */
export function keptTerminals(signal) {
  signal.addEventListener("abort", () => {
    for (const { stop } of kept.values()) stop.abort();
  });
  return list;
}
