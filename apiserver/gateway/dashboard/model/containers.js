// The environment and mounts of containers. A value from a Secret or ConfigMap is named, never read.

/** @typedef {{ text: string, kind?: string, name?: string }} Origin A text, after the object that it is about. */

/** @type {(value: Json) => Json[]} */
const list = (value) => (Array.isArray(value) ? value : []);

/**
 * The spec of a pod, or of a workload's pods.
 * @param {KubeObject} object
 */
export const podSpecOf = ({ kind, spec }) =>
  kind === "Pod" ? spec : (spec?.jobTemplate?.spec ?? spec)?.template?.spec;

/** @param {Json} pod */
export const containersOf = (pod) => [...list(pod?.initContainers), ...list(pod?.containers)];

/**
 * @param {Json} container
 * @returns {[name: string, Origin][]}
 */
export function environmentOf({ env, envFrom }) {
  /** @type {(source: Json, text: string) => Origin} */
  const stored = (source, text) => {
    const secret = source.secretRef ?? source.secretKeyRef;
    const { name, key, optional } = secret ?? source.configMapRef ?? source.configMapKeyRef ?? {};
    const detail = `${key ? `key ${key}` : text}${optional ? ", optional" : ""}`;
    return { kind: secret ? "Secret" : "ConfigMap", name, text: detail };
  };
  /** @type {(variable: Json) => Origin} */
  const origin = ({ value = "", valueFrom: from }) => {
    if (!from) return { text: value };
    if (from.secretKeyRef || from.configMapKeyRef) return stored(from, "");
    return { text: `(from ${from.fieldRef?.fieldPath ?? from.resourceFieldRef?.resource ?? Object.keys(from)})` };
  };
  return [
    ...list(envFrom).map(
      (from) => /** @type {[string, Origin]} */ ([`${from.prefix ?? ""}*`, stored(from, "all keys")]),
    ),
    ...list(env).map((variable) => /** @type {[string, Origin]} */ ([variable.name, origin(variable)])),
  ];
}

/**
 * @param {Json} container
 * @param {Json} pod
 * @returns {[path: string, Origin][]}
 */
export function mountsOf({ volumeMounts }, pod) {
  return list(volumeMounts).map(({ name, mountPath, subPath, subPathExpr, readOnly }) => {
    const { name: _, ...volume } = list(pod.volumes).find((one) => one.name === name) ?? {};
    const [type = "volume claim template", source = {}] = Object.entries(volume)[0] ?? [];
    const kind = { configMap: "ConfigMap", secret: "Secret", persistentVolumeClaim: "PersistentVolumeClaim" }[type];
    const details = [!kind && `${type} ${source.path ?? name}`, subPath ?? subPathExpr, readOnly && "read-only"];
    const text = details.filter(Boolean).join(", ");
    return [mountPath, { kind, name: source.name ?? source.secretName ?? source.claimName, text }];
  });
}
