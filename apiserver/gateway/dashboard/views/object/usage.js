// The usage that the nodes have stored for an object, with markers for changes and restarts.

import { isByController, loadChanges } from "../../client/history.js";
import { ApiError, poll, request } from "../../client/http.js";
import { bytes, cores } from "../../model/format.js";
import { losses } from "../../model/logs.js";
import { axisTop, fixedRange, iso, localSecond } from "../../model/range.js";
import { scopeOf } from "../../model/scope.js";
import { CURVE_LIMIT, groupings, largest, markersOf, nameOf, runs } from "../../model/usage.js";
import { route, setParameters } from "../../shell/router.js";
import { fill, h, successive, svg } from "../../ui/dom.js";
import { card, plainTable, select } from "../../ui/parts.js";
import { plot, swatch } from "../../ui/plot.js";
import { currentRange, rangePicker } from "../../ui/range.js";
import { failure, loading, lossNotice, notice, state } from "../../ui/states.js";
import { searchLink } from "../search/link.js";

const REFRESH_MS = 10_000;
const CHANGE_LIMIT = 200;
const MARKER_LIMIT = 100;
/** Markers that the pointer's box names. */
const NEARBY_LIMIT = 4;
/** A marker's link shows the logs of this time before and after it. */
const LOGS_AROUND_MS = 300_000;

/** @typedef {{ title: string, field: string, format: (value: number) => string, base: number }} Measure */
/** @type {Measure[]} The first two are always shown. */
const MEASURES = [
  {
    title: "CPU",
    field: "cpu",
    format: (v) => (v < 1 ? `${Number((v * 1000).toPrecision(3))}m` : cores(v)),
    base: 1000,
  },
  { title: "Memory", field: "memory", format: bytes, base: 1024 },
  { title: "Received", field: "received", format: (value) => `${bytes(value)}/s`, base: 1024 },
  { title: "Sent", field: "sent", format: (value) => `${bytes(value)}/s`, base: 1024 },
  { title: "Volumes", field: "volume", format: bytes, base: 1024 },
];

/** @param {ObjectContext} context */
export function usageTab({ kind, object, signal }) {
  const [body, choices, nextLoad] = [h("div", { class: "stack" }), groupings(object.kind), successive(signal)];
  const { name, namespace } = object.metadata;
  const subject =
    kind.id === "namespaces" ? { namespace: name } : { group: kind.group, resource: kind.resource, namespace, name };
  const grouping = () => (choices.find(([id]) => id === route().parameters.get("by")) ?? choices[0])[0];
  const start = () => {
    const signal = nextLoad();
    const load = async () => {
      // Drawing again would end a drag, or take the focus from a link.
      if (body.querySelector(".area:hover, :focus")) return;
      const [since, until] = [currentRange().since, currentRange().until].map(iso);
      const wanted = { parameters: { ...subject, since }, limit: CHANGE_LIMIT, withControllers: "name" in subject };
      const [usage, history] = await Promise.all([
        request("/kubus/v1/usage", { query: { ...scopeOf(object), of: grouping(), since, until }, signal }),
        loadChanges(wanted, signal).catch(ApiError.from),
      ]);
      if (!signal.aborted) fill(body, ...content(object, usage, history));
    };
    fill(body, loading());
    poll(REFRESH_MS, signal, load, (error) => fill(body, failure(error)));
  };
  const regroup = (/** @type {string} */ by) => {
    setParameters({ by });
    start();
  };
  start();
  const hint = h("span", { class: "muted" }, "Lines are averages and shaded areas peaks. Drag to zoom.");
  const controls = h("div", { class: "actions" }, rangePicker(start), select("Grouping", choices, grouping(), regroup));
  return h("div", { class: "stack" }, h("div", { class: "heading" }, controls, hint), body);
}

/**
 * @param {KubeObject} object
 * @param {Json} usage
 * @param {import("../../client/history.js").Changes | ApiError} history
 * @returns {Child[]}
 */
function content(object, usage, history) {
  const isRefused = history instanceof ApiError;
  const all = markersOf(usage, isRefused ? [] : history.items, isByController);
  const markers = all.slice(0, MARKER_LIMIT);
  const hasData = (/** @type {Measure} */ { field }, /** @type {number} */ index) =>
    index < 2 || largest(usage.series, field).some(({ points }) => points.some((point) => point[field] > 0));
  const rows = markers.map(({ time, kind, text }) => [
    localSecond(time),
    swatch(`marker-${kind}`, text),
    searchLink(object, "Logs", fixedRange({ since: time - LOGS_AROUND_MS, until: time + LOGS_AROUND_MS })),
  ]);
  const isCut = all.length > markers.length || (!isRefused && history.hasMore);
  return [
    lossNotice(losses(usage)),
    usage.series.length > 0
      ? h("div", { class: "plots" }, ...MEASURES.filter(hasData).map((measure) => chart(measure, usage, markers)))
      : h("div", { class: "card" }, state("inbox", "No usage in this range", "Nodes take a sample every 10 seconds.")),
    isRefused && notice("neutral", `Changes are not marked: ${history.message}`),
    isCut && notice("neutral", "Only the newest changes and restarts are marked."),
    rows.length > 0 && card("Changes and restarts", null, plainTable(["Time", "What happened", ""], rows)),
  ];
}

/**
 * @param {Measure} measure
 * @param {Json} usage
 * @param {import("../../ui/plot.js").Marker[]} markers
 */
export function chart({ title, field, format, base }, { series, stepMs, sinceMs, untilMs }, markers) {
  const shown = largest(series, field);
  const peakOf = (/** @type {Record<string, number>} */ point) => point[`${field}Peak`] ?? point[field];
  const peak = Math.max(0, ...shown.flatMap(({ points }) => points.map(peakOf)));
  const element = plot({
    label: `${title} over time`,
    span: { since: sinceMs, until: untilMs },
    top: axisTop(peak || 1 / base, base),
    format,
    markers,
    shapes: ({ x, y }) =>
      shown.flatMap(({ points }, index) =>
        runs(points, stepMs).flatMap((run) => {
          const xs = run.map(({ atMs }) => x(Math.min(atMs + stepMs / 2, untilMs)));
          const path = (/** @type {number[]} */ values) => values.map((value, at) => `${xs[at]} ${y(value)}`).join("L");
          const area = `M${xs[0]} 100L${path(run.map(peakOf))}V100z`;
          return [
            svg("path", { class: `peaks series-${index}`, d: area }),
            svg("path", { class: `curve series-${index}`, d: `M${path(run.map((point) => point[field]))}h0` }),
          ];
        }),
      ),
    describe: (time) => [
      localSecond(time),
      ...shown.map((one, index) => {
        const point = one.points.find(({ atMs }) => atMs <= time && time < atMs + stepMs);
        return point && swatch(`series-${index}`, nameOf(one), format(point[field]));
      }),
      ...markers
        .filter((marker) => Math.abs(marker.time - time) < (untilMs - sinceMs) / 60)
        .slice(0, NEARBY_LIMIT)
        .map(({ kind, text }) => swatch(`marker-${kind}`, text)),
    ],
  });
  const legend = shown.map((one, index) => swatch(`series-${index}`, nameOf(one)));
  const rest = series.length > CURVE_LIMIT && `The largest ${CURVE_LIMIT} of ${series.length}`;
  const caption = h("figcaption", { class: "legend" }, ...legend, rest);
  return card(title, h("span", { class: "muted" }, `Peak ${format(peak)}`), h("figure", {}, element, caption));
}
