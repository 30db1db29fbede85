//! The client programs, one process for each library, and what they report.
//!
//! A program reads commands from its standard input, and exits when that ends.
//! `ROLE NAME CLIENT-ID INPUT` starts a client, and `stop` ends the producer.
//! It prints `event`, a tab, the time, the application's name, and one of:
//!
//! * `record TOPIC PARTITION OFFSET VALUE`: a record was acknowledged or read.
//! * `error TEXT`: the application has handled an error, as it must on any cluster.
//! * `fatal TEXT`: it cannot continue. That fails the case.
//! * `running`: Streams has its tasks.
//! * `stopped`: the producer has the result of every send.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, SystemTime};

use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::process::Process;
use tarn_tests::wait;

use super::plan::{
    Application, CONSUMERS, LIBRARIES, Library, PARTITIONS, Plan, Role, TRANSACTIONAL,
};
use super::{LIMIT, is_short_form};
use crate::clients::command_of;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
const JAVA_3: &str = "3.9.1";
/// A `read_committed` consumer that reports the output of the transactional applications.
const OBSERVER: &str = "observer";

pub(super) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// When the producer sent it. This identifies the record within its topic.
    pub(super) sent_ms: u64,
    /// What Streams has appended.
    pub(super) count: Option<u64>,
}

impl Record {
    pub(super) fn new(partition: i32, offset: i64, value: &str) -> Record {
        let mut numbers = value.split('/').map(|number| number.parse().expect(value));
        Record {
            partition,
            offset,
            sent_ms: numbers.next().unwrap(),
            count: numbers.next(),
        }
    }
}

/// A record that an application has written or read.
#[derive(Debug)]
pub(super) struct Processed {
    pub(super) time_ms: u64,
    pub(super) record: Record,
}

#[derive(Default)]
pub(super) struct Events {
    processed: BTreeMap<String, Vec<Processed>>,
    states: BTreeMap<String, String>,
    /// How many bytes of each program's log have been added.
    positions: BTreeMap<Library, u64>,
}

impl Events {
    pub(super) fn of(&self, application: &str) -> &[Processed] {
        self.processed.get(application).map_or(&[], Vec::as_slice)
    }

    /// Adds the events in the complete lines that the program has printed since the last call.
    fn read_new(&mut self, library: Library, log: &Path) {
        let position = self.positions.entry(library).or_default();
        let mut file = File::open(log).unwrap();
        file.seek(SeekFrom::Start(*position)).unwrap();
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes).unwrap();
        let Some(last_newline) = bytes.iter().rposition(|byte| *byte == b'\n') else {
            return;
        };
        *position += last_newline as u64 + 1;
        for line in String::from_utf8_lossy(&bytes[..last_newline]).lines() {
            if let Some((_, event)) = line.split_once("event\t") {
                self.add(event);
            }
        }
    }

    fn add(&mut self, event: &str) {
        match Vec::from_iter(event.split(' '))[..] {
            [time, name, "record", topic, partition, offset, value] => {
                let name = if name == OBSERVER { topic } else { name };
                let partition = partition.parse().expect(event);
                let processed = Processed {
                    time_ms: time.parse().expect(event),
                    record: Record::new(partition, offset.parse().expect(event), value),
                };
                self.processed
                    .entry(name.into())
                    .or_default()
                    .push(processed);
            }
            [_, name, state @ ("running" | "stopped")] => {
                self.states.insert(name.into(), state.into());
            }
            [_, _, "error", ..] => {}
            _ => panic!("an application has failed: {event}"),
        }
    }
}

pub(super) struct Installed {
    classes: PathBuf,
    python: String,
    franz_go: String,
    sarama: String,
}

fn streams_class_path() -> String {
    jars::class_path(&format!("streams-{KAFKA_CURRENT}"))
}

impl Installed {
    /// Returns `None` if a language is missing.
    pub(super) fn prepare() -> Option<Installed> {
        Some(Installed {
            classes: jars::compile(&["Moving"], &streams_class_path()),
            python: command_of("librdkafka")?.remove(0),
            franz_go: command_of("franz-go")?.remove(0),
            sarama: command_of("sarama")?.remove(0),
        })
    }

