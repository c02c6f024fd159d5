# Three control planes and a worker, each in a container. Build the image first: deploy/compose/build.sh target/release
#
#   docker compose -f deploy/compose/compose.yaml up -d
#   docker compose -f deploy/compose/compose.yaml exec control-1 kubus get nodes
#
#   docker compose -f deploy/compose/compose.yaml down -v
#
# Each container runs its pods in a Docker daemon of its own, and so is privileged.
#
# Hosts find each other by IP address, so the addresses must stay the same when the containers are recreated. If
# 10.203.86.0/24 is in use, choose another subnet before the first start: KUBUS_SUBNET=10.1.2 means 10.1.2.0/24.
x-host: &host
  image: ${KUBUS_IMAGE:-kubus}
  restart: unless-stopped
  # Where Docker cannot start privileged containers, set this to false. The rest then suffices for unprivileged pods.
  privileged: ${KUBUS_PRIVILEGED:-true}
  cap_add: [NET_ADMIN, SYS_ADMIN, SYS_PTRACE]
  security_opt: ["apparmor=unconfined", "seccomp=unconfined"]
  init: true
  tmpfs: /run:exec

services:
  control-1:
    <<: *host
    hostname: control-1
    networks: { default: { ipv4_address: "${KUBUS_SUBNET:-10.203.86}.11" } }
    environment: { KUBUS_PART: first, KUBUS_RUNTIME: "${KUBUS_RUNTIME:-docker}", KUBUS_HOME: "${KUBUS_DATA:-/var/lib/kubus-compose}/control-1" }
    volumes: ["join:/join", "control-1:/var/lib/docker", "${KUBUS_DATA:-/var/lib/kubus-compose}/control-1:${KUBUS_DATA:-/var/lib/kubus-compose}/control-1"]
  control-2:
    <<: *host
    hostname: control-2
    networks: { default: { ipv4_address: "${KUBUS_SUBNET:-10.203.86}.12" } }
    environment: { KUBUS_PART: control-plane, KUBUS_RUNTIME: "${KUBUS_RUNTIME:-docker}", KUBUS_HOME: "${KUBUS_DATA:-/var/lib/kubus-compose}/control-2" }
    volumes: ["join:/join", "control-2:/var/lib/docker", "${KUBUS_DATA:-/var/lib/kubus-compose}/control-2:${KUBUS_DATA:-/var/lib/kubus-compose}/control-2"]
  control-3:
    <<: *host
    hostname: control-3
    networks: { default: { ipv4_address: "${KUBUS_SUBNET:-10.203.86}.13" } }
    environment: { KUBUS_PART: control-plane, KUBUS_RUNTIME: "${KUBUS_RUNTIME:-docker}", KUBUS_HOME: "${KUBUS_DATA:-/var/lib/kubus-compose}/control-3" }
    volumes: ["join:/join", "control-3:/var/lib/docker", "${KUBUS_DATA:-/var/lib/kubus-compose}/control-3:${KUBUS_DATA:-/var/lib/kubus-compose}/control-3"]
  node-1:
    <<: *host
    hostname: node-1
    networks: { default: { ipv4_address: "${KUBUS_SUBNET:-10.203.86}.14" } }
    environment: { KUBUS_PART: node, KUBUS_RUNTIME: "${KUBUS_RUNTIME:-docker}", KUBUS_HOME: "${KUBUS_DATA:-/var/lib/kubus-compose}/node-1" }
    volumes: ["join:/join", "node-1:/var/lib/docker", "${KUBUS_DATA:-/var/lib/kubus-compose}/node-1:${KUBUS_DATA:-/var/lib/kubus-compose}/node-1"]

networks:
  default:
    ipam:
      config:
        - subnet: "${KUBUS_SUBNET:-10.203.86}.0/24"

volumes:
  join:
  control-1:
  control-2:
  control-3:
  node-1:
