//! Three nodes of an earlier release that were all killed, and their source.
//!
//! Mirror `dr` copies the topic `live`, and has failed over the topic `moved`. Both have three
//! replicas. The group `synced` has its offsets from the source, and `readers` has committed here.

use std::net::Ipv4Addr;

use serde_json::{Value, json};
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, partitions, storage_format};
use tarn_tests::driver::Cluster;
use tarn_tests::ports::{Placement, placements, placements_at};
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::{segments, wait};

use super::fixtures::{self, ARCHIVED_SETTINGS, SECOND, SIXTH, open, start_former, unpack};
use super::{OLDEST_FORMAT, await_log, format_level, former_program, install, run, succeeds};

const NODES: usize = 3;
const PARTITIONS: i32 = 3;
const LIVE: &str = "live";
const MOVED: &str = "moved";
/// Each group, its topic, and its offset in every partition.
const GROUPS: [(&str, &str, i64); 2] = [("synced", LIVE, 1), ("readers", MOVED, 4)];
/// The configs that both topics have from the source.
const TOPIC_CONFIGS: [(&str, &str); 2] = [("retention.ms", "-1"), ("max.message.bytes", "500000")];
const REPLICATED: [(&str, &str); 3] = [
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
];
/// The nodes have stored each other's addresses. No other test listens on this host.
const RECORDED_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 92, 1);

fn archive_name(id: i32) -> String {
    format!("nodes-{id}")
}

fn configure(scratch: &Scratch, placement: &Placement, settings: &[(&str, &str)]) {
    let all = [&ARCHIVED_SETTINGS[..], &REPLICATED, settings].concat();
    write_config(scratch.path(), placement, &all);
}

/// Waits until every node sees all replicas of the topics in sync.
fn await_in_sync(nodes: &mut [Tarn], topics: &[&str]) {
    nodes.iter_mut().for_each(Tarn::await_ready);
    for node in nodes.iter() {
        for topic in topics {
            wait::until(SETTLE_LIMIT, &format!("{topic} is in sync"), || {
                let all = partitions(node.address(), topic).map_err(|error| error.to_string())?;
                let mut states = all.iter();
                let is_whole = states.all(|it| it.leader_id.0 > 0 && it.isr_nodes.len() == NODES);
                is_whole.then_some(()).ok_or(format!("{all:?}"))
            });
        }
    }
}

fn await_whole(nodes: &mut [Tarn]) {
    let topics = [LIVE, MOVED, "__consumer_offsets", "__mirror_state"];
    await_in_sync(nodes, &topics);
    for (topic, state) in [(LIVE, "MIRRORING"), (MOVED, "STOPPED")] {
        nodes[0].await_state("dr", state, SETTLE_LIMIT, |row| row["topic"] == topic);
    }
}

fn await_equal_replicas(nodes: &[Tarn]) {
    for topic in [LIVE, MOVED] {
        for partition in 0..PARTITIONS {
            let dirs = Vec::from_iter(nodes.iter().map(|it| it.partition_dir(topic, partition)));
            for pair in dirs.windows(2) {
                wait::until(SETTLE_LIMIT, "the replicas are equal", || {
                    segments::same(&pair[0], &pair[1]).map_err(|error| format!("{error:#}"))
                });
            }
        }
    }
}

fn records(cluster: &Cluster, topic: &str) -> Vec<Vec<String>> {
    Vec::from_iter((0..PARTITIONS).map(|partition| cluster.consume(topic, partition, true)))
}

fn topics(cluster: &Cluster) -> Value {
    let topic = |name| json!({"id": cluster.topic_id(name), "records": records(cluster, name)});
    json!({LIVE: topic(LIVE), MOVED: topic(MOVED)})
}

fn await_offsets(cluster: &Cluster) {
    for (group, topic, offset) in GROUPS {
        for partition in 0..PARTITIONS {
            let request = json!({"group": group, "topic": topic, "partition": partition});
            wait::until(SETTLE_LIMIT, &format!("{group} is at {offset}"), || {
                let found = cluster.try_call("group_offset", request.clone());
                let is_there = found.as_ref().is_ok_and(|it| it["offset"] == offset);
                is_there.then_some(()).ok_or(format!("{found:?}"))
            });
        }
    }
}

fn assert_content(nodes: &mut [Tarn], recorded: &Value) {
    await_whole(nodes);
    let cluster = nodes[0].cluster();
    assert_eq!(topics(&cluster), *recorded);
    await_offsets(&cluster);
    for topic in [LIVE, MOVED] {
        let described = cluster.call("topic_config", json!({"topic": topic}));
        for (name, value) in TOPIC_CONFIGS {
            assert_eq!(described["configs"][name], value, "{name} of {topic}");
        }
    }
    await_equal_replicas(nodes);
}

#[test]
fn three_killed_nodes_of_the_second_release_keep_their_data_and_their_mirror() {
    upgrade(SECOND);
}

#[test]
fn three_killed_nodes_of_the_sixth_release_keep_their_data_and_their_mirror() {
    upgrade(SIXTH);
}

