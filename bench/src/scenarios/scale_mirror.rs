//! Many mirrored partitions: what they cost while the source is silent (X7), and how long it takes
//! to make them writable here when the source is dead (X11). Not here: copying.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde_json::Value;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::scale::{
    Broker, Wanted, count, create_in_steps, everywhere, last, produce_until_accepted, raise_limits,
    topics,
};
use crate::disk;
use crate::goals::{IDLE_CASES, measure};
use crate::process::{Meter, Usage};
use crate::runner::{for_the_report, guarded};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

/// Partitions of a topic at the source; the smallest case has one topic of one.
const PARTITIONS_PER_TOPIC: u64 = 100;
/// Partitions made by one request at the source.
const CREATED_AT_ONCE: i32 = 1_000;
/// The source and partitions of each of [`IDLE_CASES`].
const IDLE_SIZES: [(Side, u64); 3] = [
    (Side::Tarn, 4_000),
    (Side::Tarn, 40_000),
    (Side::Kafka, 4_000),
];
const FAILOVER_SIZES: [(&str, u64); 3] = [
    ("1 partition", 1),
    ("1,000 partitions", 1_000),
    ("10,000 partitions", 10_000),
];
const SETTLE_MS_MAX: u64 = 40_000;
const SETTLE_LOOK: Duration = Duration::from_secs(2);
/// Share of a core below which nothing is left over.
const SETTLED_SHARE: f64 = 0.05;
/// The interval of a mirror's metadata refresh, so that every window has one.
const IDLE_MS: u64 = 30_000;
const SOURCE_LIMIT: Duration = Duration::from_secs(240);
const MIRROR_LIMIT: Duration = Duration::from_secs(120);
const REMOVE_LIMIT: Duration = Duration::from_secs(60);

/// The topics of one case at its source, with one record in every partition.
struct Held {
    case: &'static str,
    /// The prefix of the topics, and the name of their mirror.
    name: String,
    topics: Vec<Wanted>,
}

impl Held {
    fn create(ctx: &Ctx, source: &Broker, case: &'static str, partitions: u64) -> Result<Self> {
        let name = format!("of{partitions}");
        let partitions = ctx.scaled(partitions, partitions.min(20));
        ctx.progress(format!("creating {partitions} partitions at the source"));
        let (port, topics) = (
            source.port(),
            topics(&name, partitions, PARTITIONS_PER_TOPIC),
        );
        create_in_steps(port, &topics, CREATED_AT_ONCE)?;
        let all = everywhere(&topics);
        produce_until_accepted(port, &topics, all, Instant::now(), SOURCE_LIMIT)?;
        Ok(Self { case, name, topics })
    }

    /// Mirrors the topics and waits until every partition has its record.
    fn mirror(&self, ctx: &Ctx, source: &Broker, tarn: &Tarn) -> Result<()> {
        let name = &self.name;
        let wanted = usize::try_from(count(&self.topics))?;
        let started = Instant::now();
        tarn.create_mirror(name, &format!("127.0.0.1:{}", source.port()), &[]);
        tarn.mirrors_ok(&["--add", "--mirror", name, "--topic", &format!("{name}-.*")]);
        wait::until(MIRROR_LIMIT, "every partition is mirrored", || {
            // Each question costs the broker something.
            thread::sleep(Duration::from_millis(200 + wanted as u64 / 20));
            // A broker that is busy with thousands of new partitions may let the tool wait too
            // long.
            let partitions = partitions_of(tarn, name)?;
            let done = partitions
                .iter()
                .filter(|p| p["state"] == "MIRRORING" && p["lag"] == 0)
                .count();
            if done == wanted {
                Ok(())
            } else {
                Err(format!("{done} of {wanted}"))
            }
        });
        ctx.progress(format!(
            "{wanted} partitions mirrored after {:.1} s",
            started.elapsed().as_secs_f64()
        ));
        Ok(())
    }
}

/// What the tool says of the partitions of a mirror.
fn partitions_of(tarn: &Tarn, mirror: &str) -> Result<Vec<Value>, String> {
    let said = tarn.mirrors(&["--describe", "--mirror", mirror, "--json"]);
    if said.code != 0 {
        return Err(said.stderr);
    }
    serde_json::from_str(&said.stdout).map_err(|e| format!("{e}: {}", said.stdout))
}

/// Idle mirrors.
#[derive(Debug)]
pub struct IdleMirror;

impl Scenario for IdleMirror {
    fn name(&self) -> &'static str {
        "mirror-idle"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X7"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "Three Tarn processes each mirror their own source, in topics of 100 partitions with one \
         record in each: 4,000 and 40,000 partitions of a Tarn, and 4,000 of a Kafka. When every \
         record has arrived, they are left alone until they use less than 5% of a core together, \
         for at most 40 s. Each round is a window of 30 s on the same processes, which contains \
         one metadata refresh. CPU and resident memory are those of the destination."
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        raise_limits(ctx);
        let mut pairs = Vec::new();
        for (case, (side, partitions)) in IDLE_CASES.into_iter().zip(IDLE_SIZES) {
            match guarded(|| Pair::start(ctx, case, side, partitions)) {
                Ok(pair) => pairs.push(pair),
                // The other cases are still worth measuring.
                Err(error) => ctx.remark(for_the_report(&format!("{case} failed: {error:#}"))),
            }
        }
        ensure!(!pairs.is_empty(), "no case could be set up");
        disk::sync()?;
        settle(ctx, &Vec::from_iter(pairs.iter().map(|pair| pair.pid)));
        Ok(Box::new(Idle(pairs)))
    }
}

