#!/usr/bin/env bash
# Creates the tutorial's certificates and client properties in the current directory.
# The passwords are examples, so do not use them elsewhere.
set -euo pipefail

# A certificate authority (CA), and one certificate that both servers use.
openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=ca -keyout ca.key -out ca.pem
openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=node -CA ca.pem -CAkey ca.key \
  -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE \
  -keyout node.key -out node.crt
cat node.key node.crt > node.pem

# The files that the mirror may read.
mkdir -p secrets
cp ca.pem secrets/
printf mirror-secret > secrets/password

# Tarn's commands read the same format as Kafka's Java clients.
client_properties() { # user, password
  cat <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$PWD/secrets/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="$1" password="$2";
END
}
client_properties admin kafka-secret > source-admin.properties
client_properties admin tarn-secret > tarn.properties
client_properties shop shop-secret > shop.properties
# The mirror refers to a password file, because Tarn would store a literal password unencrypted.
client_properties mirror "\${directory:$PWD/secrets:password}" > mirror.properties
