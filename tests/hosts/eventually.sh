# shellcheck shell=sh
# Runs a command until it succeeds. After $timeout_s seconds, it ends a script that has `set -e`.
eventually() {
    deadline=$(($(date +%s) + ${timeout_s:-300}))
    until "$@"; do
        [ "$(date +%s)" -lt "$deadline" ]
        sleep 2
    done
}
