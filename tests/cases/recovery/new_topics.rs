//! Topics that applications create on a standby, before and after it has taken over.

use serde_json::json;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::metrics::{await_value, listening};
use crate::fixture::SOON;
use crate::subcommands::{shell, text};

const WITHHELD: &str = "tarn_mirror_withheld_topic_creations_total";
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// Requests the metadata of a topic as a producer does, and returns whether the topic is unknown.
fn is_unknown_to_a_producer(tarn: &Tarn, topic: &str) -> bool {
    let request = json!({"Topics": [{"Name": topic}], "AllowAutoTopicCreation": true});
    let mut client = RawClient::connect(tarn.port()).unwrap();
    let response = client.call_json("Metadata", 7, &request).unwrap();
    response["Topics"][0]["ErrorCode"] == UNKNOWN_TOPIC_OR_PARTITION
}

/// Returns the offset of the new record.
fn append(tarn: &Tarn, topic: &str) -> i64 {
    wait::until(SOON, "the topic accepts a record", || {
        let mut client = RawClient::connect(tarn.port()).unwrap();
        let batch = raw::batch(raw::PLAIN, &["r"]);
        let appended = client.append(topic, 0, batch, -1, 9);
        appended.map_err(|rejected| format!("{rejected:?}"))
    })
}

#[test]
fn topics_are_created_automatically_from_a_failover_until_mirroring_resumes() {
    let source = Tarn::start_with(&[("mirror.enable", "false")]);
    source.cluster().create_topic("t", 1, json!({}));
    let (metrics_port, settings) = listening("http");
    let settings = settings.set("auto.create.topics.enable", true);
    let mut tarn = Tarn::start_with(&settings.pairs());
    let configs = [
        ("mirror.topics.include", ".*"),
        ("mirror.metadata.refresh.interval.ms", "500"),
    ];
    tarn.create_mirror("m", &source.bootstrap(), &configs);
    tarn.await_state("m", "MIRRORING", SOON, |row| row["topic"] == "t");
    assert!(is_unknown_to_a_producer(&tarn, "retries"));
    await_value(metrics_port, WITHHELD, 1);
    wait::until(SOON, "the withheld creation is logged", || {
        let log = tarn.process().output();
        let is_logged = log.contains("the mirror reserves its name");
        is_logged.then_some(()).ok_or(log)
    });

    text(&tarn, "failover m --all --yes");
    assert!(!is_unknown_to_a_producer(&tarn, "retries"));
    assert_eq!(append(&tarn, "retries"), 0);
    await_value(metrics_port, WITHHELD, 1);

    // The source gets another topic of that name.
    source.cluster().create_topic("retries", 1, json!({}));
    tarn.add_topics("m", "t");
    wait::until(SOON, "the status reports the other topic", || {
        let status = shell(&tarn, "tarn mirror status m --json").stdout;
        let is_reported = status.contains("so they are different topics");
        is_reported.then_some(()).ok_or(status)
    });
    assert_eq!(append(&tarn, "retries"), 1);
    assert!(is_unknown_to_a_producer(&tarn, "later"));
    await_value(metrics_port, WITHHELD, 2);
    tarn.check_healthy();
}

#[test]
fn a_pattern_outlasts_the_failover_of_its_topics_and_reserves_no_name_meanwhile() {
    let source = Tarn::start_with(&[("mirror.enable", "false")]);
    let tarn = Tarn::start_with(&[("auto.create.topics.enable", "true")]);
    let configs = [
        ("mirror.topics.include", "orders-.*,bills-.*,stock-.*"),
        ("mirror.metadata.refresh.interval.ms", "500"),
    ];
    tarn.create_mirror("m", &source.bootstrap(), &configs);
    let create_at_source = |topic: &str| {
        source.cluster().create_topic(topic, 1, json!({}));
        tarn.await_state("m", "MIRRORING", SOON, |row| row["topic"] == topic);
    };
    for topic in ["orders-1", "bills-1", "stock-1"] {
        create_at_source(topic);
    }
    text(&tarn, "failover m --regex 'orders-.*' --yes");
    text(
        &tarn,
        "promote m --regex 'bills-.*' --quiet-period 100ms --yes",
    );
    assert!(!is_unknown_to_a_producer(&tarn, "orders-retries"));
    assert!(is_unknown_to_a_producer(&tarn, "stock-retries"));

    text(&tarn, "add m orders-1 bills-1");
    assert!(is_unknown_to_a_producer(&tarn, "orders-new"));
    create_at_source("orders-new");
    create_at_source("bills-new");
}

#[test]
fn a_pattern_of_the_script_leaves_a_recreated_topic_out_and_the_standby_takes_over() {
    let mut source = Tarn::start_with(&[("mirror.enable", "false")]);
    let tarn = Tarn::start_with(&[("auto.create.topics.enable", "true")]);
    for topic in ["t", "u"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    let configs = [
        ("mirror.topics.include", ".*"),
        ("mirror.metadata.refresh.interval.ms", "500"),
    ];
    tarn.create_mirror("m", &source.bootstrap(), &configs);
    for topic in ["t", "u"] {
        tarn.await_state("m", "MIRRORING", SOON, |row| row["topic"] == topic);
    }
    let recreation = shell(
        &source,
        "$TARN topic delete t --yes && $TARN topic create t",
    );
    assert_eq!(recreation.code, 0, "{recreation:?}");
    wait::until(SOON, "the mirror reports the recreation", || {
        let status = shell(&tarn, "tarn mirror status m --json").stdout;
        let is_reported = status.contains("re-created") && status.contains("has lost it");
        is_reported.then_some(()).ok_or(status)
    });
    source.kill();

    let removed = tarn.mirrors(&["--remove", "--mirror", "m", "--topic", "[tu]", "--wait"]);
    assert_eq!(removed.code, 1, "{removed:?}");
    assert!(removed.stderr.contains("failover m t\n"), "{removed:?}");
    assert_eq!(append(&tarn, "u"), 0);
    // The notice can precede the stored loss.
    wait::until(SOON, "the standby has taken over", || {
        let is_created = !is_unknown_to_a_producer(&tarn, "retries");
        is_created
            .then_some(())
            .ok_or("the name is reserved".to_owned())
    });
    tarn.await_state("m", "FAILED", SOON, |row| row["topic"] == "t");
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", "t", "--wait"]);
    assert_eq!(append(&tarn, "t"), 0);
}
