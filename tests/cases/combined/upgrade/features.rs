//! The format level rises once no earlier release runs, and never falls.

use kafka_protocol::messages::broker_registration_request::Feature;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    ApiVersionsRequest, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    BrokerRegistrationResponse, DescribeClusterRequest, UpdateFeaturesRequest,
};
use kafka_protocol::protocol::Request;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::ports::placements;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, write_config};
use tarn_tests::wait;

use super::fixtures::{ARCHIVED_SETTINGS, SECOND, unpack};
use super::{FORMAT, LATEST_FORMAT, OLDEST_FORMAT, call, features, format_level, succeeds, text};

const OLD_BROKER: i32 = 7;

fn call_controller<R: Request>(node: &Tarn, version: i16, request: &R) -> R::Response {
    wait::until(SETTLE_LIMIT, "the controller responds", || {
        let client = RawClient::connect_to(node.controller_address());
        let response = client.and_then(|mut client| client.call(version, request));
        response.map_err(|error| error.to_string())
    })
}

fn stored_level(node: &Tarn) -> i16 {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text("test"))
        .with_client_software_version(text("1"));
    let levels = call_controller(node, 3, &request).finalized_features;
    let format = levels
        .iter()
        .find(|feature| feature.name.as_str() == FORMAT);
    format.map_or(0, |feature| feature.max_version_level)
}

/// Registers [`OLD_BROKER`] with these features.
fn register(node: &Tarn, supported: &[(&str, i16, i16)]) -> BrokerRegistrationResponse {
    let feature = |&(name, min, max): &(&str, i16, i16)| {
        Feature::default()
            .with_name(text(name))
            .with_min_supported_version(min)
            .with_max_supported_version(max)
    };
    let cluster = DescribeClusterRequest::default().with_endpoint_type(2);
    let request = BrokerRegistrationRequest::default()
        .with_broker_id(OLD_BROKER.into())
        .with_cluster_id(call_controller(node, 1, &cluster).cluster_id)
        .with_incarnation_id(uuid::Uuid::from_bytes([7; 16]))
        .with_features(supported.iter().map(feature).collect());
    call_controller(node, 4, &request)
}

#[test]
fn a_running_broker_of_an_older_release_delays_the_start_and_cannot_register_afterwards() {
    let (scratch, placement) = (unpack(SECOND, "source"), placements(1).remove(0));
    let listener = format!(
        "CONTROLLER://{}:{}",
        placement.host, placement.controller_port
    );
    // A controller alone does not migrate, so the old broker can join.
    let only = [
        ("process.roles", "controller"),
        ("listeners", &listener),
        ("advertised.listeners", &listener),
    ];
    write_config(scratch.path(), &placement, &only);
    let mut node = Tarn::launch_in(scratch, &placement);
    let dynamic = FeatureUpdateKey::default()
        .with_feature(text("kraft.version"))
        .with_max_version_level(1)
        .with_upgrade_type(1);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![dynamic]);
    assert_eq!(call_controller(&node, 1, &request).error_code, 0);
    let old = ("metadata.version", 30, 30);
    assert_eq!(
        register(&node, &[("metadata.version", 7, 8)]).error_code,
        35
    );
    let registered = register(&node, &[old]);
    assert_eq!(registered.error_code, 0);
    let heartbeat = BrokerHeartbeatRequest::default()
        .with_broker_id(OLD_BROKER.into())
        .with_broker_epoch(registered.broker_epoch)
        .with_current_metadata_offset(registered.broker_epoch)
        .with_want_fence(false);
    assert!(!call_controller(&node, 0, &heartbeat).is_fenced);
    node.kill();

    let endless = [("broker.session.timeout.ms", "3600000")];
    write_config(
        node.dir(),
        &placement,
        &[&ARCHIVED_SETTINGS[..], &endless].concat(),
    );
    node.launch_again();
    super::await_log(&mut node, "node 7 runs a release before 0.5.0");
    // The only voter serves the old broker while it waits.
    let response = call_controller(&node, 0, &heartbeat);
    assert_eq!((response.error_code, response.is_fenced), (0, false));
    assert_eq!(stored_level(&node), 0);

    call_controller(&node, 0, &heartbeat.with_want_fence(true));
    node.await_ready();
    assert_eq!(format_level(&node), OLDEST_FORMAT);
    let described = succeeds(features(&node, "describe"));
    for name in ["transaction", "group", "share", "streams"] {
        let name = format!("{name}.version");
        let line = described.lines().find(|line| line.contains(&name));
        assert!(line.unwrap().ends_with(" 0"), "{described}");
    }
    finalize_once_every_broker_is_upgraded(&node, old);
    node.check_healthy();
}

fn finalize_once_every_broker_is_upgraded(node: &Tarn, metadata: (&str, i16, i16)) {
    let registers = |newest| register(node, &[metadata, (FORMAT, 0, newest)]).error_code;
    assert_eq!([0, OLDEST_FORMAT - 1].map(registers), [35; 2]);
    assert_eq!(registers(OLDEST_FORMAT), 0);
    super::fails(&features(node, "upgrade"), "broker 7 does not support");
    assert_eq!(registers(LATEST_FORMAT), 0);
    succeeds(features(node, "upgrade --dry-run"));
    assert_eq!(format_level(node), OLDEST_FORMAT);
    super::finalize(node);
    super::fails(
        &features(node, "upgrade --feature tarn.format.version=6"),
        "cannot have level 6",
    );
    assert_eq!(registers(OLDEST_FORMAT), 35);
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
