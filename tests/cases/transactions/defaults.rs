//! A failover keeps transactions whole without any option, from every caller. It is rejected before
//! its first change if it cannot, and a copy without transactions needs no point.

use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Output};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, run_under};
use tarn_tests::wait;

use super::adoption::{CONSISTENT, PLAIN, await_preview};
use super::failover::{App, NOT_FOLLOWING, tear_transfer, with_torn_transfer};
use super::producer::{Client, Producer};
use crate::fixture::{SOON, request_removal, sample_topic, unique};
use crate::subcommands::{json, on_terminal, shell, text};

/// The records of both outputs after [`with_torn_transfer`], which includes a deposit.
const WHOLE: [usize; 2] = [2, 1];
const TORN: [usize; 2] = [3, 1];
const ASKED: &str = "config m --set mirror.failover.consistent=true";

fn remove_all(app: &App) -> Option<String> {
    let [debit, credit] = &app.outputs;
    request_removal(app.tarn.port(), &[&app.input, debit, credit])
}

#[track_caller]
fn assert_unchanged(tarn: &Tarn) {
    let rows = Value::from(tarn.describe("m")).to_string();
    assert!(!rows.contains("STOP"), "{rows}");
}

/// The command that follows `words` in an error.
#[track_caller]
fn command_after<'a>(error: &'a str, words: &str) -> &'a str {
    let line = error.lines().find(|line| line.contains(words));
    let command = line.and_then(|line| line.split_once(": tarn mirror "));
    command.unwrap_or_else(|| panic!("{words}: {error}")).1
}

/// The standard error of a failover that is rejected.
#[track_caller]
fn rejected(tarn: &Tarn, line: &str) -> String {
    let output = shell(tarn, &format!("tarn mirror {line} --yes"));
    assert_eq!(output.code, 1, "{output:?}");
    assert_unchanged(tarn);
    output.stderr
}

#[test]
fn a_paused_topic_takes_the_others_back_only_for_a_caller_that_has_asked() {
    let app = with_torn_transfer(Client::Librdkafka);
    let cause = format!("topic {} is paused", app.outputs[1]);
    let (code, of_script) = app.fail_over(&["--all-topics"]);
    let (dry_run_code, of_dry_run) = app.fail_over(&["--all-topics", "--dry-run"]);
    assert_eq!((code, dry_run_code), (1, 1), "{of_script}{of_dry_run}");
    let of_request = remove_all(&app).unwrap();
    let of_command = rejected(&app.tarn, "failover m --all");
    let of_preview = rejected(&app.tarn, "failover m --all --dry-run");
    for error in [
        &of_script,
        &of_dry_run,
        &of_request,
        &of_command,
        &of_preview,
    ] {
        assert!(error.contains(&cause), "{error}");
        let whole = command_after(error, "whole");
        assert_eq!(whole, "failover m --all --consistent");
        let torn = command_after(error, "can tear");
        assert_eq!(torn, "failover m --all --consistent=false");
    }

    text(&app.tarn, ASKED);
    for _ in 0..2 {
        assert_eq!(remove_all(&app), None);
        app.tarn.await_state("m", "STOPPED", SOON, |_| true);
        assert_eq!(app.visible(), WHOLE);
        assert_eq!(app.groups()[1].offset(&app.group), 1);
    }
}

#[test]
fn an_operator_who_confirms_the_plan_has_asked() {
    let app = with_torn_transfer(Client::Librdkafka);
    let output = on_terminal(&app.tarn, "failover m --all", "echo y");
    let (plan, _) = output.stdout.split_once("[y/N]").expect(&output.stdout);
    assert!(output.code == 0 && plan.contains("is paused"), "{output:?}");
    assert_eq!(app.visible(), WHOLE);
    text(&app.tarn, "failover m --all --yes");
    let repeated = ["--remove", "--mirror", "m", "--all-topics"];
    assert!(app.tarn.mirrors_ok(&repeated).contains(&app.input));
}

