// The page of one object: its heading, its actions and the current tab.

import { ApiError } from "../../client/http.js";
import { followObject } from "../../client/live.js";
import { scopeOf } from "../../model/scope.js";
import { podsOf } from "../../model/selector.js";
import { statusOf } from "../../model/status.js";
import { href, objectLink, route } from "../../shell/router.js";
import { fill, h, successive, update } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { badge } from "../../ui/parts.js";
import { failure, loading, notice } from "../../ui/states.js";
import { objectHistory } from "../history.js";
import { actionsFor } from "./actions.js";
import { eventsTab } from "./events.js";
import { logsTab } from "./logs.js";
import { relatedTab } from "./related.js";
import { requestsTab, routesOf } from "./requests.js";
import { summaryTab } from "./summary.js";
import { terminalTab } from "./terminal.js";
import { usageTab } from "./usage.js";
import { yamlTab } from "./yaml.js";

/** @param {KubeObject} object */
const runsPods = (object) =>
  podsOf(object) !== null && !["Node", "NetworkPolicy", "PodDisruptionBudget"].includes(object.kind);

/** @type {{ id: string, title: string, render: (context: ObjectContext) => HTMLElement, applies?: (object: KubeObject) => boolean, fills?: boolean }[]} */
const TABS = [
  { id: "", title: "Summary", render: summaryTab },
  { id: "related", title: "Related", render: relatedTab, fills: true },
  { id: "events", title: "Events", render: eventsTab },
  { id: "yaml", title: "YAML", render: yamlTab, fills: true },
  {
    id: "history",
    title: "History",
    render: ({ kind, object, signal }) => objectHistory(kind, object.metadata, signal),
  },
  {
    id: "logs",
    title: "Logs",
    render: logsTab,
    applies: runsPods,
    fills: true,
  },
  {
    id: "terminal",
    title: "Terminal",
    render: terminalTab,
    applies: runsPods,
    fills: true,
  },
  {
    id: "usage",
    title: "Usage",
    render: usageTab,
    applies: (object) => object.kind !== "Service" && scopeOf(object) !== null,
  },
  { id: "requests", title: "Requests", render: requestsTab, applies: (object) => routesOf(object) !== null },
];

/**
 * @param {Kind} kind
 * @param {{ namespace?: string, name: string }} target
 * @param {AbortSignal} signal
 */
export function objectView(kind, target, signal) {
  document.title = `${target.name} · ${kind.kind} · Kubus`;
  const [status, actions] = [h("span"), h("div", { class: "actions" })];
  const [tabs, body] = [h("nav", { class: "tabs", "aria-label": "Sections" }), h("div", { class: "tab" }, loading())];
  const scope = target.namespace
    ? [icon("chevron"), h("a", { href: href([kind.id], { ns: target.namespace }) }, target.namespace)]
    : [];
  const crumbs = h(
    "nav",
    { class: "trail", "aria-label": "Breadcrumbs" },
    h("a", { href: href([kind.id]) }, kind.title),
    ...scope,
  );
  const title = h(
    "header",
    { class: "heading" },
    h("div", { class: "title" }, h("h1", {}, target.name), status),
    actions,
  );
  const page = h("div", { class: "page object" }, crumbs, title, tabs, body);

  const nextTab = successive(signal);
  /** @type {ObjectContext | null} */
  let context = null;
  let shownError = 0;
  /** @type {(() => void)[]} */
  let listeners = [];

  const open = (/** @type {KubeObject} */ object) => {
    const available = TABS.filter(({ applies }) => applies?.(object) ?? true);
    const current = available.find(({ id }) => id === route().parameters.get("tab")) ?? TABS[0];
    listeners = [];
    const onChange = (/** @type {() => void} */ added) => {
      listeners.push(added);
    };
    const opened = { kind, object, signal: nextTab(), onChange };
    fill(
      tabs,
      ...available.map(({ id, title }) =>
        h(
          "a",
          {
            href: objectLink(kind, target, id),
            "aria-current": id === current.id && "page",
          },
          title,
        ),
      ),
    );
    page.classList.toggle("full", Boolean(current.fills));
    fill(body, current.render(opened));
    return opened;
  };
  const fail = (/** @type {ApiError} */ error) => {
    if ((context && error.isTransient) || shownError === error.code + 1) return;
    [context, shownError] = [null, error.code + 1];
    const tabSignal = nextTab();
    for (const element of [status, actions]) update(element, null, () => []);
    fill(tabs);
    page.classList.remove("full");
    const gone = notice(
      "neutral",
      `This ${kind.kind} does not exist. If it was deleted, you can restore it from its history.`,
    );
    fill(body, ...(error.code === 404 ? [gone, objectHistory(kind, target, tabSignal)] : [failure(error)]));
  };
  followObject(kind, target, signal, (object) => {
    if (object instanceof ApiError) return fail(object);
    shownError = 0;
    if (context && context.object.metadata.uid === object.metadata.uid) {
      context.object = object;
      for (const listener of listeners) listener();
    } else context = open(object);
    const [current, word] = [context, statusOf(object)];
    update(status, word, () => [word && badge(word.text, word.tone)]);
    update(actions, [object.metadata.uid, object.spec?.unschedulable, object.spec?.suspend], () => actionsFor(current));
  });
  return page;
}
