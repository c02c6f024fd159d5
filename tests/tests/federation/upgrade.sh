#!/bin/bash
# upgrade.sh DIRECTORY: the binaries in DIRECTORY place an application, and the hub is then upgraded.
# shellcheck source=tests/tests/federation/common.sh
. "$(dirname "$0")/common.sh"
current=$(dirname "$(command -v kubus)")
pods() { for name in east west; do NAMESPACE=$1 on $name get pods -o 'jsonpath={.items[*].metadata.uid}'; done; }

PATH=$1:$PATH
start main east west
for name in east west; do federation join $name --share-namespaces=default; done
hub create namespace shop
for NAMESPACE in shop default; do
    policy web '{resources: [{kind: Deployment}, {kind: Service}, {kind: ConfigMap, name: zone}], replicas: ByWeight,
        weights: {east: 2}, overrides: [{clusters: [west], kind: ConfigMap, patch: [{op: replace, path: /data/zone, value: west}]}]}'
    hub create configmap zone --from-literal zone=any
    hub create deployment web --image=busybox:1.36 --replicas=3
    hub create service clusterip web --tcp=80
    hub rollout status deployment/web --timeout=120s
    eventually is west west configmap/zone .data.zone
done
before=$(pods shop; pods default)
old_version=$(hub get --raw /version)

PATH=$current:$PATH
kubus restart --name main
new_version=$(hub get --raw /version)
[ "$new_version" != "$old_version" ]
for NAMESPACE in shop default; do
    # Each change shows that the new controller has planned this namespace.
    hub label configmap/zone deployment/web service/web tier=front
    for object in configmap/zone deployment/web service/web; do eventually is front west $object .metadata.labels.tier; done
    hub rollout status deployment/web --timeout=120s
    is west west configmap/zone .data.zone
    is 2 east deployment/web .spec.replicas
done
is_confined east
for name in east west; do federation join $name --share-namespaces=default; done
is_confined east
hub --namespace shop label configmap/zone joined=again
NAMESPACE=shop eventually is again east configmap/zone .metadata.labels.joined
hub label deployment/web joined=again
eventually is again east deployment/web .metadata.labels.joined
[ "$(pods shop; pods default)" = "$before" ]

hub delete deployment/web
eventually lacks east deployment/web
eventually lacks west deployment/web
