# shellcheck shell=bash disable=SC2154
# Properties of the rendered objects that no single node can show; chart.sh runs them.

# count PATTERN OPTION...: the rendered lines that match.
count() {
  rendered quoin "${@:2}" >rendered.yaml || return
  grep -cE -e "$1" rendered.yaml
}

settings_are_given_once() {
  local preset=$here/helm/quoin/values-small.yaml
  same "self-repair without its value" 1 "$(count ETCD_SELF_REPAIR --set=selfRepair=null)"
  same "self-repair turned off" 0 "$(count ETCD_SELF_REPAIR --set=selfRepair=false)"
  same "self-repair in flags" 0 "$(count ETCD_SELF_REPAIR --set=flags.self-repair=false)"
  same "self-repair in extraEnv" 1 \
    "$(count ETCD_SELF_REPAIR --set='extraEnv[0].name=ETCD_SELF_REPAIR')"
  same "managed space by default" 0 "$(count ETCD_MANAGE_SPACE)"
  same "managed space in the preset" 1 "$(count ETCD_MANAGE_SPACE --values="$preset")"
  same "root Jobs" 0 "$(count 'name: quoin-root-')"
  same "root Jobs for an unknown release" 1 "$(count 'name: quoin-root-' --set=image.tag=main)"
  same "readiness delays of one replica" 0 "$(count initialDelaySeconds --set=replicas=1)"
  ok "self-repair is on, the preset manages space, and no setting is given twice"
}

tools_accept_objects() {
  local jobs all=--set=backup.enabled=true,image.tag=0.7.1,fullnameOverride=etcd
  same "the claim template's type" 2 \
    "$(count '^    (- apiVersion: v1|  kind: PersistentVolumeClaim)$')"
  jobs=$(count '^kind: (Cron)?Job$' $all)
  same "Jobs without Istio's sidecar" "$jobs" "$(count 'sidecar.istio.io/inject: "false"' $all)"
  same "Jobs that ask for Linkerd's" "$jobs" "$(count 'linkerd.io/inject: enabled' $all \
    --set='jobs.podAnnotations.linkerd\.io/inject=enabled')"
  same "Services that select by the members' label" 2 "$(count '^    quoin/member-of: etcd' $all)"
  ok "the claim template has its type, all $jobs Jobs decline sidecars, and Services are narrow"
}

sub_charts_stay_apart() {
  local version images=(--set={a,b}.image.repository=quoin)
  version=$(workspace_value version)
  install -D -t parent/charts quoin.tgz
  cat >parent/Chart.yaml <<END
apiVersion: v2
name: parent
version: 1.0.0
dependencies:
  - {name: quoin, version: $version, alias: a}
  - {name: quoin, version: $version, alias: b}
END
  chart=parent refused "its own fullnameOverride" rendered app "${images[@]}"
  chart=parent rendered app "${images[@]}" --set=b.fullnameOverride=etcd,global.a=b >parent.yaml
  same "clusters" 2 "$(grep -c '^kind: StatefulSet' parent.yaml)"
  same "objects with one name" "" \
    "$(awk '/^kind:/ { kind = $2 } /^  name:/ { print kind, $2 }' parent.yaml | sort | uniq -d)"
  ok "two sub-charts of one release are refused until they have different names"
}

# The series `a` has a snapshot from a clock that was ahead.
rotation_keeps_other_series() (
  mkdir snapshots
  cd snapshots || exit
  touch quoin-{1990,1991-a,1992-b,2999-a}.db new.db
  echo "a point" >series
  sh -e "$here/helm/quoin/files/rotate.sh" 1 >/dev/null
  same "snapshots after a run without proof" 5 "$(find . -name '*.db' | wc -l)"
  echo newest >new.db
  cp series new.db.series
  sh -e "$here/helm/quoin/files/rotate.sh" 1 >/dev/null
  same "the series" newest "$(cat quoin-*-a.db)"
  same "snapshots after a run with proof" 4 "$(find . -name '*.db' | wc -l)"
  echo other >new-b.db
  echo "c point" >new-b.db.series
  sh -e "$here/helm/quoin/files/rotate.sh" 1 -b >/dev/null
  same "two releases on one claim" "newest other a point" "$(cat quoin-*-{a,b-c}.db series | xargs)"
  ok "the rotation deletes only within a proven series, and never the new snapshot"
)
