#!/usr/bin/env bash
# The shell of terminal.rs. For each line of input, it runs the file $1 and then prints $2.
set -eo pipefail
stty cols 100 rows 50

trap 'echo "Exit code $? from: $BASH_COMMAND"' ERR
# The shell leads its own process group, which holds only the processes that it has started.
trap 'kill -KILL -- -$$' EXIT

echo $$ > "$1.pid"
printf %s "$2"
while read -r; do
  # shellcheck source=/dev/null
  . "$1"
  printf %s "$2"
done
