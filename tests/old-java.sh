#!/usr/bin/env bash
# Prints the path of the Java that runs Kafka 2.x, whose SASL code fails on Java 23 and newer.
set -uo pipefail

for java in /usr/lib*/jvm/*/bin/java; do
  if grep -qsE '^JAVA_VERSION="(17|21)[."]' "${java%/bin/java}/release" && [ -x "$java" ]; then
    echo "$java"
    exit 0
  fi
done
echo "Kafka 2.x needs Java 17 or 21 in /usr/lib/jvm. Run tests/install.sh old-java." >&2
exit 3
