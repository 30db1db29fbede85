//! `tarn storage recover-quorum` after the permanent loss of a majority.

use std::fs;

use serde_json::{Value, json};
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, quorum_voters, wipe};
use tarn_tests::ports::{Placement, placements};
use tarn_tests::process::{Output, Scratch};
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::{raw, wait};

use super::{fails, run, succeeds};

const SMALL: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "5"),
    ("mirror.state.topic.num.partitions", "2"),
];

fn recover(node: &Tarn, arguments: &str) -> Output {
    let command = format!("storage recover-quorum --config server.properties --lost {arguments}");
    run(program(), node.dir(), &command)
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
fn a_second_survivor_with_newer_metadata_follows_the_recovered_node() {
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

    let report = succeeds(recover(cluster.node(1), "3,4,5 --execute"));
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
    let report = succeeds(recover(&nodes[2], "1,2 --execute"));
    assert_eq!(verdict(&report, "orders"), "IN SYNC");
    nodes[2].launch_again();
    nodes[3].restart();
    clients.produce_many("orders", 1, 1, 8, json!({}));
    assert_eq!(clients.consume("orders", 0, true).len(), 11);
    nodes[2..].iter_mut().for_each(Tarn::check_healthy);
}
