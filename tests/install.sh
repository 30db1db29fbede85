#!/usr/bin/env bash
# Installs the named test dependencies that are missing, if run as root with a known package manager.
# Exits with 1 and names those that are still missing.
#   tests/install.sh cc make openssl curl jdk maven python node go prometheus valgrind shellcheck
#     dpkg-dev helm chromium kdc kube-apiserver seaweedfs haproxy socat mdbook cargo-deny rsync burrow
#     old-java
set -uo pipefail
wanted=("$@")

java_major() { java -version 2>&1 | sed -n 's/.* version "\([0-9]*\)\(\.\([0-9]*\)\)\{0,1\}.*/\1/p' | head -1; }
jdk_is_there() { command -v javac >/dev/null && [ "$(java_major)" -ge 25 ] 2>/dev/null; }

is_installed() {
  case $1 in
    jdk) jdk_is_there ;;
    old-java) "$(dirname "${BASH_SOURCE[0]}")/old-java.sh" ;;
    maven) command -v mvn ;;
    python) python3 -c 'import venv, ensurepip' ;;
    node) command -v npm ;;
    kdc) PATH=$PATH:/usr/sbin command -v krb5kdc && PATH=$PATH:/usr/sbin command -v kadmin.local ;;
    haproxy) PATH=$PATH:/usr/sbin haproxy -v ;;
    burrow) command -v Burrow ;;
    seaweedfs) command -v weed ;;
    dpkg-dev) command -v dpkg-shlibdeps ;;
    prometheus) command -v prometheus && command -v promtool ;;
    kube-apiserver) command -v kube-apiserver && command -v kubectl && command -v etcd ;;
    *) command -v "$1" ;;
  esac >/dev/null 2>&1
}

missing() {
  local thing
  for thing in "${wanted[@]}"; do is_installed "$thing" || echo "$thing"; done
}

packages() { # package manager, thing: names of its packages
  case $1:$2 in
    apt-get:jdk) echo openjdk-25-jdk-headless ;;
    dnf:jdk|zypper:jdk) echo java-25-openjdk-devel ;;
    apk:jdk) echo openjdk25-jdk ;;
    pacman:jdk) echo jdk25-openjdk ;;
    apt-get:old-java) apt-cache show openjdk-21-jre-headless >/dev/null 2>&1 && echo openjdk-21-jre-headless || echo openjdk-17-jre-headless ;;
    dnf:old-java|zypper:old-java) echo java-21-openjdk-headless ;;
    apk:old-java) echo openjdk21-jre-headless ;;
    pacman:old-java) echo jre21-openjdk-headless ;;
    apt-get:cc) echo gcc g++ libc6-dev ;;
    apk:cc) echo gcc g++ musl-dev ;;
    *:cc) echo gcc gcc-c++ ;;
    apt-get:python) echo python3 python3-venv ;;
    *:python) echo python3 ;;
    *:node) echo nodejs npm ;;
    apt-get:go) echo golang-go ;;
    dnf:go) echo golang ;;
    apt-get:kdc) echo krb5-kdc krb5-admin-server ;;
    dnf:kdc) echo krb5-server krb5-workstation ;;
    *:burrow) ;; # see unpack_burrow
    apt-get:prometheus) ;; # see unpack_prometheus
    apt-get:haproxy) apt-cache depends haproxy | awk '$1 == "Depends:" && $2 ~ /^lib/ { print $2 }' | xargs ;; # see unpack_haproxy
    apt-get:helm|apt-get:kube-apiserver|*:cargo-deny|*:seaweedfs|*:mdbook) ;; # see install_from_conda
    dnf:prometheus) echo golang-github-prometheus ;;
    zypper:prometheus) echo golang-github-prometheus-prometheus ;;
    *) echo "$2" ;;
  esac
}

unpack_prometheus() ( # the two programs alone: installing Debian's package would start a service
  dir=$(mktemp -d) && cd "$dir" || exit 1
  trap 'rm -rf "$dir"' EXIT
  chown _apt . 2>/dev/null
  # From Debian 13 on promtool is a package of its own.
  for name in prometheus promtool; do
    [ -e usr/bin/$name ] || { apt-get download -qq $name && dpkg-deb -x ${name}_*.deb .; } || exit 1
  done
  install usr/bin/prometheus usr/bin/promtool /usr/local/bin
)

unpack_haproxy() ( # the program alone, for the same reason
  dir=$(mktemp -d) && cd "$dir" || exit 1
  trap 'rm -rf "$dir"' EXIT
  chown _apt . 2>/dev/null
  apt-get download -qq haproxy && dpkg-deb -x haproxy_*.deb . && install usr/sbin/haproxy /usr/local/bin
)

unpack_burrow() ( # the program alone, for the same reason
  dir=$(mktemp -d) && cd "$dir" || exit 1
  trap 'rm -rf "$dir"' EXIT
  chown _apt . 2>/dev/null
  apt-get download -qq burrow && dpkg-deb -x burrow_*.deb . && install usr/bin/Burrow /usr/local/bin
)

install_from_conda() ( # package, program; for what Debian lacks or would start as a service
  dir=$(mktemp -d) || exit 1
  trap 'rm -rf "$dir"' EXIT
  micromamba create -q -y -p "$dir/env" --override-channels -c conda-forge "$1" &&
    install "$dir/env/bin/$2" /usr/local/bin
)

install_missing() {
  local manager thing names list=()
  for manager in apt-get dnf zypper apk pacman; do command -v $manager >/dev/null && break; manager=; done
  if [ -z "$manager" ] || [ "$(id -u)" != 0 ]; then return 1; fi
  [ "$manager" != apt-get ] || apt-get update -qq
  if [[ $manager = apt-get && $(missing) == *prometheus* ]]; then unpack_prometheus; fi
  if [[ $manager = apt-get && $(missing) == *haproxy* ]]; then unpack_haproxy; fi
  if [[ $manager = apt-get && $(missing) == *burrow* ]]; then unpack_burrow; fi
  if [[ $manager = apt-get && $(missing) == *helm* ]]; then install_from_conda kubernetes-helm helm; fi
  if [[ $(missing) == *cargo-deny* ]]; then install_from_conda cargo-deny cargo-deny; fi
  if [[ $(missing) == *seaweedfs* ]]; then install_from_conda seaweedfs weed; fi
  if [[ $(missing) == *mdbook* ]]; then install_from_conda mdbook mdbook; fi
  if [[ $manager = apt-get && $(missing) == *kube-apiserver* ]]; then
    install_from_conda kubernetes-server kube-apiserver
    install_from_conda kubernetes-client kubectl
    install_from_conda etcd etcd
  fi
  for thing in $(missing); do read -ra names <<< "$(packages "$manager" "$thing")"; list+=("${names[@]}"); done
  echo "installing ${list[*]}"
  case $manager in
    apt-get) DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "${list[@]}" >/dev/null ;;
    dnf|zypper) $manager install -y -q "${list[@]}" ;;
    apk) apk add --no-progress -q "${list[@]}" ;;
    pacman) pacman -S --noconfirm --needed "${list[@]}" >/dev/null ;;
  esac
}

[ -z "$(missing)" ] || install_missing
[ -z "$(missing)" ] || { echo "Missing: $(missing | xargs). Install them (the JDK must be 25 or newer), or run this as root." >&2; exit 1; }
