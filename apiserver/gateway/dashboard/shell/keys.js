// Keyboard shortcuts.

import { modal } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { openNamespacePicker, openPalette } from "./palette.js";
import { href } from "./router.js";
import { toggleTheme } from "./theme.js";

/** @type {Record<string, string[]>} */
const DESTINATIONS = {
  o: [],
  n: ["nodes"],
  p: ["pods"],
  d: ["deployments.apps"],
  s: ["services"],
  e: ["events"],
  h: ["history"],
  l: ["logs"],
};
const HELP = [
  ["Ctrl K", "Search pages, kinds and objects"],
  ["/", "Search this table or log"],
  ["j k", "Next and previous row; Enter opens it"],
  ["1 … 8", "Switch between an object's tabs"],
  ["n", "Select the namespace"],
  ["c", "Create from YAML"],
  ["g o", "Go to the overview"],
  ["g p", "Go to pods; also d, s, n, e, l and h"],
  ["t", "Switch the theme"],
  ["?", "Show these shortcuts"],
];

export function showShortcuts() {
  const rows = HELP.flatMap(([keys, text]) => [
    h("dt", {}, ...keys.split(" ").map((key) => (key === "…" ? key : h("kbd", {}, key)))),
    h("dd", {}, text),
  ]);
  modal(
    "Keyboard shortcuts",
    "",
    h("h2", {}, "Keyboard shortcuts"),
    h("div", { class: "body" }, h("dl", { class: "facts keys" }, ...rows)),
  );
}

/** @param {AbortSignal} signal */
export function listenForKeys(signal) {
  let previous = "";
  const pressed = (/** @type {KeyboardEvent} */ event) => {
    if (event.defaultPrevented || event.altKey || document.querySelector("dialog[open]")) return;
    const action = actionFor(event, previous);
    previous = isTyping() ? "" : event.key;
    if (!action) return;
    event.preventDefault();
    action();
  };
  addEventListener("keydown", pressed, { signal });
}

const isTyping = () => document.activeElement?.matches("textarea:not([readonly]), select, input:not([type=checkbox])");

/**
 * @param {KeyboardEvent} event
 * @param {string} previous
 * @returns {(() => unknown) | undefined}
 */
function actionFor({ key, ctrlKey, metaKey }, previous) {
  const search = document.querySelector("main .search")?.querySelector("input");
  const table = document.querySelector("main .table");
  const move = (/** @type {number} */ detail) => () => table?.dispatchEvent(new CustomEvent("move", { detail }));
  if (ctrlKey || metaKey) return key === "k" ? openPalette : undefined;
  if (search && search === document.activeElement)
    return { ArrowDown: move(1), Enter: move(1), Escape: () => search.blur() }[key];
  if (isTyping()) return undefined;
  if (previous === "g" && DESTINATIONS[key]) return () => location.assign(href(DESTINATIONS[key]));
  if (/^[1-9]$/.test(key))
    return () => document.querySelector(".tabs")?.querySelectorAll("a")[Number(key) - 1]?.click();
  if (table?.contains(document.activeElement) && (key === "ArrowDown" || key === "ArrowUp"))
    return move(key === "ArrowDown" ? 1 : -1);
  return {
    j: move(1),
    k: move(-1),
    "/": () => (search ? search.focus() : openPalette()),
    n: openNamespacePicker,
    c: () => location.assign(href(["create"])),
    t: toggleTheme,
    "?": showShortcuts,
  }[key];
}
