//! The librdkafka clients that keep running while their bootstrap address moves.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message};

use super::LIMIT;

fn config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("broker.address.family", "v4");
    config
}

/// An idempotent producer. A failed record shows as a gap in the result.
pub(super) struct Writer(ThreadedProducer<DefaultProducerContext>);

impl Writer {
    pub(super) fn new(bootstrap: &str) -> Writer {
        let mut config = config(bootstrap);
        Writer(config.set("enable.idempotence", "true").create().unwrap())
    }

    pub(super) fn send(&self, topic: &str, partition: i32, value: &str) {
        let record = BaseRecord::<(), str>::to(topic).partition(partition);
        self.0.send(record.payload(value)).unwrap();
    }

    pub(super) fn flush(&self) {
        self.0.flush(LIMIT).unwrap();
    }
}

/// Copies NAME-in to NAME-out as a member of group NAME, until it is dropped.
pub(super) struct Forwarder {
    _running: mpsc::Sender<()>,
}

impl Forwarder {
    pub(super) fn start(bootstrap: &str, name: &str, protocol: &str) -> Forwarder {
        let consumer: BaseConsumer = config(bootstrap)
            .set("group.id", name)
            .set("group.protocol", protocol)
            .set("auto.offset.reset", "earliest")
            .set("enable.auto.commit", "false")
            .create()
            .unwrap();
        consumer.subscribe(&[&format!("{name}-in")]).unwrap();
        let (writer, output) = (Writer::new(bootstrap), format!("{name}-out"));
        let (_running, stopped) = mpsc::channel();
        thread::spawn(move || {
            let mut is_committed = true;
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                match consumer.poll(Duration::from_millis(100)) {
                    Some(Ok(message)) => {
                        let value = message.payload_view().unwrap().unwrap();
                        writer.send(&output, message.partition(), value);
                        is_committed = false;
                    }
                    Some(Err(error)) => println!("{output}: {error}"),
                    None if is_committed => {}
                    None => {
                        writer.flush();
                        is_committed = consumer.commit_consumer_state(CommitMode::Sync).is_ok();
                    }
                }
            }
        });
        Forwarder { _running }
    }
}
