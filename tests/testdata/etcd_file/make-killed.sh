#!/bin/sh
# Makes killed/ and stopped/: member/snap/db and member/wal of a real etcd after SIGKILL, and of
# the same etcd after another start and SIGTERM. Needs etcd and etcdctl of 3.7 in PATH, and ports
# 24793 and 24794.
set -eu
cd "$(dirname "$0")"
data=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill $server; rm -rf "$data"' EXIT
ctl() { etcdctl --endpoints http://127.0.0.1:24793 "$@" >/dev/null 2>&1; }
start() {
    # With this interval etcd commits puts to its database only when it stops.
    etcd --name s1 --data-dir "$data" --initial-cluster s1=http://127.0.0.1:24794 \
        --backend-batch-interval 1h \
        --listen-client-urls http://127.0.0.1:24793 \
        --advertise-client-urls http://127.0.0.1:24793 \
        --listen-peer-urls http://127.0.0.1:24794 \
        --initial-advertise-peer-urls http://127.0.0.1:24794 2>/dev/null &
    server=$!
    until ctl endpoint health; do sleep 0.1; done
}
stop() {
    kill "-$1" $server
    wait $server || true
    server=
}
# Keeps the files without most of the space that etcd preallocates.
keep() {
    rm -rf "$1"
    mkdir -p "$1/member/snap" "$1/member/wal"
    head -c 32768 "$data/member/snap/db" >"$1/member/snap/db"
    for file in "$data"/member/wal/*.wal; do
        head -c 8192 "$file" >"$1/member/wal/$(basename "$file")"
    done
}
start
for i in 1 2 3; do ctl put "early$i" v; done
stop TERM
start
for i in 1 2 3 4 5; do ctl put "late$i" v; done
stop KILL
keep killed
start
# Refused when it is applied: a last entry that changes nothing.
ctl put never v --lease=1 || true
stop TERM
keep stopped
