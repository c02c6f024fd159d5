#!/bin/sh
# A container as a host of a Kubus cluster: KUBUS_PART says which part it has.
#
#   first           begins the cluster and leaves join tokens in /join
#   control-plane   joins as a control plane
#   node            joins and runs pods
set -eu
name=$(hostname)
# All hosts are on the disk of one machine, which may be nearly full: their pods are to stay all the same.
export KUBUS_EVICTION_HARD="${KUBUS_EVICTION_HARD-memory.available<100Mi}"

# Tokens are good for an hour, and a host may come at any time.
keep_tokens() {
    umask 077
    while :; do
        for part in control-plane node; do
            [ $part = node ] && more= || more=--control-plane
            until kubus token create $more >"/join/.$part" 2>/dev/null; do sleep 0.2; done
            # In one step: whoever waits for it must not read half of it.
            mv "/join/.$part" "/join/$part"
        done
        sleep 1800
    done
}

# A container that was given the machine's socket runs its pods there, without Services.
[ -S /var/run/docker.sock ] || [ "${KUBUS_RUNTIME:-docker}" != docker ] || sh /usr/local/bin/docker.sh
if [ "$KUBUS_PART" = first ]; then keep_tokens & fi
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
