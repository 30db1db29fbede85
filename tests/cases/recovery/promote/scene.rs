//! What the cases of the planned switch share: a source with an authorizer, a producer there, the
//! tool as a process, and the two states that it may leave behind. Not here: the cases.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::{CreateAclsRequest, DescribeAclsRequest};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{Process, Scratch};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::{jars, wait};

use crate::fixture::{sample_topic, unique};

pub(super) const LIMIT: Duration = Duration::from_secs(180);
/// Nobody is a super user, so that a fence stops the clients of the tests.
pub(in crate::recovery) const RIGHTS: [(&str, &str); 2] = [
    ("authorizer.class.name", crate::security::AUTHORIZER),
    ("allow.everyone.if.no.acl.found", "true"),
];
const ANY: i8 = 1;
pub(in crate::recovery) const TOPIC: i8 = 2;
pub(super) const CLUSTER: i8 = 4;
pub(in crate::recovery) const ALLOW_ALL: (i8, i8) = (3, 2);
pub(in crate::recovery) const DENY_READ: (i8, i8) = (2, 3);
pub(super) const DENY_WRITE: (i8, i8) = (2, 4);
pub(super) const DENY_ALTER: (i8, i8) = (2, 7);
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// Creates an ACL for everybody, and waits until it is in force.
pub(in crate::recovery) fn create_acl(port: u16, kind: i8, name: &str, rule: (i8, i8)) {
    let before = acls(port, name);
    let acl = AclCreation::default()
        .with_resource_type(kind)
        .with_resource_name(name.to_owned().into())
        .with_principal("User:*".into())
        .with_host("*".into())
        .with_permission_type(rule.0)
        .with_operation(rule.1);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    let answer = RawClient::connect(port).unwrap().call(2, &request).unwrap();
    assert_eq!(answer.results[0].error_code, 0);
    await_acls(port, name, before + 1);
}

pub(super) fn acls(port: u16, name: &str) -> usize {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(Some(name.to_owned().into()))
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let answer = RawClient::connect(port).unwrap().call(2, &request).unwrap();
    assert_eq!(answer.error_code, 0);
    answer.resources.iter().map(|it| it.acls.len()).sum()
}

pub(super) fn await_acls(port: u16, name: &str, count: usize) {
    wait::until(LIMIT, &format!("{name} has {count} ACLs"), || {
        let found = acls(port, name);
        (found == count).then_some(()).ok_or(format!("{found}"))
    });
}

/// The offset of a new record; `None` when the topic is fenced.
pub(super) fn write(port: u16, topic: &str) -> Option<i64> {
    let batch = raw::batch(raw::PLAIN, &["r"]);
    let mut client = RawClient::connect(port).unwrap();
    let appended = client.append(topic, 0, batch, -1, 9);
    if let Err(rejected) = &appended {
        assert_eq!(rejected.code, TOPIC_AUTHORIZATION_FAILED, "{rejected:?}");
    }
    appended.ok()
}

/// Writes until it is stopped, whatever the answers are.
pub(in crate::recovery) struct Producer(mpsc::Sender<()>, JoinHandle<Duration>);

impl Producer {
    pub(in crate::recovery) fn start(source: &Kafka, topic: &str) -> Producer {
        let (port, topic) = (source.port(), topic.to_owned());
        let (stop, stopped) = mpsc::channel();
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(30)) == Err(RecvTimeoutError::Timeout)
            {
                let sent = Instant::now();
                write(port, &topic);
                longest = longest.max(std::mem::replace(&mut last, sent).elapsed());
            }
            longest.max(last.elapsed())
        });
        Producer(stop, thread)
    }

    /// Gives the longest time that may have passed without a write.
    pub(in crate::recovery) fn stop(self) -> Duration {
        drop(self.0);
        self.1.join().unwrap()
    }
}

/// A command under way.
pub(super) struct Tool(pub Process);

impl Tool {
    pub(super) fn has_ended(&self, phase: &str) -> bool {
        self.0.output().contains(&format!("\n{phase}:"))
    }

