#!/bin/sh
# Records the data directories below moved/. Needs etcd, etcdctl and etcdutl of 3.7 in PATH,
# and ports 24801 to 24803 and 24811 to 24813.
set -eu
cd "$(dirname "$0")"
data=$(mktemp -d)
servers=
trap '[ -z "$servers" ] || kill -KILL $servers; rm -rf "$data"' EXIT
rm -rf moved
mkdir moved

ctl() { etcdctl --endpoints http://127.0.0.1:24801 "$@" >/dev/null; }
refused() { if ctl "$@" 2>/dev/null; then echo "not refused: $*" >&2; exit 1; fi; }
peer() { echo "m$1=http://127.0.0.1:2481$1"; }
# start NUMBER CLUSTER. With this interval, puts reach the database only when etcd stops.
start() {
    etcd --name "m$1" --data-dir "$data/m$1" --initial-cluster "$2" --bcrypt-cost 4 \
        --backend-batch-interval 1h \
        --listen-client-urls "http://127.0.0.1:2480$1" \
        --advertise-client-urls "http://127.0.0.1:2480$1" \
        --listen-peer-urls "http://127.0.0.1:2481$1" \
        --initial-advertise-peer-urls "http://127.0.0.1:2481$1" 2>/dev/null &
    servers="$servers $!"
}
ready() { until ctl endpoint health 2>/dev/null; do sleep 0.1; done; }
# shellcheck disable=SC2086 # $servers is a list of process ids.
stop() {
    kill "-$1" $servers
    wait $servers || true
    servers=
}
# keep FROM NAME. Copies a directory without most of the space that etcd preallocates.
keep() {
    mkdir -p "moved/$2/member/snap" "moved/$2/member/wal"
    head -c 49152 "$data/$1/member/snap/db" >"moved/$2/member/snap/db"
    for file in "$data/$1"/member/wal/*.wal; do
        head -c 8192 "$file" >"moved/$2/member/wal/$(basename "$file")"
    done
}

# busy: every kind of request, in the log alone. etcd commits its database after some of them,
# so the database is the one from before them. busy.db is etcd's own result.
start 1 "$(peer 1)"
ready
ctl put early v
stop TERM
cp "$data/m1/member/snap/db" "$data/early.db"
start 1 "$(peer 1)"
ready
grant() { etcdctl --endpoints http://127.0.0.1:24801 lease grant "$@" | cut -d' ' -f2; }
for key in a b c d/1 d/2; do ctl put "$key" 1; done
ctl put a 2
ctl del d/ --prefix
ctl compaction 7
printf 'value("a") = "2"\n\nput t won\ndel b\nget c\n\nput t lost\n\n' | ctl txn
printf 'value("a") = "9"\n\nput u won\n\nput u lost\n\n' | ctl txn
kept=$(grant 3600)
revoked=$(grant 3600)
ctl put leased v --lease="$kept"
ctl put leased --ignore-value --ignore-lease
ctl put revoked v --lease="$revoked"
ctl lease revoke "$revoked"
refused put never v --lease=1
refused compaction 99
alarm() { curl -sf -o /dev/null http://127.0.0.1:24801/v3/maintenance/alarm -d "$1"; }
alarm '{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}'
refused put never v
ctl alarm disarm
for user in root app gone; do ctl user add "$user:old"; done
ctl user add certified --no-password
for role in root app gone; do ctl role add "$role"; ctl user grant-role "$role" "$role"; done
ctl role grant-permission app readwrite app/ --prefix
ctl role grant-permission app read a
ctl role revoke-permission app a
ctl user revoke-role gone gone
ctl user delete gone
ctl role delete gone
echo secret | ctl user passwd root --interactive=false
ctl auth enable
ctl --user root:secret auth disable
ctl auth enable
ctl --user app:old put app/allowed v
refused --user app:old put never v
refused --user app:old user add never:x
ctl --user app:old put app/expired v --lease="$(grant 2 --user app:old)"
until [ -z "$(etcdctl --endpoints http://127.0.0.1:24801 --user app:old get app/expired)" ]; do
    sleep 1
done
ctl --user root:secret compaction 8
ctl --user root:secret put last v
ctl --user root:secret snapshot save moved/busy.db 2>/dev/null
stop KILL
cp "$data/early.db" "$data/m1/member/snap/db"
keep m1 busy
rm -rf "$data/m1"

# m1, m2, m3: a cluster that was killed, m3 before the last two of five puts.
three="$(peer 1),$(peer 2),$(peer 3)"
start 1 "$three"
start 2 "$three"
ready
others=$servers
servers=
start 3 "$three"
for i in 1 2 3; do ctl put "key$i" v; done
until etcdctl --endpoints http://127.0.0.1:24803 get key3 >/dev/null 2>&1; do sleep 0.1; done
stop KILL
servers=$others
for i in 4 5; do ctl put "key$i" v; done
stop KILL
for i in 1 2 3; do keep "m$i" "m$i"; done

# restored: a cluster of one. restored1, restored2: two members of a cluster of three.
restore() {
    etcdutl snapshot restore "$1" --data-dir "$data/$2" --name "m$3" --initial-cluster "$4" \
        --initial-cluster-token restored ${5:+"$5"} \
        --initial-advertise-peer-urls "http://127.0.0.1:2481$3" >/dev/null 2>&1
    keep "$2" "$2"
}
restore stopped/member/snap/db restored 1 "$(peer 1)" --skip-hash-check
for i in 1 2; do restore small.db "restored$i" "$i" "$three"; done
