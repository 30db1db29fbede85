//! The two clusters of an incident, and what the model knows about them.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::ops::{Index, IndexMut};
use std::path::Path;
use std::time::Duration;

use super::claims::Claim;
use super::faults::{Faults, Interruption};
use super::plan::{Command, Partial, Plan, Shape, Step};
use crate::cluster::{Cluster, text};
use crate::ledger::Ledger;
use crate::requests::{Admin, Fault, MIRROR, Record, Result, TOPIC};
use crate::run::STEP_LOG;
use crate::scenario::{Scenario, Topology};
use crate::state::Side;

/// A local topic of the destination, with a partition for each broker.
pub(super) const PROBE_TOPIC: &str = "probe";
pub(super) const MIRROR_CONFIG: &str = "mirror.properties";
pub(super) const MIRROR_YAML: &str = "mirrors.yaml";
/// How long an available cluster may take to do what the model requires.
const TIMEOUT: Duration = Duration::from_secs(120);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Where the topic is in the life of the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    NotMirrored,
    Mirroring,
    Paused,
    FailedOver,
    /// A failback has moved the group, and has not truncated the topic.
    FailedBack,
}

/// One cluster.
pub(super) struct Site<'a> {
    pub(super) cluster: Cluster<'a>,
    pub(super) topology: Topology,
    pub(super) state: Option<Partial>,
    /// The broker that `Nodes::Affected` selects.
    pub(super) affected: i32,
    /// The records of each partition that it has acknowledged with `acks=all`, or served.
    pub(super) known: Vec<Ledger>,
    /// The last offset that the group committed here.
    pub(super) position: Option<i64>,
    requests: Cell<usize>,
}

impl<'a> Site<'a> {
    /// Whether every partition must accept writes, once the cluster has reacted to its state.
    pub(super) fn is_available(&self) -> bool {
        !matches!(self.state, Some(Partial::TooFewInSync | Partial::NoQuorum))
    }

    /// The cluster for one request, which begins at the next broker that is not deposed.
    pub(super) fn client(&self) -> &Cluster<'a> {
        let mut brokers = Vec::from_iter(self.topology.broker_ids());
        if self.state == Some(Partial::DeposedLeader) {
            brokers.retain(|id| *id != self.affected);
        }
        let request = self.requests.replace(self.requests.get() + 1);
        self.cluster.via(brokers[request % brokers.len()])
    }

    /// All brokers, whatever their state, as an operator would list them.
    pub(super) fn bootstrap(&self) -> String {
        let address = |id| self.cluster.address(id).to_string();
        Vec::from_iter(self.topology.broker_ids().map(address)).join(",")
    }
}

/// A write that the source acknowledged with `acks=all`.
pub(super) struct Acknowledged {
    pub(super) time: Duration,
    pub(super) partition: usize,
    pub(super) offset: i64,
}

pub(super) struct World<'a> {
    pub(super) plan: &'a Plan,
    pub(super) host: &'a dyn Faults,
    pub(super) dir: &'a Path,
    sites: [Site<'a>; 2],
    log: File,
    pub(super) phase: Phase,
    /// Some link between the clusters is blocked.
    pub(super) is_disconnected: bool,
    /// A command has truncated records on purpose.
    pub(super) has_truncated: bool,
    pub(super) interruption: Option<(Interruption, usize)>,
    /// Replaces the line of the next command.
    pub(super) advised_line: Option<String>,
    /// Record ids rise in the order of their writes.
    pub(super) last_id: u32,
    /// The last id before the destination took over.
    pub(super) takeover_id: u32,
    /// How the offsets of the two clusters differed after the latest failback.
    pub(super) offset_difference: Option<String>,
    pub(super) acknowledged: Vec<Acknowledged>,
    /// The records of all attempted transactions, with their partitions.
    pub(super) transactions: Vec<(usize, Record)>,
}

/// The timeout of requests and of lagging followers.
pub(super) fn request_timeout(plan: &Plan) -> Duration {
    Duration::from_secs(if plan.default_timeouts { 30 } else { 4 })
}

fn broker_configs(plan: &Plan, side: Side) -> String {
    let timeout_ms = request_timeout(plan).as_millis();
    let mut lines = vec![
        format!("mirror.enable={}", side == Side::B),
        format!("request.timeout.ms={timeout_ms}"),
        format!("replica.lag.time.max.ms={timeout_ms}"),
        "mirror.state.topic.num.partitions=3".into(),
        "mirror.metadata.refresh.interval.ms=3000".into(),
        "log.retention.ms=-1".into(),
        // Neither the archive nor the check may depend on how full the machine's disk is.
        "archive.local.min.free.percent=0".into(),
        "mirror.check.min.disk.free.percent=0".into(),
        // Idle traffic is most of the cost of a run.
        "replica.fetch.wait.max.ms=1500".into(),
        "broker.heartbeat.interval.ms=800".into(),
        "broker.session.timeout.ms=2500".into(),
    ];
    if plan.loses_power() {
        // By default, a power loss may take back mirrored records that consumers have seen.
        lines.push("mirror.visible.after=durable".into());
    }
    if plan.is_distant {
        // A few batches then fill a response or a range.
        lines.push("mirror.fetch.response.max.bytes=600".into());
    }
    lines.extend_from_slice(&plan.configs);
    lines.join("\n")
}

