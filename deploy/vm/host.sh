#!/bin/sh
# Adds this machine to a Kubus cluster, or removes it. Needs root. Runs Kubus as a systemd service if systemd is present.
#
#   host.sh first [--address IP] [--node-name NAME]   creates a cluster and waits until it serves; accepts the flags of `kubus up`
#   host.sh join TOKEN [--node-name NAME]             joins a cluster; accepts the arguments of `kubus join`, such as @FILE, - or --config FILE
#   host.sh restore --bucket URL --key FILE …         creates a cluster from a bucket; accepts the flags of `kubus backup restore`
#   host.sh upgrade                                   installs the binaries next to this script and restarts one process at a time; goes back if that fails
#   host.sh rollback                                  returns to the binaries from before the last upgrade
#   host.sh remove [--force] [--delete-data]          leaves the cluster and removes everything; the last host needs --force, and one with volumes --delete-data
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

has_systemd() { [ "${KUBUS_SYSTEMD:-yes}" = yes ] && [ -d /run/systemd/system ]; }

# Prints the path at which a file of a release is installed.
installed() {
    case $1 in
    nats-server) set -- "$programs/$1" "$programs/../lib/kubus/$1" ;;
    kubus.service) set -- "/etc/systemd/system/$1" "$programs/../lib/systemd/system/$1" ;;
    *) set -- "$programs/$1" "$programs/$1" ;;
    esac
    if [ ! -e "$1" ] && [ -e "$2" ]; then echo "$2"; else echo "$1"; fi
}

# shellcheck disable=SC3013 # dash, bash and BusyBox have it.
is_same_file() { [ "$1" -ef "$2" ]; }

# Prints the names of a release directory's binaries.
binaries_in() {
    is_same_file "$1" "$programs" && return
    for file in "$1"/kubus-* "$1"/nats-server "$1"/kubus; do
        if [ -f "$file" ]; then echo "${file##*/}"; fi
    done
}

# Copies all binaries of a directory before it replaces any, so that a full disk changes nothing.
install_binaries() {
    for name in $(binaries_in "$1"); do
        install -m 755 "$1/$name" "$programs/.$name.new"
        sync "$programs/.$name.new"
    done
    # Rename atomically: running processes keep the old file.
    for name in $(binaries_in "$1"); do mv "$programs/.$name.new" "$(installed "$name")"; done
}

install_service() {
    unit=$(installed kubus.service)
    sed "s|@PROGRAMS@|$programs|; s|@HOME@|$KUBUS_HOME|" "$1/kubus.service" >"$unit.new"
    [ ! -f "$2" ] || install -m 755 "$2" "$programs/.kubus-host.new"
    sync "$unit.new"
    mv "$unit.new" "$unit"
    [ ! -f "$2" ] || { sync "$programs/.kubus-host.new" && mv "$programs/.kubus-host.new" "$programs/kubus-host"; }
    systemctl daemon-reload
}

# After an unattended update of a library, needrestart would restart the service on all hosts, and so close the Ingress' ports.
exemption=/etc/needrestart/conf.d/kubus.conf
exempt_from_needrestart() {
    # shellcheck disable=SC2016 # It is Perl.
    rule='$nrconf{override_rc}{qr(^kubus\.service$)} = 0;'
    if is_service && [ ! -s "$exemption" ]; then
        { mkdir -p "${exemption%/*}" && printf '%s\n' "$rule" >"$exemption"; } || echo "Warning: needrestart may restart Kubus" >&2
    fi
}

fail() { echo "$1" >&2; exit 1; }

# Installs the binaries, unless the host has a cluster: then only a guarded upgrade may replace them.
install_once() {
    [ -n "$(binaries_in "$here")" ] || return 0
    if [ -f "$KUBUS_HOME/cluster.json" ] && [ -f "$(installed kubus)" ]; then
        cmp -s "$here/kubus" "$(installed kubus)" ||
            fail "this machine already belongs to a cluster, with other binaries; to install these, run: $0 upgrade"
        return
    fi
    mkdir -p "$programs"
    [ -w "$programs" ] || fail "cannot write to $programs; run this as root"
    cause=$(try_binaries "$here") || fail "$cause; nothing was changed"
    install_binaries "$here"
}

