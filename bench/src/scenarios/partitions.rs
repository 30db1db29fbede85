//! Z2: the periodic work, the restart and the failover of three replicas with the file of `setup`,
//! at two numbers of partitions.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::records::Compression;
use tarn_tests::cluster::{TarnCluster, partitions};
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::cluster::{NODES, SETTLE_LIMIT, await_offsets, pids};
use super::scale::{self, Wanted};
use crate::disk;
use crate::goals::{PARTITION_CASES, measure};
use crate::mirroring::commands::{self, MIRROR};
use crate::mirroring::groups;
use crate::mirroring::observe::{Reader, Schedule, Writer};
use crate::mirroring::wire::{self, Topic};
use crate::process::{Meter, Usage};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE, Rounds, Sample, Scenario, Side};

const GOAL: &str = "Z2";
/// The row and the partitions of each of [`PARTITION_CASES`].
const SIZES: [(&str, u64); 2] = [("small", 2_000), ("large", 20_000)];
const PARTITIONS_PER_TOPIC: u64 = 100;
const CREATED_AT_ONCE: i32 = 1_000;
/// The name of the topic and of the group whose delays are measured.
const PROBE: &str = "probe";
const PROBE_TICK: Duration = Duration::from_millis(20);
const COMMITS: i64 = 5;
/// Not a multiple of a second, so that the commits fall at different points of a periodic task.
const COMMIT_PAUSE: Duration = Duration::from_millis(1_370);
/// For the first verification, and for the next checkpoint, which syncs the new logs.
const SETTLE_MS: u64 = 75_000;
/// The interval of a mirror's metadata refresh, so that every window has one.
const IDLE_MS: u64 = 30_000;
/// The followers move their log starts after the leaders.
const FOLLOWERS_MS: u64 = 15_000;
const RESTARTED: i32 = 3;

/// The scenario.
#[derive(Debug)]
pub struct Partitions;

impl Scenario for Partitions {
    fn name(&self) -> &'static str {
        "partitions"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn rows(&self) -> Vec<&'static str> {
        SIZES.map(|(row, _)| row).to_vec()
    }

    fn about(&self) -> &'static str {
        "Three new nodes mirror 2,000 or 20,000 partitions with three replicas and the file that \
         their own setup command writes. The source is one Tarn, with topics of 100 \
         partitions, a record in each partition, a group for each topic and a transactional id. \
         75 s after the copy has caught up, the idle CPU of all nodes is measured for 30 s. Five \
         offset commits are timed until OffsetFetch returns them. The source then deletes the \
         records of all partitions, while a probe topic gets 50 records per second; their longest \
         lag counts until 15 s after all leaders have moved their log starts. One node is stopped \
         and started: the CPU of the others counts from the stop, and its own from the start, \
         until all replicas are in sync. Last, the CPU of the nodes is measured during a \
         consistent failover, with the source running."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        ctx.scaled(5_000_000_000, 500_000_000)
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        scale::raise_limits(ctx);
        let mut sources = Vec::new();
        for ((row, partitions), case) in SIZES.into_iter().zip(PARTITION_CASES) {
            if ctx.runs_row(row) {
                sources.push((case, Source::start(ctx, partitions)?));
            }
        }
        Ok(Box::new(Sources(sources)))
    }
}

