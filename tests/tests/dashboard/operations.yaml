# A database with two claims, a site with three certificates, a pod that cannot start, and two tenants.
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
  - {apiVersion: v1, kind: ServiceAccount, metadata: {name: app, namespace: shop}}
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: owner, namespace: shop}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin}
    subjects: [{kind: User, name: owner}]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: viewer, namespace: shop}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
    subjects: [{kind: User, name: viewer}]
  - apiVersion: snapshot.storage.k8s.io/v1
    kind: VolumeSnapshotClass
    metadata: {name: local, annotations: {snapshot.storage.kubernetes.io/is-default-class: "true"}}
    driver: kubus.io/local-path
    deletionPolicy: Delete
  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db, namespace: shop}
    spec:
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec:
          terminationGracePeriodSeconds: 0
          containers:
            - name: db
              image: nginx:1.14.2
              volumeMounts: [{name: data, mountPath: /data}, {name: log, mountPath: /log}]
      volumeClaimTemplates:
        - metadata: {name: data}
          spec: {storageClassName: directory, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
        - metadata: {name: log}
          spec: {storageClassName: directory, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - apiVersion: v1
    kind: Pod
    metadata: {name: broken, namespace: shop}
    spec:
      serviceAccountName: app
      containers: [{name: app, image: "nginx:1.14.2", envFrom: [{configMapRef: {name: absent}}]}]
  - apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: front, namespace: shop}
    spec:
      defaultBackend: {service: {name: web, port: {number: 80}}}
      tls: [{secretName: current}, {secretName: old}, {secretName: lost}]
