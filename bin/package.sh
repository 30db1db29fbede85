#!/usr/bin/env bash
# Builds the tarball and the Debian package for this machine's architecture.
#   bin/package.sh [--no-deb] [DIRECTORY]    writes them to DIRECTORY (default: target/dist)
# TARN_BIN names a binary to package instead of a new build with the profile `optimized`.
set -euo pipefail
umask 022

fail() { echo "${0##*/}: $*" >&2; exit 1; }
usage() { sed -n '2,4s/^# //p' "${BASH_SOURCE[0]}" >&2; exit 2; }

with_deb=true
if [ "${1:-}" = --no-deb ]; then with_deb=false; shift; fi
[[ $# -le 1 && ${1:-} != -* ]] || usage
out=${1:+$(realpath -m "$1")}
program=${TARN_BIN:+$(realpath -m "$TARN_BIN")}
cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
out=${out:-$target/dist}
scripts=(kafka-mirrors.sh kafka-cluster-mirrors.sh)

check_tools() {
  local tool
  for tool in cargo strip tar gzip sha256sum; do
    command -v $tool >/dev/null || fail "$tool is not installed"
  done
  if $with_deb && ! command -v dpkg-shlibdeps >/dev/null; then
    fail "the Debian package needs dpkg-dev; install it, or pass --no-deb"
  fi
}

build() {
  if [ -e .git ] && ! git diff --quiet HEAD; then
    TARN_COMMIT=$(git rev-parse --short=10 HEAD)-dirty
    export TARN_COMMIT
  fi
  cargo build --locked --profile optimized -p tarn-cli
  program=$target/optimized/tarn
}

# Copies the license files of the crates that are linked into the binary, and lists the crates.
collect_licenses() { # directory
  local name version license sources
  mkdir -p "$1"
  cargo tree --locked --quiet -p tarn-cli --edges normal,no-proc-macro --prefix none \
    --format '{p} {l}' | sed '/^tarn-/d; s/ (\*)$//' | LC_ALL=C sort -u > "$1/INDEX"
  while read -r name version license; do
    name=$name-${version#v}
    sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name")
    [ -d "${sources[0]}" ] || fail "cannot find the sources of $name ($license); run cargo fetch"
    mkdir "$1/$name"
    (cd "${sources[0]}" && find . -maxdepth 3 -type f -not -name '*.rs' \
      \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'copyright*' -o -iname 'notice*' \) \
      -exec cp --parents --no-preserve=mode -t "$1/$name" {} +)
  done < "$1/INDEX"
  find "$1" -type d -empty -delete
}

stage() { # directory
  local name
  mkdir -p "$1"/{bin,completions/{bash,zsh,fish}}
  strip -o "$1/bin/tarn" "$program"
  # The binary acts as the tool by whose name it is called.
  for name in "${scripts[@]}"; do ln -s tarn "$1/bin/$name"; done
  for name in tarn "${scripts[@]}"; do
    "$program" completion bash "$name" > "$1/completions/bash/$name"
    "$program" completion zsh "$name" > "$1/completions/zsh/_$name"
    "$program" completion fish "$name" > "$1/completions/fish/$name.fish"
  done
  cp -r config docs README.md CHANGELOG.md LICENSE "$1"
  rm -r "$1/config/debian" "$1/docs/development"
  collect_licenses "$1/licenses"
  chmod -R u=rwX,go=rX "$1"
}

build_tarball() { # staged directory, file
  tar -C "${1%/*}" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    -cf - "${1##*/}" | gzip -n > "$2"
}

build_deb() { # staged directory, file
  local root=$work/debian/tarn libraries multiarch
  local share=$root/usr/share
  mkdir -p "$root"/{DEBIAN,etc/tarn} "$share"/{bash-completion,zsh,fish,doc/tarn,tarn}
  cp -al "$1/bin" "$root/usr"
  cp -r "$1/completions/bash" "$share/bash-completion/completions"
  cp -r "$1/completions/zsh" "$share/zsh/vendor-completions"
  cp -r "$1/completions/fish" "$share/fish/vendor_completions.d"
  cp -r "$1"/{README.md,CHANGELOG.md,docs} "$share/doc/tarn"
  cp "$1/LICENSE" "$share/doc/tarn/copyright"
  # Slim container images drop everything under doc but the copyright file.
  cp -r "$1"/{config,licenses} "$share/tarn"
  ln -s ../../tarn/config "$share/doc/tarn/config"
  install -m 644 config/debian/server.properties "$root/etc/tarn"
  install -D -m 644 -t "$root/lib/systemd/system" config/debian/tarn.service
  install config/debian/{postinst,prerm,postrm} "$root/DEBIAN"
  echo /etc/tarn/server.properties > "$root/DEBIAN/conffiles"
  (cd "$root" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum > DEBIAN/md5sums)
  multiarch=$(dpkg-architecture -qDEB_BUILD_MULTIARCH)
  : > "$work/debian/control" # dpkg-shlibdeps requires it
  # The system's libraries go first, because no package owns those of a separately installed GCC.
  libraries=$(cd "$work" && dpkg-shlibdeps -O -l"/lib/$multiarch" "$root/usr/bin/tarn")
  sed -e "s/@VERSION@/$deb_version/; s/@ARCHITECTURE@/$architecture/" \
    -e "s/@SIZE@/$(du -sk --apparent-size "$root" | cut -f1)/; s/@LIBRARIES@/${libraries#*=}/" \
    config/debian/control > "$root/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$2" >/dev/null
}

check_tools
[ -n "$program" ] || build
described=$("$program" --version) || fail "cannot run $program"
[[ $described =~ ^tarn\ ([0-9][0-9A-Za-z.+-]*)\  ]] || fail "$program is not a tarn binary"
version=${BASH_REMATCH[1]}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

files=("tarn-$version-linux-$(uname -m).tar.gz")
stage "$work/tarn-$version"
build_tarball "$work/tarn-$version" "$work/${files[0]}"
if $with_deb; then
  # In Debian, a prerelease sorts before its release only with a tilde.
  deb_version=${version/-/\~}
  architecture=$(dpkg --print-architecture)
  files+=("tarn_${deb_version}_$architecture.deb")
  build_deb "$work/tarn-$version" "$work/${files[1]}"
fi
mkdir -p "$out"
(cd "$work" && sha256sum "${files[@]}" > SHA256SUMS && mv "${files[@]}" SHA256SUMS "$out")
echo "Packaged $described; the binary has $(stat -c %s "$work/tarn-$version/bin/tarn") bytes." >&2
printf '%s\n' "${files[@]/#/"$out"/}"
