//! K1, K2 and K4: the stock Java producer with random keys, which spreads small batches over many
//! partitions. The load is in `bench/java/KeyedProduce.java`.

mod broker;

use std::time::Instant;

use anyhow::Result;

use self::broker::Broker;
pub use self::broker::Variant;
use super::java_client::JavaClient;
use super::running::Running;
use crate::disk;
use crate::goals::{KEYED_CASES, measure};
use crate::process::{Meter, jit_cpu_s};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

/// Records per second of the paced rows.
const RATE: u64 = 5_000;
const UNTHROTTLED: u64 = 0;
/// The partitions and rate of each of [`KEYED_CASES`].
const ROWS: [(i32, u64); 4] = [(8, RATE), (100, RATE), (1_000, RATE), (100, UNTHROTTLED)];
const PACED_MS: u64 = 8_000;
const UNTHROTTLED_MS: u64 = 6_000;
/// Load before each row, for its new producer and connections. It also touches the index of every
/// partition, which the kernel may have evicted while the broker was idle.
const SETTLE_MS: u64 = 1_000;
/// The JIT compiles a method after a number of calls, so the warm-up starts with many requests.
const SMALL_REQUESTS: &str = "linger.ms=0 batch.size=0";
/// An estimate of what the brokers of one side append in a round, or in their warm-up.
const ROUND_BYTES: u64 = 2_500_000_000;

macro_rules! about {
    ($brokers:literal) => {
        concat!(
            $brokers,
            " Otherwise both have their defaults, so Tarn syncs before it acknowledges. One \
             Java producer 4.3.1 sends 1,000-byte values with random 16-byte keys: 5,000 records/s \
             to 8, 100 and 1,000 partitions for 8 s each, then unthrottled to 100 for 6 s. The \
             brokers and the client's JVM run for all rounds. Warm-up: single-record batches \
             without linger for 16 s, then every row for 7 s; after Kafka, Tarn follows with \
             the warm client, for 1 s each. \
             Bytes are value bytes. Paced latency counts from the scheduled send \
             time; unthrottled latency is mostly time in the producer's buffer. Disk bytes are \
             counted at the block device, between a sync of the file system before the row and one \
             after it."
        )
    };
}

impl Scenario for Variant {
    fn name(&self) -> &'static str {
        match self {
            Self::Plain => "keyed-produce",
            Self::BothSync => "keyed-produce-synced",
            Self::SlowSync => "keyed-produce-slow-sync",
        }
    }

    fn goals(&self) -> &'static [&'static str] {
        match self {
            Self::Plain => &["K1"],
            Self::BothSync => &["K2"],
            Self::SlowSync => &["K4"],
        }
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Plain => about!("One node; Kafka does not sync."),
            Self::BothSync => {
                about!("One node; Kafka has log.flush.interval.messages=1. Only 100 partitions.")
            }
            Self::SlowSync => about!("One node; a preloaded library adds 2 ms to each sync."),
        }
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        // Nothing is deleted between rounds. Half as much again is a margin for faster machines.
        3 * (1 + ctx.rounds()) * ctx.scaled(ROUND_BYTES, 200_000_000)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        // Fails before any broker starts if the device's writes cannot be counted.
        disk::written_bytes()?;
        Ok(Box::new(Keyed {
            variant: *self,
            client: JavaClient::start("KeyedProduce.java")?,
            sides: Running::new(),
        }))
    }
}

struct Keyed {
    variant: Variant,
    /// Shared by both sides, so both get an equally warm client.
    client: JavaClient,
    sides: Running<Broker>,
}

