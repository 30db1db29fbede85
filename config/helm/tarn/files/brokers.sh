# shellcheck shell=bash
# What the hooks know of the brokers, and how they move partitions.

# Prints "INDEX ID STATE" for each registered broker that is, or was, a pod of this release.
brokers() {
  tarn cluster status --timeout 20s | awk -v name="$NAME-" -v domain=".$DOMAIN:" '
    index($2, name) == 1 && index($2, domain) {
      print substr($2, length(name) + 1, index($2, domain) - length(name) - 1), $1, $(NF - 2)
    }'
}

# The number of nodes after the last install or upgrade that completed.
former_replicas() {
  if has_formed; then echo "$FORMED_REPLICAS"; else echo "$VOTERS"; fi
}

# Prints the IDs of the brokers beyond the wanted number. A cluster that is down must not block the
# upgrade that repairs it, so this fails only if there are signs of such brokers.
leaving_brokers() {
  local all
  if all=$(brokers); then
    awk -v replicas="$REPLICAS" '$1 >= replicas { print $2 }' <<< "$all" | paste -sd' '
  elif [ "$(former_replicas)" -gt "$REPLICAS" ] || getent hosts "$(host "$REPLICAS")" >&2; then
    return 1
  else
    echo "The brokers cannot be listed. Continuing, because the release does not shrink." >&2
  fi
}

reassign() { # drain ID... | rebalance
  tarn cluster "$@" --yes ${THROTTLE:+--throttle "$THROTTLE"}
}
