//! A node is down during an unclean election on the source. It truncates when it returns, and then
//! uploads as the leader, although its disk has the lost records for the time of its absence.

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{ElectLeadersRequest, TopicName};
use serde_json::json;
use tarn_tests::cluster::{self, SETTLE_LIMIT, TarnCluster};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{ARCHIVE, await_uploaded, directory_bucket, next_point, succeeds, time_text};

const TOPIC: &str = "orders";
/// Its records make a point differ from the previous one, which would not be uploaded otherwise.
const OTHER_TOPIC: &str = "other";
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The time of a restore point, and what a consumer read from Kafka then.
type Point = (i64, Vec<String>);

/// Repeats an election until `id` leads. `port` is that of a running broker.
fn elect(port: u16, election_type: i8, id: i32) {
    let partition = TopicPartitions::default()
        .with_topic(TopicName(TOPIC.into()))
        .with_partitions(vec![0]);
    let request = ElectLeadersRequest::default()
        .with_election_type(election_type)
        .with_topic_partitions(Some(vec![partition]));
    wait::until(SETTLE_LIMIT, &format!("broker {id} leads"), || {
        let response = RawClient::connect(port).and_then(|mut it| it.call(2, &request));
        let found = cluster::partitions(([127, 0, 0, 1], port).into(), TOPIC);
        let is_leader = found.as_ref().is_ok_and(|it| it[0].leader_id == id);
        is_leader
            .then_some(())
            .ok_or(format!("{found:?} {response:?}"))
    });
}

/// Appends to a topic, and waits until the bucket has a point with these records.
fn append(source: &Cluster, nodes: &TarnCluster, topic: &str, count: u32) -> Point {
    source.produce_many(topic, 1, count, 100, json!({}));
    let (at, records) = (&nodes.bootstrap(), source.consume(topic, 0, true));
    wait::until(SETTLE_LIMIT, "the mirror catches up", || {
        let found = nodes.cluster().try_call("consume", json!({"topic": topic}));
        let is_equal = found
            .as_ref()
            .is_ok_and(|it| it["records"] == json!(records));
        is_equal.then_some(()).ok_or(format!("{found:?}"))
    });
    let point_ms = next_point(at);
    (point_ms, source.consume(TOPIC, 0, true))
}

#[test]
fn a_node_that_truncates_late_changes_no_restore_point() {
    let controller = Kafka::start();
    let (mut ahead, mut behind) = (controller.join(2), controller.join(3));
    let source = &controller.cluster();
    source.call(
        "create_topic",
        json!({"topic": TOPIC, "assignment": [[2, 3]]}),
    );
    source.call(
        "create_topic",
        json!({"topic": OTHER_TOPIC, "assignment": [[1]]}),
    );
    source.produce_many(TOPIC, 1, 20, 100, json!({"acks": "all"}));
    behind.stop();

    let bucket = Scratch::new("bucket");
    let settings = directory_bucket(bucket.path());
    let mut nodes = TarnCluster::start(&settings.pairs());
    let (at, from) = (&nodes.bootstrap(), &source.bootstrap);
    succeeds(at, &format!("create m --source {from} {ARCHIVE}"));
    succeeds(
        at,
        &format!("add m {TOPIC} {OTHER_TOPIC} --replication-factor 3"),
    );
    let mut points = vec![append(source, &nodes, TOPIC, 10)];
    nodes.assert_same_bytes(TOPIC, 1);
    let absent = nodes.partitions(TOPIC).unwrap()[0].replica_nodes[0].0;
    nodes.node(absent).stop();

    ahead.stop();
    behind.restart();
    elect(controller.port(), UNCLEAN, 3);
    points.push(append(source, &nodes, TOPIC, 15));
    assert_ne!(points[0].1[20], points[1].1[20]);
    append(source, &nodes, OTHER_TOPIC, 1);
    await_uploaded(at, points[1].0);
    // This point is after the last upload of the partition, and before the late truncation.
    points.push(append(source, &nodes, OTHER_TOPIC, 1));

    nodes.restart(absent);
    nodes.await_in_sync(TOPIC);
    elect(nodes.placement(absent).port, PREFERRED, absent);
    points.push(append(source, &nodes, TOPIC, 5));
    append(source, &nodes, OTHER_TOPIC, 1);
    await_uploaded(at, points[3].0);

    let empty = Tarn::start_with(&settings.pairs());
    for here in [nodes.cluster(), empty.cluster()] {
        for (index, (point_ms, expected)) in points.iter().enumerate() {
            let options = format!("--to {} --prefix r{index}.", time_text(*point_ms));
            succeeds(&here.bootstrap, &format!("restore m {TOPIC} {options}"));
            let restored = here.consume(&format!("r{index}.{TOPIC}"), 0, true);
            assert_eq!(restored, *expected, "point {index} on {}", here.bootstrap);
        }
    }
    nodes.check_healthy();
}
