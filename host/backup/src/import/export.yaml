apiVersion: v1
items:
- apiVersion: v1
  kind: Namespace
  metadata: {name: shop, uid: shop}
- apiVersion: v1
  kind: Secret
  metadata:
    name: password
    namespace: shop
  type: Opaque
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db, namespace: shop}
  spec:
    replicas: 1
    persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
    template: {spec: {containers: [{envFrom: [{secretRef: {name: password}}]}]}}
    volumeClaimTemplates: [{metadata: {name: data}}]
- apiVersion: v1
  kind: Pod
  metadata: {name: db-0, namespace: shop, ownerReferences: [{kind: StatefulSet, name: db, controller: true}]}
  spec: {volumes: [{persistentVolumeClaim: {claimName: data-db-0}}]}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: data-db-0, namespace: shop, uid: data}
  spec: {storageClassName: local-path, volumeName: pvc-1}
  status: {phase: Bound}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: readers}
  roleRef: {kind: ClusterRole, name: reader}
  subjects: [{kind: ServiceAccount, namespace: shop, name: default}, {kind: User, name: jane}]
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: reader}}
- {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: unrelated}}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: middlewares.traefik.io}
  spec: {group: traefik.io, names: {kind: Middleware, plural: middlewares}}
- {apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: auth, namespace: shop}, spec: {basicAuth: {}}}
kind: List
