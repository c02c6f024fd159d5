// One word and one colour for the state that an object reports. `kubus why` does the diagnosis.

/** @type {[Tone, RegExp][]} */
const TONES = [
  ["bad", /Err|Fail|BackOff|Invalid|NotReady|OOMKilled|Evicted|Lost|Unknown|Denied|Unhealthy|CannotRun|ExitCode/],
  ["busy", /Pending|Creating|Initializing|Init:|Terminating|Disabled|Gated|Released|Warning|Suspended/],
  ["good", /^(Running|Ready|Active|Bound|Available|Healthy|Approved|Approved,Issued)$/],
];

/**
 * @param {string} word
 * @returns {Tone}
 */
export const toneOf = (word) => TONES.find(([, pattern]) => pattern.test(word))?.[0] ?? "neutral";

/**
 * @param {KubeObject} object
 * @param {string} type
 * @returns {Json}
 */
export function condition(object, type) {
  return conditionsOf(object).find((one) => one.type === type);
}

/**
 * A custom resource may have anything in this field.
 * @param {KubeObject} object
 * @returns {Json[]}
 */
export const conditionsOf = ({ status }) =>
  Array.isArray(status?.conditions) ? status.conditions.filter(Boolean) : [];

/**
 * The state in a row of the API server's table, as `kubus get` shows it.
 * @param {Row} row
 * @param {{ name: string }[]} columns
 * @returns {{ text: string, tone: Tone }}
 */
export function rowStatus({ cells }, columns) {
  const [text, fraction] = ["Status", "Ready"].map((name) => cells[columns.findIndex((one) => one.name === name)]);
  const [ready, wanted] = String(fraction).split("/").map(Number);
  const tone = toneOf(text);
  return tone === "good" && ready < wanted ? { text: `${text}, ${fraction} ready`, tone: "busy" } : { text, tone };
}

/**
 * The states of pods and Jobs, whose rules only the API server has. `ObjectReader` fills this in.
 * @type {WeakMap<KubeObject, { text: string, tone: Tone }>}
 */
export const servedStatus = new WeakMap();

/**
 * @param {KubeObject} object
 * @returns {{ text: string, tone: Tone } | null}
 */
export function statusOf(object) {
  const served = servedStatus.get(object);
  if (served) return served;
  const { spec, status } = object;
  const word = (/** @type {string} */ text) => ({ text, tone: toneOf(text) });
  /** @type {(ready: number | undefined, wanted: number) => { text: string, tone: Tone }} */
  const replicas = (ready = 0, wanted) => ({
    text: `${ready}/${wanted} ready`,
    tone: wanted === 0 ? "neutral" : ready >= wanted ? "good" : ready ? "busy" : "bad",
  });
  if (object.metadata.deletionTimestamp) return word("Terminating");
  switch (`${object.apiVersion} ${object.kind}`) {
    case "v1 Node":
      if (condition(object, "Ready")?.status !== "True") return word("NotReady");
      return spec?.unschedulable ? { text: "Cordoned", tone: "busy" } : word("Ready");
    case "apps/v1 Deployment": {
      const ready = replicas(status?.readyReplicas, spec.replicas);
      const hasOldPods = status?.replicas > (status?.updatedReplicas ?? 0);
      return hasOldPods && ready.tone === "good" ? { text: `${ready.text}, updating`, tone: "busy" } : ready;
    }
    case "apps/v1 ReplicaSet":
    case "apps/v1 StatefulSet":
    case "v1 ReplicationController":
      return replicas(status?.readyReplicas, spec.replicas);
    case "apps/v1 DaemonSet":
      return replicas(status?.numberReady, status?.desiredNumberScheduled ?? 0);
  }
  if (typeof status?.phase === "string") return word(status.phase);
  const ready = condition(object, "Ready") ?? condition(object, "Programmed");
  return ready ? word(ready.status === "True" ? "Ready" : "NotReady") : null;
}
