//! The rows that measure how fast records cross the link: the control, a backlog and a live load.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Context, Result, anyhow, ensure};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use tarn_tests::process;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;

use super::source::{Listener, Source};
use super::{CONTROL_CASE, GOAL, MIRROR, PARTITIONS};
use crate::goals::measure::{MAX_MS, MB_PER_S, P50_MS, PERCENT_OF_LINK};
use crate::log_files::ensure_prefix;
use crate::mirroring::fill::VALUE_BYTES;
use crate::mirroring::observe::{Lags, Schedule, Writer};
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, Sample};
use crate::scenarios::consistent_failover::{await_copied, command};
use crate::wan::{ETHERNET_MTU, Shape};

const BACKLOG: &str = "backlog";
const CONTROL_CONNECTIONS: usize = 32;
/// What each connection of the control reads before it is timed, and while it is.
const CONTROL_BYTES: [i32; 2] = [1 << 20, 16 << 20];
/// A batch of 10 KB for each of 48 partitions in this time makes 40 MB/s.
const FOLLOW_TICK: Duration = Duration::from_millis(12);
const FOLLOW_BATCH_RECORDS: usize = 10;
const POLL: Duration = Duration::from_millis(50);
const LIMIT: Duration = Duration::from_secs(60);

pub(super) fn backlog_bytes(ctx: &Ctx) -> u64 {
    ctx.scaled(1_500_000_000, 100_000_000)
}

/// Reads disjoint ranges of one partition over many connections, and discards them.
pub(super) fn control(ctx: &Ctx, source: &mut Source) -> Result<Vec<Sample>> {
    let topic = source.filled(BACKLOG, 1, backlog_bytes(ctx))?;
    let range_records = source.records(slice::from_ref(&topic))? / CONTROL_CONNECTIONS as i64;
    let range_bytes = i32::try_from(range_records * VALUE_BYTES as i64)?;
    let clients = (0..CONTROL_CONNECTIONS).map(|_| RawClient::connect_to(source.kafka.address()));
    let mut clients = clients.collect::<Result<Vec<_>>>()?;
    let mut read_all = |bytes: i32| {
        let name = topic.name.as_str();
        let bytes = bytes.min(range_bytes);
        thread::scope(|scope| {
            let readers = Vec::from_iter(clients.iter_mut().zip(0..).map(|(client, index)| {
                scope.spawn(move || fetch(client, name, index * range_records, bytes))
            }));
            let joined = readers.into_iter().map(|reader| reader.join());
            let sizes = joined.map(|it| it.map_err(|_| anyhow!("a reader panicked"))?);
            sizes.sum::<Result<usize>>()
        })
    };
    let [warm_up, timed] = CONTROL_BYTES;
    read_all(warm_up)?;
    let started = Instant::now();
    let megabytes = read_all(timed)? as f64 / 1e6;
    let rate = megabytes / started.elapsed().as_secs_f64();
    Ok(vec![Sample::new(GOAL, CONTROL_CASE, MB_PER_S, rate)])
}

/// Returns the size of the records in the response.
fn fetch(client: &mut RawClient, topic: &str, offset: i64, bytes: i32) -> Result<usize> {
    let partition = FetchPartition::default()
        .with_fetch_offset(offset)
        .with_partition_max_bytes(bytes);
    let topic = FetchTopic::default()
        .with_topic(wire::topic_name(topic))
        .with_partitions(vec![partition]);
    let response = client.call(12, &FetchRequest::default().with_topics(vec![topic]))?;
    let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
    let partition = partitions.next().context("the response is empty")?;
    ensure!(partition.error_code == 0, "Fetch failed: {partition:?}");
    Ok(partition.records.as_ref().map_or(0, |it| it.len()))
}

/// Mirrors a backlog.
pub(super) fn backlog(
    ctx: &Ctx,
    source: &mut Source,
    case: &str,
    partitions: i32,
    listener: Listener,
) -> Result<Vec<Sample>> {
    let topic = source.filled(BACKLOG, partitions, backlog_bytes(ctx))?;
    let rates = mirror(ctx, source, &topic, listener)?;
    Ok(samples(case, MB_PER_S, rates.map(|rate| rate / 1e6)))
}

/// Mirrors a backlog over the link of the `wan` scenario.
pub(super) fn with_loss(ctx: &Ctx, source: &mut Source) -> Result<Vec<Sample>> {
    let topic = source.filled(BACKLOG, 8, backlog_bytes(ctx) / 2)?;
    source.wan.set_mtu(ETHERNET_MTU)?;
    source.wan.set_shape(Shape::LOSSY);
    let rates = mirror(ctx, source, &topic, Listener::Plain)?;
    let link = Shape::LOSSY.rate.context("the link has no rate")? as f64;
    let shares = rates.map(|rate| 100.0 * rate / link);
    Ok(samples("with loss", PERCENT_OF_LINK, shares))
}

