# Sourced by scripts that show Tarn at work: sets `program` to the release build if there is one and no source is newer, else to a build with the
# profile `quickstart`, which is done in minutes and is not for measuring. $TARN_BIN wins over both. Expects the folder of the repository.
target=${CARGO_TARGET_DIR:-target}
program=${TARN_BIN:-$target/release/tarn}
sources_since() { # one source of the program that is newer than it
  find Cargo.toml Cargo.lock crates \( -path crates/xtask -o -path '*/tests' \) -prune -o \
    -newer "$1" -type f -print -quit
}
if [ -z "${TARN_BIN:-}" ] && { [ ! -x "$program" ] || [ -n "$(sources_since "$program")" ]; }; then
  command -v cargo >/dev/null || {
    echo "${0##*/} needs Rust: install it with rustup and run this again" >&2; exit 1
  }
  # Without a C compiler nothing links; the message of the linker does not say what to install.
  command -v cc >/dev/null || {
    echo "${0##*/} needs a C compiler (package gcc or clang)" >&2; exit 1
  }
  # rustc allocates with jemalloc. Huge pages save about a tenth of its CPU time on kernels that
  # provide them only on request.
  MALLOC_CONF=${MALLOC_CONF-thp:always} cargo build --profile quickstart -p tarn-cli || exit 1
  program=$target/quickstart/tarn
fi
