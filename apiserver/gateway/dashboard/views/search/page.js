// The search of stored logs, across pods and nodes. All of its state is in the address.

import { ApiError } from "../../client/http.js";
import { LogSearch } from "../../client/search.js";
import { count } from "../../model/format.js";
import { literal, SEVERITY_CHOICES, terms } from "../../model/logs.js";
import { namespace, route, setParameters, withParameters } from "../../shell/router.js";
import { toast } from "../../ui/dialog.js";
import { h, successive, update } from "../../ui/dom.js";
import { icon } from "../../ui/icons.js";
import { LogPane } from "../../ui/log.js";
import { button, checkbox, heading, searchBox, select } from "../../ui/parts.js";
import { currentRange, rangePicker } from "../../ui/range.js";
import { failure, loading, lossNotice, state } from "../../ui/states.js";
import { histogramPlot } from "./histogram.js";
import { showLine } from "./line.js";

/** The pause in typing after which the search starts. */
const TYPING_MS = 400;
/** The parameters that narrow a search and are shown as chips. */
const FILTERS = ["workload", "pod", "container", "node"];
/** The pods whose counts are shown. */
const POD_LIMIT = 8;

const parameter = (/** @type {string} */ name) => route().parameters.get(name) ?? "";

/** @param {AbortSignal} signal */
export function searchView(signal) {
  const view = { query: "", times: true };
  /** @type {LogPane<import("../../client/search.js").FoundLine>} */
  const pane = new LogPane(view, signal, { onOpen: (line) => showLine(line, view.query) });
  const [chart, missing, status] = [h("div", { class: "histogram" }), h("div", { class: "results" }), h("span")];
  const pods = h("div", { class: "chips pod-counts" });
  const nextSearch = successive(signal);
  /** @type {LogSearch} */
  let search;
  let timer = 0;

  const loadOlder = async () => {
    older.disabled = true;
    pane.isAtEnd = false;
    await search.loadOlder().catch((error) => signal.aborted || toast(ApiError.from(error).sentence, "bad"));
    older.disabled = false;
  };
  const older = button("Load older lines", loadOlder, { style: "quiet" });
  const draw = () => {
    const { lines, histogram, counts, error, losses } = search;
    pane.set(lines);
    update(pane.overlay, [lines.length > 0, !histogram, error?.message], () => [!lines.length && absence(search)]);
    update(chart, histogram, () => [histogram && histogramPlot(histogram)]);
    update(pods, counts, () => podCounts(counts));
    update(missing, [...losses], () => [lossNotice([...losses])]);
    older.hidden = !search.hasOlder || search.isFull;
    const total = Math.max(lines.length, histogram?.all.reduce((sum, one) => sum + one, 0) ?? 0);
    status.textContent = [
      histogram &&
        `${total > lines.length ? `The newest ${lines.length.toLocaleString("en")} of ` : ""}${count(total, "line")}`,
      search.isFull && "Narrow the range to see older ones",
      lines.length > 0 && error?.sentence,
    ]
      .filter(Boolean)
      .join(" · ");
  };
  const start = () => {
    clearTimeout(timer);
    if (signal.aborted) return;
    const [text, isRegex, range] = [parameter("q"), Boolean(parameter("regex")), currentRange()];
    const pattern = (/** @type {string} */ term) => (isRegex || !term ? term : `(?i)${literal(term)}`);
    const query = {
      ...Object.fromEntries([...FILTERS, "labelSelector", "severity"].map((name) => [name, parameter(name)])),
      namespace: namespace(),
      search: pattern(text),
      exclude: terms(parameter("exclude")).map((term) => pattern(term.replace(/^"(.*)"$/, "$1"))),
      field: terms(parameter("fields")),
    };
    [view.query, pane.isAtEnd] = [isRegex ? "" : text, true];
    // A fixed range gets no new lines.
    follow.hidden = !range.id;
    search = new LogSearch(query, range, Boolean(range.id && parameter("follow")), nextSearch(), draw);
    draw();
  };
  /** @type {(name: string, delay?: number) => (value: string | boolean) => void} */
  const setter =
    (name, delay = 0) =>
    (value) => {
      setParameters({ [name]: value === true ? "1" : value || "" });
      clearTimeout(timer);
      timer = setTimeout(start, delay);
    };

  const follow = checkbox("Follow", Boolean(parameter("follow")), setter("follow"));
  /** @type {(name: string, label: string, placeholder: string) => HTMLElement} */
  const filter = (name, label, placeholder) => {
    const input = h("input", { placeholder, spellcheck: "false" });
    input.value = parameter(name);
    input.addEventListener("input", () => setter(name, TYPING_MS)(input.value));
    return h("label", { class: "log-filter" }, h("span", { class: "muted" }, label), input);
  };
  const toolbar = h(
    "div",
    { class: "toolbar" },
    searchBox("Search stored logs", parameter("q"), setter("q", TYPING_MS)),
    checkbox("Regex", Boolean(parameter("regex")), setter("regex")),
    select("Severity", SEVERITY_CHOICES, parameter("severity"), setter("severity")),
    h("span", { class: "spacer" }),
    follow,
    pane.wrapBox(),
    pane.downloadButton("search.log"),
  );
  const filters = h(
    "div",
    { class: "toolbar" },
    filter("exclude", "Exclude", 'healthz "GET /metrics"'),
    filter("fields", "JSON fields", "status>=500 user.id=7"),
    filter("labelSelector", "Labels", "app=web"),
  );
  const chips = FILTERS.filter(parameter).map((name) => {
    const chip = h("button", { type: "button", class: "chip", title: "Remove this filter" });
    chip.addEventListener("click", () => location.assign(withParameters({ [name]: "" })));
    chip.append(`${name}: ${parameter(name)}`, icon("close"));
    return chip;
  });
  const refresh = button("Search again", start, { icon: "restart", iconOnly: true });
  start();
  return h(
    "div",
    { class: "page full searching" },
    heading("Logs", namespace() ? `Namespace ${namespace()}` : "All namespaces", ...chips, rangePicker(start), refresh),
    missing,
    h(
      "div",
      { class: "card grow" },
      toolbar,
      filters,
      chart,
      pods,
      pane.element,
      h("footer", { class: "muted" }, status, older),
    ),
  );
}

/**
 * The pods with the most matches. Each narrows the search to itself.
 * @param {LogSearch["counts"]} counts
 */
function podCounts(counts) {
  if (!counts || (counts.pods.length === 0 && !counts.note)) return [];
  const links = counts.pods
    .slice(0, POD_LIMIT)
    .map(({ namespace: ns, pod, lines }) =>
      h(
        "a",
        { class: "chip", href: withParameters({ ns, pod }) },
        namespace() ? pod : `${ns}/${pod}`,
        h("b", {}, lines.toLocaleString("en")),
      ),
    );
  const rest = counts.pods.slice(POD_LIMIT).reduce((sum, { lines }) => sum + lines, counts.rest);
  const notes = [rest > 0 && `${count(rest, "line")} of other pods`, counts.note].filter(Boolean);
  return [h("span", { class: "muted" }, "By pod"), ...links, h("span", { class: "muted" }, notes.join(" · "))];
}

/**
 * Why there are no lines.
 * @param {LogSearch} search
 */
function absence({ error, histogram }) {
  if (error?.code === 400) return state("alert", "The search failed", h("pre", {}, error.message));
  if (error)
    return failure(error, namespace() ? undefined : "If you have access to one namespace, select it at the top.");
  return histogram ? state("search", "No lines match", "Try a longer time range or fewer filters.") : loading();
}
