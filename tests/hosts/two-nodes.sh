#!/bin/sh
# Checks pods, Services, DNS, logs, exec and metrics on a cluster of two nodes that have busybox:guest. Runs on a control plane.
set -eu

# shellcheck source=tests/hosts/eventually.sh
. "$(dirname "$0")/eventually.sh"
# Whether the pod $1 gets a page from the host $2.
reaches() { kubus exec "$1" -- sh -c "printf 'GET /index.html HTTP/1.0\r\n\r\n' | nc -w 5 $2 80" | grep 'hello from'; }
field() { kubus get "$1" -o "jsonpath={$2}"; }
# Whether the reported memory of the pod $1 is that of its file of 8 MiB, and BusyBox.
has_usage() { kubus top pod "${1#pod/}" --no-headers | grep -E ' ([89]|1[0-9])Mi'; }

kubus apply -f - <<END
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pair}
spec:
  selector: {matchLabels: {app: pair}}
  template:
    metadata: {labels: {app: pair}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: web
        image: busybox:guest
        command: [sh, -c, "head -c 8388608 /dev/zero >/dev/shm/file; uname -m; exec httpd -f -h /"]
        resources: {limits: {memory: 32Mi}}
        readinessProbe: {httpGet: {port: 80}, timeoutSeconds: 30}
---
apiVersion: v1
kind: Service
metadata: {name: pair}
spec: {selector: {app: pair}, ports: [{port: 80}]}
END
kubus wait daemonset/pair '--for=jsonpath={.status.numberReady}=2' --timeout=600s
pods=$(kubus get pods -l app=pair -o name)
for pod in $pods; do
    machine=$(kubus exec "$pod" -- uname -m)
    node=node/$(field "$pod" .spec.nodeName)
    case $machine-$(field "$node" '.metadata.labels.kubernetes\.io/arch') in aarch64-arm64 | x86_64-amd64) ;; *) exit 1 ;; esac
    [ "$(kubus logs "$pod")" = "$machine" ]
    [ "$(seq 20000 | kubus exec -i "$pod" -- md5sum)" = "$(seq 20000 | md5sum)" ]
    eventually reaches "$pod" pair
    for peer in $pods; do eventually reaches "$pod" "$(field "$peer" .status.podIP)"; done
    eventually has_usage "$pod"
done
kubus get nodes -o wide
eventually kubus status
