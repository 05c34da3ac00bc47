# shellcheck shell=bash disable=SC2154
# Assertions, namespaces and a cluster for the checks. The working directory is $scratch.

ok() {
  echo "ok ($SECONDS s): $*"
}

# same WHAT EXPECTED ACTUAL
same() {
  [ "$2" = "$3" ] || fail "$1: expected '$2', got '$3'"
}

# prints EXPECTED COMMAND...
prints() {
  local actual
  actual=$("${@:2}") || true
  echo "$actual"
  [ "$actual" = "$1" ]
}

# refused TEXT COMMAND...: it fails, and prints TEXT.
refused() {
  local output
  ! output=$("${@:2}" 2>&1) || fail "succeeded: ${*:2}"
  [[ $output == *"$1"* ]] || fail "${*:2}: expected '$1', got: $output"
}

# eventually COMMAND...: repeats it until it succeeds, for up to three minutes.
eventually() {
  within 180 "$@"
}

# within SECONDS COMMAND...
within() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" >last.log 2>&1; do
    ((SECONDS < deadline)) || fail "timed out: ${*:2}"$'\n'"$(tail last.log)"
    sleep 1
  done
}

need_root() {
  [ "$EUID" = 0 ] || fail "this check needs root"
}

# isolated FUNCTION ARGUMENT...: runs it without a network. What it starts or mounts ends with it.
isolated() {
  local user=()
  need ip iproute2
  [ "$EUID" = 0 ] || user=(--map-root-user)
  unshare "${user[@]}" --net --pid --mount-proc --kill-child "$here/check" --inside "$@"
}

# Makes the network 10.0.0.0/24, in which the caller is 10.0.0.254.
add_bridge() {
  mount -t tmpfs tmpfs /run
  ip link add bridge0 type bridge
  ip address add 10.0.0.254/24 dev bridge0
  ip link set bridge0 up
}

# add_host N: makes the network namespace hostN, with the address 10.0.0.N.
add_host() {
  ip netns add "host$1"
  ip link add "to$1" master bridge0 up type veth peer name eth0 netns "host$1"
  ip -n "host$1" address add "10.0.0.$1/24" dev eth0
  ip -n "host$1" link set eth0 up
  ip -n "host$1" link set lo up
}

# The process that a background `unshare --fork` has started.
child_of() {
  pgrep --parent "$1"
}

# serves QUOINCTL ENDPOINT...: each member reads what another has written.
serves() {
  local endpoint last=${*: -1} value=$RANDOM
  for endpoint in "${@:2}"; do
    eventually "$1" --endpoints="$endpoint" endpoint health
  done
  for endpoint in "${@:2}"; do
    eventually "$1" --endpoints="$last" put "via/$last" "$value"
    eventually prints "$value" "$1" --endpoints="$endpoint" get "via/$last" --print-value-only
    last=$endpoint
  done
}

# three_members BINARIES [COMMAND...]: they serve; COMMAND then runs with their endpoints.
three_members() {
  local n cluster=m1=http://127.0.0.1:2380,m2=http://127.0.0.2:2380,m3=http://127.0.0.3:2380
  for n in 1 2 3; do
    "$1/quoin" --name="m$n" --initial-cluster="$cluster" \
      --{listen,advertise}-client-urls="http://127.0.0.$n:2379" \
      --{listen,initial-advertise}-peer-urls="http://127.0.0.$n:2380" 2>"m$n.log" &
  done
  serves "$1/quoinctl" 127.0.0.{1,2,3}:2379
  ok "three members serve"
  [ $# = 1 ] || "${@:2}" 127.0.0.{1,2,3}:2379
}

# upgrades BINARIES COMMAND...: it replaces the programs in that folder while the server runs.
upgrades() {
  local old status=0
  install -D "$(command -v bash)" "$1/quoin"
  cp "$1/quoin" "$1/quoinctl"
  mkfifo silent
  "$1/quoin" <>silent &
  old=$!
  "${@:2}" || status=$?
  kill "$old"
  same "status of ${*:2}" 0 "$status"
  version_of "$1" >/dev/null
  ok "the programs replace older ones that are in use"
}

# is_small_enough SERVER
is_small_enough() {
  local bytes
  bytes=$(stat -c %s "$1")
  ((bytes <= 35000000)) || fail "the server has $bytes bytes, which is more than 35 MB"
  ok "the server has $bytes bytes"
}
