#!/usr/bin/env bash
# The command of a node's container. It adds the configs that differ between pods, and decides
# whether an empty volume may be formatted.
set -euo pipefail
# shellcheck source=/dev/null
source "$(dirname "$0")/common.sh"
# As the first process of a container, bash would ignore the signal.
trap 'exit 1' TERM
index=${POD_NAME##*-}
config=(--config "$(dirname "$0")/server.properties" --from-env)

is_unformatted() {
  [[ $(tarn storage info "${config[@]}" 2>&1) == *"is not formatted"* ]]
}

count_ready_voters() {
  local other ready=0
  for ((other = 0; other < VOTERS; other++)); do
    if [ "$other" != "$index" ] && is_ready "$other"; then ready=$((ready + 1)); fi
  done
  echo "$ready"
}

# Two empty voters would be a majority that knows nothing of the data. So a voter is formatted only
# for a new cluster, or while both others are ready.
may_format() {
  local ready
  [ "$index" -lt "$VOTERS" ] || return 0
  [ "$FORMAT_EMPTY_VOLUMES" = auto ] || return 1
  # One ready voter means that a new cluster is just forming, or that no hook has recorded it.
  while ready=$(count_ready_voters) && [ "$ready" = 1 ] && ! has_formed; do
    echo "This voter's volume is empty. Waiting until both other voters are ready." >&2
    sleep 1
  done
  [ "$ready" = 2 ] || ! has_formed
}

# Prints the principal that the other nodes see, or nothing if the keystore does not tell.
node_principal() {
  openssl x509 -in "$KEYSTORE" -noout -subject -nameopt RFC2253,-esc_msb 2>/dev/null |
    sed -n 's/^subject= *\([^ ]\)/User:\1/p' || true
}

# The root file system is read-only. Only a listener with GSSAPI writes this cache.
export KRB5RCACHEDIR=${KRB5RCACHEDIR:-/var/lib/tarn}
export KAFKA_NODE_ID=${KAFKA_NODE_ID:-$((FIRST_NODE_ID + index))}
if [ "$index" -ge "$VOTERS" ]; then
  export KAFKA_PROCESS_ROLES=broker
  all=${KAFKA_LISTENERS:-$LISTENERS}
  KAFKA_LISTENERS=$(tr , '\n' <<< "$all" | grep -v CONTROLLER: | paste -sd,)
  export KAFKA_LISTENERS
fi

if [ -n "$EXTERNAL_HOST" ]; then
  [ "$EXTERNAL_TYPE" != NodePort ] || EXTERNAL_PORT=$((EXTERNAL_PORT + 1 + index))
  KAFKA_ADVERTISED_LISTENERS+=",EXTERNAL://${EXTERNAL_HOST//\{index\}/$index}:$EXTERNAL_PORT"
fi

if [ "${#RACKS[@]}" -gt 0 ]; then
  export KAFKA_BROKER_RACK=${RACKS[index % ${#RACKS[@]}]}
elif [ -n "$RACK_LABEL" ] && [ -z "${KAFKA_BROKER_RACK:-}" ]; then
  fail "This pod has no label $RACK_LABEL, which rack.podLabel names."
fi

if [ "$ADD_NODE_PRINCIPAL" = true ]; then
  principal=$(node_principal)
  if [ -z "$principal" ]; then
    echo "$KEYSTORE has no PEM certificate with a subject, so super.users must list the nodes." >&2
  fi
  # Variables are read as properties, where a backslash is an escape.
  users="${KAFKA_SUPER_USERS:-};$SUPER_USERS;${principal//\\/\\\\}"
  KAFKA_SUPER_USERS=$(tr ';' '\n' <<< "$users" | sed '/^$/d' | paste -sd';')
  export KAFKA_SUPER_USERS
fi

if [ -z "${CLUSTER_ID:-}" ] && is_unformatted; then
  if may_format; then
    export CLUSTER_ID=$RELEASE_CLUSTER_ID
  else
    echo "This voter's volume is empty. It is formatted once both other voters are ready, unless" \
      "formatEmptyVolumes is false. To start over without any data, set a new clusterId." >&2
  fi
fi
exec tarn server "${config[@]}"
