//! Sources that differ from a current Apache Kafka on a good network. Unless a case starts a real
//! Kafka, the source is a Tarn behind a proxy that rewrites its responses.

mod connections;
mod old_kafka;
mod proxy;
mod records;

use std::time::Duration;

use serde_json::json;
use tarn_tests::raw::{self, PLAIN, RawClient, Topic};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use self::proxy::Proxy;

const LIMIT: Duration = Duration::from_secs(90);

/// A source with topic `t`, a proxy in front of it, and a destination.
struct Scene {
    tarn: Tarn,
    proxy: Proxy,
    source: Tarn,
}

impl Scene {
    fn new(partitions: i32) -> Scene {
        let source = Tarn::start();
        source.cluster().create_topic("t", partitions, json!({}));
        Scene {
            tarn: Tarn::start(),
            proxy: Proxy::start(source.port()),
            source,
        }
    }

    fn mirror(&self, properties: &[(&str, &str)]) {
        self.tarn
            .create_mirror("m", &self.proxy.bootstrap(), properties);
        self.tarn.add_topics("m", "t");
    }

    /// Writes one batch of ten records.
    fn write(&self, partition: i32, value: &str) {
        let mut client = RawClient::connect(self.source.port()).unwrap();
        wait::until(LIMIT, "the partition has a leader", || {
            let batch = raw::batch(PLAIN, &[value; 10]);
            let appended = client.append("t", partition, batch, -1, 9);
            appended.map_err(|rejected| format!("{rejected:?}"))
        });
    }

    /// Waits until partition 0 has the source's records.
    fn await_copy(&self) {
        self.tarn
            .await_caught_up(&self.source.cluster(), "t", 1, LIMIT);
        let read = |node: &Tarn| raw::consume(node.port(), &topic(), 0, false).unwrap();
        assert_eq!(read(&self.tarn), read(&self.source));
    }

    fn pause(&self) {
        self.tarn
            .mirrors_ok(&["--pause", "--mirror", "m", "--topic", "t", "--wait"]);
    }

    fn resume(&self) {
        self.tarn
            .mirrors_ok(&["--resume", "--mirror", "m", "--topic", "t"]);
    }

    fn verify(&self, code: i32) {
        let output = self.tarn.subcommand("verify m");
        assert_eq!(output.code, code, "{output:?}");
    }
}

fn topic() -> Topic {
    Topic::Name("t".into())
}

/// Whether plain `--describe` gives this reason.
fn shows(tarn: &Tarn, reason: &str) -> Result<(), String> {
    let output = tarn.mirrors(&["--describe"]);
    output
        .stderr
        .contains(reason)
        .then_some(())
        .ok_or(format!("{output:?}"))
}

fn await_reason(tarn: &Tarn, reason: &str) {
    wait::until(LIMIT, reason, || shows(tarn, reason));
}
