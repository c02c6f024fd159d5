// One line of a search: where it came from, its fields, and the lines around it.

import { loadContext } from "../../client/search.js";
import { fieldsOf, toLine } from "../../model/logs.js";
import { localTime } from "../../model/range.js";
import { withParameters } from "../../shell/router.js";
import { modal } from "../../ui/dialog.js";
import { fill, h } from "../../ui/dom.js";
import { lineElement } from "../../ui/log.js";
import { button, facts, link } from "../../ui/parts.js";
import { errorNotice } from "../../ui/states.js";

const FIELD_LIMIT = 100;

/**
 * @param {import("../../client/search.js").FoundLine} line
 * @param {string} query
 */
export async function showLine(line, query) {
  const { namespace, pod, container, attempt, node, stream } = line.stored;
  const draw = (/** @type {{ time: string, text: string }} */ { time, text }) =>
    lineElement(toLine(time, text, ""), { query, times: true });
  const own = draw({ time: line.time, text: line.raw });
  own.setAttribute("aria-current", "true");
  const [around, problem] = [h("div", { class: "log wrap", tabindex: 0 }, own), h("div")];
  const origin = facts([
    ["Pod", link({ apiVersion: "v1", kind: "Pod", namespace, name: pod }, `${namespace}/${pod}`)],
    ["Container", `${container}, ${stream}${attempt ? `, after restart ${attempt}` : ""}`],
    ["Node", link({ apiVersion: "v1", kind: "Node", name: node }, node)],
  ]);
  const fields = fieldsOf(line.text).slice(0, FIELD_LIMIT);
  const only = withParameters({ ns: namespace, pod, container });
  const { dialog, signal } = modal(
    "Log line",
    "wide log-line",
    h("h2", {}, localTime(Date.parse(line.time))),
    h(
      "div",
      { class: "body" },
      origin,
      fields.length > 0 &&
        h("div", { class: "scrolling" }, facts(fields.map(([key, text]) => [key, h("pre", {}, text)]))),
      h("div", { class: "screen" }, around),
      problem,
    ),
    h(
      "footer",
      {},
      h("a", { class: "button", href: only, onclick: () => dialog.close() }, "Search only this container"),
      button("Close", () => dialog.close()),
    ),
  );
  try {
    const { before = [], after = [] } = await loadContext(line, signal);
    fill(around, ...before.map(draw), own, ...after.map(draw));
    around.scrollTop = own.offsetTop - (around.clientHeight - own.offsetHeight) / 2;
  } catch (error) {
    fill(problem, errorNotice(error));
  }
}
