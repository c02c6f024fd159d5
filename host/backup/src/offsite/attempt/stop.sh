# Kills the first command of a backup, whose ID is $1, with its descendants. It needs only a POSIX shell and sleep.
# The lists of process IDs and the fields of a stat line are split on purpose.
# shellcheck shell=sh disable=SC2086
name="kubus-backup-before-$1"

# Sets state, parent and session for the process $1, and fails if it has ended.
is_alive() {
    { read -r line <"/proc/$1/stat"; } 2>/dev/null || return 1
    set -- ${line##*) }
    state=$1 parent=$2 session=$4
    [ "$state" != Z ] && [ "$state" != X ]
}

roots=
for process in /proc/[0-9]*; do
    line=
    # The shell drops the null bytes between the arguments.
    { read -r line <"$process/cmdline"; } 2>/dev/null
    case $line in *"$name"*) roots="$roots ${process#/proc/}" ;; esac
done
[ -n "$roots" ] || exit 0

# A stopped process neither starts another nor goes on to its next step when its child dies.
kill -STOP $roots 2>/dev/null
descendants=
has_grown=yes
while [ -n "$has_grown" ]; do
    has_grown=
    for process in /proc/[0-9]*; do
        pid=${process#/proc/}
        known="$roots $descendants "
        case $known in *" $pid "*) continue ;; esac
        is_alive "$pid" || continue
        case $known in *" $parent "* | *" $session "*)
            kill -STOP "$pid" 2>/dev/null
            descendants="$descendants $pid"
            has_grown=yes
            ;;
        esac
    done
done

# The roots go last, so that the next try finds what has survived this one.
[ -z "$descendants" ] || kill -KILL $descendants 2>/dev/null
for pid in $descendants $roots; do
    case "$roots " in *" $pid "*) kill -KILL "$pid" 2>/dev/null ;; esac
    seconds=0
    while is_alive "$pid"; do
        [ "$seconds" -lt 10 ] || { echo "the process $pid does not end" >&2; exit 1; }
        seconds=$((seconds + 1))
        sleep 1
    done
done
