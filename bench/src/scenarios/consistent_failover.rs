//! F1 to F4: the consistent failover, the cost of tracking transactions, and the age of synced
//! offsets. The load is in `bench/java/Pipeline.java`.

mod history;

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::{process, wait};

use self::history::{History, Outcome};
use super::java_client::JavaClient;
use super::scale::{Wanted, everywhere, produce_until_accepted};
use crate::goals::measure;
use crate::mirroring::wire::{self, Topic};
use crate::process::{Meter, Usage};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

const MIRROR: &str = "bench";
const OUTPUT_TOPICS: usize = 9;
const PARTITIONS_PER_TOPIC: u64 = 100;
const PROCESSORS: u64 = 10;
const RECORDS_PER_S: u64 = 1_000;
/// The commit interval of Kafka Streams with `exactly_once_v2`.
const INTERVAL_MS: u64 = 100;
/// The period without a commit interval, before the first memory reading.
const WARM_UP_MS: u64 = 28_000;
const SETTLE_MS: u64 = 2_000;
/// The interval of a mirror's metadata refresh, so that every window has one.
const CPU_MS: u64 = 30_000;
const AGES_MS: u64 = 6_000;
/// How long one topic of the lagging mirror is paused before the source is killed.
const LAG: Duration = Duration::from_secs(2);
/// The time for the source's last responses to be appended.
const DRAIN: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(120);
const FOLLOWING: (&str, &str) = ("mirror.transactions.tracking.enable", "false");
const UNTRACKED: [(&str, &str); 2] = [FOLLOWING, ("mirror.groups.follow.enable", "false")];

/// The scenario.
#[derive(Debug)]
pub struct ConsistentFailover;

impl Scenario for ConsistentFailover {
    fn name(&self) -> &'static str {
        "consistent-failover"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["F1", "F2", "F3", "F4"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "Each round starts a Kafka with ten topics of 100 partitions. 1,000 records of 1,000 bytes \
         per second go to one topic. Ten Java clients send each record to a random partition of \
         the other nine, in transactions that include the input offsets; one more consumer commits \
         plainly. Three single-node Tarns mirror all topics at the same time: with the defaults, \
         without transaction tracking, and without group following too. Resident memory is read \
         after 28 s of transactions without a commit interval. With an interval of 100 ms, CPU is \
         then measured for 30 s, and memory is read again. The second Tarn stops, and for 6 s the \
         time is measured from each acknowledged commit until \
         OffsetFetch on Tarn returns it, polled every 20 ms. Another Tarn with defaults joins and \
         pauses one output topic. 2 s later Kafka is killed under load, and the three fail over in \
         turn, the untracked one plainly. A failover is timed from the start of the command until \
         the last partition accepts a write. The point is the commit time of the oldest \
         transaction in Kafka's segments that is not committed in Tarn's; the slowest partition is \
         the append time of the oldest batch that was not copied. A torn transaction after a \
         consistent failover fails the round."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(3_000_000_000, 100_000_000)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Self))
    }
}

impl Rounds for ConsistentFailover {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let mut load = JavaClient::start("Pipeline.java")?;
        let mut kafka = ctx.kafka(&[]);
        let (source, topics) = (kafka.bootstrap(), topics(ctx));
        // With append times, records and markers have the same clock.
        let configs = [("message.timestamp.type", "LogAppendTime")];
        wire::create_topics(kafka.port(), &topics, &configs)?;
        ctx.progress("starting the mirrors and the load");
        let mut tracked = mirror(ctx, &source, &[]);
        let mut untracked = mirror(ctx, &source, &UNTRACKED);
        let mut following = mirror(ctx, &source, &[FOLLOWING]);
        let names = Vec::from_iter(topics.iter().map(|it| it.name.as_str())).join(" ");
        let (processors, rate) = (ctx.scaled(PROCESSORS, 2), ctx.scaled(RECORDS_PER_S, 100));
        let [] = load.run(&format!("start {source} {processors} {rate} {names}"))?;
        await_tracking(&tracked);

        let pids = [tracked.process().id(), untracked.process().id()];
        ctx.progress("transactions without a commit interval");
        let [transactions, ..] = run(ctx, &mut load, 0, WARM_UP_MS)?;
        let mut samples = memory("early", transactions, pids);
        samples.extend(cpu(ctx, &mut load, pids, following.process().id())?);
        drop(following);
        samples.extend(offset_ages(ctx, &mut load, &tracked)?);

