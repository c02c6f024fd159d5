// The rate, errors and latency of a route, or of the routes of a Service or a namespace.

import { isByController, loadChanges } from "../../client/history.js";
import { ApiError, poll, request } from "../../client/http.js";
import { losses } from "../../model/logs.js";
import { iso } from "../../model/range.js";
import { markersOf } from "../../model/usage.js";
import { fill, h, successive } from "../../ui/dom.js";
import { card, plainTable } from "../../ui/parts.js";
import { currentRange, rangePicker } from "../../ui/range.js";
import { failure, loading, lossNotice, notice, state } from "../../ui/states.js";
import { chart } from "./usage.js";

const REFRESH_MS = 10_000;
const CHANGE_LIMIT = 100;
/** Counts are stored at the end of each window of this length. */
const WINDOW_MS = 5000;
/** Fewer points for a namespace, so that many routes fit into one response. */
const NAMESPACE_POINTS = "24";

/** @typedef {{ requests: number, errors: number, clientErrors: number, latency: [number, number][] }} Counts */
/** @typedef {{ key: Record<string, string>, points: { atMs: number, counts: Counts }[] }} RouteSeries */

const rounded = (/** @type {number} */ value) => Number(value.toPrecision(3));
const percent = (/** @type {number} */ value) => `${rounded(value)}%`;
const duration = (/** @type {number} */ ms) => (ms < 1000 ? `${rounded(ms)} ms` : `${rounded(ms / 1000)} s`);

const MEASURES = [
  { title: "Rate", field: "rate", format: (/** @type {number} */ value) => `${rounded(value)}/s`, base: 1000 },
  { title: "Errors (5xx)", field: "errors", format: percent, base: 1000 },
  { title: "Median latency", field: "p50", format: duration, base: 1000 },
  { title: "99th percentile latency", field: "p99", format: duration, base: 1000 },
];

/**
 * The parameters of `/kubus/v1/routes`, or null if the object has no routes.
 * @param {KubeObject} object
 */
export function routesOf({ kind, metadata: { name, namespace } }) {
  if (kind === "Namespace") return { namespace: name, points: NAMESPACE_POINTS };
  if (kind === "Service") return { namespace, service: name };
  return ["Ingress", "HTTPRoute", "GRPCRoute"].includes(kind) ? { namespace, kind, name } : null;
}

/** @param {ObjectContext} context */
export function requestsTab({ object, signal }) {
  const body = h("div", { class: "stack" });
  const nextLoad = successive(signal);
  const scope = routesOf(object);
  const start = () => {
    const signal = nextLoad();
    const load = async () => {
      // Drawing again would end a drag.
      if (body.querySelector(".area:hover")) return;
      const [since, until] = [currentRange().since, currentRange().until].map(iso);
      // What breaks a route is usually a change to another object.
      const wanted = {
        parameters: { namespace: scope?.namespace, since },
        limit: CHANGE_LIMIT,
        withControllers: false,
      };
      const [routes, history] = await Promise.all([
        request("/kubus/v1/routes", { query: { ...scope, since, until }, signal }),
        loadChanges(wanted, signal).catch(ApiError.from),
      ]);
      if (!signal.aborted) fill(body, lossNotice(losses(routes)), ...content(routes, history));
    };
    fill(body, loading());
    poll(REFRESH_MS, signal, load, (error) => fill(body, failure(error)));
  };
  start();
  const hint = h("span", { class: "muted" }, "Markers are changes in the namespace. Drag to zoom.");
  const controls = h("div", { class: "actions" }, rangePicker(start));
  return h("div", { class: "stack" }, h("div", { class: "heading" }, controls, hint), body);
}

/** @param {Counts[]} all */
function summarize(all) {
  const sum = (/** @type {"requests" | "errors" | "clientErrors"} */ field) =>
    all.reduce((total, counts) => total + counts[field], 0);
  const buckets = all.flatMap(({ latency }) => latency).sort(([one], [other]) => one - other);
  const [p50, p95, p99] = [0.5, 0.95, 0.99].map((share) => {
    let left = share * buckets.reduce((total, [, count]) => total + count, 0);
    for (const [bound, count] of buckets) {
      left -= count;
      if (left <= 0) return bound;
    }
    return 0;
  });
  const requests = sum("requests");
  return {
    requests,
    errors: (sum("errors") * 100) / requests,
    refused: (sum("clientErrors") * 100) / requests,
    p50,
    p95,
    p99,
  };
}

/** @param {RouteSeries["key"]} key */
const names = ({ kind, name, service, port }) => [
  kind ? `${kind}/${name}` : "Other routes",
  service ? `${service}:${port}` : "none",
];

/**
 * @param {{ series: RouteSeries[], stepMs: number, sinceMs: number, untilMs: number }} routes
 * @param {import("../../client/history.js").Changes | ApiError} history
 * @returns {Child[]}
 */
function content(routes, history) {
  if (routes.series.length === 0) {
    const empty = state("inbox", "No requests in this range", "Only the built-in Ingress controller counts them.");
    return [h("div", { class: "card" }, empty)];
  }
  // The last step is not over, and would otherwise look like a drop in traffic.
  const storedUntil = routes.untilMs - (routes.untilMs % WINDOW_MS);
  const seconds = (/** @type {number} */ atMs) =>
    Math.max(WINDOW_MS, Math.min(routes.stepMs, storedUntil - atMs)) / 1000;
  const series = routes.series.map(({ key, points }) => ({
    key: { route: names(key).join(" → ") },
    points: points.map(({ atMs, counts }) => ({ atMs, rate: counts.requests / seconds(atMs), ...summarize([counts]) })),
  }));
  const curves = { ...routes, series };
  const isRefused = history instanceof ApiError;
  const markers = markersOf(curves, isRefused ? [] : history.items, isByController);
  const rows = routes.series.map(({ key, points }) => {
    const { requests, errors, refused, p50, p95, p99 } = summarize(points.map(({ counts }) => counts));
    return [
      ...names(key),
      requests.toLocaleString("en"),
      ...[errors, refused].map(percent),
      ...[p50, p95, p99].map(duration),
    ];
  });
  return [
    h("div", { class: "plots" }, ...MEASURES.map((measure) => chart(measure, curves, markers))),
    isRefused && notice("neutral", `Changes are not marked: ${history.message}`),
    card("Totals", null, plainTable(["Route", "Backend", "Requests", "5xx", "4xx", "p50", "p95", "p99"], rows)),
  ];
}
