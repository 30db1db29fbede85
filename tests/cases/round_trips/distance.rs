//! With `TARN_TEST_TRIP_DELAY_MS`, Tarn reads uneven logs from a distant Kafka in ranges.

use std::net::TcpStream;
use std::time::Duration;

use tarn_model::Random;
use tarn_tests::http;

use super::cluster::{Cluster, LIMIT};
use super::names::Topic;
use super::plan::Step;
use super::scene::Scene;
use crate::cluster::kills::number_of;

/// Each node has its own network namespace.
pub(super) const METRICS_PORT: u16 = 9404;
/// The records that each seed adds to one topic after the first copy: about 24 MB.
const BACKLOG_RECORDS: usize = 490;
/// Their number is odd, so that both partitions of a topic get every size.
const KEY_BYTES: [usize; 7] = [20, 200_000, 300, 5_000, 90_000, 20, 40_000];

/// How long the links hold back what Kafka sends to Tarn and its commands.
pub(super) fn delay() -> Duration {
    Duration::from_millis(number_of("TARN_TEST_TRIP_DELAY_MS", 0) as u64)
}

pub(super) fn is_distant() -> bool {
    !delay().is_zero()
}

/// The key of the appended record with this number. The applications read only the values.
pub(super) fn uneven_key(number: i64) -> String {
    let bytes = KEY_BYTES[number as usize % KEY_BYTES.len()];
    // Some seeds compress the log, which must stay large.
    let mut random = Random(number as u64);
    String::from_iter((0..bytes).map(|_| char::from(b'0' + random.below(64) as u8)))
}

/// Behind a proxy, Tarn needs several requests to notice the distance. The backlog therefore
/// follows the first copy. A mirror that keeps up would need no ranges, so the topic is paused.
pub(super) fn copy_backlog_in_ranges(scene: &mut Scene<'_>) {
    let backlog = Step::Append(Topic::Events, BACKLOG_RECORDS);
    let topic = scene.names.topic(Topic::Events);
    let mirror = scene.standby.mirror_of(&topic);
    scene.standby.run_ok(&format!("pause {mirror} {topic}"));
    scene.workload.run(&scene.kafka, &[backlog]);
    scene.standby.run_ok(&format!("resume {mirror} {topic}"));
    scene.standby.await_copy(&scene.kafka, &scene.tarn);
    assert_ranges_were_read(&scene.tarn);
}

/// Only ranges discard bytes.
fn assert_ranges_were_read(tarn: &Cluster<'_>) {
    let mut discarded_bytes = 0.0;
    for node in tarn.brokers {
        let stream = TcpStream::connect((node.ip(), METRICS_PORT)).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let metrics = http::exchange(stream, "GET /metrics", &[]).unwrap().body;
        for line in metrics.lines() {
            if line.starts_with("tarn_mirror_discarded_bytes_total") {
                let (_, value) = line.rsplit_once(' ').unwrap();
                discarded_bytes += value.parse::<f64>().unwrap();
            }
        }
    }
    println!("  the ranges discarded {discarded_bytes} bytes");
    assert!(discarded_bytes > 0.0, "the backlog was not read in ranges");
}
