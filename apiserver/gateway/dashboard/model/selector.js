// The pods that an object selects.

import { groupOf } from "../client/discovery.js";

/** @typedef {{ key: string, operator: string, values?: string[] }} Requirement */

/**
 * The requirements of an object's pod selector, or null if it has none. An empty list selects every pod.
 * @param {KubeObject} object
 * @returns {Requirement[] | null}
 */
export function podSelector({ apiVersion, kind, spec }) {
  if (!["", "apps", "batch", "policy", "networking.k8s.io"].includes(groupOf(apiVersion))) return null;
  const isMap = kind === "Service" || kind === "ReplicationController";
  const selector = kind === "NetworkPolicy" ? spec?.podSelector : spec?.selector;
  if (!selector || kind === "PersistentVolumeClaim" || (isMap && Object.keys(selector).length === 0)) return null;
  const labels = Object.entries((isMap ? selector : selector.matchLabels) ?? {});
  const equalities = labels.map(([key, value]) => ({
    key,
    operator: "In",
    values: [String(value)],
  }));
  return [...equalities, ...(isMap ? [] : (selector.matchExpressions ?? []))];
}

/**
 * The `labelSelector` parameter.
 * @param {Requirement[]} requirements
 */
export function selectorText(requirements) {
  const text = (/** @type {Requirement} */ { key, operator, values = [] }) => {
    if (operator.endsWith("Exist") || operator === "Exists") return operator === "Exists" ? key : `!${key}`;
    if (values.length === 1) return `${key}${operator === "In" ? "=" : "!="}${values[0]}`;
    return `${key} ${operator.toLowerCase()} (${values.join(",")})`;
  };
  return requirements.map(text).join(",");
}

/**
 * @param {Requirement[]} requirements
 * @param {Record<string, string>} labels
 */
export function matches(requirements, labels = {}) {
  return requirements.every(({ key, operator, values }) => {
    const holds = Object.hasOwn(labels, key) && (!values?.length || values.includes(labels[key]));
    return holds === (operator === "In" || operator === "Exists");
  });
}

/**
 * How to list the pods that belong to an object, or null if none can.
 * @param {KubeObject} object
 * @returns {import("../client/live.js").Selection | null}
 */
export function podsOf(object) {
  const { name, namespace } = object.metadata;
  if (object.apiVersion === "v1" && object.kind === "Node") return { fieldSelector: `spec.nodeName=${name}` };
  if (object.apiVersion === "v1" && object.kind === "Pod") return { namespace, fieldSelector: `metadata.name=${name}` };
  const selector = podSelector(object);
  return selector && { namespace, labelSelector: selectorText(selector) };
}

/**
 * Every container of a pod, the default one first.
 * @param {KubeObject} pod
 * @returns {string[]}
 */
export function containerNames({ metadata, spec }) {
  const all = [...spec.containers, ...(spec.initContainers ?? []), ...(spec.ephemeralContainers ?? [])];
  const preferred = metadata.annotations?.["kubectl.kubernetes.io/default-container"];
  return all.map(({ name }) => name).sort((one, other) => Number(other === preferred) - Number(one === preferred));
}