# Starts the service, and waits until the host serves.
start() {
    # Flags such as --help and --dry-run create no cluster.
    [ -f "$KUBUS_HOME/cluster.json" ] || exit 0
    if has_systemd; then
        is_packaged || install_service "$here" "$0"
        exempt_from_needrestart
        systemctl enable --now kubus.service
        log="journalctl -u kubus"
    else
        # In the background, `||` would leave a shell that keeps the caller's output open.
        if ! is_supervised; then setsid "$0" run >>"$KUBUS_HOME.log" 2>&1 </dev/null & fi
        log="tail $KUBUS_HOME.log"
    fi
    kubus up --stage wait && return
    $log 2>/dev/null | tail -n 5 >&2
    fail "Fix the cause and run this again. For more of the service's log, run: $log"
}

# Prints the command for the next host: a control plane until there are three, and then a worker.
print_next_command() {
    # A worker cannot list the members, and a cluster on loopback creates no token.
    members=$(query kubus member list 2>/dev/null) || return 0
    role="a worker"
    if [ "$(echo "$members" | sed 1d | wc -l)" -lt 3 ]; then role="a control plane" && set -- --control-plane; fi
    command=$(query kubus token create "$@" 2>/dev/null) || return 0
    echo "To add $role, run this as root on another host within an hour. Keep the token secret:"
    echo "  $0 ${command#kubus }"
}

# The rest guards an upgrade. It is in this script because it must work when no binary does. `kubus upgrade` runs its own
# copy, so a broken script in an archive is taken back too. In $state:
#
#   fallback/   the files from before an upgrade that is not confirmed yet; with .started in it, the switch has begun
#   previous/   the files from before the last confirmed upgrade
#   guard.sh    this script, as it was when the upgrade began
state=$KUBUS_HOME/upgrade
fallback=$state/fallback
drop_in=/etc/systemd/system/kubus.service.d/upgrade.conf
binaries="kubus kubus-apiserver kubus-controllers kubus-gateway kubus-ingress kubus-nodeagent kubus-restic kubus-scheduler nats-server"
query_timeout_s=20
lock_timeout_s=10
start_timeout_s=30

query() { timeout -s KILL $query_timeout_s "$@" </dev/null 9>&-; }
is_service() { has_systemd && grep -qsxF "Environment=KUBUS_HOME=$KUBUS_HOME" "$(installed kubus.service)"; }
is_supervised() { [ -f "$KUBUS_HOME/supervisor" ] && ! flock -n "$KUBUS_HOME/supervisor" true; }
version() { query "$programs/kubus" --version 2>/dev/null || echo "binaries that do not run"; }

# Descriptor 9 is the lock. A command that may start a long-lived process must close it.
lock() { mkdir -p "$state" && exec 9>"$state/switch.lock" && flock "$@" 9; }

# Runs a command until it succeeds, for up to $start_timeout_s.
eventually() {
    deadline=$(($(date +%s) + start_timeout_s))
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ] || return 1
        sleep 0.2
    done
}

# A restart has a minute, 10 s more for each process, and a second for each 10 MB that an API server must load.
restart_timeout_s() {
    megabytes=$(du -smc "$KUBUS_HOME"/data/apiserver-* 2>/dev/null | sed -n '$s/[^0-9].*//p')
    echo $((60 + 10 * $(find "$KUBUS_HOME/run" -name '*.pid' 2>/dev/null | wc -l) + ${megabytes:-0} / 10))
}

# Prints a process's ID and start time, which no later process shares.
identity() { echo "$1 $(sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d ' ' -f 20)"; }

# Kills the process whose identity is in a file, or with "-" its group.
kill_recorded() {
    [ -f "$1" ] && read -r pid started <"$1" || return 0
    [ "$(identity "$pid")" != "$pid $started" ] || kill -s KILL -- "${2:-}$pid" 2>/dev/null || :
}

# Prints /proc/PID/exe for the first of some PID files whose process runs a binary of this name.
running_binary() {
    wanted=$1
    shift
    for file in "$@"; do
        read -r pid 2>/dev/null <"$file" || continue
        case $(readlink "/proc/$pid/exe") in */"$wanted" | */"$wanted (deleted)") echo "/proc/$pid/exe" && return ;; esac
    done
}

