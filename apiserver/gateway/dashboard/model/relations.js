// Which objects refer to which. Edges follow traffic and ownership: Gateway → route → Service → Pod → claim → volume.

import { groupOf } from "../client/discovery.js";
import { request } from "../client/http.js";
import { matches, podSelector } from "./selector.js";

const GATEWAY_API = "gateway.networking.k8s.io";
/** Nearly every pod has these, so they say nothing about one. */
const AUTOMATIC = ["ConfigMap/kube-root-ca.crt", "ServiceAccount/default"];
/** Subjects of role bindings that are no objects. */
const IDENTITIES = ["User", "Group"];

/** @typedef {Reference & { optional?: boolean }} Target */
/** @typedef {[from: Target, to: Target]} Edge */

/**
 * The fields that name other objects, by referring kind. `proto/api/src/references.rs` has the table and its notation.
 * @type {Map<string, { path: string, group: string, kind: string }[]>}
 */
let fields = new Map();

export async function loadReferences() {
  fields = new Map(Object.entries(await request("/dashboard/api/references")));
}

/** @param {Reference} reference */
export const idOf = ({ apiVersion, kind, namespace, name }) =>
  `${groupOf(apiVersion)}/${kind}/${namespace ?? ""}/${name}`;

/** @type {(object: KubeObject) => Reference} */
export const referenceTo = ({ apiVersion, kind, metadata: { namespace, name } }) => ({
  apiVersion,
  kind,
  namespace,
  name,
});

/** @type {(value: Json) => Json[]} */
const list = (value) => (Array.isArray(value) ? value : []);

/**
 * The edges that an object declares.
 * @param {KubeObject} object
 * @param {KubeObject[]} pods The candidates for its selector.
 * @returns {Edge[]}
 */
export function edgesOf(object, pods) {
  const self = referenceTo(object);
  const { namespace } = self;
  const owners = list(object.metadata.ownerReferences).map((owner) => ({
    ...owner,
    namespace,
  }));
  // Workloads reach their pods through owner references.
  const selector = ["Service", "PodDisruptionBudget", "NetworkPolicy"].includes(object.kind) && podSelector(object);
  const selected = selector
    ? pods.filter(({ metadata }) => metadata.namespace === namespace && matches(selector, metadata.labels))
    : [];
  const parents = isRoute(object)
    ? list(object.spec?.parentRefs).map((parent) =>
        targetOf(parent, { group: GATEWAY_API, kind: "Gateway", namespace }),
      )
    : [];
  return [
    ...[...owners, ...parents].map((from) => /** @type {Edge} */ ([from, self])),
    ...[...selected.map(referenceTo), ...targets(object)].map((to) => /** @type {Edge} */ ([self, to])),
  ].filter((edge) => edge.every((end) => end.name));
}

/** @param {KubeObject} object */
const isRoute = ({ apiVersion, kind }) => groupOf(apiVersion) === GATEWAY_API && kind.endsWith("Route");

/**
 * What an object reference leads to.
 * @param {Json} reference
 * @param {{ group: string, kind: string, namespace?: string }} defaults
 * @returns {Target}
 */
function targetOf(reference, defaults) {
  const group = reference.group ?? reference.apiGroup ?? defaults.group;
  const kind = reference.kind ?? defaults.kind;
  return {
    apiVersion: reference.apiVersion ?? (group ? `${group}/v1` : "v1"),
    kind,
    namespace: reference.namespace || defaults.namespace,
    name: reference.name,
    // Claims and volumes may name a class only to find each other.
    optional: reference.optional === true || kind === "StorageClass",
  };
}

/**
 * Every value at a path, with the object that holds it.
 * @param {Json} holder
 * @param {string[]} steps
 * @returns {{ holder: Json, value: Json }[]}
 */
function valuesAt(holder, [step, ...rest]) {
  const names = step === "*" ? Object.keys(holder ?? {}) : step.split("|");
  const values = names.flatMap((name) => holder?.[name] ?? []);
  return values.flatMap((value) => (rest.length > 0 ? valuesAt(value, rest) : [{ holder, value }]));
}

/**
 * What an object names in its fields.
 * @param {KubeObject} object
 * @returns {Target[]}
 */
function targets(object) {
  /** @type {Target[]} */
  const found = [];
  for (const { path, group, kind } of fields.get(object.kind) ?? []) {
    for (const { holder, value } of valuesAt(object, path.split(" "))) {
      const target = { ...targetOf(holder, { group, kind, namespace: object.metadata.namespace }), name: value };
      // A custom resource may have a built-in kind's name, and anything in this field.
      const isObject = typeof value === "string" && !IDENTITIES.includes(target.kind);
      const isAutomatic = object.kind === "Pod" && AUTOMATIC.includes(`${kind}/${value}`);
      if (isObject && !isAutomatic) found.push(target);
    }
  }
  return found;
}
