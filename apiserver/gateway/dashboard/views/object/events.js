// The events of one object, and the warnings of a workload's pods.

import { kindById, pathOf } from "../../client/discovery.js";
import { poll, request } from "../../client/http.js";
import { Live } from "../../client/live.js";
import { compare } from "../../model/format.js";
import { isWorkload, ownedBy } from "../../model/scope.js";
import { podsOf } from "../../model/selector.js";
import { fill, h } from "../../ui/dom.js";
import { link, plainTable, since } from "../../ui/parts.js";
import { failure, loading, state } from "../../ui/states.js";
import { eventBadge, lastSeen } from "../columns.js";

const EVENT_LIMIT = 200;
/** The warnings, and the objects of each kind, that are searched. */
const LIST_LIMIT = 1000;
const REFRESH_MS = 5000;
const METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";

/**
 * The warnings about what a workload owns, directly or not.
 * @param {ObjectContext} context
 */
async function ownedWarnings({ object, signal }) {
  const selection = podsOf(object);
  /** @type {(id: string, query: Record<string, string | undefined>, accept?: string) => Promise<KubeObject[]>} */
  const list = async (id, query, accept) => {
    const [kind, options] = [kindById(id), { query: { ...query, limit: LIST_LIMIT }, accept, signal }];
    return (kind && (await request(pathOf(kind, object.metadata.namespace), options)).items) ?? [];
  };
  const warnings = await list("events", { fieldSelector: "type=Warning" });
  const between = { Deployment: ["replicasets.apps"], CronJob: ["jobs.batch"] }[object.kind] ?? [];
  const ids = warnings.length > 0 ? [...between, "pods"] : [];
  const lists = await Promise.all(ids.map((id) => list(id, { labelSelector: selection?.labelSelector }, METADATA)));
  const owned = ownedBy(object, lists);
  return warnings.filter(({ involvedObject }) => owned.has(involvedObject.uid));
}

/** @param {ObjectContext} context */
export function eventsTab(context) {
  const { kind, object, signal } = context;
  /** @type {KubeObject[]} */
  let warnings = [];
  let problem = "";
  const [element, events] = [h("div", { class: "card" }, loading()), kindById("events")];
  const { name, namespace, uid } = object.metadata;
  // Events about a node may have its name in place of its uid.
  const fieldSelector =
    kind.id === "nodes" ? `involvedObject.kind=Node,involvedObject.name=${name}` : `involvedObject.uid=${uid}`;
  const row = (/** @type {KubeObject} */ event) => [
    since(lastSeen(event), " ago"),
    eventBadge(event),
    h("span", {}, warnings.includes(event) && h("div", {}, link(event.involvedObject)), event.message),
    h("span", { class: "muted" }, event.source?.component ?? event.reportingComponent),
    String(event.series?.count ?? event.count ?? 1),
  ];
  const draw = (/** @type {Live} */ { objects, error }) => {
    const rows = [...objects, ...warnings]
      .sort((one, other) => compare(lastSeen(other), lastSeen(one)))
      .slice(0, EVENT_LIMIT)
      .map(row);
    const empty = state("bell", "No recent events", "Events expire. The History tab keeps changes for longer.");
    fill(
      element,
      error
        ? failure(error)
        : rows.length
          ? plainTable(["Last seen", "Reason", "Message", "Source", "Count"], rows)
          : empty,
      !error && problem && h("footer", { class: "muted" }, `The warnings of its pods are missing: ${problem}`),
    );
  };
  const live = events && new Live(events, { namespace, fieldSelector }, signal, draw);
  /** @type {(found: KubeObject[], message: string) => void} */
  const report = (found, message) => {
    if (JSON.stringify([found, message]) === JSON.stringify([warnings, problem])) return;
    [warnings, problem] = [found, message];
    if (live?.loaded) draw(live);
  };
  const load = async () => report(await ownedWarnings(context), "");
  if (isWorkload(object)) poll(REFRESH_MS, signal, load, (error) => report(warnings, error.message));
  return element;
}
