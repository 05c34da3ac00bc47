# shellcheck shell=bash disable=SC2154
# A release of 0.7.1 under the name `etcd` is upgraded, and then shares that name with other Pods.

check_helm_upgrade() {
  [ -n "${QUOIN_OLD_BIN_DIR:-}" ] || fail "set QUOIN_OLD_BIN_DIR to the programs of 0.7.1"
  package_chart
  git -C "$root" archive --prefix=old/ 95abc366 server/packaging/helm docs | tar -x
  helm package old/server/packaging/helm/quoin >>helm.log 2>&1
  add_quoin_image "$QUOIN_OLD_BIN_DIR" 0.7.1
  on_node old_release_upgrades
}

old_release_upgrades() {
  local containers
  chart=quoin-0.7.1.tgz deploy db --wait --wait-for-jobs \
    --set='fullnameOverride=etcd,image.tag=0.7.1,tls.clients={web}'
  add_user_web etcd
  start_writer etcd-client-web
  selector_guard_ends_as Failed
  ok "without a view of the cluster, a hook stops Services that would drop the Pods of 0.7.1"

  deploy db --set=backup.enabled=true
  settles etcd 3
  back_up etcd-backup
  has_logged job/backup "No snapshot is deleted" >/dev/null
  k get configmap etcd-founded >/dev/null
  selector_guard_ends_as Complete
  ok "the chart is upgraded with --reuse-values, and runs and backs up the image of 0.7.1"

  deploy db --set=image.tag=
  settles etcd 3
  ctl etcd-0 upgrade finalize --yes >/dev/null
  containers=$(containers_of etcd-{0,1,2})
  others_are_not_selected
  deploy db
  settles etcd 3
  same "containers after an upgrade without changes" "$containers" "$(containers_of etcd-{0,1,2})"
  writes_succeed
  stop_writer
  has_all_writes etcd-{0,1,2}
  (($(longest_pause) < 20)) || fail "writes paused for $(longest_pause) s"
  ok "the image is upgraded; no write is lost, and none waited more than $(longest_pause) s"

  h uninstall db --wait
  k expose pod other --selector=app.kubernetes.io/name=etcd >/dev/null
  refused "Service other would also select" deploy db --set=fullnameOverride=etcd
  ok "an install whose Pods another Service would select is refused"

  deploy pinned --wait --wait-for-jobs --set='replicas=1,image.tag=0.7.1,tls.clients={web}'
  fetch_certificate pinned-quoin-client-web
  refused "permission denied" as_client pinned-quoin-client-web get a
  ok "a new install of the older image gets its authentication from a Job"
}

selector_guard_ends_as() {
  rendered db --set=fullnameOverride=etcd --show-only=templates/selector-guard.yaml |
    k create --filename=-
  k wait --timeout=2m --for="condition=$1" job/etcd-selector
  k delete job etcd-selector
} >/dev/null

# The Pod has the labels and ports of another chart's etcd in the same release.
others_are_not_selected() {
  k label namespace "$namespace" pod-security.kubernetes.io/{enforce,warn}- >/dev/null
  k create --filename=- >/dev/null <<END
apiVersion: v1
kind: Pod
metadata:
  name: other
  labels: {app.kubernetes.io/name: etcd, app.kubernetes.io/instance: db}
spec:
  containers:
    - {name: etcd, image: "busybox:1.37", ports: [{name: client, containerPort: 2379}]}
END
  k expose pod other --name=witness >/dev/null
  k wait --timeout=2m --for=condition=Ready pod/other >/dev/null
  eventually prints other pods_behind witness
  same "Pods behind the Service" "etcd-0 etcd-1 etcd-2" "$(pods_behind etcd)"
  same "Pods behind the members' Service" "etcd-0 etcd-1 etcd-2" "$(pods_behind etcd-members)"
  same "Pods in the disruption budget" 3 \
    "$(k get pdb etcd --output='jsonpath={.status.currentHealthy}')"
  ok "the release selects no other Pod with its name"
}
