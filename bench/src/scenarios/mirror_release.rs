//! X13: a bulk mirror copy by this build and by the previous release, to detect regressions.

use anyhow::Result;

use super::mirror_copy::{Filled, copy};
use crate::goals::measure;
use crate::mirroring::destination::Destination;
use crate::mirroring::fill::Payload;
use crate::mirroring::source::Source;
use crate::mirroring::wire::Topic;
use crate::mm2;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const WARM_BYTES: u64 = 250_000_000;
const COPY_BYTES: u64 = 3_000_000_000;
const LEAST_BYTES: u64 = 100_000_000;
const PARTITIONS: i32 = 8;
/// Copies that warm up the source, which would otherwise be slower for the first round.
const SOURCE_WARM_COPIES: u64 = 2;

/// The scenario.
#[derive(Debug)]
pub struct MirrorRelease;

impl Scenario for MirrorRelease {
    fn name(&self) -> &'static str {
        "mirror-release"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X13"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Previous)
    }

    fn about(&self) -> &'static str {
        "As mirror-copy, against the previous release of Tarn, both with their defaults. A fresh \
         process copies 0.25 GB as a warm-up and then 3 GB, in 8 partitions and batches of 256 \
         records of 1,000 bytes. CPU and throughput count from the moment at which a tenth of the \
         topic is there. The round ends with a comparison of all batches, byte for byte."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        2 * ctx.scaled(WARM_BYTES + COPY_BYTES, 2 * LEAST_BYTES) * 21 / 20
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let source = Source::start(ctx);
        let filled = |name, bytes| {
            let topic = Topic::new(name, PARTITIONS);
            let bytes = ctx.scaled(bytes, LEAST_BYTES);
            let gb = source.filled(ctx, &topic, bytes, Payload::Random)?;
            anyhow::Ok(Filled { topic, gb })
        };
        let copies = Copies {
            warm: filled("warm", WARM_BYTES)?,
            measured: filled("copy", COPY_BYTES)?,
            source,
        };
        ctx.progress("warming the source");
        for _ in 0..ctx.scaled(SOURCE_WARM_COPIES, 1) {
            let mut to = copies.destination(ctx, Side::Tarn)?;
            copy(ctx, &mut to, &copies.source, &copies.measured)?;
        }
        Ok(Box::new(copies))
    }
}

struct Copies {
    source: Source,
    warm: Filled,
    measured: Filled,
}

impl Copies {
    fn destination(&self, ctx: &Ctx, side: Side) -> Result<Destination> {
        Destination::start(ctx, side, &self.source, mm2::for_throughput(ctx), &[])
    }
}

impl Rounds for Copies {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let mut to = self.destination(ctx, side)?;
        copy(ctx, &mut to, &self.source, &self.warm)?;
        let copied = copy(ctx, &mut to, &self.source, &self.measured)?;
        let mebibytes = to.usage().rss_peak_bytes as f64 / f64::from(1 << 20);
        to.prove(&self.source, std::slice::from_ref(&self.measured.topic))?;
        let sample = |measure, value| Sample::new("X13", "", measure, value);
        Ok(vec![
            sample(measure::MB_PER_S, copied.mb_per_s),
            sample(measure::PROCESSOR_S_PER_GB, copied.processor_s_per_gb),
            sample(measure::MIB, mebibytes),
        ])
    }
}
