// The facts and tables that an object's summary shows for its kind.

import { kindById } from "../../client/discovery.js";
import { sizeOf } from "../../model/claims.js";
import { containersOf, environmentOf, mountsOf, podSpecOf } from "../../model/containers.js";
import { bytes, quantity } from "../../model/format.js";
import { appLinks } from "../../model/links.js";
import { podSelector, selectorText } from "../../model/selector.js";
import { conditionsOf } from "../../model/status.js";
import { href } from "../../shell/router.js";
import { fill, h } from "../../ui/dom.js";
import { badge, button, card, facts, link, plainTable, since } from "../../ui/parts.js";

/** @type {(value: Json) => Json[]} */
const list = (value) => (Array.isArray(value) ? value : []);
/** @type {(value: Json, text?: (item: Json) => string) => string} */
const joined = (value, text = String) => list(value).map(text).join(", ");
/** @type {(kind: string, name: string | undefined, namespace?: string) => Child} */
const named = (kind, name, namespace) => name && link({ apiVersion: "", kind, name, namespace }, name);
/** @type {(status: Json) => string} */
const addresses = (status) => joined(status.loadBalancer?.ingress, ({ ip, hostname }) => ip ?? hostname);

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 * @returns {[string, Child][]}
 */
function kindFacts(kind, object) {
  const { spec = {}, status = {}, metadata } = object;
  switch (kind.id) {
    case "pods":
      return [
        ["Node", named("Node", spec.nodeName)],
        ["IP", joined(status.podIPs, ({ ip }) => ip) || status.podIP],
        ["Service account", named("ServiceAccount", spec.serviceAccountName, metadata.namespace)],
        ["QoS class", status.qosClass],
        ["Restart policy", spec.restartPolicy],
      ];
    case "nodes":
      return [
        ["Addresses", joined(status.addresses, ({ address }) => address)],
        [
          "Allocatable",
          status.allocatable &&
            `${status.allocatable.cpu} CPU, ${bytes(quantity(status.allocatable.memory))}, ${status.allocatable.pods} pods`,
        ],
        ["Pod CIDR", spec.podCIDR],
        ["Taints", joined(spec.taints, ({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`)],
        ["Version", status.nodeInfo?.kubeletVersion],
        ["System", [status.nodeInfo?.osImage, status.nodeInfo?.containerRuntimeVersion].filter(Boolean).join(", ")],
      ];
    case "deployments.apps":
    case "statefulsets.apps":
      return [
        [
          "Replicas",
          `${spec.replicas} desired, ${status.updatedReplicas ?? 0} up to date, ${status.availableReplicas ?? 0} available`,
        ],
        ["Strategy", (spec.strategy ?? spec.updateStrategy)?.type],
      ];
    case "services":
      return [
        ["Type", spec.type],
        ["Cluster IP", joined(spec.clusterIPs)],
        ["External", addresses(status) || spec.externalName],
        ["Open", openLinks(object)],
        [
          "Ports",
          joined(
            spec.ports,
            (port) =>
              `${port.port}/${port.protocol} → ${port.targetPort}${port.nodePort ? ` (node port ${port.nodePort})` : ""}`,
          ),
        ],
      ];
    case "ingresses.networking.k8s.io":
      return [
        ["Class", spec.ingressClassName],
        ["Address", addresses(status)],
        ["Open", openLinks(object)],
      ];
    case "persistentvolumeclaims":
      return [
        ["Volume", named("PersistentVolume", spec.volumeName)],
        ["Storage class", named("StorageClass", spec.storageClassName)],
        ["Size", sizeOf(object)],
        [
          "Expanding to",
          quantity(spec.resources?.requests?.storage) > quantity(sizeOf(object)) && spec.resources.requests.storage,
        ],
        ["Access modes", joined(spec.accessModes)],
      ];
    case "namespaces":
      return [["Contents", h("a", { href: href([], { ns: metadata.name }) }, "Open its overview")]];
    case "customresourcedefinitions.apiextensions.k8s.io":
      return [
        ["Objects", h("a", { href: href([metadata.name]) }, kindById(metadata.name)?.title ?? spec.names.plural)],
        ["Scope", spec.scope],
      ];
    default: {
      // The scalar fields say the most about a kind that the dashboard does not know.
      const { apiVersion, kind: _, ...top } = object;
      const scalars = [top, spec, status]
        .flatMap((part) => Object.entries(part ?? {}))
        .filter(([, value]) => typeof value !== "object");
      const words = (/** @type {string} */ key) =>
        key
          .replace(/[A-Z](?=[a-z])/g, (letter) => ` ${letter.toLowerCase()}`)
          .replace(/^./, (letter) => letter.toUpperCase());
      return scalars.map(([key, value]) => [words(key), String(value)]);
    }
  }
}

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 */
export function detailsCard(kind, object) {
  const { namespace, creationTimestamp, ownerReferences, finalizers } = object.metadata;
  const [owners, selector] = [list(ownerReferences).map((owner) => link({ ...owner, namespace })), podSelector(object)];
  return card(
    "Details",
    null,
    facts([
      ["Created", since(creationTimestamp, " ago")],
      ["Owner", owners.length > 0 && h("div", { class: "chips" }, ...owners)],
      ...kindFacts(kind, object),
      ["Selector", selector && (selectorText(selector) || "All pods")],
      ["Finalizers", joined(finalizers)],
    ]),
  );
}

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 */
export function labelsCard(kind, { metadata: { labels = {}, annotations = {} } }) {
  const chips = Object.entries(labels).map((pair) =>
    h("a", { class: "chip", href: href([kind.id], { labels: pair.join("=") }) }, pair.join("=")),
  );
  // This one repeats the whole object, including a Secret's values.
  const notes = Object.entries(annotations).filter(
    ([key]) => key !== "kubectl.kubernetes.io/last-applied-configuration",
  );
  const note = (/** @type {string[]} */ [key, value]) => h("div", {}, h("span", { class: "muted" }, `${key}: `), value);
  const none = () => h("span", { class: "muted" }, "None");
  return card(
    "Metadata",
    null,
    facts([
      ["Labels", chips.length ? h("div", { class: "chips" }, ...chips) : none()],
      ["Annotations", notes.length ? h("div", { class: "annotations" }, ...notes.map(note)) : none()],
    ]),
  );
}

/**
 * @param {string} title
 * @param {string[]} headers
 * @param {Child[][]} rows
 */
const tableCard = (title, headers, rows) => rows.length > 0 && card(title, null, plainTable(headers, rows));

/** @param {KubeObject} object */
function containersCard(object) {
  const [{ kind, status }, pod] = [object, podSpecOf(object)];
  const states = [...list(status?.initContainerStatuses), ...list(status?.containerStatuses)];
  const amounts = (/** @type {Json} */ of) =>
    Object.entries(of ?? {})
      .map((pair) => pair.join(" "))
      .join(", ") || "–";
  const row = (/** @type {Json} */ { name, image, ports, resources }, /** @type {boolean} */ isInit) => {
    const { state = {}, ready, restartCount = 0 } = states.find((one) => one.name === name) ?? {};
    const word = state.running
      ? badge(ready ? "Running" : "Not ready", ready ? "good" : "busy")
      : badge((state.waiting ?? state.terminated)?.reason ?? "Pending");
    const own = kind === "Pod" ? [word, String(restartCount)] : [];
    const title = h("span", { class: "name" }, name, isInit && h("span", { class: "muted" }, " (init)"));
    return [
      title,
      h("code", {}, image),
      ...own,
      joined(ports, (port) => port.containerPort) || "–",
      amounts(resources?.requests),
      amounts(resources?.limits),
    ];
  };
  const rows = [
    ...list(pod?.initContainers).map((one) => row(one, true)),
    ...list(pod?.containers).map((one) => row(one, false)),
  ];
  return tableCard(
    "Containers",
    ["Name", "Image", ...(kind === "Pod" ? ["State", "Restarts"] : []), "Ports", "Requests", "Limits"],
    rows,
  );
}

/** @param {KubeObject} object */
function settingsCards(object) {
  const pod = podSpecOf(object);
  const rows = (/** @type {typeof mountsOf} */ read) =>
    containersOf(pod).flatMap((container) =>
      read(container, pod).map(([key, { kind, name, text }]) => [
        container.name,
        h("code", {}, key),
        kind && name
          ? h(
              "span",
              {},
              link({ apiVersion: "v1", kind, name, namespace: object.metadata.namespace }),
              text && `, ${text}`,
            )
          : h("pre", {}, text),
      ]),
    );
  return [
    tableCard("Environment", ["Container", "Variable", "Value"], rows(environmentOf)),
    tableCard("Mounts", ["Container", "Path", "Source"], rows(mountsOf)),
  ];
}

/** @param {KubeObject} object */
function openLinks(object) {
  const links = appLinks(object).map((url) =>
    h("li", {}, h("a", { href: url, target: "_blank", rel: "noreferrer" }, url)),
  );
  return links.length > 0 && h("ul", {}, ...links);
}

/**
 * The keys of a ConfigMap or Secret. A Secret's values appear only on request.
 * @param {KubeObject} object
 */
function dataCard({ kind, data = {}, binaryData = {} }) {
  const secret = (/** @type {string} */ encoded) => {
    const decoded = () => new TextDecoder().decode(Uint8Array.from(atob(encoded), (sign) => sign.charCodeAt(0)));
    const holder = h("div");
    return fill(
      holder,
      button("Reveal", () => fill(holder, h("pre", {}, decoded())), {
        icon: "lock",
      }),
    );
  };
  const rows = Object.entries(data).map(([key, value]) => [
    h("code", {}, key),
    kind === "Secret" ? secret(value) : h("pre", {}, value),
  ]);
  return tableCard(
    "Data",
    ["Key", "Value"],
    [...rows, ...Object.keys(binaryData).map((key) => [h("code", {}, key), "Binary"])],
  );
}

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 * @returns {Child[]}
 */
export function tableCards(kind, object) {
  const { namespace } = object.metadata;
  const isRbac = kind.group === "rbac.authorization.k8s.io";
  const paths = list(kind.id === "ingresses.networking.k8s.io" && object.spec?.rules).flatMap(({ host, http }) =>
    list(http?.paths).map(({ path, backend: { service } }) => [
      host ?? "*",
      path,
      named("Service", service?.name, namespace),
      String(service?.port.number ?? service?.port.name ?? ""),
    ]),
  );
  const rules = list(isRbac && object.rules).map((rule) => [
    joined(rule.apiGroups, (group) => group || "core"),
    joined(rule.resources ?? rule.nonResourceURLs),
    joined(rule.resourceNames),
    joined(rule.verbs),
  ]);
  const subjects = list(isRbac && object.subjects).map((subject) => [
    subject.kind,
    subject.name,
    subject.namespace,
    link({ ...object.roleRef, apiVersion: object.apiVersion, namespace }),
  ]);
  return [
    ...(["", "apps", "batch"].includes(kind.group) ? [containersCard(object), ...settingsCards(object)] : []),
    ["configmaps", "secrets"].includes(kind.id) && dataCard(object),
    tableCard("Rules", ["Host", "Path", "Service", "Port"], paths),
    tableCard("Rules", ["API groups", "Resources", "Names", "Verbs"], rules),
    tableCard("Subjects", ["Kind", "Name", "Namespace", "Role"], subjects),
  ];
}

/** @param {KubeObject} object */
export function conditionsCard(object) {
  const row = (/** @type {Json} */ { type, status, reason, message, lastTransitionTime }) => {
    const isAlarm = /Pressure|Unavailable|Fail|Degraded|Stalled|Error|Disruption|Suspended|Conflict/.test(type);
    const tone = status === "Unknown" ? "neutral" : (status === "True") === isAlarm ? "busy" : "good";
    return [
      h("span", { class: "name" }, type),
      badge(String(status), tone),
      reason,
      message,
      since(lastTransitionTime, " ago"),
    ];
  };
  return tableCard("Conditions", ["Type", "Status", "Reason", "Message", "Changed"], conditionsOf(object).map(row));
}
