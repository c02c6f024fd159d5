// Single reads and writes of objects, by the id of their kind.

import { kindById, pathOf } from "./discovery.js";
import { ApiError, request } from "./http.js";
import { WRITE } from "./manifests.js";
import { can } from "./user.js";

const PAGE_SIZE = 500;

/** @param {string} id */
function served(id) {
  const kind = kindById(id);
  if (!kind) throw new ApiError(501, `the cluster does not serve ${id}; it does once every host is upgraded`);
  return kind;
}

/**
 * @param {string} id
 * @param {string} [namespace]
 * @param {AbortSignal} [signal]
 * @returns {Promise<KubeObject[]>}
 */
export async function listObjects(id, namespace, signal) {
  const kind = served(id);
  const objects = [];
  let token = "";
  do {
    const page = await request(pathOf(kind, namespace), { query: { limit: PAGE_SIZE, continue: token }, signal });
    for (const item of page.items ?? []) objects.push({ ...item, apiVersion: kind.apiVersion, kind: kind.kind });
    token = page.metadata?.continue;
  } while (token);
  return objects;
}

/**
 * A handler that turns one expected error into null. Any other failure must not look like an empty result.
 * @param {number} code
 */
export const nullOn = (code) => (/** @type {unknown} */ error) => {
  if (ApiError.from(error).code !== code) throw error;
  return null;
};

/**
 * Null if the object does not exist.
 * @param {string} id
 * @param {{ namespace?: string, name: string }} target
 * @param {AbortSignal} [signal]
 * @returns {Promise<KubeObject | null>}
 */
export const findObject = async (id, { namespace, name }, signal) =>
  request(pathOf(served(id), namespace, name), { signal }).catch(nullOn(404));

/**
 * @param {string} id
 * @param {Metadata} metadata
 * @param {object} spec
 * @returns {Promise<KubeObject>}
 */
export async function createObject(id, metadata, spec) {
  const kind = served(id);
  const body = { apiVersion: kind.apiVersion, kind: kind.kind, metadata, spec };
  return request(pathOf(kind, metadata.namespace), { method: "POST", body, query: WRITE });
}

/**
 * Fails if the object was replaced by another with its name.
 * @param {string} id
 * @param {KubeObject} object
 * @param {object} spec
 */
export const patchSpec = async (id, { metadata: { namespace, name, uid } }, spec) =>
  request(pathOf(served(id), namespace, name), {
    method: "PATCH",
    repeatable: true,
    type: "application/merge-patch+json",
    body: { metadata: { uid }, spec },
    query: WRITE,
  });

/**
 * @param {string} verb
 * @param {string} id
 * @param {string} [namespace]
 * @param {string} [name]
 */
export function may(verb, id, namespace, name) {
  const [resource, ...group] = id.split(".");
  return can({ verb, group: group.join("."), resource, namespace, name });
}

/** A dialog chooses the ID of its write once, so that a second attempt cannot do the work twice. */
export const newId = () => crypto.getRandomValues(new Uint32Array(1))[0].toString(16).padStart(8, "0");
