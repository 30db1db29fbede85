//! Running producers that are cut off from the source at each kind of request, and continue on
//! Tarn.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use self::Protocol::{Kip890, Original};
use self::Request::{Abort, AddOffsets, AddPartitions, Commit, CommitOffset, Init, Produce};
use super::adoption::{CONSISTENT, PLAIN, await_preview, mirror};
use super::protocol::Raw;
use super::{SETTINGS, await_stable, committed};
use crate::fixture::{SOON, sample_topic};
use crate::recovery::groups::client::Groups;
use crate::subcommands::{shell, text};

const SWITCHOVER: &str = "promote m --all --abort-transactions --quiet-period 0s";
/// INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING and PRODUCER_FENCED.
const OLD_EPOCH: i64 = 47;
const UNKNOWN: i64 = 49;
const FENCED: i64 = 90;
const ILLEGAL_GENERATION: i64 = 22;
const COORDINATOR_LOAD_IN_PROGRESS: i64 = 14;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Protocol {
    Original,
    Kip890,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    /// Of a running producer.
    Init,
    AddPartitions,
    Produce,
    AddOffsets,
    CommitOffset,
    Commit,
    Abort,
}

/// Tarn's response to a request that the source has not received; to one that it has executed,
/// after a switchover; and to the latter after a failover.
const RESPONSES: [(Protocol, Request, [i64; 3]); 12] = [
    // Kafka's log does not say whether the producer or a successor has raised the epoch.
    (Original, Init, [0, FENCED, FENCED]),
    (Original, AddPartitions, [UNKNOWN; 3]),
    (Original, Produce, [UNKNOWN; 3]),
    (Original, AddOffsets, [UNKNOWN; 3]),
    (Original, CommitOffset, [OLD_EPOCH; 3]),
    (Original, Commit, [UNKNOWN, 0, UNKNOWN]),
    (Original, Abort, [0; 3]),
    (Kip890, Init, [0, FENCED, FENCED]),
    (Kip890, Produce, [OLD_EPOCH; 3]),
    (Kip890, CommitOffset, [OLD_EPOCH; 3]),
    (Kip890, Commit, [UNKNOWN, 0, 0]),
    (Kip890, Abort, [0; 3]),
];

impl Protocol {
    /// The requests of a transaction before its end.
    fn writes(self) -> &'static [Request] {
        match self {
            Original => &[AddPartitions, Produce, AddOffsets, CommitOffset],
            Kip890 => &[Produce, CommitOffset],
        }
    }

    /// The request with which a client gets a new producer id.
    fn recovery(self) -> Request {
        match self {
            Original => Init,
            Kip890 => Abort,
        }
    }
}

/// Its transaction N writes the record `ID/N`, and commits offset N.
#[derive(Clone)]
struct Client {
    raw: Raw,
    id: String,
    protocol: Protocol,
    sequence: i32,
    transaction: i64,
}

impl Client {
    fn new(port: u16, topic: &str, name: &str, protocol: Protocol) -> Client {
        let id = format!("{topic}.{protocol:?}.{name}");
        let mut raw = Raw::init(port, &id, topic);
        raw.group = id.clone();
        Client {
            raw,
            id,
            protocol,
            sequence: 0,
            transaction: 0,
        }
    }

    fn send(&mut self, request: Request) -> i64 {
        let [produce_version, version] = match self.protocol {
            Original => [10, 3],
            Kip890 => [12, 5],
        };
        let value = format!("{}/{}", self.id, self.transaction);
        let code = match request {
            Init => self.raw.try_bump_epoch(),
            AddPartitions => self.raw.add(),
            Produce => self.raw.produce(produce_version, self.sequence, &value),
            AddOffsets => self.raw.add_offsets(),
            CommitOffset => self.raw.commit_offset(version, self.transaction),
            Commit | Abort => self.raw.end(version, request == Commit),
        };
        if code == 0 {
            match (request, self.protocol) {
                (Produce, _) => self.sequence += 1,
                (Init, _) | (Commit | Abort, Kip890) => self.sequence = 0,
                _ => {}
            }
            self.transaction += i64::from(request == Commit);
        }
        code
    }

