# shellcheck shell=bash disable=SC2154
# The manifests under a real API server and real controllers, which store their objects in Quoin.
# This file stands in for the kubelet: it runs the Pods that the controllers make, each in its own
# network namespace and on the image's files, with dnsmasq as the cluster's DNS.

check_kubernetes() {
  need_root
  for program in kubeadm kubectl kube-apiserver kube-controller-manager; do
    need $program "Kubernetes (conda-forge has kubernetes-server and kubernetes-client)"
  done
  need jq jq
  need curl curl
  need dnsmasq dnsmasq-base
  need busybox busybox-static
  unpack
  "$here/image-root" archive/bin quoin.image
  mkdir -p busybox.image/usr/local/bin
  cp "$(command -v busybox)" busybox.image/usr/local/bin
  chroot busybox.image /usr/local/bin/busybox --install -s /usr/local/bin
  isolated kubernetes_runs
}

k() {
  kubectl --kubeconfig=node/etc/kubernetes/super-admin.conf --cache-dir=cache --namespace=store "$@"
}

# The command of one of kubeadm's static Pods, into the array `command`.
static_pod() {
  mapfile -t command < <(k patch -n kube-system --local --type=json --patch='[]' --output=json \
    --filename="node/etc/kubernetes/manifests/$1.yaml" | jq -r '.spec.containers[0].command[]')
}

start_control_plane() {
  local phase command
  mkdir -p node/var/lib/etcd
  cat >node/kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.254}
nodeRegistration: {name: node, criSocket: "unix:///none.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output=short)
encryptionAlgorithm: ECDSA-P256
END
  for phase in "certs all" "etcd local" "control-plane apiserver" "kubeconfig super-admin"; do
    # shellcheck disable=SC2086
    kubeadm init phase $phase --config=/kubeadm.yaml --rootfs="$scratch/node" >>kubeadm.log 2>&1
  done
  cp -r node/etc/kubernetes quoin.image/etc
  static_pod etcd
  container quoin.image 0 node/var/lib/etcd:/var/lib/etcd "${command[@]}" 2>etcd.log &
  static_pod kube-apiserver
  "${command[@]//=\/etc\//=node/etc/}" 2>kube-apiserver.log &
  eventually k get --raw=/readyz
  kube-controller-manager --kubeconfig=node/etc/kubernetes/super-admin.conf --leader-elect=false \
    --secure-port=0 --controllers=statefulset,disruption,job,serviceaccount 2>controllers.log &
  ok "kube-apiserver is ready, on kubeadm's etcd command in the image"
}

start_dns() {
  local image
  touch hosts
  dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
    --addn-hosts="$scratch/hosts" 2>dnsmasq.log &
  dns=$!
  eventually grep -q started dnsmasq.log
  for image in *.image; do
    mkdir -p "$image/etc"
    printf '%s\n' "nameserver 10.0.0.254" "options ndots:5" \
      "search store.svc.cluster.local svc.cluster.local cluster.local" >"$image/etc/resolv.conf"
  done
}

# publish NAME N: NAME resolves to 10.0.0.N from now on.
publish() {
  sed -i "/ $1\.store\./d" hosts
  echo "10.0.0.$2 $1.store.svc.cluster.local" >>hosts
  kill -HUP "$dns"
}

# run_container POD CONTAINER N: replaces the calling shell by that container, on host N.
run_container() {
  local words map
  for map in $(jq -r '.spec.containers[0].envFrom[]?.configMapRef.name' "$1.json"); do
    variables=$(k get configmap "$map" --ignore-not-found --output=json |
      jq -r '.data | to_entries[] | "\(.key)=\(.value)"')
    export variables
  done
  mapfile -d '' words < <(jq -j --arg name "$2" '
    def expand($env): gsub("\\$\\((?<it>\\w+)\\)"; $env[.it]);
    . as $pod | (.spec.initContainers[]?, .spec.containers[]) | select(.name == $name)
    | (reduce .env[]? as $it ({}; . as $env | .[$it.name] =
        if $it.value then $it.value | expand($env)
        else $pod | getpath($it.valueFrom.fieldRef.fieldPath | split(".")) end)) as $env
    | .volumeMounts[0] as $mount
    | ($pod.spec.volumes[] | select(.name == $mount.name).persistentVolumeClaim.claimName) as $claim
    | (.image | sub(":.*"; ".image")), $pod.spec.securityContext.runAsUser,
      "\($claim):\($mount.mountPath)", (.command[] | expand($env))
    | "\(.)\u0000"' "$1.json")
  install -d -m2775 -g "$(jq .spec.securityContext.fsGroup "$1.json")" "${words[2]%%:*}"
  exec nsenter --net="/run/netns/host$3" "$here/check" --inside container "${words[@]}"
}

# start_member POD N: starts it at the address 10.0.0.N.
start_member() {
  eventually k get pod "$1"
  k get pod "$1" --output=json >"$1.json"
  add_host "$2"
  run_container "$1" quoin "$2" 2>>"$1.log" &
  runner[$2]=$!
}

# stop_member N: stops it, and takes its address off the network.
stop_member() {
  kill "$(child_of "${runner[$1]}")"
  wait "${runner[$1]}"
  ip link delete "to$1"
}

# probe POD N KIND
probe() {
  curl --fail --silent --show-error --noproxy '*' --max-time 5 "http://10.0.0.$2:$(jq -r "
    .spec.containers[0] | .$3Probe.httpGet as \$get
    | (.ports[] | select(.name == \$get.port).containerPort | tostring) + \$get.path" "$1.json")"
}

# report_ready POD N: tells the API server once all three probes succeed.
report_ready() {
  local kind
  for kind in startup liveness readiness; do
    eventually probe "$1" "$2" $kind
  done
  k patch pod "$1" --subresource=status --patch='{"status": {"phase": "Running",
    "conditions": [{"type": "Ready", "status": "True"}]}}' >/dev/null
}

