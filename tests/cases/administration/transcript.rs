//! Plays the shell sessions in `transcripts`. Each step is one of:
//!
//! * `$ LINE` runs once.
//! * `until LINE` is repeated until its expectations hold.
//! * `change LINE` runs with its `--dry-run`, and then without it. The next step must fail in
//!   between, and so judges both runs.
//! * `@ ACTION` controls a node or acts as an application; see [`Transcript::act`].
//!
//! Expectations are indented: `exit N`, `prints TEXT`, `omits TEXT`, `PATH = JSON` and
//! `let VARIABLE PATH`. The last two add `--json`. In a path, `*` stands for every element.
//!
//! The running brokers [`settle`] before each step. Use `until` only for what that does not cover.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;
use tarn_tests::ports::{Placement, free_port, placements};
use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::settle::settle;
use tarn_tests::tarn::{Tarn, write_config};
use tarn_tests::wait;

use super::{LIMIT, Shell, application};

struct Step<'a> {
    verb: &'a str,
    line: &'a str,
    expectations: Vec<(&'a str, &'a str)>,
}

fn parse(text: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (first, rest) = line.trim().split_once(' ').expect(line);
        match line.starts_with(' ') {
            true => steps.last_mut().unwrap().expectations.push((first, rest)),
            false => steps.push(Step {
                verb: first,
                line: rest,
                expectations: Vec::new(),
            }),
        }
    }
    steps
}

fn select(value: &Value, path: &str) -> Result<Value, String> {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match (first, value) {
        ("", _) => Ok(value.clone()),
        ("*", Value::Array(items)) => items.iter().map(|item| select(item, rest)).collect(),
        _ => select(
            value
                .pointer(&format!("/{first}"))
                .ok_or(format!("no field {first}"))?,
            rest,
        ),
    }
}

pub(super) struct Transcript {
    variables: BTreeMap<String, String>,
    configured: BTreeMap<String, (Scratch, Placement)>,
    nodes: BTreeMap<String, Tarn>,
    /// The brokers that are neither stopped nor frozen.
    running: BTreeSet<SocketAddr>,
    scratch: Scratch,
}

impl Transcript {
    pub(super) fn new() -> Transcript {
        Transcript {
            variables: BTreeMap::new(),
            configured: BTreeMap::new(),
            nodes: BTreeMap::new(),
            running: BTreeSet::new(),
            scratch: Scratch::new("transcript"),
        }
    }

    /// Sets an environment variable. Commands connect to `CLUSTER`.
    pub(super) fn set(&mut self, name: &str, value: impl ToString) -> &mut Self {
        self.variables.insert(name.into(), value.to_string());
        self
    }

    /// Includes a broker that the case has started in the barrier before each step.
    pub(super) fn include(&mut self, broker: SocketAddr) -> &mut Self {
        self.running.insert(broker);
        self
    }

    fn settle(&self) {
        settle(&Vec::from_iter(self.running.iter().copied()));
    }

