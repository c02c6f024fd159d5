#!/bin/sh
# The main container: prints what it can observe, then waits for a signal, or for an exit code in /state/control.
# Its termination message is the trace of its hooks and signals.

finish() {
    trace=
    while read -r line; do trace="$trace$line; "; done </state/trace
    [ "$MESSAGE" = none ] || echo "$trace$1" >"${MESSAGE:-/dev/termination-log}"
    echo "main ended" >>/state/trace
    exit "$2"
}

echo run >>/state/runs
for signal in TERM USR2; do
    # shellcheck disable=SC2064 # The values are wanted now.
    case ${ON_STOP:-0} in
    ignore) trap : $signal ;;
    default) ;;
    *) trap "finish $signal ${ON_STOP:-0}" $signal ;;
    esac
done
exec 3>&1 4<>/state/control
# shellcheck source=/dev/null
. /bin/observe
# Not earlier, or its lines could split those above.
[ -z "$LISTEN" ] || nc -ll -p "${LISTEN#:}" -e respond &
echo "run $(wc -l </state/runs): observed"

{
    read -r code <&4
    exit "$code"
} &
reader=$!
while wait $reader; code=$?; kill -0 $reader 2>/dev/null; do :; done
finish exit $code
