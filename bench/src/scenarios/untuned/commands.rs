//! The rows that time a command: verify, promote and failback.

use std::slice;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::records::Compression;
use serde_json::Value;
use tarn_tests::process;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, mirror_command};

use super::source::{Listener, Source};
use super::{GOAL, MIRROR, NEAR_KAFKA_GOAL, PARTITIONS};
use crate::goals::measure::{MB_PER_S, SECONDS};
use crate::mirroring::fill::{self, VALUE_BYTES};
use crate::mirroring::groups;
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, Sample};
use crate::scenarios::consistent_failover::{await_copied, command};
use crate::wan::Shape;

const PROMOTE: [&str; 5] = ["--all", "--yes", "--no-fence", "--quiet-period", "1s"];
/// Long enough for the mirror to close the extra connections of its initial copy.
const SETTLE: Duration = Duration::from_secs(22);
const LIMIT: Duration = Duration::from_secs(600);

/// Verifies 100 MB.
pub(super) fn verify(ctx: &Ctx, source: &mut Source) -> Result<Vec<Sample>> {
    let topic = source.filled("verified", PARTITIONS, ctx.scaled(100_000_000, 1))?;
    let topics = slice::from_ref(&topic);
    let tarn = mirrored(ctx, source, &topic.name, topics)?;
    std::thread::sleep(SETTLE);
    let megabytes = source.records(topics)? as f64 * VALUE_BYTES as f64 / 1e6;
    let rate = megabytes / timed(&tarn, "verify", &[])?;
    Ok(vec![Sample::new(GOAL, "verify", MB_PER_S, rate)])
}

/// Returns `bytes` to Kafka.
pub(super) fn failback(
    ctx: &Ctx,
    source: &mut Source,
    case: &str,
    bytes: u64,
) -> Result<Vec<Sample>> {
    let topic = source.new_topic(PARTITIONS)?;
    let topics = slice::from_ref(&topic);
    let tarn = mirrored(ctx, source, &topic.name, topics)?;
    timed(&tarn, "failover", &["--all", "--yes"])?;
    let bytes = ctx.scaled(bytes, 1);
    let bytes = fill::fill(tarn.port(), &topic, bytes)?;
    let records = usize::try_from(bytes)? / VALUE_BYTES;
    let rate = bytes as f64 / 1e6 / timed_failback(&tarn, source, topics, records)?.return_seconds;
    // The log is in memory.
    wire::delete_topic(&mut source.connect()?, &topic.name)?;
    Ok(vec![Sample::new(GOAL, case, MB_PER_S, rate)])
}

/// Returns 1 GB to Kafka, with the command on Kafka's side of the link.
pub(super) fn failback_near_kafka(ctx: &Ctx, source: &mut Source) -> Result<Vec<Sample>> {
    let topic = source.new_topic(PARTITIONS)?;
    let topics = slice::from_ref(&topic);
    let (settings, distant) = source.wan.outer_listener();
    let tarn = ctx.tarn(&settings.pairs());
    tarn.create_mirror(MIRROR, &source.kafka.bootstrap(), &[]);
    tarn.add_topics(MIRROR, &topic.name);
    await_copied(&tarn, topics, &source.ends(topics)?);
    timed(&tarn, "failover", &["--all", "--yes"])?;
    let bytes = fill::fill(tarn.port(), &topic, ctx.scaled(1_000_000_000, 1))?;
    let expected = source.records(topics)? + i64::try_from(bytes / VALUE_BYTES as u64)?;
    let times = source.wan.inside(|| run_failback(&distant))?;
    let rate = bytes as f64 / 1e6 / times.return_seconds;
    let records = source.records(topics)?;
    ensure!(
        records == expected,
        "Kafka has {records} of {expected} records"
    );
    // The log is in memory.
    wire::delete_topic(&mut source.connect()?, &topic.name)?;
    Ok(vec![Sample::new(
        NEAR_KAFKA_GOAL,
        "failback near Kafka",
        MB_PER_S,
        rate,
    )])
}

