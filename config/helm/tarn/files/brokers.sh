# shellcheck shell=bash
# What the hooks know of the brokers, and how they move partitions.

field() { # flat JSON object without spaces, name
  [[ $1 =~ \"$2\":\"?([^\",}]*) ]] && echo "${BASH_REMATCH[1]}"
}

# Prints "INDEX ID RUNNING" for each registered broker that is, or was, a pod of this release.
brokers() {
  local status broker id running
  status=$(tarn cluster status --json --timeout 20s) || { echo "$status" >&2; return 1; }
  while read -r broker; do
    [[ $(field "$broker" address) =~ ^"$NAME"-([0-9]+)\."$DOMAIN": ]] || continue
    id=$(field "$broker" broker) && running=$(field "$broker" running) || return 1
    echo "${BASH_REMATCH[1]} $id $running"
  done <<< "$(tr -d ' \n' <<< "$status" | grep -o '{[^{}]*}')"
}

# The number of nodes after the last install or upgrade that completed.
former_replicas() {
  if has_formed; then echo "$FORMED_REPLICAS"; else echo "$VOTERS"; fi
}

# Prints the IDs of the brokers beyond the wanted number. A cluster that is down must not block the
# upgrade that repairs it, so this fails only if there are signs of such brokers.
leaving_brokers() {
  local all
  if all=$(brokers) && [ -n "$all" ]; then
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
