//! Voters that join and leave by Kafka's own tool while nodes are killed: ours, and a real Kafka.

use std::path::Path;
use std::process::Command;

use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::{tarn, tools, wait};

use super::{COMMAND_MAX, ELECTION_MAX, Kind, Node, all_caught_up, described, field, properties};

fn random_id() -> String {
    let mut command = Command::new(tarn::program());
    command.args(["storage", "random-uuid"]);
    let output = process::run(command, COMMAND_MAX).unwrap();
    output.stdout.trim().to_owned()
}

/// Runs Kafka's tool until it succeeds: the first try may meet an election.
fn change(asked: &Node, node: &Node, arguments: &[&str]) -> Output {
    let controller = format!("127.0.0.1:{}", asked.port);
    let config = properties(&node.dir).display().to_string();
    let start = [
        "--bootstrap-controller",
        &controller,
        "--command-config",
        &config,
    ];
    let arguments = [&start, arguments].concat();
    wait::until(ELECTION_MAX, &format!("{arguments:?}"), || {
        let output = tools::run("org.apache.kafka.tools.MetadataQuorumCommand", &arguments);
        if output.code == 0 {
            Ok(output)
        } else {
            Err(format!("{output:?}"))
        }
    })
}

fn directory_id(node: &Node) -> String {
    let meta = std::fs::read_to_string(node.dir.join("data/meta.properties")).unwrap();
    let id = meta
        .lines()
        .find_map(|line| line.strip_prefix("directory.id="));
    id.unwrap().to_owned()
}

/// Whether the described voters are these, each with its present disk.
fn assert_voters(status: &str, nodes: &[&Node]) {
    let voters = field(status, "CurrentVoters").unwrap();
    assert_eq!(voters.matches("\"id\"").count(), nodes.len(), "{status}");
    for node in nodes {
        assert!(voters.contains(&directory_id(node)), "{status}");
    }
}

/// Three controllers that `--initial-controllers` names, and the line by which others find them.
fn three(dir: &Path, ports: &[u16]) -> (Vec<Node>, String) {
    let servers: Vec<String> = ports
        .iter()
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    let quorum = format!("controller.quorum.bootstrap.servers={}", servers.join(","));
    let voter = |(id, server): (usize, &String)| format!("{id}@{server}:{}", random_id());
    let voters: Vec<String> = (1..).zip(&servers[..3]).map(voter).collect();
    let options = ["--initial-controllers", &voters.join(",")];
    let start = |id: usize| Node::start_with(dir, id, ports[id - 1], Kind::Tarn, &quorum, &options);
    ((1..=3).map(start).collect(), quorum)
}

#[test]
fn kafkas_tool_adds_and_removes_controllers_between_kills() {
    let scratch = Scratch::new("dynamic");
    let ports: Vec<u16> = (0..4).map(|_| free_port()).collect();
    let (mut nodes, quorum) = three(scratch.path(), &ports);
    let (_, status) = all_caught_up(&nodes[0]);
    assert_voters(&status, &[&nodes[0], &nodes[1], &nodes[2]]);

    let options = ["--no-initial-controllers"];
    let mut new = Node::start_with(scratch.path(), 4, ports[3], Kind::Tarn, &quorum, &options);
    let added = change(&nodes[0], &new, &["add-controller"]);
    assert!(added.stdout.contains("Added controller 4"), "{added:?}");

    let (leader, status) = described(&new, None);
    assert_voters(&status, &[&nodes[0], &nodes[1], &nodes[2], &new]);
    let mut killed = nodes.remove(leader - 1);
    killed.process.kill();
    // Three of four are needed now, so the new one has to vote.
    let (next, _) = described(&new, Some(leader));
    assert_ne!(next, leader);
    let (id, directory) = (leader.to_string(), directory_id(&killed));
    let remove = [
        "remove-controller",
        "--controller-id",
        &id,
        "--controller-directory-id",
        &directory,
    ];
    change(&new, &new, &remove);
    let (_, status) = described(&new, None);
    assert_voters(&status, &[&nodes[0], &nodes[1], &new]);

    // A voter that listens elsewhere says so itself.
    let port = free_port();
    new.process.kill();
    let file = properties(&new.dir);
    let text = std::fs::read_to_string(&file).unwrap();
    let moved = text.replace(
        &format!("CONTROLLER://127.0.0.1:{}", new.port),
        &format!("CONTROLLER://127.0.0.1:{port}"),
    );
    assert_ne!(moved, text);
    std::fs::write(&file, moved).unwrap();
    new.port = port;
    new.restart();
    let address = format!("CONTROLLER://127.0.0.1:{port}");
    wait::until(ELECTION_MAX, "the new address is known", || {
        let (_, status) = described(&nodes[0], None);
        status.contains(&address).then_some(()).ok_or(status)
    });

    // The one that was removed comes back, follows, and has no vote.
    killed.restart();
    let status = wait::until(ELECTION_MAX, "the removed controller follows", || {
        let (_, status) = described(&new, None);
        let observers = field(&status, "CurrentObservers").unwrap();
        if observers.contains(&directory) {
            Ok(status)
        } else {
            Err(status)
        }
    });
    assert_voters(&status, &[&nodes[0], &nodes[1], &new]);
}

/// A real Kafka joins three of ours; with one of ours removed and one killed nothing is committed
/// without it.
#[test]
fn a_real_kafka_controller_joins_ours_while_they_run() {
    let scratch = Scratch::new("dynamic-kafka");
    let ports: Vec<u16> = (0..4).map(|_| free_port()).collect();
    let (mut nodes, quorum) = three(scratch.path(), &ports);
    all_caught_up(&nodes[0]);
    let options = ["--no-initial-controllers"];
    let kafka = Node::start_with(scratch.path(), 4, ports[3], Kind::Kafka, &quorum, &options);
    change(&nodes[0], &kafka, &["add-controller"]);
    let directory = directory_id(&nodes[2]);
    let remove = [
        "remove-controller",
        "--controller-id",
        "3",
        "--controller-directory-id",
        &directory,
    ];
    change(&nodes[0], &nodes[0], &remove);
    let (leader, status) = described(&nodes[0], None);
    assert_voters(&status, &[&nodes[0], &nodes[1], &kafka]);
    let killed = if leader == 2 { 2 } else { 1 };
    nodes[killed - 1].process.kill();
    let asked = &nodes[2 - killed];
    let (_, status) = described(asked, Some(killed));
    assert_voters(&status, &[&nodes[0], &nodes[1], &kafka]);
}
