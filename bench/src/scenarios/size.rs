//! Z1: a mirror node with the files of a 5 TB broker, and one of a tenth of that size. The segments
//! are small, so this measures what grows with their number and not with their bytes.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::records::Compression;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::scale::{self, Wanted, raise_limits};
use super::scale_mirror::fail_over;
use crate::goals::{SIZE_CASES, measure};
use crate::mirroring::wire::{self, Resource, Topic};
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::{disk, log_files};

/// The partitions of each of [`SIZE_CASES`].
const PARTITIONS: [u64; 2] = [500, 5_000];
const PARTITIONS_PER_TOPIC: u64 = 100;
/// Each batch starts a segment, because no entry fits in an index.
const SEGMENTS_PER_PARTITION: i64 = 20;
const BATCH_INTERVAL: Duration = Duration::from_secs(3_600);
const VALUE: &[u8] = &[0; 1_000];
const INDEX_SIZE: &str = "log.index.size.max.bytes";
const SETTINGS: [(&str, &str); 3] = [
    (INDEX_SIZE, "4"),
    ("log.roll.min.interval.ms", "0"),
    ("log.retention.check.interval.ms", "1000"),
];
const SCRUB_RATE: &str = "log.scrub.bytes.per.second";
const LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);

/// The scenario.
#[derive(Debug)]
pub struct Size;

impl Scenario for Size {
    fn name(&self) -> &'static str {
        "size"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["Z1"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "One node mirrors 500 or 5,000 partitions of another Tarn, each into 20 segments of one \
         record. A start lasts until ListOffsets returns the end of every partition: after a clean \
         stop, after SIGKILL, and after SIGKILL with the page cache dropped. Memory is resident \
         size after the clean start. The scrub runs without a rate limit. The failover lasts until \
         every partition has accepted a write. The retention pass lasts from the change of \
         retention.ms until 19 segments of every partition are below its log start offset."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(3_000_000_000, 100_000_000)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        raise_limits(ctx);
        let source = ctx.tarn(&[]);
        let create = |partitions| Mirrored::create(ctx, &source, partitions);
        let sizes = PARTITIONS.into_iter().map(create).collect::<Result<_>>()?;
        Ok(Box::new(Sizes { source, sizes }))
    }
}

struct Sizes {
    source: Tarn,
    sizes: Vec<Mirrored>,
}

impl Rounds for Sizes {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let [small, large] = [0, 1].map(|at| self.sizes[at].run(ctx, &self.source));
        let mut samples = Vec::new();
        for ((name, small), (_, large)) in small?.into_iter().zip(large?) {
            samples.push(Sample::new("Z1", SIZE_CASES[0], name, small));
            samples.push(Sample::new("Z1", SIZE_CASES[1], name, large));
            samples.push(Sample::new("Z1", name, measure::GROWTH, large / small));
        }
        Ok(samples)
    }
}

/// The topics of one size.
struct Mirrored {
    /// The prefix of the topics, and the name of their mirror.
    name: String,
    wanted: Vec<Wanted>,
    topics: Vec<Topic>,
}

impl Mirrored {
    fn create(ctx: &Ctx, source: &Tarn, partitions: u64) -> Result<Self> {
        let name = format!("of{partitions}");
        ctx.progress(format!("filling {name}"));
        let wanted = scale::topics(&name, ctx.scaled(partitions, 20), PARTITIONS_PER_TOPIC);
        let topics = Vec::from_iter(wanted.iter().map(|it| Topic::new(&it.name, it.partitions)));
        wire::create_topics(source.port(), &topics, &[])?;
        let mut client = RawClient::connect(source.port())?;
        for age in (1..=u32::try_from(SEGMENTS_PER_PARTITION)?).rev() {
            let value = [Bytes::from_static(VALUE)];
            let batch = wire::batch_aged(&value, Compression::None, BATCH_INTERVAL * age)?;
            for topic in &topics {
                let batches = (0..topic.partitions).map(|index| (index, batch.clone()));
                wire::produce(&mut client, &topic.name, batches.collect())?;
            }
        }
        Ok(Self {
            name,
            wanted,
            topics,
        })
    }

