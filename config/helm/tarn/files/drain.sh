#!/usr/bin/env bash
# The hook before an upgrade: moves all replicas off the pods that the upgrade removes. If it fails,
# Helm changes nothing.
# shellcheck source=/dev/null
set -euo pipefail
source "$(dirname "$0")/common.sh"
source "$(dirname "$0")/brokers.sh"

ids=$(leaving_brokers) || fail "The cluster must be available to shrink. No pod was removed."
read -ra leaving <<< "$ids"
if [ "${#leaving[@]}" -gt 0 ]; then
  reassign drain "${leaving[@]}" || fail "Brokers $ids were not drained. No pod was removed."
fi