    /// Stops the process when the phase has ended. A phase may take only milliseconds.
    pub(super) fn freeze_after(&mut self, phase: &str) {
        let began = Instant::now();
        while !self.has_ended(phase) {
            assert!(began.elapsed() < LIMIT, "no {phase}: {}", self.0.output());
            thread::sleep(Duration::from_millis(1));
        }
        self.0.freeze(true);
    }

    pub(super) fn interrupt(&self) {
        let id = Pid::from_raw(self.0.id().cast_signed()).unwrap();
        kill_process(id, Signal::INT).unwrap();
    }

    /// Lets it go on, and gives its exit code and output.
    pub(super) fn end(mut self) -> (i32, String) {
        self.0.freeze(false);
        let code = self.0.wait(LIMIT).unwrap().code();
        (code.unwrap_or(-1), self.0.output())
    }

    pub(super) fn ends_with(self, code: i32, words: &str) {
        let (found, said) = self.end();
        assert!(found == code && said.contains(words), "{found}: {said}");
    }
}

/// A source, and the destination that has its mirror `m`.
pub(super) struct Scene {
    pub source: Kafka,
    pub bootstrap: String,
    scratch: Scratch,
}

impl Scene {
    pub(super) fn new(destination: &Tarn, keys: &[(&str, &str)]) -> Scene {
        let source = Kafka::start_with(jars::KAFKA_CURRENT, &RIGHTS);
        destination.create_mirror("m", &source.bootstrap(), keys);
        Scene {
            source,
            bootstrap: destination.bootstrap(),
            scratch: Scratch::new("promote"),
        }
    }

    /// Two mirrored topics with records, and one ACL each.
    pub(super) fn topics(&self) -> [String; 2] {
        let topics = [(); 2].map(|()| sample_topic(&self.source, "switch", 1, 5));
        for topic in &topics {
            create_acl(self.source.port(), TOPIC, topic, ALLOW_ALL);
        }
        let add = [
            "--add",
            "--mirror",
            "m",
            "--topic",
            &topics.join("|"),
            "--wait",
        ];
        let added = Tarn::mirrors_at(&self.bootstrap, self.scratch.path(), &add);
        assert_eq!(added.code, 0, "{added:?}");
        topics
    }

    pub(super) fn promote(&self, topics: &[String], options: &str) -> Tool {
        self.start(&format!(
            "promote m {} {options} --full --yes",
            topics.join(" ")
        ))
    }

    pub(super) fn start(&self, line: &str) -> Tool {
        let command = tarn::mirror_command(&self.bootstrap, line);
        let log = self.scratch.path().join(unique("tool"));
        Tool(Process::spawn("tool", command, &log).unwrap())
    }

    /// Waits until each topic has the state and all records of the source.
    fn await_copies(&self, topics: &[String], state: &str) {
        for topic in topics {
            let end = self.source.cluster().end_offset(topic, 0);
            wait::until(LIMIT, &format!("{topic} is {state} at {end}"), || {
                let said = Tarn::mirrors_at(
                    &self.bootstrap,
                    self.scratch.path(),
                    &["--describe", "--json"],
                );
                let rows: Vec<Value> = serde_json::from_str(&said.stdout).unwrap_or_default();
                match rows.iter().find(|row| row["topic"] == *topic) {
                    Some(row) if row["state"] == state && row["destinationOffset"] == end => Ok(()),
                    row => Err(format!("{row:?} {}", said.stderr)),
                }
            });
        }
    }

    /// The source has its own ACL only and takes writes, which are mirrored.
    pub(super) fn assert_as_before(&self, topics: &[String]) {
        for topic in topics {
            await_acls(self.source.port(), topic, 1);
            wait::until(LIMIT, "the source takes writes", || {
                write(self.source.port(), topic).ok_or_else(String::new)
            });
        }
        self.await_copies(topics, "MIRRORING");
    }

    /// All topics have moved, with every record.
    pub(super) fn assert_promoted(&self, topics: &[String]) {
        self.await_copies(topics, "STOPPED");
    }

    pub(super) fn assert_fenced(&self, topics: &[String]) {
        for topic in topics {
            await_acls(self.source.port(), topic, 3);
            assert_eq!(write(self.source.port(), topic), None);
        }
    }
}
