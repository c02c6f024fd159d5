// Requests to the gateway. `events` reports "unauthorized" when the session has ended.

import { session } from "./session.js";

export const events = new EventTarget();

/** The API's root. It is relative, because `kubectl proxy` may add a prefix. */
const ROOT = new URL("../..", import.meta.url).href.replace(/\/$/, "");
/** A request without a response by then counts as a lost connection. */
const RESPONSE_TIMEOUT_MS = 70_000;
/** Chromium aborts all requests when a network interface changes, so one failure does not mean a lost connection. */
const [ATTEMPTS, ATTEMPT_PAUSE_MS] = [4, 250];
/** A longer line is split, so that a log without newlines cannot fill the memory. */
const LINE_LIMIT = 4 * 1024 * 1024;

export class ApiError extends Error {
  /**
   * @param {number} code The HTTP status, or 0 if the gateway did not respond.
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }

  /** @param {unknown} error */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError(-1, error instanceof Error ? error.message : String(error));
  }

  /** Whether the same request may succeed later. */
  get isTransient() {
    return [0, 429, 502, 503, 504].includes(this.code);
  }

  get sentence() {
    return this.message.charAt(0).toUpperCase() + this.message.slice(1);
  }
}

/**
 * @typedef {object} Options
 * @property {string} [method]
 * @property {Record<string, string | string[] | number | boolean | undefined>} [query] Empty values are left out.
 * @property {Json} [body] Sent as it is if it is a string, otherwise as JSON.
 * @property {string} [type] The body's media type.
 * @property {string} [accept]
 * @property {AbortSignal} [signal]
 * @property {boolean} [repeatable] Sending it twice does no harm, although it is not a GET.
 * @property {boolean} [anonymous] Leaves the session out.
 * @property {(warnings: string[]) => void} [onWarnings]
 */

/**
 * @param {string} path
 * @param {Options["query"]} query
 */
export function url(path, query = {}) {
  const pairs = Object.entries(query)
    .flatMap(([key, values]) => [values].flat().map((value) => [key, value]))
    .filter(([, value]) => value !== undefined && value !== "" && value !== false);
  const text = pairs.map(([key, value]) => `${key}=${encodeURIComponent(String(value))}`).join("&");
  return ROOT + path + (text && `?${text}`);
}

/**
 * Sends a request. Throws an ApiError unless it succeeds.
 * @param {string} path
 * @param {Options} options
 */
export async function send(path, options = {}) {
  const { method = "GET", body, signal } = options;
  const headers = new Headers({ Accept: options.accept ?? "application/json" });
  const token = options.anonymous ? null : session();
  if (token) headers.set("Authorization", `Bearer ${token}`);
  if (body !== undefined) headers.set("Content-Type", options.type ?? "application/json");
  const init = { method, headers, body: typeof body === "string" ? body : JSON.stringify(body) };
  const isRepeatable = method === "GET" || options.repeatable || Boolean(options.query?.dryRun);
  const response = await reach(url(path, options.query), init, isRepeatable ? ATTEMPTS : 1, signal);
  if (!response) {
    const doubt = isRepeatable ? "" : "; check whether the change was made before you repeat it";
    throw new ApiError(0, `the gateway did not respond${doubt}`);
  }
  if (!response.ok) throw await refusal(response, !options.anonymous && token === session());
  const warnings = [...(response.headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g)];
  options.onWarnings?.(warnings.map((match) => match[1].replace(/\\(.)/g, "$1")));
  return response;
}

/**
 * Fetches an address, or returns null if no attempt gets a response.
 * @param {string} address
 * @param {RequestInit} init
 * @param {number} attempts
 * @param {AbortSignal} signal
 */
