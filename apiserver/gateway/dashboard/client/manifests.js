// Turns the editor's text into objects.

import { splitDocuments } from "../model/yaml.js";
import { ApiError, requestExact } from "./http.js";

/** The field manager of the dashboard's writes, and strict decoding so that a misspelt field is an error. */
export const WRITE = {
  fieldManager: "kubus-dashboard",
  fieldValidation: "Strict",
};

/**
 * Parses YAML or JSON documents with the gateway's parser. A `List` stands for its items.
 * @param {string} text
 * @returns {Promise<KubeObject[]>}
 */
export async function parseManifests(text) {
  const objects = [];
  for (const body of splitDocuments(text)) {
    const object = await requestExact("/dashboard/api/manifest", {
      method: "POST",
      repeatable: true,
      type: "application/yaml",
      body,
    });
    objects.push(...(object.kind.endsWith("List") && Array.isArray(object.items) ? object.items : [object]));
  }
  if (objects.length === 0) throw new ApiError(400, "the editor contains no object");
  return objects;
}
