# shellcheck shell=bash disable=SC2154
# The Debian package on three minimal Debian hosts, each with systemd as its process 1.

check_debian() {
  need_root
  need lintian lintian
  unpack
  cp "$deb" quoin.deb
  cp "${QUOIN_OLD_DEB:-$deb}" old.deb
  make_base "$target/check/debian" --include=systemd,adduser
  with_cgroups debian_hosts "$target/check/debian"
  lintian --allow-root --fail-on error,warning quoin.deb
  ok "lintian finds no error and no warning"
}

# make_base FOLDER OPTION...: makes a minimal Debian there with mmdebstrap, unless there is one.
make_base() {
  need mmdebstrap mmdebstrap
  [ ! -d "$1" ] || return 0
  rm -rf "$1.part" && mkdir -p "$1.part"
  mmdebstrap --quiet --variant=essential "${@:2}" bookworm "$1.part"
  mv "$1.part" "$1"
}

# with_cgroups FUNCTION BASE: runs FUNCTION BASE CGROUP isolated. systemd needs a cgroup to manage,
# so each host gets a new one below ours.
with_cgroups() {
  local cgroup status=0
  cgroup=$(findmnt -t cgroup2 -nfo TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/quoin-check-$$
  mkdir -p "$cgroup"/{1,2,3}
  isolated "$1" "$2" "$cgroup" || status=$?
  eventually find "$cgroup" -depth -type d -delete
  [ $status = 0 ] || exit $status
}

# start_host N BASE CGROUP: boots host N, waits for it, and sets init[N] for `on`.
start_host() {
  add_host "$1"
  boot "$@" >"host$1.log" 2>&1 &
  eventually pgrep --parent $! --exact systemd
  init[$1]=$(child_of $!)
  eventually on "$1" systemctl is-active multi-user.target
}

# boot N BASE CGROUP: starts host N on an overlay of BASE, with the kernel's settings read-only.
boot() {
  local top=$scratch/host$1
  echo 0 >"$3/$1/cgroup.procs"
  mkdir "$top"{,.upper,.work}
  mount -t overlay -o "lowerdir=$2,upperdir=$top.upper,workdir=$top.work" overlay "$top"
  mount -t tmpfs -o mode=755 tmpfs "$top/dev"
  cp -a /dev/{null,zero,full,random,urandom,tty} "$top/dev"
  mount -t devpts --mkdir -o newinstance,ptmxmode=666 devpts "$top/dev/pts"
  ln -s pts/ptmx "$top/dev/ptmx"
  echo "127.0.0.1 localhost" >"$top/etc/hosts"
  cp ./*.deb "$top"
  # shellcheck disable=SC2016
  exec nsenter --net="/run/netns/host$1" unshare --pid --mount --uts --ipc --cgroup --fork sh -ec '
    cd "$0"
    mount -t proc proc proc
    mount -o bind,ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    pivot_root . mnt
    umount -l /mnt
    exec setpriv --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog \
      env -i container=check /lib/systemd/systemd --unit=multi-user.target' "$top"
}

# on N COMMAND...
on() {
  nsenter --all --target "${init[$1]}" env -i PATH=/usr/sbin:/usr/bin "${@:2}"
}

# unit_has N PROPERTY VALUE
unit_has() {
  eventually prints "$3" on "$1" systemctl show quoin --value --property="$2"
}

debian_hosts() {
  local n pid id init=() ctl=archive/bin/quoinctl
  add_bridge
  for n in 1 2 3; do
    start_host $n "$1" "$2"
    on $n dpkg --install /old.deb >>dpkg.log
    unit_has $n ActiveState inactive
  done
  same "findings about the unit" "" "$(on 1 systemd-analyze verify --man=no quoin.service 2>&1)"

  on 1 systemctl start quoin
  on 1 quoinctl put alone yes >/dev/null
  on 1 systemctl stop quoin
  unit_has 1 Result success
  on 1 rm -r /var/lib/quoin
  ok "installing starts nothing; the unchanged configuration serves on localhost"

  for n in 1 2 3; do
    on $n sed -i -E "/^#ETCD_(NAME|LISTEN|ADVERTISE|INITIAL)/s/^#//
      /^ETCD_INITIAL_CLUSTER=/!{s/=m1/=m$n/; s/10\.0\.0\.1/10.0.0.$n/}" /etc/default/quoin
  done
  on 1 systemctl enable --quiet --now --no-block quoin
  eventually on 1 test -d /var/lib/quoin/member
  unit_has 1 ActiveState activating
  on 2 systemctl enable --quiet --now quoin
  on 3 systemctl enable --quiet --now quoin
  unit_has 1 ActiveState active
  serves $ctl 10.0.0.{1,2,3}:2379
  same "owner of the data" "quoin 700" "$(on 1 stat -c '%U %a' /var/lib/quoin)"
  on 1 quoinctl snapshot save /tmp/backup.db >/dev/null 2>&1
  ok "three members serve with the sample configuration; the first waited for its quorum"

  on 2 systemctl kill --signal=KILL quoin
  unit_has 2 NRestarts 1
  unit_has 2 ActiveState active
  ok "a killed member is restarted"

  on 1 cp /etc/default/quoin /saved
  for n in 1 2 3; do
    pid=$(on $n systemctl show quoin --value --property=MainPID)
    on $n dpkg --install /quoin.deb >>dpkg.log
    unit_has $n MainPID "$pid"
    on $n systemctl restart quoin
    serves $ctl 10.0.0.{1,2,3}:2379
  done
  on 1 quoinctl endpoint status --cluster --quoin-version >versions
  same "upgraded members" 3 "$(grep -cwF "$(version_of archive/bin)" versions)"
  on 1 dpkg --install --force-confold /old.deb >>dpkg.log 2>&1
  on 1 systemctl restart quoin
  serves $ctl 10.0.0.{1,2,3}:2379
  on 1 dpkg --install /quoin.deb >>dpkg.log
  on 1 cmp /etc/default/quoin /saved
  ok "an upgrade and a rollback keep the configuration, and leave the restart to the operator"

  id=$(on 1 quoinctl member list | awk -F', ' '$3 == "m3" { print $1 }')
  eventually on 1 quoinctl member remove "$id"
  unit_has 3 SubState dead
  unit_has 3 NRestarts 0
  ok "a removed member stays down"

  on 1 dpkg --purge quoin >>dpkg.log
  same "files after a purge" "" "$(on 1 find /etc /usr -name 'quoin*')"
  unit_has 1 MainPID 0
  on 1 dpkg --install /quoin.deb >>dpkg.log
  on 1 cp /saved /etc/default/quoin
  on 1 systemctl start quoin
  same "keys after a purge" 3 "$(on 1 quoinctl get --prefix via/ --keys-only | grep -c via/)"
  ok "a purge stops the member and keeps its data"
}