# Prints why a release directory cannot be used, and fails. An empty file would run, as a script that prints nothing.
try_binaries() {
    for name in $binaries; do
        if is_same_file "$1" "$programs"; then file=$(installed "$name"); else file=$1/$name; fi
        [ -e "$file" ] || continue
        code=0 argument=--version
        [ "$name" != kubus-restic ] || argument=version
        printed=$(query "$file" "$argument" 2>&1) || code=$?
        [ $code != 0 ] || [ -z "$printed" ] || continue
        echo "$name does not run on this host (exit status $code): $(echo "${printed:-it printed no version}" | head -n 1 | tr -cd '[:print:]')"
        return 1
    done
    [ ! -f "$1/host.sh" ] || sh -n "$1/host.sh" 2>&1
}

# Replaces a file with another. A hard link needs no space.
put() {
    # mv refuses to rename one link of a file onto another.
    ! is_same_file "$1" "$2" || return 0
    rm -f "$2.new"
    { ln -L "$1" "$2.new" 2>/dev/null || cp -Lp "$1" "$2.new"; } && sync "$2.new" && mv -f "$2.new" "$2"
}

# Keeps the installed files, and those that a release directory would replace, in a new directory.
keep_installed() {
    rm -rf "$1" && mkdir "$1" || return
    for name in $binaries kubus-host $(binaries_in "$2") $(if is_service; then echo kubus.service; fi); do
        [ ! -f "$(installed "$name")" ] || [ -f "$1/$name" ] || put "$(installed "$name")" "$1/$name" || return
    done
}

keep_fallback() {
    [ ! -d "$fallback" ] || return 0
    keep_installed "$fallback.new" "$1" || return
    # If the files were replaced beforehand, the processes still have the old ones.
    for binary in "kubus $(running_binary kubus "$KUBUS_HOME/supervisor" "$KUBUS_HOME"/run/*.pid)" \
        "nats-server $(running_binary nats-server "$KUBUS_HOME"/run/nats-*.pid)"; do
        name=${binary% *} file=${binary#* }
        case $(readlink "$file") in *" (deleted)") put "$file" "$fallback.new/$name" || return ;; esac
    done
    sync "$fallback.new" && mv "$fallback.new" "$fallback" && sync "$state"
}

# Installs the files of a directory that `keep_installed` made.
restore() {
    for file in "$1"/*; do
        target=$(installed "${file##*/}")
        [ ! -f "$file" ] || put "$file" "$target" || return
    done
    sync "$programs"
    if is_service; then systemctl daemon-reload; fi
}

restore_fallback() {
    restore "$fallback" || return
    [ ! -f "$fallback/.added" ] || while read -r name; do rm -f "$programs/$name"; done <"$fallback/.added"
    if [ -f "$fallback/.cluster.json" ] && ! query kubus up --print-config >/dev/null 2>&1; then
        put "$fallback/.cluster.json" "$KUBUS_HOME/cluster.json"
    fi
}

