# shellcheck shell=bash disable=SC2154
# The life of one Helm release on the node: failures, scaling and a restore.

check_helm() {
  package_chart
  on_node release_lives
}

release_lives() {
  local storage=encryption.existingSecret=key,archive.existingClaim=archive
  add_encryption_key
  add_shared_claim archive
  deploy quoin --wait --wait-for-jobs --set="$storage,archive.url=file:///archive/quoin" \
    --set='tls.clients={web},backup.enabled=true'
  settles quoin 3
  h test quoin
  ok "three members serve"
  access_is_restricted

  start_writer quoin-client-web
  lost_volume_heals
  release_scales
  stop_writer
  has_all_writes quoin-{0,1,2}
  ok "all $(wc -l <acknowledged) acknowledged writes are on every member"

  down_cluster_upgrades
  data_is_sealed
  survivor_recovers
  archive_restores
  deploy copy --set="replicas=1,$storage,archive.restoreFrom=file:///archive/quoin"
  settles copy-quoin 1
  has_all_writes copy-quoin-0
  ok "a second release is founded from the first one's archive"
}

access_is_restricted() {
  add_user_web quoin
  eventually as_client quoin-client-web get /app/a
  as_client quoin-client-web --user="root:$(secret quoin-root password)" get /other
  refused "permission denied" as_client quoin-client-web get /other
  refused "certificate" quoinctl --endpoints="quoin.$namespace.svc:2379" \
    --cacert=quoin-client-web/ca.crt get a
  peer_port_refuses quoin quoin-client-web "unknown authority"
  ok "clients need a certificate and a permission, and the peer port refuses their certificates"
}

# under_writes COUNT COMMAND...: it leads to that many members, and writes succeed meanwhile.
under_writes() {
  local before
  before=$(wc -l <acknowledged)
  "${@:2}"
  settles quoin "$1"
  (($(wc -l <acknowledged) > before)) || fail "no write succeeded during: ${*:2}"
}

lost_volume_heals() {
  local id
  id=$(member_id quoin-0)
  under_writes 3 lose_volumes quoin-0
  [ "$(member_id quoin-0)" != "$id" ] || fail "an empty member has its former id"
  ok "a member that lost its volume returns by itself"
}

release_scales() {
  local processes
  processes=$(containers_of quoin-{0,1,2})
  under_writes 5 deploy quoin --set=replicas=5
  refused "in two upgrades" deploy quoin --set=replicas=3,flags.mistyped=1
  under_writes 3 deploy quoin --set=replicas=3
  under_writes 5 deploy quoin --set=replicas=5
  same "the first three processes" "$processes" "$(containers_of quoin-{0,1,2})"
  ok "3 to 5 to 3 replicas, and to 5 on the old volumes; no member restarts"

  crash quoin-1
  refused "quoin-retain" deploy quoin --set=replicas=3
  eventually has_logged job/quoin-retain '"quoin-1" is to stay'
  under_writes 5 revive quoin-1
  ok "scaling down is refused while a member that is to stay is down"

  crash quoin-4
  under_writes 3 h rollback quoin 1
  ok "a rollback to 3 replicas removes two members, of which one is down"
  kubectl --namespace="$namespace" get pods --watch --output=json >rollout.json &
  under_writes 3 deploy quoin --set='tls.dnsNames={quoin.example}'
  kill $!
  same "members that SIGTERM has stopped" "quoin-0 quoin-1 quoin-2" "$(jq -r '
    select(.status.containerStatuses[0] | .name == "quoin"
      and (.state.terminated.exitCode | IN(0, 143))).metadata.name' rollout.json | sort -u | xargs)"
  ok "a change of the Pods rolls out"
}

down_cluster_upgrades() {
  crash quoin-{0,1,2}
  deploy quoin --set=backup.keep=3
  revive quoin-{0,1,2}
  settles quoin 3
  ok "an upgrade succeeds while the cluster is down"
}

data_is_sealed() {
  local claim folder
  back_up quoin-backup
  same "keys in the backup" "$(grep -c . stored)" "$(quoinctl snapshot status -w json \
    --encryption-key-file=key "$(volume_of quoin-backup)"/*.db | jq .totalKey)"
  for claim in data-quoin-{0..4} archive quoin-backup; do
    folder=$(volume_of "$claim")
    ! grep -rl confidential "$folder" || fail "these files have values in plain text"
  done
  ok "the backup job runs; volumes, archive and backup are encrypted"
}

# The steps in docs/helm.md.
survivor_recovers() {
  lose_volumes quoin-{0,2}
  eventually waits_because quoin-0 "no leader"
  deploy quoin --set=forceNewClusterFrom=quoin-1
  k delete pod quoin-1 --ignore-not-found >/dev/null
  eventually has_ready_pods quoin 1
  k delete pvc data-quoin-{0,2} >/dev/null
  deploy quoin --set=forceNewClusterFrom=
  k delete pod quoin-1 >/dev/null
  settles quoin 3
  has_all_writes quoin-{0,1,2}
  ok "two volumes are lost: the empty members wait, and the cluster is rebuilt from the third"
}

archive_restores() {
  local revision
  revision=$(revision_at quoin-0)
  eventually quoinctl archive extract "$(volume_of archive)/quoin" archived.db \
    --to="$revision" --encryption-key-file=key
  lose_volumes quoin-{0,1,2}
  settles quoin 3
  has_all_writes quoin-{0,1,2}
  (($(revision_at quoin-0) > revision)) || fail "the restore did not bump the revision"
  eventually as_client quoin-client-web put /app/restored yes
  refused "permission denied" as_client quoin-client-web get /other
  ok "all volumes are lost, and keys and users come back from the archive"
}
