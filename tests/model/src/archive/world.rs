//! The clusters and the bucket of a run, and what the model knows about them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::bucket::{BUCKET_PORT, Bucket, PRIMARY};
use super::claims::{Branch, Claim};
use super::history::{Mark, Partition, State};
use super::plan::Plan;
use crate::cluster::{Cluster, text};
use crate::incident::Faults;
use crate::random::Random;
use crate::requests::{Admin, Fault, MIRROR, Result, TOPIC};
use crate::run::STEP_LOG;
use crate::scenario::{Scenario, Topology};
use crate::state::Side;

/// How long a cluster may take to do what the model requires.
const TIMEOUT: Duration = Duration::from_secs(90);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(3);

/// Idle traffic is most of the cost of a run, and each write begins a segment.
const COMMON: &str = "\
replica.fetch.wait.max.ms=1500
replica.lag.time.max.ms=8000
broker.heartbeat.interval.ms=800
broker.session.timeout.ms=2500
mirror.state.topic.num.partitions=1
mirror.metadata.refresh.interval.ms=2000
log.retention.ms=-1
log.retention.check.interval.ms=1000
log.cleaner.backoff.ms=700
log.cleaner.min.cleanable.ratio=0
archive.local.min.free.percent=0
archive.upload.interval.ms=300
";
pub(super) const TOPIC_CONFIGS: &[(&str, &str)] = &[("segment.ms", "1"), ("retention.ms", "-1")];

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) host: &'a dyn Faults,
    pub(super) bucket: &'a Bucket,
    pub(super) dir: &'a Path,
    pub(super) source: Cluster<'a>,
    pub(super) destination: Cluster<'a>,
    /// The nodes of the destination that are not lost for good.
    pub(super) nodes: BTreeSet<i32>,
    pub(super) down: Option<i32>,
    /// A further broker that has the topic's only replica.
    pub(super) new_broker: Option<i32>,
    /// Every state of the topic on the destination. The last one is current.
    pub(super) states: Vec<State>,
    pub(super) marks: Vec<Mark>,
    /// The state of the source while the topic is writable on the destination.
    pub(super) abandoned: Option<State>,
    /// The topic was truncated to mirror it again, so each compacted replica needs a repair.
    pub(super) was_truncated: bool,
    pub(super) drill: Option<State>,
    pub(super) window_ms: i64,
    pub(super) last_id: u32,
    pub(super) random: Random,
    step_log: File,
    bucket_log: File,
}

/// The simulated time of day.
pub(super) fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// A time as an argument of a command.
pub(crate) fn time_argument(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms)
        .expect("a recent time")
        .to_string()
}

fn topology(nodes: i32) -> Topology {
    Topology {
        brokers: nodes,
        controllers: nodes,
        separate_roles: false,
        dynamic_quorum: false,
    }
}

pub(super) fn scenario(plan: &Plan, nodes: i32, bucket: &str) -> Scenario {
    let mut lines = vec![format!("{COMMON}mirror.enable={}", plan.mode.has_mirror())];
    if plan.mode.has_bucket() {
        lines.extend([
            format!("archive.url=s3://{bucket}"),
            format!("archive.s3.endpoint=http://127.0.0.1:{BUCKET_PORT}"),
            "archive.s3.access.key.id=simulated".into(),
            "archive.s3.secret.access.key=simulated".into(),
            "log.local.retention.bytes=1".into(),
        ]);
    }
    lines.extend_from_slice(&plan.configs);
    let configs = [format!("{COMMON}mirror.enable=false"), lines.join("\n")];
    Scenario::of_clusters([topology(1), topology(nodes)], configs)
}

/// The JSON of `tarn mirror`, or its error.
pub(super) fn query(cluster: &Cluster<'_>, line: &str) -> Result<Value> {
    let output = cluster.mirror(&format!("{line} --json"))?;
    let json: Value = serde_json::from_str(&output.stdout).map_err(|_| output.stderr)?;
    match output.code {
        0 => Ok(json),
        code => Err(format!("exit {code}: {}", json["error"]["message"])),
    }
}

