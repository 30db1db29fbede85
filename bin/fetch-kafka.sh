#!/usr/bin/env bash
# Fetches the jars of real Apache Kafka brokers, the oracle of the tests, with Maven into a cache that every run shares.
#   fetch-kafka.sh [VERSION…]      default: every version that the tests use; mirrormaker-VERSION fetches MirrorMaker 2,
#                                  shell-VERSION the metadata shell, streams-VERSION Kafka Streams,
#                                  applications-VERSION Streams, Connect and the tools together,
#                                  streams-tests-VERSION Streams with its test programs (not a default),
#                                  flink-VERSION Flink, spark-VERSION Spark (not a default), each with its Kafka connector,
#                                  debezium-VERSION Debezium's schema history (not a default)
# Each version ends up in $TARN_KAFKA_CACHE/VERSION/libs (default ~/.cache/tarn/kafka) with a marker file `complete`.
# Not here: installing Java and Maven (bin/test.sh), starting a broker (tests/src/kafka.rs).
set -euo pipefail

cache=${TARN_KAFKA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tarn/kafka}
all=(4.3.1 3.9.1 4.4.0 2.8.2 2.1.1 shell-4.3.1 mirrormaker-4.3.1 streams-4.3.1 applications-4.3.1 flink-2.2.1)
attempts_max=3
# Maven exits before optimizing its code would pay.
export MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}"

dependency() { # group artifact version [classifier]
  printf '    <dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version>%s</dependency>\n' \
    "$1" "$2" "$3" "${4:+<classifier>$4</classifier>}"
}

artifacts_of() { # version: the pom's dependencies
  local artifact
  case $1 in
    mirrormaker-*)
      dependency org.apache.kafka connect-mirror "${1#mirrormaker-}"
      dependency org.apache.kafka connect-runtime "${1#mirrormaker-}" ;;
    shell-*)
      dependency org.apache.kafka kafka-shell "${1#shell-}" ;;
    applications-*)
      for artifact in kafka-tools kafka-streams connect-runtime connect-file; do
        dependency org.apache.kafka $artifact "${1#applications-}"
      done ;;
    flink-*)
      for artifact in flink-streaming-java flink-clients flink-connector-base; do
        dependency org.apache.flink $artifact "${1#flink-}"
      done
      dependency org.apache.flink flink-connector-kafka 5.0.0-2.2 ;;
    debezium-*)
      dependency io.debezium debezium-core "${1#debezium-}.Final"
      dependency io.debezium debezium-storage-kafka "${1#debezium-}.Final"
      dependency org.apache.kafka connect-runtime 4.3.1 ;;
    spark-*)
      dependency org.apache.spark spark-sql_2.13 "${1#spark-}"
      dependency org.apache.spark spark-sql-kafka-0-10_2.13 "${1#spark-}" ;;
    streams-tests-*)
      dependency org.apache.kafka kafka-clients "${1#streams-tests-}" test
      dependency org.apache.kafka kafka-streams "${1#streams-tests-}"
      dependency org.apache.kafka kafka-streams "${1#streams-tests-}" test ;;
    streams-*)
      dependency org.apache.kafka kafka-streams "${1#streams-}" ;;
    2.[0-4].*)
      # Its own ZooKeeper 3.4 cannot resolve addresses on a new JDK; 3.5.7 is the one that came with Kafka 2.4.1.
      dependency org.apache.kafka kafka_2.12 "$1"
      dependency org.apache.zookeeper zookeeper 3.5.7
      dependency org.apache.zookeeper zookeeper-jute 3.5.7 ;;
    2.*)
      dependency org.apache.kafka kafka_2.13 "$1" ;;
    *)
      dependency org.apache.kafka kafka_2.13 "$1"
      dependency org.apache.kafka kafka-tools "$1" ;;
  esac
}

pom_of() { # version
  cat <<POM
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tarn</groupId><artifactId>kafka-jars</artifactId><version>$1</version><packaging>pom</packaging>
  <dependencies>
$(artifacts_of "$1")
$(logging_of "$1")
  </dependencies>
</project>
POM
}

logging_of() { # version: 4.x logs through log4j 2, which needs a binding; older ones bring theirs
  case $1 in
    spark-*) ;; # it brings its own
    4.*|*-4.*|flink-*|debezium-*) dependency org.apache.logging.log4j log4j-slf4j-impl 2.25.4 ;;
    3.*) ;; # reload4j comes with kafka_2.13
    2.[0-4].*) ;; # log4j 1 comes with it
    2.*) dependency org.slf4j slf4j-reload4j 1.7.36 ;;
  esac
}

fetch() { # version
  local version=$1 home=$cache/$1 work attempt
  [ -e "$home/complete" ] && { echo "kafka $version: in the cache"; return 0; }
  work=$(mktemp -d "$cache/.fetch-$version.XXXXXX")
  pom_of "$version" > "$work/pom.xml"
  for attempt in $(seq "$attempts_max"); do
    if mvn -q -B -Dstyle.color=never -f "$work/pom.xml" dependency:copy-dependencies -DoutputDirectory="$work/libs"; then
      rm -f "$work"/libs/zookeeper-3.4.*.jar
      touch "$work/complete"
      # A folder without the marker is what an interrupted run left: swap it out. Whoever loses the race of two runs keeps the winner's.
      [ -e "$home/complete" ] || [ ! -e "$home" ] || mv -T "$home" "$work.stale"
      mv -T "$work" "$home" 2>/dev/null || rm -rf "$work"
      rm -rf "$work.stale"
      [ -e "$home/complete" ] || { echo "kafka $version: could not move the jars to $home" >&2; return 1; }
      echo "kafka $version: fetched $(find "$home/libs" -name '*.jar' | wc -l) jars"
      return 0
    fi
    echo "kafka $version: attempt $attempt of $attempts_max failed" >&2
  done
  rm -rf "$work"
  return 1
}

command -v mvn >/dev/null || { echo "fetch-kafka.sh needs Maven (mvn): install the package maven, or run bin/test.sh as root" >&2; exit 1; }
mkdir -p "$cache"
failed=()
for version in "${@:-${all[@]}}"; do fetch "$version" || failed+=("$version"); done
[ ${#failed[@]} -eq 0 ] || { echo "could not fetch the jars of kafka ${failed[*]}" >&2; exit 1; }
