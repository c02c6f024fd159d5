# MongoDB with one member on each node. The test configures the replica set.
apiVersion: v1
kind: Service
metadata: {name: mongo}
spec: {clusterIP: None, selector: {role: mongo}, ports: [{port: 27017}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mongo}
spec:
  serviceName: mongo
  replicas: 3
  selector: {matchLabels: {role: mongo}}
  template:
    metadata: {labels: {role: mongo}}
    spec:
      terminationGracePeriodSeconds: 5
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {labelSelector: {matchLabels: {role: mongo}}, topologyKey: kubernetes.io/hostname}
      containers:
      - name: mongo
        image: mongo:4.2
        command: [mongod, --replSet, rs0, --bind_ip_all, --nounixsocket, --oplogSize, "16"]
        ports: [{containerPort: 27017}]
        volumeMounts: [{name: data, mountPath: /data/db}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
