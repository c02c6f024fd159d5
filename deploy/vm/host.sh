#!/bin/sh
# Adds this machine to a Kubus cluster, or removes it. Needs root. Runs Kubus as a systemd service if systemd is present.
#
#   host.sh first [--address IP] [--node-name NAME]   creates a cluster; accepts the flags of `kubus up`
#   host.sh join TOKEN [--node-name NAME]             joins a cluster; accepts the arguments of `kubus join`, such as @FILE, - or --config FILE
#   host.sh restore --bucket URL --key FILE …         creates a cluster from a bucket; accepts the flags of `kubus backup restore`
#   host.sh upgrade                                   installs the binaries next to this script and restarts one process at a time
#   host.sh remove [--force]                          leaves the cluster and removes everything; the last host needs --force
#   host.sh run                                       runs the supervisor in the foreground; used by systemd and containers
set -eu

KUBUS_HOME=${KUBUS_HOME:-/var/lib/kubus}
export KUBUS_HOME
here=$(cd "$(dirname "$0")" && pwd -P)
# The Debian package has already installed the binaries and the unit.
is_packaged() { [ "$here" = /usr/bin ]; }
# The binaries are copied from this script's directory to this one.
programs=${KUBUS_PROGRAMS:-/usr/local/bin}
if is_packaged; then programs=$here; fi
PATH=$programs:$PATH
begin=$KUBUS_HOME.begin
token=$KUBUS_HOME.token

has_systemd() { [ "${KUBUS_SYSTEMD:-yes}" = yes ] && [ -d /run/systemd/system ]; }

install_binaries() {
    for binary in "$here"/kubus "$here"/kubus-* "$here"/nats-server; do
        [ -f "$binary" ] && [ "$here" != "$programs" ] || continue
        # Rename atomically: running processes keep the old file.
        install -m 755 "$binary" "$programs/.new"
        mv "$programs/.new" "$programs/$(basename "$binary")"
    done
}

install_service() {
    sed "s|@PROGRAMS@|$programs|; s|@HOME@|$KUBUS_HOME|" "$here/kubus.service" >/etc/systemd/system/kubus.service
    install -m 755 "$0" "$programs/kubus-host"
    systemctl daemon-reload
}

start() {
    if has_systemd; then
        is_packaged || install_service
        systemctl enable --now kubus.service
        echo "Started. Follow the log with: journalctl -fu kubus"
    else
        setsid "$0" run >>"$KUBUS_HOME.log" 2>&1 </dev/null &
        echo "Started, without systemd. Follow the log with: tail -f $KUBUS_HOME.log"
    fi
}

fail() { echo "$1" >&2; exit 1; }

# Saves a command's arguments, one per line, for the first `run`.
save_command() {
    [ ! -f "$KUBUS_HOME/cluster.json" ] || fail "this machine already belongs to a cluster; to leave it: $0 remove"
    flag=
    for word in "$@"; do
        shift
        case "$flag $word" in
        "--restore "* | "--config "* | "--manifests-dir "*) word=$(absolute "$word") ;;
        *" --restore="* | *" --config="* | *" --manifests-dir="*) word=${word%%=*}=$(absolute "${word#*=}") ;;
        esac
        flag=$word
        set -- "$@" "$word"
    done
    mkdir -p "$(dirname "$KUBUS_HOME")"
    (umask 077 && printf '%s\n' "$@" >"$begin")
}

# Prints the token, given as an argument, as @FILE or on stdin.
read_token() {
    case $1 in
    '' | --*) fail "missing join token; create one on a control plane with: kubus token create" ;;
    -) cat ;;
    @*) cat "${1#@}" ;;
    *) printf '%s\n' "$1" ;;
    esac
}

# Prints a file's absolute path, because the service runs in another working directory.
absolute() {
    [ -r "$1" ] || fail "cannot read $1"
    case $1 in /*) echo "$1" ;; *) echo "$PWD/$1" ;; esac
}

case ${1:-} in
first)
    shift
    install_binaries
    save_command up "$@"
    start
    ;;
join)
    shift
    given=${1:-}
    install_binaries
    case $given in
    --config | --config=*) save_command join "$@" ;;
    *)
        [ $# = 0 ] || shift
        # Pass the token in a file, because every user on the machine can read command lines.
        save_command join "@$token" "$@"
        (umask 077 && rm -f "$token" && read_token "$given" >"$token")
        ;;
    esac
    start
    ;;
restore)
    shift
    install_binaries
    kubus backup restore "$@"
    start
    ;;
run)
    if [ -f "$KUBUS_HOME/cluster.json" ]; then
        rm -f "$begin" "$token"
        exec kubus up --supervise
    fi
    # So that `systemctl start kubus` after the installation gives a single-host cluster.
    if is_packaged && [ ! -f "$begin" ]; then save_command up; fi
    [ -f "$begin" ] || fail "this machine is not configured yet; run: $0 first, or $0 join TOKEN"
    set --
    while IFS= read -r word; do set -- "$@" "$word"; done <"$begin"
    exec kubus "$@" --supervise
    ;;
upgrade)
    install_binaries
    # The unit file and this script may have changed too.
    if has_systemd && [ "$here" != "$programs" ]; then install_service; fi
    exec kubus restart
    ;;
remove)
    shift
    # Leave before stopping the service, so that the cluster is notified. A host that never joined skips this.
    [ ! -f "$KUBUS_HOME/cluster.json" ] || kubus leave "$@"
    if has_systemd; then
        systemctl disable --now kubus.service
        rm -f /etc/systemd/system/kubus.service
    fi
    rm -f "$begin" "$token"
    ;;
*) sed -n '2,9s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
