# shellcheck shell=bash disable=SC2154
# A namespace is reverted in the control plane's store, under the node's running controllers.

check_revert() {
  on_node bad_rollout_is_reverted
}

bad_rollout_is_reverted() {
  local revision
  use_namespace "$namespace-shop" baseline
  roll_out good 8080
  k expose deployment web --port=80 --target-port=8080 >/dev/null
  eventually service_reaches 2
  revision=$(control_plane_store get any -w json | jq -e .header.revision)

  # The new Pods are ready but listen on another port, so Kubernetes removes all good ones.
  roll_out bad 9090
  eventually prints "" page
  ok "a bad rollout has taken the Service down"

  control_plane_store revert /registry/ --namespace="$namespace" --to="$revision" --yes >revert.log
  eventually service_reaches 2
  k rollout status deployment web --timeout=2m >/dev/null
  ok "after the revert, the Service reaches both Pods, which have the good page"

  k delete pods --all >/dev/null
  k scale deployment web --replicas=3 >/dev/null
  eventually service_reaches 3
  ok "the Deployment still scales, and the Service follows its new Pods"
}

control_plane_store() {
  local pki=/etc/kubernetes/pki/etcd
  quoinctl --cacert=$pki/ca.crt --cert=$pki/healthcheck-client.crt \
    --key=$pki/healthcheck-client.key "$@"
}

# roll_out TEXT PORT: each Pod serves that text and its name.
roll_out() {
  k apply --filename=- <<END
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data: {TEXT: $1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: busybox:1.37
          envFrom: [{configMapRef: {name: web}}]
          command: [sh, -c, "echo \$TEXT \$HOSTNAME >index.html; httpd -f -p $2"]
END
  k rollout status deployment web --timeout=2m
} >/dev/null

page() {
  curl --silent --max-time 2 "web.$namespace.svc"
}

# service_reaches COUNT: no request fails, and that many Pods, which are all, answer them.
service_reaches() {
  for _ in {1..30}; do page || return; done >pages
  [ "$(sort -u pages | wc -l)" = "$1" ] &&
    k get pods --output=name | sed 's|pod/|good |' | diff - <(sort -u pages)
}