# Whether the installed release may have written files that the previous one refuses to open.
has_newer_format() {
    formats='s/.*"home":\([0-9]*\).*"store":\([0-9]*\).*/\1 \2/p'
    # shellcheck disable=SC2046 # Two numbers for each release.
    set -- $(for file in "$programs/kubus" "$fallback/kubus"; do query "$file" --describe-release 2>/dev/null | sed -n "$formats"; done)
    [ $# = 4 ] && { [ "$1" -gt "$3" ] || [ "$2" -gt "$4" ]; }
}

# The rest of the status depends on other hosts.
processes() { query kubus status 2>/dev/null | sed -n '/^PROCESS /,/^$/p' | tr -s ' '; }

# Whether all of this host's processes run and keep running. If not, it prints why.
is_up() {
    before=$(processes)
    sleep 1
    after=$(processes)
    stopped=$(printf '%s\n%s\n' "$before" "$after" | sed -n 's/ Stopped .*//p' | sort -u | tr '\n' ' ')
    if [ -z "$after" ]; then
        echo "kubus status lists no processes"
    elif [ -n "$stopped" ]; then
        echo "not running: ${stopped% }; see $KUBUS_HOME/logs"
    elif [ "$before" != "$after" ]; then
        echo "a process keeps restarting; see $KUBUS_HOME/logs"
    elif [ -f "$fallback/.supervisor" ] && ! is_supervised; then
        echo "the supervisor has exited"
    elif is_service && [ "$(systemctl show --property LoadState --value kubus.service)" != loaded ]; then
        echo "systemd cannot load kubus.service"
    else
        return 0
    fi
    return 1
}

# A supervisor switches to a new binary without exiting.
has_same_supervisor() {
    [ -f "$fallback/.supervisor" ] || return 0
    [ "$(identity "$(cat "$KUBUS_HOME/supervisor")")" != "$(cat "$fallback/.supervisor")" ] || return 0
    echo "the supervisor exited with the new binary"
    return 1
}

# Restarts everything with the installed binaries, whatever a failed release has left running.
revive() {
    [ -z "$(foreign_supervisor)" ] || kill_supervisor
    if [ -f "$fallback/.supervisor" ] && ! is_supervised; then
        # It may hang in the new binary.
        kill_recorded "$fallback/.supervisor"
        if is_service; then
            systemctl start --no-block kubus.service
        else
            setsid kubus up --supervise >>"$KUBUS_HOME.log" 2>&1 </dev/null 9>&- &
        fi
        eventually is_supervised || return
    fi
    flock -w $start_timeout_s "$KUBUS_HOME/lock" true &&
        timeout -s KILL "$(restart_timeout_s)" kubus restart </dev/null 9>&- && is_up
}

# Prints the supervisor's directory if that is not $programs. A restart would then leave the binaries as they are.
foreign_supervisor() {
    is_supervised && file=$(readlink "/proc/$(cat "$KUBUS_HOME/supervisor")/exe") || return 0
    is_same_file "${file%/*}" "$programs" || echo "${file%/*}"
}

kill_supervisor() {
    pid=$(running_binary kubus "$KUBUS_HOME/run/supervisor.pid" | tr -cd 0-9)
    if is_supervised; then pid=$(cat "$KUBUS_HOME/supervisor"); fi
    [ -z "$pid" ] || { kill -s KILL "$pid" && sleep 1; } || :
}

# From here on, the host goes back unless the upgrade is confirmed, even if this process or the host is killed.
begin_switch() {
    is_same_file "$0" "$state/guard.sh" || { rm -f "$state/guard.sh" && cp "$0" "$state/guard.sh"; }
    for name in $(binaries_in "$1"); do [ -f "$fallback/$name" ] || echo "$name"; done >>"$fallback/.added"
    [ -f "$fallback/.cluster.json" ] || cp -p "$KUBUS_HOME/cluster.json" "$fallback/.cluster.json"
    if is_supervised; then identity "$(cat "$KUBUS_HOME/supervisor")" >"$fallback/.supervisor"; fi
    echo "the supervisor exited during the upgrade, or the upgrade was interrupted" >"$fallback/.cause"
    : >"$fallback/.started"
    sync "$state/guard.sh" "$fallback"/.[a-z]* "$fallback" "$state"
}

# systemd kills the guard when the supervisor exits, and the installed kubus-host may be broken or too old to go back.
guard_service() {
    mkdir -p "${drop_in%/*}"
    printf '[Service]\nExecStartPre=-/bin/sh %s recover\nRestart=always\n' "$state/guard.sh" >"$drop_in"
    sync "$drop_in" "${drop_in%/*}"
    systemctl daemon-reload
}

# Ends the switch with one rename, which moves the kept files to a directory.
end_switch() {
    rm -rf "$1" "$programs"/.kubus*.new "$programs/.nats-server.new"
    mv "$fallback" "$1"
    sync "$state"
    rm -rf "$1"/.[a-z]* "$state/discarded"
    if has_systemd && grep -qsF "$state/guard.sh" "$drop_in"; then
        rm -f "$drop_in"
        rmdir "${drop_in%/*}" 2>/dev/null || :
        systemctl daemon-reload
    fi
}

confirm() {
    rm -f "$state/undone"
    for file in "$fallback"/*; do
        cmp -s "$file" "$(installed "${file##*/}")" || { end_switch "$state/previous" && return; }
    done
    # The same release again must not displace the one before it.
    end_switch "$state/discarded"
}

