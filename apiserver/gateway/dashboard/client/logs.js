// Follows the log of one container across restarts and lost connections.

import { severityAfter, toLine } from "../model/logs.js";
import { ApiError, readLines, send, sleep } from "./http.js";

/** The pause before reconnecting doubles between these while the container writes nothing. */
const [RETRY_MS, RETRY_LIMIT_MS] = [1000, 15_000];
/** How much of the log is loaded at first. */
const TAIL_LINES = 1000;

/** @typedef {import("../model/logs.js").Line} Line */

/**
 * @param {string} line
 * @param {string} fallback The time of a line without one.
 */
function parse(line, fallback) {
  const [, time, text] = /^(\d{4}-[\d-]+T[\d:.]+Z) ?(.*)$/s.exec(line) ?? ["", fallback, line];
  return toLine(time, text, "");
}

/**
 * @param {{ namespace?: string, pod: string, container: string, previous: boolean }} source
 * @param {AbortSignal} signal
 * @param {(lines: Line[]) => void} onLines
 * @param {(error: ApiError | null) => void} onState Called whenever a request succeeds or fails.
 */
export async function followLog({ namespace, pod, container, previous }, signal, onLines, onState) {
  let [last, pause] = ["", RETRY_MS];
  /** @type {Line["severity"]} */
  let severity = "";
  while (!signal.aborted) {
    // The server resumes at a whole second, so lines that were already seen come again.
    const seen = last;
    const from = seen ? { sinceTime: `${seen.slice(0, 19)}Z` } : { tailLines: TAIL_LINES };
    try {
      const query = {
        container,
        previous,
        follow: !previous,
        timestamps: true,
        ...from,
      };
      const response = await send(`/api/v1/namespaces/${namespace}/pods/${pod}/log`, { query, accept: "*/*", signal });
      onState(null);
      await readLines(response, (texts) => {
        const lines = texts.map((text) => parse(text, last)).filter(({ time }) => !seen || time > seen);
        last = lines.reduce((latest, { time }) => (time > latest ? time : latest), last);
        for (const line of lines) {
          severity = severityAfter(line, severity);
          line.severity = severity;
        }
        onLines(lines);
      });
      if (previous) return;
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (!signal.aborted) onState(error);
      if (error.code === 403 || (previous && last)) return;
    }
    pause = last === seen ? Math.min(pause * 2, RETRY_LIMIT_MS) : RETRY_MS;
    await sleep(pause, signal);
  }
}
