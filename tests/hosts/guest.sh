#!/bin/sh
# guest.sh ROOT DEB: boots the file system ROOT, and runs smoke.sh in it with the package DEB.
set -eu
# shellcheck source=tests/hosts/common.sh
. "$(dirname "$0")/common.sh"

stage "Booting"
prepare_root "$1"
cp "$2" "$root/root/kubus.deb"
create_systemd_guest
boot_systemd_guest
guest 'import-image; ufw allow 22/tcp; ufw --force enable'

stage "A stock host"
run_in_guest smoke.sh

stage "Passed"
