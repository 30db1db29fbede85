//! F5: `tarn mirror failback` against MirrorMaker 2, from one Tarn to one Kafka.

use std::slice;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tarn_tests::process::Process;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;

use super::broker::{PARTITIONS, VALUE_BYTES};
use super::consistent_failover::{await_copied, command, succeed};
use super::stock_clients::produce;
use crate::goals::measure;
use crate::mirroring::fill::Payload;
use crate::mirroring::source::Source;
use crate::mirroring::wire::{self, Topic};
use crate::mm2::{self, Mm2};
use crate::process::Usage;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::{disk, log_files};

const MIRROR: &str = "bench";
const WARM_RECORDS: u64 = 1_000_000;
const RECORDS: u64 = 600_000;
const RECORDS_MIN: u64 = 50_000;
/// The copy alone is timed from the moment at which this share of the backlog is on Kafka.
const UNDER_WAY: f64 = 0.1;
const POLL: Duration = Duration::from_millis(10);
const LIMIT: Duration = Duration::from_secs(300);

/// The scenario.
#[derive(Debug)]
pub struct KafkaFailback;

impl Scenario for KafkaFailback {
    fn name(&self) -> &'static str {
        "kafka-failback"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["F5"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn about(&self) -> &'static str {
        "One Kafka and one Tarn run for all rounds. For each round, a topic of 8 partitions is \
         mirrored and fails over, and ProducerPerformance writes 600,000 uncompressed records of \
         1,000 bytes to it on Tarn. Both sides copy that topic to Kafka: `tarn mirror failback \
         --quiet-period 0s` to the original topic, and MirrorMaker 2's source connector, with its \
         defaults, to a prefixed one. Each side first copies 1 GB as a warm-up. The Connect worker \
         keeps running, so its JVM startup is never counted; the failback is a new process each \
         time. \"copy\" runs from a tenth of the records on Kafka until the last, by log ends \
         polled every 10 ms. \"whole command\" runs from the start of the process to its exit, or \
         from the connector's reconfiguration to the last record. The failback reads every batch \
         back from Kafka within both figures; MirrorMaker 2 verifies nothing. Memory is the peak \
         resident size of the command, polled until it exits, or of the worker. A round ends by \
         comparing the record counts."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        let records = ctx.scaled(WARM_RECORDS + ctx.rounds() * RECORDS, 2 * RECORDS_MIN);
        // One copy on Tarn, two on Kafka, and room for repeated rounds.
        4 * records * VALUE_BYTES as u64
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let (kafka, tarn) = (Source::start(ctx), ctx.tarn(&[]));
        tarn.create_mirror(MIRROR, &kafka.bootstrap(), &[]);
        Ok(Box::new(Failbacks {
            mm2: None,
            tarn,
            kafka,
            backlogs: Vec::new(),
        }))
    }
}

/// A topic that has failed over and was written to since.
struct Backlog {
    topic: Topic,
    /// Including the few from before the failover.
    records: i64,
    copied_by: Vec<Side>,
}

struct Failbacks {
    mm2: Option<Mm2>,
    tarn: Tarn,
    kafka: Source,
    backlogs: Vec<Backlog>,
}

impl Rounds for Failbacks {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        if side == Side::Mm2 {
            let (from, to) = (self.tarn.bootstrap(), self.kafka.bootstrap());
            self.mm2 = Some(Mm2::start_prefixing(ctx, &from, &to)?);
        }
        let (name, copied) = (side.title(), self.copy_next(ctx, side, WARM_RECORDS)?);
        let rate = copied.copy_mb_per_s;
        ctx.remark(format!("MB/s in the warm-up of {name}: {rate:.0}"));
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let copied = self.copy_next(ctx, side, RECORDS)?;
        let whole = copied.megabytes / copied.whole.as_secs_f64();
        let peak = copied.peak_bytes as f64 / f64::from(1 << 20);
        Ok(vec![
            Sample::new("F5", "copy", measure::MB_PER_S, copied.copy_mb_per_s),
            Sample::new("F5", "whole command", measure::MB_PER_S, whole),
            Sample::new("F5", "", measure::MIB, peak),
        ])
    }
}

impl Failbacks {
    /// Copies the first backlog that `side` has not copied, or else a new one of `records`.
    fn copy_next(&mut self, ctx: &Ctx, side: Side, records: u64) -> Result<Copied> {
        let done = |it: &&Backlog| it.copied_by.contains(&side);
        let next = self.backlogs.iter().take_while(done).count();
        if next == self.backlogs.len() {
            let backlog = self.write_backlog(ctx, ctx.scaled(records, RECORDS_MIN))?;
            self.backlogs.push(backlog);
        }
        self.backlogs[next].copied_by.push(side);
        let backlog = &self.backlogs[next];
        disk::sync()?;
        for partition in 0..PARTITIONS {
            let dir = self.tarn.partition_dir(&backlog.topic.name, partition);
            log_files::preload(&dir, u64::MAX)?;
        }
        ctx.warm_cache(backlog.records.unsigned_abs() * VALUE_BYTES as u64)?;
        ctx.progress(format!("copying {}", backlog.topic.name));
        match self.mm2.as_mut().filter(|_| side == Side::Mm2) {
            Some(mm2) => mirror_back(mm2, &self.kafka, backlog),
            None => fail_back(ctx, &self.tarn, &self.kafka, backlog),
        }
    }

