// Drains a node as `kubus drain --ignore-daemonsets` does: through evictions, which honour disruption budgets.

import { ApiError, request, sleep } from "../../client/http.js";
import { count } from "../../model/format.js";
import { confirm } from "../../ui/dialog.js";
import { fill, h } from "../../ui/dom.js";
import { badge, checkbox, plainTable } from "../../ui/parts.js";

const RETRY_MS = 2000;

/**
 * Whether a pod stays, and what evicting it would lose.
 * @param {KubeObject} pod
 */
function classify({ metadata, spec, status }) {
  const owner = metadata.ownerReferences?.find(({ controller }) => controller);
  const isRunning = !["Succeeded", "Failed"].includes(status?.phase);
  return {
    stays:
      metadata.annotations?.["kubernetes.io/config.mirror"] !== undefined || (isRunning && owner?.kind === "DaemonSet"),
    isUnmanaged: isRunning && !owner,
    hasData: isRunning && Boolean(spec.volumes?.some((/** @type {Json} */ volume) => volume.emptyDir)),
  };
}

/**
 * @param {string} node
 * @param {() => Promise<void>} cordon
 */
export async function askToDrain(node, cordon) {
  /** @type {() => Promise<KubeObject[]>} */
  const leaving = async () => {
    const { items } = await request("/api/v1/pods", {
      query: { fieldSelector: `spec.nodeName=${node}` },
    });
    return items.filter((/** @type {KubeObject} */ pod) => !classify(pod).stays);
  };
  const accepted = { isUnmanaged: false, hasData: false };
  const table = h("div", { class: "scrolling" });
  /** @type {Map<string | undefined, Child>} */
  const progress = new Map();
  const draw = (/** @type {KubeObject[]} */ pods) => {
    const row = (/** @type {KubeObject} */ pod) => {
      const { isUnmanaged, hasData } = classify(pod);
      const risks = [isUnmanaged && "No controller", hasData && "Has emptyDir data"].filter(Boolean).join(", ");
      return [
        pod.metadata.name,
        pod.metadata.namespace,
        progress.get(pod.metadata.uid) ??
          (risks ? badge(risks, "busy") : h("span", { class: "muted" }, "Safe to evict")),
      ];
    };
    fill(table, pods.length > 0 && plainTable(["Pod", "Namespace", "Status"], pods.map(row)));
  };
  const checked = async () => {
    const pods = await leaving();
    draw(pods);
    const isRefused = (/** @type {keyof typeof accepted} */ risk) =>
      !accepted[risk] && pods.some((pod) => classify(pod)[risk]);
    if (isRefused("isUnmanaged"))
      throw new ApiError(409, "some pods have no controller to replace them; allow their eviction to continue");
    if (isRefused("hasData"))
      throw new ApiError(409, "some pods keep data in emptyDir volumes; allow its deletion to continue");
    return pods;
  };
  const run = async (/** @type {AbortSignal} */ signal) => {
    await checked();
    await cordon();
    // Pods that tolerate the cordon may come back, so only those that are here now count.
    let pods = await checked();
    const uids = new Set(pods.map(({ metadata }) => metadata.uid));
    while (pods.length > 0) {
      for (const pod of pods) progress.set(pod.metadata.uid, await evict(pod, signal));
      draw(pods);
      await sleep(RETRY_MS, signal);
      signal.throwIfAborted();
      pods = (await leaving()).filter(({ metadata }) => uids.has(metadata.uid));
    }
    return `${node} drained`;
  };
  const pods = await leaving();
  draw(pods);
  const option = (/** @type {string} */ label, /** @type {keyof typeof accepted} */ risk) =>
    checkbox(label, false, (isOn) => Object.assign(accepted, { [risk]: isOn }));
  const content = [
    h(
      "p",
      {},
      `This cordons the node and evicts ${count(pods.length, "pod")}. DaemonSet and static pods stay. Closing this dialog stops the evictions.`,
    ),
    table,
    option("Evict pods that have no controller; they do not come back", "isUnmanaged"),
    option("Delete the data in emptyDir volumes", "hasData"),
  ];
  confirm({
    title: `Drain ${node}?`,
    action: "Drain",
    danger: true,
    wide: true,
    content,
    run,
  });
}

/**
 * Asks for one eviction and returns the pod's state.
 * @param {KubeObject} pod
 * @param {AbortSignal} signal
 */
async function evict({ metadata: { name, namespace, uid, deletionTimestamp } }, signal) {
  const body = {
    apiVersion: "policy/v1",
    kind: "Eviction",
    metadata: { name, namespace },
    deleteOptions: { preconditions: { uid } },
  };
  try {
    if (!deletionTimestamp)
      await request(`/api/v1/namespaces/${namespace}/pods/${name}/eviction`, {
        method: "POST",
        repeatable: true,
        body,
        signal,
      });
  } catch (thrown) {
    const error = ApiError.from(thrown);
    if (error.code === 429) return badge("Waiting for its disruption budget", "busy");
    if (![404, 409].includes(error.code)) throw error;
  }
  return badge("Terminating");
}
