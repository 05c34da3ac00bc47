# shellcheck shell=bash disable=SC2154
# One release meets six faults under a writer. No step deletes a Pod or runs a repair.

check_unattended() {
  package_chart
  on_node release_heals
}

release_heals() {
  add_shared_claim archive
  deploy quoin --wait --values="$here/helm/quoin/values-small.yaml" \
    --set="tls.clients={web},flags.quota-backend-bytes=$((32 << 20))" \
    --set=archive.{existingClaim=archive,url=file:///archive/quoin}
  add_user_web quoin
  start_writer quoin-client-web
  survives "a flipped bit" flip_bit quoin-1
  survives "a lost volume" replace_disks quoin-2
  survives "a full store" fill_store
  survives "a frozen leader" freeze_leader
  survives "a failed scale-down" fail_scale_down
  survives "the loss of all volumes" lose_everything
  stop_writer
}

# survives FAULT COMMAND...
survives() {
  local start=$SECONDS
  "${@:2}"
  settles quoin 3
  writes_succeed
  has_all_writes quoin-{0,1,2}
  refused "permission denied" as_client quoin-client-web get /other
  ok "$1: after $((SECONDS - start)) s, three voters have $(wc -l <expected) writes"
}

# has_another_id POD ID
has_another_id() {
  member_id "$1" | grep -vx "$2"
}

# The bit is in the log's first write. The member is killed too, because only a start reads that.
flip_bit() {
  local id data file offset
  id=$(member_id "$1") data=$(volume_of "data-$1")/data
  signal STOP "$1"
  IFS=: read -r file offset _ < <(grep -Habo confidential "$data"/member/wal/*)
  printf b | dd of="$file" bs=1 seek="$offset" conv=notrunc status=none
  signal KILL "$1"
  eventually has_another_id "$1" "$id"
  grep -rq bonfidential "$data/member.damaged" || fail "the damaged log was not kept"
}

replace_disks() {
  local id
  id=$(member_id "$1")
  empty_volumes "$@"
  within 360 has_another_id "$1" "$id"
}

# An application fills the quota with keys that expire. Their history then still fills it.
fill_store() {
  local lease n=0
  lease=$(as_client quoin-client-web lease grant 10 | cut -d' ' -f2)
  while [ ! -e filled ]; do
    as_client quoin-client-web lease keep-alive --once "$lease" >>fill.log 2>&1 || true
    sleep 1
  done &
  head -c 750000 /dev/urandom | base64 >value
  until grep -sq "database space exceeded" fill.log; do
    ((++n < 100)) || fail "the store takes three times its quota"
    as_client quoin-client-web put "/app/large/$n" --lease="$lease" <value >>fill.log 2>&1 || true
  done
  eventually refuses_small_writes
  touch filled
}

refuses_small_writes() {
  ctl quoin-0 alarm list | grep NOSPACE && grep "database space exceeded" writer.log
}

# Nothing resumes the process, so the kubelet must replace it.
freeze_leader() {
  local leader container
  leader=$(ctl quoin-0 endpoint status --cluster -w json | jq -er '.[]
    | select(.Status.leader == .Status.header.member_id) | .Endpoint | match("quoin-\\d").string')
  container=$(containers_of "$leader")
  signal STOP "$leader"
  writes_succeed 45
  within 360 has_restarted "$leader" "$container"
}

# has_restarted POD CONTAINER
has_restarted() {
  containers_of "$1" | grep -vx "$2"
}

# The API server refuses the StatefulSet, after the hook has removed two members.
fail_scale_down() {
  local id
  id=$(member_id quoin-2)
  refused "in two upgrades" deploy quoin --set=replicas=1,flags.mistyped=1
  require_three_replicas
  refused "has been rolled back" deploy quoin --set=replicas=1 --rollback-on-failure
  within 360 has_another_id quoin-2 "$id"
}

require_three_replicas() {
  kubectl create --filename=- >/dev/null <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: three}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: $namespace}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets]}
  validations: [{expression: object.spec.replicas >= 3}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: three}
spec: {policyName: three, validationActions: [Deny]}
END
}

# Only the writes of the archive's last interval, 10 s, and of its upload may be lost.
lose_everything() {
  local time=$EPOCHSECONDS
  replace_disks quoin-{0,1,2}
  settles quoin 3
  writes_succeed
  stop_writer
  missing_writes quoin-0 >lost
  same "lost writes outside the archive's lag" "" \
    "$(awk -v time=$time '$2 < time - 12 || $2 > time + 5' lost)"
  ok "the archive lacked the last $(wc -l <lost) writes"
  grep -vxFf lost expected >acknowledged
  start_writer quoin-client-web
}
