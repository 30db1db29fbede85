//! An undo is held at one request, while a producer or another undo overtakes it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};

use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_wire::ApiKey;

use super::*;
use crate::subcommands::shell;

struct Trap {
    api: ApiKey,
    content: &'static [u8],
    held: Sender<Sender<()>>,
}

/// A listener on which a test can hold requests.
pub(super) struct Gate {
    pub(super) link: Link,
    traps: Arc<Mutex<Vec<Trap>>>,
    fetches: Arc<AtomicUsize>,
}

impl Gate {
    pub(super) fn new() -> (Gate, Settings) {
        let port = free_port();
        let front = free_port();
        let traps = Arc::new(Mutex::new(Vec::new()));
        let armed = traps.clone();
        let fetches = Arc::new(AtomicUsize::new(0));
        let counted = fetches.clone();
        let link = Link::tapping(front, port, Direction::Requests, move |frame| {
            if frame.starts_with(&ApiKey::FETCH.0.to_be_bytes()) {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            let matches = |trap: &mut Trap| {
                frame.starts_with(&trap.api.0.to_be_bytes())
                    && frame
                        .windows(trap.content.len())
                        .any(|part| part == trap.content)
            };
            let trap = armed.lock().unwrap().extract_if(.., matches).next();
            if let Some(trap) = trap {
                let (hold, released) = mpsc::channel();
                trap.held.send(hold).ok();
                released.recv_timeout(4 * SOON).ok();
            }
        });
        (
            Gate {
                link,
                traps,
                fetches,
            },
            Settings::default().listener_at("GATE", "PLAINTEXT", port, front),
        )
    }

    /// The number of Fetch requests since the last call.
    pub(super) fn take_fetches(&self) -> usize {
        self.fetches.swap(0, Ordering::Relaxed)
    }

    /// Holds the next such request, until the value that [`held`] returns is dropped.
    pub(super) fn trap(&self, api: ApiKey, content: &'static [u8]) -> Receiver<Sender<()>> {
        let (held, arrival) = mpsc::channel();
        self.traps.lock().unwrap().push(Trap { api, content, held });
        arrival
    }
}

#[track_caller]
pub(super) fn held(trap: &Receiver<Sender<()>>, run: &Process) -> Sender<()> {
    let hold = trap.recv_timeout(2 * SOON);
    assert!(hold.is_ok(), "the request was not sent: {}", run.output());
    hold.unwrap()
}

#[track_caller]
pub(super) fn exits(mut run: Process, code: i32, words: &str) {
    let status = run.wait(2 * SOON).unwrap();
    assert!(
        status.code() == Some(code) && run.output().contains(words),
        "{status}: {}",
        run.output()
    );
}

#[test]
fn a_newer_value_survives_a_kill_before_its_repair_and_the_cleaner() {
    let (gate, settings) = Gate::new();
    let kafka = own_kafka(&settings);
    let source = &kafka.cluster();
    let configs = json!({"cleanup.policy": "compact,delete", "segment.ms": "600000",
        "min.cleanable.dirty.ratio": "0", "max.compaction.lag.ms": "604800000"});
    for topic in ["table", "control"] {
        source.create_topic(topic, 1, configs.clone());
        write(source, topic, "old", 0..3);
    }
    let configs_now = || source.call("topic_config", json!({"topic": "table"}))["configs"].take();
    let configs_before = configs_now();
    let tarn = mirror_of(&kafka, Settings::default(), ARCHIVE, &["table"]);
    let at = &tarn.bootstrap();
    let undo = format!("undo m table --since {} --yes", time_text(next_point(at)));
    delete_records(source, "table", 0, 3);
    write(source, "control", "later", 0..3);

    let append = gate.trap(ApiKey::PRODUCE, b"old 1");
    let line = format!("{undo} --to-bootstrap-server {}", gate.link.bootstrap());
    let mut run = spawn(at, &line, &tarn.dir().join("undo.log"));
    let append = held(&append, &run);
    write(source, "table", "new", 1..2);
    let read_back = gate.trap(ApiKey::LIST_OFFSETS, b"table");
    drop(append);
    let _read_back = held(&read_back, &run);
    run.kill();
    assert_eq!(table(source, "table"), numbered("old", 0..3));
    let await_notice = |is_expected: bool| {
        wait::until(2 * SOON, "the status follows the pause", || {
            let status = shell(&tarn, "$TARN mirror status m").stdout;
            let is_shown = status.contains("Topic table: an undo has paused compaction");
            (is_shown == is_expected).then_some(()).ok_or(status)
        });
    };
    await_notice(true);

    // These records close the segments, because their timestamps are more than segment.ms later.
    for topic in ["table", "control"] {
        write_at(source, topic, "new", 3..4, now_ms() + 1_800_000);
    }
    wait::until(2 * SOON, "the cleaner has run", || {
        let left = values(source, "control", "old");
        left.is_empty().then_some(()).ok_or(format!("{left:?}"))
    });
    let report = succeeds(at, &undo).to_string();
    assert_eq!(table(source, "table"), ["old 0", "new 1", "old 2", "new 3"]);
    assert_eq!(configs_now(), configs_before);
    assert!(report.contains("at most 3 keys"), "{report}");
    await_notice(false);
}

#[test]
#[ignore = "starts its own Kafka; part of the soak tests"]
fn an_abandonment_appends_an_overtaken_value_again_even_without_the_staging_topic() {
    let (gate, settings) = Gate::new();
    let kafka = own_kafka(&settings);
    let source = &kafka.cluster();
    let configs = json!({"cleanup.policy": "compact,delete", "min.compaction.lag.ms": "60000"});
    source.create_topic("table", 1, configs);
    write(source, "table", "old", 0..3);
    let tarn = mirror_of(
        &kafka,
        Settings::default(),
        "--set mirror.check.interval.ms=0",
        &["table"],
    );
    let at = &tarn.bootstrap();
    succeeds(at, "pause m table");
    delete_records(source, "table", 0, 3);

    let append = gate.trap(ApiKey::PRODUCE, b"old 1");
    let line = format!(
        "undo m table --yes --to-bootstrap-server {}",
        gate.link.bootstrap()
    );
    let mut run = spawn(at, &line, &tarn.dir().join("undo.log"));
    let append = held(&append, &run);
    write(source, "table", "new", 1..2);
    let read_back = gate.trap(ApiKey::LIST_OFFSETS, b"table");
    drop(append);
    let _read_back = held(&read_back, &run);
    run.kill();
    assert_eq!(table(source, "table"), numbered("old", 0..3));
    tarn.cluster()
        .call("delete_topic", json!({"topic": "tarn-undo.table"}));
    await_output(at, "status m", "has an unfinished undo");

    let report = succeeds(at, "undo m table --abandon --yes");
    assert_eq!(report["plan"]["replaces"][0]["keys"], 1);
    assert_eq!(table(source, "table"), ["old 0", "new 1", "old 2"]);
    await_config(source, "table", "min.compaction.lag.ms", "60000");
    await_output(at, "status m", "is paused in");
    let repeated = succeeds(at, "undo m table --abandon --yes");
    assert_eq!(repeated["topics"], json!([]));
}

#[test]
fn only_one_of_two_different_undos_writes() {
    /// The mirror's name, and the action.
    const BUILD: &[u8] = b"\x02m\x02";
    let source = &Kafka::shared().cluster();
    let topic = &unique("contested");
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..10);
    let (gate, settings) = Gate::new();
    let tarn = mirror(settings, ARCHIVE, &[topic]);
    let at = &tarn.bootstrap();
    // With --force, each run is another producer.
    let undo = &format!(
        "undo m {topic} --since {} --force --yes",
        time_text(next_point(at))
    );
    let delete = || {
        tarn.await_caught_up(source, topic, 1, SOON);
        delete_records(source, topic, 0, -1);
    };
    let start = |api, content| {
        let trap = gate.trap(api, content);
        let run = spawn(
            &gate.link.bootstrap(),
            undo,
            &tarn.dir().join(unique("undo")),
        );
        (held(&trap, &run), run)
    };
    let check = || {
        assert_eq!(values(source, topic, ""), numbered("old", 0..10));
        let topics = tarn.cluster().call("list_topics", json!({})).to_string();
        assert!(!topics.contains("tarn-undo"), "{topics}");
    };

