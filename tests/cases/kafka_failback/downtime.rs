//! What a failback reads while the applications are stopped does not depend on the size of a log.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;
use tarn_tests::settings::Settings;

use super::guards::member;
use super::stages::HeldFailback;
use super::tables::put;
use super::*;

const RECORD_BYTES: u32 = 10_000;
/// They make a log of 12 MB.
const RECORDS: u32 = 1_200;
/// A few fetches. Each read that grows with a log would exceed it by itself.
const TARN_BYTES_MAX: usize = 9_000_000;
const KAFKA_BYTES_MAX: usize = 500_000;

/// A listener behind a link that counts the bytes of its responses.
fn metered() -> (Settings, Link, Arc<AtomicUsize>) {
    let port = free_port();
    let front = free_port();
    let bytes = Arc::new(AtomicUsize::new(0));
    let sum = bytes.clone();
    let link = Link::tapping(front, port, Direction::Responses, move |frame| {
        sum.fetch_add(frame.len(), Ordering::Relaxed);
    });
    let settings = Settings::default().listener_at("METERED", "PLAINTEXT", port, front);
    (settings, link, bytes)
}

#[test]
fn no_log_is_read_again_after_the_applications_have_stopped() {
    let (kafka_settings, kafka_link, from_kafka) = metered();
    let (tarn_settings, tarn_link, from_tarn) = metered();
    let kafka = Kafka::start_with(KAFKA_CURRENT, &kafka_settings.pairs());
    let tarn = Tarn::start_with(&tarn_settings.pairs());
    let (target, dr) = (kafka.cluster(), tarn.cluster());
    let fill = |cluster: &Cluster, topic: &str| {
        cluster.produce_many(topic, 1, RECORDS, RECORD_BYTES, json!({}));
    };
    // `differing` loses a record, and Tarn holds no tombstones for `released`. `full` is beyond its
    // size limit, has a group that lags on Kafka, and gets its first record just before the stop.
    let compacted = json!({"cleanup.policy": "compact"});
    target.create_topic("differing", 1, json!({}));
    target.create_topic("released", 1, compacted);
    target.create_topic("full", 1, json!({"retention.bytes": "11000000"}));
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    for topic in ["differing", "released", "full"] {
        fill(&target, topic);
        mirror_and_fail_over(&target, &tarn, topic, 1);
    }
    run(&tarn, "failback m released --release --yes");
    put(&target, "differing", "lost=1");
    commit(&target, "lagging", ("full", 0), 400);
    fill(&dr, "differing");
    // This group has stopped early, so most of the copy follows its offset.
    commit(&dr, "dormant", ("differing", 0), i64::from(RECORDS) + 150);
    commit(&dr, "application", ("differing", 0), i64::from(RECORDS));
    put(&dr, "released", "early=1");

    let consumer = member(&tarn.bootstrap(), "application", "differing");
    let address = kafka_link.bootstrap();
    let line = failback_line(&format!(
        "--all --skip-lost differing --to-bootstrap-server {address}"
    ));
    let running = HeldFailback::start(&tarn, &tarn_link.bootstrap(), &line);
    wait::until(SOON * 3, "the status advises the stop", || {
        let status = run(&tarn, "status m").to_string();
        let is_due = status.contains("Stop the applications on Tarn");
        is_due
            .then_some(())
            .ok_or(status + &running.process.output())
    });
    let meters = [&from_tarn, &from_kafka];
    let take = || meters.map(|bytes| bytes.swap(0, Ordering::Relaxed));
    let before = take();
    for topic in ["differing", "released", "full"] {
        put(&dr, topic, "last=1");
    }
    let end = dr.end_offset("differing", 0);
    let position = json!({"group": "behind", "topic": "differing", "offset": end - 1});
    dr.call("commit_offset", position);
    drop(consumer);
    running.kill_after_cutover();

    let after = take();
    let log_bytes = (RECORDS * RECORD_BYTES) as usize;
    assert!(before.iter().all(|bytes| *bytes > log_bytes), "{before:?}");
    assert!(after[0] < TARN_BYTES_MAX, "{after:?}");
    assert!(after[1] < KAFKA_BYTES_MAX, "{after:?}");
    // The lost record moves the copy by one offset.
    let first = ("differing", 0);
    assert_eq!(
        committed(&target, "dormant", first),
        i64::from(RECORDS) + 151
    );
    assert_eq!(committed(&target, "behind", first), end);
}
