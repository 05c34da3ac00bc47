# shellcheck shell=bash disable=SC2154
# The Helm chart without a cluster: its schema, its refusals and what it renders.

check_chart() {
  need promtool prometheus
  package_chart
  "$here/render" --check
  helm lint --strict --quiet --kube-version=1.34.0 quoin.tgz --set=image.repository=quoin
  ok "the chart passes helm lint, and the manifests are current"
  wrong_values_are_refused
  settings_are_given_once
  tools_accept_objects
  sub_charts_stay_apart
  rotation_keeps_other_series

  echo 'flags: {quota-backend-bytes: 8589934592, enable-grpc-gateway: false}' >flags.yaml
  same "flags" "--enable-grpc-gateway=false --quota-backend-bytes=8589934592" \
    "$(rendered quoin --values=flags.yaml --set=flags.auto-compaction-retention=null |
      grep -oE -e '--(auto|enable|quota)[^"]*' | xargs)"
  ok "flags keep their values, and null removes one"

  rendered quoin --set=prometheusRule.enabled=true --show-only=templates/monitoring.yaml |
    sed '1,/^spec:/d' >rules.yaml
  promtool check rules --lint=none rules.yaml >promtool.log
  same "alerts" "$(grep -c -e '- alert:' "$root/docs/alerts.yml")" "$(grep -c -e '- alert:' rules.yaml)"
  ! grep -P '\b((etcd|quoin)_\w++|grpc_server_\w++|up(?={))(?!{job="store/quoin")' rules.yaml ||
    fail "these rules also match other clusters"
  ok "promtool accepts the alert rules, and each is limited to its release"
}

# Makes quoin.tgz, so that the checks use what a repository of charts would serve.
package_chart() {
  need helm "Helm (conda-forge has kubernetes-helm)"
  helm package "$here/helm/quoin" >helm.log 2>&1 || fail "$(<helm.log)"
  mv quoin-*.tgz quoin.tgz
}

# rendered RELEASE OPTION...
rendered() {
  helm template "$1" "${chart:-quoin.tgz}" --namespace="${namespace:-store}" --kube-version=1.34.0 \
    --set=image.repository=quoin "${@:2}"
}

wrong_values_are_refused() {
  local value text
  while read -r value text; do
    refused "$text" rendered quoin --set="$value"
  done <<'END'
image.repository=                   set image.repository
image.repository=quoin:1            use image.tag
replicas=0                          replicas
replicaCount=5                      replicaCount
tls.source=certmanager              source
tls.source=secrets                  needs tls.secrets.
tls.secrets.peer=mine               needs tls.source=secrets
tls.issuerRef.name=mine             needs tls.source=cert-manager
tls.source=none,tls.clients={web}   need tls.source=helm
portable=true                       certificates name the namespace
flags.data-dir=/data                flags.data-dir conflicts
archive.url=file:///archive/a       on no shared volume
forceNewClusterFrom=quoin-3         must name a member
archive.url=s3://a,archive.restoreFrom=s3://a of its own
backup.keep=0                       keep
backup.restore=../a.db              restore
backup.restore=a.db                 needs backup.enabled
backup.restore=a.db,forceNewClusterFrom=quoin-1 cannot be combined
backup.enabled=true,tls.source=none lock root out
archive.url=s3://a,tls.clientAuth=false lock root out
chownVolumes=true,podSecurityContext.runAsUser=null needs podSecurityContext
follow.caSecret=mine                need follow.endpoints
follow.endpoints={http://etcd:2379} gets its users from its source
END
  ok "wrong values are refused"
}