impl<'a> World<'a> {
    pub(super) fn start(plan: &'a Plan, host: &'a dyn Faults, dir: &'a Path) -> Result<Self> {
        let topologies = plan.shapes.map(Shape::topology);
        let configs = Side::BOTH.map(|side| broker_configs(plan, side));
        let mut scenario = Scenario::of_clusters(topologies, configs);
        scenario.has_standby = !matches!(plan.steps[..], [Step::Tour(_)]);
        let site = |side: Side| -> Result<Site<'a>> {
            let topology = topologies[side as usize];
            let mut cluster = Cluster::format(side, &scenario, host, dir).map_err(text)?;
            for node in topology.node_ids() {
                cluster.inject(node, Fault::Up)?;
            }
            Ok(Site {
                cluster,
                topology,
                state: None,
                affected: *topology.broker_ids().start(),
                known: vec![Ledger::default(); plan.partitions],
                position: None,
                requests: Cell::new(0),
            })
        };
        let world = Self {
            plan,
            host,
            dir,
            sites: [site(Side::A)?, site(Side::B)?],
            log: File::create(dir.join(STEP_LOG)).map_err(text)?,
            phase: Phase::NotMirrored,
            is_disconnected: false,
            has_truncated: false,
            interruption: None,
            advised_line: None,
            last_id: 0,
            takeover_id: 0,
            offset_difference: None,
            acknowledged: Vec::new(),
            transactions: Vec::new(),
        };
        let timeout = request_timeout(plan);
        world.note(&format!(
            "{:?}, {} partitions, {timeout:?}",
            plan.shapes, plan.partitions
        ));
        if plan.is_distant {
            world.separate_regions();
        }
        world.write_mirror_files().map_err(text)?;
        world.await_in_sync()?;
        world.create_topic(Side::A, TOPIC, plan.partitions)?;
        world.create_probe_topic()?;
        for side in Side::BOTH {
            world.available(side, "create its offsets topic", Cluster::settings)?;
            if plan.steps.contains(&Step::Transact) {
                let init =
                    |cluster: &Cluster<'_>| cluster.init_transactions(&world.next_transaction());
                world.available(side, "create its transaction log", init)?;
            }
        }
        Ok(world)
    }

    fn write_mirror_files(&self) -> std::io::Result<()> {
        let mut config = format!("bootstrap.servers={}\n", self[Side::A].bootstrap());
        if !self.plan.default_timeouts {
            let timeout_ms = request_timeout(self.plan).as_millis();
            for kind in ["request", "mirror.socket", "socket.connection.setup"] {
                config += &format!("{kind}.timeout.ms={timeout_ms}\n");
            }
        }
        let needs_archive =
            |step: &Step| matches!(step, Step::Run(Command::Restore | Command::Purge));
        if self.plan.steps.iter().any(needs_archive) {
            config += "mirror.archive.retention.ms=600000\nmirror.archive.point.interval.ms=1000\n";
        }
        fs::write(self.dir.join(MIRROR_CONFIG), config)?;
        let mirror = format!("{{config-file: {MIRROR_CONFIG}, topics: [{TOPIC}]}}");
        fs::write(
            self.dir.join(MIRROR_YAML),
            format!("mirrors:\n  {MIRROR}: {mirror}\n"),
        )
    }

    pub(super) fn create_topic(&self, side: Side, topic: &str, partitions: usize) -> Result {
        let request = Admin::CreateTopic(topic.into(), partitions, &[]);
        self.available(side, "create a topic", |cluster| cluster.admin(&request))
    }

    pub(super) fn create_probe_topic(&self) -> Result {
        self.create_topic(
            Side::B,
            PROBE_TOPIC,
            self[Side::B].topology.brokers as usize,
        )
    }

    pub(super) fn await_in_sync(&self) -> Result {
        for side in Side::BOTH {
            self.available(side, "get all nodes in sync", Cluster::check_in_sync)?;
        }
        Ok(())
    }

    /// The side that the applications use.
    pub(super) fn active(&self) -> Side {
        match self.phase {
            Phase::FailedOver => Side::B,
            _ => Side::A,
        }
    }

    pub(super) fn is_mirror(&self) -> bool {
        matches!(self.phase, Phase::Mirroring | Phase::Paused)
    }

    pub(super) fn note(&self, text: &str) {
        let line = format!("{:7.3}s {text}\n", self.host.now().as_secs_f64());
        (&self.log)
            .write_all(line.as_bytes())
            .expect("a writable step log");
    }

    /// Retries as a client would. A timeout violates `claim`.
    pub(super) fn eventually<T>(
        &self,
        claim: Claim,
        side: Side,
        goal: &str,
        mut attempt: impl FnMut(&Cluster<'a>) -> Result<T>,
    ) -> Result<T> {
        let began = self.host.now();
        loop {
            for site in &self.sites {
                site.cluster.check_running()?;
            }
            let waited = self.host.now() - began;
            match attempt(self[side].client()) {
                Ok(value) => return Ok(value),
                Err(error) if waited > TIMEOUT => {
                    return Err(claim.violated(format!("{side:?} failed to {goal}: {error}")));
                }
                Err(_) => self
                    .host
                    .sleep((waited / 4).clamp(BACKOFF_MIN, BACKOFF_MAX)),
            }
        }
    }

    /// Retries a request that any available cluster serves.
    pub(super) fn available<T>(
        &self,
        side: Side,
        goal: &str,
        attempt: impl FnMut(&Cluster<'a>) -> Result<T>,
    ) -> Result<T> {
        self.eventually(Claim::Availability, side, goal, attempt)
    }
}

impl<'a> Index<Side> for World<'a> {
    type Output = Site<'a>;

    fn index(&self, side: Side) -> &Site<'a> {
        &self.sites[side as usize]
    }
}

impl IndexMut<Side> for World<'_> {
    fn index_mut(&mut self, side: Side) -> &mut Self::Output {
        &mut self.sites[side as usize]
    }
}
