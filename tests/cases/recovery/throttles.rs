//! Rates of broker, mirror and topic, the order of catch-up, and the lag that is shown meanwhile
//! (docs/monitoring.md, docs/mirroring.md). That no rate is exceeded is always asserted; that it is
//! reached depends on the machine, and is asserted with `TARN_TEST_THROTTLE_SECONDS` only.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use crate::fixture::{SOON, assert_same_bytes, sample_topic};

/// So that nothing here is fresh thanks to the refresh.
const SELDOM: (&str, &str) = ("mirror.metadata.refresh.interval.ms", "600000");
const MIRROR_RATE: &str = "mirror.throttled.rate";
const TOPIC_RATE: &str = "mirror.topic.throttled.rate";

/// The status of the mirror, which has its lag.
pub(super) fn lag(tarn: &Tarn, mirror: &str) -> Value {
    let text = tarn.subcommand_ok(&format!("status {mirror} --json"));
    serde_json::from_str::<Value>(&text).unwrap()["mirrors"][0].take()
}

/// Waits until [`lag`] gives what is wanted.
pub(super) fn await_lag(
    tarn: &Tarn,
    mirror: &str,
    what: &str,
    is_it: impl Fn(&Value) -> bool,
) -> Value {
    wait::until(4 * SOON, &format!("mirror {mirror}: {what}"), || {
        let shown = lag(tarn, mirror);
        if is_it(&shown) {
            return Ok(shown);
        }
        Err(shown.to_string().chars().take(2_000).collect())
    })
}

pub(super) fn is_zero(lag: &Value) -> bool {
    lag["lagRecords"] == 0 && lag["lagBytesEstimate"] == 0 && lag["lagMs"] == 0
}

/// A topic at the source whose batches have one record each, all of one size.
struct Filled {
    name: String,
    batch_bytes: i64,
    ends: Vec<i64>,
}

impl Filled {
    fn empty(source: &Kafka, stem: &str, partitions: usize) -> Filled {
        Filled {
            name: sample_topic(source, stem, partitions as i32, 0),
            batch_bytes: 0,
            ends: vec![0; partitions],
        }
    }

    /// Appends about `bytes(partition)` to each partition.
    fn fill(&mut self, source: &Kafka, record_bytes: usize, bytes: impl Fn(i32) -> i64) {
        let batch = raw::batch(raw::PLAIN, &[&"x".repeat(record_bytes)]);
        self.batch_bytes = batch.len() as i64;
        let mut client = RawClient::connect(source.port()).unwrap();
        for (partition, end) in (0..).zip(&mut self.ends) {
            for _ in 0..=bytes(partition) / self.batch_bytes {
                let appended = client.append(&self.name, partition, batch.clone(), -1, 7);
                appended.unwrap();
                *end += 1;
            }
        }
    }

    fn column(&self, tarn: &Tarn, mirror: &str, field: &str) -> Vec<i64> {
        let rows = tarn.describe(mirror);
        let own = rows.iter().filter(|row| row["topic"] == *self.name);
        own.map(|row| row[field].as_i64().unwrap()).collect()
    }

    /// Bytes of each partition that are here.
    fn copied(&self, tarn: &Tarn, mirror: &str) -> Vec<i64> {
        let ends = self.column(tarn, mirror, "destinationOffset");
        ends.iter().map(|end| end * self.batch_bytes).collect()
    }

    fn await_column(&self, tarn: &Tarn, mirror: &str, field: &str, is_it: impl Fn(&[i64]) -> bool) {
        wait::until(2 * SOON, &format!("{field} of {}", self.name), || {
            let found = self.column(tarn, mirror, field);
            is_it(&found).then_some(()).ok_or(format!("{found:?}"))
        });
    }

    fn await_same(&self, source: &Kafka, tarn: &Tarn, mirror: &str) {
        self.await_column(tarn, mirror, "destinationOffset", |it| it == self.ends);
        for partition in 0..self.ends.len() {
            assert_same_bytes(source, tarn, &self.name, partition as i32);
        }
    }
}

fn alter(tarn: &Tarn, mirror: &str, option: &str, configs: &str) {
    tarn.mirrors_ok(&["--alter", "--mirror", mirror, option, configs]);
}

fn alter_topic(tarn: &Tarn, topic: &Filled, key: &str, value: &str) {
    let change = json!({"topic": topic.name, "set": {key: value}});
    tarn.cluster().call("alter_topic", change);
}

