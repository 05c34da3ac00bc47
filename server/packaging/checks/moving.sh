# shellcheck shell=bash disable=SC2154
# The recipes of docs/moving.md, taken from the page and run on Debian hosts with systemd.

check_move_debian() {
  prepare_move
  with_cgroups move_debian "$base"
}

check_move_kubeadm() {
  local program home=layer/root
  for program in kubeadm kubectl kube-apiserver; do
    need $program "Kubernetes (conda-forge has kubernetes-server and kubernetes-client)"
  done
  for program in etcd etcdctl etcdutl; do
    need $program "the release of etcd that this kubeadm runs"
  done
  prepare_move
  # A layer over the base, with the programs and a key with which the hosts reach each other.
  install -D -t layer/usr/bin archive/bin/quoinctl "$here/checks/kubelet" \
    "$(command -v kubeadm)" "$(command -v kubectl)" "$(command -v etcdctl)" "$(command -v etcdutl)"
  install -D -t layer/images/etcd "$(command -v etcd)"
  install -D -t layer/images/kube-apiserver "$(command -v kube-apiserver)"
  install -D archive/bin/quoin layer/images/quoin/etcd
  install -d -m700 "$home" "$home"/.ssh
  tee "$home"/.ssh/authorized_keys <"$base/etc/ssh/ssh_host_ed25519_key.pub" |
    sed 's/^/* /' >"$home"/.ssh/known_hosts
  install -m600 "$base/etc/ssh/ssh_host_ed25519_key" "$home"/.ssh/id_ed25519
  with_cgroups move_kubeadm "$scratch/layer:$base"
}

# Sets $base to a Debian that has the packages of etcd in /, not installed.
prepare_move() {
  need_root
  unpack
  cp "$deb" quoin.deb
  base=$target/check/moving
  # shellcheck disable=SC2016
  make_base "$base" --include=apt,systemd,adduser,procps,openssh-server \
    --chrooted-customize-hook='cd / && apt-get download etcd-server etcd-client'
}