#[test]
fn neither_a_typo_nor_an_earlier_failover_holds_up_the_other_topics() {
    let app = App::tracked();
    let pilot = sample_topic(Kafka::shared(), "pilot", 1, 1);
    app.tarn.add_topics("m", &pilot);
    app.change("--remove", &pilot);
    let app = tear_transfer(app, Client::Librdkafka);

    // A tool that could not describe the mirror names the pilot too.
    let topics = [&pilot, &app.input, &app.outputs[0], &app.outputs[1]];
    let request = json!({"MirrorName": "m", "Action": 1, "Topics": topics});
    let mut client = RawClient::connect(app.tarn.port()).unwrap();
    let point = client.call_json("ConsistentMirrorFailover", 0, &request);
    let point = point.unwrap();
    assert!(
        point["ErrorCode"] == 0 && point["UnknownBecause"].is_null(),
        "{point}"
    );

    let (code, error) = app.fail_over(&["--consistent", "--topic", ".*", "--topic", "typo"]);
    assert!(code == 1 && error.contains("typo"), "{error}");
    assert_eq!(app.visible(), WHOLE);
}

#[test]
fn a_mirror_that_has_switched_it_off_keeps_every_copied_record() {
    let app = with_torn_transfer(Client::Librdkafka);
    let declined = "config m --set mirror.failover.consistent=false --yes";
    text(&app.tarn, declined);
    assert_eq!(remove_all(&app), None);
    app.tarn.await_state("m", "STOPPED", SOON, |_| true);
    assert_eq!(app.visible(), TORN);
}

#[test]
fn a_failover_that_divides_transactions_or_cannot_save_them_is_rejected() {
    let app = with_torn_transfer(Client::Librdkafka);
    let [debit, credit] = &app.outputs;
    text(&app.tarn, ASKED);
    text(&app.tarn, "config m --set mirror.cut.max.bytes=1 --yes");
    let errors = [
        remove_all(&app).unwrap(),
        rejected(&app.tarn, "failover m --all"),
        shell(&app.tarn, "tarn mirror failover m --all --dry-run").stderr,
    ];
    for error in errors {
        assert!(error.contains("raise mirror.cut.max.bytes"), "{error}");
    }
    text(&app.tarn, "config m --unset mirror.cut.max.bytes --yes");

    let of_request = request_removal(app.tarn.port(), &[debit]).unwrap();
    assert!(command_after(&of_request, "To fail").contains(credit));
    let of_command = rejected(&app.tarn, &format!("failover m {debit} --offset-gap 50"));
    let together = command_after(&of_command, "To fail");
    assert!(together.ends_with("--offset-gap 50"), "{together}");
    text(&app.tarn, &format!("{together} --yes"));
    assert_eq!(app.visible(), WHOLE);
}

#[test]
fn transactions_are_not_divided_before_their_first_record_is_copied() {
    let app = App::tracked();
    let [debit, credit] = &app.outputs;
    text(&app.tarn, &format!("pause m {debit} {credit}"));
    let producer = app.producer(Client::Java, "a");
    app.process(&producer, &app.outputs, &app.group, 1);
    let line = format!("failover m {debit}");
    wait::until(SOON, "the rejection", || {
        let output = shell(&app.tarn, &format!("tarn mirror {line} --dry-run"));
        (output.code == 1).then_some(()).ok_or(output.stdout)
    });
    let of_request = request_removal(app.tarn.port(), &[debit]).unwrap();
    assert!(command_after(&of_request, "To fail").contains(credit));
    let asked = rejected(&app.tarn, &format!("{line} --consistent"));
    assert!(command_after(&asked, "To fail").ends_with(" --consistent"));
    let unasked = rejected(&app.tarn, &line);
    let together = command_after(&unasked, "To fail");
    text(&app.tarn, &format!("{together} --yes"));
    assert_eq!(app.visible(), [0, 0]);
}

