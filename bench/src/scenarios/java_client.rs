//! Runs a program of `bench/java` for a whole scenario, so that its JVM warms up only once.
//! The program reads one command per line and prints one line of numbers for each.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use anyhow::{Context, Result, anyhow};
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::kafka;
use tarn_tests::process::Scratch;

use super::stock_clients::{TOOL_HEAP_MB, TOOL_LIMIT};

const LOG: &str = "client.log";

/// The running program. It is killed when dropped.
pub(super) struct JavaClient {
    child: Child,
    commands: ChildStdin,
    responses: Receiver<String>,
    scratch: Scratch,
}

impl JavaClient {
    pub(super) fn start(source_file: &str) -> Result<Self> {
        Self::start_in(None, source_file)
    }

    /// As [`Self::start`], in a network namespace.
    pub(super) fn start_in(namespace: Option<&str>, source_file: &str) -> Result<Self> {
        let scratch = Scratch::new("java-client");
        let logging = Logging::write(scratch.path(), "WARN");
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("java");
        let mut java = jars::java_full(KAFKA_CURRENT, TOOL_HEAP_MB, &logging);
        if let Some(namespace) = namespace {
            java = kafka::inside(namespace, &java);
        }
        let mut child = java
            .arg(sources.join(source_file))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(scratch.path().join(LOG))?)
            .spawn()
            .with_context(|| format!("cannot start {source_file}"))?;
        let commands = child.stdin.take().context("no standard input")?;
        let output = BufReader::new(child.stdout.take().context("no standard output")?);
        let (sender, responses) = mpsc::sync_channel(1);
        thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        });
        Ok(Self {
            child,
            commands,
            responses,
            scratch,
        })
    }

    /// Runs one command and returns the numbers that it prints.
    pub(super) fn run<const N: usize>(&mut self, command: &str) -> Result<[f64; N]> {
        self.exchange(command).map_err(|error| {
            let log = fs::read_to_string(self.scratch.path().join(LOG)).unwrap_or_default();
            anyhow!("the Java client failed at {command:?}: {error}\n{log}")
        })
    }

    fn exchange<const N: usize>(&mut self, command: &str) -> Result<[f64; N]> {
        writeln!(self.commands, "{command}")?;
        let line = self.responses.recv_timeout(TOOL_LIMIT)?;
        let numbers: Result<Vec<f64>, _> = line.split_whitespace().map(str::parse).collect();
        let numbers = numbers.ok().and_then(|numbers| numbers.try_into().ok());
        numbers.with_context(|| format!("expected {N} numbers, got {line:?}"))
    }
}

impl Drop for JavaClient {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
