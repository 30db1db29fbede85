//! Copying what the source already holds: processor time (X1), speed (X3) and memory (X12).

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::disk;
use crate::goals::measure;
use crate::mirroring::destination::Destination;
use crate::mirroring::source::Source;
use crate::mirroring::wire::Topic;
use crate::mm2;
use crate::process::Usage;
use crate::scenario::{Ctx, RivalSettings, Rounds, Sample, Scenario, Side};

/// The warm-up that both sides get.
const WARM_BYTES: u64 = 1_500_000_000;
const COPY_BYTES: u64 = 2_000_000_000;
/// Least of each in a smoke run.
const LEAST_BYTES: u64 = 20_000_000;
/// Cost and speed are counted from the moment at which this share of the topic is there: the
/// restart of MirrorMaker 2's tasks is left out.
const UNDER_WAY: f64 = 0.1;
const LIMIT: Duration = Duration::from_secs(300);
const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

/// The scenario.
#[derive(Debug)]
pub struct MirrorCopy;

impl Scenario for MirrorCopy {
    fn name(&self) -> &'static str {
        "mirror-copy"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X1", "X3", "X12"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn rival_settings(&self) -> RivalSettings {
        RivalSettings::Tuned
    }

    fn about(&self) -> &'static str {
        "One real Kafka holds topics of random 1,000-byte records in batches of 256 records, not \
         compressed. Each round starts the side's processes anew and copies, one after the other: \
         1.5 GB in 8 partitions as a warm-up, and 2 GB in 8 partitions. CPU and throughput count \
         from the moment at which a tenth of the topic is there. GB are bytes of record values. \
         Processor time and memory are those of all processes of the side. The round ends with a \
         comparison of all batches, byte for byte, for Tarn, and of the record counts for \
         MirrorMaker 2. Tarn runs with its defaults."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        let topics = WARM_BYTES + COPY_BYTES;
        2 * ctx.scaled(topics, 2 * LEAST_BYTES) * 21 / 20
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let source = Source::start(ctx);
        let filled = |name: &str, partitions, bytes| -> Result<Filled> {
            let topic = Topic::new(name, partitions);
            let bytes = ctx.scaled(bytes, LEAST_BYTES);
            let gb = source.filled(ctx, &topic, bytes)?;
            Ok(Filled { topic, gb })
        };
        Ok(Box::new(Copies {
            warm: filled("warm", 8, WARM_BYTES)?,
            copy: filled("copy", 8, COPY_BYTES)?,
            source,
        }))
    }
}

/// A topic with what it holds.
#[derive(Debug)]
pub(super) struct Filled {
    pub(super) topic: Topic,
    /// 10⁹ bytes of raw values.
    pub(super) gb: f64,
}

/// What copying one topic took.
#[derive(Debug)]
struct Copied {
    /// Of the destination side, once under way.
    processor_s_per_gb: f64,
    /// Of the source, once under way.
    source_s_per_gb: f64,
    /// Once under way.
    mb_per_s: f64,
}

/// Adds a topic and waits for lag 0.
fn copy(ctx: &Ctx, to: &mut Destination, source: &Source, what: &Filled) -> Result<Copied> {
    // Earlier copies are written back first, so that they do not compete with this one.
    disk::sync()?;
    source.preload(&what.topic, u64::MAX)?;
    ctx.warm_cache((what.gb * 1e9) as u64)?;
    let topics = std::slice::from_ref(&what.topic);
    let ends = source.ends(topics)?;
    let all: i64 = ends.iter().sum();
    to.add(&what.topic.name)?;
    let here = to.await_share(topics, &ends, UNDER_WAY, LIMIT)?;
    let source_pid = [source.kafka().process().id()];
    let (before, source_before) = (to.usage(), Usage::of(&source_pid));
    let under_way = Instant::now();
    to.await_share(topics, &ends, 1.0, LIMIT)?;
    let now = Instant::now();
    let gb = what.gb * (all - here) as f64 / all as f64;
    Ok(Copied {
        processor_s_per_gb: to.usage().since(&before) / gb,
        source_s_per_gb: Usage::of(&source_pid).since(&source_before) / gb,
        mb_per_s: gb * 1000.0 / (now - under_way).as_secs_f64(),
    })
}

struct Copies {
    source: Source,
    warm: Filled,
    copy: Filled,
}

impl Rounds for Copies {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let source = &self.source;
        ctx.progress(format!("{}: start and warm-up", side.title()));
        let mut to = Destination::start(ctx, side, source, mm2::for_throughput(ctx))?;
        copy(ctx, &mut to, source, &self.warm)?;
        ctx.progress(format!("{}: copies", side.title()));
        let pid = to.profiled_pid();
        let eight = ctx.profiled(pid, "mirror-copy", || {
            copy(ctx, &mut to, source, &self.copy)
        })?;
        let usage = to.usage();
        use measure::*;
        let per_gb = PROCESSOR_S_PER_GB;
        let samples = vec![
            Sample::new("X1", "", per_gb, eight.processor_s_per_gb),
            Sample::new("X1", "the source meanwhile", per_gb, eight.source_s_per_gb),
            Sample::new("X3", "", MB_PER_S, eight.mb_per_s),
            Sample::new("X12", "", MIB, usage.rss_peak_bytes as f64 / BYTES_PER_MIB),
        ];
        ctx.progress(format!("{}: comparing the copies", side.title()));
        let topics = [&self.warm, &self.copy].map(|f| f.topic.clone());
        to.prove(source, &topics)?;
        Ok(samples)
    }
}
