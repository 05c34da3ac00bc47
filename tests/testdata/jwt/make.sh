#!/bin/sh
# Makes keys for tests only, in the PEM forms that etcd reads, and tokens.txt. Each of its lines has
# a signing method, the private and the public key's file, and a token that etcd issued to root.
# Needs openssl, curl, etcd and etcdctl of 3.7 in PATH, and ports 24793 and 24794.
set -eu
cd "$(dirname "$0")"
openssl rand -hex 32 >secret
openssl genrsa -traditional -out rsa-pkcs1.key 2048
openssl pkey -in rsa-pkcs1.key -out rsa.key
openssl pkey -in rsa.key -pubout -out rsa.pub
openssl rsa -in rsa.key -RSAPublicKey_out -out rsa-pkcs1.pub
openssl req -x509 -key rsa.key -subj /CN=jwt -out rsa.crt
openssl ecparam -genkey -noout -name prime256v1 -out p256.key
openssl ecparam -genkey -noout -name prime256v1 | openssl pkey -pubout -out other-p256.pub
openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out p384.key
openssl req -x509 -key p384.key -subj /CN=jwt -out p384.crt
openssl ecparam -genkey -noout -name secp521r1 -out p521.key
openssl genpkey -algorithm ED25519 -out ed25519.key
for name in p256 p521 ed25519; do openssl pkey -in $name.key -pubout -out $name.pub; done

url=http://127.0.0.1:24793
ctl() { etcdctl --endpoints $url "$@" </dev/null >/dev/null 2>&1; }
while read -r method private public; do
    data=$(mktemp -d)
    etcd --data-dir "$data" --listen-client-urls $url --advertise-client-urls $url \
        --listen-peer-urls http://127.0.0.1:24794 \
        --auth-token "jwt,sign-method=$method,priv-key=$private" 2>/dev/null &
    server=$!
    until ctl endpoint health; do sleep 0.1; done
    ctl user add root:rootpw
    ctl user grant-role root root
    ctl auth enable
    reply=$(curl -sf $url/v3/auth/authenticate -d '{"name":"root","password":"rootpw"}')
    kill $server
    wait $server || true
    rm -rf "$data"
    echo "$method $private $public $(echo "$reply" | sed 's/.*"token": *"\([^"]*\)".*/\1/')"
done >tokens.txt <<END
HS256 secret -
HS384 secret -
HS512 secret -
RS256 rsa-pkcs1.key rsa.crt
RS384 rsa.key rsa.pub
RS512 rsa.key rsa-pkcs1.pub
PS256 rsa.key rsa.crt
PS384 rsa-pkcs1.key rsa.pub
PS512 rsa.key rsa.pub
ES256 p256.key p256.pub
ES384 p384.key p384.crt
ES512 p521.key p521.pub
EdDSA ed25519.key ed25519.pub
END
