#!/usr/bin/env bash
# `bin/bench.sh recovery [FILTER]`: runs black-box cases at full size, one at a time and on the release
# build, and compares the worst timing that each reports with its goal. Exits with 1 if a goal is missed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# case, timing, direction, goal
goals=$(grep -F -- "${1:-}" <<'GOALS'
leave_other_mirrors_alone    isolation-p99-lag-ratio      max 1.5
rates_of_broker              throttle-share-of-rate       min 0.93
recovery::source_quotas      quota-live-lag-s             max 2
recovery::source_quotas      quota-backlog-share          min 0.5
each_fault_on_either_side    verify-cached-gb-per-s       min 1
recovery::groups             group-sync-delay-ratio       max 1
recovery::groups             group-sync-round-s           max 2
recovery::groups             group-sync-idle-cpu-percent  max 2
recovery::groups             failover-silent-source-s     max 2
recovery::groups             failover-dead-source-s       max 1
a_scrape_does_not            scrape-s                     max 0.05
console::scale               console-load-s               max 1
console::scale               console-topics-s             max 1
console::scale               console-node-cpu-percent     max 2
console::scale               console-page-cpu-percent     max 2
an_empty_directory_named     port-open-s                  max 0.1
bad_handshakes_are_rejected  rejected-handshake-cpu-s     max 0.001
floods_of_records            tls-flood-bystander-p99-s    max 0.1
shared_broker_names          switchover-pause-s           max 15
a_clean_restart_goes_on      clean-shutdown-s             max 5
failover_works_with_the      remove-dead-source-s         max 1
with_the_source_dead_the     stopped-dead-source-s        max 2
a_source_broker_that_dies    source-broker-replaced-s     max 25
wakes_the_fetches_that_wait  source-to-reader-median-s    max 0.15
leave_other_partitions_alone network-bystander-pause-s    max 2
GOALS
) || { echo "No timing matches the filter." >&2; exit 2; }

[ -n "${TARN_BIN:-}" ] || cargo build --profile optimized -q -p tarn-cli
export TARN_BIN=${TARN_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/optimized/tarn}
export TARN_TEST_ISOLATION=10000 TARN_TEST_THROTTLE_SECONDS=60 TARN_TEST_VERIFY_GB=4
export TARN_TEST_GROUPS=1000 TARN_TEST_SCRAPE_PARTITIONS=10000 TARN_TEST_MOVES=1-20
export TARN_TEST_IGNORED=true TARN_TEST_THREADS=1 RUST_TEST_NOCAPTURE=1
output=$(mktemp)
trap 'rm -f "$output"' EXIT
for name in $(cut -d' ' -f1 <<< "$goals" | uniq); do bin/test.sh "$name" | tee -a "$output" >&2; done

code=0
while read -r _ timing direction goal; do
  awk -v timing="$timing" -v direction="$direction" -v goal="$goal" '
    BEGIN { sign = direction == "max" ? 1 : -1 }
    $1 == "timing" && $2 == timing && (!count++ || sign * $3 > sign * worst) { worst = $3 }
    END {
      met = count && sign * worst <= sign * goal
      printf "%-28s %12s  %s %-6s %s\n", timing, count ? worst : "not reported", direction, goal, met ? "met" : "MISSED"
      exit !met
    }' "$output" || code=1
done <<< "$goals"
exit $code
