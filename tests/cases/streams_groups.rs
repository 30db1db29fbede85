//! Streams groups: the protocol beside Kafka's, Kafka Streams itself, the tool, faults and
//! mirroring.

mod application;
mod life_cycle;
mod member;
mod protocol;

/// For Kafka and Tarn alike: assignments without delay, and sessions that end only if a
/// group asks for a short timeout.
const SETTINGS: [(&str, &str); 10] = [
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "300"),
    ("group.streams.heartbeat.interval.ms", "300"),
    ("group.streams.min.session.timeout.ms", "1000"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
    ("group.streams.num.standby.replicas", "1"),
    ("transaction.state.log.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
];
