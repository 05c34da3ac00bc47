# shellcheck shell=bash disable=SC2154
# The programs of the node, with their configuration in this folder and their logs in /var/log.

start_kubernetes() {
  local phase files=$here/checks/node
  export KUBECONFIG=/etc/kubernetes/super-admin.conf
  sed "s/VERSION/$(kubeadm version --output=short)/" "$files/kubeadm.yaml" >kubeadm.yaml
  for phase in "certs all" "etcd local" "control-plane apiserver" "kubeconfig super-admin"; do
    # shellcheck disable=SC2086
    kubeadm init phase $phase --config=kubeadm.yaml >>/var/log/kubeadm.log 2>&1
  done
  # The node has no image of the API server, so its command runs as a plain process.
  mv /etc/kubernetes/manifests/kube-apiserver.yaml .
  sed -i "s/image: .*/image: quoin:$(workspace_value version)/" /etc/kubernetes/manifests/etcd.yaml
  start_containerd
  daemon kubelet --config="$files/kubelet.yaml" --kubeconfig=$KUBECONFIG --node-ip=10.0.0.1
  start_control_plane
  daemon kube-proxy --kubeconfig=$KUBECONFIG --proxy-mode=nftables --cluster-cidr=10.244.0.0/22 \
    --conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0
  daemon coredns -conf "$files/Corefile"
  add_volumes
  eventually kubectl wait --for=condition=Ready node/node
  ok "the node is ready; kubeadm's etcd Pod runs Quoin's image"
}

daemon() {
  "$@" >"/var/log/$1.log" 2>&1 &
}

start_containerd() {
  local image
  install -D -t /opt/cni/bin bin/{ptp,host-local,loopback}
  install -D -t /etc/cni/net.d "$files/pods.conflist"
  daemon containerd --config="$files/containerd.toml"
  eventually ctr version
  for image in images/*.tar; do ctr --namespace=k8s.io images import "$image" >/dev/null; done
}

start_control_plane() {
  local command options=(--kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0)
  eventually curl --fail http://127.0.0.1:2381/readyz
  mapfile -t command < <(kubectl patch --local --type=json --patch='[]' --output=json \
    --filename=kube-apiserver.yaml | jq -r '.spec.containers[0].command[]')
  daemon "${command[@]}"
  eventually kubectl get --raw=/readyz
  daemon kube-controller-manager "${options[@]}" --flex-volume-plugin-dir=/opt/flex \
    --root-ca-file=/etc/kubernetes/pki/ca.crt
  daemon kube-scheduler "${options[@]}"
}

# Volumes bind on first use, as in most clouds. None is bound twice, so a new claim is empty.
add_volumes() {
  mkdir -p /var/lib/volumes/volume{0..59}
  jq -n '{
    apiVersion: "storage.k8s.io/v1", kind: "StorageClass",
    metadata: {name: "local", annotations: {"storageclass.kubernetes.io/is-default-class": "true"}},
    provisioner: "kubernetes.io/no-provisioner", volumeBindingMode: "WaitForFirstConsumer"
  }, (range(60) | {
    apiVersion: "v1", kind: "PersistentVolume", metadata: {name: "volume\(.)"},
    spec: {
      storageClassName: "local", capacity: {storage: "24Gi"},
      accessModes: ["ReadWriteOnce", "ReadWriteMany"], local: {path: "/var/lib/volumes/volume\(.)"},
      nodeAffinity: {required: {nodeSelectorTerms: [
        {matchExpressions: [{key: "kubernetes.io/hostname", operator: "Exists"}]}]}}}
  })' | kubectl create --filename=- >/dev/null
}
