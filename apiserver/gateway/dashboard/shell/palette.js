// Pickers that filter as the user types: one for pages and objects, one for the namespace.

import { kindById, listedKinds, pathOf } from "../client/discovery.js";
import { request } from "../client/http.js";
import { modal } from "../ui/dialog.js";
import { fill, h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { iconOf, PAGES } from "./navigation.js";
import { href, namespace, objectLink, route, withParameters } from "./router.js";

const SHOWN_LIMIT = 50;
/** Names loaded per kind. A kind's own table searches all of them. */
const NAME_LIMIT = 2000;
const METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";
const SEARCHED = `deployments.apps statefulsets.apps daemonsets.apps cronjobs.batch services ingresses.networking.k8s.io
  nodes pods configmaps persistentvolumeclaims`.split(/\s+/);

/** @typedef {{ text: string, detail: string, icon: import("../ui/icons.js").Icon, href: string, aliases?: string[] }} Choice */

/**
 * @param {string} label
 * @param {Choice[]} initial
 * @param {(typed: string) => Choice[]} [fallback] Offered after the matches.
 */
function picker(label, initial, fallback) {
  const choices = [...initial];
  let [selected, shown] = [0, initial];
  const input = h("input", {
    placeholder: label,
    "aria-label": label,
    role: "combobox",
    "aria-controls": "choices",
    "aria-expanded": "true",
    spellcheck: "false",
  });
  const list = h("div", { id: "choices", role: "listbox" });
  const { dialog, signal } = modal(label, "palette", h("header", {}, icon("search"), input, h("kbd", {}, "esc")), list);
  const draw = () => {
    const typed = input.value.trim().toLowerCase();
    const rank = (/** @type {Choice} */ { text, aliases }) =>
      text.toLowerCase() === typed || aliases?.includes(typed) ? 0 : text.toLowerCase().startsWith(typed) ? 1 : 2;
    const matches = (/** @type {Choice} */ choice) =>
      rank(choice) === 0 ||
      typed
        .split(/\s+/)
        .every((word) => `${choice.text} ${choice.detail} ${choice.aliases?.[0] ?? ""}`.toLowerCase().includes(word));
    const matching = choices.filter(matches).sort((one, other) => rank(one) - rank(other));
    const isExact = matching.length > 0 && rank(matching[0]) === 0;
    shown = [...matching.slice(0, SHOWN_LIMIT), ...(typed && !isExact ? (fallback?.(typed) ?? []) : [])];
    const options = shown.map((choice, index) =>
      h(
        "a",
        {
          id: `choice-${index}`,
          role: "option",
          href: choice.href,
          tabindex: -1,
          "aria-selected": String(index === selected),
          onclick: () => dialog.close(),
        },
        icon(choice.icon),
        h("span", {}, choice.text),
        h("small", {}, choice.detail),
      ),
    );
    fill(list, ...options, shown.length === 0 && h("p", { class: "muted" }, "No matches"));
    input.setAttribute("aria-activedescendant", `choice-${selected}`);
    options[selected]?.scrollIntoView({ block: "nearest" });
  };
  input.addEventListener("input", () => {
    selected = 0;
    draw();
  });
  input.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || shown.length === 0) return;
    event.preventDefault();
    if (step === 0) return list.querySelectorAll("a")[selected].click();
    selected = (selected + step + shown.length) % shown.length;
    draw();
  });
  draw();
  /**
   * Adds the objects of a kind, if the user may list them.
   * @type {(id: string, choose: (kind: Kind, metadata: Metadata) => Choice) => Promise<void>}
   */
  const load = async (id, choose) => {
    const kind = kindById(id);
    if (!kind) return;
    const options = { accept: METADATA, query: { limit: NAME_LIMIT }, signal };
    const { items } = await request(pathOf(kind, namespace()), options).catch(() => ({ items: [] }));
    choices.push(...items.map((/** @type {KubeObject} */ { metadata }) => choose(kind, metadata)));
    draw();
  };
  return { input, load };
}

export function openPalette() {
  const pages = PAGES.filter(([, , id]) => kindById(id)?.id !== id);
  const { input, load } = picker("Search pages, kinds and objects", [
    ...pages.map(([text, icon, id]) => ({
      text,
      icon,
      detail: "Page",
      href: href(id ? [id] : []),
    })),
    {
      text: "Create from YAML",
      icon: "plus",
      detail: "Page",
      href: href(["create"]),
    },
    ...listedKinds().map((kind) => ({
      text: kind.title,
      icon: iconOf(kind),
      detail: kind.apiVersion,
      href: href([kind.id]),
      aliases: [kind.resource, ...kind.shortNames],
    })),
  ]);
  /** @type {(kind: Kind, metadata: Metadata) => Choice} */
  const choose = (kind, metadata) => {
    const detail = [kind.kind, metadata.namespace].filter(Boolean).join(" · ");
    return {
      text: metadata.name,
      detail,
      icon: iconOf(kind),
      href: objectLink(kind, metadata),
    };
  };
  input.addEventListener("input", () => Promise.all(SEARCHED.map((id) => load(id, choose))), { once: true });
}

export function openNamespacePicker() {
  const { segments } = route();
  // An object stays in its namespace, so its page gives way to its kind's table.
  const target = (/** @type {string} */ ns) =>
    segments.length > 1 && segments[0] !== "problems" ? href([segments[0]], { ns }) : withParameters({ ns });
  /** @type {(name: string, detail: string) => Choice} */
  const choice = (name, detail) => ({
    text: name || "All namespaces",
    detail,
    icon: name ? "folder" : "grid",
    href: target(name),
  });
  // A user who may not list namespaces can still type one.
  const { load } = picker("Select or type a namespace", [choice("", "")], (typed) => [choice(typed, "Use this name")]);
  load("namespaces", (_, { name }) => choice(name, name === namespace() ? "Selected" : ""));
}
