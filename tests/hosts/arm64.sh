#!/bin/sh
# arm64.sh ROOT ARM64_ARCHIVE X86_ARCHIVE: runs clusters of both architectures. The guest has the CPU and the 16 KiB pages of
# a Raspberry Pi 5. ROOT has unpacked packages, whose scripts have not run.
set -eu
arm64_archive=$2 x86_archive=$3
# shellcheck source=tests/hosts/common.sh
. "$(dirname "$0")/common.sh"
kernel_version=$(ls "$1/usr/lib/modules")

# Does what the packages' scripts and systemd would have done.
configure_root() {
    depmod --basedir "$root" "$kernel_version"
    echo root:x:0:0::/root:/bin/sh >"$root/etc/passwd"
    echo root:x:0: >"$root/etc/group"
    echo "nameserver $guest_address" >"$root/etc/resolv.conf"
    rm -rf "$root/var/run"
    ln -s /run "$root/var/run"
    for name in iptables iptables-save iptables-restore ip6tables; do ln -sf xtables-nft-multi "$root/usr/sbin/$name"; done
    install /dev/stdin "$root/init" <<'END'
#!/bin/sh
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mkdir /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /run
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount --make-rshared /
ln -s /proc/self/fd/0 /dev/stdin
echo guest >/proc/sys/kernel/hostname
serve-ssh
# Docker would give its own containerd too little time to start.
containerd >/containerd.log 2>&1 &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
dockerd --containerd /run/containerd/containerd.sock --feature containerd-snapshotter=true >/dockerd.log 2>&1
tail /dockerd.log
END
}

# The kernel needs modules to mount the disk.
create_initrd() (
    mkdir -p "$work/initrd/dev" "$work/initrd/root"
    cd "$work/initrd"
    cp "$root/usr/bin/busybox" .
    echo '#!/busybox sh' >init
    modprobe --dirname "$root" --set-version "$kernel_version" --show-depends --all virtio_pci virtio_blk ext4 |
        while read -r action file _; do
            if [ "$action" != insmod ] || [ -e "${file##*/}" ]; then continue; fi
            cp "$file" .
            echo "/busybox insmod /${file##*/}"
        done >>init
    echo '/busybox mount -t devtmpfs dev /dev; /busybox mount -t ext4 /dev/vda /root; exec /busybox switch_root /root /init' >>init
    chmod +x init
    find . | busybox cpio -o -H newc >../initrd.cpio
)

stage "Booting"
prepare_root "$1"
unpack "$arm64_archive" "$root/root/archive"
configure_root
create_initrd
mke2fs -q -t ext4 -d "$root" "$work/disk" 10G
kernel_options=console=ttyAMA0
start_guest qemu-system-aarch64 -machine virt -cpu cortex-a76 \
    -kernel "$root/usr/lib/modules/$kernel_version/vmlinuz" -initrd "$work/initrd.cpio"
guest 'grep -m 1 "KernelPageSize: *16 kB" /proc/self/smaps'
prepare_sandbox_host "$x86_archive"
guest 'import-image >&2; docker save busybox:guest' >"$work/arm64.tar"
"$here/import-image.sh"
docker save busybox:guest >"$work/amd64.tar"

stage "An arm64 control plane with an x86-64 worker"
eventually guest "archive/host.sh first --address $guest_address --node-name guest"
join_guest
run_in_guest two-nodes.sh
"$work/archive/host.sh" remove
guest 'archive/host.sh remove --force; docker rmi busybox:guest'
docker rmi busybox:guest

stage "An x86-64 control plane with an arm64 worker, which get their own images"
"$work/archive/host.sh" first --address "$sandbox_address" --node-name sandbox
eventually guest "archive/host.sh $(kubus token create | cut -d ' ' -f 2-) --address $guest_address --node-name guest"
kubus image load "$work/amd64.tar" "$work/arm64.tar"
"$here/two-nodes.sh"

stage "An upgrade gives each host its own archive, and restarts no container"
containers() { kubus get pods -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'; }
before=$(containers)
if kubus upgrade "$x86_archive"; then fail "the upgrade went ahead without an archive for arm64"; fi
kubus upgrade "$x86_archive" "$arm64_archive"
"$here/two-nodes.sh"
[ "$(containers)" = "$before" ]

stage "Passed"
