#!/bin/sh
# Makes the image `kubus` of the programs in a folder (target/release) and a bus server.
#
#   build.sh FOLDER [NATS-SERVER]     BASE names the image it is built on; PACKAGES what apt adds to it
set -eu
here=$(cd "$(dirname "$0")" && pwd)
folder=${1:?"the folder with Kubus' programs; build them with: cargo build --release --workspace --bins"}
nats=${2:-$(command -v nats-server || echo "$folder/../tools/nats-server")}
[ -f "$nats" ] || { echo "no nats-server in PATH; name it: $0 $folder NATS-SERVER" >&2; exit 1; }
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
mkdir "$context/programs"
for program in kubus kubus-apiserver kubus-controllers kubus-gateway kubus-ingress kubus-nodeagent kubus-scheduler; do
    # Hundreds of megabytes of what only a debugger reads stay out.
    strip -o "$context/programs/$program" "$folder/$program"
done
cp "$nats" "$context/programs/nats-server"
cp "$here/Dockerfile" "$here/entrypoint.sh" "$here/docker.sh" "$context"
docker build --tag "${IMAGE:-kubus}" --build-arg BASE="${BASE:-debian:stable-slim}" \
    ${PACKAGES+--build-arg "PACKAGES=$PACKAGES"} "$context"
