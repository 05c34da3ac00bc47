# shellcheck shell=bash disable=SC2154
# A client that writes new keys. The file `acknowledged` gets each key with the time of its reply.

# start_writer NAME-client-USER
start_writer() {
  rm -f stop
  touch acknowledged
  write_until_stopped "$1" &
  writer=$!
  writes_succeed
}

write_until_stopped() {
  local key
  until [ -e stop ]; do
    key=/app/$EPOCHREALTIME
    ! as_client "$1" put "$key" confidential >>writer.log 2>&1 ||
      echo "$key $EPOCHSECONDS" >>acknowledged
    sleep 0.2
  done
}

stop_writer() {
  touch stop
  wait "$writer"
}

# writes_succeed [SECONDS]: five more are acknowledged in that time.
writes_succeed() {
  within "${1:-60}" has_acknowledged $(($(wc -l <acknowledged) + 5))
}

has_acknowledged() {
  (($(wc -l <acknowledged) >= $1))
}

# missing_writes POD: the lines of `acknowledged` whose keys it lacks.
missing_writes() {
  cp acknowledged expected
  ctl "$1" get /app/ --prefix --keys-only >stored
  awk 'FILENAME == "stored" { stored[$1]; next } !($1 in stored)' stored expected
}

# has_all_writes POD...
has_all_writes() {
  local pod
  for pod; do same "writes that $pod lacks" "" "$(missing_writes "$pod")"; done
}

# The longest time between two acknowledgements, in seconds.
longest_pause() {
  awk 'NR > 1 && $2 - last > most { most = $2 - last } { last = $2 } END { print most + 0 }' \
    acknowledged
}
