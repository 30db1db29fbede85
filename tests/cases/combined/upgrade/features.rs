//! The format level rises only when every node supports it, and never falls.

use std::time::Duration;

use kafka_protocol::messages::broker_registration_request::Feature;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    BrokerRegistrationRequest, MetadataRequest, UnregisterBrokerRequest, UpdateFeaturesRequest,
};
use serde_json::json;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use super::fixtures::{FIRST, SECOND, open};
use super::{
    FORMAT, LATEST_FORMAT, add_scram_user, call, fails, features, format_level, succeeds, text,
};

/// Registers broker 7 with these features, and returns the error code.
fn register(node: &Tarn, supported: &[(&str, i16, i16)]) -> i16 {
    let feature = |&(name, min, max): &(&str, i16, i16)| {
        Feature::default()
            .with_name(text(name))
            .with_min_supported_version(min)
            .with_max_supported_version(max)
    };
    let request = BrokerRegistrationRequest::default()
        .with_broker_id(7.into())
        .with_cluster_id(
            call(node, 9, &MetadataRequest::default())
                .cluster_id
                .unwrap(),
        )
        .with_incarnation_id(uuid::Uuid::from_bytes([7; 16]))
        .with_features(supported.iter().map(feature).collect());
    let mut controller = RawClient::connect_to(node.controller_address()).unwrap();
    controller.call(4, &request).unwrap().error_code
}

#[test]
fn an_old_broker_prevents_finalizing_and_cannot_register_afterwards() {
    let mut node = open(SECOND, "source", &[]);
    succeeds(features(&node, "upgrade --feature kraft.version=1"));
    let old = ("metadata.version", 30, 30);
    assert_eq!(register(&node, &[("metadata.version", 7, 8)]), 35);
    assert_eq!(register(&node, &[old]), 0);
    fails(&features(&node, "upgrade"), "broker 7 does not support");
    fails(
        &features(&node, "upgrade --dry-run"),
        "broker 7 does not support",
    );
    let unregister = UnregisterBrokerRequest::default().with_broker_id(7.into());
    assert_eq!(call(&node, 0, &unregister).error_code, 0);
    succeeds(features(&node, "upgrade --dry-run"));
    assert_eq!(format_level(&node), 0);

    let (address, level) = (node.bootstrap(), format!("{FORMAT}=3"));
    let arguments = [
        "--bootstrap-server",
        &address,
        "upgrade",
        "--feature",
        &level,
    ];
    succeeds(tools::run(
        "org.apache.kafka.tools.FeatureCommand",
        &arguments,
    ));
    assert_eq!(format_level(&node), 3);
    assert_eq!(register(&node, &[old]), 35);
    assert_eq!(register(&node, &[old, (FORMAT, 0, 3)]), 0);
    fails(&features(&node, "upgrade"), "broker 7 does not support");
    assert_eq!(call(&node, 0, &unregister).error_code, 0);
    succeeds(features(&node, "upgrade"));
    assert_eq!(format_level(&node), LATEST_FORMAT);
    succeeds(features(&node, "upgrade"));
    assert_eq!(register(&node, &[old, (FORMAT, 0, LATEST_FORMAT - 1)]), 35);
    assert_eq!(register(&node, &[old, (FORMAT, 0, LATEST_FORMAT)]), 0);
    node.check_healthy();
}

#[test]
fn segment_checkpoints_wait_for_finalizing() {
    let interval = [("log.flush.offset.checkpoint.interval.ms", "100")];
    let (mut node, limit) = (open(SECOND, "source", &interval), Duration::from_secs(30));
    succeeds(features(&node, &format!("upgrade --feature {FORMAT}=3")));
    let (cluster, dir) = (node.cluster(), node.partition_dir("large", 0));
    cluster.create_topic("large", 1, json!({}));
    // A round of checkpoints is complete when the next one has stored a later recovery point.
    for end in [1_000, 2_000] {
        cluster.produce_many("large", 1, 1_000, 1_000, json!({}));
        wait::until(limit, "the recovery point is stored", || {
            let path = dir.with_file_name("recovery-point-offset-checkpoint");
            let points = std::fs::read_to_string(path).unwrap_or_default();
            let is_stored = points.contains(&format!("large 0 {end}"));
            is_stored.then_some(()).ok_or(points)
        });
    }
    let checkpoint = dir.join("segment-checkpoint");
    assert!(!checkpoint.exists());

    succeeds(features(&node, "upgrade"));
    cluster.produce_many("large", 1, 1_000, 1_000, json!({}));
    wait::until(limit, "the segment has a checkpoint", || {
        checkpoint.exists().then_some(()).ok_or(String::new())
    });
    cluster.produce_many("large", 1, 10, 1_000, json!({}));
    node.kill();
    node.launch_again();
    node.await_ready();
    assert_eq!(node.cluster().end_offset("large", 0), 3_010);
    assert!(checkpoint.exists(), "the recovery did not use it");
    node.check_healthy();
}

#[test]
fn a_new_cluster_has_the_newest_format_and_keeps_it() {
    let node = Tarn::start();
    for level in (0..LATEST_FORMAT).chain([LATEST_FORMAT + 1]) {
        for upgrade_type in 1..=3 {
            let update = FeatureUpdateKey::default()
                .with_feature(text(FORMAT))
                .with_max_version_level(level)
                .with_upgrade_type(upgrade_type);
            let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);
            assert_eq!(call(&node, 1, &request).error_code, 95, "level {level}");
        }
    }
    assert_eq!(format_level(&node), LATEST_FORMAT);
}

#[test]
fn scram_users_wait_for_finalizing_only_where_they_would_prevent_a_rollback() {
    assert_eq!(add_scram_user(&open(SECOND, "source", &[]), "bob"), 0);
    let mut node = open(FIRST, "source", &[]);
    node.stop();
    node.restart();
    assert_eq!(add_scram_user(&node, "bob"), 35);
    succeeds(features(&node, "upgrade"));
    assert_eq!(add_scram_user(&node, "bob"), 0);
}