export async function reach(
  address,
  init,
  attempts = ATTEMPTS,
  signal = new AbortController().signal,
  timeoutMs = RESPONSE_TIMEOUT_MS,
) {
  for (let attempt = 1; attempt <= attempts && !signal.aborted; attempt++) {
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(), timeoutMs);
    try {
      return await fetch(address, { ...init, signal: AbortSignal.any([signal, late.signal]), cache: "no-store" });
    } catch {
      if (late.signal.aborted) break;
      await sleep(ATTEMPT_PAUSE_MS, signal);
    } finally {
      clearTimeout(timer);
    }
  }
  return null;
}

/**
 * @param {Response} response
 * @param {boolean} isCurrentSession
 */
async function refusal(response, isCurrentSession) {
  if (response.status === 401 && isCurrentSession) events.dispatchEvent(new Event("unauthorized"));
  const text = await response.text().catch(() => "");
  try {
    return new ApiError(response.status, JSON.parse(text).message ?? text);
  } catch {
    return new ApiError(response.status, text.trim() || `HTTP ${response.status}`);
  }
}

/**
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Json>}
 */
export async function request(path, options) {
  return (await send(path, options)).json();
}

/**
 * Like `request`, for an object that will be written back: integers beyond 2^53 keep their digits.
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Json>}
 */
export async function requestExact(path, options) {
  const { rawJSON } = /** @type {Json} */ (JSON);
  /** @type {(key: string, value: unknown, context?: { source: string }) => unknown} */
  const revive = (_, value, context) =>
    Number.isInteger(value) && !Number.isSafeInteger(value) && context ? rawJSON(context.source) : value;
  return JSON.parse(await (await send(path, options)).text(), revive);
}

/**
 * Calls `onLines` with the lines of a streamed response as they arrive.
 * @param {Response} response
 * @param {(lines: string[]) => void} onLines
 */
export async function readLines(response, onLines) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    while (reader) {
      const { done, value } = await reader.read().catch(() => {
        throw new ApiError(0, "the connection was interrupted");
      });
      if (done) break;
      const lines = (rest + value).split("\n");
      rest = lines[lines.length - 1].length < LINE_LIMIT ? (lines.pop() ?? "") : "";
      onLines(lines);
    }
    if (rest) onLines([rest]);
  } finally {
    reader?.cancel().catch(() => {});
  }
}

/**
 * Opens a WebSocket. The session travels as a subprotocol, because browsers can set no other header.
 * @param {string} address A result of `url`.
 * @param {string} protocol
 */
export function openSocket(address, protocol) {
  const token = btoa(session() ?? "").replace(/[+/=]/g, (sign) => ({ "+": "-", "/": "_" })[sign] ?? "");
  const protocols = token ? [protocol, `base64url.bearer.authorization.k8s.io.${token}`] : [protocol];
  const socket = new WebSocket(address.replace(/^http/, "ws"), protocols);
  socket.binaryType = "arraybuffer";
  return socket;
}

/**
 * Resolves after `ms`, or as soon as `signal` aborts.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function sleep(ms, signal) {
  return new Promise((resolve) => {
    const done = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", done);
      resolve();
    };
    const timer = setTimeout(done, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", done);
  });
}

/** The pause of `poll` is at least this many times the duration of its work, which spares a large cluster. */
const IDLE_FACTOR = 5;
const RETRY_MS = 2000;

/**
 * Repeats `work` until `signal` aborts. It pauses while the tab is hidden.
 * @param {number} intervalMs
 * @param {AbortSignal} signal
 * @param {() => Promise<unknown>} work
 * @param {(error: ApiError) => void} onError
 */
export async function poll(intervalMs, signal, work, onError) {
  while (!signal.aborted) {
    const started = performance.now();
    let pause = intervalMs;
    try {
      await work();
    } catch (thrown) {
      const error = ApiError.from(thrown);
      if (!signal.aborted) onError(error);
      if (error.isTransient) pause = RETRY_MS;
    }
    await sleep(Math.max(pause, Math.min((performance.now() - started) * IDLE_FACTOR, 60_000)), signal);
    while (document.hidden && !signal.aborted) await sleep(500, signal);
  }
}
