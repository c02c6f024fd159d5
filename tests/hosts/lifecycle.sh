#!/bin/sh
# lifecycle.sh ROOT DEB ARCHIVE PREVIOUS_DEB: boots the file system ROOT, and takes the package DEB through the life of a host.
# shellcheck disable=SC2016 # The guest expands its own scripts.
set -eu
package=$2 archive=$3 previous_package=$4
# shellcheck source=tests/hosts/common.sh
. "$(dirname "$0")/common.sh"

# The pod records each start, the end of each preStop hook and each SIGTERM in its claim.
start_keeper() {
    guest kubus apply -f - <<'END'
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: keeper}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: keeper}
spec: {selector: {app: keeper}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keeper}
spec:
  selector: {matchLabels: {app: keeper}}
  template:
    metadata: {labels: {app: keeper}}
    spec:
      terminationGracePeriodSeconds: 300
      volumes: [{name: data, persistentVolumeClaim: {claimName: keeper}}]
      containers:
      - name: keeper
        image: busybox:guest
        volumeMounts: [{name: data, mountPath: /data}]
        lifecycle: {preStop: {exec: {command: [sh, -c, 'sleep 80; printf "drained " >>/data/life']}}}
        command: [sh, -c, 'note() { printf "$1 " >>/data/life; sync /data/life /data; }; trap "note stopped; exit" TERM; note started; httpd -f -h /data & wait']
END
}

# Whether the keeper's Service, found by its name, serves this record.
keeper_has() {
    response=$(printf 'GET /life HTTP/1.0\r\n\r\n' | guest 'kubus exec -i deployment/keeper -- nc -w 5 keeper 80' | tail -n 1)
    echo "$response"
    [ "$response" = "$1 " ]
}

# Release 0.3.0 runs no pod with the guest's nftables 1.1.7, so it gets this machine's.
install_older_nft() {
    nft=$(command -v nft)
    # shellcheck disable=SC2046 # One path for each library.
    tar -ch --transform 's|.*/||' "$nft" $(ldd "$nft" | grep -o '/[^ ]*') 2>/dev/null | guest 'mkdir /opt/nft; tar -C /opt/nft -x'
    guest 'install /dev/stdin /usr/local/sbin/nft' <<'END'
#!/bin/sh
exec /opt/nft/ld-linux-x86-64.so.2 --library-path /opt/nft /opt/nft/nft "$@"
END
}

stage "Booting"
prepare_root "$1"
cp "$package" "$root/root/kubus.deb"
cp "$previous_package" "$root/root/previous.deb"
create_systemd_guest
boot_systemd_guest
guest 'import-image; ufw allow 22,4222,6443/tcp; ufw allow 51875/udp; ufw --force enable'

stage "A package upgrade restarts no container"
install_older_nft
guest "dpkg --install previous.deb; kubus-host first --address $guest_address --node-name guest"
# That release looks for the cluster only there.
guest 'ln -s /var/lib/kubus .kubus'
eventually guest kubus wait --for=condition=Ready node/guest
start_keeper
eventually keeper_has started
guest 'dpkg --install kubus.deb; kubus-host upgrade; rm .kubus'
guest 'for file in /var/lib/kubus/run/apiserver-*.pid /var/lib/kubus/run/nodeagent-*.pid; do [ "/proc/$(cat "$file")/exe" -ef /usr/bin/kubus ]; done'
eventually keeper_has started
eventually guest kubus status

stage "A reboot stops the pod gracefully and starts it again"
# The hook takes longer than the unit's TimeoutStopSec. The scope stands for a login session, which ends first.
guest systemd-run --scope kubus up --shutdown-grace-period 5m
eventually guest 'grep kubus.service "/proc/$(cat /var/lib/kubus/run/nodeagent-guest.pid)/cgroup"'
eventually keeper_has started
guest 'rm /usr/local/sbin/nft; systemctl reboot' || :
await_exit
boot_systemd_guest
eventually keeper_has 'started drained stopped started'
eventually guest kubus status

stage "A power cut loses no acknowledged write"
guest 'for index in $(seq 1000); do kubus create configmap "write-$index" -o name; done' >"$work/acknowledged" &
eventually grep -qx configmap/write-20 "$work/acknowledged"
kill -KILL "$qemu"
await_exit
boot_systemd_guest
eventually keeper_has 'started drained stopped started started'
guest kubus get configmaps -o name >"$work/stored"
if grep -vxFf "$work/stored" "$work/acknowledged"; then fail "these writes are lost"; fi
eventually guest kubus status

stage "The kernel's WireGuard carries the pods' traffic to a second host"
eventually guest 'kubus up --network-backend wireguard'
prepare_sandbox_host "$archive"
"$here/import-image.sh"
join_guest
run_in_guest two-nodes.sh
guest 'ip -details link show type wireguard | grep kubus-wg; wg show all transfer | grep -E "[1-9][0-9]{3,}\s+[1-9][0-9]{3,}$"'

stage "Passed"
