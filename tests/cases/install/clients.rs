//! Kafka's Java clients against a release of the chart.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::process::{self, Output, Process, Scratch};
use tarn_tests::{records, wait};

use super::LIMIT;
use super::release::Release;

const PATIENCE: &str = "retries=2147483647\nenable.idempotence=true\nmax.block.ms=180000\n\
                        request.timeout.ms=5000\ndelivery.timeout.ms=180000\n";

/// Where an application runs, and how it connects.
pub(super) struct Application {
    names: PathBuf,
    bootstrap: String,
    scratch: Scratch,
}

impl Application {
    /// `names` is its hosts file, and `security` has the lines of its client config.
    pub(super) fn new(names: &Path, bootstrap: &str, security: &str) -> Self {
        let scratch = Scratch::new("application");
        fs::write(scratch.path().join("config"), [PATIENCE, security].concat()).unwrap();
        Self {
            names: names.to_owned(),
            bootstrap: bootstrap.to_owned(),
            scratch,
        }
    }

    /// One that runs in Kubernetes, without credentials.
    pub(super) fn inside(release: &Release) -> Self {
        let servers = [0, 1, 2].map(|it| format!("{}:9094", release.objects.host_name(it)));
        Self::new(&release.inside_names(), &servers.join(","), "")
    }

    fn tool(&self, class: &str, topic: &str) -> Command {
        let dir = self.scratch.path();
        let mut java = jars::java(KAFKA_CURRENT, 128, &Logging::write(dir, "ERROR"));
        java.current_dir(dir)
            .arg(format!("-Djdk.net.hosts.file={}", self.names.display()))
            .arg("-Dsun.net.inetaddr.ttl=0")
            .arg(format!("org.apache.kafka.tools.{class}"))
            .args(["--bootstrap-server", &self.bootstrap, "--topic", topic])
            .args(["--command-config", "config"]);
        java
    }

    /// Reads `count` records from the beginning, and prints a line for each.
    pub(super) fn consume(&self, topic: &str, count: usize) -> Output {
        let mut java = self.tool("consumer.ConsoleConsumer", topic);
        java.args(["--from-beginning", "--max-messages", &count.to_string()]);
        process::run(java, LIMIT).unwrap()
    }

    pub(super) fn start_producer(&self, topic: &str) -> Producer {
        let mut java = self.tool("VerifiableProducer", topic);
        java.args(["--acks", "-1", "--repeating-keys", "20"]).args([
            "--throughput",
            "100",
            "--max-messages",
            "1000000",
        ]);
        let log = self.scratch.path().join("producer.log");
        let mut producer = Producer(Process::spawn("producer", java, &log).unwrap());
        producer.await_progress();
        producer
    }
}

/// A producer that prints every acknowledgement.
pub(super) struct Producer(Process);

impl Producer {
    /// The acknowledged records, in the form of [`Release::read`]. No send may have failed.
    fn acknowledged(&self) -> BTreeSet<String> {
        let output = self.0.output();
        assert!(!output.contains("producer_send_error"), "{output}");
        let events = output.lines().filter_map(|line| line.parse::<Value>().ok());
        let sent = events.filter(|event| event["name"] == "producer_send_success");
        sent.map(|it| {
            let value = records::digest(it["value"].as_str().map(str::as_bytes));
            format!("{}:{}:{value}", it["partition"], it["offset"])
        })
        .collect()
    }

    pub(super) fn await_progress(&mut self) {
        let goal = self.acknowledged().len() + 40;
        wait::until(LIMIT, "the producer makes progress", || {
            self.0.check_running().unwrap();
            let count = self.acknowledged().len();
            (count >= goal)
                .then_some(())
                .ok_or(format!("{count} of {goal}"))
        });
    }

    /// Stops it after some more records, and returns the acknowledged ones.
    pub(super) fn finish(mut self) -> BTreeSet<String> {
        self.await_progress();
        self.0.kill();
        self.acknowledged()
    }
}

pub(super) fn await_readable(release: &Release, topic: &str, expected: &BTreeSet<String>) {
    wait::until(LIMIT, "all acknowledged records are readable", || {
        let missing = expected.difference(&release.read(topic)?).count();
        let report = format!("{missing} records of {topic} are missing");
        (missing == 0).then_some(()).ok_or(report)
    });
}
