//! `tarn storage recover-quorum` after the permanent loss of a majority.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, quorum_voters, wipe};
use tarn_tests::ports::{Placement, placements};
use tarn_tests::process::{Output, Scratch};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program, run_mirror, write_config};
use tarn_tests::{raw, segments, wait};

use super::{fails, run, succeeds};
use crate::archive::{self, directory_bucket};

const SMALL: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "5"),
    ("mirror.state.topic.num.partitions", "2"),
];

fn recover(node: &Tarn, arguments: &str) -> Output {
    let command = format!("storage recover-quorum --config server.properties --lost {arguments}");
    run(program(), node.dir(), &command)
}

/// The option that names the metadata of a node.
fn copy_of(node: &Tarn) -> String {
    format!("--survivor {}", node.dir().join("data").display())
}

/// The heading under which the report lists a topic.
fn verdict<'a>(report: &'a str, topic: &str) -> &'a str {
    let section = report
        .split("\n\n")
        .find(|it| it.contains(&format!("  {topic}: ")));
    section
        .unwrap_or_else(|| panic!("{report}"))
        .split(':')
        .next()
        .unwrap()
}

fn fill(cluster: &TarnCluster, topic: &str, replicas: &[i32]) {
    cluster.cluster().call(
        "create_topic",
        json!({"topic": topic, "assignment": [replicas]}),
    );
    cluster.await_in_sync(topic);
    cluster.cluster().produce_many(topic, 1, 10, 8, json!({}));
}

/// No node sees another one fail.
fn kill_at_once(cluster: &mut TarnCluster, ids: &[i32]) {
    ids.iter()
        .for_each(|id| cluster.node(*id).process().freeze(true));
    ids.iter().for_each(|id| cluster.node(*id).kill());
}

fn group(name: &str) -> Value {
    json!({"group": name, "topic": "orders", "partition": 0, "offset": 7})
}

