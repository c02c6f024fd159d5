// Scale, restart, cordon, drain and delete.

import { objectPath } from "../../client/discovery.js";
import { ApiError, request } from "../../client/http.js";
import { WRITE } from "../../client/manifests.js";
import { can } from "../../client/user.js";
import { count } from "../../model/format.js";
import { confirm, toast } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { button, requiring } from "../../ui/parts.js";
import { notice } from "../../ui/states.js";
import { askToDrain } from "./drain.js";

const RESTARTABLE = ["deployments.apps", "statefulsets.apps", "daemonsets.apps"];

/**
 * @param {string} path
 * @param {object} body
 */
const patch = (path, body) =>
  request(path, {
    method: "PATCH",
    repeatable: true,
    type: "application/merge-patch+json",
    body,
    query: { fieldManager: WRITE.fieldManager },
  });

/** @param {ObjectContext} context */
export function actionsFor(context) {
  const { kind, object } = context;
  const { name, namespace, uid } = object.metadata;
  const path = objectPath(kind, object);
  const where = namespace ? ` in ${namespace}` : "";
  const allowed = (/** @type {string} */ verb, subresource = "") =>
    can({
      verb,
      group: kind.group,
      resource: kind.resource,
      subresource,
      namespace,
      name,
    });
  /** @type {(label: string, icon: import("../../ui/icons.js").Icon, may: Promise<boolean>, start: () => unknown) => HTMLElement} */
  const action = (label, icon, may, start) => {
    const guarded = () => (async () => start())().catch((error) => toast(ApiError.from(error).sentence, "bad"));
    return requiring(
      button(label, guarded, {
        icon,
        style: icon === "trash" ? "danger" : undefined,
      }),
      may,
    );
  };

  const scale = async () => {
    const current = (await request(`${path}/scale`)).spec.replicas ?? 0;
    const input = h("input", {
      type: "number",
      min: 0,
      max: 2 ** 31 - 1,
      step: 1,
      required: true,
      value: current,
    });
    const owner = context.object.metadata.ownerReferences?.find(({ controller }) => controller);
    const run = async () => {
      await patch(`${path}/scale`, { spec: { replicas: input.valueAsNumber } });
      return `${name} scaled to ${count(input.valueAsNumber, "replica")}`;
    };
    const warning =
      owner && notice("busy", `${owner.kind} ${owner.name} controls this ${kind.kind} and may scale it back.`);
    confirm({
      title: `Scale ${name}`,
      action: "Scale",
      content: [h("label", { class: "field" }, `Replicas (now ${current})`, input), warning],
      run,
    });
    input.select();
  };
  const restart = () => {
    const run = async () => {
      if (context.object.spec.paused) throw new ApiError(409, "the rollout is paused; resume it first");
      const annotations = {
        "kubectl.kubernetes.io/restartedAt": new Date().toISOString(),
      };
      await patch(path, { spec: { template: { metadata: { annotations } } } });
      return `${name} is restarting`;
    };
    const content = [h("p", {}, `Its pods${where} are replaced according to its update strategy.`)];
    confirm({ title: `Restart ${name}?`, action: "Restart", content, run });
  };
  const cordon = async (/** @type {boolean} */ unschedulable) => {
    await patch(path, { spec: { unschedulable: unschedulable || null } });
    toast(`${name} ${unschedulable ? "cordoned" : "uncordoned"}`);
  };
  const remove = () => {
    const run = async () => {
      await request(path, {
        method: "DELETE",
        body: { propagationPolicy: "Background", preconditions: { uid } },
      });
      return `${kind.kind} ${name} deleted`;
    };
    const extent = {
      namespaces: "everything in it",
      "customresourcedefinitions.apiextensions.k8s.io": "all objects of its kind",
    }[kind.id];
    const content = [h("p", {}, `This deletes the ${kind.kind}${where} and ${extent ?? "the objects that it owns"}.`)];
    confirm({
      title: `Delete ${name}?`,
      action: "Delete",
      danger: true,
      content,
      run,
    });
  };

  const [isNode, isCordoned] = [kind.id === "nodes", Boolean(object.spec?.unschedulable)];
  return [
    kind.subresources.includes("scale") && action("Scale", "scale", allowed("patch", "scale"), scale),
    RESTARTABLE.includes(kind.id) && action("Restart", "restart", allowed("patch"), restart),
    isNode &&
      action(isCordoned ? "Uncordon" : "Cordon", isCordoned ? "check" : "pause", allowed("patch"), () =>
        cordon(!isCordoned),
      ),
    isNode && action("Drain", "drain", allowed("patch"), () => askToDrain(name, () => cordon(true))),
    kind.verbs.includes("delete") && action("Delete", "trash", allowed("delete"), remove),
  ];
}
