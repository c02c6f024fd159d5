// What a view shows instead of content.

import { ApiError } from "../client/http.js";
import { shownLosses } from "../model/logs.js";
import { h } from "./dom.js";
import { icon } from "./icons.js";

/**
 * @param {import("./icons.js").Icon} name
 * @param {string} title
 * @param {Child[]} details
 */
export const state = (name, title, ...details) =>
  h(
    "div",
    { class: `state state-${name}`, role: "status" },
    h("span", { class: "emblem" }, icon(name)),
    h("h3", {}, title),
    ...details.map((detail) => (typeof detail === "string" && detail ? h("p", {}, detail) : detail)),
  );

export const loading = () =>
  h("div", { class: "state", role: "status", "aria-label": "Loading" }, h("span", { class: "spinner" }));

/**
 * @param {unknown} thrown
 * @param {string} [whenForbidden] The next step for a user without permission.
 */
export function failure(thrown, whenForbidden = "Ask an administrator for access.") {
  const error = ApiError.from(thrown);
  if (error.code === 403) return state("lock", "You do not have access", error.message, whenForbidden);
  if (error.code === 404) return state("search", "Not found", error.sentence);
  if (error.isTransient) return state("offline", "Cannot reach the cluster", error.sentence, "Retrying automatically.");
  return state("alert", "The request failed", error.sentence);
}

/**
 * A message within a view.
 * @param {Tone} tone
 * @param {Child[]} content
 */
export function notice(tone, ...content) {
  const symbol = icon(tone === "good" ? "check" : tone === "neutral" ? "help" : "alert");
  return h(
    "div",
    { class: `notice ${tone}`, role: tone === "bad" ? "alert" : "status" },
    symbol,
    h("div", {}, ...content),
  );
}

/** @param {unknown} error */
export const errorNotice = (error) => notice("bad", ApiError.from(error).sentence);

/**
 * Says what a result from the nodes lacks, if anything.
 * @param {string[]} losses
 */
export const lossNotice = (losses) =>
  losses.length > 0 &&
  notice(
    "busy",
    h("strong", {}, "The result is incomplete"),
    h("ul", {}, ...shownLosses(losses).map((text) => h("li", {}, text))),
  );
