# Prometheus and Traefik with nothing but their service account to find and verify the API.
apiVersion: v1
kind: ServiceAccount
metadata: {name: addons}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: addons}
rules:
- apiGroups: ["", discovery.k8s.io, networking.k8s.io]
  resources: [nodes, nodes/proxy, nodes/metrics, services, endpoints, pods, secrets, configmaps, namespaces, endpointslices, ingresses, ingressclasses]
  verbs: [get, list, watch]
- {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: addons}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: addons}
subjects: [{kind: ServiceAccount, name: addons, namespace: default}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: |
    global: {scrape_interval: 2s}
    scrape_configs:
    - job_name: apiservers
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: endpoints}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name], action: keep, regex: "kubernetes;https"}
    - job_name: nodes
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - {source_labels: [__meta_kubernetes_node_name], target_label: __metrics_path__, replacement: "/api/v1/nodes/$1/proxy/metrics"}
    - job_name: cadvisor
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - {source_labels: [__meta_kubernetes_node_name], target_label: __metrics_path__, replacement: "/api/v1/nodes/$1/proxy/metrics/cadvisor"}
    - job_name: resource
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - {source_labels: [__meta_kubernetes_node_name], target_label: __metrics_path__, replacement: "/api/v1/nodes/$1/proxy/metrics/resource"}
    - job_name: kubelet
      scheme: https
      metrics_path: /metrics
      tls_config: {insecure_skip_verify: true}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
    - job_name: kubelet-cadvisor
      scheme: https
      metrics_path: /metrics/cadvisor
      tls_config: {insecure_skip_verify: true}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
    - job_name: kubelet-probes
      scheme: https
      metrics_path: /metrics/probes
      tls_config: {insecure_skip_verify: true}
      bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
      kubernetes_sd_configs: [{role: node}]
    - job_name: pods
      kubernetes_sd_configs: [{role: pod}]
      relabel_configs: [{source_labels: [__meta_kubernetes_pod_name], action: keep, regex: prometheus}]
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, labels: {app: prometheus}}
spec:
  serviceAccountName: addons
  containers:
  - name: prometheus
    image: prometheus:test
    command: [prometheus, --config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
    ports: [{containerPort: 9090}]
    livenessProbe: {tcpSocket: {port: 9090}, periodSeconds: 1, failureThreshold: 600}
    volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
  volumes: [{name: config, configMap: {name: prometheus}}, {name: data, persistentVolumeClaim: {claimName: samples}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: samples}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec: {selector: {app: prometheus}, ports: [{port: 9090}]}
---
apiVersion: v1
kind: Pod
metadata: {name: traefik, labels: {app: traefik}}
spec:
  serviceAccountName: addons
  securityContext: {runAsUser: 65532}
  containers:
  - name: traefik
    image: traefik:test
    command: [traefik, --global.checknewversion=false, "--entrypoints.web.address=:8000", --providers.kubernetesingress]
---
apiVersion: v1
kind: Service
metadata: {name: traefik}
spec: {type: NodePort, selector: {app: traefik}, ports: [{port: 8000, nodePort: 30080}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: prometheus}
spec:
  ingressClassName: traefik
  rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: prometheus, port: {number: 9090}}}}]}}]
