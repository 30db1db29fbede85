//! One interface to the transactional producers of Java (protocol V2) and librdkafka (V1).

use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tarn_tests::driver::driver;
use tarn_tests::librdkafka::send_offsets;

use crate::fixture::unique;

const CALL_LIMIT: Duration = Duration::from_secs(20);
const OFFSET_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Java,
    Librdkafka,
}

pub(super) enum Producer {
    /// Its name in the driver.
    Java(String),
    Librdkafka(Arc<Librdkafka>),
}

type Librdkafka = ThreadedProducer<DefaultProducerContext>;
type Outcome = Result<(), String>;

fn java(name: &str, op: &str, mut fields: Value) -> Outcome {
    (fields["op"], fields["name"]) = (op.into(), name.into());
    driver().call(fields).map(drop).map_err(|it| it.to_string())
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

fn send_offset(producer: &Arc<Librdkafka>, group: &str, topic: &str, offset: i64) -> Outcome {
    let mut config = ClientConfig::new();
    let config = config.set("group.id", group).set("log_level", "0");
    let consumer: BaseConsumer = config.create().map_err(text)?;
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(topic, 0, Offset::Offset(offset))
        .map_err(text)?;
    let group = consumer.group_metadata().unwrap();
    send_offsets(producer, offsets, group, OFFSET_LIMIT).map_err(text)
}

impl Producer {
    /// Initializes a producer, which fences the earlier ones of its id.
    pub(super) fn open(
        client: Client,
        bootstrap: &str,
        id: &str,
        timeout_ms: u32,
    ) -> Result<Producer, String> {
        let timeout_ms = timeout_ms.to_string();
        if client == Client::Java {
            let name = unique(id);
            let props = json!({"transactional.id": id, "transaction.timeout.ms": timeout_ms});
            java(
                &name,
                "producer_open",
                json!({"b": bootstrap, "props": props}),
            )?;
            return Ok(Producer::Java(name));
        }
        let producer: ThreadedProducer<_> = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("broker.address.family", "v4")
            .set("reconnect.backoff.max.ms", "200")
            .set("transactional.id", id)
            .set("transaction.timeout.ms", timeout_ms)
            .create()
            .map_err(text)?;
        producer.init_transactions(CALL_LIMIT).map_err(text)?;
        Ok(Producer::Librdkafka(Arc::new(producer)))
    }

    /// Begins a transaction and sends values to partitions of a topic.
    pub(super) fn begin(&self, topic: &str, records: &[(i32, &str)]) -> Outcome {
        match self {
            Producer::Java(name) => java(name, "txn_begin", json!({}))?,
            Producer::Librdkafka(producer) => producer.begin_transaction().map_err(text)?,
        }
        self.send(topic, records)
    }

    /// librdkafka reports a failed record only when the transaction commits.
    pub(super) fn send(&self, topic: &str, records: &[(i32, &str)]) -> Outcome {
        match self {
            Producer::Java(name) => {
                let record = |it: &(i32, &str)| json!({"partition": it.0, "value": it.1});
                let records: Value = records.iter().map(record).collect();
                java(name, "produce", json!({"topic": topic, "records": records}))
            }
            Producer::Librdkafka(producer) => {
                for &(partition, value) in records {
                    let record = BaseRecord::<(), str>::to(topic).partition(partition);
                    producer
                        .send(record.payload(value))
                        .map_err(|(error, _)| text(error))?;
                }
                producer.flush(CALL_LIMIT).map_err(text)
            }
        }
    }

    /// Adds the group's offset in partition 0 to the transaction.
    pub(super) fn send_offset(&self, group: &str, topic: &str, offset: i64) -> Outcome {
        match self {
            Producer::Java(name) => java(
                name,
                "txn_offset",
                json!({"group": group, "topic": topic, "offset": offset}),
            ),
            Producer::Librdkafka(producer) => send_offset(producer, group, topic, offset),
        }
    }

    pub(super) fn end(&self, commit: bool) -> Outcome {
        match self {
            Producer::Java(name) if commit => java(name, "txn_commit", json!({})),
            Producer::Java(name) => java(name, "txn_abort", json!({})),
            Producer::Librdkafka(it) if commit => it.commit_transaction(CALL_LIMIT).map_err(text),
            Producer::Librdkafka(it) => it.abort_transaction(CALL_LIMIT).map_err(text),
        }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        if let Producer::Java(name) = self {
            let _ = java(name, "producer_close", json!({}));
        }
    }
}
