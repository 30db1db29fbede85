//! Measures a live topic beside a backlog or a verification, under quotas of three Kafka brokers
//! and on three Tarn nodes. The tests of the `fetch` crate assert the same rules in virtual time.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka_cluster::KafkaCluster;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::{timing, wait};

use crate::fixture::SOON;
use crate::quotas::metric;

const CLIENT_ID: &str = "limited";
const RECORD_BYTES: usize = 16_000;
const BYTE_RATE: f64 = 2e6;
const BACKLOG_BYTES_PER_BROKER: f64 = 80.0 * BYTE_RATE;
/// The length of the load before the backlog begins, until the measurement, and during it.
const WINDOW: Duration = Duration::from_secs(11);
const START: Duration = Duration::from_secs(15);
const MEASURED: Duration = Duration::from_secs(40);
const SAMPLE_EVERY: Duration = Duration::from_millis(200);

struct Site {
    tarn: TarnCluster,
    _kafka: KafkaCluster,
    /// Of broker 1, which leads the live topic.
    port: u16,
    metrics_ports: [u16; 3],
    backlog_partitions: i32,
    live_bytes_per_second: f64,
    live_records: AtomicI64,
}

#[derive(Debug)]
struct Outcome {
    lag_seconds: f64,
    backlog_bytes_per_second: f64,
}

impl Outcome {
    fn report_share_of(&self, free_bytes_per_second: f64) {
        assert!(self.backlog_bytes_per_second > 0.0, "the backlog starves");
        let share = self.backlog_bytes_per_second / free_bytes_per_second;
        timing::report("quota-backlog-share", share);
    }
}

impl Site {
    /// The backlog has two partitions on each of `brokers`, and is not mirrored yet.
    fn start(brokers: &[i32], live_bytes_per_second: f64) -> Site {
        let mut kafka = KafkaCluster::start();
        let port = kafka.node(1).port();
        let leaders = brokers.repeat(2);
        create_topic(port, "live", &[1]);
        create_topic(port, "backlog", &leaders);
        let count = BACKLOG_BYTES_PER_BROKER * brokers.len() as f64 / RECORD_BYTES as f64;
        let (partitions, size) = (leaders.len() as i32, RECORD_BYTES as u32);
        let source = kafka.cluster();
        source.produce_many("backlog", partitions, count as u32, size, json!({}));
        let metrics_ports = [(); 3].map(|()| free_port());
        let mut tarn = TarnCluster::start_each(placements(3), |node, _| {
            let port = metrics_ports[node.id as usize - 1];
            Settings::default().set("metrics.listener", format!("http://127.0.0.1:{port}"))
        });
        let configs = [("client.id", CLIENT_ID)];
        let node = tarn.node(1);
        node.create_mirror("m", &kafka.bootstrap(), &configs);
        node.add_topics("m", "live");
        Site {
            tarn,
            _kafka: kafka,
            port,
            metrics_ports,
            backlog_partitions: partitions,
            live_bytes_per_second,
            live_records: AtomicI64::new(0),
        }
    }

    fn limit(&self, key: &str, value: f64) {
        let entity = json!([{"EntityType": "client-id", "EntityName": CLIENT_ID}]);
        let change = json!([{"Key": key, "Value": value, "Remove": false}]);
        let request = json!({"Entries": [{"Entity": entity, "Ops": change}]});
        let mut client = RawClient::connect(self.port).unwrap();
        let response = client.call_json("AlterClientQuotas", 1, &request).unwrap();
        assert_eq!(response["Entries"][0]["ErrorCode"], 0);
    }

    fn add_backlog(&self) {
        self.tarn.subcommand_ok("add m backlog");
    }

    fn backlog_bytes(&self) -> f64 {
        let end = |partition| self.tarn.cluster().end_offset("backlog", partition);
        let records: i64 = (0..self.backlog_partitions).map(end).sum();
        records as f64 * RECORD_BYTES as f64
    }

    /// The longest lag while the load runs for this time.
    fn watch(&self, time: Duration) -> f64 {
        let (began, mut longest) = (Instant::now(), 0);
        while began.elapsed() < time {
            let written = self.live_records.load(Ordering::Relaxed);
            longest = longest.max(written - self.tarn.cluster().end_offset("live", 0));
            thread::sleep(SAMPLE_EVERY);
        }
        longest as f64 * RECORD_BYTES as f64 / self.live_bytes_per_second
    }

    /// Writes to the live topic, calls `begin` after a window, and measures from `start` later.
    fn measure(&self, start: Duration, begin: impl FnOnce() + Send) -> Outcome {
        let is_over = AtomicBool::new(false);
        let outcome = thread::scope(|scope| {
            scope.spawn(|| self.produce(&is_over));
            let watcher = scope.spawn(|| {
                self.watch(WINDOW);
                begin();
                println!("the first lag is {:.2} s", self.watch(start));
                let before = self.backlog_bytes();
                let lag_seconds = self.watch(MEASURED);
                let bytes = self.backlog_bytes() - before;
                Outcome {
                    lag_seconds,
                    backlog_bytes_per_second: bytes / MEASURED.as_secs_f64(),
                }
            });
            let outcome = watcher.join();
            is_over.store(true, Ordering::Relaxed);
            outcome.unwrap()
        });
        println!("{outcome:.2?}");
        outcome
    }

