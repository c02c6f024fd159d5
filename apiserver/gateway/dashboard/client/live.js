// Keeps collections and single objects current: list, watch, and list again when the watch cannot resume.

import { rowStatus, servedStatus } from "../model/status.js";
import { pathOf } from "./discovery.js";
import { ApiError, readLines, request, send, sleep } from "./http.js";

const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const PAGE_SIZE = 1000;
const RETRY_MS = 1500;
/** The interval for what cannot be watched, and for errors that a retry is unlikely to fix. */
const POLL_MS = 5000;
/** Changes are reported at most this often. */
const BATCH_MS = 200;

/** @typedef {{ namespace?: string, labelSelector?: string, fieldSelector?: string, table?: boolean, includeObject?: string }} Selection */

/** A live collection. */
export class Live {
  /** @type {Map<string, Row>} */
  #rows = new Map();
  /** @type {{ name: string, type: string, priority: number, description: string }[]} */
  columns = [];
  /** @type {ApiError | null} */
  error = null;
  loaded = false;
  #timer = 0;
  #onChange;

  /**
   * @param {Kind} kind
   * @param {Selection} selection
   * @param {AbortSignal} signal
   * @param {(live: Live) => void} onChange
   */
  constructor(kind, selection, signal, onChange) {
    this.kind = kind;
    this.selection = selection;
    this.signal = signal;
    this.#onChange = onChange;
    this.#run();
  }

  get rows() {
    return [...this.#rows.values()];
  }

  get objects() {
    return this.rows.map((row) => row.object);
  }

  /**
   * The position of a column among a row's cells.
   * @param {string} name
   */
  column(name) {
    return this.columns.findIndex((column) => column.name === name);
  }

  async #run() {
    while (!this.signal.aborted) {
      try {
        const version = await this.#list();
        if (this.kind.verbs.includes("watch")) await this.#watch(version);
        else await sleep(POLL_MS, this.signal);
      } catch (thrown) {
        const error = ApiError.from(thrown);
        // Rows that were loaded stay on the screen while the connection is down.
        if (!this.loaded || !error.isTransient) {
          this.error = error;
          this.#rows.clear();
          this.#report();
        }
        await sleep(error.isTransient ? RETRY_MS : POLL_MS, this.signal);
      }
    }
  }

  /** @param {Record<string, string | number>} extra */
  #options(extra) {
    const { labelSelector, fieldSelector, includeObject, table } = this.selection;
    return {
      query: { labelSelector, fieldSelector, includeObject, ...extra },
      accept: table ? TABLE : undefined,
      signal: this.signal,
    };
  }

  async #list() {
    /** @type {Map<string, Row>} */
    const rows = new Map();
    for (let token = ""; ; ) {
      const options = this.#options({ limit: PAGE_SIZE, continue: token });
      const page = await request(pathOf(this.kind, this.selection.namespace), options);
      if (page.columnDefinitions?.length) this.columns = page.columnDefinitions;
      for (const row of page.rows ?? page.items?.map(wholeRow) ?? []) rows.set(key(row), this.#trim(row));
      token = page.metadata?.continue ?? "";
      // The first load shows each page as it arrives.
      if (!token || !this.loaded) {
        this.#rows = rows;
        this.error = null;
        this.loaded = !token;
        this.#report();
      }
      if (!token) return page.metadata?.resourceVersion ?? "";
    }
  }

  /** @param {string} from */
  async #watch(from) {
    let resourceVersion = from;
    while (!this.signal.aborted) {
      try {
        const options = this.#options({
          resourceVersion,
          allowWatchBookmarks: "true",
        });
        await watch(pathOf(this.kind, this.selection.namespace), options, (type, object) => {
          resourceVersion = object.metadata?.resourceVersion ?? resourceVersion;
          if (type === "BOOKMARK") return;
          for (const row of object.kind === "Table" ? object.rows : [wholeRow(object)]) {
            if (type === "DELETED") this.#rows.delete(key(row));
            else this.#rows.set(key(row), this.#trim(row));
          }
          this.#timer ||= setTimeout(() => this.#report(), BATCH_MS);
        });
      } catch (thrown) {
        const error = ApiError.from(thrown);
        // A user who may list but not watch ends up polling.
        if (!error.isTransient) return sleep(error.code === 410 ? RETRY_MS : POLL_MS, this.signal);
      }
      await sleep(RETRY_MS, this.signal);
    }
  }

  /** @param {Row} row */
  #trim(row) {
    row.object.metadata.managedFields = undefined;
    // Items of a list do not name their kind.
    Object.assign(row.object, {
      apiVersion: this.kind.apiVersion,
      kind: this.kind.kind,
    });
    return row;
  }

  #report() {
    clearTimeout(this.#timer);
    this.#timer = 0;
    if (!this.signal.aborted) this.#onChange(this);
  }
}

