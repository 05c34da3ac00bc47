# shellcheck shell=bash disable=SC2154
# The files of the container image, run as a container runtime would run them.

check_image() {
  need_root
  unpack
  "$here/image-root" archive/bin image
  isolated image_runs
}

# container IMAGE USER VOLUMES COMMAND...: replaces the calling shell. COMMAND is process 1, on
# a read-only root, without capabilities, and with the Dockerfile's PATH and working directory.
# VOLUMES has words FOLDER:PATH.
container() {
  local volume
  mkdir -p "$1"/{proc,dev,etc,var/lib/quoin}
  for volume in $3; do mkdir -p "$1${volume#*:}"; done
  # shellcheck disable=SC2016
  exec unshare --pid --mount --kill-child sh -ec '
    top=$0 user=$1
    mount -o bind,ro "$top" "$top"
    mount -t proc proc "$top/proc"
    mount --rbind /dev "$top/dev"
    for volume in $2; do mount --bind "${volume%%:*}" "$top${volume#*:}"; done
    shift 2
    exec setpriv --no-new-privs --bounding-set=-all,+sys_chroot,+setuid,+setgid \
      env -i PATH=/usr/local/bin "$(command -v unshare)" --root="$top" \
      --wd=/var/lib/quoin --setuid="$user" --setgid="$user" "$@"' "$@"
}

image_runs() {
  local user server status
  for user in 0 65532; do
    install -d -o $user "data$user"
    container image $user "data$user:/var/lib/etcd" etcd --data-dir=/var/lib/etcd \
      --{listen,advertise}-client-urls=http://127.0.0.1:2379 \
      --{listen,initial-advertise}-peer-urls=http://127.0.0.1:2380 \
      --initial-cluster=default=http://127.0.0.1:2380 2>"member$user.log" &
    server=$!
    serves archive/bin/quoinctl 127.0.0.1:2379
    (container image $user "data$user:/v" etcdctl snapshot save /v/backup.db) >>tools.log 2>&1
    (container image $user "data$user:/v" etcdutl snapshot status /v/backup.db) >>tools.log 2>&1
    kill "$(child_of $server)"
    status=0
    wait $server || status=$?
    [[ $status == @(0|143) ]] || fail "as process 1, the server ends with $status after SIGTERM"
    ok "as user $user, etcd serves and stops, and etcdctl and etcdutl work"
  done
}
