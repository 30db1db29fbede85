#!/usr/bin/env bash
# limit-files.sh LIMIT COMMAND…: runs a command with this soft and hard limit of open files.
set -euo pipefail

# librdkafka does not close its pipes on exec, so those of other cases would count as the command's.
for path in /proc/self/fd/*; do
  descriptor=${path##*/}
  [ "$descriptor" -le 2 ] || [ "$path" -ef "$0" ] || exec {descriptor}>&-
done
ulimit -n "$1"
exec "${@:2}"