/** @type {(object: KubeObject) => Row} */
const wholeRow = (object) => ({ object, cells: [] });

/** @param {Row} row */
export const key = ({ object: { metadata } }) => `${metadata.namespace ?? ""}/${metadata.name}`;

/**
 * Reports events until the server ends the watch.
 * @param {string} path
 * @param {import("./http.js").Options} options
 * @param {(type: string, object: Json) => void} onEvent
 */
async function watch(path, options, onEvent) {
  await readLines(await send(path, { ...options, query: { ...options.query, watch: true } }), (lines) => {
    for (const { type, object } of lines.filter(Boolean).map((line) => JSON.parse(line))) {
      if (type === "ERROR") throw new ApiError(object.code, object.message);
      onEvent(type, object);
    }
  });
}

/** Reads whole objects of one kind. Pods and Jobs are requested as a table, which has their status too. */
export class ObjectReader {
  /** @type {{ name: string }[]} */
  #columns = [];

  /** @param {Kind} kind */
  constructor(kind) {
    this.kind = kind;
  }

  /**
   * @param {import("./http.js").Options} options
   * @returns {import("./http.js").Options}
   */
  options(options) {
    if (!["pods", "jobs.batch"].includes(this.kind.id)) return options;
    return { ...options, accept: TABLE, query: { ...options.query, includeObject: "Object" } };
  }

  /**
   * The objects in a response or watch event.
   * @param {Json} body
   * @returns {KubeObject[]}
   */
  objects(body) {
    const { apiVersion, kind } = this.kind;
    if (body.apiVersion !== "meta.k8s.io/v1" || body.kind !== "Table") return [body];
    // Only the first event of a watch has the columns.
    this.#columns = body.columnDefinitions ?? this.#columns;
    return body.rows.map((/** @type {Row} */ row) => {
      const object = { ...row.object, apiVersion, kind };
      servedStatus.set(object, rowStatus(row, this.#columns));
      return object;
    });
  }

  /**
   * @param {{ namespace?: string, name: string }} target
   * @param {import("./http.js").Options} options
   */
  async get({ namespace, name }, options) {
    return this.objects(await request(pathOf(this.kind, namespace, name), this.options(options)))[0];
  }
}

/**
 * Reports each state of one object, or why there is none. It keeps going after a deletion, which may be undone.
 * @param {Kind} kind
 * @param {{ namespace?: string, name: string }} target
 * @param {AbortSignal} signal
 * @param {(state: KubeObject | ApiError) => void} onChange
 */
export async function followObject(kind, { namespace, name }, signal, onChange) {
  const query = {
    fieldSelector: `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}`,
  };
  const gone = new ApiError(404, `${kind.kind} "${name}" does not exist`);
  const reader = new ObjectReader(kind);
  while (!signal.aborted) {
    const state = await reader.get({ namespace, name }, { signal }).catch(ApiError.from);
    if (signal.aborted) return;
    onChange(state);
    let pause = state instanceof ApiError && !state.isTransient ? POLL_MS : RETRY_MS;
    if (!(state instanceof ApiError) || state.code === 404) {
      await watch(pathOf(kind, namespace), reader.options({ query, signal }), (type, object) => {
        if (type !== "BOOKMARK") onChange(type === "DELETED" ? gone : reader.objects(object)[0]);
      }).catch((error) => {
        pause = ApiError.from(error).isTransient ? RETRY_MS : POLL_MS;
      });
    }
    await sleep(pause, signal);
  }
}