        ctx.progress("starting the lagging mirror");
        let lagging = mirror(ctx, &source, &[]);
        await_copied(&lagging, &topics, &ends(kafka.port(), &topics)?);
        await_tracking(&lagging);
        succeed(command(&lagging, &["pause", MIRROR, &topics[1].name]))?;
        thread::sleep(LAG);
        kafka.kill();
        drop(load);
        thread::sleep(DRAIN);

        ctx.progress("failing over");
        let mut mirrors = [
            ("consistent", tracked, Mode::Consistent),
            ("consistent, one topic behind", lagging, Mode::Consistent),
            ("plain", untracked, Mode::Plain),
        ];
        let mut copied = Vec::new();
        for (case, tarn, mode) in &mut mirrors {
            copied.push(ends(tarn.port(), &topics)?);
            let seconds = fail_over(tarn, &topics, *mode)?;
            samples.push(Sample::new("F2", *case, measure::SECONDS, seconds));
            // A clean shutdown writes all batches to their segments.
            tarn.stop();
        }
        let history = History::read(&kafka, &topics)?;
        for ((case, tarn, mode), copied) in mirrors.iter().zip(copied) {
            samples.extend(point(case, *mode, &history.outcome(tarn, &copied)?)?);
        }
        Ok(samples)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Plain,
    Consistent,
}

/// The input topic, then the outputs.
fn topics(ctx: &Ctx) -> Vec<Topic> {
    let partitions = ctx.scaled(PARTITIONS_PER_TOPIC, 4) as i32;
    let outputs = (1..=OUTPUT_TOPICS).map(|number| format!("output{number}"));
    let names = ["input".to_owned()].into_iter().chain(outputs);
    names.map(|name| Topic::new(name, partitions)).collect()
}

fn mirror(ctx: &Ctx, source: &str, configs: &[(&str, &str)]) -> Tarn {
    let tarn = ctx.tarn(&[]);
    tarn.create_mirror(MIRROR, source, configs);
    tarn.add_topics(MIRROR, "input|output.*");
    tarn
}

/// `tarn mirror ARGUMENTS` against `tarn`.
pub(super) fn command(tarn: &Tarn, arguments: &[&str]) -> Command {
    let mut command = Command::new(tarn::program());
    command.args(["mirror", "--bootstrap-server", &tarn.bootstrap()]);
    command.args(arguments);
    command
}

pub(super) fn succeed(command: Command) -> Result<()> {
    let line = format!("{:?}", Vec::from_iter(command.get_args()));
    let output = process::run(command, LIMIT)?;
    ensure!(output.code == 0, "tarn {line} failed: {output:?}");
    Ok(())
}

fn ends(port: u16, topics: &[Topic]) -> Result<Vec<i64>> {
    wire::log_ends(&mut RawClient::connect(port)?, topics)
}

pub(super) fn await_copied(tarn: &Tarn, topics: &[Topic], wanted: &[i64]) {
    wait::until(LIMIT, "the mirror catches up", || {
        let have = ends(tarn.port(), topics).map_err(|e| format!("{e:#}"))?;
        match have.iter().zip(wanted).filter(|(a, b)| a < b).count() {
            0 => Ok(()),
            behind => Err(format!("{behind} partitions are behind")),
        }
    });
}

fn await_tracking(tarn: &Tarn) {
    let dry_run = ["failover", MIRROR, "--all", "--consistent", "--dry-run"];
    wait::until(LIMIT, "there is a consistent point", || {
        succeed(command(tarn, &dry_run)).map_err(|e| format!("{e:#}"))
    });
}

/// Returns the transactions so far, and the transactions and records per second of the period.
fn run(ctx: &Ctx, load: &mut JavaClient, interval_ms: u64, millis: u64) -> Result<[f64; 3]> {
    load.run(&format!("run {interval_ms} {}", ctx.scaled(millis, 1_000)))
}

