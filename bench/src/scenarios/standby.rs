//! S1, S3 to S5 and H1: the cost of a standby that follows a stock producer with random keys.

mod destination;
mod rows;
mod source;

use anyhow::Result;

use self::destination::{Destination, Kind};
use self::rows::Row;
use self::source::{Source, SourceMeter};
use super::java_client::JavaClient;
use crate::disk;
use crate::goals::measure;
use crate::mirroring::wire::Topic;
use crate::process::Meter;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

/// Records per second.
const RATE: u64 = 5_000;
const VALUE_BYTES: f64 = 1_000.0;
const WARM_UP_PARTITIONS: u64 = 100;
const SETTLE_MS: u64 = 2_000;
/// Long enough for Tarn to change to one fetcher, and for the previous topic to be deleted.
const FOLLOW_MS: u64 = 8_000;
const BASELINE_MS: u64 = 10_000;
/// Two of Tarn's checkpoint intervals.
const COST_MS: u64 = 20_000;
/// One of those intervals, so that every round includes a checkpoint.
const LAG_MS: u64 = 10_000;
/// The warm-up runs at this rate, so that it also fills Tarn's journal files.
const WARM_UP_RATE: u64 = 2 * RATE;
const JVM_WARM_UP_MS: u64 = 30_000;
const TARN_WARM_UP_MS: u64 = 10_000;

macro_rules! about {
    ($variant:literal) => {
        concat!(
            $variant,
            " One Java producer 4.3.1 with its defaults sends 5,000 values of 1,000 bytes per \
             second, with random keys, to one Kafka broker. Its log is in memory, so that the disk \
             counts only the destination's writes. All systems run for all rounds, after a warm-up \
             at twice the rate. Each row has a new topic. After 8 s, 20 s give the CPU of both \
             sides and the disk bytes per replica. For 10 s more, a Java consumer of the \
             destination measures the lag from the scheduled send time. Then 10 s without the \
             destination give the source's own CPU. The source's CPU leaves out its JIT compiler \
             threads. Tarn's copies are compared byte for byte, and MirrorMaker 2's by their \
             record counts."
        )
    };
}

/// The source, and its distance from the destination. Each variant is a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// On loopback, with groups and transactions, and with the file of `tarn mirror setup`.
    Production,
    /// The same network namespace.
    Loopback,
    /// An emulated link with round trips of 30 and 70 ms.
    Wan,
}

impl Scenario for Variant {
    fn name(&self) -> &'static str {
        match self {
            Self::Production => "production",
            Self::Loopback => "standby",
            Self::Wan => "standby-wan",
        }
    }

    fn goals(&self) -> &'static [&'static str] {
        match self {
            Self::Production => &["H1"],
            Self::Loopback => &["S1", "S3", "S4", "S5"],
            Self::Wan => &["S1"],
        }
    }

    fn rows(&self) -> Vec<&'static str> {
        Row::of(*self).iter().map(|row| row.name).collect()
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn peers(&self) -> Vec<Side> {
        match self {
            Self::Loopback => vec![Side::Mm2, Side::Previous],
            Self::Production | Self::Wan => vec![Side::Mm2],
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Production => about!(
                "Loopback. Two more Java clients transform 20 records per second in transactions \
                 with offsets, and another commits plainly; both sides copy their topics too. Tarn \
                 has three replicas, min.insync.replicas=2 and the file that its own setup command \
                 writes; two rows with 1,000 partitions add another linger. Unlike the other \
                 systems, its nodes are new for each row, and are killed before the source is \
                 measured alone. MirrorMaker 2 has its defaults, one broker and no checkpoint \
                 connector."
            ),
            Self::Loopback => about!(
                "Loopback, defaults on all sides. Three replicas and the previous release run only \
                 with 1,000 partitions."
            ),
            Self::Wan => about!(
                "One node, 1,000 partitions and a round trip of 30 or 70 ms without loss. The \
                 operating system tunes the source's send buffers and MirrorMaker 2's receive \
                 buffers; all else is default."
            ),
        }
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(2_000_000_000, 500_000_000)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        // Fails before any broker starts if the device's writes cannot be counted.
        disk::written_bytes()?;
        let source = Source::start(ctx, *self)?;
        // The destinations must not measure a shorter distance during the warm-up.
        source.set_round_trip(Row::of(*self)[0].round_trip);
        let load = Load {
            producer: JavaClient::start_in(source.namespace(), "KeyedProduce.java")?,
            consumer: JavaClient::start("ReadLag.java")?,
            source,
            topics: 0,
        };
        let destinations = Vec::new();
        Ok(Box::new(Standbys {
            variant: *self,
            destinations,
            load,
        }))
    }
}

struct Standbys {
    variant: Variant,
    destinations: Vec<(Side, Kind, Destination)>,
    load: Load,
}

