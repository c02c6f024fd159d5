// A search of the logs that the nodes have stored: its newest lines, older pages, new lines and its histogram.

import { compare, count } from "../model/format.js";
import { isAtLeast, losses, toLine } from "../model/logs.js";
import { iso } from "../model/range.js";
import { ApiError, poll, request, sleep } from "./http.js";

const PATH = "/kubus/v1/logs";
const PAGE_SIZE = 1000;
/** Beyond it, following drops the oldest lines, and no older page is loaded. */
const LINE_LIMIT = 20_000;
/** Reports of missing nodes and dropped ranges. */
const LOSS_LIMIT = 1000;
const BUCKETS = 60;
const CONTEXT_LINES = 20;
/** The pages, and their size, in which a line is looked for among those of the same time. */
const [SAME_TIME_LIMIT, CONTEXT_PAGE_SIZE] = [20, 100];
const [FOLLOW_MS, HISTOGRAM_MS, RETRY_MS] = [1000, 10_000, 2000];
/** Following begins this long before the newest line, because lines take a moment to reach the store. */
const OVERLAP_MS = 5000;

/** @typedef {import("../model/logs.js").Line & { stored: Json }} FoundLine With the server's `LogLine`. */
/** @typedef {import("../model/range.js").Span} Span */
/** @typedef {Span & { all: number[], warning?: number[], error?: number[] }} Histogram Each includes the next. */

/** @param {Json} stored */
const idOf = ({ source, number }) => `${source}/${number}`;

export class LogSearch {
  /** @type {FoundLine[]} Oldest first. */
  lines = [];
  /** @type {Histogram | null} */
  histogram = null;
  /** @type {{ pods: { namespace: string, pod: string, lines: number }[], rest: number, note: string } | null} */
  counts = null;
  /** @type {Set<string>} */
  losses = new Set();
  /** @type {ApiError | null} */
  error = null;
  /** The `continue` parameter for older lines. */
  #older = "";
  #query;
  #span;
  #signal;
  #onChange;

  /**
   * @param {Record<string, string | string[]>} query The scope and the filters.
   * @param {Span} span
   * @param {boolean} follows
   * @param {AbortSignal} signal
   * @param {() => void} onChange
   */
  constructor(query, span, follows, signal, onChange) {
    this.#query = query;
    this.#span = span;
    this.#signal = signal;
    this.#onChange = () => signal.aborted || onChange();
    this.#run(follows);
  }

