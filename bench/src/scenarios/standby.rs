//! S1, H1 and H3: the cost of a standby that follows a stock producer with random keys.

mod destination;
mod rows;
mod source;

use anyhow::Result;

use self::destination::Destination;
use self::rows::Row;
use self::source::Source;
use super::cluster::NODES;
use super::java_client::JavaClient;
use crate::disk;
use crate::goals::measure;
use crate::mirroring::wire::Topic;
use crate::process::{WarmMeter, idle_seconds};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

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
const WARM_UP_RATE: u64 = 10_000;
const JVM_WARM_UP_MS: u64 = 60_000;
const TARN_WARM_UP_MS: u64 = 10_000;

macro_rules! about {
    ($variant:literal) => {
        concat!(
            $variant,
            " One Java producer 4.3.1 with its defaults sends values of 1,000 bytes with random \
             keys to one Kafka broker. Its log is in memory, so that the disk counts only the \
             destination's writes. Tarn has the file that its setup command writes, and new nodes \
             for each row. MirrorMaker 2 has its defaults and a checkpoint connector that syncs \
             offsets, and runs for all rounds. Each warms up at 10,000 records per second. Each \
             row has a new topic. After 8 s, 20 s give the CPU of both sides and the disk bytes \
             per replica. For 10 s more, a Java consumer of the destination measures the lag from \
             the scheduled send time. Then 10 s without the destination give the source's own \
             CPU. The CPU of JVMs leaves out their JIT compilers. Tarn's copies are compared byte \
             for byte, and MirrorMaker 2's by their record counts."
        )
    };
}

macro_rules! about_loopback {
    ($brokers:literal) => {
        concat!(
            $brokers,
            about!(
                " Loopback, and 500 records per second unless the row names a rate. Two more Java \
                 clients transform 20 records per second in transactions with offsets, and another \
                 commits plainly; both sides copy their topics too."
            )
        )
    };
}

/// The destination, and its distance from the source. Each variant is a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// One broker on loopback. The source has groups and transactions.
    OneReplica,
    /// The same with three brokers.
    ThreeReplicas,
    /// One broker behind an emulated link with round trips of 30 and 70 ms.
    Wan,
}

impl Variant {
    fn brokers(self) -> usize {
        match self {
            Self::OneReplica | Self::Wan => 1,
            Self::ThreeReplicas => NODES,
        }
    }
}

impl Scenario for Variant {
    fn name(&self) -> &'static str {
        match self {
            Self::OneReplica => "standby",
            Self::ThreeReplicas => "standby-rf3",
            Self::Wan => "standby-wan",
        }
    }

    fn goals(&self) -> &'static [&'static str] {
        match self {
            Self::OneReplica => &["H1"],
            Self::ThreeReplicas => &["H3"],
            Self::Wan => &["S1"],
        }
    }

    fn rows(&self) -> Vec<&'static str> {
        Row::of(*self).iter().map(|row| row.name).collect()
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn about(&self) -> &'static str {
        match self {
            Self::OneReplica => about_loopback!("One broker on each side."),
            Self::ThreeReplicas => {
                about_loopback!("Three brokers and replicas, and min.insync.replicas=2.")
            }
            Self::Wan => about!(
                "One node, 1,000 partitions, 5,000 records per second and a round trip of 30 or \
                 70 ms without loss. The operating system tunes the source's send buffers and \
                 MirrorMaker 2's receive buffers; all else is default."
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
        Ok(Box::new(Standbys {
            variant: *self,
            mirror_maker: None,
            load,
        }))
    }
}

struct Standbys {
    variant: Variant,
    mirror_maker: Option<Destination>,
    load: Load,
}

