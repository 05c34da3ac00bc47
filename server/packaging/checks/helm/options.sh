# shellcheck shell=bash disable=SC2154
# The chart's other ways to install, on the node. The CRDs are the real ones, but
# their operators do not run: openssl issues what the Certificates ask for.

check_helm_options() {
  need go Go
  need etcd etcd
  need openssl openssl
  package_chart
  mkdir crds
  copy_crds github.com/cert-manager/cert-manager@v1.18.2 deploy/crds/crd-{certificates,issuers}.yaml
  copy_crds github.com/prometheus-operator/prometheus-operator@v0.85.0 \
    example/prometheus-operator-crd/monitoring.coreos.com_{podmonitors,prometheusrules}.yaml
  install -D -t bin "$(command -v etcd)"
  on_node options_work
}

# copy_crds MODULE FILE...: leaves out the labels that cert-manager's own chart fills in.
copy_crds() {
  local module file
  module=$(go mod download -json "$1" | jq -er .Dir)
  for file in "${@:2}"; do sed "/: '{{/d" "$module/$file" >"crds/${file##*/}"; done
}

options_work() {
  k create --filename=crds >/dev/null
  k create secret generic password --from-literal=password=given >/dev/null
  defaults_work
  rendered_release_scales
  release_follows_etcd
  members_spread
  single_member_works
}

defaults_work() {
  local password
  h install quoin quoin.tgz --set=image.repository=quoin --wait --wait-for-jobs
  settles quoin 3
  fetch_certificate quoin-client-root
  password=$(secret quoin-root password)
  as_client quoin-client-root put greeting hello >/dev/null
  refused "authentication failed" as_client quoin-client-root --user=root:wrong get greeting
  ok "with only the image named, three members serve on one node, with TLS and a root user"

  refused "TLS cannot be turned on or off" deploy quoin --set=tls.source=none
  rendered quoin --show-only=templates/generated-secrets.yaml >secrets.yaml
  refused "immutable" k apply --filename=secrets.yaml
  k scale statefulset quoin --replicas=4 >/dev/null
  eventually last_words_have quoin-3 "initial.cluster"
  k scale statefulset quoin --replicas=3 >/dev/null
  settles quoin 3
  ok "turning TLS off and replacing the CAs are refused, and kubectl scale adds no member"

  refused "keep fullnameOverride" deploy quoin --set=fullnameOverride=other
  refused "Larger volumes" deploy quoin --set=persistence.size=20Gi
  k delete statefulset quoin --cascade=orphan >/dev/null
  deploy quoin --set=persistence.size=20Gi
  settles quoin 3
  ok "another name is refused, and another size until the StatefulSet is orphaned"

  h uninstall quoin
  eventually k wait --for=delete pod/quoin-{0,1,2}
  deploy quoin
  settles quoin 3
  eventually prints hello as_client quoin-client-root --user="root:$password" get greeting \
    --print-value-only
  same "the password" "$password" "$(secret quoin-root password)"
  ok "data, password and clients' certificates outlive an uninstall"
  h uninstall quoin
}

# issue SECRET CA COMMON_NAME [EXTENSION...]: makes a folder and a Secret. CA is a folder too,
# which is made on first use.
issue() {
  local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90)
  local extensions=(basicConstraints=CA:FALSE "${@:4}")
  mkdir -p "$1" "$2"
  [ -f "$2/ca.crt" ] || "${new[@]}" -subj "/CN=$2" -keyout "$2/ca.key" -out "$2/ca.crt"
  "${new[@]}" -subj "/CN=$3" -keyout "$1/tls.key" -out "$1/tls.crt" -CA "$2/ca.crt" \
    -CAkey "$2/ca.key" "${extensions[@]/#/-addext=}"
  cp "$2/ca.crt" "$1"
  k create secret generic "$1" --from-file="$1"
} >>openssl.log 2>&1