    /// Returns each measure with its value.
    fn run(&self, ctx: &Ctx, source: &Tarn) -> Result<Vec<(&'static str, f64)>> {
        ctx.progress(format!("mirroring {}", self.name));
        let mut tarn = ctx.tarn(&SETTINGS);
        tarn.create_mirror(&self.name, &source.bootstrap(), &[]);
        let pattern = format!("{}-.*", self.name);
        tarn.mirrors_ok(&["--add", "--mirror", &self.name, "--topic", &pattern]);
        self.await_offsets(&tarn, wire::log_ends, SEGMENTS_PER_PARTITION);
        let files = log_files::list(&tarn.partition_dir(&self.topics[0].name, 0)).count();
        ensure!(
            i64::try_from(files)? == SEGMENTS_PER_PARTITION,
            "{files} segments"
        );
        // Back to the default, so that the failover's appends roll no segment.
        wire::set_config(tarn.port(), [Resource::AllBrokers], INDEX_SIZE, "10485760")?;
        disk::sync()?;

        ctx.progress("restarts");
        tarn.stop();
        let mut figures = vec![(measure::CLEAN_START_S, self.start(&mut tarn))];
        thread::sleep(Duration::from_millis(ctx.scaled(3_000, 100)));
        let resident = Usage::of(&[tarn.process().id()]).rss_bytes;
        figures.push((measure::MIB, resident as f64 / f64::from(1 << 20)));
        tarn.kill();
        figures.push((measure::KILLED_START_S, self.start(&mut tarn)));
        tarn.kill();
        disk::sync()?;
        fs::write("/proc/sys/vm/drop_caches", "3").context("dropping the page cache needs root")?;
        figures.push((measure::COLD_START_S, self.start(&mut tarn)));

        ctx.progress("scrub, failover and retention");
        figures.push((measure::SCRUB_S, scrub(&mut tarn)?));
        let (_, all_writable) = fail_over(&tarn, &self.name, &self.wanted)?;
        figures.push((measure::FAILOVER_S, all_writable));
        figures.push((measure::RETENTION_S, self.expire(&tarn)?));
        tarn.check_healthy();
        Ok(figures)
    }

    /// Returns the seconds until every partition is served.
    fn start(&self, tarn: &mut Tarn) -> f64 {
        let started = Instant::now();
        tarn.launch_again();
        self.await_offsets(tarn, wire::log_ends, SEGMENTS_PER_PARTITION);
        started.elapsed().as_secs_f64()
    }

    /// Returns the seconds until all but the newest of the mirrored segments are removed.
    fn expire(&self, tarn: &Tarn) -> Result<f64> {
        let started = Instant::now();
        let topics = self.topics.iter().map(|it| Resource::Topic(&it.name));
        let retention = (BATCH_INTERVAL * 3 / 2).as_millis().to_string();
        wire::set_config(tarn.port(), topics, "retention.ms", &retention)?;
        self.await_offsets(tarn, wire::log_starts, SEGMENTS_PER_PARTITION - 1);
        Ok(started.elapsed().as_secs_f64())
    }

    fn await_offsets(
        &self,
        tarn: &Tarn,
        list: fn(&mut RawClient, &[Topic]) -> Result<Vec<i64>>,
        least: i64,
    ) {
        // Listing one topic is cheap enough to poll. The others are listed when it is ready.
        for topics in [&self.topics[..1], &self.topics] {
            wait::until(LIMIT, "every partition has the offset", || {
                let client = RawClient::connect(tarn.port());
                let offsets = client.and_then(|mut client| list(&mut client, topics));
                let lowest = offsets.map(|offsets| offsets.into_iter().min());
                if matches!(lowest, Ok(Some(lowest)) if lowest >= least) {
                    return Ok(());
                }
                thread::sleep(POLL);
                Err(format!("{lowest:?}"))
            });
        }
    }
}

/// Returns the seconds of one pass.
fn scrub(tarn: &mut Tarn) -> Result<f64> {
    let port = tarn.port();
    let set = |key, value: &str| wire::set_config(port, [Resource::AllBrokers], key, value);
    set(SCRUB_RATE, &i64::MAX.to_string())?;
    let started = Instant::now();
    set("log.scrub.interval.ms", "1000")?;
    wait::until(LIMIT, "the scrub has finished", || {
        let log = tarn.process().tail(20);
        log.contains("log scrub finished").then_some(()).ok_or(log)
    });
    let seconds = started.elapsed().as_secs_f64();
    set(SCRUB_RATE, "0")?;
    Ok(seconds)
}
