#!/bin/sh
# Builds the image `kubus` from the binaries in a directory (target/release) and a NATS server.
#
#   build.sh DIRECTORY [NATS-SERVER]     BASE sets the base image, PACKAGES the apt packages to install
set -eu
here=$(cd "$(dirname "$0")" && pwd)
directory=${1:?"pass the directory with the Kubus binaries; build them with: cargo build --release --workspace --bins"}
nats=${2:-$(command -v nats-server || echo "$directory/../tools/nats-server")}
[ -f "$nats" ] || { echo "nats-server is not in PATH; pass its path: $0 $directory NATS-SERVER" >&2; exit 1; }
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
mkdir "$context/programs"
for binary in kubus kubus-apiserver kubus-controllers kubus-gateway kubus-ingress kubus-nodeagent kubus-scheduler; do
    # Debug info would add hundreds of megabytes.
    strip -o "$context/programs/$binary" "$directory/$binary"
done
cp "$nats" "$context/programs/nats-server"
cp "$here/Dockerfile" "$here/entrypoint.sh" "$here/docker.sh" "$context"
docker build --tag "${IMAGE:-kubus}" --build-arg BASE="${BASE:-debian:stable-slim}" \
    ${PACKAGES+--build-arg "PACKAGES=$PACKAGES"} "$context"
