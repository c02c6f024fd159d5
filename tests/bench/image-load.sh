#!/bin/bash
# Counts the bytes that `kubus image load` sends for an image of random data, and after changes of 1 MB.
#   image-load.sh KUBECONFIG [MEGABYTES]
# Needs root, nft and jq. It counts all IP packets to the API's port, so nothing else on this machine may use that.
set -euo pipefail
kubeconfig=$(readlink -f "$1")
megabytes=${2:-500}
work=$(mktemp -d)
trap 'nft delete table inet image-load; rm -rf "$work"' EXIT
cd "$work"
# Without a home directory, the command uses HTTPS.
export KUBUS_HOME=$work/absent KUBECONFIG=$kubeconfig
server=$(kubus config view --minify -o 'jsonpath={.clusters[0].cluster.server}')
nft "add table inet image-load; add counter inet image-load sent-bytes
    add chain inet image-load to-api { type filter hook output priority 0; }
    add rule inet image-load to-api tcp dport ${server##*:} counter name sent-bytes"

layer() {
    head -c "$2MB" /dev/urandom >"$1"
    tar --remove-files -cf "$1.tar" "$1"
}

# load TITLE LAYER...
load() {
    local title=$1
    shift
    sha256sum "$@" | jq -Rn --arg architecture "$(dpkg --print-architecture)" \
        '{os: "linux", $architecture, rootfs: {type: "layers", diff_ids: [inputs | "sha256:" + .[:64]]}}' >config.json
    jq -n '[{Config: "config.json", RepoTags: ["benchmark:1"], Layers: $ARGS.positional}]' --args "$@" >manifest.json
    tar -c manifest.json config.json "$@" | kubus image load -
    echo "$title: $(nft reset counter inet image-load sent-bytes | grep -o 'bytes [0-9]\+')"
}

layer base $((megabytes - 1))
layer top 1
load "first load" base.tar top.tar
layer top 1
load "new top layer" base.tar top.tar
dd if=/dev/urandom of=base.tar bs=1MB count=1 seek=$((megabytes / 2)) conv=notrunc status=none
load "change inside the large layer" base.tar top.tar
kubus image remove benchmark:1
