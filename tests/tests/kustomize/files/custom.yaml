apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: backups.example.test}
spec:
  conversion: {webhook: {clientConfig: {service: {name: web, namespace: system}}}}
---
apiVersion: example.test/v1
kind: Backup
metadata: {name: nightly}
spec:
  since: 2024-02-29
  ratio: 1.50
  source: settings
  secretRef: {name: password}
  service: {name: web}
  image: nginx:1.0
  note: $(base_SERVICE)
  path: /var/backups
  selector: {tier: db}
  steps: [{name: dump, retries: 1}, {name: upload}]
  pod: {containers: [{name: dump, image: postgres}]}
---
apiVersion: example.test/v1
kind: Values
metadata:
  name: values
  annotations: {config.kubernetes.io/local-config: "true"}
spec: {tag: 1.20, count: 7, digits: "42", host: shop.example.test, labels: {team: a}, list: [x, z]}
