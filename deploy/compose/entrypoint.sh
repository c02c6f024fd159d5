#!/bin/sh
# Runs a container as one host of a Kubus cluster. KUBUS_PART selects its role:
#
#   first           creates the cluster and writes join tokens to /join
#   control-plane   joins as a control plane
#   node            joins as a worker
#   alone           holds a whole cluster, which `kubus up --in-docker` creates and configures with `docker exec`
set -eu

if [ "$KUBUS_PART" = alone ]; then
    exec 2>&1
    trap 'kubus down; exit' TERM
    # Docker may assign other addresses at each start.
    gateway=$(ip -4 route show default | awk '{ print $3; exit }')
    address=$(ip -4 route get "$gateway" | sed -n 's/.* src \([^ ]*\).*/\1/p')
    # For cluster DNS, and for pulls from a registry on the machine.
    grep -q host.kubus.internal /etc/hosts || echo "$gateway host.kubus.internal" >>/etc/hosts
    sh /usr/local/bin/docker.sh
    # After a failure the container stays, so that the next `kubus up` can report it or change a setting.
    [ ! -f "$KUBUS_HOME/cluster.json" ] || kubus up --address "$address" || :
    echo "$address" >/run/kubus-address
    while :; do
        sleep 86400 &
        wait $!
    done
fi

name=$(hostname)
# All hosts share one machine's disk, which may be nearly full, so do not evict pods on disk pressure.
export KUBUS_EVICTION_HARD="${KUBUS_EVICTION_HARD-memory.available<100Mi}"

# Tokens expire after an hour, and a host may join at any time. All hosts of a role share one token.
refresh_tokens() {
    umask 077
    while :; do
        for part in control-plane node; do
            [ $part = node ] && more= || more=--control-plane
            until kubus token create --hosts=100 ${more:+"$more"} >"/join/.$part" 2>/dev/null; do sleep 0.2; done
            # Rename atomically, so that a waiting host never reads a partial token.
            mv "/join/.$part" "/join/$part"
        done
        sleep 1800
    done
}

# The container's own file system remembers that it had a home. Docker would create a missing one empty.
marker=/var/lib/kubus-has-home
if [ -f $marker ] && [ ! -f "$KUBUS_HOME/cluster.json" ]; then
    echo "$KUBUS_HOME has no cluster.json; mount its disk, or create this container again to start over" >&2
    exit 1
fi
{
    until [ -f "$KUBUS_HOME/cluster.json" ]; do sleep 1; done
    : >$marker
} &

# A container that was given the machine's socket runs its pods there, without Services.
[ -S /var/run/docker.sock ] || [ "${KUBUS_RUNTIME:-docker}" != docker ] || sh /usr/local/bin/docker.sh
if [ "$KUBUS_PART" = first ]; then refresh_tokens & fi
[ ! -f "$KUBUS_HOME/cluster.json" ] || exec kubus up --supervise

case $KUBUS_PART in
first)
    exec kubus up --supervise --address "$(hostname -i)" --node-name "$name" --runtime "${KUBUS_RUNTIME:-docker}"
    ;;
control-plane | node)
    until [ -f "/join/$KUBUS_PART" ]; do sleep 0.2; done
    exec kubus join "@/join/$KUBUS_PART" --supervise --node-name "$name"
    ;;
*)
    echo "KUBUS_PART must be first, control-plane or node" >&2
    exit 1
    ;;
esac
