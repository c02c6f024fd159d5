apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {app: web}
  annotations: {version: 1.10, enabled: true}
  finalizers: [a, b]
spec:
  replicas: 2
  strategy:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      creationTimestamp: null
      labels: {app: web}
    spec:
      serviceAccountName: robot
      initContainers:
      - {name: setup, image: "registry.test:5000/setup@sha256:abc"}
      containers:
      - name: web
        image: nginx:1.27
        args: [--peer=$(base_SERVICE), $(base_PORT), $$(top_SERVICE), "$(top_PORT) $(part_PORT) $$5 $x $(open"]
        env:
        - {name: COUNT, value: "1"}
        - {name: MODE, value: fast}
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: password, key: p}
        envFrom:
        - configMapRef: {name: settings}
        ports:
        - {containerPort: 80, name: http}
        - {containerPort: 53, protocol: UDP}
        - {containerPort: 53, protocol: TCP}
        resources:
          limits: {cpu: "500m", memory: 1Gi}
      - name: web-proxy
        image: envoy
        volumeMounts:
      volumes:
      - name: settings
        configMap: {name: settings, defaultMode: 0644}
      - name: data
        persistentVolumeClaim: {claimName: data}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports:
  - {name: http, port: 80, protocol: TCP}
  - {name: metrics, port: 9090, protocol: TCP}
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {storageClassName: fast}}
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: example.test}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: web
  template:
    spec:
      containers: [{name: db, image: "postgres:17"}]
      volumes: null
  volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: fast}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  jobTemplate:
    spec:
      template:
        spec:
          imagePullSecrets: [{name: password}]
          containers: [{name: report, image: nginx, command: [$(middle_SERVICE)]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  tls: [{secretName: password, hosts: [$(base_SERVICE).example.test]}]
  rules: [{host: www.example.test, http: {paths: [{backend: {service: {name: web}}}]}}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, finalizers: [a]}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: files}
data:
  app.json: '{"server": {"host": "<old>", "port": 1}, "peers": [{"name": "a", "url": "x"}]}'
  app.yaml: |
    server:
        port: 1
        host: 'old'
    peers:
      - name: a
        url: x
