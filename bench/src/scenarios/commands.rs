//! Z3: how the CPU time of each command grows from 200 to 2,000 topics and groups.

use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use kafka_protocol::records::Compression;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::process::{self, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::{http, tarn};

use super::cluster::{self, SETTLE_LIMIT};
use crate::goals::measure::{GROWTH, PROCESSOR_S};
use crate::mirroring::groups;
use crate::mirroring::wire::{self, Topic};
use crate::process::{Meter, children_cpu_s};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE, Rounds, Sample, Scenario, Side};

const GOAL: &str = "Z3";
const SMALL_TOPICS: u64 = 200;
const CLUSTERS: [(&str, usize); 2] = [("one-node", 1), ("three-nodes", 3)];
/// The growth of a command that stays below this is noise, and cannot be the worst.
const SIGNIFICANT_CPU_S: f64 = 0.1;
/// Nodes that use less than this share of a core each have finished the previous command.
const IDLE_SHARE: f64 = 0.05;
const IDLE_WINDOW: Duration = Duration::from_millis(250);

/// The console's pages, and the requests that each makes below `/api/v1`.
const PAGES: [(&str, &[&str]); 8] = [
    ("cluster", &["cluster"]),
    // These share a status that the console caches.
    (
        "topics",
        &["mirrors", "mirrors/m/topics", "mirrors/m/topics/t0"],
    ),
    ("check", &["mirrors/m/check"]),
    (
        "settings",
        &[
            "mirrors/m/configs",
            "mirrors/m/policy",
            "mirrors/m/source-topics",
        ],
    ),
    ("groups", &["mirrors/m/groups"]),
    ("history", &["mirrors/m/history"]),
    ("recovery", &["mirrors/m/drills", "mirrors/m/archive"]),
    ("report", &["mirrors/m/samples", "mirrors/m/report"]),
];

/// The scenario.
#[derive(Debug)]
pub struct Commands;

impl Scenario for Commands {
    fn name(&self) -> &'static str {
        "commands"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    fn about(&self) -> &'static str {
        "A Kafka has 200 or 2,000 topics of one partition with a few records, and a group for \
         each. New clusters of one and of three nodes run the verbs of kafka-mirrors.sh, a \
         switchover, and a standby with its console, an undo, a failover and a failback. Each \
         command starts when the nodes are idle. Its CPU time is that of its process and of the \
         nodes while it runs, less what the nodes use when idle. The worst growth is that of the \
         commands that need at least 0.1 s for 2,000 topics."
    }

    fn rows(&self) -> Vec<&'static str> {
        CLUSTERS.map(|(row, _)| row).to_vec()
    }

    fn setup(&self, _: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Self))
    }
}

impl Rounds for Commands {
    fn round(&mut self, ctx: &Ctx, _: Side) -> Result<Vec<Sample>> {
        let topics = ctx.scaled(SMALL_TOPICS, 2);
        let mut samples = Vec::new();
        let mut worst = 0.0_f64;
        for (row, nodes) in CLUSTERS.into_iter().filter(|(row, _)| ctx.runs_row(row)) {
            let small = measure(ctx, nodes, topics)?;
            let large = measure(ctx, nodes, 10 * topics)?;
            for ((name, small), (_, large)) in small.into_iter().zip(large) {
                let case = format!("{name}, {row}");
                samples.extend([
                    Sample::new(GOAL, format!("{case}, small"), PROCESSOR_S, small),
                    Sample::new(GOAL, &case, PROCESSOR_S, large),
                    Sample::new(GOAL, &case, GROWTH, large / small),
                ]);
                if large >= SIGNIFICANT_CPU_S {
                    worst = worst.max(large / small);
                }
            }
        }
        samples.push(Sample::new(GOAL, "worst", GROWTH, worst));
        Ok(samples)
    }
}

/// The CPU seconds of each command.
fn measure(ctx: &Ctx, nodes: usize, topics: u64) -> Result<Vec<(String, f64)>> {
    ctx.progress(format!("{topics} topics, {nodes} nodes"));
    let topics = Vec::from_iter((0..topics).map(|index| Topic::new(format!("t{index}"), 1)));
    // Kafka maps two indexes of this size for each partition.
    let small_indexes = [("log.index.size.max.bytes", "4096")];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &small_indexes);
    wire::create_topics(kafka.port(), &topics, &[])?;
    produce(&[kafka.port()], &topics)?;
    let mut client = RawClient::connect(kafka.port())?;
    for topic in &topics {
        groups::commit(&mut client, &format!("group-{}", topic.name), topic, 1);
    }

    let mut costs = Vec::new();
    // Only the last one changes the source.
    for story in [kip_verbs, switchover, standby] {
        let mut site = Site::start(ctx, nodes, &kafka, &topics)?;
        story(&mut site)?;
        site.cluster.check_healthy();
        costs.append(&mut site.costs);
    }
    Ok(costs)
}

