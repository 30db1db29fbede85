#!/usr/bin/env bash
# Runs the tests and prints the time of each phase. See docs/development/testing.md.
#   bin/test.sh                  crate tests and the core black-box cases against a real Kafka
#   bin/test.sh FILTER           black-box cases whose name contains FILTER; if there are none, crate tests
#   bin/test.sh crates [FILTER]  crate tests only
#   bin/test.sh unit [FILTER]    unit tests and simulations, without Java, Kafka or librdkafka
#   bin/test.sh remaining        the other black-box cases, and the simulations of generated seeds
#   bin/test.sh lint             rustfmt, clippy, shellcheck, eslint, tsc, cargo-deny, mdbook and tidy
#   bin/test.sh full             all of the above, then those of the next line
#   bin/test.sh portable | memcheck | gates | storm [--long] | rolling-upgrade
#   bin/test.sh soak [FILTER]    the rows of tests/soak.txt that have no result for this build yet
# shellcheck disable=SC2317  # The functions are called through `phase`.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1

core='^(broker|crash|failover|fidelity|readd|cluster::(failover|mirror)|combined::(failover|requests))::'
# The simulations of generated seeds. Scripts and seeds that once failed are in the default run.
generated=(generated_incidents_keep_every_claim generated_archives_keep_every_claim
  generated_returns_harm_no_application generated_mistakes_harm_no_application
  simulated_sequences_agree_with_the_model no_lost_or_late_marker_moves_a_record)
# At the lowest priority, the simulator would share its time with the idle loops.
simulator_nice=12
# The release that a cluster can be upgraded from node by node.
previous_release=89414a92

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# Always the whole workspace: another selection changes the features of dependencies and rebuilds them.
crates=(--workspace --exclude tarn-tests)
clippy=(cargo clippy -q --workspace --all-targets -- -D warnings)
work=$(mktemp -d)
trap 'jobs -p | xargs -r kill 2>/dev/null; rm -rf "$work"' EXIT
export TARN_NOT_RUN=$work/not-run
export TARN_TEST_TIMES=$work/case-times
export TARN_KAFKA_LIBS=${TARN_KAFKA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tarn/kafka}/4.3.1/libs
export AWS_EC2_METADATA_DISABLED=true
given_bin=${TARN_BIN:-}
failed=()
times=()
idle_loop_stats=()
declare -A background_jobs

