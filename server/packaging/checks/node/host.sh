# shellcheck shell=bash disable=SC2154
# The namespaces in which a Kubernetes node runs without changing the machine.
#
# Root inside is an unprivileged id outside. `unshare --map-root-user` would leave the kubelet the
# real root, and the kubelet writes sysctls such as kernel.panic. The node's network leads nowhere.

node_root_id=200000

# on_node FUNCTION: runs it on a new node, in the namespace `store`. Everything ends with it.
on_node() {
  need_root
  need ip iproute2
  need nft nftables
  need jq jq
  need curl curl
  copy_node_programs
  add_images
  in_node_namespaces source/server/packaging/check --inside boot_node_for "$1"
}

# The node's root may be unable to read the clone, so it gets copies.
copy_node_programs() {
  local program
  mkdir -p bin source/server
  for program in kube{adm,ctl,let} kube-{apiserver,controller-manager,scheduler,proxy} coredns \
    containerd{,-shim-runc-v2} ctr runc ptp host-local loopback busybox helm; do
    need "$program" "it with tests/outside/install kubernetes containerd helm"
    cp "$(command -v "$program")" bin
  done
  [ -n "${QUOIN_BIN_DIR:-}" ] || unpack
  cp "${QUOIN_BIN_DIR:-archive/bin}"/quoin{,ctl} bin
  cp "$root/Cargo.toml" source
  cp -rL "$here" source/server
}

# in_node_namespaces COMMAND...: it is process 1, in a new cgroup without controllers.
in_node_namespaces() (
  cgroup=$(findmnt --noheadings --first-only --types=cgroup2 --output=TARGET) ||
    fail "the node needs a mounted cgroup2"
  cgroup+=$(sed -n 's/^0:://p' /proc/self/cgroup)/quoin-node-$$
  mkdir "$cgroup"
  # This process holds the user namespace, whose ids can only be mapped from outside.
  unshare --user sleep infinity &
  holder=$!
  trap 'kill $holder; echo 1 >"$cgroup/cgroup.kill"
    eventually find "$cgroup" -depth -type d -delete' EXIT
  eventually test ! /proc/$holder/ns/user -ef /proc/self/ns/user
  for map in uid_map gid_map; do echo "0 $node_root_id 65536" >/proc/$holder/$map; done
  chown -R $node_root_id:$node_root_id "$cgroup" "$scratch"
  chmod 755 "$scratch"
  (
    echo $BASHPID >"$cgroup/cgroup.procs"
    exec env -i HOME="$scratch" PATH="$scratch/bin:/usr/sbin:/usr/bin" \
      nsenter --user --target=$holder \
      unshare --mount --net --pid --uts --ipc --cgroup --kill-child --mount-proc "$@"
  )
)

boot_node_for() {
  mount_node_folders
  add_node_network
  start_kubernetes
  use_namespace store
  refused "violates PodSecurity" k run root --image=quoin
  trap 'kubectl get pods,jobs,pvc,events --all-namespaces >objects.log' EXIT
  "$1"
}

# Replaces the folders to which Kubernetes writes by those below node/.
mount_node_folders() {
  local folder
  mkdir -p node/{etc/ssl,opt,var/lib,var/log}
  cp -a /etc/{passwd,group,nsswitch.conf,alternatives,ld.so.cache} node/etc
  cp /etc/os-release node/etc
  touch node/etc/ssl/openssl.cnf
  tr -d - </proc/sys/kernel/random/uuid >node/etc/machine-id
  mount -t sysfs sysfs /sys
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mount -t tmpfs tmpfs /run
  for folder in etc opt var/lib var/log; do mount --bind node/$folder /$folder; done
  mount --make-rshared /
}

add_node_network() {
  hostname node
  echo "127.0.0.1 localhost node" >/etc/hosts
  printf '%s\n' "nameserver 10.0.0.1" "search cluster.local" "options ndots:5" >/etc/resolv.conf
  ip link add eth0 up type veth peer name nowhere
  ip link set nowhere up
  ip address add 10.0.0.1/24 dev eth0
  ip route add default dev eth0
  echo 1 >/proc/sys/net/ipv4/ip_forward
}