    fn write_backlog(&self, ctx: &Ctx, records: u64) -> Result<Backlog> {
        let topic = Topic::new(format!("backlog{}", self.backlogs.len()), PARTITIONS);
        let (tarn, name, topics) = (&self.tarn, &topic.name, slice::from_ref(&topic));
        // One batch in each partition.
        self.kafka.filled(ctx, &topic, 1, Payload::Random)?;
        let mirrored = self.kafka.ends(topics)?;
        tarn.add_topics(MIRROR, name);
        await_copied(tarn, topics, &mirrored);
        succeed(command(tarn, &["failover", MIRROR, name, "--yes"]))?;
        ctx.progress(format!("writing {records} records to Tarn"));
        produce(&["--bootstrap-server", &tarn.bootstrap()], name, records)?;
        Ok(Backlog {
            topic,
            records: mirrored.iter().sum::<i64>() + i64::try_from(records)?,
            copied_by: Vec::new(),
        })
    }
}

fn fail_back(ctx: &Ctx, tarn: &Tarn, kafka: &Source, backlog: &Backlog) -> Result<Copied> {
    let scratch = ctx.scratch("failback");
    let mut failback = command(tarn, &["failback", MIRROR, &backlog.topic.name]);
    failback.args(["--quiet-period", "0s", "--yes"]);
    let watch = Watch::start(kafka, backlog.topic.clone(), backlog.records)?;
    let mut tool = Process::spawn("the failback", failback, &scratch.path().join("log"))?;
    watch.finish(tool.id(), || {
        if tool.check_running().is_ok() {
            return Ok(Copier::MustExit);
        }
        let status = tool.wait(LIMIT)?;
        ensure!(status.success(), "the failback failed: {}", tool.tail(20));
        Ok(Copier::MayBeDone)
    })
}

fn mirror_back(mm2: &mut Mm2, kafka: &Source, backlog: &Backlog) -> Result<Copied> {
    let target = Topic::new(mm2::prefixed(&backlog.topic.name), PARTITIONS);
    let watch = Watch::start(kafka, target, backlog.records)?;
    mm2.add(&backlog.topic.name)?;
    let pid = mm2.worker_pid();
    watch.finish(pid, || mm2.check_running().map(|()| Copier::MayBeDone))
}

struct Copied {
    megabytes: f64,
    copy_mb_per_s: f64,
    whole: Duration,
    peak_bytes: u64,
}

/// Whether the run is over once Kafka has all records.
#[derive(PartialEq, Eq)]
enum Copier {
    MustExit,
    MayBeDone,
}

/// Times a copy by the log ends on Kafka, in the same way for both sides.
struct Watch {
    client: RawClient,
    topic: Topic,
    before: i64,
    wanted: i64,
    started: Instant,
}

impl Watch {
    fn start(kafka: &Source, topic: Topic, wanted: i64) -> Result<Self> {
        Ok(Self {
            client: RawClient::connect(kafka.kafka().port())?,
            before: kafka.ends(slice::from_ref(&topic))?.iter().sum(),
            topic,
            wanted,
            started: Instant::now(),
        })
    }

    /// `check` fails if the process `pid`, which copies, has failed.
    fn finish(mut self, pid: u32, mut check: impl FnMut() -> Result<Copier>) -> Result<Copied> {
        let megabytes = |records: i64| records as f64 * VALUE_BYTES as f64 / 1e6;
        let (wanted, all) = (self.wanted, megabytes(self.wanted - self.before));
        let (mut under_way, mut complete, mut peak_bytes) = (None, None, 0);
        loop {
            peak_bytes = peak_bytes.max(Usage::of(&[pid]).rss_peak_bytes);
            let copier = check()?;
            let ends = wire::log_ends(&mut self.client, slice::from_ref(&self.topic))?;
            let (have, now) = (ends.iter().sum::<i64>(), self.started.elapsed());
            ensure!(
                have <= wanted && now < LIMIT,
                "after {now:.0?} Kafka has {have} of {wanted} records"
            );
            if megabytes(have - self.before) >= UNDER_WAY * all {
                let (from, had) = *under_way.get_or_insert((now, have));
                if have == wanted {
                    let copy = *complete.get_or_insert(now) - from;
                    if copier == Copier::MayBeDone {
                        return Ok(Copied {
                            megabytes: all,
                            copy_mb_per_s: megabytes(wanted - had) / copy.as_secs_f64(),
                            whole: now,
                            peak_bytes,
                        });
                    }
                }
            }
            thread::sleep(POLL);
        }
    }
}
