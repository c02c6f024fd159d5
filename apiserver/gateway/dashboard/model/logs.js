// What the dashboard reads from a log line: its colours, its severity and the matches of a search.

import { restyle } from "../terminal/parser.js";
import { count } from "./format.js";
import { localSecond } from "./range.js";

/** A longer line is cut. */
const LENGTH_LIMIT = 10_000;
/** Losses that are named one by one. */
const LOSS_LIMIT = 20;
/** A range as long as the retention begins a moment too early by the time a node sees it. */
const RETENTION_SLACK_MS = 60_000;
// biome-ignore lint/suspicious/noControlCharactersInRegex: it matches terminal escape sequences
const ESCAPES = /(\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]+[0-~]|[\x00-\x08\x0a-\x1f\x7f])/;
// biome-ignore lint/suspicious/noControlCharactersInRegex: see above
const STYLE = /^\x1b\[([\d;]*)m$/;

// The rules of `lib/telemetry/src/severity.rs`, for lines that do not come from a node's store.
const WORDS =
  "trace|trc|debug|dbg|information|info|inf|notice|warning|warn|wrn|error|erro|err|severe|fatal|fata|ftl|" +
  "panic|critical|crit|alert|emergency|emerg";
const KEYS = "(?:log[._]?|@)?level(?:_?name)?|lvl|severity(?:_?text)?|@l";
const PREFIX_LENGTH = 1024;
const JSON_RULES = [
  new RegExp(String.raw`[{,]\s*"(?:${KEYS})"\s*:\s*(?:"(${WORDS})"|([1-6]0)\b)`, "i"),
  /\},"s":"([DIWEF])\d?"/,
];
const LOGFMT = new RegExp(String.raw`^(?:[\w.@-]+=(?:"(?:[^"\\]|\\.)*"|[^\s"]*) +)*?(?:${KEYS})="?(${WORDS})\b`, "i");
const TEXT_RULES = [
  /^([IWEF])\d{4} |^(?:[\d:.TZ/ -]+ )?(trce|dbug|info|warn|fail|crit): |^\d+:[MSCX] \d+ \w+ \d+ [\d:.]+ ([#*]) /,
  new RegExp(String.raw`(?:^|[\s{,])"?(?:${KEYS})"?[=:] ?"?(${WORDS})\b`, "i"),
  new RegExp(String.raw`^(?:[\d:.TZ/ -]+ )?(${WORDS}):|\[(?:\w+:)?(${WORDS}) *\]`, "i"),
  new RegExp(String.raw`\t(${WORDS})\t|(?:^|\] )(?:PHP|npm) (${WORDS})\b`, "i"),
  new RegExp(String.raw`(?:^|[^\w/=?&])(${WORDS.toUpperCase()})\b`),
  /^(?:Traceback \(most|Exception in thread |Unhandled exception|[Ff]atal error:|thread '.* panicked at )/,
  /^(?:[\w$]+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception)(?: \[\w+\])?(?::|$)/,
];
/** A line of a stack trace. */
const CONTINUATION = /^(?:\s|$|Caused by:|goroutine \d|created by |#\d+ |[a-z][\w/-]*\.\S+\(.*\)$)/;

/** @typedef {"" | "debug" | "info" | "warning" | "error"} Severity */
/** @type {Severity[]} In ascending order. */
const SEVERITIES = ["", "debug", "info", "warning", "error"];
/** @type {[Severity, string][]} The first characters of their words and numbers. */
const INITIALS = [
  ["debug", "td12"],
  ["info", "in3*"],
  ["warning", "w4#"],
];
/** @type {[Severity, string][]} */
export const SEVERITY_CHOICES = [
  ["", "Any severity"],
  ["error", "Errors"],
  ["warning", "Warnings and above"],
  ["info", "Info and above"],
  ["debug", "Debug and above"],
];

/**
 * @typedef {object} Line
 * @property {string} time With nine decimals, so it sorts as text.
 * @property {string} raw As the container wrote it.
 * @property {string} text Without escape sequences.
 * @property {Severity} severity
 * @property {string} source
 */

/** @param {string} json */
function withoutNestedObjects(json) {
  let depth = 0;
  return json.replace(/"(?:[^"\\]|\\.)*"?|[{}]|[^"{}]+/g, (token) => {
    if (token === "{") depth += 1;
    if (token === "}") depth -= 1;
    return depth > 1 ? "" : token;
  });
}

/**
 * @param {string} text Without escape sequences.
 * @returns {Severity}
 */
function severityOf(text) {
  const leftmost = (/** @type {RegExp[]} */ rules, /** @type {string} */ part) =>
    rules
      .map((rule) => rule.exec(part))
      .filter((match) => match !== null)
      .sort((one, other) => one.index - other.index)
      .at(0);
  const prefix = text.slice(0, PREFIX_LENGTH);
  const jsonLevel = () => leftmost(JSON_RULES, withoutNestedObjects(text)) ?? leftmost(JSON_RULES, text);
  const match = (text.startsWith("{") ? jsonLevel() : LOGFMT.exec(prefix)) ?? leftmost(TEXT_RULES, prefix);
  if (!match) return "";
  const initial = (match.slice(1).find(Boolean) ?? "error")[0].toLowerCase();
  return INITIALS.find(([, initials]) => initials.includes(initial))?.[0] ?? "error";
}

/**
 * The severity of a streamed line, which a stack trace takes from the line before.
 * @param {Line} line
 * @param {Severity} previous
 */
export const severityAfter = ({ severity, text }, previous) =>
  severity || (CONTINUATION.test(text.slice(0, PREFIX_LENGTH)) ? previous : "");

/**
 * Splits a list of filters at its spaces, except between double quotes.
 * @param {string} text
 * @returns {string[]}
 */
export const terms = (text) => text.match(/(?:"(?:[^"\\]|\\.)*"|\S)+/g) ?? [];

/**
 * @param {Severity} severity
 * @param {string} lowest
 */
export const isAtLeast = (severity, lowest) =>
  SEVERITIES.indexOf(severity) >= SEVERITIES.indexOf(/** @type {Severity} */ (lowest));

/**
 * @param {string} time In RFC 3339 and UTC.
 * @param {string} whole
 * @param {string} source
 * @returns {Line}
 */
export function toLine(time, whole, source) {
  const raw = whole.length > LENGTH_LIMIT ? `${whole.slice(0, LENGTH_LIMIT)}…` : whole;
  const text = raw
    .split(ESCAPES)
    .filter((_, index) => index % 2 === 0)
    .join("");
  return { time: sortable(time), raw, text, severity: severityOf(text), source };
}

/** @param {string} time */
const sortable = (time) => time.replace(/(?:\.(\d+))?Z$/, (_, digits = "") => `.${digits.padEnd(9, "0")}Z`);

/**
 * A pattern, valid for the browser and the server, that matches `text` itself.
 * @param {string} text
 */
export const literal = (text) => text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&");

/**
 * Cuts a line wherever its style changes and wherever `query` begins or ends.
 * @param {Line} line
 * @param {string} query Plain text. A regular expression is never run here, where it could hang the page.
 */
export function pieces({ raw, text }, query) {
  const matches = query ? [...text.matchAll(new RegExp(literal(query), "gi"))] : [];
  const edges = matches.flatMap(({ index, 0: match }) => [index, index + match.length]);
  /** @type {{ text: string, style: import("../terminal/screen.js").Style, isMatch: boolean }[]} */
  const all = [];
  let [style, at, passed] = [{}, 0, 0];
  for (const [index, part] of raw.split(ESCAPES).entries()) {
    const codes = index % 2 ? STYLE.exec(part)?.[1] : undefined;
    if (codes !== undefined) style = restyle(style, codes.split(";").map(Number));
    for (const end = index % 2 ? at : at + part.length; at < end; ) {
      while (edges[passed] <= at) passed++;
      const next = Math.min(end, edges[passed] ?? end);
      all.push({ text: text.slice(at, next), style, isMatch: passed % 2 === 1 });
      at = next;
    }
  }
  return all;
}

/**
 * The fields of a line that is a JSON object, or else none.
 * @param {string} text
 * @returns {[string, string][]}
 */
export function fieldsOf(text) {
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const keepDigits = (_, value, context) =>
    typeof value === "number" && context ? /** @type {Json} */ (JSON).rawJSON(context.source) : value;
  try {
    const entries = text.trimStart().startsWith("{") ? Object.entries(JSON.parse(text, keepDigits)) : [];
    return entries.map(([key, value]) => [key, typeof value === "string" ? value : JSON.stringify(value, null, 2)]);
  } catch {
    return [];
  }
}

/**
 * One sentence for each node that did not respond and each range whose lines are gone.
 * @param {{ missingNodes: { node: string, reason: string }[], dropped?: Json[] }} response
 */
export function losses({ missingNodes, dropped = [] }) {
  const matters = (/** @type {Json} */ { from, until, reason }) =>
    reason !== "retention" || Date.parse(until) - Date.parse(from) > RETENTION_SLACK_MS;
  const range = (/** @type {Json} */ { node, namespace, pod, container, from, until, reason }) => {
    const whose = [namespace, pod, container].filter(Boolean).join("/");
    const [start, end] = [from, until].map((time) => localSecond(Date.parse(time)));
    return `Node ${node} lacks lines${whose && ` of ${whose}`} from ${start} to ${end}: ${reason}.`;
  };
  return [
    ...missingNodes.map(({ node, reason }) => `Node ${node} is missing: ${reason}.`),
    ...dropped.filter(matters).map(range),
  ];
}

/**
 * The first sentences of `losses`, and the number of the rest.
 * @param {string[]} all
 */
export const shownLosses = (all) =>
  all.length > LOSS_LIMIT ? [...all.slice(0, LOSS_LIMIT), `And ${count(all.length - LOSS_LIMIT, "other")}.`] : all;
