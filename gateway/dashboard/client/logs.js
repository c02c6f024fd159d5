// Follows the log of one container across restarts and lost connections.

import { ApiError, readLines, send, sleep } from "./http.js";

/** The pause before reconnecting doubles between these while the container writes nothing. */
const [RETRY_MS, RETRY_LIMIT_MS] = [1000, 15_000];
/** How much of the log is loaded at first. */
const TAIL_LINES = 1000;
/** A longer line is cut. */
const LINE_LIMIT = 10_000;
// biome-ignore lint/suspicious/noControlCharactersInRegex: it matches terminal escape sequences
const ESCAPES = /\x1b\[[0-?]*[ -/]*[@-~]|\r/g;

/** @typedef {{ time: string, text: string }} LogLine The time has nine decimals, so it sorts as text. */

/**
 * @param {string} line
 * @returns {LogLine | null}
 */
function parse(line) {
  const match = /^(\d{4}-[\d-]+T[\d:]+)(?:\.(\d+))?Z ?(.*)$/s.exec(line);
  return (
    match && {
      time: `${match[1]}.${(match[2] ?? "").padEnd(9, "0")}Z`,
      text: match[3].slice(0, LINE_LIMIT).replace(ESCAPES, ""),
    }
  );
}

/**
 * @param {{ namespace?: string, pod: string, container: string, previous: boolean }} source
 * @param {AbortSignal} signal
 * @param {(lines: LogLine[]) => void} onLines
 * @param {(error: ApiError | null) => void} onState Called whenever a request succeeds or fails.
 */
export async function followLog({ namespace, pod, container, previous }, signal, onLines, onState) {
  let [last, pause] = ["", RETRY_MS];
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
        const lines = texts
          .map((text) => parse(text) ?? { time: last, text: text.slice(0, LINE_LIMIT) })
          .filter(({ time }) => !seen || time > seen);
        last = lines.reduce((latest, { time }) => (time > latest ? time : latest), last);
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
