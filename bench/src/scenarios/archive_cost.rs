//! A3: the CPU that the default archive adds to an idle mirror and to a bulk copy.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::Result;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::cluster::SETTLE_LIMIT;
use super::mirror_copy::Filled;
use super::scale;
use crate::disk;
use crate::goals::{ARCHIVE_COST_CASES, measure};
use crate::mirroring::source::Source;
use crate::mirroring::wire::{self, Topic};
use crate::process::Meter;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const GOAL: &str = "A3";
const IDLE_PARTITIONS: u64 = 10_000;
const PARTITIONS_PER_TOPIC: u64 = 10;
const CREATED_AT_ONCE: i32 = 1_000;
const COPIED_BYTES: u64 = 2_000_000_000;
/// For the next checkpoint, which syncs the new logs.
const SETTLE_MS: u64 = 75_000;
/// Five intervals of the restore points.
const IDLE_MS: u64 = 300_000;
/// The idle CPU of two equal nodes differs by more than the goal, because their timers fall into
/// different phases.
const IDLE_NODES_PER_SIDE: usize = 3;
/// The configs of the mirror without an archive, and of the one with the default.
const CONFIGS: [&[(&str, &str)]; 2] = [&[("mirror.archive.retention.ms", "0")], &[]];

/// The scenario.
#[derive(Debug)]
pub struct ArchiveCost;

impl Scenario for ArchiveCost {
    fn name(&self) -> &'static str {
        "archive-cost"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "Three new nodes with mirror.archive.retention.ms=0, and three with the default, mirror \
         10,000 partitions of a Tarn at the same time, in topics of ten partitions with a record \
         in each. 75 s after the copies have caught up, the CPU of the nodes is measured for \
         300 s. Two more such nodes copy 2 GB in 8 partitions from a Kafka, one after the other. \
         No node has a bucket."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(3 * COPIED_BYTES, 500_000_000)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        scale::raise_limits(ctx);
        let tarn = ctx.tarn(&[]);
        let wanted = scale::topics(
            "idle",
            ctx.scaled(IDLE_PARTITIONS, 20),
            PARTITIONS_PER_TOPIC,
        );
        scale::create_in_steps(tarn.port(), &wanted, CREATED_AT_ONCE)?;
        let (all, began) = (scale::everywhere(&wanted), Instant::now());
        scale::produce_until_accepted(tarn.port(), &wanted, all, began, SETTLE_LIMIT)?;
        let idle = wanted.iter().map(|it| Topic::new(&it.name, it.partitions));
        let (kafka, topic) = (Source::start(ctx), Topic::new("bulk", 8));
        let gb = kafka.filled(ctx, &topic, ctx.scaled(COPIED_BYTES, 100_000_000))?;
        Ok(Box::new(Sources {
            idle: idle.collect(),
            tarn,
            bulk: Filled { topic, gb },
            kafka,
        }))
    }
}

struct Sources {
    tarn: Tarn,
    /// The topics of `tarn`.
    idle: Vec<Topic>,
    kafka: Source,
    bulk: Filled,
}

fn await_ends(tarn: &Tarn, topics: &[Topic], ends: &[i64]) -> Result<()> {
    let mut client = RawClient::connect(tarn.port())?;
    client.set_read_limit(SETTLE_LIMIT)?;
    wait::until(SETTLE_LIMIT, "the copy has caught up", || {
        let found = wire::log_ends(&mut client, topics).map_err(|e| format!("{e:#}"))?;
        (found == ends).then_some(()).ok_or("it lags".to_owned())
    });
    Ok(())
}

impl Sources {
    fn idle_node(&self, ctx: &Ctx, configs: &[(&str, &str)]) -> Result<Tarn> {
        let ends = wire::log_ends(&mut RawClient::connect(self.tarn.port())?, &self.idle)?;
        let tarn = ctx.tarn(&[]);
        let configs = [configs, &[("mirror.topics.include", "idle.*")]].concat();
        tarn.create_mirror("m", &self.tarn.bootstrap(), &configs);
        await_ends(&tarn, &self.idle, &ends)?;
        Ok(tarn)
    }

    /// For each of [`CONFIGS`], in percent of a core per node.
    fn idle_cpu(&self, ctx: &Ctx) -> Result<[f64; 2]> {
        let mut sides = [Vec::new(), Vec::new()];
        for _ in 0..IDLE_NODES_PER_SIDE {
            for (nodes, configs) in sides.iter_mut().zip(CONFIGS) {
                nodes.push(self.idle_node(ctx, configs)?);
            }
        }
        disk::sync()?;
        thread::sleep(Duration::from_millis(ctx.scaled(SETTLE_MS, 1_000)));
        let meters = sides.each_mut().map(|nodes| {
            let ids = nodes.iter_mut().map(|node| node.process().id());
            Meter::start(&Vec::from_iter(ids))
        });
        thread::sleep(Duration::from_millis(ctx.scaled(IDLE_MS, 1_000)));
        Ok(meters.map(|meter| {
            let (cpu_s, wall_s) = meter.read();
            100.0 * cpu_s / wall_s / IDLE_NODES_PER_SIDE as f64
        }))
    }

    /// In seconds for a gigabyte.
    fn copy_cpu(&self, ctx: &Ctx, configs: &[(&str, &str)]) -> Result<f64> {
        let Filled { topic, gb } = &self.bulk;
        let topics = slice::from_ref(topic);
        let ends = self.kafka.ends(topics)?;
        let mut tarn = ctx.tarn(&[]);
        tarn.create_mirror("m", &self.kafka.bootstrap(), configs);
        disk::sync()?;
        self.kafka.preload(topic, u64::MAX)?;
        ctx.warm_cache((2e9 * gb) as u64)?;
        let meter = Meter::start(&[tarn.process().id()]);
        tarn.add_topics("m", &topic.name);
        await_ends(&tarn, topics, &ends)?;
        Ok(meter.read().0 / gb)
    }
}

impl Rounds for Sources {
    fn round(&mut self, ctx: &Ctx, _: Side) -> Result<Vec<Sample>> {
        let [without, with] = CONFIGS;
        let idle = self.idle_cpu(ctx)?;
        let copy = [self.copy_cpu(ctx, without)?, self.copy_cpu(ctx, with)?];
        let figures = [
            (measure::PERCENT_OF_A_CORE, idle),
            (measure::PROCESSOR_S_PER_GB, copy),
        ];
        let mut samples = Vec::new();
        for (case, (unit, [without, with])) in ARCHIVE_COST_CASES.into_iter().zip(figures) {
            samples.extend([
                Sample::new(GOAL, format!("{case}, without"), unit, without),
                Sample::new(GOAL, case, unit, with),
                Sample::new(GOAL, case, measure::TIMES_UNARCHIVED, with / without),
            ]);
        }
        Ok(samples)
    }
}