# recipe N HEADING BLOCK...: runs these sh blocks of a section on host N, in one shell of root.
recipe() {
  local script
  script=$(awk -v heading="## $2" -v wanted=" ${*:3} " '
    /^## /          { inside = $0 == heading }
    /^```$/         { copy = 0 }
    copy            { print }
    inside && /^```sh$/ { copy = index(wanted, " " ++block " ") }' "$root/docs/moving.md")
  [ -n "$script" ] || fail "docs/moving.md has no block ${*:3} under $2"
  on "$1" HOME=/root timeout 300 bash -exc "cd; $script" >>"recipe$1.log" 2>&1 </dev/null ||
    fail "blocks ${*:3} of $2 on host $1:"$'\n'"$(tail -20 "recipe$1.log")"
}

# What a client of the Debian host sees: keys with their revisions and leases, users, the name.
debian_state() {
  local ctl=(on 1 etcdctl --endpoints=10.0.0.1:2379 --user=root:secret)
  "${ctl[@]}" get --prefix "" --write-out=fields | grep -vE 'ClusterID|MemberID|RaftTerm'
  "${ctl[@]}" lease list
  "${ctl[@]}" user list
  "${ctl[@]}" member list | cut -d, -f3-
}

move_debian() {
  local init=() state lease heading="Debian's etcd service"
  add_bridge
  start_host 1 "$1" "$2"
  on 1 HOME=/root sh -c "cp /quoin.deb ~/quoin_check.deb"
  on 1 sh -c 'dpkg --install /etcd-*.deb' >>dpkg.log
  on 1 systemctl stop etcd
  on 1 rm -rf /var/lib/etcd/default
  on 1 tee -a /etc/default/etcd >/dev/null <<'END'
ETCD_LISTEN_CLIENT_URLS="http://10.0.0.1:2379,http://127.0.0.1:2379"
ETCD_ADVERTISE_CLIENT_URLS="http://10.0.0.1:2379"
ETCD_LISTEN_PEER_URLS="http://10.0.0.1:2380"
ETCD_INITIAL_ADVERTISE_PEER_URLS="http://10.0.0.1:2380"
ETCD_DISCOVERY_FALLBACK="proxy"
ETCD_ENABLE_V2="true"
ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK="true"
ETCD_LOGGER="capnslog"
ETCD_PROXY="off"
END
  on 1 systemctl start etcd
  lease=$(on 1 etcdctl lease grant 3600 | cut -d' ' -f2)
  on 1 sh -ec "etcdctl put of etcd; etcdctl put leased yes --lease=$lease
    etcdctl user add root:secret; etcdctl auth enable" >>etcdctl.log 2>&1
  state=$(debian_state)
  ok "Debian's $(on 1 etcd --version | head -1) serves"

  recipe 1 "$heading" 1
  unit_has 1 ActiveState active
  same "state on Quoin" "$state" "$(debian_state)"
  on 1 etcdctl --user=root:secret put of quoin >/dev/null
  state=$(debian_state)
  on 1 sh -c 'dpkg --install /etcd-server*.deb' >>dpkg.log 2>&1
  same "etcd after an upgrade of its package" inactive "$(on 1 systemctl is-active etcd)"
  on 1 systemctl restart quoin
  same "state after a restart" "$state" "$(debian_state)"
  ok "Quoin serves the same keys, leases and users; an upgrade of etcd-server does not start etcd"

  recipe 1 "$heading" 2
  same "units" $'enabled\ndisabled' "$(on 1 systemctl is-enabled etcd quoin)"
  same "state back on etcd" "$state" "$(debian_state)"
  on 1 systemctl restart etcd
  same "state after a restart" "$state" "$(debian_state)"
  ok "etcd serves them again, with the write that Quoin took"
}

# kube N ARGUMENT...: kubectl, with the API server of host N.
kube() {
  on "$1" HOME=/root kubectl --kubeconfig=/etc/kubernetes/super-admin.conf "${@:2}"
}

# etcd_ctl ARGUMENT...: etcdctl, with the member of host 1.
etcd_ctl() {
  local pki=/etc/kubernetes/pki/etcd
  on 1 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=$pki/ca.crt \
    --cert=$pki/healthcheck-client.crt --key=$pki/healthcheck-client.key "$@"
}

# add_node N CLUSTER: as `kubeadm init` or `kubeadm join` would. CLUSTER lists the nodes up to N.
add_node() {
  local n=$1 phase id state=new
  if [ "$n" != 1 ]; then
    state=existing
    on 1 sh -c 'cd /etc/kubernetes && tar -c pki/ca.* pki/sa.* pki/front-proxy-ca.* pki/etcd/ca.*' |
      on "$n" sh -c 'mkdir /etc/kubernetes && tar -xC /etc/kubernetes'
    eventually etcd_ctl member add "cp$n" --learner --peer-urls="https://10.0.0.$n:2380"
  fi
  on "$n" tee /kubeadm.yaml >/dev/null <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.$n}
nodeRegistration: {name: cp$n, criSocket: "unix:///none.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output=short)
encryptionAlgorithm: ECDSA-P256
etcd:
  local:
    extraArgs: [{name: initial-cluster, value: "$2"}, {name: initial-cluster-state, value: $state}]
END
  for phase in "certs all" "etcd local" "control-plane apiserver" "kubeconfig super-admin"; do
    # shellcheck disable=SC2086
    on "$n" kubeadm init phase $phase --config=/kubeadm.yaml >>kubeadm.log 2>&1
  done
  on "$n" kubelet etcd &
  if [ "$n" != 1 ]; then
    id=$(etcd_ctl member list | awk -F', ' '$6 == "true" { print $1 }')
    eventually etcd_ctl member promote "$id"
  fi
  on "$n" kubelet kube-apiserver &
}

# Whole objects, with uid and resource version, that a starting API server does not rewrite.
objects() {
  kube "$1" get namespaces,secrets,clusterroles --output=yaml
}

# nodes_agree STORE OBJECTS: every node runs this image and serves these objects; each then writes.
nodes_agree() {
  local n
  for n in 1 2 3; do
    eventually kube $n get --raw=/readyz
    eventually kube $n get namespace default kube-{system,public,node-lease}
    # shellcheck disable=SC2016
    same "store of node $n" "/images/$1/etcd" "$(on $n sh -c 'readlink /proc/$(pgrep -x etcd)/exe')"
    [ -z "$2" ] || eventually prints "$2" objects $n
  done
  for n in 1 2 3; do
    kube $n create secret generic "on-$1-$n-$RANDOM" --from-literal=of="$1" >/dev/null
  done
  same "members" 3 "$(etcd_ctl member list | grep -c 'started, cp., .*, false$')"
}

move_kubeadm() {
  # shellcheck disable=SC2034 # start_host and on use init.
  local init=() n cluster="" objects heading="kubeadm with three nodes"
  add_bridge
  for n in 1 2 3; do
    start_host $n "$1" "$2"
    cluster+=${cluster:+,}cp$n=https://10.0.0.$n:2380
    add_node $n "$cluster"
  done
  nodes_agree etcd ""
  objects=$(objects 1)
  ok "kubeadm $(kubeadm version --output=short): three nodes on $(etcd --version | head -1)"

  for n in 1 2 3; do recipe $n "$heading" 1 2; done
  recipe 1 "$heading" 1 3
  for n in 1 2 3; do recipe $n "$heading" 1 4; done
  nodes_agree quoin "$objects"
  objects=$(objects 1)
  ok "on Quoin, each API server has the same objects and takes a write"

  for n in 1 2 3; do recipe $n "$heading" 1 2; done
  recipe 1 "$heading" 1 5
  for n in 1 2 3; do recipe $n "$heading" 1 6; done
  nodes_agree etcd "$objects"
  ok "back on etcd, each has those objects and takes a write"
}
