//! `tarn user`, `acl`, `topic`, `group` and `cluster`, against Tarn and against Apache Kafka.

mod application;
mod options;
mod procedures;
mod reassignment;
mod resources;
mod sessions;
mod transcript;

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;
use tarn_tests::process::{self, Output};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::program;
use tarn_tests::wait;

const LIMIT: Duration = Duration::from_secs(120);

/// A shell that has `tarn` and the address of a cluster.
struct Shell {
    bootstrap: String,
    config: &'static str,
    dir: PathBuf,
}

impl Shell {
    fn new(bootstrap: String, dir: impl Into<PathBuf>) -> Shell {
        Shell {
            bootstrap,
            config: "",
            dir: dir.into(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut shell = Command::new("sh");
        shell
            .args([
                "-c",
                &format!("tarn() {{ exec \"$TARN\" \"$@\"; }}; {line}"),
            ])
            .current_dir(&self.dir)
            .env("TARN", program())
            .env("TARN_BOOTSTRAP_SERVER", &self.bootstrap)
            .env("TARN_COMMAND_CONFIG", self.config);
        shell
    }

    fn run(&self, line: &str) -> Output {
        let began = Instant::now();
        let output = process::run(self.command(line), LIMIT).unwrap();
        println!(
            "exit code {} after {:.1?}: {line}",
            output.code,
            began.elapsed()
        );
        output
    }

    /// Runs a line that must succeed, and returns all that it printed.
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.stdout + &output.stderr
    }

    fn json(&self, line: &str) -> Value {
        let output = self.run(&format!("{line} --json"));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        serde_json::from_str(&output.stdout).unwrap()
    }

    /// Runs a line that must fail with an error of this `kind`, and returns its message.
    fn fails(&self, line: &str, kind: &str) -> String {
        let output = self.run(&format!("{line} --json"));
        assert_eq!(output.code, 1, "{line}: {output:?}");
        let report: Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(report["error"]["kind"], kind, "{line}: {output:?}");
        output.stderr
    }

    /// Waits until a line succeeds with JSON that meets a condition.
    fn until(&self, line: &str, condition: impl Fn(&Value) -> bool) -> Value {
        wait::until(LIMIT, line, || {
            let output = self.run(&format!("{line} --json"));
            let report = serde_json::from_str(&output.stdout).ok();
            let report = report.filter(|it| output.code == 0 && condition(it));
            report.ok_or_else(|| format!("{output:?}"))
        })
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// One field of each row.
fn column(rows: &Value, field: &str) -> Value {
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row[field].clone()).collect()
}

/// Creates a topic with these replica lists, and waits until each partition has its leader.
fn create_topic(shell: &Shell, port: u16, name: &str, replicas: &[&[i32]]) {
    let assignments = (0..).zip(replicas).map(|(index, brokers)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(brokers.iter().map(|id| (*id).into()).collect())
    });
    let topic = CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignments.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let response = RawClient::connect(port).unwrap().call(5, &request).unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    shell.until(&format!("tarn topic describe {name}"), |it| {
        column(&it["partitions"], "end") == Value::from(vec![0; replicas.len()])
    });
}
