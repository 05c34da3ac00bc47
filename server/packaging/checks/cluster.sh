# shellcheck shell=bash disable=SC2154
# Observes and breaks the members in the current namespace of the node (node/host.sh).

# use_namespace NAME [POD_SECURITY_LEVEL]: makes it, and directs `k` and `h` to it.
use_namespace() {
  namespace=$1
  k create namespace "$1" >/dev/null
  k label namespace "$1" pod-security.kubernetes.io/{enforce,warn}="${2:-restricted}" >/dev/null
  eventually k get serviceaccount/default configmap/kube-root-ca.crt
}

k() {
  kubectl --namespace="$namespace" "$@"
}

# ctl POD ARGUMENT...
ctl() {
  k exec "$1" --container=quoin -- quoinctl "${@:2}"
}

# member_id POD
member_id() {
  ctl "$1" member list | awk -F', ' -v name="$1" '$3 == name { print $1 }' | grep .
}

revision_at() {
  ctl "$1" get /app -w json | jq -e .header.revision
}

# settles NAME COUNT: the StatefulSet has that many current and ready Pods, which are the voters.
settles() {
  within 360 is_settled "$@"
}

is_settled() {
  has_ready_pods "$@" &&
    prints "$(seq -f "$1-%g false" 0 $(($2 - 1)))" members_and_learner_flags "$1-0" &&
    ctl "$1-0" endpoint health --cluster
}

has_ready_pods() {
  k get statefulset "$1" --output=json | jq -e --argjson count "$2" '
    .status, (.metadata.generation == .status.observedGeneration
      and all(.status | .replicas, .readyReplicas, .updatedReplicas; . == $count))'
}

members_and_learner_flags() {
  ctl "$1" member list | awk -F', ' '{ print $3, $6 }' | sort
}

# http_get POD PATH: from its metrics port.
http_get() {
  curl --silent --max-time 5 "http://$(k get pod "$1" --output='jsonpath={.status.podIP}'):2381$2"
}

# waits_because POD REASON
waits_because() {
  http_get "$1" /readyz | grep -e "$2"
}

# has_logged OBJECT PATTERN
has_logged() {
  grep -e "$2" <<<"$(k logs "$1" --all-containers --ignore-errors)"
}

# containers_of POD...: their ids, which change with each restart.
containers_of() {
  k get pod "$@" --output=json |
    jq -r '.items[]? // . | .status.containerStatuses[0].containerID | ltrimstr("containerd://")'
}

# signal NAME POD...
signal() {
  containers_of "${@:2}" | xargs -n1 ctr --namespace=k8s.io tasks kill --signal="SIG$1"
}

# crash POD...: kills them. The kubelet cannot restart them without their image, until `revive`.
crash() {
  signal STOP "$@"
  k set image "${@/#/pod/}" quoin=localhost/missing:1 >/dev/null
  signal KILL "$@"
  k wait --timeout=3m --for=condition=Ready=False "${@/#/pod/}" >/dev/null
}

# revive POD...
revive() {
  k delete pod "$@" >/dev/null
}

# lose_volumes POD...: their disks fail, and an operator deletes the claims and Pods.
lose_volumes() {
  crash "$@"
  k delete --timeout=3m "${@/#/pvc/data-}" "${@/#/pod/}" >/dev/null
}

# empty_volumes POD...: they crash, and the kubelet restarts them on empty disks.
empty_volumes() {
  local pod folder
  signal STOP "$@"
  for pod; do
    folder=$(volume_of "data-$pod")
    rm -r "${folder:?}/data"
  done
  signal KILL "$@"
}

# pods_behind SERVICE
pods_behind() {
  k get endpointslices --selector="kubernetes.io/service-name=$1" --output=json |
    jq -r '[.items[].endpoints[]?.targetRef.name] | sort | join(" ")'
}

# volume_of CLAIM: its folder.
volume_of() {
  k get pvc "$1" --output='jsonpath={.spec.volumeName}' | sed 's|^|/var/lib/volumes/|' | grep .
}

add_shared_claim() {
  k create --filename=- >/dev/null <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: $1}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
END
}

# back_up CRONJOB: runs it once.
back_up() {
  k delete job backup --ignore-not-found >/dev/null
  k create job backup --from="cronjob/$1" >/dev/null
  k wait --timeout=3m --for=condition=Complete job/backup >/dev/null
}
