//! Five mirrors on one broker, of which one loses its source, one is throttled by its source, and
//! one has a source that comes and goes: what the other two feel, what is stored, and what lag is
//! shown. One Kafka is all five sources, behind different addresses.
//!
//! `TARN_TEST_ISOLATION` is the number of partitions of the long form, which asserts the timing.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::link::Link;
use tarn_tests::ports::free_port;
use tarn_tests::raw::{self, RawClient, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{jars, wait};

use super::throttles::{await_lag, is_zero, lag};
use crate::fixture::SOON;

const MIRRORS: [&str; 5] = ["one", "two", "dead", "throttled", "flapping"];
/// Partitions of each topic.
const PARTITIONS: i32 = 20;
/// A port on which nobody listens.
const NOWHERE: u16 = 1;

/// The times from the source's acknowledgement until a record can be read here, sorted.
fn lags(source: u16, tarn: u16, mirror: &str, span: Duration) -> Vec<Duration> {
    let [mut writer, mut reader] = [source, tarn].map(|port| RawClient::connect(port).unwrap());
    let topic = Topic::Name(format!("{mirror}-probe"));
    let (begun, mut lags) = (Instant::now(), Vec::new());
    while lags.is_empty() || begun.elapsed() < span {
        let batch = raw::batch(raw::PLAIN, &["probe"]);
        let produced = raw::produce(&mut writer, &topic, 0, batch, -1, 7);
        let (offset, acknowledged) = (produced.unwrap().unwrap().offset, Instant::now());
        wait::until(4 * SOON, &format!("a record arrives in {mirror}"), || {
            let read =
                raw::fetch_once(&mut reader, &topic, 0, offset, 1_000, false, 2_000).unwrap();
            let has_records = read.records.is_some_and(|it| !it.is_empty());
            has_records
                .then_some(())
                .ok_or(format!("error {}", read.error_code))
        });
        lags.push(acknowledged.elapsed());
        // Out of step with the fetcher.
        std::thread::sleep(Duration::from_millis(lags.len() as u64 * 7 % 23));
    }
    lags.sort();
    lags
}

/// The p99 of the lag of the two healthy mirrors over `span`, while `meanwhile` runs.
fn p99(source: &Kafka, tarn: &Tarn, span: Duration, meanwhile: impl FnOnce()) -> [Duration; 2] {
    let ports = (source.port(), tarn.port());
    std::thread::scope(|scope| {
        let probes = ["one", "two"].map(|it| scope.spawn(move || lags(ports.0, ports.1, it, span)));
        meanwhile();
        probes.map(|probe| {
            let lags = probe.join().unwrap();
            let [p50, p99, max] = [50, 99, 100].map(|p| lags[(lags.len() - 1) * p / 100]);
            println!(
                "{} records: p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}",
                lags.len()
            );
            p99
        })
    })
}

fn state_writes(tarn: &Tarn) -> i64 {
    let end = |partition| tarn.cluster().end_offset("__mirror_state", partition);
    (0..50).map(end).sum()
}

/// Sets or lifts a quota of the source for the fetchers of the mirror `throttled`.
fn quota(source: &Kafka, is_on: bool) {
    let entry = |fetcher: i32| {
        let name = format!("fetcherId-{fetcher}-mirrorName-throttled");
        json!({"Entity": [{"EntityType": "client-id", "EntityName": name}],
            "Ops": [{"Key": "consumer_byte_rate", "Value": 1_000, "Remove": !is_on}]})
    };
    let request = json!({"Entries": (0..4).map(entry).collect::<Value>()});
    let mut client = RawClient::connect(source.port()).unwrap();
    let answer = client.call_json("AlterClientQuotas", 1, &request).unwrap();
    assert_eq!(answer["Entries"][0]["ErrorCode"], 0);
}

/// Starts a producer for each mirror, and a broker that mirrors them all.
fn mirrored_under_load(source: &Kafka, doors: &Settings, partitions_each: i32) -> Tarn {
    let tarn = Tarn::start_with(&[
        ("mirror.metadata.refresh.interval.ms", "30000"),
        ("mirror.state.topic.num.partitions", "50"),
    ]);
    let topics = |mirror: &str| -> Vec<String> {
        let numbers = 0..partitions_each / PARTITIONS;
        numbers.map(|n| format!("{mirror}-{n}")).collect()
    };
    for mirror in MIRRORS {
        for topic in topics(mirror) {
            source.cluster().create_topic(&topic, PARTITIONS, json!({}));
        }
        source
            .cluster()
            .create_topic(&format!("{mirror}-probe"), 1, json!({}));
        let address = match mirror {
            "dead" | "flapping" => doors.bootstrap(&mirror.to_uppercase()),
            _ => source.bootstrap(),
        };
        tarn.create_mirror(mirror, &address, &[]);
        tarn.add_topics(mirror, &format!("{mirror}-.*"));
        await_lag(&tarn, mirror, "no lag", is_zero);
    }
    for mirror in MIRRORS {
        let load = json!({"name": mirror, "topics": topics(mirror), "partitions": PARTITIONS,
            "rate": partitions_each.min(100), "size": 200});
        source.cluster().call("load_start", load);
    }
    // No first record, which creates files, shall fall into what is measured.
    for mirror in MIRRORS {
        wait::until(
            4 * SOON,
            &format!("{mirror} has records everywhere"),
            || {
                let rows = tarn.describe(mirror);
                let empty = rows
                    .iter()
                    .filter(|it| it["destinationOffset"] == 0)
                    .count();
                (empty <= 1)
                    .then_some(())
                    .ok_or(format!("{empty} are empty"))
            },
        );
        lags(source.port(), tarn.port(), mirror, Duration::ZERO);
    }
    tarn
}

/// Waits for so many records of the producer of a mirror.
fn await_records(tarn: &Tarn, mirror: &str, records: i64) {
    wait::until(4 * SOON, &format!("{records} records in {mirror}"), || {
        let rows = tarn.describe(mirror);
        let loaded = rows
            .iter()
            .filter(|it| it["topic"] != format!("{mirror}-probe"));
        let here: i64 = loaded
            .filter_map(|it| it["destinationOffset"].as_i64())
            .sum();
        (here >= records).then_some(()).ok_or(here.to_string())
    });
}

fn is_unknown(lag: &Value) -> bool {
    lag["lagUnknownSinceMs"].is_i64() && lag["lagRecords"].is_null() && lag["lagMs"].is_null()
}

/// A frozen source breaks no connection and sends no error.
fn silence_is_not_idleness(source: &Kafka, tarn: &Tarn) {
    source.process().freeze(true);
    await_lag(tarn, "one", "unknown", is_unknown);
    let status = tarn.subcommand_ok("status one");
    source.process().freeze(false);
    assert!(status.contains("\nLag:        unknown"), "{status}");
    await_lag(tarn, "one", "no lag", is_zero);
}

#[test(Sensitive)]
fn dead_throttled_and_flapping_sources_leave_other_mirrors_alone() {
    let long = std::env::var("TARN_TEST_ISOLATION").ok();
    let each = long.as_ref().map_or(100, |n| n.parse::<i32>().unwrap()) / 5;
    let (flaps, period_s) = if long.is_some() { (6, 10) } else { (1, 3) };
    let period = Duration::from_secs(period_s);
    let [dead_port, dead_door, flapping_port, flapping_door] = [(); 4].map(|()| free_port());
    let doors = Settings::default()
        .listener_at("DEAD", "PLAINTEXT", dead_port, dead_door)
        .listener_at("FLAPPING", "PLAINTEXT", flapping_port, flapping_door);
    let dead = Link::start(dead_door, dead_port);
    let flapping = Link::start(flapping_door, flapping_port);
    let source = match long {
        Some(_) => Kafka::start_measured(&doors.pairs()),
        None => Kafka::start_with(jars::KAFKA_CURRENT, &doors.pairs()),
    };
    let mut tarn = mirrored_under_load(&source, &doors, each);
    let before = p99(&source, &tarn, period * flaps, || ());

    let writes_before = state_writes(&tarn);
    assert!(writes_before >= i64::from(each) * 5, "states are counted");
    dead.to(NOWHERE);
    quota(&source, true);
    await_lag(&tarn, "dead", "unknown", is_unknown);
    await_lag(&tarn, "throttled", "unknown", is_unknown);
    let during = p99(&source, &tarn, period * flaps, || {
        for _ in 0..flaps {
            flapping.to(NOWHERE);
            std::thread::sleep(period / 3);
            flapping.to(flapping_port);
            std::thread::sleep(period * 2 / 3);
        }
    });
    assert!(is_unknown(&lag(&tarn, "dead")));

    dead.to(dead_port);
    quota(&source, false);
    let stopped = MIRRORS.map(|it| source.cluster().call("load_stop", json!({"name": it})));
    for (mirror, load) in MIRRORS.iter().zip(stopped) {
        await_records(&tarn, mirror, load["acked"].as_i64().unwrap());
        await_lag(&tarn, mirror, "no lag", is_zero);
    }
    let writes = state_writes(&tarn) - writes_before;
    let ratios = [0, 1].map(|i| during[i].as_secs_f64() / before[i].as_secs_f64());
    println!(
        "{} partitions: p99 lag {before:.1?} undisturbed, {during:.1?} disturbed, {ratios:.2?} \
         times; {writes} state writes in {flaps} flaps",
        each * 5
    );
    assert_eq!(writes, 0, "a source outage writes no state");
    tarn_tests::timing::report("isolation-p99-lag-ratio", ratios[0].max(ratios[1]));
    silence_is_not_idleness(&source, &tarn);
    tarn.check_healthy();
}
