//! Lag of a steady stream (X5): stamped at the source to seen by a reader at the destination.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::running::Running;
use crate::goals::measure;
use crate::mirroring::destination::Destination;
use crate::mirroring::observe::{Lags, Reader, Schedule, Writer};
use crate::mirroring::source::Source;
use crate::mirroring::wire::{self, Topic};
use crate::mm2;
use crate::scenario::{Ctx, RivalSettings, Rounds, Sample, Scenario, Side};
use tarn_tests::raw::RawClient;

const CASE: &str = "10 MB/s";
const BYTES_PER_S: u64 = 10_000_000;
/// The stream that warms up MirrorMaker 2 and the source before the first round.
const WARM_S: u64 = 35;
/// Of each stream, before anything counts.
const SETTLE_S: u64 = 3;
const MEASURED_S: u64 = 15;
const LEAST_S: u64 = 2;
const LIMIT: Duration = Duration::from_secs(60);

/// The scenario.
#[derive(Debug)]
pub struct MirrorLag;

impl Scenario for MirrorLag {
    fn name(&self) -> &'static str {
        "mirror-lag"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X5"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn rival_settings(&self) -> RivalSettings {
        RivalSettings::Tuned
    }

    fn about(&self) -> &'static str {
        "A writer sends records of 1,000 bytes to one partition of the source, a batch each \
         millisecond on a fixed schedule, stamped with the moment at which it was due. A reader \
         follows the partition at the destination with long polls, and takes the time at which an \
         answer has been received. Both are threads of one process with one clock. Each side runs \
         for all rounds, after 35 s of warm-up (Tarn: 3 s). A round streams 10 MB/s to a new topic \
         and counts 15 s after the first 4 s. Both sides run with linger 0. The round ends \
         with the comparison of the copies."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        // The source and a destination keep every stream.
        4 * BYTES_PER_S * (WARM_S + (SETTLE_S + MEASURED_S) * ctx.rounds())
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Mirrors {
            destinations: Running::new(),
            streams: Streams {
                source: Source::start(ctx),
                topics: 0,
            },
        }))
    }
}

struct Mirrors {
    destinations: Running<Destination>,
    streams: Streams,
}

impl Rounds for Mirrors {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let (source, no_linger) = (&self.streams.source, [("mirror.fetch.linger.ms", "0")]);
        let mut to = Destination::start(ctx, side, source, mm2::for_lag(ctx), &no_linger)?;
        // The first side also warms up the source.
        let is_cold = side != Side::Tarn || self.destinations.is_empty();
        let seconds = if is_cold { WARM_S } else { SETTLE_S };
        self.streams.stream(ctx, &mut to, seconds)?;
        self.destinations.insert(side, to.pids(), to);
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        self.destinations.round(ctx, side, |to| {
            let lags = self.streams.stream(ctx, to, MEASURED_S)?;
            ensure!(lags.count() > 0, "the reader saw no record");
            Ok(figures(&lags))
        })
    }
}

struct Streams {
    source: Source,
    /// Each stream gets a topic of its own.
    topics: u32,
}

impl Streams {
    /// Lags of a stream of `seconds` as a reader at `to` sees them.
    fn stream(&mut self, ctx: &Ctx, to: &mut Destination, seconds: u64) -> Result<Lags> {
        self.topics += 1;
        let topic = Topic::new(format!("stream-{}", self.topics), 1);
        let topics = std::slice::from_ref(&topic);
        self.source.create(topics)?;
        to.add(&topic.name)?;
        ctx.warm_cache(2 * BYTES_PER_S * (2 * SETTLE_S + seconds))?;
        let (clock, schedule) = (Instant::now(), Schedule::stream(&topic, BYTES_PER_S));
        let writer = Writer::start(self.source.kafka().port(), schedule, clock)?;
        // The stream runs: the first record here ends the start-up of the mirror.
        to.await_share(topics, &[1], 1.0, LIMIT)?;
        std::thread::sleep(Duration::from_secs(ctx.scaled(SETTLE_S, 1)));
        let end = wire::log_ends(&mut RawClient::connect(to.port())?, topics)?[0];
        let reader = Reader::start(to.port(), vec![(topic.name.clone(), 0, end)], clock)?;
        std::thread::sleep(Duration::from_secs(1));
        let from = clock.elapsed();
        std::thread::sleep(Duration::from_secs(ctx.scaled(seconds, LEAST_S)));
        let window = from..clock.elapsed();
        let sent = writer.stop()?;
        self.source.await_records(topics, sent)?;
        to.await_caught_up(&self.source, topics, LIMIT)?;
        let lags = reader.stop(&window)?;
        to.prove(&self.source, topics)?;
        Ok(lags)
    }
}

fn figures(lags: &Lags) -> Vec<Sample> {
    let quantiles = [
        (measure::P50_MS, 0.5),
        (measure::P90_MS, 0.9),
        (measure::P99_MS, 0.99),
        (measure::P999_MS, 0.999),
        (measure::MAX_MS, 1.0),
    ];
    quantiles
        .into_iter()
        .map(|(measure, q)| Sample::new("X5", CASE, measure, lags.quantile_ms(q)))
        .collect()
}
