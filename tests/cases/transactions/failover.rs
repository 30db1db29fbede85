//! Offsets never run ahead of their output, and what the two kinds of failover do to transactions.
//! `consistent` has the same under load.

use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::producer::{Client, Producer};
use crate::fixture::{SOON, sample_topic, unique};
use crate::recovery::groups::client::Groups;

/// Only following `__consumer_offsets` can sync an offset within a test.
const RARE_POLLS: (&str, &str) = ("mirror.groups.sync.interval.ms", "3600000");
const PLAIN: [&str; 2] = ["--consistent=false", "--all-topics"];
pub(super) const NOT_FOLLOWING: [(&str, &str); 2] = [
    ("mirror.groups.follow.enable", "false"),
    ("mirror.transactions.tracking.enable", "false"),
];

/// An application of the shared Kafka with 100 inputs and two outputs, and its mirror.
pub(super) struct App {
    pub(super) tarn: Tarn,
    pub(super) input: String,
    pub(super) outputs: [String; 2],
    pub(super) group: String,
}

impl App {
    pub(super) fn mirrored(configs: &[(&str, &str)]) -> App {
        App::mirrored_by(Tarn::start(), configs)
    }

    pub(super) fn mirrored_by(tarn: Tarn, configs: &[(&str, &str)]) -> App {
        let source = Kafka::shared();
        let input = sample_topic(source, "held-in", 1, 100);
        let outputs = ["debit", "credit"].map(|stem| sample_topic(source, stem, 1, 0));
        tarn.create_mirror("m", &source.bootstrap(), configs);
        tarn.add_topics("m", &[&*input, &outputs[0], &outputs[1]].join("|"));
        tarn.await_caught_up(&source.cluster(), &input, 1, SOON);
        App {
            tarn,
            input,
            outputs,
            group: unique("held"),
        }
    }

    pub(super) fn tracked() -> App {
        let app = App::mirrored(&[RARE_POLLS]);
        app.await_point(|it| it["available"] == true);
        app
    }

    pub(super) fn await_point(&self, is_it: impl Fn(&Value) -> bool) -> Value {
        wait::until(SOON, "the consistent point", || {
            let words = [
                "--remove",
                "--consistent=false",
                "--mirror",
                "m",
                "--all-topics",
                "--dry-run",
                "--json",
            ];
            let report: Value = serde_json::from_str(&self.tarn.mirrors_ok(&words)).unwrap();
            let point = &report["consistency"];
            is_it(point).then(|| point.clone()).ok_or(point.to_string())
        })
    }

    pub(super) fn change(&self, verb: &str, topic: &str) {
        self.tarn
            .mirrors_ok(&[verb, "--mirror", "m", "--topic", topic, "--wait"]);
    }

    pub(super) fn producer(&self, client: Client, id: &str) -> Producer {
        let id = format!("{}-{id}", self.group);
        Producer::open(client, &Kafka::shared().bootstrap(), &id, 60_000).unwrap()
    }

    /// Commits one record to each of `outputs`, and the input offset.
    pub(super) fn process(
        &self,
        producer: &Producer,
        outputs: &[String],
        group: &str,
        offset: i64,
    ) {
        let value = offset.to_string();
        producer.begin(&outputs[0], &[(0, &value)]).unwrap();
        for output in &outputs[1..] {
            producer.send(output, &[(0, &value)]).unwrap();
        }
        producer.send_offset(group, &self.input, offset).unwrap();
        producer.end(true).unwrap();
    }

    pub(super) fn groups(&self) -> [Groups; 2] {
        [Kafka::shared().port(), self.tarn.port()].map(|port| Groups::at(port, &self.input))
    }

    pub(super) fn await_copy(&self, topic: &str) {
        let source = Kafka::shared().cluster();
        super::await_stable(&source, topic, 0);
        self.tarn.await_caught_up(&source, topic, 1, SOON);
    }

    fn await_held(&self, group: &str, topic: &str) {
        let reason = format!("its output may not be copied: topic {topic} is paused");
        wait::until(SOON, &reason, || {
            let table = self.tarn.subcommand_ok("status --groups --full");
            let is_it = |line: &str| line.contains(group) && line.ends_with(&reason);
            table.lines().any(is_it).then_some(()).ok_or(table)
        });
        let notices = self.tarn.notices().join("\n");
        assert!(notices.contains("mirror.groups.outputs"), "{notices}");
    }

    pub(super) fn fail_over(&self, more: &[&str]) -> (i32, String) {
        let words = [&["--remove", "--mirror", "m", "--wait"], more].concat();
        let output = self.tarn.mirrors(&words);
        (output.code, output.stderr)
    }

