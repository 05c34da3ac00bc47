# shellcheck shell=bash disable=SC2154
# A release of one member on a volume that ignores fsGroup; options.sh runs it.

single_member_works() {
  use_namespace "$namespace-single" baseline
  volume_of_root_is_taken_over
  single_member_returns_at_once
  no_client_precedes_authentication
  h uninstall quoin
}

volume_of_root_is_taken_over() {
  mkdir "/var/lib/volumes/$namespace"
  k create --filename=- >/dev/null <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: $namespace}
spec:
  storageClassName: host
  capacity: {storage: 8Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /var/lib/volumes/$namespace}
END
  deploy quoin --set=replicas=1,tls.source=none,persistence.storageClass=host
  eventually last_words_have quoin-0 "belongs to user 0"
  deploy quoin --set=chownVolumes=true
  k delete pod quoin-0 >/dev/null
  settles quoin 1
  ok "on a volume of root, the Pod's status names the cause, and chownVolumes removes it"
}

# last_words_have POD PATTERN
last_words_have() {
  k get pod "$1" --output='jsonpath={..lastState.terminated.message}' | grep -e "$2"
}

single_member_returns_at_once() {
  local start=$SECONDS password
  password=$(secret quoin-root password)
  k delete pod quoin-0 >/dev/null
  eventually quoinctl --endpoints="quoin.$namespace.svc:2379" --user="root:$password" get a
  ((SECONDS - start < 25)) || fail "the member was away for $((SECONDS - start)) s"
  ok "a single member is back in its Service $((SECONDS - start)) s after its Pod was deleted"
}

# The client asks the Pod itself without a pause, so it does not wait for readiness.
no_client_precedes_authentication() {
  local address deadline=$((SECONDS + 120))
  address=$(k get pod quoin-0 --output='jsonpath={.status.podIP}')
  empty_volumes quoin-0
  until grep -sq "user name is empty" replies; do
    ((SECONDS < deadline)) || fail "authentication stays off"
    curl --silent --max-time 5 --data '{"key": "YQ=="}' "$address:2379/v3/kv/put" >>replies || true
    ! grep -q revision replies || fail "a client without a user has written"
  done
  ok "a cluster that starts empty serves no client before its authentication is on"
}
