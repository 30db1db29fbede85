//! A KIP-848 group of librdkafka consumers that reads a topic during faults, while one member keeps
//! leaving and joining. It notes what they read and whether a partition ever has two owners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::{ClientConfig, ClientContext, Message};

/// How long each member stays in the group before it is replaced.
pub(super) const LIFETIMES: [Duration; 3] = [Duration::MAX, Duration::MAX, Duration::from_secs(2)];

#[derive(Default)]
pub(super) struct Findings {
    owners: BTreeMap<i32, usize>,
    pub(super) assignments: usize,
    pub(super) conflicts: Vec<String>,
    /// Partitions and values.
    pub(super) records: BTreeSet<(i32, String)>,
}

struct Member<'a> {
    number: usize,
    findings: &'a Mutex<Findings>,
    is_closing: AtomicBool,
}

impl ClientContext for Member<'_> {}

impl ConsumerContext for Member<'_> {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let mut findings = self.findings.lock().unwrap();
        match rebalance {
            // librdkafka discards an assignment that arrives now, and does not always revoke it.
            Rebalance::Assign(_) if self.is_closing.load(Relaxed) => {}
            Rebalance::Assign(list) => {
                for partition in list.elements().iter().map(|it| it.partition()) {
                    findings.assignments += 1;
                    if let Some(owner) = findings.owners.insert(partition, self.number) {
                        let conflict = format!("{partition}: {owner} and {}", self.number);
                        findings.conflicts.push(conflict);
                    }
                }
            }
            Rebalance::Revoke(list) => {
                for element in list.elements() {
                    findings.owners.remove(&element.partition());
                }
            }
            Rebalance::Error(_) => {}
        }
    }
}

/// Runs member `number` and its successors until `stop` is set.
pub(super) fn audit(
    bootstrap: &str,
    topic: &str,
    number: usize,
    findings: &Mutex<Findings>,
    stop: &AtomicBool,
) {
    while !stop.load(Relaxed) {
        let consumer: BaseConsumer<_> = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("broker.address.family", "v4")
            .set("reconnect.backoff.max.ms", "200")
            .set("fetch.min.bytes", "100000")
            .set("group.id", "auditors")
            .set("group.protocol", "consumer")
            // Dropping a consumer polls it, which would store the offsets of unread records.
            .set("enable.auto.offset.store", "false")
            .set("auto.offset.reset", "earliest")
            .create_with_context(Member {
                number,
                findings,
                is_closing: AtomicBool::new(false),
            })
            .unwrap();
        consumer.subscribe(&[topic]).unwrap();
        let joined = Instant::now();
        while !stop.load(Relaxed) && joined.elapsed() < LIFETIMES[number] {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) {
                let value = message.payload_view::<str>().unwrap().unwrap();
                let record = (message.partition(), value.to_owned());
                findings.lock().unwrap().records.insert(record);
                // It fails if the partition was revoked, and the next owner reads the record again.
                let _ = consumer.store_offset_from_message(&message);
            }
        }
        consumer.context().is_closing.store(true, Relaxed);
    }
}