fn set_broker_rate(tarn: &Tarn, rate: i64) {
    let config = json!({"Name": "mirror.replication.throttled.rate", "Value": rate.to_string()});
    let request = json!({"Resources": [{"ResourceType": 4, "Configs": [config]}]});
    let mut client = RawClient::connect(tarn.port()).unwrap();
    let answer = client.call_json("IncrementalAlterConfigs", 1, &request);
    assert_eq!(answer.unwrap()["Responses"][0]["ErrorCode"], 0);
}

fn long_seconds() -> Option<i64> {
    let text = std::env::var("TARN_TEST_THROTTLE_SECONDS").ok()?;
    Some(text.parse().unwrap())
}

/// Judges what was copied under `rate` since `begun`. Beyond the rate there may be the credit of a
/// second, and for each of two fetchers one response: a second's worth, or a batch.
fn judge(what: &str, rate: i64, topic: &Filled, begun: Instant, copied: i64) {
    let due = rate as f64 * begun.elapsed().as_secs_f64();
    let part = copied as f64 / due;
    println!(
        "{what}: {part:.3} of {rate} bytes/s in {:.1?}",
        begun.elapsed()
    );
    let burst = rate + 2 * rate.max(topic.batch_bytes);
    assert!(copied <= due as i64 + burst, "{what}: {copied} bytes");
    assert!(copied > 0, "{what}: a throttle does not stop the copy");
    tarn_tests::timing::report("throttle-share-of-rate", part);
}

#[test]
fn rates_of_broker_mirror_and_topic_hold_side_by_side_and_end_at_once() {
    let (source, mut tarn) = (Kafka::shared(), Tarn::start_with(&[SELDOM]));
    let [mut wide, mut slow, mut half, mut star] =
        [("wide", 40), ("slow", 4), ("half", 2), ("star", 1)]
            .map(|(stem, partitions)| Filled::empty(source, stem, partitions));
    let each_mirror = |verb: &str| {
        for mirror in ["a", "b", "c"] {
            tarn.mirrors_ok(&[verb, "--mirror", mirror, "--all-topics", "--wait"]);
        }
    };
    let both = format!("{}|{}", slow.name, half.name);
    for (mirror, topics) in [("a", &wide.name), ("b", &both), ("c", &star.name)] {
        // Small responses, so that partitions queue also when the rates are gone.
        let small = [("mirror.fetch.response.max.bytes", "500000")];
        tarn.create_mirror(mirror, &source.bootstrap(), &small);
        tarn.add_topics(mirror, topics);
    }
    each_mirror("--pause");
    let replicas = "mirror.replication.throttled.replicas";
    let node = half.column(&tarn, "b", "leader")[0];
    alter(&tarn, "a", "--add-config", "mirror.throttled.rate=100000");
    alter_topic(&tarn, &slow, TOPIC_RATE, "1000");
    alter_topic(&tarn, &half, replicas, &format!("0:{node},1:{}", node + 1));
    alter_topic(&tarn, &star, replicas, "*");
    set_broker_rate(&tarn, 200_000);
    let seconds = long_seconds().unwrap_or(4);
    let plenty = seconds + 100;
    wide.fill(source, 16_000, |_| 2_500 * plenty);
    slow.fill(source, 1_500, |_| 1_000 * plenty);
    half.fill(source, 70_000, |_| 100_000 * plenty);
    star.fill(source, 70_000, |_| 100_000 * plenty);

    let begun = Instant::now();
    each_mirror("--resume");
    let ends = "destinationOffset";
    half.await_column(&tarn, "b", ends, |it| it[0] > 2 && it[1] == half.ends[1]);
    star.await_column(&tarn, "c", ends, |it| it[0] > 2);
    slow.await_column(&tarn, "b", ends, |it| it.iter().sum::<i64>() > 2);
    wide.await_column(&tarn, "a", ends, |it| it.iter().sum::<i64>() > 10);
    std::thread::sleep(Duration::from_secs(seconds as u64).saturating_sub(begun.elapsed()));
    let sum = |topic: &Filled, mirror| topic.copied(&tarn, mirror).iter().sum::<i64>();
    judge("mirror", 100_000, &wide, begun, sum(&wide, "a"));
    judge("topic", 1_000, &slow, begun, sum(&slow, "b"));
    let listed = half.copied(&tarn, "b")[0] + sum(&star, "c");
    judge("broker", 200_000, &star, begun, listed);
    print!("{}", tarn.subcommand_ok("status b --full"));
    let rows = tarn.describe("b");
    let scopes: Value = rows[..3]
        .iter()
        .map(|it| it["throttle"]["scope"].clone())
        .collect();
    assert_eq!(scopes, json!(["broker", null, "topic"]));

    alter(&tarn, "a", "--delete-config", MIRROR_RATE);
    alter_topic(&tarn, &slow, TOPIC_RATE, &i64::MAX.to_string());
    set_broker_rate(&tarn, i64::MAX);
    for (mirror, topic) in [("a", &wide), ("b", &slow), ("b", &half), ("c", &star)] {
        topic.await_same(source, &tarn, mirror);
        assert!(await_lag(&tarn, mirror, "no lag", is_zero)["throttle"].is_null());
    }
    tarn.check_healthy();
}

