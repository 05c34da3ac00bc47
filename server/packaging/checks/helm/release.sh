# shellcheck shell=bash disable=SC2154
# Installs releases of quoin.tgz on the node, and connects to them from outside their Pods.

# h ARGUMENT...: helm, with its output in the log.
h() {
  helm --namespace="$namespace" "$@" >>helm.log
}

# deploy RELEASE OPTION...: installs it, or changes some of its values. $chart names another chart.
# The small requests let several releases fit on a node with two cores.
deploy() {
  h upgrade --install --reuse-values "$1" "${chart:-quoin.tgz}" --set=image.repository=quoin \
    --set={,jobs.}resources.requests.{cpu=10m,memory=128Mi} "${@:2}"
}

# secret NAME KEY
secret() {
  k get secret "$1" --output="go-template={{index .data \"$2\" | base64decode}}"
}

add_encryption_key() {
  quoinctl encryption new-key key >/dev/null
  k create secret generic key --from-file=key >/dev/null
}

# fetch_certificate SECRET: writes its files into a folder of that name.
fetch_certificate() {
  local key
  mkdir -p "$1"
  for key in ca.crt tls.crt tls.key; do secret "$1" $key >"$1/$key"; done
}

# as_client NAME-client-USER ARGUMENT...: quoinctl with that certificate, at the Service NAME.
as_client() {
  quoinctl --endpoints="${1%-client-*}.$namespace.svc:2379" --cacert="$1/ca.crt" \
    --cert="$1/tls.crt" --key="$1/tls.key" "${@:2}"
}

# peer_port_refuses NAME FOLDER REASON
peer_port_refuses() {
  ! curl --silent --insecure --cert "$2/tls.crt" --key "$2/tls.key" \
    "https://$1-0.$1-members.$namespace.svc:2380" || fail "the peer port answers a client"
  eventually has_logged "$1-0" "rejected connection on peer endpoint.*$3"
}

# add_user_web NAME: it may use the keys below /app/. The release needs tls.clients={web}.
add_user_web() {
  fetch_certificate "$1-client-web"
  ctl "$1-0" user add web --no-password
  ctl "$1-0" role add app
  ctl "$1-0" role grant-permission app readwrite /app/ --prefix
  ctl "$1-0" user grant-role web app
} >/dev/null
