#!/bin/sh
# Runs inside the guest: installs the package on a stock host, then checks Services, DNS, limits and NetworkPolicy.
set -eux
export KUBUS_HOME=/var/lib/kubus HOME=/root
trap 'journalctl --no-pager -n 20 -u kubus; tail -n 20 $KUBUS_HOME/logs/node*; kubus get events; sleep 1' EXIT

eventually() {
    deadline=$(($(date +%s) + 180))
    until "$@"; do
        [ "$(date +%s)" -lt "$deadline" ]
        sleep 2
    done
}
request() {
    # shellcheck disable=SC2016 # Expanded in the pod.
    kubus exec client -- sh -c 'printf "GET /index.html HTTP/1.0\r\n\r\n" | nc -w 3 "$WEB_SERVICE_HOST" 80 || echo unreachable' | grep "$1"
}

ip link add eth0 up type veth peer name nowhere
ip link set nowhere up
ip address add 198.51.100.2/24 dev eth0
ip route add default via 198.51.100.1
ufw --force enable
docker info --format '{{.ServerVersion}}, kernel {{.KernelVersion}}, cgroup v{{.CgroupVersion}} {{.CgroupDriver}}, {{.SecurityOptions}}'
[ -f /sys/fs/cgroup/cgroup.controllers ]
[ ! -e /proc/sys/net/bridge ]
mkdir -p /root/image/bin
cp /usr/bin/busybox /root/image/bin
chroot /root/image /bin/busybox --install -s /bin
echo hello >/root/image/index.html
tar -C /root/image -c . | docker import - busybox:smoke

dpkg --install /root/kubus.deb
kubus doctor
kubus-host first
eventually kubus wait --for=condition=Ready node/kubus
eventually kubus get serviceaccount default
kubus create deployment web --image=busybox:smoke --replicas=0 -- httpd -f -h /
kubus set resources deployment web --limits=memory=32Mi
kubus scale deployment web --replicas=1
kubus expose deployment web --port=80
kubus run client --image=busybox:smoke --command -- sleep 3600
eventually request hello
kubus exec client -- nslookup -type=a web.default.svc.cluster.local
[ "$(kubus exec deployment/web -- cat /sys/fs/cgroup/memory.max)" = 33554432 ]
ufw reload
eventually request hello
kubus apply -f - <<EOF
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny}
spec: {podSelector: {}}
EOF
eventually request unreachable
kubus-host remove --force
dpkg --remove kubus
[ -z "$(docker ps --all --quiet)" ]

trap - EXIT
echo "smoke test passed"
# Lets the serial console drain before the power-off.
sleep 1