#[test]
fn the_chosen_lag_goes_first_and_nobody_starves() {
    let source = Kafka::shared();
    let mut topic = Filled::empty(source, "order", 5);
    let megabytes = [9, 9, 6, 15, 9];
    topic.fill(source, 50_000, |p| megabytes[p as usize] << 20);
    let large = [
        (MIRROR_RATE, "1"),
        ("mirror.catch.up.order", "large_lag_first"),
    ];
    let cases = [(&large[..1], 2), (&large[..], 3)].map(|(configs, first)| {
        let tarn = Tarn::start_with(&[SELDOM, ("mirror.num.replica.fetchers", "1")]);
        tarn.create_mirror("m", &source.bootstrap(), configs);
        tarn.add_topics("m", &topic.name);
        topic.await_column(&tarn, "m", "sourceOffset", |it| it == topic.ends);
        (tarn, first)
    });
    for (tarn, _) in &cases {
        alter(tarn, "m", "--add-config", "mirror.throttled.rate=300000");
    }
    for (tarn, first) in &cases {
        // In turn it would get a fifth.
        topic.await_column(tarn, "m", "destinationOffset", |ends| {
            !ends.contains(&0) && 2 * ends[*first] > ends.iter().sum()
        });
        println!("{first} goes first: {:?}", topic.copied(tarn, "m"));
    }
}

/// The source has no topic ids, so each response has to repeat a batch.
#[test]
fn a_throttled_cluster_moves_on_knows_its_lag_and_fails_over_in_debt() {
    let source = Kafka::start_with("2.1.1", &[]);
    let mut topic = Filled::empty(&source, "held", 6);
    topic.fill(&source, 10_000, |_| 3_000_000);
    let mut cluster = TarnCluster::start(&[SELDOM]);
    let tarn = &*cluster.node(2);
    tarn.create_mirror("m", &source.bootstrap(), &[(MIRROR_RATE, "60000")]);
    tarn.add_topics("m", &topic.name);
    topic.await_column(tarn, "m", "destinationOffset", |it| {
        it.iter().all(|&end| end > 2)
    });
    alter(tarn, "m", "--add-config", "mirror.throttled.rate=1");
    for _ in 0..2 {
        // One more response puts the next Fetch off for hours.
        topic.fill(&source, 10_000, |_| 50_000);
        topic.await_column(tarn, "m", "sourceOffset", |it| it == topic.ends);
    }
    let shown = await_lag(tarn, "m", "held back, with its size", |it| {
        let bytes = it["lagRecords"].as_i64().unwrap_or(-1) * topic.batch_bytes;
        it["throttledPartitions"] == 6 && it["lagBytesEstimate"] == bytes
    });
    assert!(shown["lagMs"].as_i64() > Some(0));
    let throttle = json!({"scope": "mirror", "bytesPerSecond": 1, "holdsBack": true});
    assert_eq!(shown["throttle"], throttle);
    wait::until(SOON, "the status has every leader's rate and limit", || {
        let status = crate::subcommands::json(tarn, "status m");
        let shown = &status["mirrors"][0]["throughput"];
        let is_complete = shown["limitedBy"] == "throttle" && shown["lagTrend"].is_string();
        is_complete.then_some(()).ok_or(shown.to_string())
    });

    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--all-topics", "--wait"]);
    cluster.check_healthy();
}