  get hasOlder() {
    return Boolean(this.#older);
  }

  get isFull() {
    return this.lines.length >= LINE_LIMIT;
  }

  async loadOlder() {
    const page = await this.#get(this.#span, { order: "newest", limit: PAGE_SIZE, continue: this.#older });
    this.#older = page.continue;
    this.#add(page);
  }

  /** @param {boolean} follows */
  async #run(follows) {
    const [span, signal] = [this.#span, this.#signal];
    const fail = (/** @type {unknown} */ error) => {
      this.error = ApiError.from(error);
      this.#onChange();
    };
    while (!this.histogram) {
      try {
        const page = await this.#get(span, { order: "newest", limit: PAGE_SIZE, buckets: BUCKETS });
        [this.#older, this.histogram] = [page.continue, { ...span, all: page.histogram }];
        this.#add(page);
      } catch (error) {
        fail(error);
        if (signal.aborted || !this.error?.isTransient) return;
        await sleep(RETRY_MS, signal);
      }
    }
    const counted = Promise.all([this.#countSeverities(this.histogram), this.#countPods(span)]);
    if (!follows) return;
    // A position instead of `since`, so that older lines that are stored late still arrive.
    const newest = this.lines.at(-1);
    let token = newest ? `${Date.parse(newest.time) - OVERLAP_MS}000000/0/` : "";
    const follow = async () => {
      for (let hasMore = true; hasMore; ) {
        const query = { ...this.#query, since: iso(span.since), follow: true, continue: token };
        const page = await request(PATH, { query, signal });
        [token, hasMore] = [page.continue, page.hasMore];
        this.#add(page);
      }
    };
    poll(FOLLOW_MS, signal, follow, fail);
    const count = async () => {
      const moved = { since: Date.now() - (span.until - span.since), until: Date.now() };
      await this.#countSeverities({ ...moved, all: await this.#count(moved, this.#query.severity) });
      await this.#countPods(moved);
    };
    await Promise.all([counted, sleep(HISTOGRAM_MS, signal)]);
    poll(HISTOGRAM_MS, signal, count, fail);
  }

  /**
   * A request of its own, because a node of an older release can search but not count.
   * @param {Span} span
   */
  async #countPods(span) {
    try {
      const { pods, linesOfOtherPods, missingNodes } = await this.#get(span, { count: "pod", limit: 1 });
      const note = missingNodes.length > 0 ? `Without ${count(missingNodes.length, "node")}` : "";
      this.counts = { pods, rest: linesOfOtherPods, note };
    } catch (error) {
      this.counts = { pods: [], rest: 0, note: ApiError.from(error).sentence };
    }
    this.#onChange();
  }

  /**
   * Counting by severity reads every line, so it may exceed a node's time limit although the search did not.
   * @param {Histogram} histogram
   */
  async #countSeverities(histogram) {
    const count = (/** @type {"warning" | "error"} */ severity, /** @type {number[]} */ wider) =>
      !wider.some(Boolean) || isAtLeast(/** @type {Json} */ (this.#query.severity), severity)
        ? wider
        : this.#count(histogram, severity);
    try {
      const warning = await count("warning", histogram.all);
      this.histogram = { ...histogram, warning, error: await count("error", warning) };
    } catch {
      this.histogram = histogram;
    }
    this.#onChange();
  }

  /**
   * @param {Span} span
   * @param {string | string[]} severity
   * @returns {Promise<number[]>}
   */
  async #count(span, severity) {
    return (await this.#get(span, { severity, limit: 1, buckets: BUCKETS })).histogram;
  }

  /**
   * @param {Span} span
   * @param {Record<string, string | string[] | number>} extra
   */
  #get({ since, until }, extra) {
    const query = { ...this.#query, since: iso(since), until: iso(until), ...extra };
    return request(PATH, { query, signal: this.#signal });
  }

  /** @param {Json} page */
  #add(page) {
    const known = new Set(page.lines.length > 0 ? this.lines.map(({ stored }) => idOf(stored)) : []);
    /** @type {FoundLine[]} */
    const added = page.lines.flatMap((/** @type {Json} */ { text, ...stored }) => {
      const source = [!this.#query.namespace && stored.namespace, !this.#query.pod && stored.pod, stored.container];
      const line = toLine(stored.time, text, source.filter(Boolean).join("/"));
      return known.has(idOf(stored)) ? [] : { ...line, severity: stored.severity ?? line.severity, stored };
    });
    this.lines = [...this.lines, ...added]
      .sort((one, other) => compare(one.time, other.time) || one.stored.number - other.stored.number)
      .slice(-LINE_LIMIT);
    for (const text of losses(page)) if (this.losses.size < LOSS_LIMIT) this.losses.add(text);
    this.error = null;
    this.#onChange();
  }
}

/**
 * A line in full, with the lines `before` and `after` it.
 * @param {FoundLine} line
 * @param {AbortSignal} signal
 */
export async function loadContext({ stored }, signal) {
  const { namespace, pod, uid, container, attempt, node, time } = stored;
  const query = { namespace, pod, uid, container, attempt, node, since: time, context: CONTEXT_LINES };
  // Several lines may have the same time.
  for (let token = "", tries = 0; tries < SAME_TIME_LIMIT; tries++) {
    const page = await request(PATH, {
      query: { ...query, limit: tries ? CONTEXT_PAGE_SIZE : 1, continue: token },
      signal,
    });
    const found = page.lines.find((/** @type {Json} */ one) => idOf(one) === idOf(stored));
    if (found) return found;
    if (page.missingNodes.length > 0) throw new ApiError(-1, losses(page)[0]);
    token = page.continue;
    if (!token || page.lines.at(-1).time !== time) break;
  }
  throw new ApiError(404, "the lines around it were not found");
}
