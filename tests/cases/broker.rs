//! Tarn as an ordinary broker, seen by librdkafka: no mirror in sight.

use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message};
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, wait};

/// Longest wait for a group to read what is there.
const READ_LIMIT: Duration = Duration::from_secs(30);

fn values(count: usize) -> Vec<Vec<u8>> {
    (0..count)
        .map(|n| format!("value {n}").into_bytes())
        .collect()
}

fn produce(tarn: &Tarn, topic: &str, settings: &[(&str, &str)]) {
    let values = values(200);
    let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
    let acked = librdkafka::produce(&tarn.bootstrap(), topic, 0, &values, settings).unwrap();
    let offsets: Vec<i64> = acked.into_iter().map(Result::unwrap).collect();
    assert_eq!(offsets, (0..200).collect::<Vec<i64>>());
}

#[test]
fn librdkafka_writes_with_every_codec_and_reads_the_same() {
    let tarn = Tarn::start_with(&[("auto.create.topics.enable", "true")]);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = format!("codec-{codec}");
        let settings = [("compression.type", codec), ("enable.idempotence", "true")];
        produce(&tarn, &topic, &settings);
        for committed in [false, true] {
            let read =
                librdkafka::consume(&tarn.bootstrap(), &topic, 0, committed, READ_LIMIT).unwrap();
            assert_eq!(read.len(), 200, "{codec}");
        }
    }
}

#[test]
fn a_librdkafka_group_subscribes_commits_and_goes_on_after_a_restart() {
    let mut tarn = Tarn::start_with(&[("auto.create.topics.enable", "true")]);
    produce(&tarn, "grouped", &[("acks", "all")]);
    let first = librdkafka::subscribe(&tarn.bootstrap(), "g", "grouped", 200, READ_LIMIT).unwrap();
    assert_eq!(first.len(), 200);
    tarn.stop();
    tarn.restart();
    let more: Vec<&[u8]> = vec![b"after"];
    let acked = librdkafka::produce(&tarn.bootstrap(), "grouped", 0, &more, &[]).unwrap();
    assert_eq!(acked, vec![Ok(200)]);
    let next = librdkafka::subscribe(&tarn.bootstrap(), "g", "grouped", 1, READ_LIMIT).unwrap();
    assert!(
        next[0].contains("200"),
        "the group goes on where it committed: {next:?}"
    );
}

/// The consumer's fetch would wait longer than the case does, so only the append can end it.
#[test]
fn a_waiting_consumer_sees_a_record_at_once() {
    let tarn = Tarn::start_with(&[
        ("auto.create.topics.enable", "true"),
        ("fetch.wait.max.ms", "200000"),
    ]);
    produce(&tarn, "live", &[]);
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", tarn.bootstrap())
        .set("group.id", "live")
        .set("auto.offset.reset", "earliest")
        .set("fetch.wait.max.ms", "200000")
        .set("socket.timeout.ms", "300000")
        .create()
        .unwrap();
    consumer.subscribe(&["live"]).unwrap();
    let next_offset = || {
        wait::until(READ_LIMIT, "a record arrives", || {
            let record = consumer.poll(Duration::from_millis(100)).ok_or("none")?;
            Ok(record.unwrap().offset())
        })
    };
    for offset in 0..200 {
        assert_eq!(next_offset(), offset);
    }
    // The consumer sends its next fetch during this poll, if it has not yet.
    assert!(consumer.poll(Duration::from_millis(200)).is_none());
    librdkafka::produce(&tarn.bootstrap(), "live", 0, &[b"now"], &[]).unwrap();
    assert_eq!(next_offset(), 200);
}
