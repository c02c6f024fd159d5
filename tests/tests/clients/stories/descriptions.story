# What describe says of the main kinds.

$ kubectl apply -f - <<END
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: settings, annotations: {about: words}}
  data: {colour: blue, text: "one\ntwo\n"}
- apiVersion: v1
  kind: Secret
  metadata: {name: keys}
  stringData: {password: secret}
- apiVersion: v1
  kind: ServiceAccount
  metadata: {name: robot}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: {name: reader}
  rules:
  - {apiGroups: [""], resources: [pods, pods/log], verbs: [get, list]}
  - {apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: ["*"]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: readers}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
  subjects: [{kind: ServiceAccount, name: robot}, {kind: User, name: jane, apiGroup: rbac.authorization.k8s.io}]
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: budget}
  spec: {hard: {configmaps: "10"}}
- apiVersion: v1
  kind: LimitRange
  metadata: {name: limits}
  spec: {limits: [{type: Container, default: {cpu: 500m}, defaultRequest: {cpu: 10m}, max: {cpu: "2"}}]}
- apiVersion: v1
  kind: Service
  metadata: {name: web}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: front}
  spec: {rules: [{host: example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: none, port: {number: 80}}}}]}}]}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: closed}
  spec: {podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {}}], ports: [{port: 80}]}]}
- apiVersion: policy/v1
  kind: PodDisruptionBudget
  metadata: {name: one}
  spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata: {name: disk}
  spec: {accessModes: [ReadWriteOnce], storageClassName: none, resources: {requests: {storage: 1Gi}}}
- apiVersion: v1
  kind: Service
  metadata: {name: open, annotations: {about: words}}
  spec:
    type: LoadBalancer
    # Who else tells this story in the same cluster has the nodes' port 80 already.
    loadBalancerClass: example.com/nobody
    externalIPs: [1.2.3.4, 5.6.7.8]
    loadBalancerSourceRanges: [10.0.0.0/8]
    ports: [{name: http, port: 80, targetPort: web}, {name: dns, port: 53, protocol: UDP}]
- apiVersion: v1
  kind: Service
  metadata: {name: elsewhere}
  spec: {type: ExternalName, externalName: example.com}
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: open-1, labels: {kubernetes.io/service-name: open}}
  addressType: IPv4
  ports: [{name: http, port: 8080}]
  endpoints: [{addresses: [10.0.0.1]}, {addresses: [10.0.0.2]}, {addresses: [10.0.0.3]}, {addresses: [10.0.0.4]}]
- apiVersion: v1
  kind: ServiceAccount
  metadata: {name: puller}
  imagePullSecrets: [{name: first}, {name: second}]
- apiVersion: v1
  kind: ResourceQuota
  metadata: {name: scoped}
  spec: {hard: {pods: "3"}, scopes: [Terminating, NotBestEffort]}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: routes, annotations: {about: words}}
  spec:
    ingressClassName: fast
    defaultBackend: {service: {name: open, port: {name: http}}}
    tls: [{hosts: [a.example.com, b.example.com], secretName: keys}]
    rules:
    - host: a.example.com
      http:
        paths:
        - {path: /x, pathType: Prefix, backend: {service: {name: open, port: {number: 80}}}}
        - {path: /z, pathType: Exact, backend: {resource: {apiGroup: example.com, kind: Bucket, name: b}}}
    - http: {paths: [{pathType: ImplementationSpecific, backend: {service: {name: open, port: {name: http}}}}]}
- apiVersion: networking.k8s.io/v1
  kind: NetworkPolicy
  metadata: {name: narrow}
  spec:
    podSelector: {}
    policyTypes: [Ingress, Egress]
    ingress:
    - from:
      - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16, 10.2.0.0/16]}
      - namespaceSelector: {matchLabels: {tier: front}}
        podSelector: {matchExpressions: [{key: app, operator: In, values: [a, b]}]}
      ports: [{protocol: TCP, port: 80}, {protocol: UDP, port: 53, endPort: 60}]
    - {}
    egress: []
