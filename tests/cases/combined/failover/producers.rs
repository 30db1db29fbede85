//! Idempotent producers that keep running while their bootstrap address moves to the destination.

use kafka_protocol::messages::ApiVersionsRequest;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::Writer;

use super::*;
use crate::combined::upgrade::fixtures;
use crate::fixture::{mirrored, new_producer, unique};

const LEADER_NOT_AVAILABLE: i16 = 5;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// Sends one batch; returns its offset or the error code.
fn send(port: u16, topic: &str, producer: Writer, sequences: Range<i32>) -> Result<i64, i16> {
    let mut client = RawClient::connect(port).unwrap();
    send_on(&mut client, topic, producer, sequences)
}

fn send_on(
    client: &mut RawClient,
    topic: &str,
    producer: Writer,
    sequences: Range<i32>,
) -> Result<i64, i16> {
    let writer = Writer {
        sequence: sequences.start,
        ..producer
    };
    let batch = raw::batch(writer, &vec!["value"; sequences.len()]);
    client.append(topic, 0, batch, -1, 9).map_err(|it| it.code)
}

/// A failed-over topic with one batch of a producer of Kafka.
fn failed_over(producer: Writer, records: i32) -> (Tarn, String) {
    let (kafka, topic) = (Kafka::shared(), unique("moving-producer"));
    create_topic(kafka.port(), &topic);
    wait::until(SETTLE_LIMIT, "the topic has a leader", || {
        send(kafka.port(), &topic, producer, 0..records).map_err(|code| code.to_string())
    });
    let tarn = mirrored(kafka, &[(&topic, 1)]);
    fail_over(&tarn, "m");
    (tarn, topic)
}

#[test]
fn a_moved_producer_and_a_new_one_have_different_ids() {
    // The first id that any Kafka issues.
    let moved = Writer {
        producer_id: 0,
        epoch: 0,
        ..raw::PLAIN
    };
    let (tarn, topic) = failed_over(moved, 2);
    let new = new_producer(tarn.port());
    let mut offsets = 2..;
    for (producer, sequences) in [(moved, 2..7), (new, 0..5), (moved, 7..12)] {
        for n in sequences {
            assert_eq!(
                send(tarn.port(), &topic, producer, n..n + 1),
                Ok(offsets.next().unwrap())
            );
        }
    }
    assert_eq!(tarn.cluster().consume(&topic, 0, false).len(), 17);
    let of_other_cluster = new_producer(Tarn::start().port());
    assert!(new.producer_id.abs_diff(of_other_cluster.producer_id) > 1_000_000);
}

#[test]
fn a_retry_of_a_mirrored_batch_is_stored_once() {
    let producer = new_producer(Kafka::shared().port());
    let (mut tarn, topic) = failed_over(producer, 10);
    assert_eq!(send(tarn.port(), &topic, producer, 0..10), Ok(0));
    assert_eq!(tarn.cluster().end_offset(&topic, 0), 10);
    tarn.kill();
    tarn.restart();
    write(&[tarn.port()], &topic, "other", 10..11);
    assert_eq!(send(tarn.port(), &topic, producer, 0..10), Ok(0));
    assert_eq!(send(tarn.port(), &topic, producer, 10..12), Ok(11));
}

#[test]
fn a_producer_continues_after_batches_that_were_never_mirrored() {
    let producer = new_producer(Kafka::shared().port());
    let (tarn, topic) = failed_over(producer, 10);
    let send = |sequences| send(tarn.port(), &topic, producer, sequences);
    assert_eq!(send(3..5), Err(OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(send(30..35), Ok(10));
    assert_eq!(send(30..35), Ok(10));
    assert_eq!(send(40..45), Err(OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(send(35..40), Ok(15));
}

/// Java sends later batches to the leader while the oldest is on its way to another broker.
#[test]
fn no_batch_of_a_moved_java_producer_overtakes_an_earlier_one() {
    let mirrored = new_producer(Kafka::shared().port());
    let unknown = new_producer(Kafka::shared().port());
    let java = ApiVersionsRequest::default()
        .with_client_software_name("apache-kafka-java".into())
        .with_client_software_version("3.9.1".into());
    for (producer, oldest, has_lost) in [
        (mirrored, 10, false),
        (mirrored, 30, true),
        (unknown, 0, false),
        (unknown, 30, true),
    ] {
        let (tarn, topic) = failed_over(mirrored, 10);
        let mut client = RawClient::connect(tarn.port()).unwrap();
        client.call(3, &java).unwrap();
        let mut send = |index: i32| {
            let sequence = oldest + index;
            send_on(&mut client, &topic, producer, sequence..sequence + 1)
        };
        assert_eq!([1, 2].map(&mut send), [Err(LEADER_NOT_AVAILABLE); 2]);
        if has_lost {
            assert_eq!(send(0), Err(LEADER_NOT_AVAILABLE));
        }
        assert_eq!([0, 1, 2, 1].map(send), [10, 11, 12, 11].map(Ok));
    }
}

#[test]
fn an_upgraded_cluster_resets_only_producer_ids_that_it_may_have_issued() {
    let (source, upgraded) = (Tarn::start(), fixtures::open("4652932", "source", &[]));
    assert!(new_producer(upgraded.port()).producer_id >= 1 << 62);
    upgraded.create_mirror("in", &source.bootstrap(), &[]);
    // With the ambiguous id the batch is a local producer's, and follows the reset record.
    for (topic, producer_id, offset) in [("ambiguous", 0, 3), ("foreign", 1_000_000, 0)] {
        let producer = Writer {
            producer_id,
            epoch: 0,
            ..raw::PLAIN
        };
        create_topic(source.port(), topic);
        assert_eq!(send(source.port(), topic, producer, 0..2), Ok(0));
        upgraded.add_topics("in", topic);
        upgraded.await_caught_up(&source.cluster(), topic, 1, SETTLE_LIMIT);
        fail_over(&upgraded, "in");
        assert_eq!(send(upgraded.port(), topic, producer, 0..2), Ok(offset));
    }
}