/// Appends two records to each partition, on whichever of these brokers leads it.
fn produce(ports: &[u16], topics: &[Topic]) -> Result<()> {
    let values = [Bytes::from_static(b"read"), Bytes::from_static(b"unread")];
    let batch = wire::batch(&values, Compression::None)?;
    let clients = ports.iter().map(|port| RawClient::connect(*port));
    let mut clients = clients.collect::<Result<Vec<_>>>()?;
    for topic in topics {
        let send = |client| wire::produce_safely(client, &topic.name, 0, batch.clone()).is_ok();
        ensure!(clients.iter_mut().any(send), "{topic:?} rejects records");
    }
    Ok(())
}

fn kip_verbs(site: &mut Site<'_>) -> Result<()> {
    for (verb, options) in [
        ("--create", "--mirror m --mirror-config source.properties"),
        ("--add", "--mirror m --topic t.* --wait"),
        ("--list", ""),
        ("--describe", "--mirror m"),
        (
            "--alter",
            "--mirror m --add-config mirror.fetch.linger.ms=9",
        ),
        ("--pause", "--mirror m --topic t.* --wait"),
        ("--resume", "--mirror m --topic t.* --wait"),
        ("--recover", "--mirror m"),
        ("--remove", "--mirror m --topic t.* --wait"),
        ("--delete", "--mirror m"),
    ] {
        let line = format!("mirrors {verb} {options}");
        site.measure(&format!("kafka-mirrors.sh {verb}"), |it| it.run(&line))?;
    }
    Ok(())
}

fn switchover(site: &mut Site<'_>) -> Result<()> {
    site.run("mirror create m --config-file source.properties")?;
    site.command("add", "m --all")?;
    site.command("promote", "m --all --yes --no-fence --quiet-period 1s")
}

fn standby(site: &mut Site<'_>) -> Result<()> {
    let source = site.kafka.bootstrap();
    let setup = format!("m --source {source} --config-file points.properties --offset-gap 0");
    site.command("setup", &setup)?;
    // Only for the topics that are listed does the command wait.
    let file = site.scratch.path().join("m.yaml");
    let names = Vec::from_iter(site.topics.iter().map(|topic| topic.name.as_str()));
    let (chosen, names) = (fs::read_to_string(&file)?, names.join(", "));
    fs::write(file, format!("{chosen}    topics: [{names}]\n"))?;
    site.command("apply", "m.yaml")?;
    site.await_copy(wire::log_ends)?;
    site.command("verify", "m")?;
    site.run("mirror check m --wait 2m")?;
    site.command("check", "m")?;
    site.command("status", "m")?;
    site.command("status --groups", "m")?;
    site.command("drill create", "m")?;
    for (page, paths) in PAGES {
        let load = |site: &Site<'_>| paths.iter().try_for_each(|path| site.get(path));
        site.measure(&format!("console {page}"), load)?;
    }
    site.command("drill delete", "m --yes")?;
    site.command("report", "m")?;

    // Further points at the short interval would be charged to the long commands.
    site.run("mirror config m --unset mirror.archive.point.interval.ms")?;
    // An application deletes a record of each topic by mistake.
    let before = jiff::Timestamp::now();
    let mut client = RawClient::connect(site.kafka.port())?;
    for topic in site.topics {
        wire::delete_records(&mut client, topic, 1)?;
    }
    site.await_copy(wire::log_starts)?;
    let undo = format!("m --all --yes --accept-repeats --since {before:.3}");
    site.command("undo", &undo)?;
    site.await_copy(wire::log_ends)?;

    // The failover loses what the source receives during the pause.
    site.command("pause", "m --all")?;
    produce(&[site.kafka.port()], site.topics)?;
    site.command("failover", "m --all --yes")?;
    produce(&site.ports, site.topics)?;
    site.command("salvage", "m --all")?;
    site.command("failback", "m --all --yes --quiet-period 1s")?;
    // It is the last, because its copies would be new topics for the failback.
    site.command("restore", &format!("m --all --to {before:.3}"))
}

