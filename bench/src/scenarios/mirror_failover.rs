//! X11: how long it takes to make many mirrored partitions writable when the source is dead.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde_json::Value;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::scale::{
    Wanted, count, create_in_steps, everywhere, last, produce_until_accepted, raise_limits, topics,
};
use crate::goals::measure;
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};

/// Partitions of a topic at the source.
const PARTITIONS_PER_TOPIC: u64 = 100;
/// Partitions made by one request at the source.
const CREATED_AT_ONCE: i32 = 1_000;
const FAILOVER_SIZES: [(&str, u64); 2] =
    [("1,000 partitions", 1_000), ("10,000 partitions", 10_000)];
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
    fn create(ctx: &Ctx, source: &Tarn, case: &'static str, partitions: u64) -> Result<Self> {
        let name = format!("of{partitions}");
        let partitions = ctx.scaled(partitions, 20);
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
    fn mirror(&self, ctx: &Ctx, source: &Tarn, tarn: &Tarn) -> Result<()> {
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
        "Tarn mirrors 1,000 and 10,000 partitions of another Tarn, one record in each, in two \
         mirrors. The source is killed with SIGKILL. Then each mirror in turn is removed with the \
         command line tool, and a raw client tries to produce to every one of its partitions all \
         the time. The figure runs from the start of the tool's process to the accepted produce \
         in the partition that came last."
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        raise_limits(ctx);
        let source = ctx.tarn(&[]);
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
    source: Tarn,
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
            let seconds = fail_over(&tarn, &held.name, &held.topics)?;
            samples.push(Sample::new("X11", held.case, measure::SECONDS, seconds));
        }
        Ok(samples)
    }
}

/// Removes a mirror's topics; seconds until every partition accepted a record.
fn fail_over(tarn: &Tarn, name: &str, topics: &[Wanted]) -> Result<f64> {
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
    Ok(accepted?.as_secs_f64())
}
