#!/usr/bin/env bash
# Installs one of the clients that the cases run beside a real Kafka, into a cache that every run shares, and prints the command that runs it, a word
# a line. The command takes an address and a prefix for names.
#   install.sh java-VERSION|librdkafka-1.9|librdkafka|kafka-python-2|kafka-python-3|aiokafka|kafkajs|platformatic|sarama-1.26|sarama|kafka-go|franz-go
#   install.sh sarama-1.38|kafka-python-pinned|message-sets      users of old request versions, which take an address and topics
#   install.sh franz-go-tests      the tests of franz-go's pkg/kgo, which take their arguments from the environment
#   install.sh kfake               franz-go's broker, which takes a topic, its partitions and ports
#   install.sh apicurio            Apicurio Registry, which takes its settings from the environment
# Exit code 3: a language is missing; standard error says which. Not here: installing languages (bin/test.sh), the jars of Kafka (bin/fetch-kafka.sh).
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${TARN_CLIENTS_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tarn/clients}
client=$1

lacks() { echo "$client needs $1" >&2; exit 3; }

# A client is installed anew when its files here change. Two runs at once wait for each other.
digest=$(cd "$here" && find . -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum | cut -c1-16)

installed() { # key, function: runs the function once in the folder of the key
  folder=$cache/$1-$digest
  mkdir -p "$folder"
  exec 9>"$folder/.lock"
  flock 9
  [ -e "$folder/complete" ] || { (cd "$folder" && $2) >&2; touch "$folder/complete"; }
  exec 9>&-
}

java_client() {
  local version=${client#java-} libs java=java
  command -v javac >/dev/null || lacks "a JDK"
  libs=${TARN_KAFKA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tarn/kafka}/$version/libs
  [ -e "$libs/../complete" ] || "$here/../../bin/fetch-kafka.sh" "$version" >&2
  compile() { javac --release 17 -nowarn -Xlint:none -cp "$libs/*" -d . "$here"/java/*.java; }
  installed "$client" compile
  [[ $version != 2.* ]] || java=$("$here/../old-java.sh")
  printf '%s\n' "$java" -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xmx128m -cp "$folder:$libs/*" Client
}

python_client() { # program, package…
  local program=$1; shift
  command -v python3 >/dev/null && python3 -c 'import venv, ensurepip' 2>/dev/null || lacks "Python 3 with venv"
  packages=("$@")
  venv() {
    python3 -m venv .
    bin/pip install -q --disable-pip-version-check "${packages[@]}"
    # kafka-python 2.0.2 has a copy of six that Python cannot import since 3.12.
    [ "$client" != kafka-python-2 ] || cp lib/*/site-packages/six.py lib/*/site-packages/kafka/vendor/
  }
  installed "$client" venv
  printf '%s\n' "$folder/bin/python" "$here/python/$program"
}

node_client() { # program
  command -v node >/dev/null && command -v npm >/dev/null || lacks "Node.js with npm"
  packages() { cp "$here"/node/* . && npm install --silent --no-audit --no-fund; }
  installed node packages
  printf '%s\n' node "$folder/$1"
}

go_client() { # folder, build option…
  local module=$1; shift
  command -v go >/dev/null || lacks "Go 1.27 or newer"
  (cd "$here/go/$module" && GOTOOLCHAIN=local go list -m >/dev/null 2>&1) || lacks "Go 1.27 or newer"
  command -v cc >/dev/null || lacks "a C compiler"
  options=("$@")
  build() { local out=$PWD/client; cd "$here/go/$module" && go build "${options[@]}" -o "$out" .; }
  installed "$client" build
  printf '%s\n' "$folder/client"
}

franz_go_tests() {
  command -v go >/dev/null || lacks "Go 1.27 or newer"
  build() { local out=$PWD/tests; cd "$here/go/franz-go" && go test -c -o "$out" github.com/twmb/franz-go/pkg/kgo; }
  installed "$client" build
  printf '%s\n' "$folder/tests"
}

kfake() {
  command -v go >/dev/null || lacks "Go 1.27 or newer"
  build() { local out=$PWD/kfake; cd "$here/go/franz-go" && go build -o "$out" ./kfake; }
  installed "$client" build
  printf '%s\n' "$folder/kfake"
}

apicurio() {
  command -v mvn >/dev/null || lacks "Maven"
  local artifact=io.apicurio:apicurio-registry-app:3.3.3:tar.gz:all
  unpack() {
    mvn -q -B dependency:copy -Dartifact="$artifact" -DoutputDirectory=.
    tar xzf ./*.tar.gz
    rm ./*.tar.gz
  }
  installed "$client" unpack
  printf '%s\n' java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xmx512m \
    -jar "$folder/quarkus-run.jar"
}

codecs=(python-snappy==0.7.3 lz4==4.4.5 zstandard==0.26.0)

kafka_python_2() { # program
  client=kafka-python-2
  python_client "$1" kafka-python==2.0.2 six==1.17.0 xxhash==4.1.0 "${codecs[@]}"
}

case $client in
  java-*) java_client ;;
  librdkafka) python_client confluent.py confluent-kafka==2.16.2 ;;
  kafka-python-2) kafka_python_2 kafka_python.py ;;
  kafka-python-pinned) kafka_python_2 pinned.py ;;
  message-sets) kafka_python_2 message_sets.py ;;
  kafka-python-3) python_client kafka_python.py kafka-python==3.0.13 "${codecs[@]}" ;;
  aiokafka) python_client aio_kafka.py aiokafka==0.15.0 cramjam==2.15.1 ;;
  kafkajs) node_client kafkajs.js ;;
  platformatic) node_client platformatic.mjs ;;
  sarama) go_client sarama ;;
  sarama-1.26) go_client sarama -modfile=old.mod -tags=old ;;
  librdkafka-1.9|kafka-go|franz-go|sarama-1.38) go_client "$client" ;;
  franz-go-tests) franz_go_tests ;;
  kfake) kfake ;;
  apicurio) apicurio ;;
  *) echo "install.sh: no client $client" >&2; exit 2 ;;
esac