evict() {
  echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}" |
    k create --raw="/api/v1/namespaces/store/pods/$1/eviction" --filename=- 2>&1
}

kubernetes_runs() {
  local n dns runner=()
  add_bridge
  start_control_plane
  start_dns
  k create namespace store >/dev/null
  k label namespace store pod-security.kubernetes.io/{enforce,warn}=restricted >/dev/null
  eventually k get serviceaccount default
  [[ $(k run root --image=quoin 2>&1) == *"violates PodSecurity"* ]] || fail "no Pod Security"
  k apply --validate=strict --warnings-as-errors --kustomize="$here/kubernetes" >apply.log
  ok "the manifests pass strict validation and restricted Pod Security"

  # DNS learns of a Pod only after it has started.
  start_member quoin-0 1
  eventually probe quoin-0 1 startup
  ! probe quoin-0 1 readiness 2>/dev/null || fail "a member is ready without a quorum"
  ok "a member without quorum or DNS records is live, and not ready"
  start_member quoin-1 2
  start_member quoin-2 3
  for n in 0 1 2; do publish "quoin-$n.quoin-members" $((n + 1)); done
  for n in 0 1 2; do report_ready "quoin-$n" $((n + 1)); done
  serves archive/bin/quoinctl 10.0.0.{1,2,3}:2379
  ok "three Pods serve, and all probes succeed"

  eventually evict quoin-1
  [[ $(evict quoin-2) == *"disruption budget"* ]] || fail "two members could be evicted"
  stop_member 2
  start_member quoin-1 4
  publish quoin-1.quoin-members 4
  report_ready quoin-1 4
  serves archive/bin/quoinctl 10.0.0.{1,4,3}:2379
  ok "only one Pod can be evicted; it comes back under a new address and serves"
  member_is_replaced
  backups_rotate
}

# The steps in docs/kubernetes.md.
member_is_replaced() {
  local id ctl=(archive/bin/quoinctl --endpoints=10.0.0.1:2379)
  stop_member 4
  rm -r data-quoin-1
  id=$("${ctl[@]}" member list | awk -F', ' '$3 == "quoin-1" { print $1 }')
  eventually "${ctl[@]}" member remove "$id"
  eventually "${ctl[@]}" member add quoin-1 --peer-urls=http://quoin-1.quoin-members.store.svc:2380
  k create configmap quoin --from-literal=ETCD_INITIAL_CLUSTER_STATE=existing >/dev/null
  k delete pod quoin-1 >/dev/null
  start_member quoin-1 6
  publish quoin-1.quoin-members 6
  report_ready quoin-1 6
  serves archive/bin/quoinctl 10.0.0.{1,6,3}:2379
  ok "a member that lost its volume is replaced"
}

backups_rotate() {
  local n saved newest
  k create job backup --from=cronjob/quoin-backup >/dev/null
  eventually prints 1 k get job backup --output='jsonpath={.status.active}'
  k get pods --selector=job-name=backup --output=json | jq '.items[0]' >backup.json
  add_host 5
  publish quoin 1
  mkdir quoin-backup
  for n in {1..7}; do touch "quoin-backup/quoin-2020010${n}T000000Z.db"; done

  # A run that is killed in the middle leaves this behind.
  install -m600 -o 65532 /dev/null quoin-backup/new.db.part
  ! (run_container backup rotate 5) >>backup.log 2>&1 || fail "rotated without a new backup"
  saved=(quoin-backup/*.db)
  same "backups after a failed run" 7 ${#saved[@]}

  (run_container backup save 5) >>backup.log 2>&1
  (run_container backup rotate 5) >>backup.log 2>&1
  saved=(quoin-backup/*) newest=${saved[-1]}
  same "files, and the oldest" "7 quoin-20200102T000000Z.db" "${#saved[@]} ${saved[0]##*/}"
  same "keys in the backup" 5 "$(archive/bin/quoinctl snapshot status "$newest" -w json |
    jq .totalKey)"
  ok "the backup job saves a whole snapshot and keeps seven; a failed run deletes none"
}