#[test]
fn a_missing_point_blocks_only_a_copy_that_has_something_to_protect() {
    let (source, tarn) = (Kafka::shared(), Tarn::start());
    let topics = [(); 4].map(|()| sample_topic(source, "no-point", 1, 10));
    tarn.create_mirror("m", &source.bootstrap(), &NOT_FOLLOWING);
    text(&tarn, ASKED);
    tarn.add_topics("m", &topics.join("|"));
    for topic in &topics {
        tarn.await_caught_up(&source.cluster(), topic, 1, SOON);
    }
    assert_eq!(request_removal(tarn.port(), &[&topics[0]]), None);
    text(&tarn, &format!("failover m {} --yes", topics[1]));
    for _ in 0..2 {
        let line = format!("failover m {} --consistent --yes", topics[2]);
        text(&tarn, &line);
    }
    for topic in &topics[..3] {
        tarn.await_state("m", "STOPPED", SOON, |row| row["topic"] == **topic);
        assert_eq!(tarn.cluster().consume(topic, 0, true).len(), 10);
    }

    let offsets = unique("connect-offsets");
    let compacted = json!({"cleanup.policy": "compact"});
    source.cluster().create_topic(&offsets, 1, compacted);
    tarn.add_topics("m", &offsets);
    let error = request_removal(tarn.port(), &[&topics[3], &offsets]).unwrap();
    assert!(error.contains("tracking.enable is false"), "{error}");
    let plain = command_after(&error, "can tear");
    text(&tarn, &format!("{plain} --yes"));
}

#[test]
fn the_transactions_of_a_copy_are_not_forgotten_during_a_long_outage() {
    let tarn = Tarn::start_with(&[
        ("producer.id.expiration.ms", "500"),
        ("log.retention.check.interval.ms", "100"),
    ]);
    let app = App::mirrored_by(tarn, &[]);
    app.await_point(|it| it["available"] == true);
    let app = tear_transfer(app, Client::Librdkafka);
    let here = app.tarn.cluster();
    here.create_topic("local", 1, json!({}));
    here.produce_many("local", 1, 1, 10, json!({"enable.idempotence": "true"}));
    let request = json!({"Topics": [{"Name": "local", "PartitionIndexes": [0]}]});
    let mut client = RawClient::connect(app.tarn.port()).unwrap();
    wait::until(SOON, "a later producer has expired", || {
        let response = client.call_json("DescribeProducers", 0, &request).unwrap();
        let producers = &response["Topics"][0]["Partitions"][0]["ActiveProducers"];
        (*producers == json!([]))
            .then_some(())
            .ok_or(response.to_string())
    });
    let error = remove_all(&app).unwrap();
    assert!(error.contains("is paused"), "{error}");
}

/// Each topic has one replica, so one broker has neither, and two are not the coordinator.
#[test]
fn every_broker_applies_the_default() {
    let (source, mut cluster) = (Kafka::shared(), TarnCluster::start(&[]));
    let topics = ["debit", "credit"].map(|stem| sample_topic(source, stem, 1, 0));
    let ([debit, credit], clients) = (&topics, cluster.cluster());
    let tarn = &*cluster.node(1);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    let add = format!("add m {debit} {credit} --replication-factor 1");
    text(tarn, &add);
    let await_point = |truncated: i64| {
        wait::until(SOON, "the consistent point", || {
            let line = "tarn mirror failover m --all --consistent=false --dry-run --json";
            let plan: Value = serde_json::from_str(&shell(tarn, line).stdout).unwrap();
            let point = &plan["consistency"];
            let is_it = point["available"] == true && point["truncatedOffsets"] == truncated;
            is_it.then_some(()).ok_or(plan.to_string())
        });
    };
    await_point(0);
    let producer = Producer::open(Client::Java, &source.bootstrap(), debit, 60_000).unwrap();
    let transfer = |copied: &[&String]| {
        for _ in 0..3 {
            producer.begin(debit, &[(0, "debit")]).unwrap();
            producer.send(credit, &[(0, "credit")]).unwrap();
            producer.end(true).unwrap();
        }
        for topic in copied {
            super::await_stable(&source.cluster(), topic, 0);
            tarn.await_caught_up(&source.cluster(), topic, 1, SOON);
        }
    };
    transfer(&[debit, credit]);
    text(tarn, &format!("pause m {credit}"));
    transfer(&[debit]);
    await_point(5);

    let ports = [1, 2, 3].map(|id| cluster.node(id).port());
    for port in ports {
        let error = request_removal(port, &[debit, credit]).unwrap();
        assert!(error.contains("is paused"), "{error}");
    }
    text(cluster.node(1), ASKED);
    for port in ports {
        assert_eq!(request_removal(port, &[debit, credit]), None);
    }
    cluster.node(1).await_state("m", "STOPPED", SOON, |_| true);
    let visible = topics.map(|topic| clients.consume(&topic, 0, true).len());
    assert_eq!(visible, [3, 3]);
    cluster.check_healthy();
}

