//! Brokers of this release and of the one in `TARN_TEST_FORMER_BIN` take turns with one bucket.

use std::path::Path;

use serde_json::{Value, json};
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::driver::Cluster;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::{former_program, install};
use crate::archive::{
    ARCHIVE, await_uploaded, delete_records, directory_bucket, next_point, succeeds, time_text,
};

const TOPICS: [&str; 2] = ["local", "tiered"];
const PARTITIONS: i32 = 3;

fn content(cluster: &Cluster, prefix: &str) -> Value {
    let partitions = |topic| {
        let topic = format!("{prefix}{topic}");
        Vec::from_iter((0..PARTITIONS).map(|index| cluster.consume(&topic, index, true)))
    };
    json!(TOPICS.map(partitions))
}

struct Standby {
    nodes: TarnCluster,
    source: Tarn,
    /// The time of a point after each step, and what the source had then.
    points: Vec<(i64, Value)>,
}

impl Standby {
    fn start(bucket: &Path) -> Standby {
        let settings = directory_bucket(bucket);
        let nodes = TarnCluster::start_at(placements(3), &settings.pairs(), |_, dir| {
            install(dir, &former_program());
        });
        let source = Tarn::start();
        for topic in TOPICS {
            let configs = json!({"segment.ms": "1"});
            source.cluster().create_topic(topic, PARTITIONS, configs);
        }
        let create = format!("create m --source {} {ARCHIVE}", source.bootstrap());
        succeeds(&nodes.bootstrap(), &create);
        succeeds(&nodes.bootstrap(), "add m local tiered");
        let tiering = json!({"remote.storage.enable": "true", "local.retention.bytes": "1"});
        let alter = json!({"topic": "tiered", "set": tiering});
        nodes.cluster().call("alter_topic", alter);
        Standby {
            nodes,
            source,
            points: Vec::new(),
        }
    }

    /// Writes records, deletes some of the earlier ones, and waits for a point in the bucket.
    fn work(&mut self) {
        let source = self.source.cluster();
        let start_offset = 5 * self.points.len() as i64;
        for topic in TOPICS {
            self.nodes.await_in_sync(topic);
            source.produce_many(topic, PARTITIONS, 30, 100, json!({}));
            for partition in 0..PARTITIONS {
                delete_records(&source, topic, partition, start_offset);
            }
        }
        let expected = content(&source, "");
        wait::until(SETTLE_LIMIT, "the copy is complete", || {
            let copy = content(&self.nodes.cluster(), "");
            (copy == expected).then_some(()).ok_or(copy.to_string())
        });
        let at = &self.nodes.bootstrap();
        let point_ms = next_point(at);
        // The former release does not upload equal points.
        source.produce_many("local", 1, 1, 100, json!({}));
        await_uploaded(at, point_ms);
        self.points.push((point_ms, expected));
    }

    fn replace(&mut self, id: i32, program: &Path) {
        let node = self.nodes.node(id);
        node.stop();
        install(node.dir(), program);
        node.restart();
        self.work();
    }

    fn assert_restores(&self, cluster: &Cluster, name: &str) {
        for (step, (point_ms, expected)) in self.points.iter().enumerate() {
            let prefix = format!("{name}{step}.");
            let time = time_text(*point_ms);
            let restore = format!("restore m --all --to {time} --prefix {prefix}");
            succeeds(&cluster.bootstrap, &restore);
            assert_eq!(content(cluster, &prefix), *expected, "{restore}");
        }
    }
}

#[test]
#[ignore = "needs the previous release in TARN_TEST_FORMER_BIN"]
fn every_point_survives_an_upgrade_and_a_rollback() {
    let bucket = Scratch::new("bucket");
    let mut standby = Standby::start(bucket.path());
    standby.work();
    for release in [program(), former_program(), program()] {
        for id in 1..=3 {
            standby.replace(id, &release);
        }
    }
    standby.assert_restores(&standby.nodes.cluster(), "upgraded");
    standby.nodes.check_healthy();

    for id in 1..=3 {
        standby.nodes.node(id).kill();
    }
    let mut rebuilt = Tarn::start_with(&directory_bucket(bucket.path()).pairs());
    standby.assert_restores(&rebuilt.cluster(), "rebuilt");
    rebuilt.check_healthy();
}
