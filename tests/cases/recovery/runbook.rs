//! `docs/runbook.md`: a shell runs each command as it is written, and it prints
//! what the page shows, but for times, sizes and ids. `TARN_TEST_RUNBOOK=write` puts what the
//! commands print into the page.

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs, thread};

use regex::Regex;
use serde_json::json;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging, MIRROR_MAKER};
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

const LIMIT: Duration = Duration::from_secs(120);
/// A command with one of these changes nothing, so it is repeated until things have settled.
const ONLY_LOOKS: [&str; 7] = [
    "mirror status",
    "--dry-run",
    "mirror history",
    "truncated list",
    "/metrics",
    "curl -fsS localhost",
    "get-offsets",
];
/// Kafka's scripts, each with its jars and its class.
const SCRIPTS: [(&str, &str, &str); 4] = [
    (
        "kafka-get-offsets.sh",
        KAFKA_CURRENT,
        "tools.GetOffsetShell",
    ),
    (
        "kafka-console-consumer.sh",
        KAFKA_CURRENT,
        "tools.consumer.ConsoleConsumer",
    ),
    (
        "kafka-consumer-groups.sh",
        KAFKA_CURRENT,
        "tools.consumer.group.ConsumerGroupCommand",
    ),
    (
        "connect-standalone.sh",
        MIRROR_MAKER,
        "connect.cli.ConnectStandalone",
    ),
];