/// Takes 500 topics, each with a group, to Tarn and back, and mirrors them again.
pub(super) fn many_topics(
    ctx: &Ctx,
    source: &mut Source,
    shape: Shape,
    suffix: &str,
) -> Result<Vec<Sample>> {
    let topics = (0..ctx.scaled(500, 10)).map(|index| Topic::new(format!("small{index}"), 1));
    let topics = Vec::from_iter(topics);
    source.locally(|port| {
        wire::create_topics(port, &topics, &[])?;
        produce_and_commit(port, &topics)
    })?;
    source.wan.set_shape(shape);
    let tarn = mirrored(ctx, source, "small.*", &topics)?;
    let switchover = timed(&tarn, "promote", &PROMOTE)?;
    let records = produce_and_commit(tarn.port(), &topics)?;
    let failback = timed_failback(&tarn, source, &topics, records)?;

    let steps = [
        ("switchover", switchover),
        ("failback", failback.return_seconds),
        ("mirroring again", failback.standby_seconds),
    ];
    let samples = steps.map(|(step, seconds)| {
        let case = format!("{} topics, {step}{suffix}", topics.len());
        Sample::new(GOAL, case, SECONDS, seconds)
    });
    Ok(samples.to_vec())
}

/// A new Tarn that has copied `topics`, which match `pattern`.
fn mirrored(ctx: &Ctx, source: &Source, pattern: &str, topics: &[Topic]) -> Result<Tarn> {
    let tarn = source.start_mirror(ctx, Listener::Plain);
    tarn.add_topics(MIRROR, pattern);
    await_copied(&tarn, topics, &source.ends(topics)?);
    Ok(tarn)
}

/// The seconds that a mirror command takes to succeed.
fn timed(tarn: &Tarn, verb: &str, options: &[&str]) -> Result<f64> {
    let arguments = [&[verb, MIRROR], options].concat();
    let started = Instant::now();
    let output = process::run(command(tarn, &arguments), LIMIT)?;
    ensure!(output.code == 0, "{arguments:?} failed: {output:?}");
    Ok(started.elapsed().as_secs_f64())
}

struct FailbackTimes {
    /// Until the applications can start on Kafka.
    return_seconds: f64,
    /// From then until the topics are mirrored again.
    standby_seconds: f64,
}

fn run_failback(bootstrap: &str) -> Result<FailbackTimes> {
    let line = format!("failback {MIRROR} --all --yes --quiet-period 0s --json");
    let started = Instant::now();
    let output = process::run(mirror_command(bootstrap, &line), LIMIT)?;
    let seconds = started.elapsed().as_secs_f64();
    ensure!(output.code == 0, "{line} failed: {output:?}");
    let report: Value = serde_json::from_str(&output.stdout)?;
    let end_of = |name: &str| {
        let mut phases = report["phases"].as_array()?.iter();
        phases.find(|phase| phase["phase"] == name)?["elapsedMs"].as_f64()
    };
    let ends = end_of("groups").zip(end_of("resume"));
    let (moved_ms, resumed_ms) = ends.context("the failback has not reported its phases")?;
    let standby_seconds = (resumed_ms - moved_ms) / 1e3;
    Ok(FailbackTimes {
        return_seconds: seconds - standby_seconds,
        standby_seconds,
    })
}

fn timed_failback(
    tarn: &Tarn,
    source: &Source,
    topics: &[Topic],
    records: usize,
) -> Result<FailbackTimes> {
    let before = source.records(topics)?;
    let times = run_failback(&tarn.bootstrap())?;
    let copied = usize::try_from(source.records(topics)? - before)?;
    ensure!(copied == records, "Kafka got {copied} of {records} records");
    Ok(times)
}

/// Writes two records to each topic, of which its group reads one. Returns the number of records.
fn produce_and_commit(port: u16, topics: &[Topic]) -> Result<usize> {
    let values = [Bytes::from_static(b"read"), Bytes::from_static(b"unread")];
    let batch = wire::batch(&values, Compression::None)?;
    let mut client = RawClient::connect(port)?;
    for topic in topics {
        wire::produce_safely(&mut client, &topic.name, 0, batch.clone())?;
    }
    for (topic, end) in topics.iter().zip(wire::log_ends(&mut client, topics)?) {
        let group = format!("group-{}", topic.name);
        groups::commit(&mut client, &group, topic, end - 1);
    }
    Ok(values.len() * topics.len())
}
