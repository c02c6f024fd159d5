#!/bin/sh
# run-pod.sh SOURCE COMMIT: starts a cluster as a new user would, and runs a pod. SOURCE is a release archive, or the directory
# into which `cargo install` has put the binaries. They must be those of COMMIT.
set -eux
: "${KUBUS_SANDBOX:?run this inside tests/sandbox.sh}"
here=$(dirname "$0")
timeout_s=120
# shellcheck source=tests/hosts/eventually.sh
. "$here/eventually.sh"

echo '{}' >"$TMPDIR/daemon.json"
dockerd --config-file "$TMPDIR/daemon.json" --data-root "$TMPDIR/docker" >"$TMPDIR/dockerd.log" 2>&1 &
eventually docker version >/dev/null
"$here/import-image.sh"

export KUBUS_HOME="$TMPDIR/home"
if [ -d "$1" ]; then
    # Cargo installs no nats-server, so that comes from the caller's PATH.
    kubus=$1/kubus
    "$kubus" up
else
    kubus=$TMPDIR/bin/kubus
    mkdir "$TMPDIR/archive"
    tar -xzf "$1" --strip-components=1 -C "$TMPDIR/archive"
    KUBUS_PROGRAMS=$TMPDIR/bin KUBUS_SYSTEMD=no "$TMPDIR/archive/host.sh" first
    test -x "$TMPDIR/bin/nats-server"
    "$TMPDIR/bin/kubus-restic" version
fi

"$kubus" version -o yaml | sed -n '/^serverVersion:/,$p' | grep "gitCommit: .*$2"
"$kubus" run hello --image=busybox:guest --restart=Never -- cat /index.html
"$kubus" wait pod/hello --for=jsonpath='{.status.phase}'=Succeeded --timeout="${timeout_s}s"
"$kubus" logs hello | grep 'hello from'
"$kubus" down --purge
