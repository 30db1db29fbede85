#!/usr/bin/env bash
# The hook after an install or upgrade: waits for new nodes and gives them partitions, and
# unregisters those that were removed. The next upgrade continues an interrupted run.
# shellcheck source=/dev/null
set -euo pipefail
source "$(dirname "$0")/common.sh"
source "$(dirname "$0")/brokers.sh"

await() { # description, command...
  echo "Waiting until $1." >&2
  until "${@:2}"; do sleep 1; done
}

only_wanted_brokers_run() {
  local running
  running=$(brokers | awk '$3 == "true" { print $1 }' | sort -n) &&
    [ "$running" = "$(seq 0 $((REPLICAS - 1)))" ]
}

has_stopped() { # ID of a broker
  local all
  all=$(brokers) && ! grep -q " $1 true$" <<< "$all"
}

grows=false
[ "$REPLICAS" -le "$(former_replicas)" ] || grows=true
if $grows || ! has_formed; then
  for ((index = 0; index < REPLICAS; index++)); do
    await "$NAME-$index is ready" is_ready "$index"
  done
fi

ids=$(leaving_brokers) || fail "The removed brokers are still registered. Upgrade again."
read -ra leaving <<< "$ids"
if [ "${#leaving[@]}" -gt 0 ]; then
  for id in "${leaving[@]}"; do await "broker $id has stopped" has_stopped "$id"; done
  # A topic that was created after the first drain may have replicas there. It is small, and a
  # move that takes long is waiting for a stopped broker.
  reassign drain "${leaving[@]}" --timeout 1m ||
    fail "Brokers $ids are still needed. Their volumes are intact: grow back, then shrink again."
  for id in "${leaving[@]}"; do tarn cluster unregister "$id" --yes; done
fi

if $grows; then
  await "all brokers are registered" only_wanted_brokers_run
  reassign rebalance
fi
