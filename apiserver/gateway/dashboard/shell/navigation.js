// The sidebar: the usual kinds by topic, then custom resources by group.

import { kindById, kinds } from "../client/discovery.js";
import { h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { href, route } from "./router.js";

/** @typedef {import("../ui/icons.js").Icon} Icon */

/** @type {[title: string, icon: Icon, ids: string][]} */
const SECTIONS = [
  [
    "Workloads",
    "layers",
    "pods deployments.apps statefulsets.apps daemonsets.apps replicasets.apps jobs.batch cronjobs.batch",
  ],
  [
    "Network",
    "network",
    `services ingresses.networking.k8s.io gateways.gateway.networking.k8s.io httproutes.gateway.networking.k8s.io
     grpcroutes.gateway.networking.k8s.io endpointslices.discovery.k8s.io networkpolicies.networking.k8s.io`,
  ],
  [
    "Configuration",
    "sliders",
    "configmaps secrets horizontalpodautoscalers.autoscaling poddisruptionbudgets.policy resourcequotas limitranges",
  ],
  ["Storage", "disk", "persistentvolumeclaims persistentvolumes storageclasses.storage.k8s.io"],
  [
    "Access",
    "shield",
    `serviceaccounts roles.rbac.authorization.k8s.io rolebindings.rbac.authorization.k8s.io
     clusterroles.rbac.authorization.k8s.io clusterrolebindings.rbac.authorization.k8s.io`,
  ],
];
/** @type {[title: string, icon: Icon, id: string][]} */
export const PAGES = [
  ["Overview", "home", ""],
  ["Problems", "alert", "problems"],
  ["Nodes", "server", "nodes"],
  ["Namespaces", "folder", "namespaces"],
  ["Events", "bell", "events"],
  ["Logs", "lines", "logs"],
  ["History", "history", "history"],
  ["Hosts", "network", "hosts"],
  ["Backups", "archive", "backups"],
  ["Certificates", "lock", "certificates"],
  ["Notifications", "send", "notifications"],
];

/** For kinds whose titles do not fit. */
const SHORT_TITLES = new Map([
  ["HorizontalPodAutoscaler", "Autoscalers"],
  ["PersistentVolumeClaim", "Volume Claims"],
  ["CustomResourceDefinition", "Definitions"],
]);

const expanded = new Set(["Workloads", "Network"]);

/** @param {Kind} kind */
const isCustom = ({ group, verbs }) => group.includes(".") && !/(^|\.)k8s\.io$/.test(group) && verbs.includes("list");

/**
 * @param {Kind} kind
 * @returns {Icon}
 */
export function iconOf(kind) {
  const page = PAGES.find(([, , id]) => id === kind.id);
  const section = SECTIONS.find(([, , ids]) => ids.split(/\s+/).includes(kind.id));
  return kind.id === "pods" ? "cube" : (page?.[1] ?? section?.[1] ?? (isCustom(kind) ? "puzzle" : "grid"));
}

export function navigation() {
  const first = route().segments[0] ?? "";
  // A custom resource may have the name of a page as its plural.
  const current = PAGES.some(([, , id]) => id === first) ? first : (kindById(first)?.id ?? first);
  /** @type {(title: string, id: string, name?: Icon) => HTMLElement} */
  const item = (title, id, name) =>
    h(
      "a",
      {
        href: href(id ? [id] : []),
        title: id,
        "aria-current": id === current && "page",
      },
      name && icon(name),
      h("span", {}, title),
    );
  /** @type {(title: string, name: Icon, members: Kind[]) => HTMLElement} */
  const section = (title, name, members) => {
    const open = expanded.has(title) || members.some(({ id }) => id === current);
    const summary = h("summary", {}, icon(name), h("span", {}, title), icon("chevron"));
    const element = h(
      "details",
      { open },
      summary,
      ...members.map((kind) => item(SHORT_TITLES.get(kind.kind) ?? kind.title, kind.id)),
    );
    summary.addEventListener("click", () => (element.open ? expanded.delete(title) : expanded.add(title)));
    return element;
  };
  const served = (/** @type {string} */ ids) =>
    ids.split(/\s+/).flatMap((id) => kinds().filter((kind) => kind.id === id));
  return [
    ...PAGES.map(([title, name, id]) => item(title, id, name)),
    h("hr"),
    ...SECTIONS.map(([title, name, ids]) => section(title, name, served(ids))),
    section("Custom resources", "puzzle", [
      ...served("customresourcedefinitions.apiextensions.k8s.io"),
      ...kinds().filter(isCustom),
    ]),
    item("All kinds", "kinds", "grid"),
  ];
}