    // One finishes before the other creates its staging topic.
    delete();
    let (build, slow) = start(ApiKey::MIRROR_ARCHIVE, BUILD);
    succeeds(at, undo);
    drop(build);
    exits(slow, 2, "Another undo");
    check();

    // One finds a staging topic without checkpoints, whose creator then copies from it.
    delete();
    let (checkpoint, creator) = start(ApiKey::OFFSET_COMMIT, b"tarn-undo-m");
    let (vote, concurrent) = start(ApiKey::PRODUCE, b"discard ");
    let verified = gate.trap(ApiKey::OFFSET_COMMIT, b"\"isVerified\":true");
    drop(checkpoint);
    let verified = held(&verified, &creator);
    drop(vote);
    exits(concurrent, 2, "Another undo");
    drop(verified);
    exits(creator, 0, "Returned 10 records");
    check();

    // The same, but the creator's vote comes second.
    delete();
    let (checkpoint, creator) = start(ApiKey::OFFSET_COMMIT, b"tarn-undo-m");
    let (deletion, concurrent) = start(ApiKey::DELETE_TOPICS, b"\0");
    drop(checkpoint);
    exits(creator, 2, "Another undo");
    drop(deletion);
    exits(concurrent, 0, "Returned 10 records");
    check();
}

/// A sink has read 1,000 records, which are then deleted. Fifty of their keys get new values.
#[test]
fn a_sink_ends_with_the_new_values_and_a_late_producer_stops_the_copy() {
    let (gate, settings) = Gate::new();
    let source = &Kafka::shared().cluster();
    let [topic, group] = &["log", "sink"].map(unique);
    let commit = |offset: i64| {
        let position = json!({"group": group, "topic": topic, "offset": offset});
        source.call("commit_offset", position);
    };
    source.create_topic(topic, 1, json!({}));
    write(source, topic, "old", 0..1_000);
    commit(1_000);
    let tarn = mirror(settings, ARCHIVE, &[topic]);
    let at = &tarn.bootstrap();
    await_offset(&tarn.cluster(), group, topic, 1_000);
    let undo = format!("undo m {topic} --since {} --yes", time_text(next_point(at)));
    delete_records(source, topic, 0, -1);
    write(source, topic, "new", 0..50);
    fails(at, &undo, "would read up to 1000 records");
    commit(1_050);

    // The run stores its beginning after its last review of the groups.
    let beginning = gate.trap(ApiKey::OFFSET_COMMIT, b"\"begun\"");
    let run = spawn(&gate.link.bootstrap(), &undo, &tarn.dir().join("undo.log"));
    let beginning = held(&beginning, &run);
    write(source, topic, "new", 50..51);
    drop(beginning);
    exits(run, 2, "Stop its producer");
    assert_eq!(source.end_offset(topic, 0), 1_051);
    fails(at, &undo, "would read up to 1000 records");

    commit(1_051);
    succeeds(at, &undo);
    await_offset(source, group, topic, 2_051);
}