fn upgrade(release: &str) {
    let recorded = fixtures::read_json(release, "nodes");
    let mut source = open(release, "nodes-source", &[]);
    let address = source.bootstrap();
    // The stored address of the source may belong to another process by now.
    let allowed = [("mirror.source.allowed.addresses", address.as_str())];
    let launch = |placement: &Placement| {
        let scratch = unpack(release, &archive_name(placement.id));
        configure(&scratch, placement, &allowed);
        Tarn::launch_in(scratch, placement)
    };
    // Neither a dead voter nor a kill during the first start holds the migration up.
    let places = placements(NODES);
    let mut nodes = Vec::from_iter(places[..2].iter().map(launch));
    await_log(&mut nodes[0], "waiting to raise the format level");
    nodes[0].kill();
    nodes[0].launch_again();
    nodes.iter_mut().for_each(Tarn::await_ready);
    assert_eq!(format_level(&nodes[0]), OLDEST_FORMAT);
    nodes.push(launch(&places[2]));
    await_in_sync(&mut nodes, &[MOVED]);
    let moved = format!("bootstrap.servers={address}");
    nodes[0].mirrors_ok(&["--alter", "--mirror", "dr", "--add-config", &moved]);
    assert_content(&mut nodes, &recorded);
    for node in &mut nodes {
        let log = node.process().output();
        assert!(!log.contains("older than this broker's last run"), "{log}");
    }

    nodes.iter_mut().for_each(Tarn::kill);
    nodes.iter_mut().for_each(Tarn::launch_again);
    assert_content(&mut nodes, &recorded);

    // Copying resumes, and the topic that has failed over stays writable.
    let (origin, cluster) = (source.cluster(), nodes[0].cluster());
    origin.produce_many(LIVE, PARTITIONS, 3, 8, json!({}));
    nodes[0].await_caught_up(&origin, LIVE, PARTITIONS, SETTLE_LIMIT);
    assert_eq!(records(&cluster, LIVE), records(&origin, LIVE));
    let before = records(&cluster, MOVED);
    cluster.produce_many(MOVED, PARTITIONS, 3, 8, json!({}));
    for (after, before) in records(&cluster, MOVED).iter().zip(before) {
        assert_eq!(after[..after.len() - 1], before);
    }
    await_equal_replicas(&nodes);
    source.check_healthy();
    nodes.iter_mut().for_each(Tarn::check_healthy);
}

#[test]
fn one_of_these_nodes_recovers_the_quorum_before_its_first_start() {
    for release in [SECOND, SIXTH] {
        let (scratch, places) = (unpack(release, &archive_name(1)), placements(NODES));
        let no_source = [("mirror.source.allowed.addresses", "127.0.0.1:1")];
        configure(&scratch, &places[0], &no_source);
        let recover = "storage recover-quorum --config server.properties --lost 2,3 --execute";
        succeeds(run(program(), scratch.path(), recover));
        let mut node = Tarn::launch_in(scratch, &places[0]);
        node.await_ready();
        assert_eq!(format_level(&node), OLDEST_FORMAT);
        let cluster = node.cluster();
        assert_eq!(topics(&cluster), fixtures::read_json(release, "nodes"));
        await_offsets(&cluster);
        node.check_healthy();
    }
}

fn commit(cluster: &Cluster, (group, topic, offset): (&str, &str, i64)) {
    for partition in 0..PARTITIONS {
        let commit =
            json!({"group": group, "topic": topic, "partition": partition, "offset": offset});
        cluster.call("commit_offset", commit);
    }
}

fn populate(source: &Cluster, node: &Tarn) {
    let [synced, readers] = GROUPS;
    for topic in [LIVE, MOVED] {
        source.create_topic(topic, PARTITIONS, Value::from_iter(TOPIC_CONFIGS));
        source.produce_many(topic, PARTITIONS, 9, 8, json!({}));
    }
    commit(source, synced);
    node.create_mirror("dr", &source.bootstrap, &[]);
    for topic in [LIVE, MOVED] {
        node.add_topics("dr", topic);
        node.await_caught_up(source, topic, PARTITIONS, SETTLE_LIMIT);
    }
    node.mirrors_ok(&["--remove", "--mirror", "dr", "--topic", MOVED, "--wait"]);
    let cluster = node.cluster();
    cluster.produce_many(MOVED, PARTITIONS, 9, 8, json!({}));
    commit(&cluster, readers);
}

#[test]
#[ignore = "rewrites the nodes of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let mut source = start_former(Scratch::new("source"), &[]);
    let launch = |placement: &Placement| {
        let scratch = Scratch::new("node");
        configure(&scratch, placement, &[]);
        succeeds(storage_format(scratch.path(), CLUSTER_ID));
        install(scratch.path(), &former_program());
        Tarn::launch_in(scratch, placement)
    };
    let mut nodes = Vec::from_iter(placements_at(&[RECORDED_HOST; NODES]).iter().map(launch));
    for node in &mut nodes {
        node.await_ready();
        wait::until(SETTLE_LIMIT, "all nodes have registered", || {
            let count = tarn_tests::cluster::brokers(node.address()).ok();
            (count == Some(NODES))
                .then_some(())
                .ok_or(format!("{count:?}"))
        });
    }
    populate(&source.cluster(), &nodes[0]);
    let recorded = topics(&nodes[0].cluster());
    assert_content(&mut nodes, &recorded);
    nodes.iter_mut().for_each(Tarn::kill);
    source.stop();
    fixtures::archive(&release, "nodes-source", source.dir());
    for (id, node) in (1..).zip(&nodes) {
        fixtures::archive(&release, &archive_name(id), node.dir());
    }
    fixtures::write_json(&release, "nodes", &recorded);
}
