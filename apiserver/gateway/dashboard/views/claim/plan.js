// Starts a VolumeOperation, after the user has seen the plan from its dry run.

import { ApiError, sleep } from "../../client/http.js";
import { createObject, findObject, newId, patchSpec } from "../../client/objects.js";
import { OPERATIONS } from "../../model/claims.js";
import { confirm } from "../../ui/dialog.js";
import { fill, h } from "../../ui/dom.js";
import { notice } from "../../ui/states.js";
import { isFinished, steps } from "../operations.js";

const POLL_MS = 500;

/**
 * @param {object} options
 * @param {string} options.title
 * @param {string} [options.namespace]
 * @param {Child[]} options.content The form.
 * @param {() => { spec: Json, warning: string | false }} options.read Reads the form.
 */
export function askWithPlan({ title, namespace, content, read }) {
  const progress = h("div");
  const preview = async (/** @type {AbortSignal} */ signal) => {
    // The form is read once, so what runs is what was previewed.
    const { spec, warning } = read();
    const name = `${spec.type.toLowerCase()}-${newId()}`;
    const show = (/** @type {string} */ message) => fill(progress, notice("neutral", message));
    const plan = await dryRun({ namespace, name: `${name}-preview` }, spec, signal, show).finally(() => fill(progress));
    const run = async () => {
      await createObject(OPERATIONS, { namespace, name }, spec);
      return `${spec.type} requested. It continues if you close this page.`;
    };
    const content = [steps(plan), warning && notice("busy", warning)];
    confirm({ title: `${title}?`, action: spec.type, danger: Boolean(warning), wide: true, content, run });
    return "";
  };
  confirm({ title, action: "Preview", content: [...content, progress], run: preview });
}

/**
 * @param {Metadata} metadata
 * @param {object} spec
 * @param {AbortSignal} signal
 * @param {(message: string) => void} onProgress
 * @returns {Promise<string[]>}
 */
async function dryRun(metadata, spec, signal, onProgress) {
  let operation = await createObject(OPERATIONS, metadata, { ...spec, dryRun: true });
  try {
    while (!isFinished(operation)) {
      onProgress(operation.status?.message || "Checking…");
      await sleep(POLL_MS, signal);
      const found = await findObject(OPERATIONS, metadata, signal);
      if (!found) throw new ApiError(404, "the preview was deleted; try again");
      operation = found;
    }
  } finally {
    // The controller deletes a dry run only once it has ended.
    if (!isFinished(operation)) patchSpec(OPERATIONS, operation, { cancel: true }).catch(() => {});
  }
  const { phase, message, log = [] } = operation.status;
  if (phase !== "Succeeded") throw new ApiError(409, `this cannot be done: ${message}`);
  return log;
}