    #[track_caller]
    fn expect(&mut self, request: Request, code: i64) {
        assert_eq!(self.send(request), code, "{request:?} of {}", self.id);
    }

    /// Sends the requests of a transaction that come before `end`.
    fn write_until(&mut self, end: Request) {
        for &request in self.protocol.writes() {
            if request == end || end == Init {
                break;
            }
            self.expect(request, 0);
        }
    }

    fn commit(&mut self) {
        self.write_until(Commit);
        self.expect(Commit, 0);
        self.raw.await_state("CompleteCommit");
    }

    fn await_offset(&self, expected: i64) {
        wait::until(SOON, &format!("offset {expected} of {}", self.id), || {
            let found = self.raw.fetch_offset(true);
            (found == (0, expected))
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    }
}

/// A client in its second transaction.
struct Cut {
    client: Client,
    request: Request,
    is_executed: bool,
    expected: i64,
}

fn cut_clients_off(port: u16, topic: &str, command: &str) -> Vec<Cut> {
    let mut cuts = Vec::new();
    for (protocol, request, [unreceived, switched, failed_over]) in RESPONSES {
        let executed = if command == SWITCHOVER {
            switched
        } else {
            failed_over
        };
        for (name, expected) in [("before", unreceived), ("after", executed)] {
            let mut client = Client::new(port, topic, &format!("{name}{request:?}"), protocol);
            client.commit();
            cuts.push(Cut {
                client,
                request,
                is_executed: name == "after",
                expected,
            });
        }
    }
    for cut in &mut cuts {
        cut.client.write_until(cut.request);
        if cut.is_executed {
            cut.client.clone().expect(cut.request, 0);
            match cut.request {
                Commit => cut.client.raw.await_state("CompleteCommit"),
                Abort => cut.client.raw.await_state("CompleteAbort"),
                _ => {}
            }
        }
    }
    cuts
}

/// Repeats the request on Tarn, recovers, and completes three transactions in all.
fn resume(cut: &mut Cut, port: u16, topic: &str) {
    let client = &mut cut.client;
    client.raw.move_to(port);
    client.expect(cut.request, cut.expected);
    if cut.request == AddOffsets {
        // With librdkafka's versions, the only way to a new producer id is an abort that fails.
        assert_eq!(client.raw.add_offsets_in(0), 0);
        assert_eq!(client.raw.commit_offset_as_member(3), ILLEGAL_GENERATION);
        assert_eq!(client.raw.end(1, false), UNKNOWN);
    }
    if cut.request == CommitOffset {
        let codes = [3, 5].map(|version| client.raw.commit_offset_as_member(version));
        assert_eq!(codes, [ILLEGAL_GENERATION; 2]);
    }
    if cut.expected == FENCED {
        client.raw = Raw::init(port, &client.id, topic);
        client.raw.group = client.id.clone();
    }
    client.expect(client.protocol.recovery(), 0);
    // After an error, an application learns from its offsets what is committed.
    let last_committed = i64::from(cut.request == Commit && cut.is_executed);
    client.await_offset(last_committed);
    client.transaction = last_committed + 1;
    while client.transaction < 3 {
        client.commit();
    }
}

fn move_cut_clients(command: &str) {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "cuts", 1, 0);
    let mut tarn = mirror(&kafka.bootstrap(), &[&topic], "none");
    let mut cuts = cut_clients_off(kafka.port(), &topic, command);
    // Once its offset is synced, the mirror has read all earlier requests too.
    let mut last = Client::new(kafka.port(), &topic, "last", Kip890);
    last.commit();
    last.raw.move_to(tarn.port());
    last.await_offset(0);
    text(&tarn, &format!("{command} --yes"));
    if command == PLAIN {
        // It waits only briefly for the adoption.
        for cut in &cuts {
            await_adopted(&cut.client, &tarn);
        }
    }

    let mut expected = vec![format!("{}/0", last.id)];
    for cut in &mut cuts {
        resume(cut, tarn.port(), &topic);
        expected.extend((0..3).map(|number| format!("{}/{number}", cut.client.id)));
        // Leaves no transaction open on the shared Kafka.
        Raw::init(kafka.port(), &cut.client.id, &topic);
    }
    await_stable(&tarn.cluster(), &topic, 0);
    let mut values = committed(&tarn.bootstrap(), &topic, 0);
    values.sort();
    expected.sort();
    assert_eq!(values, expected);
    tarn.check_healthy();
}

fn await_adopted(client: &Client, tarn: &Tarn) {
    let mut raw = client.raw.clone();
    raw.move_to(tarn.port());
    raw.await_any_state(&["Empty", "CompleteCommit"]);
}

#[test]
fn every_request_can_be_cut_by_a_switchover() {
    move_cut_clients(SWITCHOVER);
}

#[test]
fn every_request_can_be_cut_by_a_failover() {
    move_cut_clients(PLAIN);
}

#[test]
fn every_request_can_be_cut_by_a_consistent_failover() {
    move_cut_clients(CONSISTENT);
}

#[test]
fn a_commit_that_tarn_lacks_never_succeeds() {
    let kafka = Kafka::shared();
    for command in [SWITCHOVER, PLAIN] {
        let topic = sample_topic(kafka, "lacks", 1, 0);
        let tarn = mirror(&kafka.bootstrap(), &[&topic], "none");
        let mut clients =
            [Original, Kip890].map(|protocol| Client::new(kafka.port(), &topic, "late", protocol));
        clients.iter_mut().for_each(Client::commit);
        await_preview(&tarn, CONSISTENT, |point| point["adoptedCommits"] == 1);
        if command == SWITCHOVER {
            text(&tarn, &format!("{command} --yes"));
            assert_eq!(clients[0].raw.commit_at(tarn.port(), 3), 0);
        } else {
            text(&tarn, "pause m --all");
        }
        for client in &mut clients {
            client.write_until(Commit);
            client.clone().expect(Commit, 0);
            client.raw.await_state("CompleteCommit");
        }
        if command == PLAIN {
            text(&tarn, &format!("{command} --yes"));
        }
        assert_eq!(clients[0].raw.commit_at(tarn.port(), 3), UNKNOWN);
        let again = shell(&tarn, &format!("tarn mirror {SWITCHOVER} --yes"));
        assert_eq!(again.code, 3, "{again:?}");
        for client in &mut clients {
            client.raw.move_to(tarn.port());
            client.expect(Commit, UNKNOWN);
        }
    }
}

#[test]
fn a_repeated_commit_waits_for_the_source_to_confirm_it() {
    let [port, front] = [free_port(), free_port()];
    let settings = Settings::default()
        .with("", SETTINGS)
        .set("transaction.state.log.num.partitions", 1)
        .listener_at("MIRROR", "PLAINTEXT", port, front);
    let source = Tarn::start_with(&settings.pairs());
    let link = Link::start(front, port);
    source.cluster().create_topic("t", 1, json!({}));
    let mut tarn = mirror(&link.bootstrap(), &["t"], "none");
    let [mut copied, mut open, mut ended, mut bumping] = ["copied", "open", "ended", "bumping"]
        .map(|name| {
            let mut client = Client::new(source.port(), "t", name, Original);
            client.commit();
            client
        });
    bumping.clone().expect(Init, 0);
    text(&tarn, &format!("{SWITCHOVER} --yes"));

    link.set(Condition::Closed);
    open.write_until(Commit);
    ended.commit();
    for client in [&mut open, &mut ended, &mut copied] {
        client.raw.move_to(tarn.port());
        assert_eq!(client.raw.commit_once(), COORDINATOR_LOAD_IN_PROGRESS);
    }
    tarn.kill();
    tarn.restart();
    link.set(Condition::Up(Duration::ZERO));
    // The new coordinator of the mirror adopts the ids again.
    text(&tarn, &format!("{PLAIN} --yes"));
    open.expect(Commit, UNKNOWN);
    ended.expect(Commit, UNKNOWN);
    copied.expect(Commit, 0);

    // Unlike Kafka, a Tarn source records that a producer has raised its own epoch.
    bumping.raw.move_to(tarn.port());
    bumping.expect(Init, 0);
    text(&tarn, "delete m --yes");
    copied.expect(Commit, UNKNOWN);
}

#[test]
fn a_zombie_that_arrives_first_does_not_fence_its_successor() {
    let source = Tarn::start_with(&SETTINGS);
    source.cluster().create_topic("t", 1, json!({}));
    let mut tarn = mirror(&source.bootstrap(), &["t"], "none");
    let start = |name: &str, protocol| Client::new(source.port(), "t", name, protocol);
    let mut pairs = Vec::new();
    for protocol in [Original, Kip890] {
        let mut zombie = start("seen", protocol);
        zombie.commit();
        let mut successor = start("seen", protocol);
        successor.write_until(Commit);
        pairs.push((zombie, successor, FENCED));
    }
    text(&tarn, &format!("{SWITCHOVER} --yes"));
    text(&tarn, "delete m --yes");
    for protocol in [Original, Kip890] {
        pairs.push((start("unseen", protocol), start("unseen", protocol), 0));
    }
    for (zombie, _, code) in &mut pairs {
        zombie.raw.move_to(tarn.port());
        zombie.expect(zombie.protocol.recovery(), *code);
        if *code == 0 {
            zombie.write_until(Commit);
        }
    }
    tarn.kill();
    tarn.restart();
    for (mut zombie, mut successor, _) in pairs {
        successor.raw.move_to(tarn.port());
        successor.expect(successor.protocol.recovery(), 0);
        successor.write_until(Commit);
        zombie.expect(zombie.protocol.recovery(), FENCED);
        successor.expect(Commit, 0);
    }
    await_stable(&tarn.cluster(), "t", 0);
    assert_eq!(committed(&tarn.bootstrap(), "t", 0).len(), 6);
}

fn aborted_ids(report: &Value) -> &Value {
    let mut phases = report["phases"].as_array().unwrap().iter();
    &phases
        .find(|phase| phase["phase"] == "transactions")
        .unwrap()["abortedIds"]
}

#[test]
fn a_switchover_aborts_only_ordinary_transactions_on_its_topics() {
    let source = Tarn::start_with(&SETTINGS);
    for topic in ["moves", "stays"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    let tarn = mirror(&source.bootstrap(), &["moves", "stays"], "listed");
    let begin = |id, topic| Raw::begin(source.port(), id, topic, id);
    let mut unselected = begin("unselected", "stays");
    let two_phase = ["listed-sink", "flink-0-7"].map(|id| begin(id, "moves"));
    let ordinary = begin("ordinary", "moves");
    // The open transaction in the other topic does not hold this offset either.
    Groups::at(source.port(), "moves").commit("g", 1);
    let promote = "promote m moves --abort-transactions --quiet-period 0s";
    let plan = text(&tarn, &format!("{promote} --dry-run"));
    assert!(plan.contains("Open transactions are aborted"), "{plan}");
    ordinary.await_state("Ongoing");

    let output = std::thread::scope(|scope| {
        let command = scope.spawn(|| shell(&tarn, &format!("tarn mirror {promote} --yes --json")));
        ordinary.await_state("Empty");
        for mut prepared in two_phase {
            assert_eq!(prepared.end(3, true), 0);
        }
        command.join().unwrap()
    });
    assert_eq!(output.code, 0, "{output:?}");
    let report = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(*aborted_ids(&report), json!(["ordinary"]));
    assert!(output.stderr.contains("flink-0-7 stays open"), "{output:?}");
    assert_eq!(
        committed(&tarn.bootstrap(), "moves", 0),
        ["listed-sink", "flink-0-7"]
    );
    assert_eq!(Groups::at(tarn.port(), "moves").offset("g"), 1);
    assert_eq!(unselected.end(3, true), 0);
}
