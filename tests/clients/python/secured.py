"""librdkafka or kafka-python, whichever is installed, at each secured listener: it creates a topic, produces, and reads in a group.

The arguments and the files are described in tests/cases/security/clients.rs.
"""

import importlib.util
import os
import sys
import time
from pathlib import Path

from steps import LIMIT_S, RECORDS, step

FOLDER = sys.argv[2]
PASSWORD, TOKEN = (Path(FOLDER, name).read_text() for name in ("password", "token"))


def librdkafka(topic, address, protocol, mechanism):
    from confluent_kafka import Consumer, Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    settings = {"bootstrap.servers": address, "security.protocol": protocol, "ssl.ca.location": f"{FOLDER}/ca.pem"}
    if protocol == "SSL":
        settings |= {"ssl.certificate.location": f"{FOLDER}/alice.pem", "ssl.key.location": f"{FOLDER}/alice.key"}
    elif mechanism == "OAUTHBEARER":
        settings |= {"sasl.mechanism": mechanism, "oauth_cb": lambda _: (TOKEN, time.time() + 3600)}
    else:
        settings |= {"sasl.mechanism": mechanism, "sasl.username": "alice", "sasl.password": PASSWORD}
    admin = AdminClient(settings)
    admin.poll(0)
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(LIMIT_S)
    producer = Producer(settings)
    for _ in range(RECORDS):
        producer.produce(topic, b"v")
    producer.flush(LIMIT_S)
    consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    read = [record for record in consumer.consume(RECORDS, LIMIT_S) if not record.error()]
    consumer.commit(read[-1], asynchronous=False)
    consumer.close()
    return len(read)


class TokenProvider:
    def token(self):
        return TOKEN


def kafka_python(topic, address, protocol, mechanism):
    from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
    from kafka.admin import NewTopic

    settings = {"bootstrap_servers": address, "security_protocol": protocol, "ssl_cafile": f"{FOLDER}/ca.pem"}
    if protocol == "SSL":
        settings |= {"ssl_certfile": f"{FOLDER}/alice.pem", "ssl_keyfile": f"{FOLDER}/alice.key"}
    else:
        settings |= {"sasl_mechanism": mechanism, "sasl_plain_username": "alice", "sasl_plain_password": PASSWORD,
                     "sasl_oauth_token_provider": TokenProvider()}
    # Its look at the versions of a broker gives up after two seconds, which a busy machine may need.
    settings["api_version_auto_timeout_ms"] = LIMIT_S * 1000
    KafkaAdminClient(**settings).create_topics([NewTopic(topic, 1, 1)])
    producer = KafkaProducer(**settings)
    for _ in range(RECORDS):
        producer.send(topic, b"v").get(LIMIT_S)
    producer.close()
    consumer = KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", consumer_timeout_ms=LIMIT_S * 1000, **settings)
    read = list(zip(range(RECORDS), consumer))
    consumer.commit()
    consumer.close()
    return len(read)


run = librdkafka if importlib.util.find_spec("confluent_kafka") else kafka_python
for way in (way.split("/") for way in sys.argv[3:]):
    step(way[0], lambda way=way: f"{run(*way)} read")
# Threads of a client that hangs must not keep the process.
os._exit(0)
