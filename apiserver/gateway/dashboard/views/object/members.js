// A placed workload's part in each member of the federation, with a link to it in that member's own dashboard.

import { request } from "../../client/http.js";
import { objectLink } from "../../shell/router.js";
import { h, update } from "../../ui/dom.js";
import { card, plainTable } from "../../ui/parts.js";

const MEMBERS_PATH = "/apis/federation.kubus.io/v1alpha1/memberclusters";

/** @param {ObjectContext} context */
export function membersCard(context) {
  const element = h("div", { class: "stack" });
  /** @type {Promise<Json> | undefined} */
  let members;
  const draw = async () => {
    const { kind, object, signal } = context;
    const placed = object.status?.conditions?.find((/** @type {Json} */ { type }) => type === "Placed");
    element.hidden = !placed?.message;
    if (element.hidden) return;
    members ??= request(MEMBERS_PATH, { signal }).catch(() => ({ items: [] }));
    const { items } = await members;
    const row = (/** @type {string} */ part) => {
      const [, name, state] = /^([^ :]*):? (.*)$/s.exec(part) ?? ["", "", part];
      const spec = items.find((/** @type {Json} */ { metadata }) => metadata.name === name)?.spec;
      // Only Kubus members have these Services, and a dashboard. The user signs in there with their own credentials.
      if (!spec?.multiClusterServices || !spec.server.startsWith("https://")) return [name, state];
      const href = `${spec.server.replace(/\/$/, "")}/dashboard/${objectLink(kind, object.metadata)}`;
      return [h("a", { href, target: "_blank", rel: "noreferrer" }, name), state];
    };
    update(element, placed.message, () => [
      card("Clusters", null, plainTable(["Cluster", "State"], placed.message.split("; ").map(row))),
    ]);
  };
  context.onChange(draw);
  draw();
  return element;
}