/// A new cluster, its source, and the CPU seconds of the commands that it has run.
struct Site<'a> {
    ctx: &'a Ctx,
    kafka: &'a Kafka,
    topics: &'a [Topic],
    cluster: TarnCluster,
    ports: Vec<u16>,
    console_port: u16,
    /// The working directory of the commands.
    scratch: Scratch,
    costs: Vec<(String, f64)>,
}

impl<'a> Site<'a> {
    fn start(ctx: &'a Ctx, nodes: usize, kafka: &'a Kafka, topics: &'a [Topic]) -> Result<Self> {
        let scratch = ctx.scratch("commands");
        let source = format!("bootstrap.servers={}", kafka.bootstrap());
        fs::write(scratch.path().join("source.properties"), source)?;
        let points = "mirror.archive.point.interval.ms=5000";
        fs::write(scratch.path().join("points.properties"), points)?;

        let (placements, console_port) = (placements(nodes), free_port());
        let ports = Vec::from_iter(placements.iter().map(|it| it.port));
        let cluster = TarnCluster::start_each(placements, |placement, _| {
            let settings = Settings::default()
                .with("", DEFAULTS_THAT_TESTS_CHANGE.iter().copied())
                .set("default.replication.factor", nodes)
                .set("offsets.topic.replication.factor", nodes)
                .set("min.insync.replicas", nodes.min(2));
            match placement.id {
                1 => settings.set(
                    "console.listener",
                    format!("http://127.0.0.1:{console_port}"),
                ),
                _ => settings,
            }
        });
        Ok(Self {
            ctx,
            kafka,
            topics,
            cluster,
            ports,
            console_port,
            scratch,
            costs: Vec::new(),
        })
    }

    /// Runs `tarn LINE`, which must succeed.
    fn run(&self, line: &str) -> Result<()> {
        let mut command = Command::new(tarn::program());
        command
            .args(line.split_whitespace())
            .args(["--bootstrap-server", &self.cluster.bootstrap()])
            .current_dir(self.scratch.path());
        let output = process::run(command, SETTLE_LIMIT)?;
        ensure!(output.code == 0, "tarn {line} failed: {output:?}");
        Ok(())
    }

    fn get(&self, path: &str) -> Result<()> {
        let line = format!("GET /api/v1/{path}");
        let stream = http::connect(self.console_port)?;
        let response = http::exchange(stream, &line, &["Host: localhost"]);
        let response = response.map_err(|error| anyhow!(error))?;
        ensure!(response.status == 200, "{line} failed: {response:?}");
        Ok(())
    }

    /// Waits until the cluster has reached these offsets of the source.
    fn await_copy(&mut self, offsets: cluster::Offsets) -> Result<()> {
        let wanted = offsets(&mut RawClient::connect(self.kafka.port())?, self.topics)?;
        cluster::await_offsets(&mut self.cluster, self.topics, offsets, &wanted);
        Ok(())
    }

    /// Measures `tarn mirror VERB OPTIONS`.
    fn command(&mut self, verb: &str, options: &str) -> Result<()> {
        self.measure(verb, |site| site.run(&format!("mirror {verb} {options}")))
    }

    fn measure(&mut self, name: &str, work: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let pids = cluster::pids(&mut self.cluster);
        let idle_share = await_idle(&pids).with_context(|| format!("before {name}"))?;
        let (meter, children_before_s) = (Meter::start(&pids), children_cpu_s()?);
        work(self)?;
        let (nodes_s, wall_s) = meter.read();
        let own_s = children_cpu_s()? - children_before_s;
        let idle_s = nodes_s.min(idle_share * wall_s);
        self.ctx.progress(format!(
            "{name}: {own_s:.3} CPU s, and {nodes_s:.3} on the nodes ({idle_s:.3} idle), \
             in {wall_s:.1} s"
        ));
        self.costs.push((name.to_owned(), own_s + nodes_s - idle_s));
        Ok(())
    }
}

/// Waits until the nodes are idle, and returns the share of a core that they use then.
fn await_idle(pids: &[u32]) -> Result<f64> {
    let share = || {
        let meter = Meter::start(pids);
        thread::sleep(IDLE_WINDOW);
        let (cpu_s, wall_s) = meter.read();
        cpu_s / wall_s
    };
    let started = Instant::now();
    loop {
        let first = share();
        if first < IDLE_SHARE * pids.len() as f64 {
            // The first window can have the end of the previous command.
            return Ok(first.min(share()));
        }
        ensure!(started.elapsed() < SETTLE_LIMIT, "the nodes stay busy");
    }
}
