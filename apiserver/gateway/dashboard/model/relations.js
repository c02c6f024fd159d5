// Which objects refer to which. Edges follow traffic and ownership: Gateway → route → Service → Pod → claim → volume.

import { groupOf } from "../client/discovery.js";
import { matches, podSelector } from "./selector.js";

const GATEWAY_API = "gateway.networking.k8s.io";

/** @typedef {Reference & { optional?: boolean }} Target */
/** @typedef {[from: Target, to: Target]} Edge */

/** @param {Reference} reference */
export const idOf = ({ apiVersion, kind, namespace, name }) =>
  `${groupOf(apiVersion)}/${kind}/${namespace ?? ""}/${name}`;

/** @type {(object: KubeObject) => Reference} */
export const referenceTo = ({ apiVersion, kind, metadata: { namespace, name } }) => ({
  apiVersion,
  kind,
  namespace,
  name,
});

/** @type {(value: Json) => Json[]} */
const list = (value) => (Array.isArray(value) ? value : []);

/**
 * The edges that an object declares.
 * @param {KubeObject} object
 * @param {KubeObject[]} pods The candidates for its selector.
 * @returns {Edge[]}
 */
export function edgesOf(object, pods) {
  const self = referenceTo(object);
  const { namespace } = self;
  const owners = list(object.metadata.ownerReferences).map((owner) => ({
    ...owner,
    namespace,
  }));
  // Workloads reach their pods through owner references.
  const selector = ["Service", "PodDisruptionBudget", "NetworkPolicy"].includes(object.kind) && podSelector(object);
  const selected = selector
    ? pods.filter(({ metadata }) => metadata.namespace === namespace && matches(selector, metadata.labels))
    : [];
  const parents = isRoute(object)
    ? list(object.spec?.parentRefs).map((parent) => gatewayTarget(parent, self, "Gateway"))
    : [];
  return [
    ...[...owners, ...parents].map((from) => /** @type {Edge} */ ([from, self])),
    ...[...selected.map(referenceTo), ...targets(object)].map((to) => /** @type {Edge} */ ([self, to])),
  ].filter((edge) => edge.every((end) => end.name));
}

/** @param {KubeObject} object */
const isRoute = ({ apiVersion, kind }) => groupOf(apiVersion) === GATEWAY_API && kind.endsWith("Route");

/**
 * A Gateway API reference, whose group, kind and namespace have defaults.
 * @param {Json} reference
 * @param {Reference} from
 * @param {string} kind
 * @returns {Target}
 */
function gatewayTarget(reference, from, kind) {
  const group = reference.group ?? (kind === "Gateway" ? GATEWAY_API : "");
  const [apiVersion, namespace] = [group ? `${group}/v1` : "v1", reference.namespace ?? from.namespace];
  return {
    apiVersion,
    kind: reference.kind ?? kind,
    namespace,
    name: reference.name,
  };
}

/**
 * What an object names in its spec.
 * @param {KubeObject} object
 * @returns {Target[]}
 */
function targets(object) {
  const [self, spec] = [referenceTo(object), object.spec ?? {}];
  const { namespace } = self;
  /** @type {(kind: string, name: string, optional?: boolean) => Target} */
  const core = (kind, name, optional) => ({
    apiVersion: "v1",
    kind,
    namespace,
    name,
    optional,
  });
  const storageClass = {
    apiVersion: "storage.k8s.io/v1",
    kind: "StorageClass",
    name: spec.storageClassName,
    optional: true,
  };
  if (isRoute(object)) {
    return list(spec.rules).flatMap((rule) => list(rule.backendRefs).map((to) => gatewayTarget(to, self, "Service")));
  }
  switch (`${groupOf(object.apiVersion)}/${object.kind}`) {
    case "/Pod": {
      const containers = [...list(spec.initContainers), ...list(spec.containers)];
      // Every pod has the token volume; it says nothing about this one.
      const volumes = list(spec.volumes).filter(({ name }) => !name.startsWith("kube-api-access"));
      const sources = [
        ...volumes.flatMap((volume) => [volume, ...list(volume.projected?.sources)]),
        ...containers.flatMap(({ env, envFrom }) => [...list(env).map((one) => one.valueFrom ?? {}), ...list(envFrom)]),
      ];
      return [
        ...sources.flatMap((source) => {
          const map = source.configMap ?? source.configMapRef ?? source.configMapKeyRef;
          const secret = source.secret ?? source.secretRef ?? source.secretKeyRef;
          return [
            core("ConfigMap", map?.name, map?.optional),
            core("Secret", secret?.secretName ?? secret?.name, secret?.optional),
            core("PersistentVolumeClaim", source.persistentVolumeClaim?.claimName),
          ];
        }),
        ...list(spec.imagePullSecrets).map(({ name }) => core("Secret", name)),
        core("ServiceAccount", spec.serviceAccountName === "default" ? "" : spec.serviceAccountName),
        core("Node", spec.nodeName),
      ];
    }
    case "/PersistentVolumeClaim":
      return [spec.volumeName ? core("PersistentVolume", spec.volumeName) : storageClass];
    case "/PersistentVolume":
      return [storageClass];
    case "networking.k8s.io/Ingress": {
      const backends = [
        spec.defaultBackend,
        ...list(spec.rules).flatMap((rule) => list(rule.http?.paths).map((path) => path.backend)),
      ];
      const secrets = list(spec.tls).map((tls) => core("Secret", tls.secretName));
      return [...backends.map((backend) => core("Service", backend?.service?.name)), ...secrets];
    }
    case `${GATEWAY_API}/Gateway`:
    case `${GATEWAY_API}/ListenerSet`:
      return list(spec.listeners).flatMap(({ tls }) =>
        list(tls?.certificateRefs).map((to) => gatewayTarget(to, self, "Secret")),
      );
    case "autoscaling/HorizontalPodAutoscaler":
      return [{ apiVersion: "apps/v1", ...spec.scaleTargetRef, namespace }];
    case "rbac.authorization.k8s.io/RoleBinding":
    case "rbac.authorization.k8s.io/ClusterRoleBinding": {
      const accounts = list(object.subjects).filter((subject) => subject.kind === "ServiceAccount");
      const role = {
        ...object.roleRef,
        apiVersion: object.apiVersion,
        namespace,
      };
      return [
        role,
        ...accounts.map((account) => ({
          namespace,
          ...account,
          apiVersion: "v1",
        })),
      ];
    }
    default:
      return [];
  }
}
