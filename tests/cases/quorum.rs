//! A metadata quorum of processes that are controllers only, described by Kafka's own tool: three
//! of ours, and ours beside a real Kafka. Voters that come and go are in `quorum/dynamic.rs`.

mod dynamic;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::{tarn, tools};

/// For an election, with the time-outs that Kafka has too, on a machine that does more than this.
const ELECTION_MAX: Duration = Duration::from_secs(60);
const COMMAND_MAX: Duration = Duration::from_secs(30);

const CLUSTER: &str = "black-box-quorum-tarn0";

/// Longer than a leader leads that no majority asks for records (1.5 times the fetch time-out).
const LEADER_WITHOUT_QUORUM: Duration = Duration::from_secs(5);

/// Which program a node runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Tarn,
    Kafka,
}

struct Node {
    kind: Kind,
    port: u16,
    dir: PathBuf,
    process: Process,
}

impl Node {
    /// Formats a directory for one of the voters that all of them name, and starts it.
    fn start(dir: &Path, id: usize, ports: &[u16], kind: Kind) -> Node {
        let voters = (1..)
            .zip(ports)
            .map(|(id, port)| format!("{id}@127.0.0.1:{port}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        let quorum = format!("controller.quorum.voters={voters}");
        Node::start_with(dir, id, ports[id - 1], kind, &quorum, &[])
    }

    /// As [`Node::start`], with the line that says where the quorum is, and options for the format.
    fn start_with(
        dir: &Path,
        id: usize,
        port: u16,
        kind: Kind,
        quorum: &str,
        options: &[&str],
    ) -> Node {
        let dir = dir.join(id.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        let text = format!(
            "process.roles=controller\n\
             node.id={id}\n\
             listeners=CONTROLLER://127.0.0.1:{port}\n\
             controller.listener.names=CONTROLLER\n\
             {quorum}\n\
             log.dirs={}\n",
            dir.join("data").display()
        );
        let properties = properties(&dir);
        std::fs::write(&properties, text).unwrap();
        let (option, config) = ("--cluster-id", properties.display().to_string());
        let format = [&["format", option, CLUSTER, "--config", &config], options].concat();
        let formatted = match kind {
            Kind::Kafka => tools::run("kafka.tools.StorageTool", &format),
            Kind::Tarn => {
                let mut command = Command::new(tarn::program());
                command.arg("storage").args(format);
                process::run(command, COMMAND_MAX).unwrap()
            }
        };
        assert_eq!(formatted.code, 0, "{formatted:?}");
        Node {
            kind,
            port,
            process: spawn(&dir, kind),
            dir,
        }
    }

    fn restart(&mut self) {
        self.process = spawn(&self.dir, self.kind);
    }
}

fn properties(dir: &Path) -> PathBuf {
    dir.join("controller.properties")
}

fn spawn(dir: &Path, kind: Kind) -> Process {
    let command = match kind {
        Kind::Tarn => {
            let mut command = Command::new(tarn::program());
            command.args(["server", "--config"]).arg(properties(dir));
            command
        }
        Kind::Kafka => {
            let mut command = jars::java(KAFKA_CURRENT, 256, &Logging::write(dir, "WARN"));
            command.arg("kafka.Kafka").arg(properties(dir));
            command
        }
    };
    Process::spawn("controller", command, &dir.join("controller.log")).unwrap()
}

/// The value of a line of `describe --status`.
fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    let line = status.lines().find(|line| line.starts_with(name))?;
    line.split_once(':').map(|(_, value)| value.trim())
}

/// A number of `describe --status`.
fn number(status: &str, name: &str) -> i64 {
    let value = field(status, name).and_then(|value| value.parse().ok());
    value.unwrap_or_else(|| panic!("no {name} in {status}"))
}

/// Asks Kafka's tool until a leader is described that is not `former`.
fn described(asked: &Node, former: Option<usize>) -> (usize, String) {
    // A tool that began with a dead leader, or with a Kafka that knows of no controllers yet, does
    // not find the next one; a fresh one does.
    let config = asked.dir.join("tool.properties");
    std::fs::write(
        &config,
        "default.api.timeout.ms=4000\nrequest.timeout.ms=2000\n",
    )
    .unwrap();
    let config = config.display().to_string();
    let since = Instant::now();
    loop {
        let controller = format!("127.0.0.1:{}", asked.port);
        let class = "org.apache.kafka.tools.MetadataQuorumCommand";
        let output = tools::run(
            class,
            &[
                "--bootstrap-controller",
                &controller,
                "--command-config",
                &config,
                "describe",
                "--status",
            ],
        );
        let leader = field(&output.stdout, "LeaderId").and_then(|id| id.parse::<usize>().ok());
        if let Some(leader) = leader.filter(|id| *id >= 1 && Some(*id) != former) {
            return (leader, output.stdout);
        }
        assert!(
            since.elapsed() < ELECTION_MAX,
            "{output:?}\n{}",
            asked.process.tail(20)
        );
    }
}

#[test]
fn three_controllers_elect_and_kafkas_tool_describes_them_before_and_after_a_kill() {
    let scratch = Scratch::new("quorum");
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let mut nodes: Vec<Node> = (1..=3)
        .map(|id| Node::start(scratch.path(), id, &ports, Kind::Tarn))
        .collect();
    let (leader, status) = described(&nodes[0], None);
    let epoch = |status: &str| number(status, "LeaderEpoch");
    assert_eq!(field(&status, "ClusterId"), Some(CLUSTER));
    let voters = field(&status, "CurrentVoters").unwrap();
    for port in &ports {
        assert!(voters.contains(&port.to_string()), "{status}");
    }
    nodes[leader - 1].process.kill();
    let other = &nodes[leader % 3];
    let (next, after) = described(other, Some(leader));
    assert_ne!(next, leader);
    assert!(epoch(&after) > epoch(&status), "{status}\n{after}");
}

/// Asks until every voter has everything that is committed; gives the leader and the status.
fn all_caught_up(asked: &Node) -> (usize, String) {
    let since = Instant::now();
    loop {
        let (leader, status) = described(asked, None);
        if number(&status, "MaxFollowerLag") == 0 {
            return (leader, status);
        }
        assert!(since.elapsed() < ELECTION_MAX, "{status}");
    }
}

/// Two of ours and a real Kafka: whichever of them leads, the other kind votes for it and follows.
/// With one of three gone, nothing is committed without both that are left.
#[test]
fn a_real_kafka_controller_votes_leads_and_follows_beside_two_of_ours() {
    let scratch = Scratch::new("quorum-kafka");
    let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
    let kinds = [Kind::Tarn, Kind::Tarn, Kind::Kafka];
    let mut nodes: Vec<Node> = (1..=3)
        .map(|id| Node::start(scratch.path(), id, &ports, kinds[id - 1]))
        .collect();
    let (mut kafka_led, mut kafka_followed) = (false, false);
    // Whoever leads is killed, and comes back once the two others have committed their election.
    for _ in 0..8 {
        let (leader, before) = all_caught_up(&nodes[0]);
        if kinds[leader - 1] == Kind::Tarn && !kafka_followed {
            // Kafka alone is left to follow: without its Fetches the leader would resign.
            let other = 3 - leader;
            nodes[other - 1].process.kill();
            std::thread::sleep(LEADER_WITHOUT_QUORUM);
            let (still, after) = described(&nodes[leader - 1], None);
            let epochs = [&before, &after].map(|status| number(status, "LeaderEpoch"));
            assert_eq!((still, epochs[1]), (leader, epochs[0]), "{before}\n{after}");
            kafka_followed = true;
            nodes[other - 1].restart();
            all_caught_up(&nodes[leader - 1]);
        }
        kafka_led |= kinds[leader - 1] == Kind::Kafka;
        if kafka_led && kafka_followed {
            return;
        }
        nodes[leader - 1].process.kill();
        // Kafka's own node tells tools only of controllers that have registered, which ours do not.
        let asked = &nodes[usize::from(leader == 1)];
        let (next, after) = described(asked, Some(leader));
        assert_ne!(next, leader);
        let since = Instant::now();
        let committed = number(&before, "HighWatermark");
        let mut now = after;
        while number(&now, "HighWatermark") <= committed {
            assert!(since.elapsed() < ELECTION_MAX, "{before}\n{now}");
            now = described(asked, Some(leader)).1;
        }
        kafka_led |= kinds[next - 1] == Kind::Kafka;
        nodes[leader - 1].restart();
    }
    panic!("eight elections: Kafka led: {kafka_led}, followed alone: {kafka_followed}");
}