    fn command(&self, library: Library, dir: &Path, logging: &Logging) -> Command {
        let java = |version: &str, more_jars: &str| {
            let classes = self.classes.display();
            let class_path = format!("{}:{classes}{more_jars}", jars::class_path(version));
            let mut command = jars::java(version, 384, logging);
            command.arg(format!("-Djava.io.tmpdir={}", dir.display()));
            command.args(is_short_form().then_some("-Dmoving.slowdown=2"));
            command.args(["-cp", &class_path, "Moving"]);
            command
        };
        let native = |program: &str, argument: &str| {
            let mut command = Command::new(program);
            command.arg(argument);
            command
        };
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python/moving.py");
        match library {
            Library::Java4 => java(KAFKA_CURRENT, &format!(":{}", streams_class_path())),
            Library::Java3 => java(JAVA_3, ""),
            Library::Librdkafka => native(&self.python, script),
            Library::FranzGo => native(&self.franz_go, "moving"),
            Library::Sarama => native(&self.sarama, "moving"),
        }
    }
}

pub(super) struct Programs {
    processes: BTreeMap<Library, Process>,
    events: RefCell<Events>,
}

impl Programs {
    pub(super) fn start(installed: &Installed, plan: &Plan, names: [u16; 3], dir: &Path) -> Self {
        let bootstrap = names.map(|port| format!("localhost:{port}")).join(",");
        let logging = Logging::write(dir, "WARN");
        let processes = BTreeMap::from(LIBRARIES.map(|library| {
            let name = format!("{library:?}");
            let mut command = installed.command(library, dir, &logging);
            command.arg(&bootstrap);
            let log = dir.join(format!("{name}.log"));
            (library, Process::spawn(&name, command, &log).unwrap())
        }));
        let programs = Programs {
            processes,
            events: RefCell::default(),
        };
        // On a busy machine, the JVMs would take minutes to start beside the other clients.
        for application in plan.with_roles(TRANSACTIONAL) {
            programs.start_client(application, &application.name);
        }
        programs.await_state(plan, Role::Streams, "running");
        for application in plan
            .with_roles(&[Role::Producer])
            .chain(plan.with_roles(CONSUMERS))
        {
            programs.start_client(application, &application.name);
        }
        for group in plan.with_roles(&[Role::ClassicGroup, Role::ConsumerGroup]) {
            programs.await_start_offsets(group);
            programs.start_client(group, &format!("{}-second", group.name));
        }
        let outputs = plan.with_roles(TRANSACTIONAL).map(|writer| &*writer.name);
        let outputs = Vec::from_iter(outputs).join(",");
        programs.processes[&Library::Java4]
            .write_line(&format!("assigned {OBSERVER} {OBSERVER} {outputs}"));
        programs
    }

    pub(super) fn start_client(&self, application: &Application, client_id: &str) {
        let Application { name, input, .. } = application;
        let role = application.role.word();
        self.processes[&application.library]
            .write_line(&format!("{role} {name} {client_id} {input}"));
    }

    /// If librdkafka loses a partition while it looks up the start offset, it still fetches from
    /// there, and can deliver those records when the partition returns. It also does so on Kafka.
    fn await_start_offsets(&self, group: &Application) {
        if group.library != Library::Librdkafka {
            return;
        }
        self.await_events("the first member reads each partition", |events| {
            let read = events.of(&group.name).iter();
            let partitions = BTreeSet::from_iter(read.map(|event| event.record.partition));
            let is_complete = partitions.len() == PARTITIONS as usize;
            is_complete.then_some(()).ok_or(format!("{partitions:?}"))
        });
    }

    pub(super) fn stop_producers(&self, plan: &Plan) {
        for program in self.processes.values() {
            program.write_line("stop");
        }
        self.await_state(plan, Role::Producer, "stopped");
    }

    fn await_state(&self, plan: &Plan, role: Role, state: &str) {
        for Application { name, .. } in plan.with_roles(&[role]) {
            self.await_events(&format!("{name} is {state}"), |events| {
                match events.states.get(name) {
                    Some(reported) if reported == state => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }

    /// All events so far. The result must be dropped before the next call.
    pub(super) fn events(&self) -> Ref<'_, Events> {
        for (library, program) in &self.processes {
            self.events.borrow_mut().read_new(*library, program.log());
        }
        self.events.borrow()
    }

    /// Waits for a condition, and fails as soon as an application does.
    pub(super) fn await_events<T>(
        &self,
        what: &str,
        probe: impl Fn(&Events) -> Result<T, String>,
    ) -> T {
        wait::until(LIMIT, what, || {
            probe(&self.events()).inspect_err(|_| thread::sleep(POLL_INTERVAL))
        })
    }
}
