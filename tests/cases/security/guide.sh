#!/usr/bin/env bash
# Formats two secured brokers for guide.rs: main stands in for Kafka, and copy mirrors it.
umask 077
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.pem
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=node -CA ca.pem -CAkey ca.key \
  -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE \
  -keyout node.key -out node.crt
cat node.key node.crt > node.pem
mkdir secrets
cat > main.properties <<END
node.id=1
process.roles=broker,controller
log.dirs=main
listeners=CLIENTS://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CLIENTS:SASL_SSL,CONTROLLER:SSL
listener.name.controller.ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location=node.pem
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
sasl.enabled.mechanisms=SCRAM-SHA-512
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:CN=node
END
sed 's/=main/=copy/; s/:9092/:9094/; s/:9093/:9095/' main.properties > copy.properties
for name in main copy; do
  tarn storage format --config $name.properties --cluster-id "$(tarn storage random-uuid)" \
    --add-scram 'SCRAM-SHA-512=[name=admin,password=change-me]'
done
cp ca.pem secrets/
cat > admin.properties <<END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$PWD/secrets/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="admin" password="change-me";
END
cp admin.properties source-admin.properties
printf me-too > secrets/password
