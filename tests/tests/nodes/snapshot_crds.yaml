# The three kinds of the snapshot API, with just the fields that Kubus reads and writes. They have the types of the published
# CRDs, and unknown fields are pruned, so a wrong type or name in a controller's write shows here too. So does a
# change of a field that those CRDs make immutable.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotclasses.snapshot.storage.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names: {kind: VolumeSnapshotClass, plural: volumesnapshotclasses}
  versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [driver, deletionPolicy]
          properties:
            driver: {type: string}
            deletionPolicy: {type: string, enum: [Delete, Retain]}
            parameters: {type: object, additionalProperties: {type: string}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshots.snapshot.storage.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: snapshot.storage.k8s.io
  scope: Namespaced
  names: {kind: VolumeSnapshot, plural: volumesnapshots}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [source]
              properties:
                volumeSnapshotClassName: {type: string}
                source:
                  type: object
                  maxProperties: 1
                  x-kubernetes-validations: [{rule: self == oldSelf}]
                  properties:
                    persistentVolumeClaimName: {type: string}
                    volumeSnapshotContentName: {type: string}
            status:
              type: object
              properties:
                boundVolumeSnapshotContentName: {type: string}
                readyToUse: {type: boolean}
                creationTime: {type: string, format: date-time}
                restoreSize: {x-kubernetes-int-or-string: true}
                error:
                  type: object
                  properties: {message: {type: string}, time: {type: string, format: date-time}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumesnapshotcontents.snapshot.storage.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for tests"}
spec:
  group: snapshot.storage.k8s.io
  scope: Cluster
  names: {kind: VolumeSnapshotContent, plural: volumesnapshotcontents}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              required: [driver, deletionPolicy, source, volumeSnapshotRef]
              x-kubernetes-validations: [{rule: has(self.sourceVolumeMode) == has(oldSelf.sourceVolumeMode)}]
              properties:
                driver: {type: string}
                deletionPolicy: {type: string, enum: [Delete, Retain]}
                volumeSnapshotClassName: {type: string}
                sourceVolumeMode: {type: string, x-kubernetes-validations: [{rule: self == oldSelf}]}
                source:
                  type: object
                  maxProperties: 1
                  x-kubernetes-validations: [{rule: self == oldSelf}]
                  properties: {volumeHandle: {type: string}, snapshotHandle: {type: string}}
                volumeSnapshotRef:
                  type: object
                  required: [namespace, name]
                  x-kubernetes-validations: [{rule: self.__namespace__ != ""}]
                  properties:
                    apiVersion: {type: string}
                    kind: {type: string}
                    namespace: {type: string}
                    name: {type: string}
                    uid: {type: string}
                    resourceVersion: {type: string}
            status:
              type: object
              properties:
                snapshotHandle: {type: string}
                readyToUse: {type: boolean}
                creationTime: {type: integer, format: int64}
                restoreSize: {type: integer, format: int64, minimum: 0}
                error:
                  type: object
                  properties: {message: {type: string}, time: {type: string, format: date-time}}
