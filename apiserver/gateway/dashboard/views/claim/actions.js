// The dialogs that expand and move a claim.

import { ApiError } from "../../client/http.js";
import { listObjects, patchSpec } from "../../client/objects.js";
import { CLAIMS, HOSTNAME, hostnameOf, isLocal, movingTogether, sizeOf } from "../../model/claims.js";
import { quantity } from "../../model/format.js";
import { statusOf } from "../../model/status.js";
import { confirm } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { field, select } from "../../ui/parts.js";
import { notice } from "../../ui/states.js";
import { askWithPlan } from "./plan.js";

/** @param {KubeObject} claim */
export function askToExpand(claim) {
  const { name } = claim.metadata;
  const size = h("input", { required: true, value: claim.spec.resources.requests.storage });
  const run = async () => {
    const storage = size.value.trim();
    if (!(quantity(storage) > quantity(sizeOf(claim))))
      throw new ApiError(422, `enter a size above ${sizeOf(claim)}, with a unit such as Mi or Gi`);
    await patchSpec(CLAIMS, claim, { resources: { requests: { storage } } });
    return `Requested ${storage} for ${name}`;
  };
  const content = [field(`Size (now ${sizeOf(claim)})`, size), h("p", {}, "A claim cannot shrink again.")];
  confirm({ title: `Expand ${name}`, action: "Expand", content, run });
  size.select();
}

/**
 * The choices of a node, the usable ones first.
 * @param {KubeObject[]} nodes
 * @returns {[string, string][]}
 */
export function nodeChoices(nodes) {
  const isUsable = (/** @type {KubeObject} */ node) => Number(statusOf(node)?.tone === "good");
  return nodes
    .toSorted((one, other) => isUsable(other) - isUsable(one))
    .map((node) => [node.metadata.name, `${node.metadata.name} (${statusOf(node)?.text})`]);
}

/** @param {KubeObject} claim */
export async function askToMove({ metadata: { namespace, name }, spec }) {
  const [volumes, nodes, pods] = await Promise.all(
    ["persistentvolumes", "nodes", "pods"].map((id) => listObjects(id, namespace)),
  );
  const local = volumes.filter(
    (volume) => isLocal(volume) && volume.status?.phase === "Bound" && volume.spec.claimRef?.namespace === namespace,
  );
  const volume = local.find(({ metadata }) => metadata.name === spec.volumeName);
  if (!volume) throw new ApiError(409, "only a claim that is bound to a volume of kubus.io/local-path can be moved");
  const others = nodes.filter(({ metadata }) => (metadata.labels?.[HOSTNAME] ?? metadata.name) !== hostnameOf(volume));
  if (others.length === 0) throw new ApiError(409, "the cluster has no other node");

  const claims = movingTogether(
    name,
    pods,
    local.map(({ spec }) => spec.claimRef.name),
  );
  const target = select("Node", nodeChoices(others), "");
  const force = h("input", { type: "checkbox" });
  askWithPlan({
    title: `Move ${name}`,
    namespace,
    content: [
      field(`From ${hostnameOf(volume)} to`, target),
      claims.length > 1 && notice("neutral", `The other claims of its pods move too: ${claims.slice(1).join(", ")}.`),
      h("label", { class: "check" }, force, "Delete pods that no controller creates again (--force)"),
    ],
    read: () => ({
      spec: { type: "Move", claims, move: { toNode: target.value, force: force.checked } },
      warning: `The pods stop for the last part of the copy.${force.checked ? " Those without a controller do not come back." : ""} Snapshots stay on the old node.`,
    }),
  });
}
