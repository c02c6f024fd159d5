#!/bin/bash
# chart.sh MEMBER...: with each Helm, installs, upgrades, rolls back and uninstalls a chart through a running hub.
# shellcheck source=tests/tests/federation/common.sh
. "$(dirname "$0")/common.sh"
chart=$(dirname "$0")/chart
for member; do
    on "$member" apply -f "$(dirname "$0")/grant.yaml"
    federation join "$member" --member-kubeconfig "$(kubeconfig "$member")" --grant widgets
done
for member; do is_confined "$member"; done
hub create namespace shop
policy shop '{resources: [{kind: Deployment}, {kind: StatefulSet}, {kind: Job}, {kind: Service},
  {kind: HorizontalPodAutoscaler}, {kind: Widget, group: example.com}]}'

runs() {
    for member in "${@:2}"; do
        is "$1" "$member" pod/db-0 '.spec.containers[0].image'
        is "$1 2" "$member" deployment/web '.spec.template.spec.containers[0].image} {.status.updatedReplicas'
        eventually is "$1" "$member" widget/blue .spec.image
    done
}
for helm in helm-4 helm-3; do
    release() { $helm "$@" --kubeconfig "$(kubeconfig main)" --namespace shop --wait --timeout 180s; }
    release install shop "$chart" --set image=busybox:1.36
    runs busybox:1.36 "$@"
    for member; do
        is 1 "$member" job/migrate .status.succeeded
        eventually on "$member" auth can-i list configmaps --as system:serviceaccount:shop:web
        on "$member" get hpa/web
    done
    hook=$(on "$1" get job migrate -o 'jsonpath={.metadata.uid}')
    release upgrade shop "$chart" --set image=busybox:1.37
    runs busybox:1.37 "$@"
    [ "$(on "$1" get job migrate -o 'jsonpath={.metadata.uid}')" != "$hook" ]
    release rollback shop 1
    runs busybox:1.36 "$@"
    eventually federation status
    lacks main pods
    prints "migrate" release upgrade shop "$chart" --set image=busybox:1.37,status=1
    is True main job/migrate '.status.conditions[?(@.type=="Failed")].status'
    release uninstall shop
    hub delete job migrate
    for member; do
        eventually lacks "$member" deployments,statefulsets,jobs,services,hpa,roles,widgets
        eventually lacks "$member" rolebinding/web
        on "$member" get crd widgets.example.com
    done
done
