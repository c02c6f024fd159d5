// The search of stored logs, across pods and nodes. All of its state is in the address.

import { ApiError } from "../../client/http.js";
import { LogSearch } from "../../client/search.js";
import { count } from "../../model/format.js";
import { literal, SEVERITY_CHOICES } from "../../model/logs.js";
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

const parameter = (/** @type {string} */ name) => route().parameters.get(name) ?? "";

/** @param {AbortSignal} signal */
export function searchView(signal) {
  const view = { query: "", times: true };
  /** @type {LogPane<import("../../client/search.js").FoundLine>} */
  const pane = new LogPane(view, signal, { onOpen: (line) => showLine(line, view.query) });
  const [chart, missing, status] = [h("div", { class: "histogram" }), h("div", { class: "results" }), h("span")];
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
    const { lines, histogram, error, losses } = search;
    pane.set(lines);
    update(pane.overlay, [lines.length > 0, !histogram, error?.message], () => [!lines.length && absence(search)]);
    update(chart, histogram, () => [histogram && histogramPlot(histogram)]);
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
    const query = {
      ...Object.fromEntries([...FILTERS, "labelSelector", "severity"].map((name) => [name, parameter(name)])),
      namespace: namespace(),
      search: isRegex || !text ? text : `(?i)${literal(text)}`,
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
  const labels = h("input", { "aria-label": "Label selector", placeholder: "Labels: app=web", spellcheck: "false" });
  labels.value = parameter("labelSelector");
  labels.addEventListener("input", () => setter("labelSelector", TYPING_MS)(labels.value));
  const toolbar = h(
    "div",
    { class: "toolbar" },
    searchBox("Search stored logs", parameter("q"), setter("q", TYPING_MS)),
    checkbox("Regex", Boolean(parameter("regex")), setter("regex")),
    labels,
    select("Severity", SEVERITY_CHOICES, parameter("severity"), setter("severity")),
    h("span", { class: "spacer" }),
    follow,
    pane.wrapBox(),
    pane.downloadButton("search.log"),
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
    h("div", { class: "card grow" }, toolbar, chart, pane.element, h("footer", { class: "muted" }, status, older)),
  );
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
