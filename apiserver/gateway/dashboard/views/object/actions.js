// Scale, restart, cordon, drain, run, suspend, expand, move and delete.

import { objectPath } from "../../client/discovery.js";
import { ApiError, request, requestExact } from "../../client/http.js";
import { WRITE } from "../../client/manifests.js";
import { can } from "../../client/user.js";
import { count } from "../../model/format.js";
import { manualJob } from "../../model/jobs.js";
import { href } from "../../shell/router.js";
import { confirm, toast } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { button, field, requiring } from "../../ui/parts.js";
import { notice } from "../../ui/states.js";
import { askToExpand, askToMove } from "../claim/actions.js";
import { askToDrain } from "./drain.js";

export const RESTARTABLE = ["deployments.apps", "statefulsets.apps", "daemonsets.apps"];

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

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 */
export async function restartWorkload(kind, object) {
  if (object.spec.paused) throw new ApiError(409, "the rollout is paused; resume it first");
  const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
  await patch(objectPath(kind, object), { spec: { template: { metadata: { annotations } } } });
}

/**
 * @param {Kind} kind
 * @param {KubeObject} object
 */
export const deleteObject = (kind, object) =>
  request(objectPath(kind, object), {
    method: "DELETE",
    body: { propagationPolicy: "Background", preconditions: { uid: object.metadata.uid } },
  });

/**
 * What is deleted with an object.
 * @param {Kind} kind
 */
export const extentOf = ({ id }) =>
  ({ namespaces: "everything in it", "customresourcedefinitions.apiextensions.k8s.io": "all objects of its kind" })[
    id
  ] ?? "the objects that it owns";

/** @param {ObjectContext} context */
export function actionsFor(context) {
  const { kind, object } = context;
  const { name, namespace } = object.metadata;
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
      content: [field(`Replicas (now ${current})`, input), warning],
      run,
    });
    input.select();
  };
  const restart = () => {
    const run = async () => {
      await restartWorkload(kind, context.object);
      return `${name} is restarting`;
    };
    const content = [h("p", {}, `Its pods${where} are replaced according to its update strategy.`)];
    confirm({ title: `Restart ${name}?`, action: "Restart", content, run });
  };
  const cordon = async (/** @type {boolean} */ unschedulable) => {
    await patch(path, { spec: { unschedulable: unschedulable || null } });
    toast(`${name} ${unschedulable ? "cordoned" : "uncordoned"}`);
  };
  const suspend = async (/** @type {boolean} */ suspend) => {
    await patch(path, { spec: { suspend } });
    toast(`${name} ${suspend ? "suspended" : "resumed"}`);
  };
  const runNow = () => {
    const run = async () => {
      const body = manualJob(await requestExact(path));
      await request(`/apis/batch/v1/namespaces/${namespace}/jobs`, { method: "POST", body, query: WRITE });
      location.assign(href(["jobs.batch", namespace ?? "", body.metadata.name]));
      return `Job ${body.metadata.name} created`;
    };
    const content = [
      h("p", {}, `This creates a Job${where}, even if the CronJob is suspended or another Job is running.`),
    ];
    confirm({ title: `Run ${name} now?`, action: "Run", content, run });
  };
  const remove = () => {
    const run = async () => {
      await deleteObject(kind, object);
      return `${kind.kind} ${name} deleted`;
    };
    const content = [h("p", {}, `This deletes the ${kind.kind}${where} and ${extentOf(kind)}.`)];
    confirm({
      title: `Delete ${name}?`,
      action: "Delete",
      danger: true,
      content,
      run,
    });
  };

  const [isNode, isCordoned] = [kind.id === "nodes", Boolean(object.spec?.unschedulable)];
  const [isCronJob, isSuspended] = [kind.id === "cronjobs.batch", Boolean(object.spec?.suspend)];
  const isClaim = kind.id === "persistentvolumeclaims";
  return [
    isClaim && action("Expand", "scale", allowed("patch"), () => askToExpand(context.object)),
    isClaim &&
      action("Move", "drain", can({ verb: "patch", resource: "persistentvolumes" }), () => askToMove(context.object)),
    isCronJob &&
      action("Run now", "play", can({ verb: "create", group: "batch", resource: "jobs", namespace }), runNow),
    isCronJob &&
      action(isSuspended ? "Resume" : "Suspend", isSuspended ? "check" : "pause", allowed("patch"), () =>
        suspend(!isSuspended),
      ),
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
