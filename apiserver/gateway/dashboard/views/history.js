// Who changed what, and undo.

import { kindById } from "../client/discovery.js";
import { isByController, loadChanges } from "../client/history.js";
import { ApiError, poll } from "../client/http.js";
import { can } from "../client/user.js";
import { count } from "../model/format.js";
import { toYaml } from "../model/yaml.js";
import { namespace, objectLink, route, withParameters } from "../shell/router.js";
import { toast } from "../ui/dialog.js";
import { h, update } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { button, checkbox, heading, requiring, select, since } from "../ui/parts.js";
import { failure, loading, state } from "../ui/states.js";
import { previewSet, previewUndo } from "./undo.js";

const REFRESH_MS = 3000;
const PAGE_SIZE = 50;
/** The most changes on one page. `kubus history` has the rest. */
const CHANGE_LIMIT = 800;
const RECENT_LIMIT = 6;
const FIELD_LIMIT = 12;
const VALUE_LIMIT = 2000;
/** @type {[string, string][]} */
const PERIODS = [
  ["", "Any time"],
  ["15m", "Last 15 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
];

/** @typedef {import("../client/history.js").HistoryQuery} HistoryQuery */
/** @typedef {import("../client/history.js").Changes} Changes */

/** @type {Record<Change["operation"], [Tone | "accent", import("../ui/icons.js").Icon]>} */
const SYMBOLS = {
  create: ["good", "plus"],
  update: ["accent", "edit"],
  delete: ["bad", "trash"],
};

/** @param {Change} change */
const kindOfChange = ({ group, resource }) => kindById(group ? `${resource}.${group}` : resource);

/** @param {Change} change */
export function fieldChanges({ diff }) {
  if (!diff?.length) return null;
  const text = (/** @type {Json} */ value) => {
    const whole = typeof value === "string" ? value : toYaml(value).trimEnd();
    return whole.length > VALUE_LIMIT ? `${whole.slice(0, VALUE_LIMIT)}…` : whole || '""';
  };
  const rows = diff.map(({ path, before, after }) =>
    h(
      "div",
      {},
      h("span", {}, path),
      before !== null && h("del", {}, text(before)),
      before !== null && after !== null && "→",
      after !== null && h("ins", {}, text(after)),
    ),
  );
  const rest =
    rows.length > FIELD_LIMIT &&
    h("details", {}, h("summary", {}, count(rows.length - FIELD_LIMIT, "more field")), ...rows.slice(FIELD_LIMIT));
  return h("div", { class: "fields" }, ...rows.slice(0, FIELD_LIMIT), rest);
}

/**
 * @param {Change} change
 * @param {Child} details
 * @param {Child} action
 */
function entry(change, details, action) {
  const [kind, [tone, symbol]] = [kindOfChange(change), SYMBOLS[change.operation]];
  const name = kind ? h("a", { class: "name", href: objectLink(kind, change, "history") }, change.name) : change.name;
  const verb = `${change.operation[0].toUpperCase()}${change.operation.slice(1)}d`;
  const where = [change.kind, change.namespace].filter(Boolean).join(" · ");
  const subject = h("div", { class: "subject" }, name, h("span", { class: "muted" }, where));
  const user = change.user.replace(/^system:(serviceaccount:)?/, "");
  const origin = h(
    "small",
    { title: `resourceVersion ${change.resourceVersion}` },
    `${verb} `,
    since(change.time, " ago"),
    user && ` by ${user}`,
  );
  return h(
    "div",
    { class: "change" },
    h("span", { class: `emblem ${tone}` }, icon(symbol)),
    h("div", {}, subject, origin, details),
    action,
  );
}

/**
 * Keeps a list of changes current.
 * @param {() => HistoryQuery} query
 * @param {AbortSignal} signal
 * @param {(history: Changes, reload: () => void) => Child[]} render
 */
function following(query, signal, render) {
  const element = h("div", { class: "changes" }, loading());
  const fail = (/** @type {ApiError} */ error) =>
    error.code !== 0 && update(element, error.message, () => [failure(error)]);
  const load = async () => {
    const history = await loadChanges(query(), signal);
    update(element, history.items, () => render(history, () => load().catch(fail)));
  };
  poll(REFRESH_MS, signal, load, fail);
  return element;
}

/** @param {AbortSignal} signal */
export function recentChanges(signal) {
  const query = {
    parameters: { namespace: namespace() },
    limit: RECENT_LIMIT,
    withControllers: false,
  };
  return following(
    () => query,
    signal,
    ({ items }) =>
      items.length
        ? items.map((change) => entry(change, null, null))
        : [state("history", "No recent changes by users")],
  );
}

/**
 * @param {Omit<HistoryQuery, "limit">} query
 * @param {AbortSignal} signal
 * @param {(change: Change, index: number, reload: () => void) => Child} action
 */
function timeline(query, signal, action) {
  let limit = PAGE_SIZE;
  const list = following(
    () => ({ ...query, limit }),
    signal,
    ({ items, retainedSince, hasMore }, reload) => {
      const showMore = () => {
        limit *= 2;
        reload();
      };
      const retention = retainedSince && `History is complete since ${new Date(retainedSince).toLocaleString()}.`;
      const rest = hasMore ? "For older changes, use kubus history." : retention;
      if (items.length === 0) return [state("history", "No changes", rest)];
      const canShowMore = hasMore && items.length === limit && limit < CHANGE_LIMIT;
      return [
        ...items.map((change, index) => entry(change, fieldChanges(change), action(change, index, reload))),
        h(
          "footer",
          { class: "muted" },
          canShowMore ? button("Show older changes", showMore, { style: "quiet" }) : rest,
        ),
      ];
    },
  );
  return h("div", { class: "card" }, list);
}

/** @param {AbortSignal} signal */
export function historyView(signal) {
  const [period, withControllers] = [route().parameters.get("since") ?? "", route().parameters.has("controllers")];
  /** @type {[string, string][]} */
  const linked = PERIODS.some(([value]) => value === period) ? [] : [[period, `Since ${period}`]];
  const filters = [
    checkbox("Include controllers", withControllers, (isOn) =>
      location.assign(withParameters({ controllers: isOn ? "1" : "" })),
    ),
    select("Period", [...PERIODS, ...linked], period, (since) => location.assign(withParameters({ since }))),
  ];
  const title = heading("History", namespace() ? `Changes in ${namespace()}` : "Changes in all namespaces", ...filters);
  const query = {
    parameters: { namespace: namespace(), since: period },
    withControllers,
  };
  return h("div", { class: "page" }, title, timeline(query, signal, setActions));
}

/** @param {unknown} error */
const showFailure = (error) => toast(ApiError.from(error).sentence, "bad");

/**
 * The buttons that take back the change's commit, and everything in its namespace from it on.
 * @param {Change} change
 * @param {number} _index
 * @param {() => void} reload
 */
function setActions(change, _index, reload) {
  if (isByController(change)) return null;
  const { namespace, resourceVersion } = change;
  /** @type {(label: string, title: string, scope: import("./undo.js").Parameters) => Child} */
  const offer = (label, title, scope) =>
    button(label, () => previewSet(title, scope, fieldChanges, reload).catch(showFailure), { style: "quiet" });
  return h(
    "span",
    { class: "actions" },
    offer("Undo commit", `Undo the commit of version ${resourceVersion}?`, { commit: resourceVersion }),
    namespace &&
      offer("Undo from here", `Undo all changes in ${namespace} from version ${resourceVersion} on?`, {
        namespace,
        since: resourceVersion,
      }),
  );
}

/**
 * The history of one object, which may have been deleted.
 * @param {Kind} kind
 * @param {{ namespace?: string, name: string }} target
 * @param {AbortSignal} signal
 */
export function objectHistory(kind, { namespace, name }, signal) {
  const query = { group: kind.group, resource: kind.resource, namespace, name };
  const [mayUpdate, mayCreate] = ["update", "create"].map((verb) => can({ ...query, verb }));
  return timeline({ parameters: query, withControllers: true }, signal, (change, index, reload) => {
    const isDeletion = change.operation === "delete";
    if (index === 0 ? change.operation === "create" : isDeletion) return null;
    const [label, to] =
      index === 0
        ? [isDeletion ? "Undo deletion" : "Undo last change", ""]
        : ["Restore this version", change.resourceVersion];
    const start = () => previewUndo(kind, query, to, reload).catch(showFailure);
    if (isDeletion && kind.id === "namespaces") {
      const scope = { namespace: name, deleted: true };
      const restore = () =>
        previewSet(`Restore ${name} with its objects?`, scope, fieldChanges, reload).catch(showFailure);
      const buttons = [button(label, restore, { icon: "undo" }), button("Restore empty", start, { style: "quiet" })];
      return h("span", { class: "actions" }, ...buttons.map((element) => requiring(element, mayCreate)));
    }
    return requiring(
      button(label, start, {
        icon: "undo",
        style: index ? "quiet" : undefined,
      }),
      isDeletion ? mayCreate : mayUpdate,
    );
  });
}