# Prints the cause and the outcome of a failed upgrade. `kubus upgrade` shows the last lines.
report() {
    cat "$fallback/.cause"
    echo "$1"
    [ "$programs" != /usr/bin ] || echo "dpkg still lists the new package; install a package again to replace its files"
    [ ! -f "$state/staged" ] || [ -f "$state/code" ] || echo 1 >"$state/code"
    end_switch "$state/discarded"
}

# The same after a return to the previous binaries. The supervisor reports the file as a problem.
report_undone() {
    touch "$state/undone" || :
    report "$1"
}

# Returns to the kept files, and fails if the host does not come up with them.
take_back() {
    kill_recorded "$fallback/.installer" -
    echo "Returning to the previous binaries"
    if has_newer_format; then keep_installed "$state/newer" "$fallback" || :; else rm -rf "$state/newer"; fi
    restore_fallback || fail "cannot restore the files in $fallback; fix that and run: sh $state/guard.sh rollback"
    if revive >"$state/rollback.log" 2>&1 || { kill_supervisor && revive >>"$state/rollback.log" 2>&1; }; then
        report_undone "This host went back to $(version)"
    elif [ -d "$state/newer" ] && restore "$state/newer"; then
        revive >>"$state/rollback.log" 2>&1 || :
        report "This host keeps $(version), which has changed the storage format; going back needs a backup"
        return 1
    else
        report "This host has $(version) again, but is not up; see $state/rollback.log"
        return 1
    fi
}

# Runs the command that installs a release directory and restarts the host, and takes that back if it fails.
guard() {
    release=$1
    shift
    [ -f "$KUBUS_HOME/cluster.json" ] || fail "no cluster in $KUBUS_HOME; set KUBUS_HOME, or run: $0 first"
    lock -w $lock_timeout_s || fail "another upgrade or rollback is running on this host; see $state/log"
    export KUBUS_PROGRAMS="$programs"
    [ -z "$(foreign_supervisor)" ] || fail "this host runs the binaries in $(foreign_supervisor), not in $programs; install a package, or set KUBUS_PROGRAMS"
    [ -z "$(binaries_in "$release")" ] || cause=$(try_binaries "$release") || fail "$cause; nothing was changed"
    # On a full disk, the part that was kept must not stay.
    keep_fallback "$release" || { rm -rf "$fallback.new"; fail "cannot keep the installed binaries in $state; nothing was changed"; }
    is_same_file "$release" "$state/release" || rm -f "$state/staged" "$state/code"
    # A package has replaced the files already. The processes still run, and need no restart.
    if [ -z "$(binaries_in "$release")" ] && [ ! -f "$fallback/.started" ] && ! try_binaries "$programs" >"$fallback/.cause"; then
        restore "$fallback" || fail "cannot restore the files in $fallback"
        report "No process was restarted, and this host has $(version)" >&2
        exit 1
    fi
    begin_switch "$release"
    if is_service; then guard_service; fi
    setsid sh "$state/guard.sh" watch >>"$state/log" 2>&1 </dev/null 9>&- &
    trap 'fail "interrupted; this host goes back to the previous binaries by itself; see $state/log"' HUP INT TERM
    echo "Switching the binaries and restarting this host's processes"
    limit=$(restart_timeout_s) code=0
    timeout -s KILL "$limit" "$@" >"$state/output" 2>&1 </dev/null 9>&- &
    identity $! >"$fallback/.installer"
    wait $! || code=$?
    if [ $code = 0 ] && { is_up && has_same_supervisor; } >>"$state/output"; then
        confirm
        cat "$state/output"
        echo "This host runs $(version)"
        return
    fi
    [ $code != 137 ] || echo "the restart was killed, or took more than $limit s" >>"$state/output"
    grep -q '^[^ *]' "$state/output" || echo "the installation failed with exit status $code" >>"$state/output"
    # The error, and the end of the log that it quotes.
    { grep '^[^ *]' "$state/output" | tail -n 2; grep '^ ' "$state/output" | tail -n 2; } >"$fallback/.cause"
    take_back >&2 || :
    exit 1
}

