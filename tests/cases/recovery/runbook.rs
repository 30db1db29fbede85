//! The recovery guides as one story. A shell runs each command of `runbook/transcript.txt`, which
//! must print what the file shows, except for times, sizes and ids. `TARN_TEST_RUNBOOK=write`
//! records each output that differs instead.

mod applications;
mod mistakes;
mod page;
mod readme;
mod refunds;
mod terminal;
mod transcript;
pub(crate) mod tutorial;

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, fs, thread};

use rdkafka::Message;
use regex::Regex;
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Scratch};
use tarn_tests::settle::settle;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::{librdkafka, wait};

use self::applications::{Applications, await_no_members};
use self::mistakes::Mistakes;
use self::transcript::Step;
use crate::archive::succeeds;
use crate::archive::undo::read;

const LIMIT: Duration = Duration::from_secs(120);
/// A command with one of these changes nothing, so it is repeated until its output matches. The
/// barrier before each step does not cover groups, notices or the detection of an outage.
const ONLY_LOOKS: [&str; 7] = [
    "mirror status",
    "mirror check",
    "--dry-run",
    "mirror history",
    "truncated list",
    "/metrics",
    "group list",
];
const CONSOLE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
/// The bootstrap name has one port, so Tarn has a listener with Kafka's port at this address.
const DR_HOST: &str = "127.0.0.2";
const OUTPUTS: [&str; 2] = ["invoices", "ledger"];

