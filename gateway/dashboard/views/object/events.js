// The events of one object.

import { kindById } from "../../client/discovery.js";
import { Live } from "../../client/live.js";
import { compare } from "../../model/format.js";
import { fill, h } from "../../ui/dom.js";
import { plainTable, since } from "../../ui/parts.js";
import { failure, loading, state } from "../../ui/states.js";
import { eventBadge, lastSeen } from "../columns.js";

const EVENT_LIMIT = 200;

/** @param {ObjectContext} context */
export function eventsTab({ kind, object, signal }) {
  const [element, events] = [h("div", { class: "card" }, loading()), kindById("events")];
  const { name, namespace, uid } = object.metadata;
  // Events about a node may have its name in place of its uid.
  const fieldSelector =
    kind.id === "nodes" ? `involvedObject.kind=Node,involvedObject.name=${name}` : `involvedObject.uid=${uid}`;
  const row = (/** @type {KubeObject} */ event) => [
    since(lastSeen(event), " ago"),
    eventBadge(event),
    event.message,
    h("span", { class: "muted" }, event.source?.component ?? event.reportingComponent),
    String(event.series?.count ?? event.count ?? 1),
  ];
  const draw = (/** @type {Live} */ { objects, error }) => {
    const rows = objects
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
    );
  };
  if (events) new Live(events, { namespace, fieldSelector }, signal, draw);
  return element;
}
