#!/bin/sh
# Starts this container's own Docker daemon, and returns once it responds.
set -eu

# Docker mounts these read-only in an unprivileged container.
awk '$2 ~ "^/(proc/sys$|sys/fs/cgroup)" && $4 ~ /^ro/ { print $2 }' /proc/mounts | xargs -rn 1 mount -o remount,bind,rw
# CSI drivers and the node agent share their mounts with pods.
mount --make-rshared /
if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
    # With cgroup v2, a cgroup that has processes cannot pass controllers on to its children.
    mkdir -p /sys/fs/cgroup/init
    xargs -rn 1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs || :
    sed 's/[a-z_]*/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
fi
while :; do
    dockerd >>/var/lib/docker/dockerd.log 2>&1 || :
    sleep 1
done &

attempts=600
until docker version >/dev/null 2>&1; do
    attempts=$((attempts - 1))
    if [ $attempts = 0 ]; then
        echo "Docker did not start in this container:" >&2
        tail /var/lib/docker/dockerd.log >&2
        exit 1
    fi
    sleep 0.2
done
