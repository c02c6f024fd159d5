// Selects rows of a table, and deletes or restarts them together.

import { objectPath } from "../client/discovery.js";
import { ApiError, request } from "../client/http.js";
import { key } from "../client/live.js";
import { count } from "../model/format.js";
import { confirm } from "../ui/dialog.js";
import { h, update } from "../ui/dom.js";
import { button, plainTable } from "../ui/parts.js";
import { notice } from "../ui/states.js";
import { deleteObject, extentOf, RESTARTABLE, restartWorkload } from "./object/actions.js";

/** Objects in one action. */
const SELECTION_LIMIT = 500;
/** Failures that the dialog names. */
const FAILURE_LIMIT = 5;

/** @param {Kind} kind */
export function bulkActions(kind) {
  /** @type {Set<string | undefined>} By uid, so that a new object of the same name is not selected. */
  let chosen = new Set();
  /** @type {Row[]} */
  let shown = [];
  const element = h("div", { class: "toolbar bulk", hidden: true });
  const uidOf = (/** @type {Row} */ row) => row.object.metadata.uid;
  /** @type {(label: string, run: (object: KubeObject) => Promise<unknown>, effect: string) => HTMLElement} */
  const action = (label, run, effect) =>
    button(
      label,
      () =>
        ask(
          kind,
          label,
          effect,
          shown.filter((row) => chosen.has(uidOf(row))),
          run,
          () => choose([]),
        ),
      {
        icon: label === "Delete" ? "trash" : "restart",
        style: label === "Delete" ? "danger" : undefined,
      },
    );
  const restart = async (/** @type {KubeObject} */ object) =>
    restartWorkload(kind, await request(objectPath(kind, object)));
  const choose = (/** @type {Row[]} */ rows) => {
    chosen = new Set(rows.slice(0, SELECTION_LIMIT).map(uidOf));
    for (const box of element.parentElement?.querySelectorAll("input") ?? []) box.checked = chosen.has(box.value);
    element.hidden = chosen.size === 0;
    update(element, [chosen.size, shown.length], () => [
      h("strong", {}, `${chosen.size} selected`),
      button(
        shown.length > SELECTION_LIMIT ? `Select the first ${SELECTION_LIMIT}` : "Select all",
        () => choose(shown),
        { style: "quiet" },
      ),
      button("Clear", () => choose([]), { style: "quiet" }),
      RESTARTABLE.includes(kind.id) && action("Restart", restart, "Their pods are replaced."),
      action("Delete", (object) => deleteObject(kind, object), `Each is deleted with ${extentOf(kind)}.`),
    ]);
  };
  return {
    element,
    /** Rows that are gone or filtered out leave the selection, so no action reaches what the user cannot see. */
    show(/** @type {Row[]} */ rows) {
      shown = rows;
      if (chosen.size > 0) choose(rows.filter((row) => chosen.has(uidOf(row))));
    },
    checkbox(/** @type {Row} */ row) {
      const uid = uidOf(row);
      const onchange = () => choose(shown.filter((one) => chosen.has(uidOf(one)) !== (uidOf(one) === uid)));
      const label = `Select ${row.object.metadata.name}`;
      const box = h("input", { type: "checkbox", value: uid, checked: chosen.has(uid), "aria-label": label, onchange });
      return h("label", { class: "pick" }, box);
    },
  };
}

/**
 * One failure does not stop the rest, and confirming again repeats only those that failed.
 * @param {Kind} kind
 * @param {string} label
 * @param {string} effect
 * @param {Row[]} rows
 * @param {(object: KubeObject) => Promise<unknown>} apply
 * @param {() => void} onDone
 */
function ask(kind, label, effect, rows, apply, onDone) {
  const [pending, things] = [new Set(rows), rows.length === 1 ? `1 ${kind.kind}` : `${rows.length} ${kind.title}`];
  const run = async (/** @type {AbortSignal} */ signal) => {
    /** @type {string[]} */
    const failures = [];
    for (const row of pending) {
      if (signal.aborted) return `Stopped with ${count(pending.size, "object")} left`;
      await apply(row.object).then(
        () => pending.delete(row),
        (error) => failures.push(`${key(row)}: ${ApiError.from(error).message}`),
      );
    }
    if (failures.length > 0)
      throw new ApiError(
        -1,
        `${failures.length} of ${rows.length} failed. ${failures.slice(0, FAILURE_LIMIT).join("; ")}`,
      );
    onDone();
    return `${things} ${label.toLowerCase().replace(/e?$/, "ed")}`;
  };
  const names = rows.map(({ object: { metadata } }) => [metadata.name, metadata.namespace]);
  const list = h("div", { class: "scrolling" }, plainTable(["Name", kind.namespaced ? "Namespace" : ""], names));
  const content = [notice("neutral", effect), list];
  confirm({ title: `${label} ${things}?`, action: label, danger: label === "Delete", content, run });
}
