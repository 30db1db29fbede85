//! A1 and A2: a mirror with an archive and tiering in SeaweedFS, beside one without them.

mod relay;

use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tarn_tests::raw::RawClient;
use tarn_tests::s3::S3;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use self::relay::Relay;
use super::consistent_failover::{command, succeed};
use super::mirror_copy::Filled;
use super::stock_clients::consume;
use crate::disk;
use crate::goals::{ARCHIVE_READ_CASES, measure};
use crate::mirroring::source::Source;
use crate::mirroring::wire::{self, Topic};
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const READ_BYTES: u64 = 1_000_000_000;
const LEAST_BYTES: u64 = 200_000_000;
const LATENCY: Duration = Duration::from_millis(50);
const IDLE_SECONDS: u64 = 15;
const SETTLE: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);
const LIMIT: Duration = Duration::from_secs(900);
const NO_ARCHIVE: [(&str, &str); 1] = [("mirror.archive.retention.ms", "0")];
const ARCHIVE: [(&str, &str); 3] = [
    ("mirror.archive.retention.ms", "86400000"),
    ("mirror.archive.point.interval.ms", "1000"),
    ("mirror.remote.storage.enable", "true"),
];

/// The scenario.
#[derive(Debug)]
pub struct Archive;

impl Scenario for Archive {
    fn name(&self) -> &'static str {
        "archive"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["A1", "A2"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "One Kafka holds uncompressed random records of 1,000 bytes. Each round has a new \
         SeaweedFS on loopback. A node without an archive, and then one with an archive, tiering, \
         a point and an upload every second and local.retention.bytes=1, copy 1 GB in 8 \
         partitions and 1 GB in one. The second is measured until its disk has only the last \
         segments; the added CPU and peak memory are the differences. \
         ConsumerPerformance then reads each topic from each \
         node, while a relay delays every request to the bucket by 50 ms. The relay counts the \
         requests of 15 idle seconds, and stops responding for the failover."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(10 * READ_BYTES, 12 * LEAST_BYTES)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let source = Source::start(ctx);
        let filled = |name, partitions, bytes| {
            let (topic, bytes) = (Topic::new(name, partitions), ctx.scaled(bytes, LEAST_BYTES));
            let gb = source.filled(ctx, &topic, bytes)?;
            anyhow::Ok(Filled { topic, gb })
        };
        Ok(Box::new(Archives {
            read: [
                filled("eight", 8, READ_BYTES)?,
                filled("one", 1, READ_BYTES)?,
            ],
            source,
        }))
    }
}

struct Archives {
    source: Source,
    /// In the order of [`ARCHIVE_READ_CASES`].
    read: [Filled; 2],
}

/// What one node has done with the topics of `Archives::read`.
struct Measured {
    usage: Usage,
    read_mb_per_s: Vec<f64>,
    failover_s: f64,
}

fn until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_done()? {
        ensure!(began.elapsed() < LIMIT, "{what} takes over {LIMIT:?}");
        thread::sleep(POLL);
    }
    Ok(())
}

fn start(ctx: &Ctx, source: &Source, settings: &Settings, configs: &[(&str, &str)]) -> Tarn {
    let tarn = ctx.tarn(&settings.pairs());
    tarn.create_mirror("m", &source.bootstrap(), configs);
    tarn
}

impl Archives {
    fn copy(&self, tarn: &Tarn, topic: &Topic) -> Result<()> {
        let topics = slice::from_ref(topic);
        let (ends, mut client) = (self.source.ends(topics)?, RawClient::connect(tarn.port())?);
        tarn.add_topics("m", &topic.name);
        until("the copy", || {
            Ok(wire::log_ends(&mut client, topics)? == ends)
        })
    }

