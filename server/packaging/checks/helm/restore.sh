# shellcheck shell=bash disable=SC2154
# Disasters of a release that has only snapshots, and of one that loses its namespace.

check_helm_restore() {
  package_chart
  on_node backups_restore
}

backups_restore() {
  snapshots_restore
  new_namespace_restores
}

snapshots() {
  find "$(volume_of quoin-backup)" -name 'quoin-*.db' -printf '%f\n' | sort
}

snapshots_restore() {
  local good
  add_encryption_key
  ! deploy quoin --set=backup.{enabled=true,keep=2} --set=encryption.existingSecret=absent \
    --timeout=5s 2>/dev/null || fail "an install without its key succeeded"
  k delete statefulset quoin >/dev/null
  deploy quoin --wait --set=backup.{enabled=true,keep=2} --set=encryption.existingSecret=key \
    --set='tls.clients={web}'
  k get configmap quoin-founded >/dev/null
  lost_secrets_are_not_replaced
  add_user_web quoin
  ctl quoin-0 put /app/greeting hello >/dev/null
  back_up quoin-backup
  good=$(snapshots)

  lose_volumes quoin-{0,1,2}
  eventually waits_because quoin-0 "forbids a new cluster"
  ok "all volumes are lost, and the members do not start empty"

  deploy quoin --set=backup.restore=mistyped.db
  eventually has_logged quoin-0 "$good"
  eventually deploy quoin --set=backup.restore= --dry-run=server
  deploy quoin --set="backup.restore=$good"
  k delete --timeout=3m --ignore-not-found pod/quoin-0 >/dev/null
  eventually has_logged quoin-0 "is intact"
  k delete --timeout=3m --ignore-not-found pvc/data-quoin-0 pod/quoin-0 >/dev/null
  eventually has_ready_pods quoin 1
  k delete --timeout=3m pod/quoin-0 >/dev/null
  refused "a second cluster" deploy quoin --set=backup.restore=
  eventually has_logged quoin-0 "restored here before"
  eventually has_ready_pods quoin 1
  refused "delete the claims data-quoin-1 data-quoin-2" deploy quoin --set=backup.restore=
  k delete --timeout=3m pvc/data-quoin-{1,2} >/dev/null
  deploy quoin --set=backup.restore=
  settles quoin 3
  eventually prints hello as_client quoin-client-web get /app/greeting --print-value-only
  refused "permission denied" as_client quoin-client-web get /other
  (($(revision_at quoin-2) > 1000000000)) || fail "the restore did not bump the revision"
  ok "backup.restore lists the snapshots, and brings back keys and users from one"

  deploy quoin --set=replicas=1
  settles quoin 1
  other_histories_stay
  h uninstall quoin --wait
  k delete pvc/data-quoin-0 >/dev/null
  refused "the claim data-quoin-1" deploy quoin --set=replicas=1
  k delete pvc/data-quoin-{1,2} >/dev/null
  refused "quoin-founded" deploy quoin --set=backup.enabled=true
  ok "an install does not start empty beside old claims or snapshots"
}

lost_secrets_are_not_replaced() {
  local name
  for name in quoin-root quoin-ca-client quoin-ca-peer; do
    k get secret $name --output=yaml --show-managed-fields >secret.yaml
    k delete secret $name >/dev/null
    refused $name deploy quoin
    k create --filename=secret.yaml >/dev/null
  done
  ok "an upgrade makes no new password or CA for a running cluster"
}

other_histories_stay() {
  local data
  data=$(volume_of data-quoin-0)/data
  signal STOP quoin-0
  cp -a "$data" yesterday
  signal CONT quoin-0
  ctl quoin-0 put /app/today yes >/dev/null
  only_new_snapshots_rotate "a restore"

  # The cluster keeps its id, and its revision passes that of the last snapshot.
  crash quoin-0
  rm -r "$data"
  cp -a yesterday "$data"
  revive quoin-0
  settles quoin 1
  for _ in 1 2 3; do ctl quoin-0 put /app/fork yes >/dev/null; done
  only_new_snapshots_rotate "a volume's return from an older copy"

  k delete configmap quoin-founded >/dev/null
  lose_volumes quoin-0
  settles quoin 1
  deploy quoin
  only_new_snapshots_rotate "an empty start"

  k delete configmap quoin-founded >/dev/null
  k create job unguarded --from=cronjob/quoin-backup >/dev/null
  k wait --timeout=3m --for=condition=Failed job/unguarded >/dev/null
  has_logged job/unguarded "would start empty" >/dev/null
  k delete job unguarded >/dev/null
  deploy quoin
  ok "the backup Job fails while the guard is missing"
}

# only_new_snapshots_rotate EVENT
only_new_snapshots_rotate() {
  snapshots >before
  for _ in 1 2 3; do back_up quoin-backup; done
  same "snapshots from before $1 that are gone" "" "$(snapshots | comm -13 - before)"
  same "new snapshots" 2 "$(snapshots | comm -23 - before | wc -l)"
  ok "after $1, the earlier snapshots stay, and the new ones rotate"
}

# The archive is on the host, so that it outlives the namespace.
new_namespace_restores() {
  local base=$namespace folder=$PWD/bucket
  local values=(
    "--set=replicas=1,tls.clientAuth=false,archive.url=file:///bucket/quoin"
    --set='extraVolumes[0]'.{name=bucket,hostPath.path="$folder"}
    --set='extraVolumeMounts[0]'.{name=bucket,mountPath=/bucket}
  )
  install -d -o 65532 "$folder"
  use_namespace "$base-lost" privileged
  k create secret generic password --from-literal=password=$'kept\n' >/dev/null
  deploy quoin --wait "${values[@]}" --set=auth.existingSecret=password
  ctl quoin-0 put greeting hello >/dev/null
  eventually quoinctl archive extract "$folder/quoin" archived.db --to=2
  kubectl delete namespace "$namespace" >/dev/null

  use_namespace "$base-new" privileged
  refused "auth.existingSecret" deploy quoin "${values[@]}"
  k create secret generic password --from-literal=password=$'kept\n' >/dev/null
  deploy quoin --wait "${values[@]}" --set=auth.existingSecret=password
  same "the value" hello "$(ctl quoin-0 get greeting --print-value-only)"
  ok "in a new namespace, a generated password is refused, and root reads with the kept one"
  kubectl delete namespace "$namespace" >/dev/null

  use_namespace "$base-forgotten" privileged
  deploy quoin --wait "${values[@]}" --set=tls.clientAuth=true
  secret quoin-root password |
    k exec -i quoin-0 -- quoinctl user passwd root --interactive=false >/dev/null
  deploy quoin --set=tls.clientAuth=false
  settles quoin 1
  same "the value" hello "$(ctl quoin-0 get greeting --print-value-only)"
  ok "root's certificate replaces a password that was lost with the namespace"
}
