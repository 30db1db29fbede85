//! Kafka's own expiry of offsets does not undo a failback.

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;

use super::guards::member;
use super::*;
use crate::fixture::{mirrored, sample_topic};

const MOVED: &str = "moved";
const ABANDONED: &str = "abandoned";

fn offsets_outlast_the_retention(version: &str) {
    let settings = [
        ("offsets.retention.minutes", "1"),
        ("offsets.retention.check.interval.ms", "500"),
    ];
    let kafka = Kafka::start_with(version, &settings);
    let topic = sample_topic(&kafka, "expiring", 2, 20);
    let tarn = mirrored(&kafka, &[(&topic, 2)]);
    let target = kafka.cluster();
    let dr = tarn.cluster();
    let busy = (topic.as_str(), 0);
    let idle = (topic.as_str(), 1);
    run(&tarn, "failover m --all --yes");
    dr.produce_many(&topic, 1, 10, 20, json!({}));
    // The abandoned group becomes empty last, so its expiry shows that both deadlines have passed.
    for (group, offset_on_tarn) in [(MOVED, 15), (ABANDONED, 10)] {
        commit(&dr, group, busy, offset_on_tarn);
        commit(&dr, group, idle, 10);
        commit(&target, group, busy, 10);
        commit(&target, group, idle, 10);
        drop(member(&kafka.bootstrap(), group, &topic));
    }

    cut_over(&tarn, "--all");
    let offsets = |group| [busy, idle].map(|partition| committed(&target, group, partition));
    wait::until(
        SOON * 6,
        "the offsets of the abandoned group expire",
        || {
            let found = offsets(ABANDONED);
            (found == [-1, -1])
                .then_some(())
                .ok_or(format!("{found:?}"))
        },
    );
    assert_eq!(offsets(MOVED), [15, 10], "{version}");

    failback(&tarn, "--all");
    assert_eq!(offsets(ABANDONED), [10, 10], "{version}");
}

#[test]
#[ignore = "waits for offsets to expire on each Kafka; a soak test"]
fn the_offsets_of_a_classic_group_last_although_it_left_kafka_long_ago() {
    offsets_outlast_the_retention(KAFKA_CURRENT);
    if is_full() {
        for version in ["2.8.2", "3.9.1", "4.4.0"] {
            offsets_outlast_the_retention(version);
        }
    }
}
