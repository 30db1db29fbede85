"""kafka-python 2.0.2 with a fixed api_version, which selects message format v0 or v1.

For each version, sends records with each codec without waiting for their futures, and then prints
what its group reads. Arguments: an address and a topic.
"""
import sys

from kafka import KafkaConsumer, KafkaProducer

BOOTSTRAP, TOPIC = sys.argv[1:3]
CODECS = [None, "gzip", "snappy", "lz4"]
RECORDS = 10

for version in [(0, 9), (0, 10, 1)]:
    sent = []
    for codec in CODECS:
        producer = KafkaProducer(
            bootstrap_servers=BOOTSTRAP, api_version=version, compression_type=codec)
        for index in range(RECORDS):
            sent.append(f"{version} {codec} {index}".encode())
            producer.send(TOPIC, sent[-1])
        producer.flush()
        producer.close()

    consumer = KafkaConsumer(
        TOPIC, bootstrap_servers=BOOTSTRAP, api_version=version, group_id=TOPIC,
        auto_offset_reset="earliest", consumer_timeout_ms=60_000)
    read = [record for _, record in zip(sent, consumer)]
    consumer.close()
    assert [record.value for record in read] == sent, read
    print(f"{version}\t{read[0].offset} to {read[-1].offset}")