    fn input_starts_at(&self, offset: i64) -> Result<(), String> {
        let start = self.tarn.cluster().start_offset(&self.input, 0);
        (start == offset).then_some(()).ok_or(start.to_string())
    }

    pub(super) fn visible(&self) -> [usize; 2] {
        let cluster = self.tarn.cluster();
        [0, 1].map(|at| cluster.consume(&self.outputs[at], 0, true).len())
    }
}

#[test]
fn a_failover_never_skips_input_whose_output_is_paused() {
    for configs in [&[RARE_POLLS][..], &NOT_FOLLOWING] {
        let app = App::mirrored(configs);
        let ([mut there, mut here], output) = (app.groups(), &app.outputs[1..]);
        let (producer, plain) = (app.producer(Client::Java, "a"), unique("plain"));
        app.process(&producer, output, &app.group, 5);
        there.commit(&plain, 5);
        here.await_offset(&app.group, 5);
        here.await_offset(&plain, 5);

        app.change("--pause", &output[0]);
        app.process(&producer, output, &app.group, 10);
        let late = unique("late");
        for group in [&plain, &late] {
            there.commit(group, 10);
        }
        app.await_held(&app.group, &output[0]);
        app.await_held(&plain, &output[0]);
        here.sync("m");
        assert_eq!(app.fail_over(&PLAIN).0, 0);
        assert_eq!(
            [&app.group, &plain, &late].map(|it| here.offset(it)),
            [5, 5, 0]
        );
        assert_eq!(app.visible(), [0, 1]);
    }
}

#[test]
fn a_held_offset_keeps_its_input_and_survives_a_failover_topic_by_topic() {
    let app = App::mirrored(&[]);
    let ([mut there, mut here], source) = (app.groups(), Kafka::shared().cluster());
    there.commit(&app.group, 5);
    here.await_offset(&app.group, 5);
    app.change("--pause", &app.outputs[0]);
    source.produce_many(&app.outputs[0], 1, 10, 10, json!({}));
    there.commit(&app.group, 15);
    app.await_held(&app.group, &app.outputs[0]);
    source.call("delete_records", json!({"topic": app.input, "before": 15}));
    app.change("--remove", &app.outputs[0]);
    wait::until(SOON, "the deletion", || app.input_starts_at(5));
    wait::stays(Duration::from_secs(2), "two polls", || {
        app.input_starts_at(5)
    });
    app.change("--remove", &app.input);
    assert_eq!(here.offset(&app.group), 5);
}

#[test]
fn a_paused_topic_holds_back_only_the_groups_that_may_write_to_it() {
    let app = App::tracked();
    let ([mut there, mut here], [debit, credit]) = (app.groups(), &app.outputs);
    let [scoped, unscoped] = ["scoped", "unscoped"].map(unique);
    let rule = format!("mirror.groups.outputs={scoped};{debit}");
    app.tarn
        .mirrors_ok(&["--alter", "--mirror", "m", "--add-config", &rule]);
    app.change("--pause", credit);
    Kafka::shared()
        .cluster()
        .produce_many(credit, 1, 10, 10, json!({}));
    let producer = app.producer(Client::Librdkafka, "a");
    for offset in [10, 20] {
        there.commit(&unscoped, offset);
        there.commit(&scoped, offset);
        app.process(&producer, &app.outputs[..1], &app.group, offset);
        here.await_offset(&scoped, offset);
        here.await_offset(&app.group, offset);
    }
    here.await_offset(&unscoped, 0);
    app.change("--resume", credit);
    here.await_offset(&unscoped, 20);
}

#[test]
fn a_full_window_releases_no_offset_whose_output_is_beyond_the_point() {
    // Each partition of a transaction takes two of the window's 100,000 entries.
    const PARTITIONS: i32 = 250;
    const TRANSACTIONS: usize = 220;
    let app = App::mirrored(&[("mirror.groups.sync.interval.ms", "250")]);
    let ([mut there, mut here], [debit, credit]) = (app.groups(), &app.outputs);
    let wide = sample_topic(Kafka::shared(), "wide", PARTITIONS, 0);
    let [worker, reader] = ["worker", "reader"].map(unique);
    let rules = format!("mirror.groups.outputs=[{worker};{debit},{reader};]");
    app.tarn
        .mirrors_ok(&["--alter", "--mirror", "m", "--add-config", &rules]);
    app.tarn.add_topics("m", &wide);
    let producer = app.producer(Client::Java, "a");
    app.process(&producer, &app.outputs, &app.group, 1);
    there.commit(&worker, 1);
    here.await_offset(&worker, 1);

    app.change("--pause", credit);
    app.process(&producer, &app.outputs, &app.group, 2);
    there.commit(&worker, 2);
    let records = Vec::from_iter((0..PARTITIONS).map(|it| (it, "filler")));
    for _ in 0..TRANSACTIONS {
        producer.begin(&wide, &records).unwrap();
        producer.send(credit, &[(0, "filler")]).unwrap();
        producer.end(true).unwrap();
    }
    let source = Kafka::shared().cluster();
    for partition in 0..PARTITIONS {
        super::await_stable(&source, &wide, partition);
    }
    app.tarn.await_caught_up(&source, &wide, PARTITIONS, SOON);
    // Each of these commits needs another round of the sync.
    for offset in 1..=10 {
        there.commit(&reader, offset);
        here.await_offset(&reader, offset);
    }
    let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
    assert_eq!((code, app.visible()), (0, [1, 1]), "{text}");
    assert_eq!(here.offset(&worker), 1);
}

