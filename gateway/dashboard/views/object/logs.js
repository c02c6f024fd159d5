// The logs of a pod, or of all pods of a workload, merged by time.

import { kindById } from "../../client/discovery.js";
import { Live } from "../../client/live.js";
import { followLog } from "../../client/logs.js";
import { compare, count } from "../../model/format.js";
import { containerNames, podsOf } from "../../model/selector.js";
import { route, setParameters } from "../../shell/router.js";
import { h, successive, update } from "../../ui/dom.js";
import { button, checkbox, searchBox, select } from "../../ui/parts.js";
import { failure, loading, state } from "../../ui/states.js";
import { VirtualList } from "../../ui/virtual.js";

/** Older lines are dropped. */
const LINE_LIMIT = 50_000;
/** Concurrent streams. Plain HTTP means `kubectl proxy`, to which a browser opens only six connections. */
const STREAM_LIMIT = location.protocol === "https:" ? 50 : 3;
const LINE_HEIGHT = 20;
const DRAW_MS = 100;
const COLOURS = 6;

/** @typedef {import("../../client/logs.js").LogLine & { source: string, colour: number }} Line */

/** @param {ObjectContext} context */
export function logsTab({ object, signal }) {
  const { parameters } = route();
  const view = {
    query: parameters.get("q") ?? "",
    container: parameters.get("container") ?? "",
    previous: parameters.has("previous"),
    times: false,
    follow: true,
  };
  /** @type {Line[]} */
  let lines = [];
  /** @type {Map<string, { stop: AbortController, error?: import("../../client/http.js").ApiError | null }>} */
  const streams = new Map();
  let [timer, wanted, started, streamSignal] = [0, 0, 0, signal];
  const nextStreams = successive(signal);
  const scroller = h("div", {
    class: "log",
    tabindex: 0,
    role: "log",
    "aria-label": "Log",
  });
  const list = new VirtualList(scroller, LINE_HEIGHT, (/** @type {Line} */ line) => lineElement(line, view), signal);
  const [containers, message, status] = [
    h("span"),
    h("div", { class: "overlay" }, loading()),
    h("footer", { class: "muted" }),
  ];
  scroller.append(list.element);

  const draw = (redraw = false) => {
    timer = 0;
    lines = lines.sort((one, other) => compare(one.time, other.time)).slice(-LINE_LIMIT);
    const query = view.query.toLowerCase();
    list.set(
      query
        ? lines.filter(({ text, source }) => text.toLowerCase().includes(query) || source.includes(query))
        : [...lines],
      redraw,
    );
    if (view.follow) list.reveal(list.items.length - 1);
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
      message,
      [list.items.length > 0, lines.length > 0, states.map((one) => one?.message ?? typeof one), live?.loaded],
      () => [list.items.length === 0 && absence()],
    );
    const sources =
      wanted > streams.size ? `the newest ${streams.size} of ${wanted} containers` : count(streams.size, "container");
    status.textContent = `${query ? `${list.items.length.toLocaleString("en")} of ` : ""}${count(lines.length, "line")} from ${sources}${error && lines.length ? ` · ${error.sentence}` : ""}`;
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
      const [stream, colour] = [{ stop: new AbortController() }, started++ % COLOURS];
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
          for (const line of added) lines.push({ ...line, source, colour });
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

  const follow = checkbox("Follow", true, (checked) => change({ follow: checked }));
  let lastTop = 0;
  scroller.addEventListener("scroll", () => {
    const isAtEnd = scroller.scrollHeight - scroller.scrollTop - scroller.clientHeight < 2 * LINE_HEIGHT;
    if (!isAtEnd && scroller.scrollTop < lastTop) view.follow = false;
    Object.assign(follow.control ?? {}, { checked: view.follow });
    lastTop = scroller.scrollTop;
  });
  const toolbar = h(
    "div",
    { class: "toolbar" },
    searchBox("Search the log", view.query, (query) => change({ query })),
    containers,
    h("span", { class: "spacer" }),
    follow,
    checkbox("Timestamps", view.times, (times) => change({ times })),
    checkbox("Previous run", view.previous, (previous) => change({ previous })),
    button("Download", () => download(`${object.metadata.name}.log`, list.items), { icon: "download", iconOnly: true }),
  );
  return h("div", { class: "card grow" }, toolbar, h("div", { class: "screen" }, scroller, message), status);
}

/**
 * @param {Line} line
 * @param {{ query: string, times: boolean }} view
 */
function lineElement({ time, source, colour, text }, { query, times }) {
  const parts = query ? text.split(new RegExp(`(${query.replace(/[^\w\s]/g, "\\$&")})`, "i")) : [text];
  return h(
    "div",
    {},
    times && h("span", { class: "stamp" }, `${time.slice(0, 23).replace("T", " ")}Z `),
    source && h("span", { class: `source-${colour}` }, `${source} `),
    ...parts.map((part, index) => (index % 2 ? h("mark", {}, part) : part)),
  );
}

/**
 * @param {string} name
 * @param {Line[]} lines
 */
function download(name, lines) {
  const href = URL.createObjectURL(
    new Blob(lines.map(({ time, source, text }) => `${time} ${source && `${source} `}${text}\n`)),
  );
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}