impl Rounds for Keyed {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let broker = Broker::start(ctx, side, self.variant)?;
        for (partitions, _) in ROWS.into_iter().filter(|(_, rate)| *rate == RATE) {
            broker.create_topic(&topic(partitions), ctx.scaled(partitions as u64, 8) as i32)?;
        }
        // Tarn has no JIT, but warms up the client if Kafka has not.
        let millis = match side {
            Side::Tarn if !self.sides.is_empty() => (1_000, 1_000),
            _ => (16_000, 7_000),
        };
        warm_up(ctx, self.variant, &broker, &mut self.client, millis)?;
        self.sides.insert(side, vec![broker.pid], broker);
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let (variant, client) = (self.variant, &mut self.client);
        self.sides.round(ctx, side, |broker| {
            ctx.warm_cache(ctx.scaled(ROUND_BYTES, 0))?;
            let goal = variant.goals()[0];
            let mut samples = Vec::new();
            let has_first_row = runs(variant, ROWS[0]);
            let mut first_syncs_per_s = None;
            for (row, case) in ROWS.into_iter().zip(KEYED_CASES) {
                if !runs(variant, row) {
                    continue;
                }
                ctx.progress(case);
                let profile = format!("{}-{}-{}", variant.name(), row.0, row.1);
                let pid = (side == Side::Tarn).then_some(broker.pid);
                let figures = ctx.profiled(pid, &profile, || run_row(ctx, broker, client, row));
                for (name, value) in figures? {
                    samples.push(Sample::new(goal, case, name, value));
                    if name == measure::SYNCS_PER_S && row.1 == RATE && has_first_row {
                        let growth = value / *first_syncs_per_s.get_or_insert(value);
                        samples.push(Sample::new(goal, case, measure::SYNC_GROWTH, growth));
                    }
                }
            }
            Ok(samples)
        })
    }
}

/// Whether `variant` measures this one of [`ROWS`].
fn runs(variant: Variant, (partitions, _): (i32, u64)) -> bool {
    match variant {
        Variant::Plain | Variant::SlowSync => true,
        Variant::BothSync => partitions == 100,
    }
}

fn topic(partitions: i32) -> String {
    format!("keyed-{partitions}")
}

/// Replaces the client's producer with one for the topic of so many partitions.
fn open(client: &mut JavaClient, broker: &Broker, partitions: i32, configs: &str) -> Result<()> {
    let (file, topic) = (&broker.client_config, topic(partitions));
    let [] = client.run(&format!("open {file} {topic} {configs}"))?;
    Ok(())
}

fn warm_up(
    ctx: &Ctx,
    variant: Variant,
    broker: &Broker,
    client: &mut JavaClient,
    (small_requests_ms, row_ms): (u64, u64),
) -> Result<()> {
    ctx.progress("warm-up");
    open(client, broker, ROWS[0].0, SMALL_REQUESTS)?;
    // Short runs, because each ends only when the producer's buffer is empty.
    let started = Instant::now();
    while started.elapsed().as_millis() < ctx.scaled(small_requests_ms, 200).into() {
        send(ctx, client, 4 * RATE, 200)?;
    }
    for (partitions, rate) in ROWS.into_iter().rev().filter(|it| runs(variant, *it)) {
        open(client, broker, partitions, "")?;
        send(ctx, client, rate, row_ms)?;
    }
    Ok(())
}

/// Returns the value bytes, the seconds and the p99 latency in ms.
fn send(ctx: &Ctx, client: &mut JavaClient, rate: u64, millis: u64) -> Result<[f64; 3]> {
    client.run(&format!("send {rate} {}", ctx.scaled(millis, 200)))
}

/// Returns each measure with its value.
fn run_row(
    ctx: &Ctx,
    broker: &Broker,
    client: &mut JavaClient,
    (partitions, rate): (i32, u64),
) -> Result<Vec<(&'static str, f64)>> {
    open(client, broker, partitions, "")?;
    send(ctx, client, rate, SETTLE_MS)?;
    let millis = if rate == RATE {
        PACED_MS
    } else {
        UNTHROTTLED_MS
    };
    let pids = [broker.pid];
    let (written_before, syncs_before) = (disk::written_bytes()?, broker.syncs()?);
    let (jit_before, meter) = (jit_cpu_s(&pids), Meter::start(&pids));
    let [bytes, seconds, p99] = send(ctx, client, rate, millis)?;
    let (cpu_s, jit_s) = (meter.read().0, jit_cpu_s(&pids) - jit_before);
    let syncs = broker.syncs()?.zip(syncs_before);
    let written = (disk::written_bytes()? - written_before) as f64;
    let mut figures = vec![
        (measure::PROCESSOR_S_PER_GB, cpu_s * 1e9 / bytes),
        (measure::P99_MS, p99),
        (measure::MB_PER_S, bytes / 1e6 / seconds),
        (measure::DISK_BYTES_PER_BYTE, written / bytes),
    ];
    figures.push(match syncs {
        Some((after, before)) => (measure::SYNCS_PER_S, (after - before) / seconds),
        None => (measure::JIT_S_PER_GB, jit_s * 1e9 / bytes),
    });
    Ok(figures)
}
