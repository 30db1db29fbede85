//! The measurements of the `traffic` scenario.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::Result;
use tarn_tests::segments;

use super::GOAL;
use super::site::{Site, Source};
use crate::goals::measure::{LONGEST_LAG_S, SECONDS, SENT_PER_BYTE};
use crate::log_files;
use crate::mirroring::commands::{self, MIRROR};
use crate::mirroring::fill::{self, VALUE_BYTES};
use crate::mirroring::groups;
use crate::mirroring::observe::{Reader, Schedule, Writer};
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, Sample};
use crate::wan::{Shape, Wan};

/// Responses that were in flight at the end of a copy are sent too.
const DRAIN: Duration = Duration::from_secs(3);
const FULL_LINK: Shape = Shape {
    rate: Some(12_000_000),
    queue: Duration::from_millis(70),
    ..Shape::DISTANT
};
const LIVE_BYTES_PER_S: u64 = 1_000_000;
const LIVE_SETTLE: Duration = Duration::from_secs(3);
const DAY_MS: u64 = 8_000;
const DAY_BYTES: u64 = 16_000_000;
const WEEK_DAYS: i64 = 7;
/// The sample of the first copy belongs to the first week, and can take a short day or two.
const UNCOUNTED_DAYS: i64 = 2;
const OFFSETS_BYTES: u64 = 82_000_000;
/// Kafka's default number of partitions of `__consumer_offsets`.
const OFFSETS_PARTITIONS: i32 = 50;
const GROUPS: u32 = 100;
const HISTORY_READ: &str = "read the source's history of transactions";

/// Copies a topic of one partition, and returns the bytes sent for each byte of its log.
pub(super) fn sent_per_byte(
    mut site: Site<'_>,
    source: &Source,
    topic: &str,
    records: i64,
) -> Result<f64> {
    site.create_mirror(source)?;
    let before = site.received_bytes();
    site.add(topic)?;
    site.await_records(&Topic::new(topic, 1), records)?;
    thread::sleep(DRAIN);
    let sent = site.received_bytes() - before;
    // A clean shutdown writes all batches to their segments.
    site.tarn.stop();
    let log = source.kafka.partition_dir(topic, 0);
    segments::same(&log, &site.tarn.partition_dir(topic, 0))?;
    Ok(sent as f64 / log_files::bytes(&log) as f64)
}

/// The longest lag of a live partition beside a catch-up, and beside a verification.
pub(super) fn live(ctx: &Ctx, wan: &Wan) -> Result<Vec<Sample>> {
    let source = Source::current(ctx, wan);
    let port = source.kafka.port();
    let topics = [Topic::new("live", 1), Topic::new("backlog", 48)];
    wire::create_topics(port, &topics, &[])?;
    let [live, backlog] = &topics;
    let bytes = fill::fill(port, backlog, ctx.scaled(300_000_000, 1))?;
    let records = i64::try_from(bytes / VALUE_BYTES as u64)?;
    wan.set_shape(FULL_LINK);
    let site = Site::start(wan)?;
    site.create_mirror(&source)?;
    site.run(&format!("add {MIRROR} {}", live.name))?;
    let catch_up = longest_lag(&site, &source, live, || {
        site.add(&backlog.name)?;
        site.await_records(backlog, records)
    })?;
    let verification = longest_lag(&site, &source, live, || {
        site.run(&format!("verify {MIRROR} {}", backlog.name))
    })?;
    Ok(vec![
        Sample::new(GOAL, "beside a catch-up", LONGEST_LAG_S, catch_up),
        Sample::new(GOAL, "beside a verification", LONGEST_LAG_S, verification),
    ])
}

/// In seconds, of the records that are written to `live` during `work`.
fn longest_lag(
    site: &Site<'_>,
    source: &Source,
    live: &Topic,
    work: impl FnOnce() -> Result<()>,
) -> Result<f64> {
    let start = wire::log_ends(&mut source.connect()?, slice::from_ref(live))?[0];
    let (port, clock) = (site.tarn.port(), Instant::now());
    let position = vec![(live.name.clone(), 0, start)];
    let reader = site.wan.inside(|| Reader::start(port, position, clock))?;
    let schedule = Schedule::stream(live, LIVE_BYTES_PER_S);
    let writer = Writer::start(source.kafka.port(), schedule, clock)?;
    thread::sleep(LIVE_SETTLE);
    let from = clock.elapsed();
    work()?;
    let window = from..clock.elapsed();
    site.await_records(live, start + i64::try_from(writer.stop()?)?)?;
    Ok(reader.stop(&window)?.quantile_ms(1.0) / 1e3)
}

