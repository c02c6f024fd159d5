// The logs of a pod, or of all pods of a workload, merged by time.

import { kindById } from "../../client/discovery.js";
import { Live } from "../../client/live.js";
import { followLog } from "../../client/logs.js";
import { compare, count } from "../../model/format.js";
import { isAtLeast, SEVERITY_CHOICES } from "../../model/logs.js";
import { containerNames, podsOf } from "../../model/selector.js";
import { route, setParameters } from "../../shell/router.js";
import { h, successive, update } from "../../ui/dom.js";
import { LogPane } from "../../ui/log.js";
import { checkbox, searchBox, select } from "../../ui/parts.js";
import { failure, loading, state } from "../../ui/states.js";
import { searchLink } from "../search/link.js";

/** Older lines are dropped. */
const LINE_LIMIT = 50_000;
/** Concurrent streams. Plain HTTP means `kubectl proxy`, to which a browser opens only six connections. */
const STREAM_LIMIT = location.protocol === "https:" ? 50 : 3;
const DRAW_MS = 100;

/** @typedef {import("../../model/logs.js").Line} Line */

/** @param {ObjectContext} context */
export function logsTab({ object, signal }) {
  const { parameters } = route();
  const view = {
    query: parameters.get("q") ?? "",
    container: parameters.get("container") ?? "",
    previous: parameters.has("previous"),
    severity: parameters.get("severity") ?? "",
    times: false,
  };
  /** @type {Line[]} */
  let lines = [];
  /** @type {Map<string, { stop: AbortController, error?: import("../../client/http.js").ApiError | null }>} */
  const streams = new Map();
  let [timer, wanted, streamSignal] = [0, 0, signal];
  const nextStreams = successive(signal);
  const follow = checkbox("Follow", true, (checked) => {
    pane.isAtEnd = checked;
    draw();
  });
  /** @type {LogPane<Line>} */
  const pane = new LogPane(view, signal, {
    onScroll: () => Object.assign(follow.control ?? {}, { checked: pane.isAtEnd }),
  });
  const [containers, status] = [h("span"), h("span")];
  pane.overlay.append(loading());

  const draw = (redraw = false) => {
    timer = 0;
    lines = lines.sort((one, other) => compare(one.time, other.time)).slice(-LINE_LIMIT);
    const query = view.query.toLowerCase();
    const isShown = (/** @type {Line} */ { text, source, severity }) =>
      isAtLeast(severity, view.severity) && (!query || text.toLowerCase().includes(query) || source.includes(query));
    pane.set(lines.filter(isShown), redraw);
    const states = [...streams.values()].map(({ error }) => error);
    const error = live?.error ?? states.find(Boolean);
    const absence = () => {
      if (lines.length > 0) return state("search", "No lines match");
      if (error) return error.code === 400 ? state("inbox", "No log", error.sentence) : failure(error);
      if (!live?.loaded || states.includes(undefined)) return loading();
      return streams.size
        ? state("inbox", "The log is empty", "New lines appear here as they are written.")
        : state("cube", "No pods");
    };
    update(
      pane.overlay,
      [pane.lines.length > 0, lines.length > 0, states.map((one) => one?.message ?? typeof one), live?.loaded],
      () => [pane.lines.length === 0 && absence()],
    );
    const sources =
      wanted > streams.size ? `the newest ${streams.size} of ${wanted} containers` : count(streams.size, "container");
    status.textContent = `${query || view.severity ? `${pane.lines.length.toLocaleString("en")} of ` : ""}${count(lines.length, "line")} from ${sources}${error && lines.length ? ` · ${error.sentence}` : ""}`;
  };
  const drawSoon = () => {
    if (!timer) timer = setTimeout(draw, DRAW_MS);
  };
  /** Opens a stream for each container that has none, and closes those of pods that are gone. */
  const connect = () => {
    const pods = (live?.objects ?? []).sort((one, other) =>
      compare(other.metadata.creationTimestamp ?? "", one.metadata.creationTimestamp ?? ""),
    );
    const names = [...new Set(pods.flatMap(containerNames))];
    update(containers, names, () => [
      names.length > 1 &&
        select(
          "Container",
          [["", "All containers"], ...names.map((name) => /** @type {[string, string]} */ ([name, name]))],
          view.container,
          (container) => change({ container }),
        ),
    ]);
    const all = pods.flatMap(({ metadata, ...pod }) =>
      containerNames({ metadata, ...pod })
        .filter((name) => !view.container || name === view.container)
        .map((container) => ({
          id: `${metadata.uid}/${container}`,
          metadata,
          container,
        })),
    );
    wanted = all.length;
    for (const [id, { stop }] of streams)
      if (!all.some((source) => source.id === id) && streams.delete(id)) stop.abort();
    for (const { id, metadata, container } of all) {
      if (streams.has(id) || streams.size >= STREAM_LIMIT) continue;
      const stream = { stop: new AbortController() };
      const source = [object.kind !== "Pod" && metadata.name, names.length > 1 && !view.container && container]
        .filter(Boolean)
        .join("/");
      streams.set(id, stream);
      followLog(
        {
          namespace: metadata.namespace,
          pod: metadata.name,
          container,
          previous: view.previous,
        },
        AbortSignal.any([streamSignal, stream.stop.signal]),
        (added) => {
          for (const line of added) lines.push({ ...line, source });
          drawSoon();
        },
        (error) => {
          Object.assign(stream, { error });
          drawSoon();
        },
      );
    }
    drawSoon();
  };
  const change = (/** @type {Partial<typeof view>} */ changes) => {
    Object.assign(view, changes);
    setParameters({
      q: view.query,
      severity: view.severity,
      container: view.container,
      previous: view.previous ? "1" : "",
    });
    if ("container" in changes || "previous" in changes) {
      [lines, streamSignal] = [[], nextStreams()];
      streams.clear();
      connect();
    }
    draw(true);
  };
  streamSignal = nextStreams();
  const [pods, selection] = [kindById("pods"), podsOf(object)];
  const live = pods && selection && new Live(pods, selection, signal, connect);

  const toolbar = h(
    "div",
    { class: "toolbar" },
    searchBox("Search the log", view.query, (query) => change({ query })),
    containers,
    select("Severity", SEVERITY_CHOICES, view.severity, (severity) => change({ severity })),
    h("span", { class: "spacer" }),
    follow,
    pane.wrapBox(),
    checkbox("Timestamps", view.times, (times) => change({ times })),
    checkbox("Previous run", view.previous, (previous) => change({ previous })),
    pane.downloadButton(`${object.metadata.name}.log`),
  );
  const footer = h(
    "footer",
    { class: "muted spread" },
    status,
    searchLink(object, "Search older lines and deleted pods"),
  );
  return h("div", { class: "card grow" }, toolbar, pane.element, footer);
}
