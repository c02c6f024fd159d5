// How stored logs and usage select the pods of an object, including pods that no longer exist.

import { podSelector, selectorText } from "./selector.js";

const WORKLOADS =
  /^(apps\/v1 (Deployment|ReplicaSet|StatefulSet|DaemonSet)|batch\/v1 (Cron)?Job|v1 ReplicationController)$/;

/** @param {KubeObject} object */
export const isWorkload = ({ apiVersion, kind }) => WORKLOADS.test(`${apiVersion} ${kind}`);

/**
 * The parameters of `/kubus/v1/logs` and `/kubus/v1/usage`, or null if the object has no pods.
 * @param {KubeObject} object
 * @returns {Record<string, string> | null}
 */
export function scopeOf(object) {
  const { name, namespace = "" } = object.metadata;
  if (isWorkload(object)) return { namespace, workload: `${object.kind}/${name}` };
  if (object.apiVersion !== "v1") return null;
  const selector = podSelector(object);
  /** @type {Record<string, Record<string, string> | null>} */
  const scopes = {
    Pod: { namespace, pod: name },
    Node: { node: name },
    Namespace: { namespace: name },
    Service: selector && { namespace, labelSelector: selectorText(selector) },
  };
  return scopes[object.kind] ?? null;
}

/**
 * The uids of what an object owns, directly or not.
 * @param {KubeObject} owner
 * @param {KubeObject[][]} generations Owners come before what they own.
 */
export function ownedBy(owner, generations) {
  const uids = new Set([owner.metadata.uid]);
  for (const { metadata } of generations.flat())
    if (metadata.ownerReferences?.some(({ uid }) => uids.has(uid))) uids.add(metadata.uid);
  uids.delete(owner.metadata.uid);
  return uids;
}