impl Rounds for Standbys {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        for &kind in Kind::of(self.variant, side) {
            let mut destination = Destination::start(ctx, kind, &self.load.source)?;
            // The first destination also warms up the source and the clients.
            let is_cold = side == Side::Mm2 || self.destinations.is_empty();
            let millis = if is_cold {
                JVM_WARM_UP_MS
            } else {
                TARN_WARM_UP_MS
            };
            self.load.warm_up(ctx, &mut destination, millis)?;
            self.destinations.push((side, kind, destination));
        }
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        let rows = Row::of(self.variant).into_iter();
        for row in rows.filter(|row| ctx.runs_row(row.name)) {
            let case = row.case;
            self.load.source.set_round_trip(row.round_trip);
            let mut one_node_cpu = None;
            for (of, kind, destination) in &mut self.destinations {
                if *of != side || !row.is_for(*kind, side) {
                    continue;
                }
                if *kind == Kind::SetUp {
                    *destination = Destination::start(ctx, *kind, &self.load.source)?;
                }
                ctx.progress(format!("{kind:?}, {case}"));
                let profile = format!("standby-{kind:?}-{}", row.name.replace(' ', "-"));
                let (cpu, mut figures) = self.load.row(ctx, destination, row, &profile)?;
                match kind {
                    Kind::OneNode => one_node_cpu = Some(cpu),
                    _ => figures.extend(one_node_cpu.map(|it| (measure::TIMES_ONE_NODE, cpu / it))),
                }
                let wanted = self.variant.goals();
                for goal in kind
                    .goals(self.variant, side)
                    .iter()
                    .filter(|it| wanted.contains(it))
                {
                    let sample = |&(name, value): &(_, _)| Sample::new(goal, case, name, value);
                    samples.extend(figures.iter().map(sample));
                }
            }
        }
        Ok(samples)
    }
}

/// The source and the clients. The clients end first.
struct Load {
    producer: JavaClient,
    consumer: JavaClient,
    source: Source,
    topics: u32,
}

impl Load {
    /// Creates a topic at the source and points the producer at it.
    fn open_topic(&mut self, ctx: &Ctx, partitions: u64) -> Result<Topic> {
        self.topics += 1;
        let partitions = i32::try_from(ctx.scaled(partitions, 8))?;
        let topic = Topic::new(format!("keyed-{}", self.topics), partitions);
        self.source.create(&topic)?;
        let file = self.source.client_config();
        let [] = self.producer.run(&format!("open {file} {}", topic.name))?;
        Ok(topic)
    }

    /// Returns the value bytes that were sent.
    fn send(&mut self, ctx: &Ctx, rate: u64, millis: u64) -> Result<f64> {
        let command = format!("send {rate} {}", ctx.scaled(millis, 200));
        let [bytes, _seconds, _p99] = self.producer.run(&command)?;
        Ok(bytes)
    }

    fn warm_up(&mut self, ctx: &Ctx, to: &mut Destination, millis: u64) -> Result<()> {
        let topic = self.open_topic(ctx, WARM_UP_PARTITIONS)?;
        to.follow(ctx, &self.source, &topic, None)?;
        self.send(ctx, WARM_UP_RATE, millis)?;
        self.lag(ctx, to, &topic)?;
        to.detach(&self.source, &topic)?;
        to.delete(&self.source, &topic)
    }

    /// Returns the destination's CPU in s/GB, and all measures with their values.
    fn row(
        &mut self,
        ctx: &Ctx,
        to: &mut Destination,
        row: Row,
        profile: &str,
    ) -> Result<(f64, Vec<(&'static str, f64)>)> {
        let topic = self.open_topic(ctx, row.partitions)?;
        let pids = to.pids();
        to.follow(ctx, &self.source, &topic, row.linger_ms)?;
        if matches!(to, Destination::SetUp(_)) {
            self.send(ctx, WARM_UP_RATE, TARN_WARM_UP_MS)?;
        }
        ctx.warm_cache(ctx.scaled(RATE * (COST_MS + LAG_MS) * (1 + to.replicas()), 0))?;
        self.send(ctx, RATE, FOLLOW_MS)?;
        let written_before = disk::written_bytes()?;
        let meter = Meter::start(&pids);
        let source_meter = SourceMeter::start(&self.source);
        let bytes = ctx.profiled(Some(pids[0]), profile, || self.send(ctx, RATE, COST_MS))?;
        let cpu = meter.read().0 * 1e9 / bytes;
        let source_cpu = source_meter.seconds() * 1e9 / bytes;
        let written = (disk::written_bytes()? - written_before) as f64 / to.replicas() as f64;
        let mut figures = vec![
            (measure::PROCESSOR_S_PER_GB, cpu),
            (measure::DISK_BYTES_PER_BYTE, written / bytes),
        ];
        figures.extend(self.lag(ctx, to, &topic)?);
        to.detach(&self.source, &topic)?;
        self.send(ctx, RATE, SETTLE_MS)?;
        let source_meter = SourceMeter::start(&self.source);
        let bytes = self.send(ctx, RATE, BASELINE_MS)?;
        let alone = source_meter.seconds() * 1e9 / bytes;
        figures.push((measure::SOURCE_ALONE_S_PER_GB, alone));
        figures.push((measure::SOURCE_ADDED_S_PER_GB, source_cpu - alone));
        to.delete(&self.source, &topic)?;
        Ok((cpu, figures))
    }

    fn lag(
        &mut self,
        ctx: &Ctx,
        to: &mut Destination,
        topic: &Topic,
    ) -> Result<Vec<(&'static str, f64)>> {
        let bootstrap = to.bootstrap();
        to.await_caught_up(&self.source, topic)?;
        let [] = self
            .consumer
            .run(&format!("open {bootstrap} {}", topic.name))?;
        let mut bytes = self.send(ctx, RATE, SETTLE_MS)?;
        let [] = self.consumer.run("reset")?;
        bytes += self.send(ctx, RATE, LAG_MS)?;
        let [p50, p99] = self
            .consumer
            .run(&format!("close {}", bytes / VALUE_BYTES))?;
        Ok(vec![(measure::P50_MS, p50), (measure::P99_MS, p99)])
    }
}
