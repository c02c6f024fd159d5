# shellcheck shell=sh
# Prints what a process can observe of its container, as "key: value". It prefers builtins, because it runs often.

# Prints the lines of the file $2, numbered, under the key $1.
show() {
    number=0
    [ -r "$2" ] || echo "$1: unreadable"
    [ ! -r "$2" ] || while IFS= read -r line || [ -n "$line" ]; do
        echo "$1 $((number += 1)): $line"
    done <"$2"
}

number=0
for argument; do echo "argument $((number += 1)): $argument"; done
echo "directory: $PWD"
echo "umask: $(umask)"
[ $$ = 1 ] && echo "process: first" || echo "process: not first"
for stream in 0 1 2; do
    if [ -t $stream ]; then kind=terminal; elif [ -p /proc/$$/fd/$stream ]; then kind=pipe; else kind=other; fi
    echo "stream $stream: $kind"
done
tr '\0\n' '\n~' </proc/$$/environ | sed 's/^/env /; s/=/: /'
awk '
    FILENAME ~ /status/ && /^(Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp):/ { $1 = $1; print }
    FILENAME ~ /limits/ && FNR > 1 { name = substr($0, 5, 21); sub(/ +$/, "", name); $0 = substr($0, 27); print "limit " name ": " $1 " " $2 }
    FILENAME ~ /resolv/ && !/^(#|$)/ { key = $1; $1 = ""; resolver[key] = resolver[key] $0 }
    FILENAME ~ /hosts/ && !/^(#|$)/ { key = $1; $1 = ""; hosts[key] = hosts[key] $0 }
    FILENAME ~ /mountinfo/ {
        for (i = 7; $i != "-"; i++);
        propagation = $7 ~ /^(shared|master)/ ? " " substr($7, 1, 6) : ""
        size = $5 ~ /^\/v\// && match($NF, /size=[0-9]+k/) && RLENGTH < 12 || $5 == "/dev/shm" && match($NF, /size=[0-9]+k/) ? " " substr($NF, RSTART, RLENGTH) : ""
        sub(/,(rel|no|strict)atime/, "", $6)
        mounts[$5] = $6 propagation ($(i + 1) == "tmpfs" ? " tmpfs" size : "")
    }
    END {
        for (key in resolver) print "resolv.conf " key ":" resolver[key]
        for (key in hosts) print "hosts " key ":" hosts[key]
        for (key in mounts) print "mount " key ": " mounts[key]
    }' /proc/$$/status /proc/$$/limits /etc/resolv.conf /etc/hosts /proc/$$/mountinfo
show /etc/hostname /etc/hostname
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || show cgroup /proc/$$/cgroup
show oom_score_adj /proc/$$/oom_score_adj
sysctl kernel.hostname kernel.domainname kernel.shm_rmid_forced net.ipv4.ip_local_port_range \
    net.ipv4.ip_unprivileged_port_start net.ipv4.ping_group_range | sed 's/ = /: /'
for name in memory.max cpu.max cpu.weight memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.shares; do
    [ ! -e /sys/fs/cgroup/$name ] || show "cgroup $name" /sys/fs/cgroup/$name
done
echo devices: /dev/*

roots=
for path in /v /data /etc/app* /run/secrets; do [ ! -e "$path" ] || roots="$roots $path"; done
# shellcheck disable=SC2086 # $roots is several paths.
{
    find $roots /dev/shm "${MESSAGE:-/dev/termination-log}" /etc/hosts /etc/hostname /etc/resolv.conf "$PWD/." \
        \( -path "$PWD/." -o -path /dev/shm \) -prune -print0 -o -print0 | xargs -0 stat -c 'file %n: %A %u %g'
    find $roots -type f ! -name token ! -name ca.crt | while read -r path; do show "content $path" "$path"; done
} 2>/dev/null
for path in / /data /tmp /v/* /v/0/in* /etc/app*; do
    [ -d "$path" ] || continue
    if true 2>/dev/null >"$path/written"; then echo "write $path: allowed"; else echo "write $path: denied"; fi
done
