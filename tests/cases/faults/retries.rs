//! Faults found by power cuts: what an idempotent producer meets when it sends batches again.

use serde_json::json;
use tarn_tests::raw::{self, RawClient, Writer};
use tarn_tests::tarn::Tarn;

const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
/// Pairs of partition and producer whose refusals a connection remembers.
const REFUSED_MAX: i32 = 4096;

/// Sends one record; gives its offset or the error code.
fn send(client: &mut RawClient, partition: i32, sequence: i32) -> Result<i64, i16> {
    let writer = Writer {
        producer_id: 7,
        epoch: 0,
        sequence,
        transactional: false,
    };
    let appended = client.append("t", partition, raw::batch(writer, &["v"]), -1, 9);
    appended.map_err(|rejected| rejected.code)
}

#[test]
fn all_five_batches_under_way_can_be_sent_again_after_a_restart() {
    let mut tarn = Tarn::start();
    tarn.cluster().create_topic("t", 1, json!({}));
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for sequence in 0..6 {
        send(&mut client, 0, sequence).unwrap();
    }
    tarn.stop();
    tarn.restart();
    let mut client = RawClient::connect(tarn.port()).unwrap();
    assert_eq!(send(&mut client, 0, 0), Err(OUT_OF_ORDER_SEQUENCE_NUMBER));
    for sequence in 1..7 {
        assert_eq!(send(&mut client, 0, sequence), Ok(sequence.into()));
    }
}

#[test]
fn no_batch_overtakes_one_that_was_refused_for_the_moment() {
    let tarn = Tarn::start();
    let [mut client, mut greedy] = [(); 2].map(|()| RawClient::connect(tarn.port()).unwrap());
    assert_eq!(send(&mut client, 0, 0), Err(UNKNOWN_TOPIC_OR_PARTITION));
    for partition in 1..=REFUSED_MAX + 1 {
        send(&mut greedy, partition, 0).unwrap_err();
    }
    tarn.cluster().create_topic("t", 2, json!({}));
    for sequence in 1..3 {
        let refused = send(&mut client, 0, sequence);
        assert_eq!(refused, Err(UNKNOWN_TOPIC_OR_PARTITION));
    }
    for sequence in 0..3 {
        assert_eq!(send(&mut client, 0, sequence), Ok(sequence.into()));
    }
    assert_eq!(send(&mut client, 0, 9), Err(OUT_OF_ORDER_SEQUENCE_NUMBER));
    assert_eq!(send(&mut greedy, 1, 1), Ok(0), "what is kept is bounded");
}
