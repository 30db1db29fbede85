#!/usr/bin/env bash
# The preStop hook: await-replicas.sh SECONDS HOST...
# A restarted pod is ready before its replicas are in sync, and stopping the next one then would
# leave partitions below min.insync.replicas. So this waits until no node reports under-replicated
# partitions. It does not wait for a node that is down, which may never return.
set -u
limit=$1
shift

under_replicated() { # host; prints nothing if the node does not report it
  # shellcheck disable=SC2016  # The inner shell expands $0.
  timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/9404" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 &&
    cat <&3' "$1" | sed -n 's/^tarn_under_replicated_partitions //p'
}

while [ "$SECONDS" -lt "$limit" ]; do
  waiting=false
  for host in "$@"; do
    count=$(under_replicated "$host")
    [ -n "$count" ] || exit 0
    [ "${count%.*}" = 0 ] || waiting=true
  done
  $waiting || exit 0
  sleep 1
done
echo "Partitions are still under-replicated after $limit seconds." >&2
exit 1