/// The clusters of the page.
struct Site {
    background: Vec<Process>,
    kafka: Kafka,
    dr: Tarn,
    home: Tarn,
    /// Each address of the page, and the one that it has here.
    addresses: [(&'static str, String); 5],
    /// The `export` commands so far, which every later shell repeats.
    exports: String,
    scratch: Scratch,
}

impl Site {
    fn start() -> Site {
        let [metrics, connect] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let dr = Tarn::start_with(&[("metrics.listener", &format!("http://{metrics}"))]);
        let (kafka, home, scratch) = (Kafka::start(), Tarn::start(), Scratch::new("runbook"));
        let tool = scratch.path().join("tarn");
        std::os::unix::fs::symlink(program().canonicalize().unwrap(), tool).unwrap();
        let addresses = [
            ("kafka:9092", kafka.bootstrap()),
            ("dr:9094", dr.bootstrap()),
            ("home:9094", home.bootstrap()),
            ("dr:9404", metrics),
            ("localhost:8083", connect),
        ];
        Site {
            background: Vec::new(),
            kafka,
            dr,
            home,
            addresses,
            exports: String::new(),
            scratch,
        }
    }

    /// What the page says to happen between two commands.
    fn happen(&mut self, what: &str) {
        let (kafka, dr, home) = (self.kafka.cluster(), self.dr.cluster(), self.home.cluster());
        match what {
            "production" => {
                for (topic, partitions) in [("orders", 2), ("payments", 1)] {
                    kafka.create_topic(topic, partitions, json!({}));
                    (0..partitions).for_each(|it| produce(&kafka, topic, it, 0..1000));
                }
                commit(&kafka, 0, 900);
                commit(&kafka, 1, 1000);
            }
            "disaster" => {
                self.dr
                    .mirrors_ok(&["--pause", "--mirror", "prod", "--topic", "orders", "--wait"]);
                produce(&kafka, "orders", 0, 1000..1040);
                wait::until(LIMIT, "the mirror knows the source's end", || {
                    let row = self.dr.describe("prod").remove(0);
                    (row["lag"] == 40).then_some(()).ok_or(row.to_string())
                });
                self.kafka.kill();
            }
            "repair" => {
                (0..2).for_each(|partition| produce(&dr, "orders", partition, 2000..2500));
                self.kafka.restart();
            }
            "failover to home" => {
                self.home.create_mirror("m", &self.dr.bootstrap(), &[]);
                self.home.add_topics("m", "payments");
                self.home.await_caught_up(&dr, "payments", 1, LIMIT);
                self.home
                    .mirrors_ok(&["--remove", "--mirror", "m", "--all-topics", "--wait"]);
                produce(&dr, "payments", 0, 1000..1002);
                produce(&home, "payments", 0, 2000..2500);
            }
            other => panic!("the page has a step that this case does not know: {other}"),
        }
    }

    fn shell(&self, command: &str) -> Command {
        let dir = self.scratch.path();
        let mut script = String::from("exec 2>&1; PATH=$PWD:$PATH; export no_proxy='*'\n");
        for (name, version, class) in SCRIPTS {
            let java = jars::java(version, 256, &Logging::write(dir, "OFF"));
            let words = [java.get_program()].into_iter().chain(java.get_args());
            let java: String = words.map(|word| format!("'{}' ", word.display())).collect();
            script += &format!("{name}() {{ exec {java} org.apache.kafka.{class} \"$@\"; }}\n");
        }
        let addresses = self.addresses.iter();
        script += &addresses.fold(self.exports.clone() + command, |text, it| {
            text.replace(it.0, &it.1)
        });
        let mut shell = Command::new("bash");
        shell
            .current_dir(dir)
            .args(["-o", "pipefail", "-ec", &script]);
        shell
    }

    /// Runs a command, which must succeed and print what is `shown`, if that is given.
    fn run(&mut self, command: &str, shown: Option<&str>) -> String {
        if command.starts_with("export ") {
            self.exports += command;
        }
        if let Some(server) = command.strip_suffix(" &\n") {
            let log = self.scratch.path().join("background.log");
            self.background
                .push(Process::spawn(server, self.shell(server), &log).unwrap());
            return String::new();
        }
        let only_looks = ONLY_LOOKS.iter().any(|it| command.contains(it));
        if only_looks && shown.is_none() {
            // There is nothing to compare with yet; whoever writes the page reads the result.
            thread::sleep(Duration::from_secs(6));
        }
        wait::until(
            if only_looks { LIMIT } else { Duration::ZERO },
            command,
            || {
                let output = process::run(self.shell(command), LIMIT).unwrap();
                let addresses = self.addresses.iter();
                let printed = addresses.fold(output.stdout, |text, it| text.replace(&it.1, it.0));
                match output.code == 0 && shown.is_none_or(|it| steady(it) == steady(&printed)) {
                    true => Ok(printed
                        .trim()
                        .lines()
                        .map(|it| format!("{}\n", it.trim_end()))
                        .collect()),
                    false => Err(format!("exit code {}\n{printed}", output.code)),
                }
            },
        )
    }
}

fn produce(cluster: &Cluster, topic: &str, partition: i32, numbers: std::ops::Range<u32>) {
    // The page shows the size of a cut, which depends on where batches end.
    let one_each = numbers.len() < 10;
    let record = |n| json!({"partition": partition, "value": format!("{topic} {n}")});
    let records: Vec<_> = numbers.map(record).collect();
    cluster.call(
        "produce",
        json!({"topic": topic, "records": records, "one_batch_each": one_each}),
    );
}

fn commit(cluster: &Cluster, partition: i32, offset: i64) {
    let commit =
        json!({"group": "billing", "topic": "orders", "partition": partition, "offset": offset});
    cluster.call("commit_offset", commit);
}

/// The lines of an output in any order, without what differs from run to run.
fn steady(output: &str) -> Vec<String> {
    static VARYING: LazyLock<Regex> = LazyLock::new(|| {
        let kinds = [
            r"\d{4}-\d\d-\d\dT[\d:.]+Z",
            r"\b\d{13}\b",
            r"\d+ +\d+ +NO_DIFFERENCE",
            // The size of 500 truncated records depends on the producer's batching.
            r"(?m: (9|1\d)\d{3}$)",
            r"did not respond: .*",
            r"\b[0-9a-f]{16}\b",
            r#""(leaderEpoch|producerId)":\d+"#,
            r"\b\d[\d.m]* ?(ms|s|batch|batches|bytes|[kKM]i?B(/s)?)\b",
        ];
        Regex::new(&kinds.join("|")).unwrap()
    });
    let output = VARYING.replace_all(output.trim(), "#");
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines: Vec<String> = output.lines().map(words).collect();
    lines.sort();
    lines
}

#[test]
fn the_commands_of_the_runbook_print_what_it_shows() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/runbook.md");
    let page = fs::read_to_string(&path).unwrap();
    let writes = env::var("TARN_TEST_RUNBOOK").is_ok_and(|it| it == "write");
    let (mut site, mut written) = (Site::start(), String::new());
    let mut lines = page.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        if let Some(what) = line.strip_prefix("<!-- meanwhile: ") {
            site.happen(what.trim_end_matches(" -->\n"));
        }
        let Some(mut command) = line.strip_prefix("$ ").map(String::from) else {
            written += line;
            continue;
        };
        while command.ends_with("\\\n") || (line.contains("<<END") && !command.ends_with("\nEND\n"))
        {
            command += lines.next().expect("the rest of the command");
        }
        let is_output = |it: &&str| !it.starts_with("$ ") && !it.starts_with("```");
        let shown: String = std::iter::from_fn(|| lines.next_if(is_output)).collect();
        let step = format!(
            "$ {command}{}",
            site.run(&command, (!writes).then_some(&shown))
        );
        print!("{step}");
        written += &step;
    }
    if writes {
        fs::write(path, written).unwrap();
    }
    // MirrorMaker 2 has brought back what was written after the failover, and nothing else.
    let back = site.kafka.cluster().consume("orders", 1, true);
    assert_eq!(back.len(), 1500);
}
