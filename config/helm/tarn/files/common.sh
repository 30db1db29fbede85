# shellcheck shell=bash
# What the chart's scripts share. The variables in capitals come from the release's values.
# shellcheck source=/dev/null
source "$(dirname "$0")/settings.sh"

# The first pods are the voters of the metadata quorum. The others are only brokers.
export VOTERS=3

fail() {
  echo "$*" >&2
  exit 1
}

host() { # index of a pod
  echo "$NAME-$1.$DOMAIN"
}

# Prints the response of a node's metrics listener, or nothing if the node is down.
get() { # host, path
  local request="GET $2 HTTP/1.0\r\n\r\n"
  if [ "$METRICS_SCHEME" = https ]; then
    printf %b "$request" | timeout 10 openssl s_client -quiet -connect "$1:$METRICS_PORT"
  else
    # shellcheck disable=SC2016  # The inner shell expands its arguments.
    timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf %b "$2" >&3 && cat <&3' \
      "$1" "$METRICS_PORT" "$request"
  fi 2>/dev/null || true
}

is_ready() { # index of a pod
  [[ $(get "$(host "$1")" /readyz) == HTTP/1.?\ 200* ]]
}

# Prints the index of the voter that is not ready, if there is exactly one. The quorum then needs
# both others.
only_missing_voter() {
  local index missing=()
  for ((index = 0; index < VOTERS; index++)); do is_ready "$index" || missing+=("$index"); done
  [ "${#missing[@]}" = 1 ] && echo "${missing[0]}"
}

# Whether a hook has recorded that the nodes of this cluster were all ready once.
has_formed() {
  [ "${FORMED_CLUSTER_ID:-}" = "$RELEASE_CLUSTER_ID" ]
}
