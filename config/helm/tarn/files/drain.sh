#!/usr/bin/env bash
# The hook before an upgrade: checks that the quorum survives it, and moves all replicas off the
# pods that it removes. If it fails, Helm changes nothing.
# shellcheck source=/dev/null
set -euo pipefail
source "$(dirname "$0")/common.sh"
source "$(dirname "$0")/brokers.sh"

# Kubernetes replaces the pods from the last to the first, even if an earlier one is down. A return
# to the pods of the last completed upgrade is allowed, because it repairs a failed one.
if [ "$POD_TEMPLATE" != "${FORMED_POD_TEMPLATE:-}" ] && missing=$(only_missing_voter) &&
  [ "$missing" -lt $((VOTERS - 1)) ]; then
  fail "$NAME-$missing is not ready, so restarting $NAME-$((VOTERS - 1)) would lose the quorum." \
    "No pod was restarted. If this upgrade repairs $NAME-$missing, run it with --no-hooks and" \
    "the same replicas, and delete that pod at once."
fi

ids=$(leaving_brokers) || fail "The cluster must be available to shrink. No pod was removed."
read -ra leaving <<< "$ids"
if [ "${#leaving[@]}" -gt 0 ]; then
  reassign drain "${leaving[@]}" || fail "Brokers $ids were not drained. No pod was removed."
fi
