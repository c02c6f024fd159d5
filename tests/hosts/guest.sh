#!/bin/sh
# guest.sh ROOT DEB: boots the file system ROOT without a network, and runs smoke.sh in it with the package DEB.
set -eu
root=$1
timeout_s=1200
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

cp "$2" "$root/root/kubus.deb"
cp "$(dirname "$0")/smoke.sh" "$root/root/smoke.sh"
cat >"$root/etc/systemd/system/smoke.service" <<EOF
[Unit]
Wants=multi-user.target
After=multi-user.target
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate
[Service]
Type=oneshot
ExecStart=/root/smoke.sh
StandardOutput=tty
EOF
mke2fs -q -t ext4 -d "$root" "$work/disk" 6G

# KUBUS_QEMU_ACCEL=kvm is much faster where it is available. The CPU model has no AVX, which is slow to emulate.
timeout "$timeout_s" qemu-system-x86_64 -accel "${KUBUS_QEMU_ACCEL:-tcg}" -cpu Nehalem -smp 2 -m 3G -nic none \
    -display none -serial stdio -no-reboot -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* \
    -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" \
    -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 systemd.unit=smoke.service systemd.getty_auto=no systemd.firstboot=no" \
    </dev/null | tee "$work/console"
grep -q '^smoke test passed' "$work/console"
