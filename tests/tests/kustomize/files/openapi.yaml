paths:
  /apis/example.test/v1/backups:
    get: {x-kubernetes-group-version-kind: {group: example.test, version: v1, kind: Backup}}
definitions:
  Backup:
    x-kubernetes-group-version-kind: [{group: example.test, version: v1, kind: Backup}]
    properties: {spec: {$ref: "#/definitions/Spec"}}
  Spec:
    properties:
      steps: {type: array, items: {type: object}, x-kubernetes-patch-strategy: merge, x-kubernetes-patch-merge-key: name}
