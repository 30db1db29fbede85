"""The librdkafka applications of tests/cases/moving. Its programs.rs describes the commands and the events."""

import itertools
import os
import sys
import threading
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

PARTITIONS = 3
SEND_INTERVAL = 0.3
COMMIT_INTERVAL = 1
stopping = threading.Event()


def now():
    return time.time_ns() // 1_000_000


def retry(call, *arguments):
    """Repeats a transactional call for as long as librdkafka says that it may be repeated."""
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


class Application:
    def __init__(self, role, name, client_id, topic):
        self.role = role
        self.name = name
        self.topic = topic
        self.config = {"bootstrap.servers": sys.argv[1], "client.id": client_id, "broker.address.family": "v4"}

    def run(self):
        try:
            if self.role == "producer":
                self.produce()
            elif self.role == "copier":
                self.copy()
            elif self.role == "assigned":
                self.read(self.assigned())
            else:
                self.read(self.member({"group.protocol": self.role, "auto.commit.interval.ms": COMMIT_INTERVAL * 1000}))
        except Exception as error:
            self.event(f"fatal {error!r}")

    def event(self, text):
        os.write(sys.stdout.fileno(), f"event\t{now()} {self.name} {text}\n".encode())

    def record(self, error, message):
        if error:
            self.event(f"fatal {error}")
        else:
            self.event(f"record {message.topic()} {message.partition()} {message.offset()} {message.value().decode()}")

    def produce(self):
        producer = Producer({**self.config, "enable.idempotence": True})
        partitions = itertools.cycle(range(PARTITIONS))
        while not stopping.is_set():
            producer.produce(self.name, str(now()), partition=next(partitions), on_delivery=self.record)
            deadline = time.monotonic() + SEND_INTERVAL
            while (left := deadline - time.monotonic()) > 0.001:
                producer.poll(left)
        producer.flush()
        self.event("stopped")

    def consumer(self, config):
        return Consumer({**self.config, "group.id": self.name, "auto.offset.reset": "earliest", **config})

    def assigned(self):
        consumer = self.consumer({"enable.auto.commit": False})
        consumer.assign([TopicPartition(self.topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        return consumer

    def member(self, config):
        consumer = self.consumer(config)
        consumer.subscribe([self.topic])
        return consumer

    def is_record(self, message):
        if error := message.error():
            self.event(f"{'fatal' if error.fatal() else 'error'} {error}")
        return not error

    def read(self, consumer):
        while True:
            message = consumer.poll(1)
            if message is not None and self.is_record(message):
                self.record(None, message)

    def transactional_producer(self):
        # As the guide says. After bootstrapping again, it would wait for a broker that it has discarded.
        producer = Producer({**self.config, "transactional.id": self.name, "metadata.recovery.strategy": "none"})
        retry(producer.init_transactions)
        return producer

    def copy(self):
        producer = self.transactional_producer()
        consumer = self.member({"enable.auto.commit": False})
        while True:
            # A batch must not span a rebalance, so take only what is already there.
            time.sleep(COMMIT_INTERVAL)
            messages = list(filter(self.is_record, consumer.consume(1000, 0)))
            if not messages:
                continue
            try:
                self.commit(messages, producer, consumer)
            except KafkaException as error:
                self.event(f"error {error}")
                producer = self.abort_or_replace(producer)
                self.rewind(consumer)

    def commit(self, messages, producer, consumer):
        group = consumer.consumer_group_metadata()
        offsets = {}
        producer.begin_transaction()
        for message in messages:
            producer.produce(self.name, message.value(), partition=message.partition())
            offsets[message.partition()] = TopicPartition(self.topic, message.partition(), message.offset() + 1)
        retry(producer.send_offsets_to_transaction, list(offsets.values()), group)
        retry(producer.commit_transaction)

    def abort_or_replace(self, producer):
        try:
            retry(producer.abort_transaction)
            return producer
        except KafkaException as error:
            self.event(f"error the abort failed: {error}")
            return self.transactional_producer()

    def rewind(self, consumer):
        for partition in consumer.committed(consumer.assignment()):
            partition.offset = max(partition.offset, 0)
            consumer.seek(partition)


for line in sys.stdin:
    if line == "stop\n":
        stopping.set()
    else:
        threading.Thread(target=Application(*line.split()).run).start()
os._exit(0)
