//! One node becomes three while it serves, and a controller gets a new disk, by exactly the
//! commands that `docs/nodes.md` and `docs/operating.md` give.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, quorum_voters, storage_format, wipe};
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::ports::{Placement, on_loopback, placements};
use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::tarn::{Tarn, program, write_config};
use tarn_tests::{tools, wait};

use super::await_more;

const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// The ports of the document.
const CLIENTS: u16 = 9094;
const CONTROLLERS: u16 = 9095;

/// The lines of the shell blocks under a heading of either page.
fn commands(heading: &str) -> Vec<String> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let pages = ["nodes.md", "operating.md"].map(|it| fs::read_to_string(docs.join(it)).unwrap());
    let pages = pages.concat();
    let (_, section) = pages.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = section.lines().take_while(|line| !line.starts_with('#'));
    let section = section.map(str::trim).collect::<Vec<_>>().join("\n");
    let blocks = section.split("```sh\n").skip(1);
    let found: Vec<String> = blocks
        .flat_map(|block| block.lines().take_while(|line| *line != "```"))
        .map(String::from)
        .collect();
    assert!(!found.is_empty(), "no commands under {heading}");
    found
}

/// Somebody who does what the document says, with nodes on this machine.
struct Operator {
    placements: Vec<Placement>,
    /// Folders of nodes that were never started.
    prepared: BTreeMap<i32, Scratch>,
    nodes: BTreeMap<i32, Tarn>,
}

impl Operator {
    fn node(&mut self, id: i32) -> &mut Tarn {
        self.nodes.get_mut(&id).unwrap()
    }

    fn folder(&self, id: i32) -> PathBuf {
        match self.nodes.get(&id) {
            Some(node) => node.dir().to_owned(),
            None => self.prepared[&id].path().to_owned(),
        }
    }

    /// Puts what there is here in place of the names of the document.
    fn here(&self, command: &str) -> String {
        let meta = fs::read_to_string(self.folder(1).join("data/meta.properties")).unwrap();
        let id = meta
            .lines()
            .find_map(|line| line.strip_prefix("cluster.id="));
        let mut command = command.replace("CLUSTER_ID", id.unwrap());
        for place in &self.placements {
            let name = format!("node-{}", place.id);
            let file = self.folder(place.id).join("server.properties");
            for (theirs, ours) in [(CLIENTS, place.port), (CONTROLLERS, place.controller_port)] {
                let ours = format!("127.0.0.1:{ours}");
                command = command.replace(&format!("{name}:{theirs}"), &ours);
            }
            let file = file.display().to_string();
            command = command.replace(&format!("{name}.properties"), &file);
        }
        command
    }

    fn run(&mut self, command: &str) {
        if let Some(file) = command.strip_prefix("tarn server --config node-") {
            let id = file.strip_suffix(".properties").unwrap().parse().unwrap();
            return self.start(id);
        }
        let command = self.here(command);
        let output = match command.split_once(' ').unwrap() {
            ("kafka-features.sh", rest) => kafka("org.apache.kafka.tools.FeatureCommand", rest),
            ("kafka-metadata-quorum.sh", rest) => {
                kafka("org.apache.kafka.tools.MetadataQuorumCommand", rest)
            }
            ("tarn", rest) => {
                let mut tarn = Command::new(program());
                tarn.args(rest.split(' '));
                process::run(tarn, COMMAND_LIMIT).unwrap()
            }
            _ => {
                let mut shell = Command::new("sh");
                shell.args(["-c", &command]);
                process::run(shell, COMMAND_LIMIT).unwrap()
            }
        };
        assert_eq!(output.code, 0, "{command}: {output:?}");
    }

    /// Starts a node, and waits until it votes: then the document goes on.
    fn start(&mut self, id: i32) {
        match self.prepared.remove(&id) {
            Some(scratch) => {
                let place = &self.placements[usize::try_from(id).unwrap() - 1];
                let node = Tarn::launch_in(scratch, place);
                self.nodes.insert(id, node);
            }
            None => self.node(id).launch_again(),
        }
        self.await_vote(id);
    }

    /// Waits until the node serves clients, and votes with the disk that it has.
    fn await_vote(&mut self, id: i32) {
        self.node(id).await_ready();
        let port = self.node(1).port();
        let log = self.folder(id).join("tarn.log");
        wait::until(SETTLE_LIMIT, &format!("node {id} votes"), || {
            let voters = quorum_voters(on_loopback(port)).map_err(|e| format!("{e:#}"))?;
            let said = fs::read_to_string(&log).unwrap_or_default();
            let joined = id == 1 || said.contains("this node is now a voter");
            let votes = joined && voters.contains(&id);
            votes.then_some(()).ok_or_else(|| format!("{voters:?}"))
        });
    }
}

