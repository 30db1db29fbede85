//! A source behind a proxy with a delay: one partition is read in parallel ranges.

use std::time::Duration;

use kafka_protocol::messages::{FetchRequest, RequestHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};
use serde_json::json;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::Recorder;
use tarn_tests::ports::free_port;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;

use crate::fixture::assert_same_bytes;

const FETCH_KEY: i16 = 1;
/// A delay at which the source counts as distant.
const DELAY: Duration = Duration::from_millis(40);
const TOPIC: &str = "far";
/// Each part of the topic has records of one size.
const PART_BYTES: usize = 60_000_000;
const BATCH_BYTES: usize = 500_000;

/// Offsets are estimated from the records before. When small records follow large ones, a response
/// holds more of them than estimated, and batches come twice; when large ones follow small ones, it
/// holds fewer, and the next response begins after a gap. Neither may be seen in the copy.
#[test]
fn over_a_wan_link_ranges_are_parallel_and_the_copy_is_exact() {
    let port = free_port();
    let advertised = format!("PLAINTEXT://127.0.0.1:{port}");
    let source = Kafka::start_with(KAFKA_CURRENT, &[("advertised.listeners", &advertised)]);
    let frames = Recorder::start(port, source.port(), DELAY);
    source.cluster().create_topic(TOPIC, 1, json!({}));
    let mut client = RawClient::connect(source.port()).expect("source");
    for record_bytes in [20_000, 500, 20_000, 5_000] {
        let value = "v".repeat(record_bytes);
        let values = vec![value.as_str(); BATCH_BYTES / record_bytes];
        let batch = raw::batch(raw::PLAIN, &values);
        for _ in 0..PART_BYTES / BATCH_BYTES {
            client.append(TOPIC, 0, batch.clone(), 1, 9).unwrap();
        }
    }
    let tarn = Tarn::start();
    // Otherwise a few large responses could finish before the distance is measured.
    let configs = [("mirror.fetch.response.max.bytes", "2000000")];
    tarn.create_mirror("m", &format!("127.0.0.1:{port}"), &configs);
    drop(frames.take());
    tarn.add_topics("m", TOPIC);
    tarn.await_caught_up(&source.cluster(), TOPIC, 1, Duration::from_secs(60));
    assert_same_bytes(&source, &tarn, TOPIC, 0);
    let start = tarn.cluster().start_offset(TOPIC, 0);
    assert_eq!(start, 0, "the source lost records before they were copied");
    let ranges = frames.take().iter().filter(|f| is_range(f)).count();
    assert!(ranges > 10, "{ranges} fetches from estimated offsets");
}

/// Whether a request is a Fetch from an offset that is not our log end: only then it says nothing
/// of our last epoch.
pub(crate) fn is_range(frame: &[u8]) -> bool {
    let number = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
    if frame.len() < 4 || number(0) != FETCH_KEY {
        return false;
    }
    let version = number(2);
    let mut rest = bytes::Bytes::copy_from_slice(frame);
    RequestHeader::decode(&mut rest, FetchRequest::header_version(version)).expect("header");
    let fetch = FetchRequest::decode(&mut rest, version).expect("Fetch");
    let mut partitions = fetch.topics.iter().flat_map(|t| &t.partitions);
    partitions.any(|p| p.fetch_offset > 0 && p.last_fetched_epoch == -1)
}
