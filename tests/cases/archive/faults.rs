//! Three tiered nodes and SeaweedFS, under seeded kills, lost disks, outages of the bucket and
//! deletions at the source. `TARN_TEST_KILLS` is the number of rounds, and `TARN_TEST_SEED` chooses
//! their faults.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use tarn_model::Random;
use tarn_tests::cluster::{CLUSTER_ID, SETTLE_LIMIT, TarnCluster, storage_format, wipe};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::ports::free_port;
use tarn_tests::s3::S3;
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, segments, wait};

use super::tiering::{TIERING, checked_disks, small_disk};
use super::{
    ARCHIVE, await_start, await_uploaded, delete_records, next_point, quick, succeeds, time_text,
};
use crate::cluster::kills::number_of;
use crate::fixture::{three_transactions, unique};

const UP: Condition = Condition::Up(Duration::ZERO);

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillLeader,
    KillAll,
    LoseDisk,
    BucketClosed,
    BucketSilent,
}

struct Site {
    source: Cluster,
    topic: String,
    nodes: TarnCluster,
    link: Link,
    random: Random,
}

impl Site {
    fn start(s3: &S3, seed: u64) -> Site {
        let port = free_port();
        let settings = small_disk(quick(S3::settings(port)))
            .set("broker.session.timeout.ms", 3_000)
            .set("broker.heartbeat.interval.ms", 500);
        let site = Site {
            source: Kafka::shared().cluster(),
            topic: unique("tiered"),
            link: Link::start(port, s3.port()),
            nodes: TarnCluster::start(&settings.pairs()),
            random: Random(seed),
        };
        let (at, topic, from) = (&site.nodes.bootstrap(), &site.topic, &site.source.bootstrap);
        let configs = json!({"segment.bytes": "1048576"});
        site.source.create_topic(topic, 1, configs);
        succeeds(at, &format!("create m --source {from} {ARCHIVE} {TIERING}"));
        succeeds(at, &format!("add m {topic} --replication-factor 3"));
        site
    }

    fn read(&self, bootstrap: &str, topic: &str) -> Vec<String> {
        librdkafka::consume(bootstrap, topic, 0, true, 2 * SETTLE_LIMIT).unwrap()
    }

    fn produce(&mut self) {
        let count = 500 + self.random.below(2_000) as u32;
        self.source
            .produce_many(&self.topic, 1, count, 1_000, json!({}));
        sleep(Duration::from_millis(self.random.below(600) as u64));
    }

    fn await_caught_up(&mut self) {
        let (topic, end) = (&self.topic, self.source.end_offset(&self.topic, 0));
        self.nodes.await_whole();
        self.nodes.await_in_sync(topic);
        wait::until(SETTLE_LIMIT, "the mirror catches up", || {
            let found = self
                .nodes
                .cluster()
                .try_call("offset", json!({"topic": topic}));
            let is_there = found.as_ref().is_ok_and(|it| it["offset"] == end);
            is_there.then_some(()).ok_or(format!("{found:?}"))
        });
    }

    /// It produces, because a point that equals the previous one is not uploaded.
    fn await_points_uploaded(&mut self) {
        let at = &self.nodes.bootstrap();
        let point_ms = next_point(at);
        self.produce();
        await_uploaded(at, point_ms);
    }

    fn local_start(&self, id: i32) -> Option<i64> {
        let batches = segments::batches(&self.nodes.partition_dir(id, &self.topic, 0));
        Some(batches.ok()?.first()?.base_offset)
    }

    fn inflict(&mut self, fault: Fault) {
        self.produce();
        let leader = self.nodes.leader(&self.topic, 0);
        let victims = match fault {
            Fault::KillLeader | Fault::LoseDisk => vec![leader],
            Fault::KillAll => self.nodes.ids().collect(),
            Fault::BucketClosed | Fault::BucketSilent => Vec::new(),
        };
        victims.iter().for_each(|id| self.nodes.node(*id).kill());
        match fault {
            Fault::BucketClosed => self.link.set(Condition::Closed),
            Fault::BucketSilent => self.link.set(Condition::Silent),
            Fault::LoseDisk => {
                wipe(self.nodes.node(leader));
                assert_eq!(
                    storage_format(self.nodes.node(leader).dir(), CLUSTER_ID).code,
                    0
                );
            }
            Fault::KillLeader | Fault::KillAll => {}
        }
        let uploaded = self.source.end_offset(&self.topic, 0);
        self.produce();
        self.produce();
        victims
            .iter()
            .for_each(|id| self.nodes.node(*id).launch_again());
        self.await_caught_up();
        if victims.is_empty() {
            let starts = Vec::from_iter(self.nodes.ids().map(|id| self.local_start(id)));
            assert!(
                starts.iter().all(|it| *it <= Some(uploaded)),
                "{starts:?} > {uploaded}"
            );
        }
        self.link.set(UP);
    }