/// The clusters of the transcript.
struct Site {
    applications: Option<Applications>,
    mistakes: Option<Mistakes>,
    kafka: Kafka,
    is_kafka_running: bool,
    dr: Tarn,
    /// The second Tarn cluster. The mistakes happen to its own mirror `prod`.
    home: Tarn,
    /// Each address of the transcript, and the one that it has here. Output shows the first name.
    addresses: [(&'static str, String); 10],
    /// The `export` commands so far, which every later shell repeats.
    exports: String,
    scratch: Scratch,
}

impl Site {
    fn start() -> Site {
        let (kafka, metrics) = (Kafka::start(), format!("127.0.0.1:{}", free_port()));
        let named = format!("NAMED://{DR_HOST}:{}", kafka.port());
        let dr = Tarn::start_with(&[
            ("metrics.listener", &format!("http://{metrics}")),
            ("listeners+", &named),
            ("advertised.listeners+", &named),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NAMED:PLAINTEXT",
            ),
            ("mirror.check.min.disk.free.percent", "0"),
            ("archive.local.min.free.percent", "0"),
        ]);
        let home = Tarn::start_with(&[
            ("mirror.check.min.disk.free.percent", "0"),
            ("archive.local.min.free.percent", "0"),
        ]);
        let scratch = Scratch::new("runbook");
        let tool = scratch.path().join("tarn");
        std::os::unix::fs::symlink(program().canonicalize().unwrap(), tool).unwrap();
        let addresses = [
            ("kafka:9092", kafka.bootstrap()),
            ("dr:9094", dr.bootstrap()),
            ("localhost:9092", kafka.bootstrap()),
            ("localhost:9094", dr.bootstrap()),
            ("home:9094", home.bootstrap()),
            ("dr:9404", metrics),
            ("events.test:9092", format!("events.test:{}", kafka.port())),
            ("192.0.2.2:9092", format!("{DR_HOST}:{}", kafka.port())),
            ("192.0.2.1 ", "127.0.0.1 ".into()),
            ("192.0.2.2 ", format!("{DR_HOST} ")),
        ];
        Site {
            applications: None,
            mistakes: None,
            kafka,
            is_kafka_running: true,
            dr,
            home,
            addresses,
            exports: String::new(),
            scratch,
        }
    }

    fn settle(&self) {
        let mut running = vec![self.dr.address(), self.home.address()];
        if self.is_kafka_running {
            running.push(self.kafka.address());
        }
        settle(&running);
    }

    /// Carries out an event of the transcript.
    fn happen(&mut self, what: &str) {
        let (kafka, dr, home) = (self.kafka.cluster(), self.dr.cluster(), self.home.cluster());
        match what {
            "production" => {
                for (topic, partitions) in [("orders", 2), ("payments", 1)] {
                    kafka.create_topic(topic, partitions, json!({}));
                    (0..partitions).for_each(|it| produce(&kafka, topic, it, 0..1000));
                }
                for topic in OUTPUTS {
                    kafka.create_topic(topic, 1, json!({}));
                }
                commit(&kafka, "billing", 0, 990);
                commit(&kafka, "billing", 1, 1000);
            }
            "offsets are synced" => await_offset(&dr, "billing", "orders", 990),
            "payments fail over" => {
                succeeds(
                    &dr.bootstrap,
                    "failover prod payments --consistent=false --yes",
                );
            }
            "a write on Tarn" => produce(&dr, "payments", 0, 5000..5001),
            "payments are mirrored" => {
                assert_eq!(read(&dr, "payments"), read(&kafka, "payments"));
            }
            "the shop runs" => self.mistakes = Some(Mistakes::start(kafka)),
            "records are deleted" => self.mistakes.as_mut().expect("the shop").begin(&self.home),
            "more mistakes" => self.mistakes.as_mut().expect("the shop").add(&self.home),
            "the earlier prices are on Kafka" => mistakes::check_restored_prices(&kafka, &home),
            "the shop reads everything" => {
                self.mistakes.take().expect("the shop").finish(&self.home)
            }
            "applications start" => {
                self.applications = Some(Applications::start(self.scratch.path()));
            }
            "invoices lag" => self.let_invoices_lag(),
            "disaster" => {
                self.kafka.kill();
                self.is_kafka_running = false;
            }
            "repair" => {
                // The clients stay on Tarn, although the brokers that they knew are back.
                self.kafka.restart();
                self.is_kafka_running = true;
                produce(&dr, "orders", 0, 1003..1010);
                let applications = self.applications.take().expect("running applications");
                applications.finish(&dr);
                await_no_members(self.kafka.port());
                assert_eq!(numbers(&kafka, "invoices"), Vec::from_iter(990..1003));
            }
            "failover to home" => {
                self.home.create_mirror("m", &self.dr.bootstrap(), &[]);
                self.home.add_topics("m", "payments");
                self.settle();
                self.home
                    .mirrors_ok(&["--remove", "--mirror", "m", "--all-topics", "--wait"]);
                produce(&dr, "payments", 0, 1000..1002);
                produce(&home, "payments", 0, 2000..2500);
            }
            "refunds are lost" => refunds::lose(&kafka, &self.dr),
            "refunds are processed on Tarn" => refunds::process_replayed(&dr),
            "refunds are on Kafka" => refunds::check_on_kafka(&kafka),
            other => panic!("the transcript has a step that this case does not know: {other}"),
        }
    }

    /// Three more orders are billed, and Tarn gets their ledger entries but not their invoices.
    fn let_invoices_lag(&self) {
        let (kafka, dr) = (self.kafka.cluster(), self.dr.cluster());
        let applications = self.applications.as_ref().expect("running applications");
        commit(&kafka, "reports", 0, 1000);
        await_offset(&dr, "billing", "orders", 1000);
        await_offset(&dr, "reports", "orders", 1000);
        await_offset(&dr, "shipping", "invoices", 20);
        self.dr.mirrors_ok(&[
            "--pause", "--mirror", "prod", "--topic", "invoices", "--wait",
        ]);
        produce(&kafka, "orders", 0, 1000..1003);
        applications.await_read_on_kafka(1002);
        await_offset(&kafka, "shipping", "invoices", 26);
        commit(&kafka, "reports", 0, 1003);
        wait::until(LIMIT, "the mirror knows the source's end", || {
            let rows = self.dr.describe("prod");
            let is_known = |it: &Value| it["topic"] == "invoices" && it["sourceOffset"] == 26;
            let has_it = rows.iter().any(is_known);
            has_it.then_some(()).ok_or(format!("{rows:?}"))
        });
    }

    fn shell(&self, command: &str) -> Command {
        let dir = self.scratch.path();
        let mut script = String::from("exec 2>&1; PATH=$PWD:$PATH; export no_proxy='*'\n");
        let java = jars::java(KAFKA_CURRENT, 256, &Logging::write(dir, "OFF"));
        let words = [java.get_program()].into_iter().chain(java.get_args());
        let java: String = words.map(|word| format!("'{}' ", word.display())).collect();
        script += &format!("kafka-console-consumer.sh() {{ {java} {CONSOLE_CONSUMER} \"$@\"; }}\n");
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

    /// What a command prints. It must succeed, unless it prints an error.
    fn output(&self, command: &str) -> Result<String, String> {
        let output = process::run(self.shell(command), LIMIT).unwrap();
        let addresses = self.addresses.iter();
        let printed = addresses.fold(output.stdout, |text, it| text.replace(&it.1, it.0));
        let code = i32::from(printed.lines().any(|line| line.starts_with("Error: ")));
        if output.code != code {
            return Err(format!("exit code {}\n{printed}", output.code));
        }
        let lines = printed.trim().lines();
        Ok(lines.map(|it| format!("{}\n", it.trim_end())).collect())
    }

    /// Runs a command, which must print what is `shown`.
    fn replay(&self, command: &str, shown: &str) -> String {
        let limit = match only_looks(command) {
            true => LIMIT,
            false => Duration::ZERO,
        };
        wait::until(limit, command, || {
            let printed = self.output(command)?;
            match steady(&printed) == steady(shown) {
                true => Ok(printed),
                false => Err(printed),
            }
        })
    }

    /// Runs a command, and returns its output for the transcript. What is `shown` stays if it is
    /// still right.
    fn record(&self, command: &str, shown: &str) -> String {
        let is_shown = |printed: &str| steady(printed) == steady(shown);
        let mut outcome = self.output(command);
        if only_looks(command) && !outcome.as_deref().is_ok_and(is_shown) {
            // A new step has no earlier output to compare with.
            thread::sleep(Duration::from_secs(6));
            outcome = Ok(wait::until(LIMIT, command, || self.output(command)));
        }
        let printed = outcome.unwrap_or_else(|reason| panic!("{command}: {reason}"));
        match is_shown(&printed) {
            true => shown.to_owned(),
            false => printed,
        }
    }

    fn run(&mut self, command: &str, shown: &str, writes: bool) -> String {
        if command.starts_with("export ") {
            self.exports += command;
        }
        let command = match &mut self.mistakes {
            Some(mistakes) => mistakes.before_command(command),
            None => command.to_owned(),
        };
        let printed = match writes {
            true => self.record(&command, shown),
            false => self.replay(&command, shown),
        };
        if let Some(mistakes) = &mut self.mistakes {
            mistakes.after_command(&command, &printed);
        }
        printed
    }
}

fn only_looks(command: &str) -> bool {
    ONLY_LOOKS.iter().any(|it| command.contains(it))
}

fn produce(cluster: &Cluster, topic: &str, partition: i32, numbers: std::ops::Range<u32>) {
    // The transcript shows the size of a cut, which depends on where batches end.
    let one_each = numbers.len() < 10;
    let record = |n| json!({"partition": partition, "value": format!("{topic} {n}")});
    let records: Vec<_> = numbers.map(record).collect();
    cluster.call(
        "produce",
        json!({"topic": topic, "records": records, "one_batch_each": one_each}),
    );
}

fn commit(cluster: &Cluster, group: &str, partition: i32, offset: i64) {
    let commit =
        json!({"group": group, "topic": "orders", "partition": partition, "offset": offset});
    cluster.call("commit_offset", commit);
}

fn await_offset(cluster: &Cluster, group: &str, topic: &str, offset: i64) {
    wait::until(LIMIT, &format!("{group} is at {offset}"), || {
        let wanted = json!({"group": group, "topic": topic, "partition": 0});
        let found = cluster.try_call("group_offset", wanted);
        let is_reached = found.as_ref().is_ok_and(|it| it["offset"] == offset);
        is_reached.then_some(()).ok_or(format!("{found:?}"))
    });
}

/// The order numbers in the committed records of a topic's first partition.
fn numbers(cluster: &Cluster, topic: &str) -> Vec<u32> {
    let mut numbers = Vec::new();
    librdkafka::read_partition(&cluster.bootstrap, topic, 0, true, LIMIT, |record| {
        let value = record.payload_view::<str>().unwrap().unwrap();
        numbers.push(value.trim_start_matches("orders ").parse().unwrap());
    })
    .unwrap();
    numbers
}

/// The lines of an output in any order, without what differs from run to run.
fn steady(output: &str) -> Vec<String> {
    static VARYING: LazyLock<Regex> = LazyLock::new(|| {
        let kinds = [
            r"\d{4}-\d\d-\d\dT[\d:.]+Z",
            r"\b\d{13}\b",
            r"\b(\d+d\d\dh|\d+h\d\dm)\b",
            r"\d+ +\d+ +NO_DIFFERENCE",
            r"did not respond: .*",
            r"\((producer|cluster) [\w-]+\)",
            r"\b[0-9a-f]{16}\b",
            r" [\w-]{22} ",
            r"\d+ restore points",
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
    let writes = env::var("TARN_TEST_RUNBOOK").is_ok_and(|it| it == "write");
    let mut site = Site::start();
    let mut recorded = String::new();
    for step in transcript::steps() {
        site.settle();
        let text = match step {
            Step::Event(event) => {
                site.happen(&event);
                format!("@ {event}\n")
            }
            Step::Command { command, output } => {
                let printed = site.run(&command, &output, writes);
                format!("$ {command}{printed}")
            }
        };
        print!("{text}");
        recorded += &text;
    }
    if writes {
        fs::write(transcript::path(), recorded).unwrap();
    }
    // Orders 1000 to 1002 were billed on both clusters, and Kafka keeps both bills.
    let kafka = site.kafka.cluster();
    assert_eq!(numbers(&kafka, "orders"), Vec::from_iter(0..1010));
    let bills = Vec::from_iter((990..1003).chain(1000..1010));
    for topic in OUTPUTS {
        assert_eq!(numbers(&kafka, topic), bills, "{topic}");
    }
    await_offset(&kafka, "billing", "orders", 1010);
}

#[test]
fn the_transcript_has_the_commands_of_the_guides() {
    transcript::assert_covers_the_guides();
}

#[test]
fn the_manual_warns_of_harm_that_no_command_can_detect() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    for (page, words) in [
        (
            "return.md",
            "Replay only input that no application has produced",
        ),
        ("failback.md", "an idle producer that you have not stopped"),
        ("mistakes.md", "correct the config in its resource"),
        ("failover.md", "Strimzi's User Operator"),
        ("failover.md", "clients that use IAM access control"),
        ("failback.md", "a protocol from before Kafka 0.11 can stop"),
    ] {
        let text = fs::read_to_string(docs.join(page)).unwrap();
        let unwrapped = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(unwrapped.contains(words), "{page} lacks: {words}");
    }
}