    /// With a `relay`, the node is tiered.
    fn measure(
        &self,
        ctx: &Ctx,
        tarn: &mut Tarn,
        relay: Option<&Relay>,
        samples: &mut Vec<Sample>,
    ) -> Result<Measured> {
        for Filled { topic, gb } in &self.read {
            disk::sync()?;
            self.source.preload(topic, u64::MAX)?;
            ctx.warm_cache((2e9 * gb) as u64)?;
            self.copy(tarn, topic)?;
            let segments =
                |it| crate::log_files::list(&tarn.partition_dir(&topic.name, it)).count();
            until("the upload", || {
                Ok(relay.is_none() || (0..topic.partitions).all(|it| segments(it) <= 2))
            })?;
        }
        thread::sleep(SETTLE);
        let (usage, mut read_mb_per_s) = (Usage::of(&[tarn.process().id()]), Vec::new());
        relay.inspect(|it| it.set_delay(LATENCY));
        disk::sync()?;
        for Filled { topic, .. } in &self.read {
            let records = self
                .source
                .ends(slice::from_ref(topic))?
                .iter()
                .sum::<i64>();
            let to = ["--bootstrap-server", &tarn.bootstrap()];
            read_mb_per_s.push(consume(&to, &topic.name, records.unsigned_abs())?);
        }
        if let Some(relay) = relay {
            // The consumer's last commit changes the next point.
            thread::sleep(SETTLE);
            let before = relay.requests();
            thread::sleep(Duration::from_secs(ctx.scaled(IDLE_SECONDS, 3)));
            let requests = (relay.requests() - before) as f64;
            samples.push(Sample::new("A1", "idle", measure::REQUESTS, requests));
            relay.set_delay(LIMIT);
        }
        let began = Instant::now();
        succeed(command(tarn, &["failover", "m", "--all", "--yes"]))?;
        Ok(Measured {
            usage,
            read_mb_per_s,
            failover_s: began.elapsed().as_secs_f64(),
        })
    }

    fn compare(&self, ctx: &Ctx, s3: &S3) -> Result<Vec<Sample>> {
        let (mut samples, relay) = (Vec::new(), Relay::start(s3.port())?);
        ctx.progress("a node without an archive");
        let mut tarn = start(ctx, &self.source, &Settings::default(), &NO_ARCHIVE);
        let plain = self.measure(ctx, &mut tarn, None, &mut samples)?;
        drop(tarn);
        ctx.progress("a tiered node");
        let settings = S3::settings(relay.port())
            .set("archive.upload.interval.ms", 1_000)
            .set("log.local.retention.bytes", 1);
        let mut tarn = start(ctx, &self.source, &settings, &ARCHIVE);
        let tiered = self.measure(ctx, &mut tarn, Some(&relay), &mut samples)?;
        let gb: f64 = self.read.iter().map(|it| it.gb).sum();
        let costs = |it: &Measured| {
            [
                it.usage.processor_s / gb,
                it.usage.rss_peak_bytes as f64 / f64::from(1 << 20),
                it.failover_s,
            ]
        };
        let measures = [
            measure::PROCESSOR_S_PER_GB,
            measure::MIB,
            measure::FAILOVER_S,
        ];
        for (measure, (without, with)) in measures
            .into_iter()
            .zip(costs(&plain).into_iter().zip(costs(&tiered)))
        {
            let cases = [
                ("without", without),
                ("with", with),
                ("added", with - without),
            ];
            samples.extend(cases.map(|(case, value)| Sample::new("A1", case, measure, value)));
        }
        for (at, case) in ARCHIVE_READ_CASES.into_iter().enumerate() {
            let local = format!("{case}, local");
            samples.push(Sample::new(
                "A2",
                local,
                measure::MB_PER_S,
                plain.read_mb_per_s[at],
            ));
            samples.push(Sample::new(
                "A2",
                case,
                measure::MB_PER_S,
                tiered.read_mb_per_s[at],
            ));
        }
        Ok(samples)
    }
}

impl Rounds for Archives {
    fn round(&mut self, ctx: &Ctx, _: Side) -> Result<Vec<Sample>> {
        let s3 = S3::start().context("run tests/install.sh seaweedfs")?;
        self.compare(ctx, &s3)
    }
}
