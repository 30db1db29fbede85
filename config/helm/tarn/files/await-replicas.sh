#!/usr/bin/env bash
# The preStop hook: await-replicas.sh SECONDS VOTER_HOST...
# A restarted pod is ready before its replicas are in sync, and stopping the next one then would
# leave partitions below min.insync.replicas. So this waits until no node reports under-replicated
# partitions. It waits for a node that is down only if the quorum needs this one meanwhile.
set -u
# shellcheck source=/dev/null
source "$(dirname "$0")/common.sh"
limit=$1
hosts=("${@:2}")
# The other brokers are not arguments, because a change of their number would restart every pod.
for ((index = VOTERS; index < REPLICAS; index++)); do hosts+=("$(host "$index")"); done

quorum_needs_this_node() {
  local own=${POD_NAME##*-} missing
  [ "$own" -lt "$VOTERS" ] && missing=$(only_missing_voter) && [ "$missing" != "$own" ]
}

replicas_are_catching_up() {
  local host count waiting=false
  for host in "${hosts[@]}"; do
    count=$(get "$host" /metrics | sed -n 's/^tarn_under_replicated_partitions //p')
    [ -n "$count" ] || return 1
    [ "${count%.*}" = 0 ] || waiting=true
  done
  $waiting
}

while true; do
  if replicas_are_catching_up; then
    problem="Partitions are still under-replicated"
  elif quorum_needs_this_node; then
    problem="Another voter is still down"
  else
    exit 0
  fi
  [ "$SECONDS" -lt "$limit" ] || fail "$problem after $limit seconds."
  sleep 1
done