struct Sources(Vec<(&'static str, Source)>);

impl Rounds for Sources {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        let mut sizes = Vec::new();
        for (case, source) in &self.0 {
            ctx.progress(case);
            let figures = source.measure(ctx)?;
            samples.extend(figures.map(|(name, value)| Sample::new(GOAL, *case, name, value)));
            sizes.push(figures);
        }
        if let [small, large] = sizes[..] {
            for ((name, small), (_, large)) in small.into_iter().zip(large) {
                samples.push(Sample::new(GOAL, name, measure::GROWTH, large / small));
            }
        }
        Ok(samples)
    }
}

struct Source {
    tarn: Tarn,
    wanted: Vec<Wanted>,
    topics: Vec<Topic>,
    probe: Topic,
}

impl Source {
    fn start(ctx: &Ctx, partitions: u64) -> Result<Self> {
        let partitions = ctx.scaled(partitions, 20);
        ctx.progress(format!("creating {partitions} partitions at the source"));
        let tarn = ctx.tarn(&[]);
        let wanted = scale::topics("many", partitions, PARTITIONS_PER_TOPIC);
        scale::create_in_steps(tarn.port(), &wanted, CREATED_AT_ONCE)?;
        let probe = Topic::new(PROBE, 1);
        wire::create_topics(tarn.port(), slice::from_ref(&probe), &[])?;
        let topics = wanted.iter().map(|it| Topic::new(&it.name, it.partitions));
        Ok(Self {
            topics: topics.collect(),
            tarn,
            wanted,
            probe,
        })
    }

    fn connect(&self) -> Result<RawClient> {
        let client = RawClient::connect(self.tarn.port())?;
        client.set_read_limit(SETTLE_LIMIT)?;
        Ok(client)
    }

    /// Gives every partition a new record, which the group of its topic commits.
    fn refill(&self) -> Result<()> {
        let (port, all) = (self.tarn.port(), scale::everywhere(&self.wanted));
        scale::produce_until_accepted(port, &self.wanted, all, Instant::now(), SETTLE_LIMIT)?;
        let mut client = self.connect()?;
        groups::register_transactional_id(&mut client);
        for topic in &self.topics {
            let ends = wire::log_ends(&mut client, slice::from_ref(topic))?;
            groups::commit(&mut client, &topic.name, topic, ends[0]);
        }
        for _ in 0..COMMITS {
            let batch = wire::batch(&[Bytes::from_static(b"probe")], Compression::None)?;
            wire::produce_safely(&mut client, PROBE, 0, batch)?;
        }
        Ok(())
    }

    /// Returns each measure with its value.
    fn measure(&self, ctx: &Ctx) -> Result<[(&'static str, f64); 5]> {
        self.refill()?;
        let mut cluster = TarnCluster::start(DEFAULTS_THAT_TESTS_CHANGE);
        let bootstrap = cluster.bootstrap();
        let configs = commands::set_up(&bootstrap, &self.tarn.bootstrap(), "")?;
        ctx.remark(format!("setup wrote {configs}"));
        let ends = wire::log_ends(&mut self.connect()?, &self.topics)?;
        await_offsets(&mut cluster, &self.topics, wire::log_ends, &ends);
        self.await_in_sync(&mut cluster);
        commands::await_point(&bootstrap)?;
        disk::sync()?;
        thread::sleep(Duration::from_millis(ctx.scaled(SETTLE_MS, 1_000)));

        let idle = profiled(ctx, &mut cluster, "idle", |cluster| {
            let meter = Meter::start(&pids(cluster));
            thread::sleep(Duration::from_millis(ctx.scaled(IDLE_MS, 1_000)));
            let (cpu_s, wall_s) = meter.read();
            Ok(100.0 * cpu_s / wall_s)
        })?;
        let commit = profiled(ctx, &mut cluster, "commit", |it| self.slowest_commit(it))?;
        let lag = profiled(ctx, &mut cluster, "starts", |it| self.move_starts(ctx, it))?;
        let restart = profiled(ctx, &mut cluster, "restart", |it| self.restart(it))?;
        commands::await_point(&bootstrap)?;
        let failover = profiled(ctx, &mut cluster, "failover", |cluster| {
            let meter = Meter::start(&pids(cluster));
            let line = format!("failover {MIRROR} --all --consistent --yes --timeout 5m");
            commands::run(&bootstrap, &line)?;
            Ok(meter.read().0)
        })?;
        cluster.check_healthy();
        Ok([
            (measure::PERCENT_OF_A_CORE, idle),
            (measure::COMMIT_AGE_S, commit),
            (measure::LONGEST_LAG_S, lag),
            (measure::RESTART_PROCESSOR_S, restart),
            (measure::FAILOVER_PROCESSOR_S, failover),
        ])
    }

    /// Waits for one topic at a time, so that the questions cost the cluster little.
    fn await_in_sync(&self, cluster: &mut TarnCluster) {
        let address = cluster.node(1).address();
        for topic in self.topics.iter().chain([&self.probe]) {
            wait::until(SETTLE_LIMIT, "all replicas are in sync", || {
                let all = partitions(address, &topic.name).map_err(|e| format!("{e:#}"))?;
                match all.iter().find(|it| it.isr_nodes.len() < NODES) {
                    Some(behind) => Err(format!("{}: {behind:?}", topic.name)),
                    None => Ok(()),
                }
            });
        }
    }

    /// The longest time from a commit on the source until the mirror returns it, in seconds.
    fn slowest_commit(&self, cluster: &mut TarnCluster) -> Result<f64> {
        let mut source = self.connect()?;
        let end = wire::log_ends(&mut source, slice::from_ref(&self.probe))?[0];
        let coordinator = cluster.coordinator(PROBE);
        let mut mirror = RawClient::connect(cluster.node(coordinator).port())?;
        let mut slowest = Duration::ZERO;
        for offset in end - COMMITS + 1..=end {
            groups::commit(&mut source, PROBE, &self.probe, offset);
            let committed = Instant::now();
            wait::until(
                SETTLE_LIMIT,
                "the offset is synced",
                || match groups::committed(&mut mirror, PROBE, PROBE) {
                    Ok(synced) if synced == offset => Ok(()),
                    other => Err(format!("{other:?}, not {offset}")),
                },
            );
            slowest = slowest.max(committed.elapsed());
            thread::sleep(COMMIT_PAUSE);
        }
        Ok(slowest.as_secs_f64())
    }

    /// The longest lag of a new record while all log starts move, in seconds.
    fn move_starts(&self, ctx: &Ctx, cluster: &mut TarnCluster) -> Result<f64> {
        let probes = slice::from_ref(&self.probe);
        let mut source = self.connect()?;
        let start = wire::log_ends(&mut source, probes)?[0];
        let ends = wire::log_ends(&mut source, &self.topics)?;
        let leader = cluster.leader(PROBE, 0);
        let clock = Instant::now();
        let position = vec![(PROBE.to_owned(), 0, start)];
        let reader = Reader::start(cluster.node(leader).port(), position, clock)?;
        let schedule = Schedule {
            tick: PROBE_TICK,
            ..Schedule::stream(&self.probe, 0)
        };
        let writer = Writer::start(self.tarn.port(), schedule, clock)?;
        // One topic at a time, so that the source serves the probe in between.
        for topic in &self.topics {
            wire::delete_records(&mut source, topic, wire::LATEST)?;
        }
        await_offsets(cluster, &self.topics, wire::log_starts, &ends);
        thread::sleep(Duration::from_millis(ctx.scaled(FOLLOWERS_MS, 1_000)));
        let window = Duration::ZERO..clock.elapsed();
        let end = start + i64::try_from(writer.stop()?)?;
        await_offsets(cluster, probes, wire::log_ends, &[end]);
        Ok(reader.stop(&window)?.quantile_ms(1.0) / 1e3)
    }

    /// The CPU seconds of all nodes until a restarted one is in sync.
    fn restart(&self, cluster: &mut TarnCluster) -> Result<f64> {
        let stopped = cluster.node(RESTARTED).process().id();
        let mut others = pids(cluster);
        others.retain(|pid| *pid != stopped);
        let meter = Meter::start(&others);
        let node = cluster.node(RESTARTED);
        node.process().terminate();
        let status = node.process().wait(SETTLE_LIMIT)?;
        ensure!(status.success(), "the node stopped with {status}");
        let address = cluster.node(1).address();
        wait::until(SETTLE_LIMIT, "the node has left the ISR", || {
            let all = partitions(address, PROBE).map_err(|e| format!("{e:#}"))?;
            let has_left = all.iter().all(|it| it.isr_nodes.len() < NODES);
            has_left.then_some(()).ok_or_else(|| format!("{all:?}"))
        });
        cluster.node(RESTARTED).launch_again();
        self.await_in_sync(cluster);
        let started = cluster.node(RESTARTED).process().id();
        Ok(meter.read().0 + Usage::of(&[started]).processor_s)
    }
}

/// Runs a phase, and takes a profile of the first node if profiles are wanted.
fn profiled(
    ctx: &Ctx,
    cluster: &mut TarnCluster,
    name: &str,
    phase: impl FnOnce(&mut TarnCluster) -> Result<f64>,
) -> Result<f64> {
    let pid = cluster.node(1).process().id();
    let value = ctx.profiled(Some(pid), &format!("partitions-{name}"), || phase(cluster))?;
    ctx.progress(format!("{name}: {value:.2}"));
    Ok(value)
}
