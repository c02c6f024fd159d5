// Shows an object as YAML, and edits it: dry run, diff, then save.

import { objectPath } from "../../client/discovery.js";
import { ApiError, requestExact } from "../../client/http.js";
import { parseManifests, WRITE } from "../../client/manifests.js";
import { can } from "../../client/user.js";
import { editable, toYaml } from "../../model/yaml.js";
import { guardUnsaved } from "../../shell/router.js";
import { confirm } from "../../ui/dialog.js";
import { fill, h } from "../../ui/dom.js";
import { diffView, Editor } from "../../ui/editor.js";
import { button, checkbox, requiring } from "../../ui/parts.js";
import { errorNotice, notice } from "../../ui/states.js";

/** How often a save is attempted when only the status changes under it. */
const ATTEMPTS = 4;

/** @param {KubeObject} object */
const editableText = (object) => toYaml(editable(object));

/** @param {ObjectContext} context */
export function yamlTab(context) {
  const { kind, signal } = context;
  const { name, namespace } = context.object.metadata;
  const path = objectPath(kind, context.object);
  const [toolbar, messages, editor] = [h("div", { class: "toolbar" }), h("div", { class: "results" }), new Editor()];
  const allowed = can({
    verb: "update",
    group: kind.group,
    resource: kind.resource,
    namespace,
    name,
  });
  const reporting = (/** @type {() => Promise<unknown>} */ work) => () => {
    fill(messages);
    return work().catch((error) => fill(messages, errorNotice(error)));
  };
  /** The text when editing began; empty while viewing. */
  let base = "";
  let showsManagedFields = false;

  const refresh = () => {
    const { object } = context;
    if (!base)
      editor.value = toYaml(
        showsManagedFields
          ? object
          : {
              ...object,
              metadata: { ...object.metadata, managedFields: undefined },
            },
      );
  };
  const view = () => {
    base = "";
    editor.readOnly = true;
    const managed = checkbox("Managed fields", showsManagedFields, (checked) => {
      showsManagedFields = checked;
      refresh();
    });
    fill(
      toolbar,
      managed,
      h("span", { class: "spacer" }),
      requiring(button("Edit", reporting(edit), { icon: "edit" }), allowed),
    );
    fill(messages);
    refresh();
  };
  const edit = async () => {
    base = editableText(await requestExact(path));
    [editor.value, editor.readOnly] = [base, false];
    const hint = h(
      "span",
      { class: "muted spacer" },
      "Editing. Nothing is saved before you have seen the result of a dry run.",
    );
    fill(toolbar, hint, button("Cancel", view), button("Review changes", reporting(review), { style: "primary" }));
    editor.focus();
  };
  const review = async () => {
    const objects = await parseManifests(editor.value);
    if (objects.length > 1) throw new ApiError(400, "the editor must contain one object");
    /** @type {string[]} */
    const warnings = [];
    const result = editableText(await replace(path, base, objects[0], "All", (texts) => warnings.push(...texts)));
    if (result === base) return fill(messages, notice("neutral", "The dry run found nothing to change."));
    const run = async () => {
      context.object = await replace(path, base, objects[0], "");
      view();
      return `${kind.kind} ${name} saved`;
    };
    const passed = h("p", {}, "The dry run succeeded. With defaults and admission applied, this will change:");
    const content = [passed, ...warnings.map((text) => notice("busy", text)), diffView(base, result)];
    return confirm({
      title: `Save ${name}?`,
      action: "Save",
      wide: true,
      content,
      run,
    });
  };

  context.onChange(refresh);
  guardUnsaved(signal, () => base !== "" && editor.value !== base);
  view();
  return h("div", { class: "stack grow" }, messages, h("div", { class: "card grow" }, toolbar, editor.element));
}

/**
 * Replaces an object, unless something other than its status has changed since `base`.
 * @param {string} path
 * @param {string} base
 * @param {KubeObject} edited
 * @param {string} dryRun
 * @param {(warnings: string[]) => void} [onWarnings]
 * @returns {Promise<KubeObject>}
 */
async function replace(path, base, edited, dryRun, onWarnings) {
  for (let attempt = 1; ; attempt++) {
    const latest = await requestExact(path);
    if (editableText(latest) !== base) {
      throw new ApiError(
        409,
        "the object was changed while you were editing; copy your changes, cancel and edit again",
      );
    }
    const { resourceVersion, uid } = latest.metadata;
    const body = {
      status: latest.status,
      ...edited,
      metadata: { ...edited.metadata, resourceVersion, uid },
    };
    try {
      return await requestExact(path, {
        method: "PUT",
        body,
        query: { ...WRITE, dryRun },
        onWarnings,
      });
    } catch (error) {
      if (ApiError.from(error).code !== 409 || attempt === ATTEMPTS) throw error;
    }
  }
}