    pub(super) fn play(&mut self, name: &str) -> &mut Self {
        let path = format!("cases/administration/transcripts/{name}.txt");
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path));
        let text = text.unwrap().replace("\\\n", "");
        let steps = parse(&text);
        for (index, step) in steps.iter().enumerate() {
            println!("{name}: {} {}", step.verb, step.line);
            self.settle();
            match step.verb {
                "@" => self.act(step.line),
                "$" => self.require(step, step.line),
                "until" => wait::until(LIMIT, step.line, || self.judge(step, step.line)),
                "change" => {
                    self.require(step, step.line);
                    self.settle();
                    let next = &steps[index + 1];
                    let is_unchanged = self.judge(next, next.line).is_err();
                    assert!(is_unchanged, "`{}` passes after the dry run", next.line);
                    self.require(step, &step.line.replace(" --dry-run", ""));
                }
                other => panic!("unknown step {other}"),
            }
        }
        self
    }

    fn run(&self, line: &str) -> Output {
        let cluster = self.variables.get("CLUSTER").cloned().unwrap_or_default();
        let mut command = Shell::new(cluster, self.scratch.path()).command(line);
        command
            .envs(&self.variables)
            .env("AWS_EC2_METADATA_DISABLED", "true");
        process::run(command, LIMIT).unwrap()
    }

    fn expand(&self, text: &str) -> String {
        // A longer name comes before its prefix.
        let variables = self.variables.iter().rev();
        variables.fold(text.into(), |text, (name, value)| {
            text.replace(&format!("${name}"), value)
        })
    }

    fn require(&mut self, step: &Step<'_>, line: &str) {
        self.judge(step, line)
            .unwrap_or_else(|problem| panic!("{line}: {problem}"));
    }

    fn judge(&mut self, step: &Step<'_>, line: &str) -> Result<(), String> {
        let mut kinds = step.expectations.iter().map(|(kind, _)| *kind);
        let output = match kinds.all(|kind| matches!(kind, "exit" | "prints" | "omits")) {
            true => self.run(line),
            false => self.run(&format!("{line} --json")),
        };
        let compared = self.compare(step, &output);
        compared.map_err(|problem| format!("{problem}\n{}{}", output.stderr, output.stdout))
    }

    fn compare(&mut self, step: &Step<'_>, output: &Output) -> Result<(), String> {
        let printed = format!("{}{}", output.stderr, output.stdout);
        let document: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let mut code = 0;
        for &(kind, argument) in &step.expectations {
            let argument = self.expand(argument);
            match kind {
                "exit" => code = argument.parse().unwrap(),
                "prints" | "omits" if printed.contains(&argument) == (kind == "prints") => {}
                "prints" | "omits" => return Err(format!("expected: {kind} {argument}")),
                "let" => {
                    let (name, path) = argument.split_once(' ').unwrap();
                    let value = select(&document, path)?;
                    self.set(name, value.as_str().map_or(value.to_string(), String::from));
                }
                path => {
                    let expected = argument.strip_prefix("= ").expect(path);
                    let expected: Value = serde_json::from_str(expected).expect(expected);
                    let found = select(&document, path)?;
                    if found != expected {
                        return Err(format!("{path} is {found}, not {expected}"));
                    }
                }
            }
        }
        if output.code != code {
            return Err(format!("exit code {}", output.code));
        }
        if step.verb == "change" {
            assert_announced(&document, &output.stderr);
        }
        Ok(())
    }

    fn act(&mut self, line: &str) {
        let line = self.expand(line);
        match Vec::from_iter(line.split_whitespace())[..] {
            ["set", name, value] => _ = self.set(name, value),
            ["port", name] => _ = self.set(name, free_port()),
            ["now", name] => _ = self.set(name, jiff::Timestamp::now()),
            ["configure", name, id, ref settings @ ..] => self.configure(name, id, settings),
            ["start", name] => self.start(name),
            ["stop", name] => _ = self.take_down(name).stop(),
            ["freeze", name] => self.take_down(name).process().freeze(true),
            ["kill", name] => self.take_down(name).kill(),
            ["produce", address, topic, ref records @ ..] => {
                application::produce(address, topic, records)
            }
            ["transaction", address, topic, end] => application::transaction(address, topic, end),
            ["delete-records", address, topic] => application::delete_records(address, topic),
            ["assign", address, topic, broker] => application::assign(address, topic, broker),
            ["share", address, topic, group] => application::share(address, topic, group),
            _ => panic!("unknown action {line}"),
        }
    }

    /// Writes the config of a node, and sets `NAME`, `NAME_CONTROLLER` and `NAME_DIR`.
    fn configure(&mut self, name: &str, id: &str, settings: &[&str]) {
        let scratch = Scratch::new("node");
        let mut placement = placements(1).remove(0);
        placement.id = id.parse().unwrap();
        placement.voters.clear();
        self.set(name, format!("127.0.0.1:{}", placement.port));
        self.set(
            &format!("{name}_CONTROLLER"),
            format!("127.0.0.1:{}", placement.controller_port),
        );
        self.set(&format!("{name}_DIR"), scratch.path().display());
        let mut all = vec![
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
            ("mirror.state.topic.num.partitions", "1"),
        ];
        all.extend(
            settings
                .iter()
                .map(|setting| setting.split_once('=').unwrap()),
        );
        write_config(scratch.path(), &placement, &all);
        self.configured.insert(name.into(), (scratch, placement));
    }

    fn start(&mut self, name: &str) {
        match self.configured.remove(name) {
            Some((scratch, placement)) => {
                let mut node = Tarn::launch_in(scratch, &placement);
                node.await_ready();
                self.nodes.insert(name.into(), node);
            }
            None => self.nodes.get_mut(name).unwrap().restart(),
        }
        self.running.insert(self.nodes[name].address());
    }

    /// Returns a node that is about to stop responding.
    fn take_down(&mut self, name: &str) -> &mut Tarn {
        let node = self.nodes.get_mut(name).unwrap();
        self.running.remove(&node.address());
        node
    }
}

/// Every change names its cluster and its effects, for people and for scripts.
fn assert_announced(document: &Value, stderr: &str) {
    let id = document["cluster"]["id"].as_str().expect(stderr);
    assert!(stderr.contains(&format!("Cluster: {id} at ")), "{stderr}");
    for effect in document["effects"].as_array().expect(stderr) {
        assert!(
            stderr.contains(effect["text"].as_str().unwrap()),
            "{stderr}"
        );
    }
}
