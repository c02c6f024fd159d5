# shellcheck shell=bash
# Helpers of the federation's scenarios. The kubeconfig of the cluster NAME is $HOME/.kubus-clusters/NAME/kubeconfig, and
# the hub is "main".
set -Eeuo pipefail
trap 'report "line $LINENO failed"' ERR

report() {
    echo "$*"
    hub get placements,members,deployments,statefulsets,jobs,hpa -A -o 'jsonpath={range .items[*]}{.metadata.name} {.status}{"\n"}{end}' || :
    tail -n 20 "$HOME/.kubus-clusters/main/logs/federation.log" || :
    exit 1
}
kubeconfig() { echo "$HOME/.kubus-clusters/$1/kubeconfig"; }
on() { kubectl --kubeconfig "$(kubeconfig "$1")" --namespace "${NAMESPACE:-shop}" "${@:2}"; }
hub() { on main "$@"; }
federation() { kubus federation "$@" --name main; }
start() { for name; do kubus up --runtime sim --name "$name" >/dev/null 2>&1; done; }
# is VALUE CLUSTER OBJECT JSONPATH
is() { [ "$(on "$2" get "$3" -o "jsonpath={$4}")" = "$1" ]; }
lacks() { local found; found=$(on "$1" get "$2" --ignore-not-found -o name) && [ -z "$found" ]; }
# prints TEXT COMMAND...
prints() { local output; output=$("${@:2}" 2>&1) || :; grep -qF -- "$1" <<<"$output"; }
reports() { prints "$1" federation status; }
eventually() {
    local deadline=$((SECONDS + ${TIMEOUT:-120}))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || report "line ${BASH_LINENO[0]} timed out: $*"
        sleep 0.3
    done
}
# policy NAME SPEC [FLAGS...]
policy() {
    hub apply -f - "${@:3}" <<<"---
{apiVersion: federation.kubus.io/v1alpha1, kind: PlacementPolicy, metadata: {name: $1}, spec: $2}"
}
# account MEMBER: the name of the hub's namespace, ClusterRole and bindings there.
account() { on "$1" get namespaces -o name | grep -o 'kubus-hub-.*'; }
as_hub() { on "$1" --as "system:serviceaccount:$(account "$1"):hub" "${@:2}"; }
# is_confined MEMBER: the hub's account has no rights in kube-system, and cannot give itself any.
is_confined() {
    local name hub_id NAMESPACE=kube-system
    name=$(account "$1")
    hub_id=${name#kubus-hub-}
    eventually prints Forbidden as_hub "$1" get secrets
    prints Forbidden as_hub "$1" get configmaps --all-namespaces
    prints forbidden as_hub "$1" create deployment probe --image=busybox:1.36 --dry-run=server
    prints "rights only in namespaces" as_hub "$1" create rolebinding probe --clusterrole "$name:shared" --user probe --dry-run=server
    eventually prints "changes only namespaces" as_hub "$1" label namespace kube-system "federation.kubus.io/hub=$hub_id" --dry-run=server
    prints "must enforce" as_hub "$1" create namespace probe --dry-run=server
}
