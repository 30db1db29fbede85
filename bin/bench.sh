#!/usr/bin/env bash
# Benchmarks Tarn against Apache Kafka and MirrorMaker 2, and regenerates docs/performance.md.
#   bin/bench.sh SCENARIO...|all [OPTIONS]   run scenarios; --help lists the options
#   bin/bench.sh list                        list the scenarios
#   bin/bench.sh report                      only regenerate the page
#   bin/bench.sh settings [SCENARIO...]      compare default and tuned configs of MirrorMaker 2
#   bin/bench.sh recovery [FILTER]           check timings of the recovery commands and TLS limits
# Run it on an otherwise idle machine. Requirements and method: docs/development/benchmarking.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

command -v cargo >/dev/null || { echo "bench.sh: Rust is missing: install it with rustup" >&2; exit 1; }
[ $# -gt 0 ] || set -- --help
[ "$1" != recovery ] || exec bench/recovery.sh "${@:2}"
target=${CARGO_TARGET_DIR:-$PWD/target}



# The harness's dependencies switch on features in crates that tarn uses too. Built together with it,
# tarn would be another program than users run; so each is built by a command of its own, tarn by the
# same as in bin/package.sh.
[ -n "${TARN_BENCH_BIN:-}" ] || cargo build --profile optimized -q -p tarn-bench
harness=${TARN_BENCH_BIN:-$target/optimized/tarn-bench}
case " $* " in
  *" list "* | *" report "* | *" --help "* | *" -h "*) ;;
  *)
    [ -n "${TARN_BIN:-}" ] || cargo build --profile optimized -q -p tarn-cli
    # The harness says in a sentence what is missing when a scenario that is asked for needs it.
    if command -v java >/dev/null; then bin/fetch-kafka.sh 4.3.1 2.1.1 mirrormaker-4.3.1 >&2 || true; fi
    case " $* " in
      *" append-cost "* | *" published "* | *" all "*) tests/install.sh valgrind >&2 || true ;;
    esac
    case " $* " in
      *" traffic "* | *" published "* | *" all "*) tests/install.sh old-java >&2 || true ;;
    esac
    case " $* " in
      *" archive "* | *" published "* | *" all "*) tests/install.sh seaweedfs >&2 || true ;;
    esac
    case " $* " in
      *" standby-wan "* | *" untuned "* | *" traffic "* | *" published "* | *" all "*)
        # The WAN link is made with `ip`.
        if ! command -v ip >/dev/null && [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
          apt-get install -y -q iproute2 >&2 || true
        fi ;;
    esac ;;
esac
export TARN_BIN=${TARN_BIN:-$target/optimized/tarn}

# A fault in a mapped file reads ahead as much as the block device is set to. Where that is megabytes, each of Kafka's thousands of mapped, empty
# indexes fills the memory with zeros, and scenarios with many partitions measure that. So the run has what Linux sets by itself, and the old value
# comes back at the end; the report shows the value of each run.
readahead=/sys/class/bdi/$(stat -c '%Hd:%Ld' "${TMPDIR:-/tmp}" 2>/dev/null)/read_ahead_kb
readahead_before=$(cat "$readahead" 2>/dev/null || true)
if [ "${readahead_before:-0}" -gt 128 ] && echo 128 2>/dev/null > "$readahead"; then
  trap 'echo "$readahead_before" > "$readahead"' EXIT
  trap 'exit 130' INT TERM
elif [ "${readahead_before:-0}" -gt 128 ]; then
  echo "bench: the disk reads $readahead_before KiB ahead, and this could not be set to 128: scenarios with thousands of partitions will be distorted" >&2
fi

# Loopback has no congestion; where BBR is the default it paces loopback with timers all the same, 0.2 processor seconds for each GB sent, on both
# sides alike. So everything runs in a network namespace of its own with reno. The WAN link makes namespaces of its own in it. The second address
# is for librdkafka, which looks up no address at all where a machine has none but 127.0.0.1.
if [ "$(id -u)" = 0 ] && command -v ip >/dev/null && unshare --net true 2>/dev/null; then
  unshare --net -- bash -c 'ip link set lo up && ip addr add 192.0.2.1/32 dev lo && echo reno > /proc/sys/net/ipv4/tcp_congestion_control && exec "$@"' bench "$harness" "$@"
else
  echo "bench: no network namespace of its own (needs root, ip and unshare): loopback keeps the congestion control of this machine" >&2
  "$harness" "$@"
fi
