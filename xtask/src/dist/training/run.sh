#!/usr/bin/env bash
# The workload that the optimized build is trained on: a small company's day on three control planes with simulated
# containers. It shares no object or request with the benchmarks, so that they do not measure what was trained.
# Usage: run.sh DIRECTORY_OF_BINARIES
set -euo pipefail

here=$(dirname "$(realpath "$0")")
PATH=$(realpath "$1"):$PATH
work=$(mktemp -d)
export KUBUS_HOME=$work/home
unset KUBECONFIG KUBUS_CREDENTIALS KUBUS_SERVER
teams=(amber birch cedar dune elm fern)
backend_port=19080
http_port=19081
https_port=19082
background=()

# Only a process that exits in order writes its profile.
finish() {
    kill "${background[@]}" 2>/dev/null || :
    wait
    kubus down --purge
    rm -rf "$work"
}
trap finish EXIT

# load COUNT CLIENTS ARGUMENTS...: sends requests, all of which must succeed.
load() {
    h2load --requests="$1" --clients="$2" "${@:3}" >"$work/report"
    grep -q "^status codes: $1 2xx" "$work/report" || { echo "Requests failed: ${*: -1}"; cat "$work/report"; return 1; } >&2
}

# call COUNT CLIENTS PATH ARGUMENTS...: the same for the API, as the team's operator.
call() {
    load "$1" "$2" --header "authorization: Bearer $token" --header "user-agent: operator/1.0" "${@:4}" "$api$3"
}

# send COUNT CLIENTS METHOD PATH CONTENT_TYPE BODY
send() {
    printf '%s' "$6" >"$work/body"
    call "$1" "$2" "$4" --header ":method: $3" --header "content-type: application/$5" --data "$work/body"
}

wait_for_workloads() {
    for workload in deployment/storefront deployment/checkout statefulset/ledger daemonset/collector; do
        kubus rollout status "$workload" --namespace "$team" --timeout=5m >/dev/null
    done
}

follow_changes() {
    for resource in pods configmaps events; do
        curl --silent --insecure --no-buffer --header "authorization: Bearer $token" \
            "$api/api/v1/namespaces/$team/$resource?watch=true&timeoutSeconds=60" >/dev/null &
        background+=($!)
    done
}

write_objects() {
    local core=/api/v1/namespaces/$team
    local orders=/apis/training.kubus.io/v1/namespaces/$team/orders
    local settings='"data": {"app.properties": "retries=3\ntimeout=20s\nregion=north\n", "level": "info"}'
    send 400 16 POST "$core/configmaps" json '{"metadata": {"generateName": "release-", "labels": {"tier": "web"}}, '"$settings}"
    send 100 1 POST "$core/secrets" json '{"metadata": {"generateName": "key-"}, "stringData": {"password": "training"}}'
    send 200 8 POST "$orders" json '{"apiVersion": "training.kubus.io/v1", "kind": "Order", "metadata": {"generateName": "order-"},
        "spec": {"customer": "c-17", "items": [{"article": "lamp", "count": 2}, {"article": "desk"}]}}'
    send 100 8 POST "$core/pods" json '{"metadata": {"generateName": "task-", "labels": {"tier": "batch"}},
        "spec": {"containers": [{"name": "task", "image": "task:3", "args": ["--once"], "resources": {"requests": {"cpu": "1m"}}}]}}'
    send 100 2 PATCH "$core/configmaps/settings" json-patch+json '[{"op": "add", "path": "/metadata/finalizers", "value": []}]'
    send 100 2 PATCH "$core/configmaps/settings?fieldManager=operator&force=true" apply-patch+yaml \
        '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, '"$settings}"
}