impl<'a> World<'a> {
    pub(super) fn start(
        plan: &'a Plan,
        host: &'a dyn Faults,
        bucket: &'a Bucket,
        dir: &'a Path,
    ) -> Result<Self> {
        let scenario = scenario(plan, plan.nodes, PRIMARY);
        let format = |side| Cluster::format(side, &scenario, host, dir).map_err(text);
        let empty = State {
            since_ms: now_ms(),
            is_compacted: false,
            partitions: vec![Partition::default(); plan.partitions],
        };
        let mut world = Self {
            plan,
            host,
            bucket,
            dir,
            source: format(Side::A)?,
            destination: format(Side::B)?,
            nodes: (1..=plan.nodes).collect(),
            down: None,
            new_broker: None,
            states: vec![empty],
            marks: Vec::new(),
            abandoned: None,
            was_truncated: false,
            drill: None,
            window_ms: Plan::WINDOW_MS,
            last_id: 0,
            random: Random(!plan.seed),
            step_log: File::create(dir.join(STEP_LOG)).map_err(text)?,
            bucket_log: File::create(dir.join("bucket.log")).map_err(text)?,
        };
        world.note(&format!(
            "{:?}, {} nodes, {:?}",
            plan.mode, plan.nodes, plan.configs
        ));
        if plan.mode.has_mirror() {
            world.source.inject(1, Fault::Up)?;
        }
        for node in 1..=plan.nodes {
            world.destination.inject(node, Fault::Up)?;
        }
        world.await_in_sync()?;
        let create = Admin::CreateTopic(TOPIC.into(), plan.partitions, TOPIC_CONFIGS);
        world.available("create the topic", || world.writable().admin(&create))?;
        match plan.mode.has_mirror() {
            true => world.create_mirror()?,
            false => world.set_topic_config("remote.storage.enable", "true")?,
        }
        Ok(world)
    }

    fn create_mirror(&self) -> Result {
        let mode = self.plan.mode;
        let window_ms = if mode.has_archive() {
            self.window_ms
        } else {
            0
        };
        let words = [
            format!("create {MIRROR} --source {}", self.source.address(1)),
            format!("mirror.archive.retention.ms={window_ms}"),
            format!("mirror.remote.storage.enable={}", mode.is_tiered()),
            "mirror.archive.point.interval.ms=1000".into(),
            // The check would reject the promote of a tiered topic while its bucket is broken.
            "mirror.promote.require.check=false".into(),
        ];
        self.complete(&words.join(" --set "))?;
        self.add_topic()
    }

    pub(super) fn add_topic(&self) -> Result {
        let replicas = self.nodes.len();
        self.complete(&format!(
            "add {MIRROR} {TOPIC} --replication-factor {replicas}"
        ))
    }

    /// Starts an empty cluster with this bucket. Dropping it kills its node.
    pub(super) fn start_spare(&self, bucket: &str) -> Result<Cluster<'a>> {
        let scenario = scenario(self.plan, 1, bucket);
        let mut spare = Cluster::format_spare(&scenario, self.host, self.dir).map_err(text)?;
        spare.inject(1, Fault::Up)?;
        self.available("start a new cluster", || spare.check_in_sync())?;
        Ok(spare)
    }

    pub(super) fn is_mirroring(&self) -> bool {
        self.plan.mode.has_mirror() && self.abandoned.is_none()
    }

    /// The cluster that the applications use.
    pub(super) fn writable(&self) -> &Cluster<'a> {
        match self.is_mirroring() {
            true => &self.source,
            false => &self.destination,
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = i32> {
        self.nodes
            .iter()
            .copied()
            .filter(|node| Some(*node) != self.down)
    }

    pub(super) fn state(&self) -> &State {
        self.states.last().expect("there is an initial state")
    }

    /// A copy of the current state for a change that begins now.
    pub(super) fn next_state(&self) -> State {
        State {
            since_ms: now_ms(),
            ..self.state().clone()
        }
    }

    pub(super) fn note(&self, text: &str) {
        let line = format!("{:7.3}s {text}\n", self.host.now().as_secs_f64());
        (&self.step_log)
            .write_all(line.as_bytes())
            .expect("a writable step log");
    }

    pub(super) fn reach_if(&self, is_reached: bool, branch: Branch) {
        if is_reached {
            self.note(&branch.line());
        }
    }

    /// Writes out what the bucket has seen since the last call.
    pub(super) fn log_bucket(&self) -> Result {
        let mut store = self.bucket.lock();
        for branch in std::mem::take(&mut store.reached) {
            self.note(&branch.line());
        }
        let lines = String::from_iter(store.log.drain(..).map(|line| line + "\n"));
        (&self.bucket_log).write_all(lines.as_bytes()).map_err(text)
    }

    /// Waits for a condition. A timeout violates `claim`.
    pub(super) fn eventually<T>(
        &self,
        claim: Claim,
        goal: &str,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let began = self.host.now();
        loop {
            self.source.check_running()?;
            self.destination.check_running()?;
            let waited = self.host.now() - began;
            match attempt() {
                Ok(value) => return Ok(value),
                Err(error) if waited > TIMEOUT => {
                    return Err(claim.violated(format!("failed to {goal}: {error}")));
                }
                Err(_) => self
                    .host
                    .sleep((waited / 3).clamp(BACKOFF_MIN, BACKOFF_MAX)),
            }
        }
    }

    /// Retries a request as a client would.
    pub(super) fn available<T>(&self, goal: &str, attempt: impl FnMut() -> Result<T>) -> Result<T> {
        self.eventually(Claim::Availability, goal, attempt)
    }

    /// Runs `tarn mirror` on the destination until it succeeds.
    pub(super) fn complete(&self, line: &str) -> Result {
        self.available(line, || query(&self.destination, line).map(drop))
    }
}
