nameReference:
- kind: ConfigMap
  fieldSpecs: [{kind: Backup, path: spec/source}]
- kind: Service
  version: v1
  fieldSpecs: [{kind: Backup, group: example.test, path: spec/service}]
varReference: [{kind: Backup, path: spec/note}]