#[test]
fn one_survivor_of_three_serves_fails_over_and_grows_again() {
    let mut source = Tarn::start();
    source.cluster().create_topic("copy", 1, json!({}));
    source.cluster().produce_many("copy", 1, 10, 8, json!({}));
    let mut cluster = TarnCluster::start(&SMALL);
    fill(&cluster, "elsewhere", &[2, 3]);
    fill(&cluster, "orders", &[2, 3, 1]);
    cluster.cluster().call("commit_offset", group("g"));
    cluster
        .node(1)
        .create_mirror("dr", &source.bootstrap(), &[]);
    cluster.node(1).add_topics("dr", "copy");
    cluster
        .node(1)
        .await_caught_up(&source.cluster(), "copy", 1, SETTLE_LIMIT);
    let topics = ["orders", "copy"];
    let before = topics.map(|topic| cluster.cluster().consume(topic, 0, true));
    fails(
        &recover(cluster.node(1), "2,3 --execute"),
        "this node is running",
    );
    source.kill();
    cluster.node(1).kill();
    fails(
        &recover(cluster.node(1), "2,3 --execute"),
        "Node 2 accepts connections",
    );
    kill_at_once(&mut cluster, &[2, 3]);

    let survivor = cluster.node(1);
    fails(&recover(survivor, "2 --execute"), "no recovery is needed");
    fails(&recover(survivor, "2,33 --execute"), "lists 33");
    fails(&recover(survivor, "1,2 --execute"), "lists 1");
    let report = succeeds(recover(survivor, "2,3"));
    assert_eq!(verdict(&report, "orders"), "IN SYNC");
    assert_eq!(verdict(&report, "elsewhere"), "NO REPLICA");
    succeeds(recover(survivor, "2,3 --execute"));
    fails(&recover(survivor, "2,3 --execute"), "lists 2");
    survivor.restart();
    let alone = survivor.cluster();
    assert_eq!(topics.map(|topic| alone.consume(topic, 0, true)), before);
    assert_eq!(alone.call("group_offset", group("g"))["offset"], 7);
    survivor.mirrors_ok(&["--remove", "--mirror", "dr", "--topic", "copy", "--wait"]);
    for topic in topics {
        alone.produce_many(topic, 1, 5, 8, json!({}));
    }
    survivor.stop();
    survivor.restart();
    assert_eq!(
        topics.map(|topic| alone.consume(topic, 0, true).len()),
        [15, 15]
    );
    alone.call("delete_topic", json!({"topic": "elsewhere"}));

    let (broker, controller) = (
        survivor.address(),
        survivor.controller_address().to_string(),
    );
    let joining = [
        ("controller.quorum.bootstrap.servers", controller.as_str()),
        ("controller.quorum.auto.join.enable", "true"),
    ];
    for id in [2, 3] {
        let mut placement = cluster.placement(id);
        placement.voters.clear();
        let node = cluster.node(id);
        wipe(node);
        write_config(node.dir(), &placement, &joining);
        let format = format!("storage format -t {CLUSTER_ID} -c server.properties -N");
        succeeds(run(program(), node.dir(), &format));
        node.restart();
    }
    wait::until(SETTLE_LIMIT, "three voters", || {
        match quorum_voters(broker) {
            Ok(voters) if voters == [1, 2, 3] => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    fill(&cluster, "new", &[2, 3, 1]);
    cluster.assert_same_bytes("new", 1);
    cluster.check_healthy();
}

#[test]
fn a_second_survivor_discards_newer_metadata_only_on_request() {
    let mut cluster = TarnCluster::start_of(5, &SMALL);
    fill(&cluster, "orders", &[3, 2, 1]);
    fill(&cluster, "stale", &[3, 4, 1]);
    cluster.cluster().call("commit_offset", group("g"));
    cluster.node(1).stop();
    for topic in ["orders", "stale"] {
        cluster.cluster().produce_many(topic, 1, 5, 8, json!({}));
    }
    fill(&cluster, "later", &[2, 3]);
    kill_at_once(&mut cluster, &[2, 3, 4, 5]);

    fails(
        &recover(cluster.node(1), "3,4,5 --execute"),
        "may have later metadata: 2.",
    );
    let with_copy = format!("3,4,5 {}", copy_of(cluster.node(2)));
    let report = succeeds(recover(cluster.node(1), &with_copy));
    assert_eq!(verdict(&report, "later"), "IN SYNC");
    fails(
        &recover(cluster.node(1), "3,4,5 --discard-metadata 3"),
        "lists 3",
    );
    let discarding = "3,4,5 --discard-metadata 2 --execute";
    let report = succeeds(recover(cluster.node(1), discarding));
    assert_eq!(verdict(&report, "orders"), "IN SYNC");
    assert_eq!(verdict(&report, "stale"), "OUT OF SYNC");
    cluster.restart(1);
    cluster.restart(2);
    cluster.await_in_sync("orders");
    let clients = cluster.node(2).cluster();
    clients.produce_many("orders", 1, 1, 8, json!({}));
    assert_eq!(clients.consume("orders", 0, true).len(), 16);
    assert_eq!(clients.consume("stale", 0, true).len(), 10);
    // These names cover all five partitions of the offsets topic.
    for name in ["a", "b", "c", "d", "e"] {
        clients.call("commit_offset", group(name));
    }
    // The recovered metadata lacks this topic, but its records are not deleted.
    let mut files = fs::read_dir(cluster.node(2).dir().join("data")).unwrap();
    assert!(files.any(|file| {
        file.unwrap()
            .file_name()
            .to_string_lossy()
            .starts_with("later-0")
    }));
    cluster.node(1).check_healthy();
    cluster.node(2).check_healthy();
}

#[test]
fn a_separate_broker_keeps_its_data_when_a_dynamic_quorum_is_recovered() {
    let places = placements(4);
    let address = |at: &Placement| format!("{}:{}", at.host, at.controller_port);
    let servers: Vec<String> = places[..3].iter().map(address).collect();
    let voter = |(id, server): (u8, &String)| format!("{id}@{server}:{}", raw::id_text([id; 16]));
    let voters: Vec<String> = (1..).zip(&servers).map(voter).collect();
    let mut nodes = Vec::new();
    for mut place in places {
        place.voters.clear();
        let (role, listener, first) = match place.id {
            4 => (
                "broker",
                format!("PLAINTEXT://{}:{}", place.host, place.port),
                "-N".to_owned(),
            ),
            _ => (
                "controller",
                format!("CONTROLLER://{}", address(&place)),
                format!("-I {}", voters.join(",")),
            ),
        };
        let settings = [
            ("process.roles", role),
            ("listeners", &listener),
            ("advertised.listeners", &listener),
            ("controller.quorum.bootstrap.servers", &servers.join(",")),
        ];
        let scratch = Scratch::new(role);
        write_config(scratch.path(), &place, &settings);
        let format = format!("storage format -t {CLUSTER_ID} -c server.properties {first}");
        succeeds(run(program(), scratch.path(), &format));
        nodes.push(Tarn::launch_in(scratch, &place));
    }
    // With controller 1 down, every commit includes controller 3.
    nodes[0].kill();
    super::await_log(&mut nodes[3], " started ");
    let clients = nodes[3].cluster();
    clients.create_topic("orders", 1, json!({}));
    clients.produce_many("orders", 1, 10, 8, json!({}));
    nodes[1..].iter_mut().for_each(Tarn::kill);

    fails(&recover(&nodes[3], "1,2"), "process.roles");
    let with_copy = format!("1,2 {} --execute", copy_of(&nodes[3]));
    let report = succeeds(recover(&nodes[2], &with_copy));
    assert_eq!(verdict(&report, "orders"), "IN SYNC");
    nodes[2].launch_again();
    nodes[3].restart();
    clients.produce_many("orders", 1, 1, 8, json!({}));
    assert_eq!(clients.consume("orders", 0, true).len(), 11);
    nodes[2..].iter_mut().for_each(Tarn::check_healthy);
}

const TIERED_RECORDS: u32 = 5_000;

/// Broker 1 tiers a mirror topic while controller 2 is stopped. Then all nodes are killed.
fn tiered_without_controller_2(source: &Tarn, bucket: &Path) -> TarnCluster {
    let at_source = source.cluster();
    at_source.create_topic("t", 1, json!({"segment.bytes": "1048576"}));
    at_source.produce_many("t", 1, TIERED_RECORDS, 1_000, json!({}));
    let mut cluster = TarnCluster::start_separate(1, 3, |_| {
        directory_bucket(bucket)
            .set("log.local.retention.bytes", 1 << 20)
            .set("default.replication.factor", 1)
            .set("min.insync.replicas", 1)
            .set("offsets.topic.replication.factor", 1)
    });
    let at = &cluster.bootstrap();
    let create = format!("create m --source {}", source.bootstrap());
    archive::succeeds(at, &format!("{create} --set mirror.archive.retention.ms=0"));
    archive::succeeds(at, "add m t");
    cluster
        .node(1)
        .await_caught_up(&at_source, "t", 1, SETTLE_LIMIT);
    // With controller 4 down, every commit includes controller 2.
    cluster.node(4).stop();
    archive::succeeds(at, "config m --set mirror.check.interval.ms=0 --yes");
    cluster.node(4).launch_again();
    cluster.node(2).stop();
    let tiering = "config m --set mirror.remote.storage.enable=true --yes";
    archive::succeeds(at, tiering);
    wait::until(SETTLE_LIMIT, "records have left the disk", || {
        let batches = segments::batches(&cluster.partition_dir(1, "t", 0));
        let batches = batches.map_err(|error| error.to_string())?;
        let start = batches.first().ok_or("no batches")?.base_offset;
        (start > 2_000).then_some(()).ok_or(start.to_string())
    });
    cluster.node(1).stop();
    kill_at_once(&mut cluster, &[3, 4]);
    cluster
}

#[test]
fn tiered_records_survive_if_only_a_broker_knows_of_the_tiering() {
    let (source, bucket) = (Tarn::start(), Scratch::new("bucket"));
    let mut cluster = tiered_without_controller_2(&source, bucket.path());
    let copy = copy_of(cluster.node(1));
    let controller = cluster.node(2);
    assert!(succeeds(recover(controller, "3,4")).contains("--survivor DIR"));
    fails(&recover(controller, "3,4 --execute"), "--survivor DIR");
    for (wrong, reason) in [
        (copy_of(&source), "belongs to cluster"),
        (copy_of(controller), "second directory of node 2"),
        (format!("{copy} {copy}"), "second directory of node 1"),
        (format!("{copy}/t-0"), "must contain meta.properties"),
    ] {
        let arguments = format!("3,4 {wrong} --execute");
        fails(&recover(controller, &arguments), reason);
    }
    let report = succeeds(recover(controller, &format!("3,4 {copy} --execute")));
    assert!(report.contains("The metadata of node 1 ends"), "{report}");
    controller.launch_again();
    cluster.restart(1);
    let broker = cluster.node(1);
    broker.await_caught_up(&source.cluster(), "t", 1, SETTLE_LIMIT);
    assert_eq!(
        broker.cluster().consume("t", 0, true).len(),
        TIERED_RECORDS as usize
    );
    archive::succeeds(&broker.bootstrap(), "verify m");
    broker.check_healthy();
}

#[test]
fn a_copy_whose_tiering_was_lost_is_neither_healthy_nor_verified() {
    let (source, bucket) = (Tarn::start(), Scratch::new("bucket"));
    let mut cluster = tiered_without_controller_2(&source, bucket.path());
    let discarding = "3,4 --discard-metadata 1 --execute";
    succeeds(recover(cluster.node(2), discarding));
    cluster.node(2).launch_again();
    cluster.restart(1);
    let at = &cluster.bootstrap();
    for (line, code) in [("check m", 4), ("verify m", 1), ("status m", 0)] {
        wait::until(SETTLE_LIMIT, line, || {
            let output = run_mirror(at, &format!("{line} --json"));
            let is_told = output.code == code && output.stdout.contains("lacks the offsets 0 to");
            is_told.then_some(()).ok_or(format!("{output:?}"))
        });
    }
    let status = archive::succeeds(at, "status m");
    assert_eq!(status["mirrors"][0]["verdict"]["diagnosis"], "problems");

    cluster
        .cluster()
        .call("delete_topic", json!({"topic": "t"}));
    archive::succeeds(at, "add m t");
    let broker = cluster.node(1);
    broker.await_caught_up(&source.cluster(), "t", 1, SETTLE_LIMIT);
    assert_eq!(
        broker.cluster().consume("t", 0, true).len(),
        TIERED_RECORDS as usize
    );
    archive::succeeds(at, "verify m");
}

#[test]
fn a_broker_that_a_recovery_has_left_out_keeps_its_metadata() {
    let mut cluster = TarnCluster::start_separate(1, 3, |_| Settings::default());
    // With controller 4 down, every commit includes controller 2.
    cluster.node(4).stop();
    let request = json!({"topic": "known", "assignment": [[1]]});
    cluster.cluster().call("create_topic", request);
    kill_at_once(&mut cluster, &[1, 2, 3]);
    succeeds(recover(cluster.node(2), "1,3,4 --execute"));
    cluster.node(2).launch_again();

    let broker = cluster.node(1);
    let log = broker.dir().join("data/__cluster_metadata-0");
    let before = segments::batches(&log).unwrap().len();
    broker.launch_again();
    assert!(!broker.process().wait(SETTLE_LIMIT).unwrap().success());
    let output = broker.process().output();
    assert!(output.contains("recovered without this node"), "{output}");
    assert_eq!(segments::batches(&log).unwrap().len(), before);
    fs::rename(&log, broker.dir().join("former-metadata")).unwrap();
    broker.restart();
    broker.check_healthy();
}
