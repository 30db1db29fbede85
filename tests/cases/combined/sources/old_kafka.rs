//! Real Kafka brokers with ZooKeeper. The steps on 2.1.1 share one broker, which is slow to start.

use std::fs;
use std::time::Duration;

use serde_json::json;
use tarn_tests::jars::{self, Logging};
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::{process, segments, wait};

use super::{LIMIT, await_reason};
use crate::fixture::{assert_same_bytes, mirrored};

#[test]
fn kafka_2_1_is_mirrored_through_quotas_segment_rolls_reassignments_and_recreation() {
    // Three windows of one second: a response above 2.4 MB is never sent.
    let quota = [
        ("quota.consumer.default", "800000"),
        ("quota.window.num", "3"),
    ];
    let source = Kafka::start_with("2.1.1", &quota);
    let tarn = mirrored(&source, &[]);
    segment_boundaries_are_crossed(&source, &tarn);
    tracking_creates_no_internal_topic(&source, &tarn);
    a_reassignment_does_not_stop_the_mirror(&source, &tarn);
    a_backlog_above_the_quota_window_is_copied(&source, &tarn);
    a_topic_recreated_with_fewer_partitions_fails_as_a_whole(&source, &tarn);
}

fn segment_boundaries_are_crossed(source: &Kafka, tarn: &Tarn) {
    let cluster = source.cluster();
    cluster.create_topic("rolled", 1, json!({"segment.bytes": "20000"}));
    tarn.add_topics("m", "rolled");
    for _ in 0..3 {
        tarn.mirrors_ok(&["--pause", "--mirror", "m", "--topic", "rolled", "--wait"]);
        cluster.produce_many("rolled", 1, 2, 15_000, json!({}));
        tarn.mirrors_ok(&["--resume", "--mirror", "m", "--topic", "rolled"]);
        tarn.await_caught_up(&cluster, "rolled", 1, LIMIT);
    }
    assert_same_bytes(source, tarn, "rolled", 0);
}

fn tracking_creates_no_internal_topic(source: &Kafka, tarn: &Tarn) {
    wait::until(LIMIT, "a consistent point", || {
        let preview = "--remove --mirror m --all-topics --consistent --dry-run";
        let output = tarn.mirrors(&Vec::from_iter(preview.split(' ')));
        let has_point = output.code == 0 && output.stderr.contains("The consistent point is");
        has_point.then_some(()).ok_or(output.stderr)
    });
    for topic in ["__consumer_offsets", "__transaction_state"] {
        assert!(!source.partition_dir(topic, 0).exists(), "{topic}");
    }
}