- apiVersion: batch/v1
  kind: Job
  metadata: {name: once}
  spec:
    completions: 3
    suspend: true
    activeDeadlineSeconds: 100
    template: {spec: {restartPolicy: Never, containers: [{name: c, image: busybox, command: [sh, -c, "true"]}]}}
- apiVersion: v1
  kind: Pod
  metadata: {name: web, labels: {app: web}}
  spec:
    serviceAccountName: robot
    nodeSelector: {kubernetes.io/os: linux}
    initContainers: [{name: first, image: busybox, command: ["true"]}]
    containers:
    - name: nginx
      image: nginx
      args: [-x, "two words"]
      ports: [{containerPort: 8080, name: http}]
      env:
      - {name: PLAIN, value: "1"}
      - {name: COLOUR, valueFrom: {configMapKeyRef: {name: settings, key: colour}}}
      - {name: PASSWORD, valueFrom: {secretKeyRef: {name: keys, key: password}}}
      - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
      envFrom: [{configMapRef: {name: settings, optional: true}}]
      resources: {limits: {memory: 64Mi}, requests: {cpu: 10m}}
      livenessProbe: {httpGet: {path: /, port: http}, periodSeconds: 5}
      volumeMounts: [{name: settings, mountPath: /settings, readOnly: true}, {name: scratch, mountPath: /scratch}]
    volumes:
    - {name: settings, configMap: {name: settings}}
    - {name: scratch, emptyDir: {medium: Memory}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: yearly}
  spec:
    schedule: "0 0 1 1 *"
    jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: busybox}]}}}}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: db}
  spec:
    replicas: 1
    serviceName: db
    selector: {matchLabels: {app: db}}
    template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: nginx}]}}
    volumeClaimTemplates:
    - metadata: {name: data, labels: {tier: back}}
      spec: {accessModes: [ReadWriteOnce], storageClassName: slow, resources: {requests: {storage: 1Gi}}}
- apiVersion: apps/v1
  kind: DaemonSet
  metadata: {name: agent}
  spec:
    selector: {matchLabels: {app: agent}}
    template: {metadata: {labels: {app: agent}}, spec: {containers: [{name: c, image: nginx}]}}
END
$ kubectl wait --for=condition=Ready pod/web --timeout=60s
$ kubectl describe pod web | sed '/^Events:/,$d'
$ kubectl describe configmap settings | sort
$ kubectl describe secret keys
$ kubectl describe serviceaccount robot
$ kubectl describe serviceaccount puller
$ kubectl describe role reader
$ kubectl describe rolebinding readers
$ kubectl wait --for=jsonpath='{.status.used.configmaps}'=2 quota/budget --timeout=60s
$ kubectl wait --for=jsonpath='{.status.used.pods}'=0 quota/scoped --timeout=60s
$ kubectl describe quota budget
$ kubectl describe quota scoped
$ kubectl describe limitrange limits
$ kubectl describe service web
$ kubectl describe service open
$ kubectl describe service elsewhere
$ kubectl describe ingress front
$ kubectl describe ingress routes
$ kubectl describe networkpolicy closed
$ kubectl describe networkpolicy narrow
$ kubectl describe pdb one
$ kubectl describe pvc disk | grep -v FailedBinding
$ kubectl describe cronjob yearly
$ kubectl describe job once
$ kubectl describe statefulset db
$ kubectl describe daemonset agent
$ kubectl describe namespace $NAMESPACE
$ kubectl describe configmap settings kube-root-ca.crt | grep : | sort
$ kubectl describe pods -l app=none
$ kubectl describe pod nobody
$ kubectl get configmap,secret,serviceaccount,role,rolebinding,quota,limitrange,service,ingress,networkpolicy,pdb,pvc,cronjob,statefulset,daemonset
$ kubectl get pod web -o yaml