/// Transfer 1 is copied, transfer 2 lacks its credit, and between them lies a deposit.
pub(super) fn with_torn_transfer(client: Client) -> App {
    tear_transfer(App::tracked(), client)
}

pub(super) fn tear_transfer(app: App, client: Client) -> App {
    let (transfers, deposits) = (
        app.producer(client, "transfers"),
        app.producer(client, "deposits"),
    );
    app.process(&transfers, &app.outputs, &app.group, 1);
    app.await_copy(&app.outputs[1]);
    app.change("--pause", &app.outputs[1]);
    deposits.begin(&app.outputs[0], &[(0, "deposit")]).unwrap();
    app.process(&transfers, &app.outputs, &app.group, 2);
    let (source, debit) = (Kafka::shared().cluster(), &app.outputs[0]);
    wait::until(SOON, "the marker", || {
        (source.end_offset(debit, 0) == 5)
            .then_some(())
            .ok_or(String::new())
    });
    deposits.end(true).unwrap();
    app.await_copy(debit);
    app.await_point(|it| it["tornCount"] == 1 && it["unmatchedCommits"] == 0);
    app
}

#[test]
fn a_consistent_failover_keeps_whole_transactions_and_saves_the_rest() {
    for client in [Client::Java, Client::Librdkafka] {
        let mut app = with_torn_transfer(client);
        let (code, text) = app.fail_over(&["--consistent", "--topic", &app.outputs[0]]);
        assert!(
            code == 1 && text.contains("fail both over together"),
            "{text}"
        );
        // The point must not depend on what is in memory.
        app.tarn.kill();
        app.tarn.restart();
        let (code, text) = app.fail_over(&["--consistent", "--all-topics", "--dry-run"]);
        assert!(code == 0 && text.contains("truncates 2 records"), "{text}");
        for _ in 0..2 {
            let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
            assert_eq!(code, 0, "{text}");
            // The deposit's marker is truncated, and is written again.
            assert_eq!(
                (app.visible(), app.groups()[1].offset(&app.group)),
                ([2, 1], 1)
            );
        }
        let saved = app.tarn.subcommand_ok("truncated export");
        assert_eq!(saved.matches("\"commit\"").count(), 2, "{saved}");

        // Mirroring again replaces the new markers, and a plain failover ignores the old point.
        app.tarn.add_topics(
            "m",
            &[&*app.input, &app.outputs[0], &app.outputs[1]].join("|"),
        );
        app.outputs.iter().for_each(|it| app.await_copy(it));
        app.groups()[1].await_offset(&app.group, 2);
        app.await_point(|it| it["available"] == true);
        assert_eq!((app.fail_over(&PLAIN).0, app.visible()), (0, [3, 2]));
        app.tarn.check_healthy();
    }
}

#[test]
fn a_plain_failover_names_what_it_tears() {
    let app = with_torn_transfer(Client::Librdkafka);
    let (code, text) = app.fail_over(&PLAIN);
    let [debit, credit] = &app.outputs;
    let row = format!(
        r"(?m)^{}-transfers +\d+ +1 +{debit}-0 +{credit}-0$",
        app.group
    );
    let is_named = regex::Regex::new(&row).unwrap().is_match(&text);
    assert!(code == 0 && is_named, "{text}");
    assert_eq!(
        (app.visible(), app.groups()[1].offset(&app.group)),
        ([3, 1], 1)
    );
    wait::until(SOON, "the history", || {
        let history = app.tarn.subcommand_ok("history m --kind failover --full");
        history
            .contains("torn 1 transaction:")
            .then_some(())
            .ok_or(history)
    });
    let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
    assert!(code == 1 && text.contains("already failed over"), "{text}");
}