impl Rounds for Standbys {
    /// The first destination also warms up the source and the clients.
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let brokers = self.variant.brokers();
        if side == Side::Mm2 {
            let destination = Destination::mirror_maker(ctx, brokers, &self.load.source)?;
            self.load
                .warm_up(ctx, self.mirror_maker.insert(destination))
        } else if self.mirror_maker.is_none() {
            self.load.warm_up(ctx, &mut Destination::tarn(brokers))
        } else {
            Ok(())
        }
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let (goal, mut samples) = (self.variant.goals()[0], Vec::new());
        let rows = Row::of(self.variant).into_iter();
        for row in rows.filter(|row| ctx.runs_row(row.name)) {
            let destination = match (side, &mut self.mirror_maker) {
                (Side::Mm2, _) if !row.is_compared => continue,
                (Side::Mm2, Some(mirror_maker)) => mirror_maker,
                _ => &mut Destination::tarn(self.variant.brokers()),
            };
            ctx.progress(row.case);
            self.load.source.set_round_trip(row.round_trip);
            let profile = format!("{}-{}", self.variant.name(), row.name.replace(' ', "-"));
            let figures = self.load.row(ctx, destination, row, &profile)?;
            let sample = |(name, value)| Sample::new(goal, row.case, name, value);
            samples.extend(figures.into_iter().map(sample));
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

    fn warm_up(&mut self, ctx: &Ctx, to: &mut Destination) -> Result<()> {
        let topic = self.open_topic(ctx, WARM_UP_PARTITIONS)?;
        to.follow(ctx, &self.source, &topic, None)?;
        self.send(ctx, WARM_UP_RATE, JVM_WARM_UP_MS)?;
        self.lag(ctx, to, &topic, rows::RATE)?;
        to.detach(&self.source, &topic)?;
        to.delete(&self.source, &topic)
    }

    /// Returns each measure with its value.
    fn row(
        &mut self,
        ctx: &Ctx,
        to: &mut Destination,
        row: Row,
        profile: &str,
    ) -> Result<Vec<(&'static str, f64)>> {
        let topic = self.open_topic(ctx, row.partitions)?;
        let (pids, replicas) = (to.pids(), to.ports().len() as u64);
        to.follow(ctx, &self.source, &topic, row.linger_ms)?;
        if matches!(to, Destination::Tarn(_)) {
            self.send(ctx, WARM_UP_RATE, TARN_WARM_UP_MS)?;
        }
        ctx.warm_cache(ctx.scaled(row.rate * (COST_MS + LAG_MS) * (1 + replicas), 0))?;
        self.send(ctx, row.rate, FOLLOW_MS)?;
        let written_before = disk::written_bytes()?;
        let (meter, idle_before) = (WarmMeter::start(&pids), idle_seconds()?);
        let source_meter = WarmMeter::start(&[self.source.pid()]);
        let bytes = ctx.profiled(Some(pids[0]), profile, || self.send(ctx, row.rate, COST_MS))?;
        let (cpu_s, wall_s) = meter.read();
        let idle_percent = 100.0 * (idle_seconds()? - idle_before) / wall_s;
        let source_cpu = source_meter.read().0 * 1e9 / bytes;
        let written = (disk::written_bytes()? - written_before) as f64 / replicas as f64;
        let mut figures = vec![
            (measure::PROCESSOR_S_PER_GB, cpu_s * 1e9 / bytes),
            (measure::IDLE_PERCENT, idle_percent),
            (measure::DISK_BYTES_PER_BYTE, written / bytes),
        ];
        figures.extend(self.lag(ctx, to, &topic, row.rate)?);
        to.detach(&self.source, &topic)?;
        self.send(ctx, row.rate, SETTLE_MS)?;
        let source_meter = WarmMeter::start(&[self.source.pid()]);
        let bytes = self.send(ctx, row.rate, BASELINE_MS)?;
        let alone = source_meter.read().0 * 1e9 / bytes;
        figures.push((measure::SOURCE_ALONE_S_PER_GB, alone));
        figures.push((measure::SOURCE_ADDED_S_PER_GB, source_cpu - alone));
        to.delete(&self.source, &topic)?;
        Ok(figures)
    }

    fn lag(
        &mut self,
        ctx: &Ctx,
        to: &Destination,
        topic: &Topic,
        rate: u64,
    ) -> Result<Vec<(&'static str, f64)>> {
        let bootstrap = to.bootstrap();
        to.await_caught_up(&self.source, topic)?;
        let [] = self
            .consumer
            .run(&format!("open {bootstrap} {}", topic.name))?;
        let mut bytes = self.send(ctx, rate, SETTLE_MS)?;
        let [] = self.consumer.run("reset")?;
        bytes += self.send(ctx, rate, LAG_MS)?;
        let [p50, p99] = self
            .consumer
            .run(&format!("close {}", bytes / VALUE_BYTES))?;
        Ok(vec![(measure::P50_MS, p50), (measure::P99_MS, p99)])
    }
}
