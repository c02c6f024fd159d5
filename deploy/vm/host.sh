#!/bin/sh
# Makes this machine a part of a Kubus cluster, or lets it go. Needs root. Where systemd is, it keeps Kubus running.
#
#   host.sh first [--address IP] [--node-name NAME]   begins a cluster; takes what `kubus up` takes
#   host.sh join TOKEN [--node-name NAME]             joins one; takes what `kubus join` takes, @FILE and - among it
#   host.sh upgrade                                   takes the programs beside this script, one process after another
#   host.sh remove [--force]                          leaves the cluster and removes everything; the last host needs --force
#   host.sh run                                       stays and keeps everything running: what systemd and containers call
set -eu

KUBUS_HOME=${KUBUS_HOME:-/var/lib/kubus}
export KUBUS_HOME
here=$(cd "$(dirname "$0")" && pwd -P)
# The Debian package has installed the programs and the unit already.
is_packaged() { [ "$here" = /usr/bin ]; }
# Where the programs are installed; they come from beside this script.
programs=${KUBUS_PROGRAMS:-/usr/local/bin}
if is_packaged; then programs=$here; fi
PATH=$programs:$PATH
begin=$KUBUS_HOME.begin
token=$KUBUS_HOME.token

has_systemd() { [ "${KUBUS_SYSTEMD:-yes}" = yes ] && [ -d /run/systemd/system ]; }

install_programs() {
    for program in "$here"/kubus "$here"/kubus-* "$here"/nats-server; do
        [ -f "$program" ] && [ "$here" != "$programs" ] || continue
        # In one step: processes that run keep the old file.
        install -m 755 "$program" "$programs/.new"
        mv "$programs/.new" "$programs/$(basename "$program")"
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
        echo "Started. To see how it goes: journalctl -fu kubus"
    else
        setsid "$0" run >>"$KUBUS_HOME.log" 2>&1 </dev/null &
        echo "Started, without systemd. To see how it goes: tail -f $KUBUS_HOME.log"
    fi
}

fail() { echo "$1" >&2; exit 1; }

# Keeps the words of a command, one a line, for the first `run`.
keep() {
    [ ! -f "$KUBUS_HOME/cluster.json" ] || fail "this machine is in a cluster already; to leave it: $0 remove"
    mkdir -p "$(dirname "$KUBUS_HOME")"
    (umask 077 && printf '%s\n' "$@" >"$begin")
}

# The token, however it is given.
read_token() {
    case $1 in
    '' | --*) fail "which token? make one on a control plane with: kubus token create" ;;
    -) cat ;;
    @*) cat "${1#@}" ;;
    *) printf '%s\n' "$1" ;;
    esac
}

# The same file for whoever is in another folder, as systemd is.
absolute() {
    [ -r "$1" ] || fail "cannot read $1"
    case $1 in /*) echo "$1" ;; *) echo "$PWD/$1" ;; esac
}

case ${1:-} in
first)
    shift
    flag=
    for word in "$@"; do
        shift
        case "$flag $word" in
        "--restore "*) word=$(absolute "$word") ;;
        *" --restore="*) word=--restore=$(absolute "${word#*=}") ;;
        esac
        flag=$word
        set -- "$@" "$word"
    done
    install_programs
    keep up "$@"
    start
    ;;
join)
    shift
    given=${1:-}
    [ $# = 0 ] || shift
    install_programs
    # In a file of its own, since everybody on the machine may read command lines.
    keep join "@$token" "$@"
    (umask 077 && rm -f "$token" && read_token "$given" >"$token")
    start
    ;;
run)
    if [ -f "$KUBUS_HOME/cluster.json" ]; then
        rm -f "$begin" "$token"
        exec kubus up --supervise
    fi
    # So that `systemctl start kubus` after the installation gives a single-host cluster.
    if is_packaged && [ ! -f "$begin" ]; then keep up; fi
    [ -f "$begin" ] || fail "nothing to run yet; begin with: $0 first, or $0 join TOKEN"
    set --
    while IFS= read -r word; do set -- "$@" "$word"; done <"$begin"
    exec kubus "$@" --supervise
    ;;
upgrade)
    install_programs
    # How Kubus is kept running may be new too.
    if has_systemd && [ "$here" != "$programs" ]; then install_service; fi
    exec kubus restart
    ;;
remove)
    shift
    # While everything still runs, since the others must hear of it. Of a host that never got in they know nothing.
    [ ! -f "$KUBUS_HOME/cluster.json" ] || kubus leave "$@"
    if has_systemd; then
        systemctl disable --now kubus.service
        rm -f /etc/systemd/system/kubus.service
    fi
    rm -f "$begin" "$token"
    ;;
*) sed -n '2,10s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
