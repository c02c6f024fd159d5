# What quotas.rs compares. Amounts differ from object to object, so that a wrong sum shows its cause.
resources: [
  pods, count/pods, cpu, memory, ephemeral-storage, hugepages-2Mi, requests.cpu, requests.memory, requests.ephemeral-storage,
  requests.hugepages-2Mi, requests.example.com/seat, limits.cpu, limits.memory, limits.ephemeral-storage,
  services, count/services, services.nodeports, services.loadbalancers, configmaps, count/configmaps, secrets, replicationcontrollers,
  resourcequotas, persistentvolumeclaims, count/persistentvolumeclaims, requests.storage,
  fast.storageclass.storage.k8s.io/requests.storage, fast.storageclass.storage.k8s.io/persistentvolumeclaims]

# Each is the only scope of one quota.
scopes:
- {scopeName: BestEffort, operator: Exists}
- {scopeName: NotBestEffort, operator: Exists}
- {scopeName: Terminating, operator: Exists}
- {scopeName: NotTerminating, operator: Exists}
- {scopeName: CrossNamespacePodAffinity, operator: Exists}
- {scopeName: PriorityClass, operator: Exists}
- {scopeName: PriorityClass, operator: DoesNotExist}
- {scopeName: PriorityClass, operator: In, values: [system-node-critical]}
- {scopeName: PriorityClass, operator: NotIn, values: [system-node-critical]}
- {scopeName: VolumeAttributesClass, operator: Exists}
- {scopeName: VolumeAttributesClass, operator: DoesNotExist}
- {scopeName: VolumeAttributesClass, operator: In, values: [gold]}
- {scopeName: VolumeAttributesClass, operator: NotIn, values: [gold]}

objects:
  pods:
  - spec: {containers: [&bare {name: c, image: i}], initContainers: [{name: a, image: i}]}
  - spec: {containers: [{name: c, image: i, resources: {limits: {cpu: "0", memory: "0"}}}]}
  - spec: {containers: [{name: c, image: i, resources: {limits: {cpu: 1m, memory: 1Mi, ephemeral-storage: 1Gi, hugepages-2Mi: 2Mi, example.com/seat: "3"}}}]}
  - spec:
      activeDeadlineSeconds: 5
      initContainers:
      - {name: a, image: i, restartPolicy: Always, resources: {limits: {cpu: 2m, memory: 2Mi}}}
      - {name: b, image: i, resources: {limits: {cpu: 8m, memory: 4Mi}}}
      containers: [{name: c, image: i, resources: {limits: {cpu: 4m, memory: 8Mi}}}]
  - spec: {resources: {limits: {cpu: 16m}}, containers: [*bare], priorityClassName: system-node-critical}
  - spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 32m}}}]}
    status: {phase: Succeeded}
  - spec: {containers: [*bare], priorityClassName: system-cluster-critical}
    status: {phase: Failed}
  - spec:
      containers: [*bare]
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, namespaceSelector: {}}]}}
  services:
  - spec: {ports: &ports [{name: a, port: 1}, {name: b, port: 2}]}
  - spec: {type: NodePort, ports: *ports}
  - spec: {type: LoadBalancer, ports: *ports}
  - spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{name: a, port: 1, nodePort: 30001}, {name: b, port: 2}]}
  - spec: {type: ExternalName, externalName: example.com}
  persistentvolumeclaims:
  - spec: {accessModes: &once [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 500m}}}
  - metadata: {annotations: {volume.beta.kubernetes.io/storage-class: fast}}
    spec: {accessModes: *once, volumeAttributesClassName: gold, resources: {requests: {storage: "2"}}}
  - spec: {accessModes: *once, storageClassName: slow, volumeAttributesClassName: silver, resources: {requests: {storage: "4"}}}
    status: {currentVolumeAttributesClassName: gold, allocatedResources: {storage: "8"}}
  configmaps: [{}]
  secrets: [{}]
  replicationcontrollers:
  - spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [*bare]}}}
