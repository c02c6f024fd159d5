# The three kinds of the snapshot API, with just the fields that Kubus reads and writes. They have the types of the published
# CRDs, and unknown fields are pruned, so a wrong type or name in a controller's write shows here too. So does a
# change of a field that those CRDs make immutable. Keep each schema construct that the published CRDs use.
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
      additionalPrinterColumns: [{name: Size, type: string, jsonPath: .status.restoreSize}]
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              required: [source]
              properties:
                volumeSnapshotClassName: {type: string, x-kubernetes-validations: [{rule: size(self) != 0, message: is empty}]}
                source:
                  type: object
                  oneOf: [{required: [persistentVolumeClaimName]}, {required: [volumeSnapshotContentName]}]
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
                restoreSize: {type: string, x-kubernetes-int-or-string: true, pattern: '^\+?[0-9.]+([a-zA-Z]i?)?$'}
                error:
                  type: object
                  properties: {message: {type: string}, time: {type: string, format: date-time}}
    - name: v1beta1
      served: false
      storage: false
      deprecated: true
      deprecationWarning: Use v1.
      schema: {openAPIV3Schema: {type: object}}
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
                  oneOf: [{required: [volumeHandle]}, {required: [snapshotHandle]}]
                  x-kubernetes-validations: [{rule: self == oldSelf}]
                  properties: {volumeHandle: {type: string}, snapshotHandle: {type: string}}
                volumeSnapshotRef:
                  type: object
                  required: [namespace, name]
                  x-kubernetes-map-type: atomic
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