# Each request differs, because the API server stops early when a write changes nothing.
reconcile_order() {
    local order=/apis/training.kubus.io/v1/namespaces/$team/orders/standing
    for round in {1..40}; do
        send 1 1 PATCH "$order?fieldManager=shop" apply-patch+yaml '{"apiVersion": "training.kubus.io/v1", "kind": "Order",
            "metadata": {"name": "standing"}, "spec": {"customer": "c-4", "items": [{"article": "ink", "count": '"$round}]}}"
        send 1 1 PATCH "$order/status" merge-patch+json '{"status": {"parcels": [{"carrier": "post", "stops": '"$round}]}}"
    done
}

read_objects() {
    local core=/api/v1/namespaces/$team
    call 3000 24 "/apis/apps/v1/namespaces/$team/deployments/storefront"
    call 3000 24 "$core/secrets/credentials"
    call 500 4 "$core/pods/ledger-0" --header "accept: application/vnd.kubernetes.protobuf"
    call 500 4 "$core/services/storefront?resourceVersion=0" --h1
    call 150 4 "$core/pods?labelSelector=app%3Dstorefront"
    call 60 4 "$core/configmaps?limit=250"
    call 60 4 "$core/configmaps"
    call 20 2 "$core/pods" --header "accept: application/vnd.kubernetes.protobuf"
    call 20 2 "$core/pods" --header "accept: application/json;as=Table;v=v1;g=meta.k8s.io"
    call 40 2 "/apis/training.kubus.io/v1/namespaces/$team/orders"
}

roll_out() {
    kubus set image deployment/storefront app=storefront:2 --namespace "$team"
    kubus scale deployment/checkout --replicas=60 --namespace "$team"
    kubus rollout restart statefulset/ledger --namespace "$team"
    wait_for_workloads
    kubus delete pods --selector tier=batch --namespace "$team" --wait=false
    kubus why deployment/storefront --namespace "$team"
} >/dev/null

visit_site() {
    local site=(--header ":authority: $team.example" --header "accept: text/html" --header "cookie: session=5f2c9a")
    head -c 1500 /dev/zero >"$work/form"
    load 8000 20 --h1 "${site[@]}" "http://127.0.0.1:$http_port/shop/lamps?page=2"
    load 4000 20 --h1 "${site[@]}" "https://127.0.0.1:$https_port/shop/desks"
    load 4000 10 "${site[@]}" "https://127.0.0.1:$https_port/"
    load 4000 10 --h1 "${site[@]}" --data "$work/form" "http://127.0.0.1:$http_port/shop/basket"
}

# As on separate hosts, an API server serves HTTPS itself.
kubus up --control-planes 3 --gateways 0 --gateway-port 0 --nodes 24 --runtime sim --auto-restart=false \
    --merge-kubeconfig=false
api=$(grep -oP -m 1 'https://[0-9.:]+' "$KUBUS_HOME/kubeconfig")

# `kubus up` starts no Ingress controller for simulated nodes.
kubus-ingress --credentials "$KUBUS_HOME/credentials/admin.json" --address 127.0.0.1 --http-port "$http_port" \
    --https-port "$https_port" --access-log "$work/access.log" 2>"$work/ingress.log" &
background+=($!)

# An EndpointSlice cannot name loopback, so the site's backend listens on this machine's first address.
address=$(ip -4 -oneline address show scope global | awk -F '[ /]+' 'NR == 1 { print $4 }')
[ -n "$address" ] || { echo "The training needs a network interface with an IPv4 address" >&2; exit 1; }
sed "s/@ADDRESS@/$address/; s/@PORT@/$backend_port/" "$here/nginx.conf" >"$work/nginx.conf"
nginx -e stderr -p "$work" -c "$work/nginx.conf" &
background+=($!)

kubus apply --filename "$here/orders.yaml"
for team in "${teams[@]}"; do
    echo "Training with team $team"
    kubus create namespace "$team" >/dev/null
    sed "s/@TEAM@/$team/; s/@ADDRESS@/$address/; s/@PORT@/$backend_port/" "$here/team.yaml" |
        kubus apply --server-side --namespace "$team" --filename - >/dev/null
    token=$(kubus create token operator --namespace "$team")
    follow_changes
    wait_for_workloads
    write_objects
    reconcile_order
    read_objects
    roll_out
    visit_site
    # The stores are loaded, the caches filled, and another API server leads.
    [ "$team" != cedar ] || kubus restart
done
kubus delete namespace "${teams[@]:0:2}" --timeout=5m
kubus status