#[test]
fn without_tracking_a_consistent_failover_changes_nothing() {
    let app = App::mirrored(&NOT_FOLLOWING);
    app.process(
        &app.producer(Client::Java, "a"),
        &app.outputs,
        &app.group,
        1,
    );
    app.await_copy(&app.outputs[0]);
    let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
    assert!(
        code == 1 && text.contains("tracking.enable is false"),
        "{text}"
    );
    assert!(
        app.tarn
            .describe("m")
            .iter()
            .all(|it| it["state"] != "STOPPED")
    );
}

#[test]
fn deleted_input_is_retained_until_its_output_is_copied() {
    let (mut app, source) = (App::tracked(), Kafka::shared().cluster());
    let producer = app.producer(Client::Java, "a");
    app.process(&producer, &app.outputs, &app.group, 10);
    app.groups()[1].await_offset(&app.group, 10);
    app.change("--pause", &app.outputs[1]);
    app.process(&producer, &app.outputs, &app.group, 60);
    app.await_held(&app.group, &app.outputs[1]);
    source.call("delete_records", json!({"topic": app.input, "before": 60}));
    wait::until(SOON, "the deletion up to the point", || {
        app.input_starts_at(10)
    });
    app.tarn.kill();
    app.tarn.restart();
    // The kill can lose the last move of the log start, which the mirror then repeats.
    wait::until(SOON, "the deletion up to the point", || {
        app.input_starts_at(10)
    });
    wait::stays(Duration::from_secs(2), "the hold", || {
        app.input_starts_at(10)
    });
    app.change("--resume", &app.outputs[1]);
    wait::until(SOON, "the rest of the deletion", || app.input_starts_at(60));
}

/// The source deletes debits that were not copied, and the mirror passes them.
fn with_deleted_debits(later_debits: i64) -> (App, Producer) {
    let (app, source) = (App::tracked(), Kafka::shared().cluster());
    let (producer, [debit, credit]) = (app.producer(Client::Librdkafka, "a"), &app.outputs);
    app.process(&producer, &app.outputs, &app.group, 1);
    app.groups()[1].await_offset(&app.group, 1);
    producer.begin(debit, &[(0, "aborted")]).unwrap();
    wait::until(SOON, "the open transaction", || {
        let copied = app.tarn.cluster().consume(debit, 0, false).len();
        (copied == 2).then_some(()).ok_or(copied.to_string())
    });
    app.change("--pause", debit);
    app.change("--pause", credit);
    producer.end(false).unwrap();
    for offset in 2..4 + later_debits {
        app.process(&producer, &app.outputs, &app.group, offset);
    }
    super::await_stable(&source, debit, 0);
    source.call("delete_records", json!({"topic": debit, "before": 8}));
    app.change("--resume", debit);
    app.await_copy(debit);
    (app, producer)
}

#[test]
fn the_point_stays_before_records_that_the_source_deleted_before_they_were_copied() {
    for later_debits in [0, 2] {
        let (mut app, _producer) = with_deleted_debits(later_debits);
        wait::until(SOON, "the deletion up to the point", || {
            let start = app.tarn.cluster().start_offset(&app.outputs[0], 0);
            (start == 2).then_some(()).ok_or(start.to_string())
        });
        // The next COMMIT marker of the producer must not reveal the aborted debit.
        assert_eq!(app.visible(), [later_debits as usize, 1]);
        app.tarn.kill();
        app.tarn.restart();
        let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
        assert_eq!(code, 0, "{text}");
        let offset = app.groups()[1].offset(&app.group);
        assert_eq!((app.visible(), offset), ([0, 1], 1));
        app.tarn.check_healthy();
    }
}

#[test]
fn the_point_passes_deleted_records_once_their_transactions_are_copied() {
    let (app, producer) = with_deleted_debits(0);
    let [debit, credit] = &app.outputs;
    // The comparison with the source must accept a log that ends in the gap.
    app.change("--pause", debit);
    app.change("--resume", debit);
    app.change("--resume", credit);
    app.groups()[1].await_offset(&app.group, 3);
    wait::until(SOON, "the deletion", || {
        let start = app.tarn.cluster().start_offset(debit, 0);
        (start == 8).then_some(()).ok_or(start.to_string())
    });
    app.process(&producer, &app.outputs, &app.group, 4);
    app.groups()[1].await_offset(&app.group, 4);
    let history = app.tarn.subcommand_ok("history m --kind skip");
    assert_eq!(history.matches("5 offsets skipped").count(), 1, "{history}");
    let (code, text) = app.fail_over(&["--consistent", "--all-topics"]);
    assert_eq!((code, app.visible()), (0, [1, 4]), "{text}");
}
