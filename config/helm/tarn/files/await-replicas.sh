#!/usr/bin/env bash
# The preStop hook: await-replicas.sh SECONDS VOTER_HOST...
# A restarted pod is ready before its replicas are in sync, and stopping the next one then would
# leave partitions below min.insync.replicas. So this waits until no node reports under-replicated
# partitions. It does not wait for a node that is down, which may never return.
set -u
# shellcheck source=/dev/null
source "$(dirname "$0")/common.sh"
limit=$1
hosts=("${@:2}")
# The other brokers are not arguments, because a change of their number would restart every pod.
for ((index = VOTERS; index < REPLICAS; index++)); do hosts+=("$(host "$index")"); done

while [ "$SECONDS" -lt "$limit" ]; do
  waiting=false
  for host in "${hosts[@]}"; do
    count=$(get "$host" /metrics | sed -n 's/^tarn_under_replicated_partitions //p')
    [ -n "$count" ] || exit 0
    [ "${count%.*}" = 0 ] || waiting=true
  done
  $waiting || exit 0
  sleep 1
done
echo "Partitions are still under-replicated after $limit seconds." >&2
exit 1
