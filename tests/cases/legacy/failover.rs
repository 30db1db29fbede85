//! Real clients with old request versions, before and after a failover.

use serde_json::json;
use tarn_tests::kafka::Kafka;
use tarn_tests::wait;

use super::{checked_features, mirror_command};
use crate::clients::{command_of, outcomes};
use crate::fixture::{SOON, mirrored};

#[test]
fn old_clients_continue_after_a_failover_from_kafka_2_1() {
    let (Some(sarama), Some(python)) =
        (command_of("sarama-1.38"), command_of("kafka-python-pinned"))
    else {
        return;
    };
    // Each client writes to a topic, and reads it with a group of the same name.
    let run_clients = |bootstrap: &str| {
        let mut steps = outcomes(&sarama, bootstrap, "sarama");
        steps.extend(outcomes(&python, bootstrap, "python"));
        Vec::from_iter(steps.into_iter().map(|(_, outcome)| outcome))
    };
    let mut source = Kafka::start_with("2.1.1", &[]);
    for topic in ["sarama", "python"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    assert_eq!(
        run_clients(&source.bootstrap()),
        ["10", "0 to 39", "40 to 79"]
    );

    let mut tarn = mirrored(&source, &[("sarama", 1), ("python", 1)]);
    for (name, offset) in [("sarama", 10), ("python", 80)] {
        wait::until(3 * SOON, "the group's offset is mirrored", || {
            let found = tarn
                .cluster()
                .call("group_offset", json!({"group": name, "topic": name}));
            (found["offset"] == offset)
                .then_some(())
                .ok_or(found.to_string())
        });
    }
    let features = checked_features(&tarn);
    assert!(features.contains("Offsets in ZooKeeper"), "{features}");
    source.kill();
    let failover = mirror_command(&tarn, "failover m --all --yes");
    assert!(failover["error"].is_null(), "{failover}");

    assert_eq!(
        run_clients(&tarn.bootstrap()),
        ["10", "80 to 119", "120 to 159"]
    );
    assert_eq!(
        run_clients(&tarn.bootstrap()),
        ["10", "160 to 199", "200 to 239"]
    );
    tarn.check_healthy();
}