/// `pids` are the tracked mirror and the untracked one.
fn memory(when: &str, transactions: f64, pids: [u32; 2]) -> Vec<Sample> {
    let mut samples = vec![Sample::new("F3", when, measure::TRANSACTIONS, transactions)];
    for (which, pid) in ["tracked", "untracked"].into_iter().zip(pids) {
        let mebibytes = Usage::of(&[pid]).rss_bytes as f64 / f64::from(1 << 20);
        let case = format!("{which}, {when}");
        samples.push(Sample::new("F3", case, measure::MIB, mebibytes));
    }
    samples
}

/// `pids` are the tracked mirror and the untracked one. `following` only follows group offsets.
fn cpu(ctx: &Ctx, load: &mut JavaClient, pids: [u32; 2], following: u32) -> Result<Vec<Sample>> {
    ctx.progress("paced transactions");
    run(ctx, load, INTERVAL_MS, SETTLE_MS)?;
    let meters = [pids[0], pids[1], following].map(|pid| Meter::start(&[pid]));
    let [total, transactions, records] = run(ctx, load, INTERVAL_MS, CPU_MS)?;
    let [tracked, untracked, following] = meters.map(|meter| {
        let (cpu_s, wall_s) = meter.read();
        100.0 * cpu_s / wall_s
    });
    ctx.remark(format!("the load transformed {records:.0} records/s"));
    let mut samples = vec![
        Sample::new("F3", "", measure::TIMES_UNTRACKED, tracked / untracked),
        Sample::new(
            "F3",
            "following",
            measure::TIMES_UNTRACKED,
            tracked / following,
        ),
        Sample::new("F3", "", measure::TRANSACTIONS_PER_S, transactions),
        Sample::new("F3", "tracked", measure::PERCENT_OF_A_CORE, tracked),
        Sample::new("F3", "following", measure::PERCENT_OF_A_CORE, following),
        Sample::new("F3", "untracked", measure::PERCENT_OF_A_CORE, untracked),
    ];
    samples.extend(memory("late", total, pids));
    Ok(samples)
}

fn offset_ages(ctx: &Ctx, load: &mut JavaClient, tarn: &Tarn) -> Result<[Sample; 4]> {
    ctx.progress("the age of synced offsets");
    let millis = ctx.scaled(AGES_MS, 3_000);
    let [plain_p50, plain_max, p50, max] =
        load.run(&format!("ages {} {millis}", tarn.bootstrap()))?;
    Ok([
        Sample::new("F4", "plain", measure::P50_MS, plain_p50),
        Sample::new("F4", "plain", measure::MAX_MS, plain_max),
        Sample::new("F4", "transactional", measure::P50_MS, p50),
        Sample::new("F4", "transactional", measure::MAX_MS, max),
    ])
}

/// The seconds from the start of the command until every partition has accepted a write.
fn fail_over(tarn: &Tarn, topics: &[Topic], mode: Mode) -> Result<f64> {
    let mut failover = command(tarn, &["failover", MIRROR, "--all", "--yes"]);
    failover.arg(format!("--consistent={}", mode == Mode::Consistent));
    let topics = Vec::from_iter(topics.iter().map(|it| Wanted {
        name: it.name.clone(),
        partitions: it.partitions,
    }));
    let started = Instant::now();
    thread::scope(|scope| {
        let tool = scope.spawn(|| succeed(failover));
        let all = everywhere(&topics);
        let accepted = produce_until_accepted(tarn.port(), &topics, all, started, LIMIT);
        tool.join().map_err(|_| anyhow!("the tool did not run"))??;
        Ok(accepted?.as_secs_f64())
    })
}

fn point(case: &str, mode: Mode, outcome: &Outcome) -> Result<[Sample; 4]> {
    ensure!(
        mode == Mode::Plain || outcome.torn == 0,
        "the failover ({case}) tore {} transactions",
        outcome.torn
    );
    let seconds = |measure, millis: i64| Sample::new("F1", case, measure, millis as f64 / 1e3);
    let behind_ms = (outcome.point_age_ms - outcome.slowest_age_ms).max(0);
    Ok([
        seconds(measure::BEHIND_SLOWEST_S, behind_ms),
        seconds(measure::POINT_AGE_S, outcome.point_age_ms),
        seconds(measure::SLOWEST_AGE_S, outcome.slowest_age_ms),
        Sample::new("F1", case, measure::TORN, outcome.torn as f64),
    ])
}