struct Pair {
    case: &'static str,
    pid: u32,
    tarn: Tarn,
    _source: Broker,
}

impl Pair {
    fn start(ctx: &Ctx, case: &'static str, side: Side, partitions: u64) -> Result<Self> {
        let (source, mut tarn) = (Broker::start(ctx, side)?, ctx.tarn(&[]));
        Held::create(ctx, &source, case, partitions)?.mirror(ctx, &source, &tarn)?;
        Ok(Self {
            case,
            pid: tarn.process().id(),
            tarn,
            _source: source,
        })
    }
}

struct Idle(Vec<Pair>);

impl Rounds for Idle {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let meters = Vec::from_iter(self.0.iter().map(|pair| Meter::start(&[pair.pid])));
        thread::sleep(Duration::from_millis(ctx.scaled(IDLE_MS, 1_000)));
        let mut samples = Vec::new();
        for (pair, meter) in self.0.iter_mut().zip(meters) {
            let (processor_s, wall_s) = meter.read();
            let percent = 100.0 * processor_s / wall_s;
            let mebibytes = Usage::of(&[pair.pid]).rss_bytes as f64 / f64::from(1 << 20);
            pair.tarn.check_healthy();
            let sample = |measure, value| Sample::new("X7", pair.case, measure, value);
            samples.push(sample(measure::PERCENT_OF_A_CORE, percent));
            samples.push(sample(measure::MIB, mebibytes));
        }
        Ok(samples)
    }
}

/// Waits, but not for long, until the processes have synced their new partitions and use little.
fn settle(ctx: &Ctx, pids: &[u32]) {
    let started = Instant::now();
    let limit = Duration::from_millis(ctx.scaled(SETTLE_MS_MAX, 200));
    while started.elapsed() < limit {
        let meter = Meter::start(pids);
        thread::sleep(SETTLE_LOOK);
        let (processor_s, wall_s) = meter.read();
        if processor_s / wall_s < SETTLED_SHARE {
            break;
        }
    }
    let waited_s = started.elapsed().as_secs_f64();
    ctx.progress(format!("settled for {waited_s:.0} s"));
}

/// Failover with the source dead.
#[derive(Debug)]
pub struct Failover;

impl Scenario for Failover {
    fn name(&self) -> &'static str {
        "mirror-failover"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["X11"]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "Tarn mirrors 1, 1,000 and 10,000 partitions of another Tarn, one record in each, in \
         three mirrors. The source is killed with SIGKILL. Then each mirror in turn is removed \
         with the command line tool, and a raw client tries to produce to every one of its \
         partitions all the time. The figure runs from the start of the tool's process to the \
         accepted produce in the partition that came last, which is harder than the goal's \
         \"first accepted\"; the cases \"…, first of all\" show that one."
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        raise_limits(ctx);
        let source = Broker::start(ctx, Side::Tarn)?;
        let create = |(case, partitions)| Held::create(ctx, &source, case, partitions);
        Ok(Box::new(Failovers {
            sizes: FAILOVER_SIZES
                .into_iter()
                .map(create)
                .collect::<Result<_>>()?,
            source,
            is_dead: false,
        }))
    }
}

struct Failovers {
    source: Broker,
    sizes: Vec<Held>,
    is_dead: bool,
}

impl Rounds for Failovers {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        if std::mem::replace(&mut self.is_dead, true) {
            ctx.progress("starting the source again");
            self.source.launch_again();
            let (port, topics) = (self.source.port(), &self.sizes[0].topics);
            produce_until_accepted(port, topics, last(topics), Instant::now(), SOURCE_LIMIT)?;
        }
        let tarn = ctx.tarn(&[]);
        for held in &self.sizes {
            held.mirror(ctx, &self.source, &tarn)?;
        }
        self.source.kill();
        let mut samples = Vec::new();
        for held in &self.sizes {
            let (first, all) = fail_over(&tarn, &held.name, &held.topics)?;
            samples.push(Sample::new("X11", held.case, measure::SECONDS, all));
            let first_case = format!("{}, first of all", held.case);
            samples.push(Sample::new("X11", first_case, measure::SECONDS, first));
        }
        Ok(samples)
    }
}

/// Removes a mirror's topics; seconds until the first and until every partition accepted a record.
pub(super) fn fail_over(tarn: &Tarn, name: &str, topics: &[Wanted]) -> Result<(f64, f64)> {
    let (bootstrap, dir): (String, &Path) = (tarn.bootstrap(), tarn.dir());
    let started = Instant::now();
    let (accepted, tool) = thread::scope(|scope| {
        let tool = scope.spawn(|| {
            Tarn::mirrors_at(
                &bootstrap,
                dir,
                &["--remove", "--mirror", name, "--all-topics"],
            )
        });
        let all = everywhere(topics);
        let accepted = produce_until_accepted(tarn.port(), topics, all, started, REMOVE_LIMIT);
        (accepted, tool.join())
    });
    match tool {
        Ok(output) if output.code == 0 => {}
        Ok(output) => bail!("removing the mirror {name} failed: {output:?}"),
        Err(_) => bail!("the tool could not be run"),
    }
    let accepted = accepted?;
    Ok((accepted.first.as_secs_f64(), accepted.all.as_secs_f64()))
}
