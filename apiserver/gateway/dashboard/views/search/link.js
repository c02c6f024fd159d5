// Links from an object to the search of its stored logs.

import { scopeOf } from "../../model/scope.js";
import { href } from "../../shell/router.js";
import { h } from "../../ui/dom.js";

/**
 * @param {KubeObject} object
 * @param {string} text
 * @param {Record<string, string>} range The parameters of a time range.
 */
export function searchLink(object, text, range = {}) {
  const scope = scopeOf(object);
  if (!scope) return null;
  const { namespace = "", ...filters } = scope;
  return h("a", { href: href(["logs"], { ns: namespace, ...filters, ...range }) }, text);
}
