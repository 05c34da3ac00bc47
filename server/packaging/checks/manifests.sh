# shellcheck shell=bash disable=SC2154
# The plain manifests on the node, applied over those of release 0.6.0.

check_manifests() {
  mkdir released
  git -C "$root" archive ed07111:server/packaging/kubernetes | tar -x -C released
  cp -r "$here/kubernetes" current
  # The manifests ask for three nodes.
  tee -a {released,current}/kustomization.yaml >/dev/null <<END
patches:
  - target: {kind: StatefulSet}
    patch: '[{"op": "remove", "path": "/spec/template/spec/affinity"}]'
END
  [ -n "${QUOIN_OLD_BIN_DIR:-}" ] || fail "set QUOIN_OLD_BIN_DIR to an older release's programs"
  add_quoin_image "$QUOIN_OLD_BIN_DIR" 0.6.0
  on_node manifests_run
}

manifests_run() {
  local id
  k apply --kustomize=released >apply.log
  settles quoin 3
  ctl quoin-0 put greeting hello >/dev/null
  # The manual of 0.6.0 left this behind when a member was replaced.
  k create configmap quoin --from-literal=ETCD_INITIAL_CLUSTER_STATE=existing >/dev/null
  apply_manifests
  same "the value" hello "$(ctl quoin-2 get greeting --print-value-only)"
  ok "the manifests pass strict validation and restricted Pod Security, and upgrade those of 0.6.0"

  id=$(member_id quoin-1)
  crash quoin-1
  eventually prints 0 k get pdb quoin --output='jsonpath={.status.disruptionsAllowed}'
  refused "disruption budget" evict quoin-2
  evict quoin-1 >/dev/null
  settles quoin 3
  same "the id" "$id" "$(member_id quoin-1)"
  ok "no second Pod can be evicted; the first comes back under a new address"

  lose_volumes quoin-1
  settles quoin 3
  same "the value" hello "$(ctl quoin-1 get greeting --print-value-only)"
  ok "a member that lost its volume returns by itself"
  backups_rotate

  k delete statefulset/quoin configmap/quoin pvc/data-quoin-{0,1,2} >/dev/null
  apply_manifests
  serves quoinctl quoin-{0,1,2}.quoin-members."$namespace".svc:2379
  ok "a new install serves"
}

apply_manifests() {
  k apply --validate=strict --warnings-as-errors --kustomize=current >>apply.log
  settles quoin 3
}

evict() {
  echo "{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}" |
    k create --raw="/api/v1/namespaces/$namespace/pods/$1/eviction" --filename=-
}

backups_rotate() {
  local folder saved series
  ctl quoin-0 upgrade finalize --yes >/dev/null
  back_up quoin-backup
  folder=$(volume_of quoin-backup)
  read -r series _ <"$folder/series"
  touch "$folder"/quoin-2020010{1..7}T000000Z-"$series".db
  mkdir "$folder/new.db.part"
  # `save` fails, because a folder has the name of its partial file.
  k create job failing --from=cronjob/quoin-backup >/dev/null
  eventually k wait --for='jsonpath={.status.failed}' job/failing
  k delete job failing --cascade=foreground >/dev/null
  saved=("$folder"/*.db)
  same "backups after a failed run" 8 ${#saved[@]}

  # A run that is killed in the middle leaves this behind.
  rmdir "$folder/new.db.part"
  install -m600 -o 65532 /dev/null "$folder/new.db.part"
  back_up quoin-backup
  saved=("$folder"/*.db*)
  same "files, and the oldest" "7 quoin-20200103T000000Z-$series.db" "${#saved[@]} ${saved[0]##*/}"
  same "keys in the backup" 1 "$(quoinctl snapshot status "${saved[-1]}" -w json | jq .totalKey)"
  ok "the backup job saves a whole snapshot and keeps seven; a failed run deletes none"
}
