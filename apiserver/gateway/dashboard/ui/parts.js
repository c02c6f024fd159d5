// Small components that many views use.

import { kindOf } from "../client/discovery.js";
import { age } from "../model/format.js";
import { toneOf } from "../model/status.js";
import { objectLink } from "../shell/router.js";
import { h } from "./dom.js";
import { icon } from "./icons.js";

/**
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {{ icon?: import("./icons.js").Icon, style?: "primary" | "danger" | "quiet", iconOnly?: boolean }} options
 */
export function button(label, onclick, { icon: name, style, iconOnly } = {}) {
  const names = iconOnly ? { title: label, "aria-label": label } : {};
  const classes = ["button", style, iconOnly && "square"].filter(Boolean).join(" ");
  return h("button", { type: "button", class: classes, onclick, ...names }, name && icon(name), !iconOnly && label);
}

/**
 * Disables a button once it is known that the user lacks the permission.
 * @param {HTMLButtonElement} element
 * @param {Promise<boolean>} allowed
 */
export function requiring(element, allowed) {
  allowed.then(
    (yes) =>
      yes ||
      Object.assign(element, {
        disabled: true,
        title: "You do not have permission for this",
      }),
  );
  return element;
}

/**
 * @param {string} text
 * @param {Tone} tone
 */
export const badge = (text, tone = toneOf(text)) => h("span", { class: `badge ${tone}` }, text);

/**
 * @param {string} title
 * @param {Child} aside
 * @param {Child[]} content
 */
export const card = (title, aside, ...content) =>
  h("section", { class: "card", "aria-label": title }, h("header", {}, h("h2", {}, title), aside), ...content);

/**
 * @param {string} title
 * @param {Child} subtitle
 * @param {Child[]} actions
 */
export function heading(title, subtitle, ...actions) {
  document.title = `${title} · Kubus`;
  const text = h("div", { class: "title" }, h("h1", {}, title), subtitle && h("span", { class: "muted" }, subtitle));
  return h("header", { class: "heading" }, text, h("div", { class: "actions" }, ...actions));
}

/**
 * An age that `refreshAges` keeps current.
 * @param {string | undefined} time
 */
export function since(time, suffix = "") {
  if (!time) return h("span", { class: "muted" }, "–");
  return h(
    "time",
    {
      datetime: time,
      title: new Date(time).toLocaleString(),
      "data-suffix": suffix,
    },
    age(time) + suffix,
  );
}

export function refreshAges() {
  for (const element of document.querySelectorAll("time")) {
    const text = age(element.dateTime) + element.dataset.suffix;
    if (element.textContent !== text) element.textContent = text;
  }
}

/**
 * A link to an object, or only text if the cluster does not serve its kind.
 * @param {Reference} reference
 */
export function link(reference, text = `${reference.kind}/${reference.name}`) {
  const kind = kindOf(reference);
  return kind ? h("a", { href: objectLink(kind, reference) }, text) : h("span", {}, text);
}

/**
 * A definition list without its empty values.
 * @param {[string, Child][]} pairs
 */
export function facts(pairs) {
  const filled = pairs.filter(([, value]) => value);
  return h("dl", { class: "facts" }, ...filled.flatMap(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

/**
 * A table with few rows. `DataTable` is for many.
 * @param {string[]} headers
 * @param {Child[][]} rows
 */
export function plainTable(headers, rows) {
  const head = h("thead", {}, h("tr", {}, ...headers.map((text) => h("th", { scope: "col" }, text))));
  const body = h("tbody", {}, ...rows.map((cells) => h("tr", {}, ...cells.map((cell) => h("td", {}, cell)))));
  return h("div", { class: "plain" }, h("table", {}, head, body));
}

/**
 * A search box, which `/` focuses.
 * @param {string} label
 * @param {string} value
 * @param {(text: string) => void} onInput
 */
export function searchBox(label, value, onInput) {
  const input = h("input", {
    type: "search",
    placeholder: label,
    "aria-label": label,
    value,
    spellcheck: "false",
  });
  input.addEventListener("input", () => onInput(input.value));
  return h("label", { class: "search" }, icon("search"), input, h("kbd", {}, "/"));
}

/**
 * @param {string} label
 * @param {boolean} checked
 * @param {(checked: boolean) => void} onChange
 */
export function checkbox(label, checked, onChange) {
  const input = h("input", { type: "checkbox", checked });
  input.addEventListener("change", () => onChange(input.checked));
  return h("label", { class: "check" }, input, label);
}

/**
 * @param {string} label
 * @param {[value: string, text: string][]} options
 * @param {string} chosen
 * @param {(value: string) => void} onChange
 */
export function select(label, options, chosen, onChange = () => {}) {
  const items = options.map(([value, text]) => h("option", { value, selected: value === chosen }, text));
  const element = h("select", { "aria-label": label }, ...items);
  element.addEventListener("change", () => onChange(element.value));
  return element;
}

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export const field = (label, control) => h("label", { class: "field" }, label, control);

/**
 * A command with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    copier.replaceChildren(icon("check"));
  };
  const copier = button("Copy", copy, {
    icon: "copy",
    style: "quiet",
    iconOnly: true,
  });
  return h("div", { class: "command" }, h("code", {}, text), copier);
}