fn a_reassignment_does_not_stop_the_mirror(source: &Kafka, tarn: &Tarn) {
    let cluster = source.cluster();
    cluster.create_topic("moved", 1, json!({}));
    cluster.produce_many("moved", 1, 100, 100, json!({}));
    tarn.add_topics("m", "moved");
    tarn.await_caught_up(&cluster, "moved", 1, LIMIT);
    // Broker 2 does not exist, so the reassignment never ends.
    let partition = json!({"topic": "moved", "partition": 0, "replicas": [1, 2]});
    let plan = json!({"version": 1, "partitions": [partition]});
    let config = fs::read_to_string(source.data_dir().with_file_name("server.properties")).unwrap();
    let zookeeper = config
        .lines()
        .find_map(|it| it.strip_prefix("zookeeper.connect="))
        .unwrap();
    // The jars of 2.1.1 lack a dependency of the ZooKeeper shell.
    let mut shell = jars::java("2.8.2", 64, &Logging::write(tarn.dir(), "WARN"));
    shell.args(["org.apache.zookeeper.ZooKeeperMain", "-server", zookeeper]);
    shell.args(["create", "/admin/reassign_partitions", &plan.to_string()]);
    let output = process::run(shell, LIMIT).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    wait::until(LIMIT, "the leader has a new epoch", || {
        cluster.produce_many("moved", 1, 100, 100, json!({}));
        let batches = segments::batches(&source.partition_dir("moved", 0)).unwrap();
        (batches.last().unwrap().leader_epoch() > 0)
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    tarn.await_caught_up(&cluster, "moved", 1, LIMIT);
    // The checks before a resume send the epoch too.
    tarn.mirrors_ok(&["--pause", "--mirror", "m", "--topic", "moved", "--wait"]);
    cluster.produce_many("moved", 1, 100, 100, json!({}));
    tarn.mirrors_ok(&["--resume", "--mirror", "m", "--topic", "moved"]);
    tarn.await_caught_up(&cluster, "moved", 1, LIMIT);
    assert_same_bytes(source, tarn, "moved", 0);
}

fn a_backlog_above_the_quota_window_is_copied(source: &Kafka, tarn: &Tarn) {
    source.cluster().create_topic("large", 1, json!({}));
    source
        .cluster()
        .produce_many("large", 1, 4_000, 1_000, json!({}));
    tarn.add_topics("m", "large");
    await_reason(tarn, "the source is throttling this mirror");
    tarn.await_caught_up(&source.cluster(), "large", 1, LIMIT);
    assert_same_bytes(source, tarn, "large", 0);
}

fn a_topic_recreated_with_fewer_partitions_fails_as_a_whole(source: &Kafka, tarn: &Tarn) {
    let cluster = source.cluster();
    let patient = "mirror.source.topic.deletion.after.ms=600000";
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", patient]);
    cluster.create_topic("shrunk", 3, json!({}));
    cluster.produce_many("shrunk", 1, 10, 100, json!({}));
    tarn.add_topics("m", "shrunk");
    tarn.await_caught_up(&cluster, "shrunk", 3, LIMIT);
    cluster.call("delete_topic", json!({"topic": "shrunk"}));
    wait::until(LIMIT, "the topic is recreated", || {
        let created = cluster.try_call("create_topic", json!({"topic": "shrunk", "partitions": 2}));
        created.map_err(|e| e.to_string())
    });
    tarn.await_state("m", "FAILED", LIMIT, |row| row["topic"] == "shrunk");
    assert_eq!(tarn.cluster().end_offset("shrunk", 0), 10);
}

/// Without its only topic, the broker responds as it does while its controller starts.
#[test]
fn an_empty_listing_of_a_source_with_zookeeper_is_not_a_deletion() {
    let source = Kafka::start_with("2.8.2", &[]);
    let cluster = source.cluster();
    cluster.create_topic("only", 1, json!({}));
    let tarn = mirrored(&source, &[("only", 1)]);
    let stop = "mirror.source.topic.deletion.policy=stop";
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", stop]);
    cluster.call("delete_topic", json!({"topic": "only"}));
    wait::until(LIMIT, "a notice about the empty listing", || {
        let notices = tarn.mirrors_ok(&["--describe", "--json"]);
        let is_there = notices.contains("the source lists no topics");
        is_there.then_some(()).ok_or(notices)
    });
    wait::stays(Duration::from_secs(4), "no failover", || {
        let row = tarn.describe("m").remove(0);
        let is_mirroring = row["state"] == "MIRRORING";
        is_mirroring.then_some(()).ok_or(row.to_string())
    });
    cluster.create_topic("other", 1, json!({}));
    tarn.await_state("m", "STOPPED", LIMIT, |_| true);
}

#[test]
fn a_source_that_restarts_without_a_broker_has_lost_no_topic_or_partition() {
    let mut first = Kafka::start_with("2.1.1", &[]);
    let cluster = first.cluster();
    cluster.create_topic("split", 1, json!({}));
    let mut second = first.join(2);
    cluster.call("create_partitions", json!({"topic": "split", "count": 2}));
    cluster.produce_many("split", 2, 10, 10, json!({}));
    assert!(second.partition_dir("split", 1).exists());
    // Kafka picks the broker at random.
    let mut names = (0..30).map(|it| format!("away-{it}"));
    let away = names.find(|name| {
        cluster.create_topic(name, 1, json!({}));
        cluster.produce_many(name, 1, 1, 10, json!({}));
        second.partition_dir(name, 0).exists()
    });
    let topics = [("split", 2), (&away.unwrap(), 1)];
    let tarn = mirrored(&first, &topics);
    second.kill();
    first.kill();
    first.restart();
    wait::stays(Duration::from_secs(10), "nothing fails", || {
        let rows = tarn.describe("m");
        let is_mirroring = rows.iter().all(|it| it["state"] == "MIRRORING");
        is_mirroring.then_some(()).ok_or(format!("{rows:?}"))
    });
    second.restart();
    for (topic, partitions) in topics {
        cluster.produce_many(topic, partitions, 10, 10, json!({}));
        tarn.await_caught_up(&cluster, topic, partitions, LIMIT);
    }
}
