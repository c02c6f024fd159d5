#!/bin/sh
# docker.sh ROOT ARCHIVE: runs the network and node tests with the binaries of ARCHIVE and the Docker daemon of the file system ROOT.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/kubus" "$work/docker"
tar -xzf "$2" --strip-components=1 -C "$work/kubus"
for name in dockerd docker-proxy containerd containerd-shim-runc-v2; do
    cp "$(find "$1/usr/bin" "$1/usr/sbin" "$1/usr/libexec" -type f -name "$name" | head -n 1)" "$work/docker"
done
"$work/docker/dockerd" --version

export KUBUS_BINARIES="$work/kubus"
PATH="$work/docker:$PATH" cargo xtask test --test in_cluster --test ingress --test network --test network_policies --test nodes \
    --test pod_network --test service_changes --test stock_hosts --test unprivileged
KUBUS_NEWER_DOCKER="$work/docker" cargo xtask test --test stock_hosts --run-ignored only
