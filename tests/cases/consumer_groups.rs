//! Consumer groups (KIP-848): the protocol beside Kafka's, real consumers, migration and faults.

mod consumers;
mod limits;
mod protocol;

/// Short intervals, so that a rebalance takes little time.
const SETTINGS: [(&str, &str); 6] = [
    ("group.consumer.heartbeat.interval.ms", "200"),
    ("group.consumer.min.heartbeat.interval.ms", "200"),
    ("group.consumer.min.session.timeout.ms", "1000"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
];