/// The bytes sent for each produced byte in a short week, once the mirror has settled.
pub(super) fn week(ctx: &Ctx, wan: &Wan) -> Result<Vec<Sample>> {
    let source = Source::current(ctx, wan);
    let port = source.kafka.port();
    let topic = Topic::new("week", 8);
    wire::create_topics(port, slice::from_ref(&topic), &[])?;
    let produce_day = || fill::fill(port, &topic, ctx.scaled(DAY_BYTES, 1));
    let mut day_bytes = 0;
    for _ in 0..WEEK_DAYS {
        day_bytes = produce_day()?;
    }
    let day_records = i64::try_from(day_bytes / VALUE_BYTES as u64)?;
    let day_ms = ctx.scaled(DAY_MS, 500);
    let site = Site::start(wan)?;
    let (bootstrap, distant) = (site.tarn.bootstrap(), source.distant.as_str());
    let interval = format!("mirror.verify.interval.ms={day_ms}\n");
    let configs = wan.inside(|| commands::set_up(&bootstrap, distant, &interval))?;
    ctx.remark(format!("setup wrote {configs}"));
    site.await_records(&topic, WEEK_DAYS * day_records)?;
    thread::sleep(DRAIN);

    let pass_day = |day: i64| -> Result<()> {
        let morning = Instant::now();
        produce_day()?;
        let expired = day * day_records / i64::from(topic.partitions);
        wire::delete_records(&mut source.connect()?, &topic, expired)?;
        thread::sleep(Duration::from_millis(day_ms).saturating_sub(morning.elapsed()));
        site.await_records(&topic, (WEEK_DAYS + day) * day_records)
    };
    (1..=UNCOUNTED_DAYS).try_for_each(pass_day)?;
    let before = site.received_bytes();
    (1..=WEEK_DAYS).try_for_each(|day| pass_day(UNCOUNTED_DAYS + day))?;
    let sent = (site.received_bytes() - before) as f64;
    let produced = WEEK_DAYS as f64 * day_bytes as f64;
    Ok(vec![Sample::new(
        GOAL,
        "week",
        SENT_PER_BYTE,
        sent / produced,
    )])
}

/// The time until a new mirror has a consistent point, with and without the delay.
pub(super) fn first_point(ctx: &Ctx, wan: &Wan) -> Result<Vec<Sample>> {
    let source = Source::current(ctx, wan);
    let port = source.kafka.port();
    let topics = [Topic::new("small", 1), Topic::new("consumed", 200)];
    wire::create_topics(port, &topics, &[])?;
    let [small, consumed] = &topics;
    fill::fill(port, small, 1)?;
    let mut client = source.connect()?;
    groups::register_transactional_id(&mut client);
    let dir = |index| source.kafka.partition_dir("__consumer_offsets", index);
    let size = || {
        (0..OFFSETS_PARTITIONS)
            .map(|index| log_files::bytes(&dir(index)))
            .sum::<u64>()
    };
    let mut offset = 0;
    while size() < ctx.scaled(OFFSETS_BYTES, 1) {
        offset += 1;
        for group in 0..GROUPS {
            groups::commit(&mut client, &format!("group-{group}"), consumed, offset);
        }
    }
    let mut samples = Vec::new();
    let distances = [
        ("first point, no delay", Shape::CLEAR),
        ("first point", Shape::DISTANT),
    ];
    for (case, shape) in distances {
        wan.set_shape(shape);
        let mut site = Site::start(wan)?;
        let bootstrap = site.tarn.bootstrap();
        let started = Instant::now();
        site.create_mirror(&source)?;
        site.run(&format!("add {MIRROR} {}", small.name))?;
        // A dry run interrupts the reads of the source, so it is not polled before.
        site.await_log(HISTORY_READ);
        wan.inside(|| commands::await_point(&bootstrap))?;
        samples.push(Sample::new(
            GOAL,
            case,
            SECONDS,
            started.elapsed().as_secs_f64(),
        ));
    }
    Ok(samples)
}