fn samples(case: &str, measure: &'static str, [whole, second_half]: [f64; 2]) -> Vec<Sample> {
    vec![
        Sample::new(GOAL, case, measure, whole),
        Sample::new(GOAL, format!("{case}, second half"), measure, second_half),
    ]
}

/// Bytes per second from the first record on, and in the second half of that time.
fn mirror(ctx: &Ctx, source: &Source, topic: &Topic, listener: Listener) -> Result<[f64; 2]> {
    let topics = slice::from_ref(topic);
    let wanted = source.records(topics)?;
    let window = Duration::from_secs(ctx.scaled(15, 8));
    let mut tarn = source.start_mirror(ctx, listener);
    let mut client = RawClient::connect(tarn.port())?;
    ctx.warm_cache(backlog_bytes(ctx))?;
    tarn.mirrors_ok(&["--add", "--mirror", MIRROR, "--topic", &topic.name]);
    let added = Instant::now();
    let mut polls = Vec::new();
    let (ended, copied) = loop {
        let copied: i64 = wire::log_ends(&mut client, topics)?.iter().sum();
        if copied == 0 {
            ensure!(added.elapsed() < LIMIT, "no record was copied");
            polls.clear();
        }
        polls.push((Instant::now(), copied));
        if copied == wanted || polls[0].0.elapsed() >= window {
            break (Instant::now(), copied);
        }
        thread::sleep(POLL);
    };
    show_status(ctx, &tarn)?;
    tarn.process().kill();
    for partition in 0..topic.partitions {
        let copy = tarn.partition_dir(&topic.name, partition);
        ensure_prefix(&copy, &source.partition_dir(&topic.name, partition))?;
    }
    let rate_since = |(time, records): (Instant, i64)| {
        (copied - records) as f64 * VALUE_BYTES as f64 / (ended - time).as_secs_f64()
    };
    Ok([polls[0], polls[(polls.len() - 1) / 2]].map(rate_since))
}

/// The age of the oldest missing record, while the source receives 40 MB/s.
pub(super) fn follow(ctx: &Ctx, source: &mut Source) -> Result<Vec<Sample>> {
    let topic = source.new_topic(PARTITIONS)?;
    let topics = slice::from_ref(&topic);
    let starts = source.ends(topics)?;
    let tarn = source.start_mirror(ctx, Listener::Plain);
    tarn.add_topics(MIRROR, &topic.name);
    await_copied(&tarn, topics, &starts);
    // Both logs grow.
    ctx.warm_cache(2 * backlog_bytes(ctx))?;
    let schedule = Schedule {
        topics: topics.to_vec(),
        tick: FOLLOW_TICK,
        partitions: starts.len(),
        records: FOLLOW_BATCH_RECORDS,
        value_bytes: VALUE_BYTES,
    };
    let mut client = RawClient::connect(tarn.port())?;
    let started = Instant::now();
    let writer = source.locally(|port| Writer::start(port, schedule, started))?;
    let mut lags = Vec::new();
    let mut kafka = source.connect()?;
    // By the log ends of the source, so that a late producer does not count as lag.
    let mut uncopied: Vec<(Instant, Vec<i64>)> = Vec::new();
    while started.elapsed() < Duration::from_secs(ctx.scaled(30, 10)) {
        thread::sleep(POLL);
        uncopied.push((Instant::now(), wire::log_ends(&mut kafka, topics)?));
        let copied = wire::log_ends(&mut client, topics)?;
        uncopied.retain(|(_, ends)| ends.iter().zip(&copied).any(|(end, copy)| end > copy));
        // The oldest missing record arrived up to one poll before it was seen.
        let oldest = uncopied.first().map(|(seen, _)| seen.elapsed() + POLL);
        lags.push(u64::try_from(oldest.unwrap_or_default().as_nanos())?);
    }
    show_status(ctx, &tarn)?;
    let megabytes = writer.stop()? as f64 * VALUE_BYTES as f64 / 1e6;
    let rate = megabytes / started.elapsed().as_secs_f64();
    ctx.remark(format!("following: the producer wrote {rate:.1} MB/s"));
    wire::delete_topic(&mut source.connect()?, &topic.name)?;
    let periods = [&lags[..], &lags[lags.len() / 2..]].map(|it| Lags::of(it.to_vec()));
    let quantiles = |share| periods.each_ref().map(|it| it.quantile_ms(share));
    let medians = samples("following", P50_MS, quantiles(0.5));
    Ok([medians, samples("following", MAX_MS, quantiles(1.0))].concat())
}

fn show_status(ctx: &Ctx, tarn: &Tarn) -> Result<()> {
    let output = process::run(command(tarn, &["status", MIRROR]), LIMIT)?;
    ctx.progress(output.stdout);
    Ok(())
}
