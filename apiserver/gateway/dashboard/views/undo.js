// Previews and confirms an undo: of one object, or of a change set.

import { pathOf } from "../client/discovery.js";
import { ApiError, request } from "../client/http.js";
import { WRITE } from "../client/manifests.js";
import { count } from "../model/format.js";
import { editable, toYaml } from "../model/yaml.js";
import { confirm, toast } from "../ui/dialog.js";
import { h } from "../ui/dom.js";
import { diffView } from "../ui/editor.js";
import { checkbox } from "../ui/parts.js";
import { notice } from "../ui/states.js";

const UNDO_PATH = "/kubus/v1/undo";
const SET_PATH = "/kubus/v1/undo/set";
/** How the API server's warning begins if an undo deletes data. */
const DATA_WARNING = "this undo deletes the data of";
/** The end of the API server's message for a commit that only `force` takes back. */
const FORCE_ADVICE = /; check .* add --force .*$/;
/** @type {Record<Change["operation"], string>} */
const ACTIONS = { create: "Restore", update: "Revert", delete: "Delete" };

/** @typedef {Record<string, string | boolean | undefined>} Parameters */
/** @typedef {{ items: Change[], resourceVersion: string, dataLoss?: string[] }} ChangeSet */

/**
 * The requests of one undo, with their warnings and the user's consent to a loss of data.
 * @param {string} path
 * @param {Parameters} parameters
 */
function undoing(path, parameters) {
  /** @type {Set<string>} */
  const warnings = new Set();
  let deleteData = false;
  const send = (/** @type {Parameters} */ more) =>
    request(path, {
      method: "POST",
      query: { ...parameters, ...more, fieldManager: WRITE.fieldManager },
      onWarnings: (texts) => texts.map((text) => warnings.add(text)),
    });
  const deletesData = () => [...warnings].some((text) => text.startsWith(DATA_WARNING));
  const consent = (/** @type {boolean} */ isOn) => {
    deleteData = isOn;
  };
  return {
    deletesData,
    preview: () => send({ dryRun: "All" }),
    notices: () => [
      ...[...warnings].map((text) => notice(text.startsWith(DATA_WARNING) ? "bad" : "busy", text)),
      deletesData() && checkbox("Delete this data", false, consent),
    ],
    commit: async (/** @type {Parameters} */ more = {}) => {
      if (deletesData() && !deleteData) throw new ApiError(409, 'nothing was undone; select "Delete this data" first');
      const shown = warnings.size;
      await send({ ...more, deleteData });
      for (const text of [...warnings].slice(shown)) toast(text, "busy");
    },
  };
}

/**
 * Shows the result of a dry run, and undoes the change once the user confirms it.
 * @param {Kind} kind
 * @param {{ namespace?: string, name: string }} target The parameters that name the object.
 * @param {string} to A resourceVersion, or empty for the state before the last change.
 * @param {() => void} onDone
 */
export async function previewUndo(kind, target, to, onDone) {
  const undo = undoing(UNDO_PATH, { ...target, to });
  const absent = (/** @type {unknown} */ error) => (ApiError.from(error).code === 404 ? null : Promise.reject(error));
  const [current, result] = await Promise.all([
    request(pathOf(kind, target.namespace, target.name)).catch(absent),
    undo.preview(),
  ]);
  const text = (/** @type {KubeObject | null} */ object) => (object ? toYaml(editable(object)) : "");
  const isSecret = kind.id === "secrets";
  // Each dry run of a token Secret may issue another token.
  const comparable = (/** @type {KubeObject} */ object) =>
    text(object.type === "kubernetes.io/service-account-token" ? { ...object, data: null } : object);
  const run = async () => {
    if (current && comparable(await undo.preview()) !== comparable(result))
      throw new ApiError(409, "the object has changed again; close this and review its history");
    await undo.commit();
    onDone();
    return `${kind.kind} ${target.name} restored`;
  };
  const preview = isSecret
    ? notice("neutral", "The values of a Secret are not shown.")
    : diffView(text(current), text(result));
  const effect = current ? "This will change:" : "This will create the object again:";
  confirm({
    title: `Restore ${target.name}${to && ` to version ${to}`}?`,
    action: "Restore",
    danger: undo.deletesData(),
    wide: true,
    content: [...undo.notices(), h("p", {}, `The dry run succeeded. ${effect}`), preview],
    run,
  });
}

/**
 * Shows what taking back a change set does, and does exactly that once the user confirms it.
 * @param {string} title
 * @param {Parameters} scope `commit`, or `namespace` with `since` or `deleted`.
 * @param {(change: Change) => Child} details
 * @param {() => void} onDone
 * @param {string} [conflict] The later change that `force` overrides.
 * @returns {Promise<void>}
 */
export async function previewSet(title, scope, details, onDone, conflict) {
  const undo = undoing(SET_PATH, scope);
  /** @type {ChangeSet} */
  let set;
  try {
    set = await undo.preview();
  } catch (error) {
    const { message } = ApiError.from(error);
    if (scope.force || !FORCE_ADVICE.test(message)) throw error;
    const later = message.replace(FORCE_ADVICE, "").replace("nothing was undone because ", "");
    return previewSet(title, { ...scope, force: true }, details, onDone, later);
  }
  if (set.items.length === 0) return toast("Nothing to undo", "neutral");
  const row = (/** @type {Change} */ change) => {
    const place = change.namespace && change.namespace !== scope.namespace ? ` in ${change.namespace}` : "";
    return h("li", {}, `${ACTIONS[change.operation]} ${change.kind} ${change.name}${place}`, details(change));
  };
  const run = async () => {
    await undo.commit({ unchangedSince: set.resourceVersion });
    onDone();
    return `${count(set.items.length, "change")} made`;
  };
  confirm({
    title,
    action: conflict ? "Undo anyway" : "Undo",
    danger: Boolean(conflict) || undo.deletesData(),
    wide: true,
    content: [
      conflict && notice("bad", `${conflict}. That later change may be lost.`),
      ...undo.notices(),
      h("p", {}, "The dry run succeeded. These changes will be made together:"),
      h("ul", {}, ...set.items.map(row)),
      ...(set.dataLoss
        ? [h("p", {}, "This data will be deleted:"), h("ul", {}, ...set.dataLoss.map((text) => h("li", {}, text)))]
        : []),
    ],
    run,
  });
}