# Of the whole machine, because the time of child processes omits the JVMs that outlive the cases.
cpu_seconds() {
  [ -r /proc/stat ] || { echo 0; return; }
  cat /proc/stat "${idle_loop_stats[@]}" 2>/dev/null | awk -v hz="$(getconf CLK_TCK)" '
    $1 == "cpu" { ticks = $2 + $3 + $4 + $7 + $8 }
    $2 ~ /^\(/ { ticks -= $14 + $15 }
    END { print int(ticks / hz) }'
}
cpu_at_start=$(cpu_seconds)

# See .ci/idle-loop.sh. Only CI has the machine to itself.
keep_cpus_awake() {
  local cpu
  [ "${CI:-}" = true ] || return 0
  for cpu in $(.ci/idle-loop.sh --list-cpus); do
    .ci/idle-loop.sh "$cpu" &
    idle_loop_stats+=("/proc/$!/stat")
  done
}

time_row() { printf '%5d s %6d CPU s  %s\n' "$@"; }

phase() { # title, command…
  local title=$1 began=$SECONDS cpu_before code=0; shift
  cpu_before=$(cpu_seconds)
  echo "== $title"
  "$@" || { code=1; failed+=("$title"); }
  times+=("$(time_row $((SECONDS - began)) $(($(cpu_seconds) - cpu_before)) "$title")")
  return $code
}

finish() {
  if [ -s "$TARN_TEST_TIMES" ]; then
    sort -rn "$TARN_TEST_TIMES" > "$target/case-times.txt"
    echo "== the cases with the most CPU time (all are in $target/case-times.txt)"
    head -20 "$target/case-times.txt"
  fi
  if [ -s "$TARN_NOT_RUN" ]; then
    echo "== could not run"
    sort -u "$TARN_NOT_RUN"
    # CI excuses only a case that needs a device which the machine lacks.
    if [ "${CI:-}" = true ] && grep -qv ': device: ' "$TARN_NOT_RUN"; then failed+=("cases that could not run"); fi
  fi
  if [ -s "$work/panics" ]; then echo "== panics"; cat "$work/panics"; fi
  printf '%s\n' "== times" "${times[@]}"
  time_row $SECONDS $(($(cpu_seconds) - cpu_at_start)) total
  [ ${#failed[@]} = 0 ] || { printf 'FAILED: %s\n' "${failed[@]}"; exit 1; }
  echo "all tests passed"
  exit 0
}

required() { phase "$@" || finish; }

start() { # function without arguments
  "$1" > "$work/$1" 2>&1 &
  background_jobs[$1]=$!
}

await() { # function that has been started; prints its output
  local code=0
  wait "${background_jobs[$1]}" || code=1
  cat "$work/$1"
  return "$code"
}

prepare() {
  required "install dependencies" tests/install.sh cc make openssl curl jdk old-java maven
  required "fetch Kafka" bin/fetch-kafka.sh
}

# Cases report a missing client language, Prometheus, KDC or S3 store themselves, as "could not run".
install_clients() { tests/install.sh python node go prometheus dpkg-dev helm chromium kdc seaweedfs haproxy socat burrow || true; }

# Building the cases too gives the dependencies the features that all tests use. The cases run a
# copy of the binary, so that another build does not replace it under them.
build() {
  required "build tarn and the black-box cases" cargo build -q --workspace --bin tarn --test blackbox
  blackbox_bin=$(cargo build -q --workspace --bin tarn --test blackbox --message-format json |
    sed -n 's/.*"executable":"\([^"]*\/blackbox-[^"]*\)".*/\1/p')
  [ -z "$given_bin" ] || return 0
  export TARN_BIN=$target/checked/tarn
  install -CD "$target/debug/tarn" "$TARN_BIN" || exit 1
}

# Downloads wait for the network, so the build runs beside them.
prepare_and_build() {
  required "install dependencies" tests/install.sh cc make
  start download
  build
  required "wait for the downloads" await download
}

download() {
  tests/install.sh openssl curl jdk old-java maven && bin/fetch-kafka.sh || return 1
  [ "${CI:-}" != true ] || install_clients
}

build_optimized() { required "optimized build" cargo build --profile optimized -q -p tarn-cli -p tarn-gates; }

# The logs of a failed case are long, so `finish` repeats the start of each panic message.
note_panics() { grep -A8 "^thread '.*panicked at" "$work/output" | head -90 | cut -c-400 >> "$work/panics"; }

run_tests() { # command…; fails if no test ran
  # The writeback of a build would stall the syncs of the tests for seconds.
  sync
  "$@" | tee "$work/output" || { note_panics; return 1; }
  grep -qE '^test result: .* [1-9][0-9]* passed' "$work/output" || { echo "No test matches the filter." >&2; return 1; }
}

cargo_test() { run_tests cargo test --no-fail-fast "$@"; }

# Not through cargo, which would wait for a build that runs at the same time.
blackbox() (cd tests && exec "$blackbox_bin" "$@")
list_cases() { blackbox --list "$@" | sed -n 's/: test$//p'; }

# Every case gets a thread and waits for tests/src/schedule.rs, which the harness takes for running.
scheduled() {
  blackbox --test-threads="${TARN_TEST_THREADS:-10000}" "$@" |
    grep -a --line-buffered -v ' has been running for over 60 seconds$'
}

cases() { run_tests scheduled "$@"; }

selected_cases() { # arguments of grep
  local names
  mapfile -t names < <(list_cases | grep -E "$@")
  [ ${#names[@]} -gt 0 ] && cases --exact "${names[@]}"
}

# In CI, lint follows and reports what this has found.
lint_in_idle_time() {
  [ "${CI:-}" = true ] || return 0
  nice -n 19 "${clippy[@]}" 2>/dev/null &
}

# The simulator has no real timers, so it runs on the CPU time that the other tests leave.
start_simulator() { # nice value, filter…
  nice -n "$1" cargo test -q --no-fail-fast "${crates[@]}" --test simulation -- "${@:2}" > "$work/simulation" &
  background_jobs[simulation]=$!
}

await_simulator() {
  local code=0
  await simulation > /dev/null || code=1
  run_tests cat "$work/simulation" && return "$code"
}

default_tests() {
  build_crate_tests
  start_simulator "$simulator_nice" "${generated[@]/#/--skip=}"
  phase "core cases" selected_cases "$core"
  phase "crate tests" run_tests other_crate_tests
  phase "rest of the simulations" await_simulator
}

remaining_tests() {
  required "build the simulations" cargo test -q "${crates[@]}" --test simulation --no-run
  start_simulator 19 "${generated[@]}"
  lint_in_idle_time
  phase "remaining cases" selected_cases -v "$core"
  phase "rest of the generated seeds" await_simulator
}

# All but the simulations. Cargo runs one executable at a time, and most tests wait for timers.
other_crate_tests() { # filter…
  local test=(cargo test -q --no-fail-fast "${crates[@]}") others
  mapfile -t others < <("${test[@]}" --tests --no-run --message-format json |
    sed -n 's/.*"kind":\["test"\][^}]*"name":"\([^"]*\)".*/--test=\1/p' | grep -vx -e --test=simulation)
  [ ${#others[@]} -gt 0 ] || { echo "Cargo lists no integration tests." >&2; return 1; }
  "${test[@]}" --lib --bins "${others[@]}" -- --test-threads=$(($(nproc) * 2)) "$@"
}

beside_the_simulator() { # filter…
  local code=0
  start_simulator "$simulator_nice" "$@"
  other_crate_tests "$@" || code=1
  await simulation || code=1
  return "$code"
}

build_crate_tests() { required "build the crate tests" cargo test -q "${crates[@]}" --tests --no-run; }

crate_tests() { # filter…
  build_crate_tests
  phase "crate tests" run_tests beside_the_simulator "$@"
}

lint() {
  required "install shellcheck" tests/install.sh cc make shellcheck
  { cargo fmt --version && cargo clippy --version; } >/dev/null ||
    required "install rustfmt and clippy" rustup component add rustfmt clippy
  phase "install the other tools" tests/install.sh node cargo-deny mdbook
  # Most checks use only one CPU.
  start lint_console
  start lint_dependencies
  start build_manual
  phase rustfmt cargo fmt --check
  phase clippy "${clippy[@]}"
  phase shellcheck shellcheck .cargo/rustc.sh .ci/run bin/test.sh tests/install.sh \
    .ci/idle-loop.sh tests/limit-files.sh tests/old-java.sh bench/recovery.sh
  phase "shellcheck of the packaging" shellcheck bin/package.sh config/debian/p* \
    config/helm/tarn/files/*.sh config/tutorial/*.sh tests/cases/install/root.sh
  phase tidy tidy
  phase "console scripts" await lint_console
  phase dependencies await lint_dependencies
  phase manual await build_manual
}

build_manual() { shellcheck bin/book.sh && bin/book.sh; }

lint_dependencies() { cargo-deny --locked check licenses bans sources; }

lint_console() {
  local tools=tests/console/node_modules/.bin
  tests/console/install.sh --no-browser && shellcheck tests/console/install.sh &&
    "$tools/eslint" -c tests/console/eslint.config.js crates/console/web tests/console && "$tools/tsc" -p tests/console
}

tidy() { cargo build -q --workspace --bin xtask --test blackbox && "$target/debug/xtask" tidy; }

# Nothing is linked, so the C code of the dependencies is not compiled.
check_for_macos() {
  local system=aarch64-apple-darwin
  rustup -q target add "$system" &&
    CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true cargo check -q -p tarn-cli --target "$system"
}

memcheck() { # the tests of the log under valgrind
  local tests options output background code=0
  # The two processes take about the same time; what is not named here runs in the second one.
  local first=(tests::cleaning tests::model tests::rot)
  cargo test -q "${crates[@]}" --lib --no-run || return 1
  tests=$(cargo test "${crates[@]}" --lib --no-run 2>&1 | sed -n 's/.*(\(.*tarn_log-.*\))$/\1/p')
  tests=$(realpath "$tests") || return 1
  # Without fair turns a thread that loops keeps the others of its test waiting for minutes.
  options=(-q --tool=memcheck --fair-sched=try --error-exitcode=1
    --leak-check=full --show-leak-kinds=definite --errors-for-leak-kinds=definite)
  local -x TARN_MEMCHECK=1
  output=$work/memcheck
  (cd crates/log && exec valgrind "${options[@]}" "$tests" -q --test-threads=1 "${first[@]}") \
    > "$output" 2>&1 &
  background=$!
  (cd crates/log && exec valgrind "${options[@]}" "$tests" -q --test-threads=1 \
    "${first[@]/#/--skip=}") || code=1
  wait "$background" || code=1
  cat "$output"
  return "$code"
}

# The storm's ceilings and the gates' counts hold only for the profile `optimized`.
storm() { TARN_BIN=${given_bin:-$target/optimized/tarn} cargo_test -q --workspace --test storm -- --nocapture --test-threads=1; }

build_former() { # commit, directory
  mkdir -p "$2" && git archive "$1" | tar -xC "$2" &&
    (cd "$2" && CARGO_PROFILE_DEV_DEBUG=0 cargo build -q -p tarn-cli --target-dir target)
}

rolling_upgrade() {
  local tree=$target/released/$previous_release
  [ -n "${TARN_TEST_FORMER_BIN:-}" ] ||
    required "build $previous_release" build_former "$previous_release" "$tree"
  TARN_TEST_FORMER_BIN=${TARN_TEST_FORMER_BIN:-$tree/target/debug/tarn} phase "rolling upgrade" \
    cases --ignored upgrade::rolling upgrade::mixed_bucket transactions::defaults
}

long_form() ( # test target, name filter, setting…
  [ $# -le 2 ] || export "${@:3}"
  local test=(--workspace --test "$1")
  case $1 in
    lib) test=(--workspace --lib) ;;
    storm) build_optimized; storm; return ;;
    simulation)
      # The seeds need hours of CPU time, so a build of their own is worth its time.
      export CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS=true
      export CARGO_PROFILE_RELEASE_OVERFLOW_CHECKS=true
      test=(--release --target-dir "$target/simulator" -p tarn-cli -p tarn-raft --test simulation) ;;
  esac
  cargo_test "${test[@]}" -- --include-ignored --nocapture --test-threads=1 "$2"
)

# The commit, and a checksum of the uncommitted changes and of a given binary.
build_name() {
  local commit checksum
  commit=$(git rev-parse --short HEAD) || return 1
  checksum=$({ git diff HEAD; [ -z "$given_bin" ] || cat "$given_bin"; } | sha256sum) || return 1
  echo "$commit-${checksum:0:8}"
}

# Prints the line of a row that has a result. Its fields are the result, the seconds and the row.
find_result() { # file of results, row
  awk -F '\t' -v row="$2" '$3 == row { print; found = 1 } END { exit !found }' "$1"
}

soak_row() { # file of results, row
  local fields result=passed began=$SECONDS
  read -ra fields <<< "$2"
  TARN_NOT_RUN=$work/row-not-run phase "$2" long_form "${fields[@]}" || result=FAILED
  if [ -s "$work/row-not-run" ]; then
    [ "$result" = FAILED ] || result="not run"
    cat "$work/row-not-run" >> "$TARN_NOT_RUN"
    rm "$work/row-not-run"
  fi
  printf '%s\t%d\t%s\n' "$result" $((SECONDS - began)) "$2" >> "$1"
  [ "$result" = passed ] || cp "$work/output" "${1%/*}/${2//[^[:alnum:]_]/-}.log"
}

# A row runs once for each build, so a second run cannot hide a failure.
soak() { # filter
  local rows row build results earlier
  build=$(build_name) || { failed+=("the soak tests need a Git checkout"); return; }
  results=$target/soak/$build/results.txt
  mkdir -p "${results%/*}"
  touch "$results"
  mapfile -t rows < <(grep -v '^#' tests/soak.txt | tr -s ' ' | grep -F -- "$1")
  [ ${#rows[@]} -gt 0 ] || failed+=("no row of tests/soak.txt matches the filter")
  for row in "${rows[@]}"; do
    if earlier=$(find_result "$results" "$row"); then
      [[ $earlier != FAILED* ]] || failed+=("$row (in an earlier run)")
    else
      soak_row "$results" "$row"
    fi
  done
  echo "== results of this build, in $results"
  cat "$results"
}

command -v cargo >/dev/null || { echo "The tests need Rust. Install it with rustup." >&2; exit 1; }
keep_cpus_awake
case $#:${1:-} in
  0: | 1:) prepare_and_build; default_tests ;;
  1:remaining) prepare; install_clients; build; remaining_tests ;;
  [12]:unit)
    # The benchmarks link librdkafka. The test that needs Kafka's jars reports that it did not run.
    crates+=(--exclude tarn-bench)
    unset TARN_KAFKA_LIBS CI
    crate_tests "${@:2}" ;;
  [12]:crates) prepare; crate_tests "${@:2}" ;;
  1:lint) lint ;;
  1:portable)
    prepare; build
    phase "type check for macOS" check_for_macos
    export TARN_PORTABLE_IO=true
    phase "core cases" selected_cases "$core"
    # These tests are about preallocation, which has no fallback.
    crate_tests --skip tests::reserving:: ;;
  1:memcheck)
    required "install valgrind" tests/install.sh cc make valgrind
    phase memcheck memcheck ;;
  1:gates | 1:regression-gates)
    required "install valgrind" tests/install.sh cc valgrind; build_optimized
    phase gates "$target/optimized/tarn-gates"
    TARN_BIN=$target/optimized/tarn phase "mirrored append" \
      cargo run -q -p tarn-bench -- append-cost --against none --force --check ;;
  [12]:storm)
    [ "${2:-}" != --long ] || export STORM_REQUESTS=${STORM_REQUESTS:-5000000}
    prepare; build_optimized
    phase storm storm ;;
  1:rolling-upgrade) prepare; build; rolling_upgrade ;;
  1:full)
    for part in "" lint remaining portable memcheck gates storm rolling-upgrade; do
      phase "bin/test.sh $part" bin/test.sh "$part"
    done ;;
  [12]:soak)
    prepare; install_clients
    tests/install.sh kube-apiserver || true
    build; soak "${2:-}" ;;
  1:[!-]*)
    prepare; build
    if [ -n "$(list_cases "$1")" ]; then
      install_clients
      phase "black-box cases" cases ${TARN_TEST_IGNORED:+--include-ignored} "$1"
    else
      crate_tests "$1"
    fi ;;
  *) sed -n 's/^#   //p' bin/test.sh >&2; exit 2 ;;
esac
finish
