#!/bin/bash
# Patroni promotes its replica when the primary is killed, and both members keep the data.
# shellcheck source=tests/tests/ecosystem/lib.sh
. "$(dirname "$0")/lib.sh"

environment=$(environment_of patroni)
import_image patroni:test "$environment"

# sql POD HOST STATEMENT
sql() { kubectl exec "$1" -- psql "host=$2 user=postgres connect_timeout=3" -qAtc "$3"; }
rows="SELECT string_agg(name, ' ' ORDER BY name) FROM fruit"
with_role() { field pods '.items[*].metadata.name' --selector "role=$1"; }

step "Starting two members"
cat >patroni.yaml <<EOF
scope: db
kubernetes: {namespace: default, labels: {app: db}, use_endpoints: true, ports: [{port: 5432}]}
restapi: {listen: "0.0.0.0:8008"}
bootstrap:
  # Patroni accepts no shorter ttl.
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8, postgresql: {use_pg_rewind: true}}
  initdb: [data-checksums, no-sync]
postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgres
  basebackup: {checkpoint: fast}
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  pg_hba: [local all all trust, host all all all trust, host replication all all trust]
EOF
kubectl create configmap patroni --from-file patroni.yaml
kubectl create serviceaccount patroni
kubectl create role patroni --resource pods,endpoints,services --verb get,list,watch,create,patch,update
kubectl create rolebinding patroni --role patroni --serviceaccount default:patroni
kubectl apply --filename - <<EOF
# Without a selector: Patroni writes the primary's address to the Endpoints, which are also its lock.
apiVersion: v1
kind: Service
metadata: {name: db, labels: {app: db, cluster-name: db}}
spec: {ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      serviceAccountName: patroni
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      terminationGracePeriodSeconds: 1
      containers:
      - name: patroni
        image: patroni:test
        # The shell ignores SIGTERM, so a deleted member is killed and cannot release its lock.
        command: [sh, -c, "patroni /config/patroni.yaml & wait"]
        env:
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "\$(PATRONI_KUBERNETES_POD_IP):5432"}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "\$(PATRONI_KUBERNETES_POD_IP):8008"}
        readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 1, timeoutSeconds: 5}
        volumeMounts:
        - {name: tools, mountPath: "$environment", readOnly: true}
        - {name: config, mountPath: /config}
        - {name: data, mountPath: /data}
      volumes:
      - {name: tools, hostPath: {path: "$environment"}}
      - {name: config, configMap: {name: patroni}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
EOF
eventually 2 field statefulset/db .status.readyReplicas
eventually db-0 with_role primary
eventually db-1 with_role replica

step "Writing through the Service"
eventually f sql db-1 db "SELECT pg_is_in_recovery()"
sql db-1 db "CREATE TABLE fruit AS SELECT 'apple' AS name"
eventually apple sql db-1 localhost "$rows"

step "Killing the primary"
# Its volume ties it to this node, so it cannot return before its lock expires.
node=$(field pod/db-0 .spec.nodeName)
kubectl exec db-0 -- touch /data/kept
kubectl cordon "$node"
kubectl delete pod/db-0 --timeout "${limit}s"
eventually db-1 with_role primary
eventually f sql db-1 db "SELECT pg_is_in_recovery()"
sql db-1 db "INSERT INTO fruit VALUES ('pear')"
equals "apple pear" sql db-1 db "$rows"

step "The old primary returns as a replica"
kubectl uncordon "$node"
eventually db-0 with_role replica
eventually "apple pear" sql db-0 localhost "$rows"
equals /data/kept kubectl exec db-0 -- ls /data/kept
step "Passed"