    fn produce(&self, is_over: &AtomicBool) {
        let mut client = RawClient::connect(self.port).unwrap();
        let batch = raw::batch(raw::PLAIN, &[&"x".repeat(RECORD_BYTES)]);
        let interval = Duration::from_secs_f64(RECORD_BYTES as f64 / self.live_bytes_per_second);
        let mut due = Instant::now();
        while !is_over.load(Ordering::Relaxed) {
            client.append("live", 0, batch.clone(), 1, 7).unwrap();
            self.live_records.fetch_add(1, Ordering::Relaxed);
            due += interval;
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
    }

    /// Reads the backlog on broker 1 as fast as the mirror's quota allows.
    fn consume_for(&self, time: Duration) {
        let mut client = RawClient::connect(self.port).unwrap().named(CLIENT_ID);
        let (topic, began) = (Topic::Name("backlog".into()), Instant::now());
        while began.elapsed() < time {
            // A throttled response has no partition.
            raw::fetch_once(&mut client, &topic, 0, 0, 1 << 20, false, 0).ok();
        }
    }
}

fn create_topic(port: u16, name: &str, leaders: &[i32]) {
    let assignment = |(index, id)| json!({"PartitionIndex": index, "BrokerIds": [id]});
    let assignments: Value = leaders.iter().enumerate().map(assignment).collect();
    let topic = json!({"Name": name, "NumPartitions": -1, "ReplicationFactor": -1,
        "Assignments": assignments, "Configs": [{"Name": "min.insync.replicas", "Value": "1"}]});
    let request = json!({"Topics": [topic], "timeoutMs": 30_000});
    let mut client = RawClient::connect(port).unwrap();
    let response = client.call_json("CreateTopics", 5, &request).unwrap();
    assert_eq!(response["Topics"][0]["ErrorCode"], 0, "{response}");
}

#[test]
#[ignore = "part of bin/bench.sh recovery"]
fn a_catch_up_on_other_nodes_leaves_a_live_topic_its_share() {
    let site = Site::start(&[1, 1, 1], BYTE_RATE * 0.66);
    site.limit("consumer_byte_rate", BYTE_RATE);
    let outcome = site.measure(START, || site.add_backlog());
    timing::report("quota-live-lag-s", outcome.lag_seconds);
    outcome.report_share_of(BYTE_RATE * 0.34);
}

#[test]
#[ignore = "part of bin/bench.sh recovery"]
fn a_quota_that_is_used_up_stops_no_backlog_on_other_brokers() {
    let site = Site::start(&[2, 3], BYTE_RATE * 1.1);
    site.limit("consumer_byte_rate", BYTE_RATE);
    let outcome = site.measure(START, || site.add_backlog());
    outcome.report_share_of(BYTE_RATE * 2.0);
}

#[test]
#[ignore = "part of bin/bench.sh recovery"]
fn a_backlog_goes_on_after_another_consumer_has_stopped() {
    let site = Site::start(&[1], BYTE_RATE * 0.05);
    site.limit("consumer_byte_rate", BYTE_RATE);
    let outcome = site.measure(WINDOW * 2, || {
        site.consume_for(WINDOW / 2);
        site.add_backlog();
        site.consume_for(WINDOW / 2);
    });
    timing::report("quota-live-lag-s", outcome.lag_seconds);
    outcome.report_share_of(BYTE_RATE * 0.95);
}

#[test]
#[ignore = "part of bin/bench.sh recovery"]
fn a_live_topic_keeps_up_under_a_quota_on_request_time() {
    let site = Site::start(&[1, 1, 1], 200e3);
    site.limit("request_percentage", 3.0);
    let outcome = site.measure(START, || site.add_backlog());
    timing::report("quota-live-lag-s", outcome.lag_seconds);
    assert!(site.backlog_bytes() > 0.0, "the backlog starves");
}

#[test]
#[ignore = "part of bin/bench.sh recovery"]
fn a_verification_leaves_a_live_topic_its_share_from_its_start() {
    let site = Site::start(&[1, 1], BYTE_RATE / 2.0);
    site.add_backlog();
    wait::until(4 * SOON, "the backlog is copied", || {
        let bytes = site.backlog_bytes();
        let is_copied = bytes >= 2.0 * BACKLOG_BYTES_PER_BROKER;
        is_copied.then_some(()).ok_or(bytes.to_string())
    });
    site.limit("consumer_byte_rate", BYTE_RATE);
    let outcome = site.measure(Duration::ZERO, || {
        let line = "config m --set mirror.verify.continuous=true";
        site.tarn.subcommand_ok(line);
    });
    timing::report("quota-live-lag-s", outcome.lag_seconds);

    let verified = |port| metric(port, "tarn_mirror_verified_bytes_total{mirror=\"m\"}");
    let verified = || site.metrics_ports.map(verified).iter().sum::<f64>();
    assert!(verified() < site.backlog_bytes(), "the round is under way");
    site.limit("consumer_byte_rate", 1e9);
    wait::until(4 * SOON, "the round ends", || {
        let bytes = verified();
        let is_over = bytes >= site.backlog_bytes();
        is_over.then_some(()).ok_or(bytes.to_string())
    });
}
