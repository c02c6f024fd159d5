// Shows the reports of `kubus why`.

import { h } from "../ui/dom.js";
import { icon } from "../ui/icons.js";
import { badge, command, facts, link, since } from "../ui/parts.js";
import { fieldChanges } from "./history.js";

/** @type {Record<Diagnosis["health"], Tone>} */
export const HEALTH_TONES = {
  healthy: "good",
  progressing: "busy",
  unhealthy: "bad",
  unknown: "neutral",
};

/**
 * What a cause says about its object, without the `kind/name` that its message may begin with.
 * @param {NonNullable<Diagnosis["cause"]>} cause
 */
function predicate({ object, message }) {
  const [first, ...rest] = message.split(" ");
  return first.endsWith(`/${object.name}`) ? rest.join(" ") : message;
}

/**
 * The cause, the way to it, the evidence, the change before it and the next step.
 * @param {Diagnosis} report
 */
export function reportDetails({ summary, cause, path, evidence, change, next, unchecked }) {
  const lines = (/** @type {string[] | undefined} */ texts, style = "") =>
    texts?.length ? h("ul", { class: style }, ...texts.map((text) => h("li", {}, text))) : null;
  const trail =
    path?.length > 1 &&
    h("div", { class: "trail" }, ...path.flatMap((step, index) => [index > 0 && icon("chevron"), link(step)]));
  const changed =
    change &&
    h(
      "div",
      {},
      `${change.user || "Someone"} ${change.operation}d ${change.kind}/${change.name} `,
      since(change.time, " ago"),
      fieldChanges(change),
    );
  return facts([
    ["Cause", cause && predicate(cause) !== summary && h("span", {}, link(cause.object), ` ${predicate(cause)}`)],
    ["Path", trail],
    ["Evidence", lines(evidence, "evidence")],
    ["Preceded by", changed],
    ["Next step", next && command(next)],
    ["Not checked", lines(unchecked, "muted")],
  ]);
}

/**
 * One expandable entry in the list of problems.
 * @param {Diagnosis} report
 * @param {boolean} open
 */
export function problemEntry(report, open) {
  const { object, health, cause, summary } = report;
  const tone = HEALTH_TONES[health];
  const sentence = (/** @type {Reference} */ { kind, name }, /** @type {string} */ text) =>
    `${kind === object.kind && name === object.name ? "It" : `${kind} ${name}`} ${text}`;
  const where = h("span", { class: "muted" }, [object.kind, object.namespace].filter(Boolean).join(" · "));
  const text = h(
    "div",
    {},
    h("div", { class: "subject" }, link(object, object.name), where),
    h("p", { class: "when-closed" }, cause ? sentence(cause.object, predicate(cause)) : sentence(object, summary)),
    h("p", { class: "when-open" }, sentence(object, summary)),
  );
  const line = h(
    "summary",
    {},
    h("span", { class: `emblem ${tone}` }, icon("alert")),
    text,
    badge(cause?.reason || health, tone),
    icon("chevron"),
  );
  return h("details", { class: "problem", open }, line, reportDetails(report));
}
