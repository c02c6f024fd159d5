#!/bin/sh
# Runs a Kubernetes node until it is killed: containerd, kubelet, kube-proxy and, on request, CoreDNS.
#
#   node.sh DIRECTORY KUBECONFIG FEATURE_GATES [dns]
#
# Only for use inside tests/sandbox.sh, or in the guest of tests/hosts/kubelet.sh. The node has its own mounts and network,
# in which it is 192.0.2.2 and the sandbox is 192.0.2.1. It gets the cgroup driver of the Docker daemon, and the images
# that the daemon has at this point.
set -eu
: "${KUBUS_SANDBOX:?run this inside tests/sandbox.sh}"
directory=$1 kubeconfig=$2 gates=$3
cgroup_driver=$(docker info --format '{{.CgroupDriver}}')
uses_systemd=false
[ "$cgroup_driver" != systemd ] || uses_systemd=true

if [ "$(ip netns identify)" != reference ]; then
    ip netns add reference
    ip link add reference type veth peer name eth0 netns reference
    ip address add 192.0.2.1/24 dev reference
    ip link set reference up
    set -- "$0" "$@"
    # runc passes process IDs to systemd, so both need the same PID namespace.
    $uses_systemd || set -- --pid --fork --kill-child --mount-proc "$@"
    exec nsenter --net=/run/netns/reference unshare --mount "$@"
fi

mkdir -p "$directory/cni" "$directory/pod-logs"
cd "$directory"
ip -batch - <<END
link set lo up
link set eth0 up
address add 192.0.2.2/24 dev eth0
route add default via 192.0.2.1
END
sysctl -qw net.ipv4.ip_forward=1

# The kubelet and containerd have fixed paths below these directories.
mkdir -p /run/containerd /run/reference/upper /run/reference/work
mount -t overlay -o lowerdir=/var/lib,upperdir=/run/reference/upper,workdir=/run/reference/work overlay /var/lib
for path in /dev/shm /run/containerd /run/netns /var/log; do mount -t tmpfs tmpfs $path; done
for path in /proc/sys/vm /proc/sys/kernel; do mount --bind -o ro $path $path; done
# The kubelet exits unless it can change these settings of the whole machine, so it gets copies.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
    kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    cat "/proc/sys/$setting" >"/run/reference/${setting##*/}"
    mount --bind "/run/reference/${setting##*/}" "/proc/sys/$setting"
done
mount --make-rshared /
cgroup=$KUBUS_CGROUP_ROOT/reference
if $uses_systemd; then
    cgroup=/
elif [ -e /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir -p "/sys/fs/cgroup$cgroup"
    for path in "" "$KUBUS_CGROUP_ROOT" "$cgroup"; do
        sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >"/sys/fs/cgroup$path/cgroup.subtree_control"
    done
else
    for hierarchy in /sys/fs/cgroup/*/; do
        # systemd leaves directories for controllers that it could not mount.
        [ ! -e "$hierarchy/cgroup.procs" ] || mkdir -p "$hierarchy$cgroup"
    done
fi

start() { "$@" >"$1.log" 2>&1 </dev/null & }

cat >cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "dataDir": "$directory/addresses"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
# Some machines let not even root lower a score.
restricts_oom_score=false
(echo -998 >/proc/self/oom_score_adj) 2>/dev/null || restricts_oom_score=true
cat >containerd.toml <<END
version = 2
root = "$directory/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "$directory/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:reference"
restrict_oom_score_adj = $restricts_oom_score
# The defaults since containerd 2.0.
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$directory/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { SystemdCgroup = $uses_systemd }
END
# Containers inherit these limits, which Docker's get from containerd.service.
if $uses_systemd; then prlimit --pid $$ --core=unlimited --nproc=unlimited; fi
start containerd --config containerd.toml
tar -C / -ch bin/busybox | docker import --change 'CMD ["/bin/busybox", "sleep", "365d"]' - pause:reference
docker images --filter dangling=false --format '{{.Repository}}:{{.Tag}}' | xargs docker save --output images.tar
ctr --address "$directory/containerd.sock" --connect-timeout 60s --namespace k8s.io images import images.tar

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix://$directory/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
cgroupDriver: $cgroup_driver
cgroupRoot: $cgroup
enforceNodeAllocatable: []
evictionHard: {memory.available: 100Mi}
failSwapOn: false
imageGCHighThresholdPercent: 100
oomScoreAdj: 0
podLogsDir: $directory/pod-logs
volumePluginDir: $directory/volume-plugins
END
start kubelet --config kubelet.yaml --kubeconfig "$kubeconfig" --root-dir "$directory/kubelet" --cert-dir pki \
    --hostname-override reference --node-ip 192.0.2.2 --feature-gates "KubeletInUserNamespace=true,$gates"
start kube-proxy --kubeconfig "$kubeconfig" --hostname-override reference --proxy-mode nftables \
    --cluster-cidr 10.244.0.0/24 --conntrack-max-per-core 0 --oom-score-adj 0

if [ "${4:-}" = dns ]; then
    cat >Corefile <<END
.:53 {
    bind 192.0.2.2
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        kubeconfig $kubeconfig reference
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }
    forward . /etc/resolv.conf
}
END
    start coredns -conf Corefile
fi
wait