fn kafka(class: &str, arguments: &str) -> Output {
    let arguments: Vec<&str> = arguments.split(' ').collect();
    tools::run(class, &arguments)
}

/// What joins a quorum whose log names the voters.
fn joining(placements: &[Placement]) -> [(&'static str, String); 2] {
    let server = |place: &Placement| format!("127.0.0.1:{}", place.controller_port);
    let servers: Vec<String> = placements.iter().map(server).collect();
    [
        ("controller.quorum.bootstrap.servers", servers.join(",")),
        ("controller.quorum.auto.join.enable", "true".to_owned()),
    ]
}

#[test]
fn one_node_becomes_three_while_it_serves_and_one_of_them_gets_a_new_disk() {
    let mut placements = placements(3);
    placements[0].voters = format!("1@127.0.0.1:{}", placements[0].controller_port);
    let joining = joining(&placements);
    let joining = joining
        .each_ref()
        .map(|(key, value)| (*key, value.as_str()));
    let first = Scratch::new("grows");
    write_config(first.path(), &placements[0], &[]);
    let mut operator = Operator {
        nodes: BTreeMap::from([(1, Tarn::launch_in(first, &placements[0]))]),
        prepared: BTreeMap::new(),
        placements: placements.clone(),
    };
    operator.node(1).await_ready();
    for place in &mut placements[1..] {
        place.voters.clear();
        let scratch = Scratch::new("joins");
        // The metadata need not be in a directory for partitions.
        let part = |name: &str| format!("{}/data/{name}", scratch.path().display());
        let (topics, metadata) = (part("topics"), part("metadata"));
        let dirs = [("log.dirs", &*topics), ("metadata.log.dir", &*metadata)];
        write_config(scratch.path(), place, &[joining, dirs].concat());
        operator.prepared.insert(place.id, scratch);
    }
    let cluster = operator.node(1).cluster();
    cluster.call(
        "create_topic",
        json!({"topic": "grown", "partitions": 1, "rf": 1}),
    );
    let load = Load::start(Plan {
        producers: 1,
        members: 0,
        ..Plan::of(operator.node(1).bootstrap(), "grown", 1)
    });
    await_more(&load, 50);
    for command in commands("Growing one node into three") {
        operator.run(&command);
        await_more(&load, 20);
    }
    assert_eq!(
        quorum_voters(operator.node(2).address()).unwrap(),
        [1, 2, 3]
    );

    operator.node(3).kill();
    wipe(operator.node(3));
    let log = operator.folder(3).join("tarn.log");
    fs::remove_file(log).unwrap();
    for command in commands("Replace a disk") {
        operator.run(&command);
        await_more(&load, 20);
    }
    assert_eq!(
        quorum_voters(operator.node(2).address()).unwrap(),
        [1, 2, 3]
    );

    // The new disk counts, and so does the new file of the first node.
    operator.node(2).kill();
    operator.node(1).stop();
    operator.node(1).launch_again();
    operator.await_vote(1);
    await_more(&load, 50);
    assert_sound(&load.stop());
    operator.node(1).check_healthy();
    operator.node(3).check_healthy();
}

/// A cluster whose nodes all name their voters goes the same way, and then a disk can be replaced
/// without the danger that static voters have.
#[test]
fn three_voters_of_the_configuration_become_those_of_the_log() {
    let placements = placements(3);
    let launch = |place: &Placement| {
        let scratch = Scratch::new("configured");
        write_config(scratch.path(), place, &[]);
        let formatted = storage_format(scratch.path(), CLUSTER_ID);
        assert_eq!(formatted.code, 0, "{formatted:?}");
        (place.id, Tarn::launch_in(scratch, place))
    };
    let mut operator = Operator {
        nodes: placements.iter().map(launch).collect(),
        prepared: BTreeMap::new(),
        placements: placements.clone(),
    };
    (1..=3).for_each(|id| operator.node(id).await_ready());
    let upgrade = &commands("Growing one node into three")[0];
    assert!(upgrade.contains("kraft.version=1"), "{upgrade}");
    operator.run(upgrade);

    operator.node(3).kill();
    wipe(operator.node(3));
    let place = Placement {
        voters: String::new(),
        ..placements[2].clone()
    };
    let joining = joining(&placements);
    let joining = joining
        .each_ref()
        .map(|(key, value)| (*key, value.as_str()));
    write_config(operator.node(3).dir(), &place, &joining);
    for command in commands("Replace a disk") {
        operator.run(&command);
    }
    assert_eq!(
        quorum_voters(operator.node(1).address()).unwrap(),
        [1, 2, 3]
    );
}