issue_certificates() {
  local fields
  k get certificates --output=json | jq -r '.items[].spec | select(.isCA | not) | [
    .secretName, .issuerRef.name, .commonName,
    "extendedKeyUsage=" + ([.usages[] | select(endswith("auth")) | sub(" a"; "A")] | join(",")),
    "subjectAltName=" + (["DNS:" + .dnsNames[]?, "IP:" + .ipAddresses[]?] | select(any) | join(","))
  ] | @tsv' | while IFS=$'\t' read -ra fields; do issue "${fields[@]}"; done
}

# Argo CD renders without the cluster, and runs the hooks before every sync, the first included.
sync_rendered() {
  run_rendered_hooks "$1"
  apply_rendered "$1" '.metadata.annotations["helm.sh/hook"] == null'
}

run_rendered_hooks() {
  apply_rendered "$1" '.metadata.name == "git-quoin-retain"'
  eventually k wait --for=condition=Complete job/git-quoin-retain
  k delete job git-quoin-retain >/dev/null
  apply_rendered "$1" '.metadata.name == "git-quoin-retained"'
}

# apply_rendered REPLICAS CONDITION
apply_rendered() {
  rendered git "--set=replicas=$1,tls.source=cert-manager,auth.existingSecret=password" \
    --set={podMonitor,prometheusRule,dashboard}.{enabled=true,labels.team=a} |
    k create --dry-run=client --output=json --filename=- | jq "select($2)" |
    k apply --validate=strict --warnings-as-errors --filename=- >>apply.log
}

rendered_release_scales() {
  sync_rendered 3
  ok "the objects for cert-manager, Prometheus and Grafana pass strict validation"
  issue_certificates
  settles git-quoin 3
  delayed_scale_down_holds
  sync_rendered 1
  settles git-quoin 1
  sync_rendered 3
  settles git-quoin 3
  ok "from helm template, members serve with those certificates and scale from 3 to 1 to 3"
  k delete statefulset git-quoin >/dev/null
}

delayed_scale_down_holds() {
  run_rendered_hooks 1
  eventually last_words_have git-quoin-2 "initial.cluster"
  same "members" "git-quoin-0 false" "$(members_and_learner_flags git-quoin-0)"
  ok "while a scale-down is delayed after its hooks, the removed members do not return"
}

release_follows_etcd() {
  local url=https://10.0.0.1:3379 members="DNS:*.new-quoin-members.$namespace.svc"
  local old=(quoinctl "--endpoints=$url" --cacert=old/ca.crt --cert=old/tls.crt --key=old/tls.key)
  issue old company old subjectAltName=IP:10.0.0.1
  issue server company server "subjectAltName=$members,DNS:new-quoin,IP:127.0.0.1"
  issue peer company peer "subjectAltName=$members"
  etcd --{listen,advertise}-client-urls=$url --listen-peer-urls=http://127.0.0.1:3380 \
    --cert-file=old/tls.crt --key-file=old/tls.key --trusted-ca-file=old/ca.crt 2>old.log &
  eventually "${old[@]}" put greeting hello
  "${old[@]}" auth init --user=root:given >/dev/null

  deploy new --set=tls.{source=secrets,clientAuth=false,secrets.server=server,secrets.peer=peer} \
    --set=follow.{"endpoints={$url}",caSecret=old,certSecret=old,passwordSecret=password} \
    --set=auth.existingSecret=password
  settles new-quoin 3
  peer_port_refuses new-quoin old "client certificate authentication failed"
  ok "with given Secrets of one CA, the peer port still refuses clients"
  ctl new-quoin-0 move status --wait >move.log
  eventually ctl new-quoin-0 move cut --yes
  ctl new-quoin-0 move finish --yes >>move.log
  kill $!
  deploy new \
    --set-json='follow={"endpoints":[],"caSecret":"","certSecret":"","passwordSecret":""}'
  settles new-quoin 3
  deploy new --set=replicas=1
  settles new-quoin 1
  same "the value" hello "$(ctl new-quoin-0 get greeting --print-value-only)"
  h uninstall new
  ok "a release follows an etcd with TLS and users, takes over, and scales down by password"
}