    /// Waits until no disk has more than the last few segments.
    fn await_evicted(&self) {
        let end = self.source.end_offset(&self.topic, 0);
        wait::until(2 * SETTLE_LIMIT, "every replica is small", || {
            let starts = Vec::from_iter(self.nodes.ids().map(|id| self.local_start(id)));
            let is_small = starts.iter().all(|it| *it > Some(end - 3_300));
            is_small.then_some(()).ok_or(format!("{starts:?} of {end}"))
        });
    }
}

#[test]
fn kills_and_a_failing_bucket_lose_nothing() {
    let Some(s3) = S3::start() else { return };
    let seed = number_of("TARN_TEST_SEED", 1);
    let mut site = Site::start(&s3, seed as u64);
    let (at, topic, source) = (
        &site.nodes.bootstrap(),
        &site.topic.clone(),
        &site.source.clone(),
    );
    use Fault::*;
    let (faults, mut states) = (
        [BucketClosed, KillLeader, LoseDisk, BucketSilent, KillAll],
        Vec::new(),
    );
    for round in 0..number_of("TARN_TEST_KILLS", 3) {
        let fault = faults
            .get(round)
            .copied()
            .unwrap_or_else(|| site.random.pick(faults));
        println!("seed {seed}, round {round}: {fault:?}");
        three_transactions(source, topic, &unique("writer"));
        site.inflict(fault);
        let expected = site.read(&source.bootstrap, topic);
        assert!(site.read(at, topic) == expected);
        states.push((next_point(at), expected));
        let (start, end) = (source.start_offset(topic, 0), source.end_offset(topic, 0));
        let before = start + site.random.below((end - start) as usize / 2) as i64;
        delete_records(source, topic, 0, before);
        await_start(&site.nodes.cluster(), topic, 0, before);
    }
    site.await_evicted();
    succeeds(at, "verify m");
    for (round, (point_ms, expected)) in states.iter().enumerate() {
        succeeds(
            at,
            &format!(
                "restore m {topic} --to {} --prefix r{round}.",
                time_text(*point_ms)
            ),
        );
        let copy = format!("r{round}.{topic}");
        assert!(site.read(at, &copy) == *expected, "round {round}");
        site.nodes.await_in_sync(&copy);
        site.nodes.assert_same_bytes(&copy, 1);
        site.nodes
            .cluster()
            .call("delete_topic", json!({"topic": copy}));
    }

    // A request to a silent bucket takes a minute to fail, so a failover that made one would too.
    site.link.set(Condition::Silent);
    site.produce();
    site.await_caught_up();
    let disk = checked_disks(at);
    assert_eq!(disk["status"], "unknown", "{disk}");
    let began = Instant::now();
    succeeds(at, "failover m --all --consistent --yes --timeout 30s");
    site.nodes
        .cluster()
        .produce_many(topic, 1, 1, 10, json!({}));
    println!(
        "failover and first write with a silent bucket: {:?}",
        began.elapsed()
    );
    site.link.set(UP);
    let (read, expected) = (site.read(at, topic), site.read(&source.bootstrap, topic));
    assert!(read[..read.len() - 1] == expected);
    site.nodes.check_healthy();
}

/// The broker with the lowest id uploads the points.
#[test]
fn the_bucket_gets_the_points_from_while_the_first_broker_was_down() {
    let Some(s3) = S3::start() else { return };
    let mut site = Site::start(&s3, 1);
    let (at, topic) = (&site.nodes.bootstrap(), &site.topic.clone());
    site.await_points_uploaded();
    site.link.set(Condition::Closed);
    site.nodes.node(1).kill();
    site.produce();
    let expected = site.read(&site.source.bootstrap, topic);
    // librdkafka can report that all brokers are down if one of its first addresses is.
    let running = [2, 3].map(|id| site.nodes.node(id).bootstrap()).join(",");
    wait::until(SETTLE_LIMIT, "the mirror catches up", || {
        let read = site.read(&running, topic);
        (read == expected)
            .then_some(())
            .ok_or(read.len().to_string())
    });
    let time = time_text(next_point(at));
    site.produce();
    site.nodes.node(1).launch_again();
    site.await_caught_up();
    site.link.set(UP);
    site.await_points_uploaded();

    let empty = Tarn::start_with(&quick(S3::settings(s3.port())).pairs());
    succeeds(
        &empty.bootstrap(),
        &format!("restore m {topic} --to {time}"),
    );
    assert!(site.read(&empty.bootstrap(), &format!("restore.{topic}")) == expected);
}
