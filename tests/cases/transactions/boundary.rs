//! The edges of the consistent point: topics that it does not have, transactions that do not end,
//! and consumers that read past it.

use std::process::Command;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::{process, tarn, wait};

use super::failover::{App, with_torn_transfer};
use super::producer::Client;
use crate::fixture::{SOON, sample_topic, unique};
use crate::recovery::groups::client::Groups;

const ALL: [&str; 2] = ["--consistent", "--all-topics"];

/// Waits until an item of the readiness check has this status and detail.
fn await_item(app: &App, id: &str, status: &str, detail: &str) {
    wait::until(SOON, &format!("{id} reports {detail}"), || {
        let mut command = Command::new(tarn::program());
        command.args([
            "mirror",
            "check",
            "m",
            "--json",
            "-b",
            &app.tarn.bootstrap(),
        ]);
        let report: Value =
            serde_json::from_str(&process::run(command, SOON).unwrap().stdout).unwrap();
        let mut items = report["items"].as_array().into_iter().flatten();
        let item = items
            .find(|item| item["id"] == id)
            .ok_or(report.to_string())?;
        let is_it = item["status"] == status && item["details"].to_string().contains(detail);
        is_it.then_some(()).ok_or(item.to_string())
    });
}

fn set_config(app: &App, config: &str) {
    app.tarn
        .mirrors_ok(&["--alter", "--mirror", "m", "--add-config", config]);
}

#[test]
fn a_partner_outside_the_mirror_is_named_and_one_in_another_mirror_is_rejected() {
    let (app, source) = (App::tracked(), Kafka::shared());
    let partner = sample_topic(source, "partner", 1, 0);
    let outputs = [app.outputs[0].clone(), partner.clone()];
    app.process(&app.producer(Client::Java, "a"), &outputs, &app.group, 1);
    app.await_point(|it| it["available"] == true && it["uncoveredTopics"] == json!([partner]));

    app.tarn.create_mirror("n", &source.bootstrap(), &[]);
    app.tarn.add_topics("n", &partner);
    let (code, text) = app.fail_over(&ALL);
    let reason = format!("topic {partner}, which is in mirror n");
    assert!(code == 1 && text.contains(&reason), "{text}");
    await_item(&app, "consistent-point", "fail", &reason);
    await_item(
        &app,
        "related-topics",
        "fail",
        &format!("{partner} of mirror n"),
    );

    set_config(&app, &format!("mirror.check.ignore.names={partner}"));
    let (code, text) = app.fail_over(&ALL);
    let is_named = text.contains("does not cover") && text.contains(&partner);
    assert!(code == 0 && is_named, "{text}");
}

/// Returns the stem of topics that the mirror includes. No refresh is due for an hour.
fn with_rare_discovery() -> (App, String) {
    let stem = unique("undiscovered");
    let app = App::mirrored(&[
        ("mirror.metadata.refresh.interval.ms", "3600000"),
        ("mirror.groups.sync.interval.ms", "1000"),
    ]);
    app.await_point(|it| it["available"] == true);
    // A new pattern starts one refresh, which copies configs after it has looked for topics.
    let source = Kafka::shared().cluster();
    source.call(
        "alter_topic",
        json!({"topic": app.input, "set": {"segment.ms": "777777"}}),
    );
    let await_config = |cluster: Cluster| {
        wait::until(SOON, "the new config", || {
            let found = cluster.call("topic_config", json!({"topic": app.input}));
            let is_new = found["configs"]["segment.ms"] == "777777";
            is_new.then_some(()).ok_or(found.to_string())
        });
    };
    await_config(source);
    set_config(&app, &format!("mirror.topics.include={stem}-.*"));
    await_config(app.tarn.cluster());
    (app, stem)
}

/// The transaction has no offsets, because those would start a refresh.
#[test]
fn the_point_waits_for_an_included_topic_that_is_not_discovered() {
    let (app, stem) = with_rare_discovery();
    let credit = sample_topic(Kafka::shared(), &stem, 1, 0);
    let producer = app.producer(Client::Java, "a");
    producer.begin(&app.outputs[0], &[(0, "debit")]).unwrap();
    producer.send(&credit, &[(0, "credit")]).unwrap();
    producer.end(true).unwrap();
    app.await_copy(&app.outputs[0]);
    let (code, text) = app.fail_over(&ALL);
    let is_named = text.contains("have not joined") && text.contains(&credit);
    assert!(code == 0 && is_named, "{text}");
    assert_eq!(app.visible()[0], 0);
}

#[test]
fn an_offset_waits_for_its_output_in_a_topic_that_is_not_discovered() {
    let (app, stem) = with_rare_discovery();
    let ([mut there, mut here], source) = (app.groups(), Kafka::shared());
    let dead_letters = sample_topic(source, &stem, 1, 1);
    there.commit(&app.group, 5);
    here.await_offset(&app.group, 5);
    assert_eq!(app.tarn.cluster().end_offset(&dead_letters, 0), 1);

    let credit = [sample_topic(source, &stem, 1, 0)];
    app.process(&app.producer(Client::Java, "a"), &credit, &app.group, 6);
    here.await_offset(&app.group, 6);
    assert_eq!(app.tarn.cluster().end_offset(&credit[0], 0), 2);
}

#[test]
fn no_offset_waits_for_an_included_topic_that_cannot_join() {
    let (app, stem) = with_rare_discovery();
    let ([mut there, mut here], taken) = (app.groups(), format!("{stem}-taken"));
    for cluster in [app.tarn.cluster(), Kafka::shared().cluster()] {
        cluster.create_topic(&taken, 1, json!({}));
        cluster.produce_many(&taken, 1, 1, 10, json!({}));
    }
    there.commit(&app.group, 5);
    here.await_offset(&app.group, 5);
    await_item(&app, "topics", "fail", &taken);
}