# Runs before the supervisor starts, and deals with an upgrade that has lost its guard.
recover() {
    [ -d "$fallback" ] && lock -w 1 && [ -d "$fallback" ] || return 0
    export KUBUS_PROGRAMS="$programs"
    if [ ! -f "$fallback/.started" ]; then
        # The first start after a package was installed. The background process inherits the lock.
        begin_switch "$programs"
        identity $$ >"$fallback/.supervisor"
        echo "the new binaries did not come up at their first start" >"$fallback/.cause"
        setsid sh "$state/guard.sh" verify >>"$state/log" 2>&1 </dev/null &
    elif [ ! -f "$fallback/.resumed" ] && has_newer_format; then
        # Only a running host can find out whether the previous binaries still open its files. The supervisor does that.
        : >"$fallback/.resumed"
    elif restore_fallback; then
        for file in "$KUBUS_HOME"/run/*.pid; do
            read -r pid 2>/dev/null <"$file" || continue
            case $(readlink "/proc/$pid/exe") in */"kubus (deleted)" | */"nats-server (deleted)") kill "$pid" || : ;; esac
        done
        report_undone "This host went back to $(version) when it started again" | tee -a "$state/log"
    fi
}

# Installs a release directory, with its copy of this script, and restarts the host.
switch() {
    install_binaries "$1"
    if is_service && [ -f "$1/kubus.service" ]; then install_service "$1" "$2"; fi
    exempt_from_needrestart
    sync "$programs"
    exec kubus restart
}

case ${1:-} in
first | join)
    if [ "$1" = first ]; then shift && set -- up "$@"; fi
    install_once
    # This checks and saves the settings here, where relative paths are right and an error reaches the user.
    kubus "$@" --stage prepare
    start
    print_next_command
    ;;
restore)
    shift
    install_once
    kubus backup restore "$@"
    case " $* " in *" --dry-run "*) ;; *) start ;; esac
    ;;
run)
    if [ -f "$KUBUS_HOME/cluster.json" ]; then
        grep -qsF "$state/guard.sh" "$drop_in" || (recover) || :
    else
        # An empty home may be the mount point of a disk that comes later, so only `first` creates a cluster.
        echo "Waiting for the home $KUBUS_HOME, which has no cluster.json. Mount its disk; on a new host, run: $0 first, or $0 join TOKEN" >&2
        trap 'exit 0' INT TERM
        until [ -f "$KUBUS_HOME/cluster.json" ]; do sleep 1; done
        # The drop-in has not found the guard either.
        (recover) || :
    fi
    exec kubus up --supervise
    ;;
upgrade)
    if [ "${2:-}" = --guarded ]; then switch "$here" "$0"; fi
    guard "$here" sh "$0" upgrade --guarded
    ;;
rollback)
    if [ -d "$fallback" ]; then
        lock -w 1 || fail "another upgrade or rollback is running on this host; see $state/log"
        begin_switch "$programs"
        echo "the upgrade was not confirmed" >"$fallback/.cause"
        take_back
        rm -f "$state/undone"
    else
        [ -f "$state/previous/kubus" ] || fail "this host has no previous binaries; upgrade it with the previous archive"
        guard "$state/previous" sh "$state/guard.sh" switch "$state/previous"
        # A second rollback must not bring back the release that the first one removed.
        rm -rf "$state/previous"
    fi
    ;;
# The commands of the guard and of the supervisor.
try) try_binaries "$2" >&2 ;;
guard) guard "$2" sh "$2/host.sh" upgrade --guarded ;;
switch) switch "$2" "" ;;
recover) recover ;;
watch) if lock && [ -f "$fallback/.started" ]; then take_back; fi ;;
verify) if eventually is_supervised && eventually is_up && sleep 5 && is_up; then confirm; else take_back; fi ;;
remove)
    shift
    # Leave before stopping the service, so that the cluster is notified. A host that never joined skips this.
    [ ! -f "$KUBUS_HOME/cluster.json" ] || kubus leave "$@"
    if has_systemd; then
        systemctl disable --now kubus.service
        rm -f /etc/systemd/system/kubus.service "$drop_in" "$exemption"
    fi
    ;;
*) sed -n '2,9s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
esac