#[test]
fn a_leaderless_topic_without_transactions_does_not_hold_up_the_others() {
    let (source, mut cluster) = (Kafka::shared(), TarnCluster::start(&[]));
    let [debit, lone] = ["debit", "lone"].map(|stem| sample_topic(source, stem, 1, 0));
    let tarn = &*cluster.node(1);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    text(tarn, &format!("add m {debit} --replication-factor 3"));
    text(tarn, &format!("add m {lone} --replication-factor 1"));
    await_preview(tarn, PLAIN, |it| it["available"] == true);
    let producer = Producer::open(Client::Java, &source.bootstrap(), &debit, 60_000).unwrap();
    producer.begin(&debit, &[(0, "debit")]).unwrap();
    producer.end(true).unwrap();
    super::await_stable(&source.cluster(), &debit, 0);
    tarn.await_caught_up(&source.cluster(), &debit, 1, SOON);
    await_preview(tarn, CONSISTENT, |it| it["truncatedOffsets"] == 0);

    let down = cluster.leader(&lone, 0);
    cluster.node(down).stop();
    let tarn = &*cluster.node(down % 3 + 1);
    let report = json(tarn, "failover m --all --yes --no-wait");
    assert_eq!(report["topics"], json!([debit, lone]), "{report}");
    assert_eq!(report["consistency"]["available"], true, "{report}");
    cluster.restart(down);
    cluster
        .node(down)
        .await_state("m", "STOPPED", SOON, |_| true);
    assert_eq!(cluster.cluster().consume(&debit, 0, true).len(), 1);
}

fn former_program() -> PathBuf {
    let path = std::env::var_os("TARN_TEST_FORMER_BIN");
    path.expect("TARN_TEST_FORMER_BIN").into()
}

#[test]
#[ignore = "needs 0.5.0 in TARN_TEST_FORMER_BIN"]
fn the_former_tool_gets_whole_transactions_from_this_broker() {
    let app = with_torn_transfer(Client::Librdkafka);
    let former = |line: &str| -> Output {
        let mut command = Command::new(former_program());
        command.args(line.split(' '));
        command.args(["--bootstrap-server", &app.tarn.bootstrap()]);
        process::run(command, SOON).unwrap()
    };
    for line in [
        "mirror failover m --all --yes",
        "mirrors --remove --mirror m --all-topics",
    ] {
        let output = former(line);
        assert!(
            output.code == 1 && output.stderr.contains("is paused"),
            "{output:?}"
        );
        assert_unchanged(&app.tarn);
    }
    let output = former("mirror failover m --all --consistent --yes");
    assert_eq!((output.code, app.visible()), (0, WHOLE), "{output:?}");
}

#[test]
#[ignore = "needs 0.5.0 in TARN_TEST_FORMER_BIN"]
fn this_tool_gets_whole_transactions_from_the_former_broker() {
    let former_broker = || {
        let mut tarn = Tarn::start();
        tarn.stop();
        let program = former_program().display().to_string();
        let launcher = ["sh", "-c", r#"shift; exec "$0" "$@""#, &program];
        run_under(tarn.dir(), &launcher.map(String::from));
        tarn.restart();
        tarn
    };
    for (option, visible) in [("", WHOLE), ("--consistent=false", TORN)] {
        let app = App::mirrored_by(former_broker(), &[]);
        app.await_point(|it| it["available"] == true);
        let app = tear_transfer(app, Client::Librdkafka);
        text(&app.tarn, &format!("failover m --all {option} --yes"));
        assert_eq!(app.visible(), visible);
    }

    let app = App::mirrored_by(former_broker(), &NOT_FOLLOWING);
    text(&app.tarn, &format!("failover m {} --yes", app.input));
    let producer = app.producer(Client::Java, "a");
    app.process(&producer, &app.outputs, &app.group, 1);
    app.await_copy(&app.outputs[0]);
    let output = shell(&app.tarn, "tarn mirror failover m --all --yes");
    assert_eq!(output.code, 1, "{output:?}");
    let plain = command_after(&output.stderr, "can tear");
    text(&app.tarn, &format!("{plain} --yes"));
}