#[test]
fn an_input_and_its_output_do_not_fail_over_separately() {
    let app = App::tracked();
    let (producer, [debit, credit]) = (app.producer(Client::Java, "a"), &app.outputs);
    // Nothing ties this topic to the others yet.
    assert_eq!(app.fail_over(&["--consistent", "--topic", debit]).0, 0);
    app.change("--pause", credit);
    app.process(&producer, &app.outputs[1..], &app.group, 5);
    let await_rejection = |topics: &[&str], reason: &str| {
        wait::until(SOON, reason, || {
            let (code, text) = app.fail_over(&[&["--consistent", "--dry-run"], topics].concat());
            (code == 1 && text.contains(reason))
                .then_some(())
                .ok_or(text)
        });
    };
    await_rejection(&["--topic", credit], "fail both over together");
    app.process(&producer, &app.outputs[..1], &app.group, 6);
    await_rejection(
        &["--all-topics"],
        &format!("{debit}, which has already failed over"),
    );
}

#[test]
fn a_topic_that_is_deleted_during_a_transaction_does_not_hold_the_point() {
    let (app, source) = (App::tracked(), Kafka::shared().cluster());
    let (producer, [debit, credit]) = (app.producer(Client::Java, "a"), &app.outputs);
    producer.begin(debit, &[(0, "0")]).unwrap();
    producer.send(credit, &[(0, "0")]).unwrap();
    source.call("delete_topic", json!({"topic": credit}));
    producer.end(true).unwrap();
    for offset in 1..=3 {
        app.process(&producer, &app.outputs[..1], &app.group, offset);
    }
    app.groups()[1].await_offset(&app.group, 3);
    let (code, text) = app.fail_over(&ALL);
    assert_eq!((code, app.visible()[0]), (0, 4), "{text}");
}

#[test]
fn a_transaction_that_stays_open_stops_deletion_only_for_the_longest_wait() {
    let app = App::mirrored(&[("mirror.transactions.max.wait.ms", "1000")]);
    app.await_point(|it| it["available"] == true);
    let (source, debit) = (Kafka::shared().cluster(), &app.outputs[0]);
    let producer = app.producer(Client::Java, "a");
    producer.begin(debit, &[(0, "open")]).unwrap();
    source.produce_many(debit, 1, 99, 10, json!({}));
    await_item(
        &app,
        "consistent-point",
        "warn",
        &format!("open transaction in {debit}-0"),
    );
    source.call("delete_records", json!({"topic": debit, "before": 90}));
    wait::until(SOON, "the deletion", || {
        let start = app.tarn.cluster().start_offset(debit, 0);
        (start == 90).then_some(()).ok_or(start.to_string())
    });
    producer.end(false).unwrap();
}

#[test]
fn a_dry_run_does_not_delay_the_offsets() {
    let app = App::tracked();
    let (producer, [_, mut here]) = (app.producer(Client::Java, "a"), app.groups());
    for offset in 1..=4 {
        app.process(&producer, &app.outputs, &app.group, offset);
        app.await_point(|it| it["available"] == true);
        here.await_offset(&app.group, offset);
    }
}

#[test]
fn a_running_consumer_continues_at_the_point() {
    let app = with_torn_transfer(Client::Java);
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", app.tarn.bootstrap())
        .set("broker.address.family", "v4")
        .set("group.id", "running")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("fetch.wait.max.ms", "1")
        .set("fetch.error.backoff.ms", "10")
        .create()
        .unwrap();
    let (debit, mut partitions) = (&app.outputs[0], TopicPartitionList::new());
    partitions
        .add_partition_offset(debit, 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&partitions).unwrap();
    let next = || {
        wait::until(SOON, "a record", || {
            let polled = consumer
                .poll(Duration::from_millis(100))
                .ok_or("no record")?;
            let message = polled.map_err(|error| error.to_string())?;
            Ok::<_, String>(String::from_utf8_lossy(message.payload().unwrap()).into_owned())
        })
    };
    assert_eq!([next(), next(), next()], ["1", "deposit", "2"]);
    assert_eq!(app.fail_over(&ALL).0, 0);
    let records = json!([{"value": "new"}]);
    app.tarn.cluster().produce(debit, records, json!({}));
    assert_eq!(next(), "new");
}

#[test]
fn no_new_record_gets_an_offset_that_a_running_group_has_read() {
    // The group has read to 16, and the point is at 4.
    for (decision, gap_end) in [(None, 16), (Some("mirror.failover.offset.gap=0"), 4)] {
        let app = with_torn_transfer(Client::Java);
        let (debit, here) = (&app.outputs[0], app.tarn.cluster());
        let source = Kafka::shared().cluster();
        source.produce_many(debit, 1, 10, 10, json!({}));
        app.await_copy(debit);
        if let Some(config) = decision {
            set_config(&app, config);
        }
        let mut groups = Groups::at(app.tarn.port(), debit);
        groups.join("running");
        groups.commit("running", 16);
        let (_, preview) = app.fail_over(&["--consistent", "--all-topics", "--dry-run"]);
        let has_gap = preview.contains("Each partition skips 12 offsets");
        assert_eq!(has_gap, decision.is_none(), "{preview}");
        assert_eq!(app.fail_over(&ALL).0, 0);
        // New records follow the markers of the deposit and of the torn transfer.
        assert_eq!(here.end_offset(debit, 0), gap_end + 2);
        assert_eq!(app.visible(), [2, 1]);
    }
}
