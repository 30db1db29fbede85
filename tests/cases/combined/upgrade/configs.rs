//! Broker configs that worked in an earlier release, or are documented, have their effect.

use std::fs;
use std::path::Path;

use kafka_protocol::messages::OffsetCommitRequest;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use serde_json::json;
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, storage_format};
use tarn_tests::ports::{Placement, placements};
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::{raw, wait};

use super::fixtures::{FIFTH, FIRST, FOURTH, SECOND, SEVENTH, SIXTH, THIRD, recorded};
use super::{alter_brokers, await_log, call, fails, run, succeeds, text};

#[test]
fn configs_that_earlier_releases_accepted_are_accepted_unless_they_promise_security() {
    let mut node = Tarn::start();
    let security = [
        "ssl.",
        "sasl.",
        "listener",
        "principal.",
        "mirror.describe.configs.sensitive",
    ];
    for release in [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH] {
        let recorded = recorded(release);
        let settable = recorded["settable"].as_object().unwrap();
        assert!(settable.len() > 40);
        for (name, value) in settable {
            let is_security = security.iter().any(|prefix| name.starts_with(prefix))
                && !name.starts_with("sasl.login.refresh.");
            let expected = if is_security { 42 } else { 0 };
            assert_eq!(
                alter_brokers(&node, name, value.as_str()),
                expected,
                "{name}"
            );
        }
    }
    await_log(&mut node, "mirror.num.replica.fetchers needs a restart");
    await_log(&mut node, "num.io.threads is stored but has no effect");
    node.stop();
    node.restart();
    node.check_healthy();
}

#[test]
fn a_stored_config_overrides_the_file_after_a_restart() {
    let mut node = Tarn::start_with(&[("log.cleaner.backoff.ms", "86400000")]);
    assert_eq!(
        alter_brokers(&node, "log.cleaner.backoff.ms", Some("50")),
        0
    );
    node.stop();
    node.restart();
    let cluster = node.cluster();
    cluster.create_topic(
        "t",
        1,
        json!({"cleanup.policy": "compact", "segment.ms": "1"}),
    );
    let mut written = 0;
    wait::until(SETTLE_LIMIT, "the cleaner runs", || {
        cluster.produce_many("t", 1, 1, 8, json!({}));
        written += 1;
        let left = cluster.consume("t", 0, false).len();
        (left < written)
            .then_some(())
            .ok_or(format!("{left} records"))
    });
}

fn bootstrap_from(dir: &Path, placement: &Placement, servers: &str) {
    write_config(
        dir,
        placement,
        &[("controller.quorum.bootstrap.servers", servers)],
    );
}

#[test]
fn a_node_that_bootstraps_only_from_itself_starts_its_own_cluster() {
    for (host, has_voters, is_formatted) in [
        ("localhost", false, false),
        ("127.0.0.1", false, true),
        ("localhost", true, false),
    ] {
        let (scratch, mut placement) = (Scratch::new("alone"), placements(1).remove(0));
        if !has_voters {
            placement.voters.clear();
        }
        let (dir, own) = (
            scratch.path(),
            format!("{host}:{}", placement.controller_port),
        );
        bootstrap_from(dir, &placement, &format!("{own},{host}:{}", placement.port));
        fails(
            &run(program(), dir, "server --config server.properties"),
            "is not formatted",
        );
        bootstrap_from(dir, &placement, &own);
        if is_formatted {
            succeeds(storage_format(dir, CLUSTER_ID));
        }
        let mut node = Tarn::launch_in(scratch, &placement);
        node.await_ready();
        let id = node.cluster().create_topic("t", 1, json!({}));
        node.kill();
        node.restart();
        assert_eq!(node.cluster().topic_id("t"), id);
    }
}

#[test]
fn an_idle_node_takes_a_metadata_snapshot_after_the_interval() {
    let node = Tarn::start_with(&[("metadata.log.max.snapshot.interval.ms", "1000")]);
    wait::until(SETTLE_LIMIT, "a snapshot", || {
        let files = fs::read_dir(node.partition_dir("__cluster_metadata", 0)).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        let found = paths.find(|path| path.extension().is_some_and(|e| e == "checkpoint"));
        found.ok_or("none".to_owned())
    });
}

#[test]
fn unstable_api_versions_are_offered_on_request() {
    for (enabled, init_producer_id) in [("false", 5), ("true", 6)] {
        let node = Tarn::start_with(&[("unstable.api.versions.enable", enabled)]);
        assert_eq!(
            raw::api_versions_of(node.address()).unwrap()[&22].1,
            init_producer_id
        );
    }
}

/// With the default of 5 s the commit would fail before the frozen follower leaves the ISR.
#[test]
fn an_offset_commit_waits_for_its_configured_timeout() {
    let settings = [
        ("offsets.commit.timeout.ms", "60000"),
        ("offsets.topic.num.partitions", "1"),
    ];
    let mut cluster = TarnCluster::start(&settings);
    cluster.cluster().create_topic("t", 1, json!({}));
    let offset = json!({"group": "g", "topic": "t", "partition": 0, "offset": 1});
    cluster.cluster().call("commit_offset", offset);
    cluster.await_in_sync("__consumer_offsets");
    let needed = [cluster.coordinator("g"), cluster.controller()];
    let follower = cluster.ids().find(|id| !needed.contains(id)).unwrap();
    cluster.node(follower).process().freeze(true);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text("t").into())
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let request = OffsetCommitRequest::default()
        .with_group_id(text("g").into())
        .with_topics(vec![topic]);
    let response = call(cluster.node(needed[0]), 8, &request);
    cluster.node(follower).process().freeze(false);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
}
