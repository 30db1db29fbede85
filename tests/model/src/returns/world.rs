//! The two clusters, their failures, and the step log.

use std::cell::{Cell, RefCell};
use std::fmt::Debug;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::topics::{configs, messages_of};
use crate::cluster::{Cluster, text};
use crate::in_use::{
    self, Clusters, Definition, Message, NO_TIMESTAMP, Outcome, SIZE_LIMIT, Topic, with_option,
};
use crate::incident::{Faults, Link, Shape, TOOL};
use crate::requests::{Admin, Fault, MIRROR, Outage, Record, Result};
use crate::run::STEP_LOG;
use crate::scenario::{Scenario, Topology};
use crate::state::Side;

pub(super) const KAFKA: Side = Side::A;
pub(super) const TARN: Side = Side::B;
/// The time between two retention checks, and between two runs of the cleaner.
pub(super) const CLEANUP_INTERVAL: Duration = Duration::from_secs(2);
/// How long a running cluster may take to serve a request.
const TIMEOUT: Duration = Duration::from_secs(120);
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Longer than a broker's session.
const RESTART_TIME: Duration = Duration::from_secs(3);
/// In this time, every broker replays a change of the metadata.
pub(super) const REPLAY_TIME: Duration = Duration::from_secs(1);
const DISTANT: Link = Link::Distant(Duration::from_millis(35), 1 << 20);

/// Offsets outlast a run, and nothing depends on how full the machine's disk is. The timeouts are
/// those of an incident.
const BROKER_CONFIGS: &str = "\
auto.create.topics.enable=true
log.retention.ms=-1
offsets.retention.minutes=43200
archive.local.min.free.percent=0
request.timeout.ms=4000
replica.lag.time.max.ms=4000
replica.fetch.wait.max.ms=1500
broker.heartbeat.interval.ms=800
broker.session.timeout.ms=2500
mirror.metadata.refresh.interval.ms=3000
";
/// The user in Kafka's ACL never connects, and no listener has logins. The brokers have this line
/// in place of that user's password. The file of `setup` can override it, so it has the line too.
pub(super) const IGNORED_USER: &str = "mirror.check.ignore.names=User:reader-0\n";

impl From<Side> for in_use::Side {
    fn from(side: Side) -> Self {
        match side {
            KAFKA => Self::Kafka,
            TARN => Self::Tarn,
        }
    }
}

fn broker_configs(side: Side) -> String {
    let interval_ms = CLEANUP_INTERVAL.as_millis();
    let can_mirror = side == TARN;
    format!(
        "{BROKER_CONFIGS}{IGNORED_USER}mirror.enable={can_mirror}\n\
         log.cleaner.backoff.ms={interval_ms}\nlog.retention.check.interval.ms={interval_ms}\n"
    )
}

/// The clusters and how they are used, whatever happens to them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Site {
    /// Seeds the scheduler, the nodes and the choices of the applications.
    pub seed: u64,
    pub(super) shapes: [Shape; 2],
    pub(super) has_default_mirror: bool,
    pub(super) has_acls: bool,
    pub(super) has_tenants: bool,
    pub(super) records_per_round: usize,
}

pub(super) struct World<'a> {
    pub(super) site: Site,
    pub(super) host: &'a dyn Faults,
    pub(super) dir: &'a Path,
    clusters: [RefCell<Cluster<'a>>; 2],
    is_kafka_up: Cell<bool>,
    log: File,
}

impl<'a> World<'a> {
    /// The step log begins with the `plan`.
    pub(super) fn start(
        site: Site,
        plan: &dyn Debug,
        host: &'a dyn Faults,
        dir: &'a Path,
    ) -> Result<Self> {
        let topologies = site.shapes.map(Shape::topology);
        let scenario = Scenario::of_clusters(topologies, Side::BOTH.map(broker_configs));
        let format = |side: Side| -> Result<RefCell<Cluster<'a>>> {
            let cluster = Cluster::format(side, &scenario, host, dir).map_err(text)?;
            Ok(RefCell::new(cluster))
        };
        let world = Self {
            site,
            host,
            dir,
            clusters: [format(KAFKA)?, format(TARN)?],
            is_kafka_up: Cell::new(true),
            log: File::create(dir.join(STEP_LOG)).map_err(text)?,
        };
        world.note(&format!("A is Kafka, and B is Tarn. {plan:?}"));
        for side in Side::BOTH {
            world.inject_all(side, Fault::Up)?;
        }
        for side in Side::BOTH {
            world.await_in_sync(side)?;
        }
        Ok(world)
    }

    fn topology(&self, side: Side) -> Topology {
        self.site.shapes[side as usize].topology()
    }

    pub(super) fn is_up(&self, side: Side) -> bool {
        side == TARN || self.is_kafka_up.get()
    }

    pub(super) fn bootstrap(&self, side: Side) -> String {
        let cluster = self.clusters[side as usize].borrow();
        let address = |id| cluster.address(id).to_string();
        Vec::from_iter(self.topology(side).broker_ids().map(address)).join(",")
    }

    /// A command line with the options that every command gets.
    pub(super) fn complete(&self, line: &str) -> String {
        let line = with_option(line, "--json");
        let is_address = |word| matches!(word, "-b" | "--bootstrap-server");
        match line.split(' ').any(is_address) {
            true => line,
            false => format!("{line} -b {}", self.bootstrap(TARN)),
        }
    }

    /// Retries as a client would.
    pub(super) fn retry<T>(
        &self,
        side: Side,
        goal: &str,
        mut attempt: impl FnMut(&Cluster<'a>) -> Result<T>,
    ) -> Result<T> {
        let began = self.host.now();
        loop {
            for cluster in &self.clusters {
                cluster.borrow().check_running()?;
            }
            let waited = self.host.now() - began;
            let result = attempt(&self.clusters[side as usize].borrow());
            match result {
                Ok(value) => return Ok(value),
                Err(error) if waited > TIMEOUT => {
                    return Err(format!("{side:?} failed to {goal}: {error}"));
                }
                Err(_) => self
                    .host
                    .sleep((waited / 4).clamp(BACKOFF_MIN, BACKOFF_MAX)),
            }
        }
    }

    /// Creates a topic on Kafka, with its configs.
    pub(super) fn create_topic(&self, topic: Topic) -> Result {
        let create = Admin::CreateTopic(topic.name().into(), 1, configs(topic));
        self.retry(KAFKA, "create a topic", |cluster| cluster.admin(&create))
    }

    /// The committed records from an offset on, or from the log start if that is higher.
    pub(super) fn read(&self, side: Side, topic: Topic, from: i64) -> Result<Vec<(i64, Record)>> {
        let goal = format!("serve {} from offset {from}", topic.name());
        self.retry(side, &goal, |cluster| {
            let logs = cluster.consume_retained(topic.name())?;
            let mut log = logs.into_iter().next().ok_or("it has no partition")?;
            if log.end < from {
                return Err(format!("its log ends at {}", log.end));
            }
            log.records.retain(|(offset, _)| *offset >= from);
            Ok(log.records)
        })
    }

    pub(super) fn messages_on(&self, side: Side, topic: Topic) -> Result<Vec<Message>> {
        let log = self.read(side, topic, 0)?;
        let records = Vec::from_iter(log.into_iter().map(|(_, record)| record));
        Ok(messages_of(topic, &records, NO_TIMESTAMP))
    }

    fn await_in_sync(&self, side: Side) -> Result {
        self.retry(side, "get all nodes in sync", Cluster::check_in_sync)
    }

    fn inject(&self, side: Side, node: i32, fault: Fault) -> Result {
        self.clusters[side as usize]
            .borrow_mut()
            .inject(node, fault)
    }

    fn inject_all(&self, side: Side, fault: Fault) -> Result {
        let mut nodes = self.topology(side).node_ids();
        nodes.try_for_each(|node| self.inject(side, node, fault))
    }

    /// Puts Kafka into another region than Tarn and the commands.
    pub(super) fn make_kafka_distant(&self) {
        let nodes = self.topology(TARN).node_ids();
        let on_tarn = nodes.map(|node| format!("{TARN:?}{node}"));
        for process in on_tarn.chain([TOOL.to_owned()]) {
            for node in self.topology(KAFKA).node_ids() {
                let on_kafka = format!("{KAFKA:?}{node}");
                self.host.set_link(&on_kafka, &process, DISTANT);
                self.host.set_link(&process, &on_kafka, DISTANT);
            }
        }
    }

    /// The commands and the applications still reach both clusters.
    pub(super) fn break_link(&self) {
        self.note("The link between the clusters breaks");
        for kafka_node in self.topology(KAFKA).node_ids() {
            for tarn_node in self.topology(TARN).node_ids() {
                let on_kafka = format!("{KAFKA:?}{kafka_node}");
                let on_tarn = format!("{TARN:?}{tarn_node}");
                self.host.set_link(&on_kafka, &on_tarn, Link::Blocked);
                self.host.set_link(&on_tarn, &on_kafka, Link::Blocked);
            }
        }
    }

    pub(super) fn kill_kafka(&self) -> Result {
        self.note("Kafka is killed");
        self.is_kafka_up.set(false);
        self.inject_all(KAFKA, Fault::Down(Outage::Kill))
    }

    pub(super) fn end_outage(&self) -> Result {
        self.note("The outage ends");
        self.host.restore_links(Duration::ZERO);
        if !self.is_kafka_up.replace(true) {
            self.inject_all(KAFKA, Fault::Up)?;
        }
        self.await_in_sync(KAFKA)
    }

    /// Kills the node that the `choice` selects, and waits until it is back.
    pub(super) fn crash_node(&self, side: Side, choice: usize) -> Result {
        let nodes = Vec::from_iter(self.topology(side).node_ids());
        let node = nodes[choice % nodes.len()];
        self.note(&format!("{side:?}{node} is killed"));
        self.inject(side, node, Fault::Down(Outage::Kill))?;
        self.host.sleep(RESTART_TIME);
        self.inject(side, node, Fault::Up)?;
        self.await_in_sync(side)
    }
}

impl Clusters for World<'_> {
    fn mirror(&self) -> &'static str {
        MIRROR
    }

    fn note(&self, text: &str) {
        let line = format!("{:7.3}s {text}\n", self.host.now().as_secs_f64());
        (&self.log)
            .write_all(line.as_bytes())
            .expect("a writable step log");
    }

    fn query(&self, line: &str) -> Result<Outcome> {
        let line = self.complete(line);
        let words = Vec::from_iter(line.split(' ').skip(1));
        let output = self.clusters[TARN as usize].borrow().tarn(&words)?;
        Ok(Outcome::new(output.code, &output.stdout, output.stderr))
    }

    fn configure(&self, topic: &str, config: &str, value: &str) -> Result {
        self.note(&format!("  {topic} gets {config}={value}"));
        self.retry(KAFKA, "change a config", |cluster| {
            cluster.configure_topic(topic, config, value)
        })?;
        self.host.sleep(REPLAY_TIME);
        Ok(())
    }

    /// The simulated network carries only `tarn mirror` and `tarn cluster`.
    fn raise_limit(&self, _command: &str, topic: &str, bytes: &str) -> Result {
        self.configure(topic, SIZE_LIMIT, bytes)
    }

    fn definition(&self, topic: Topic) -> Result<Option<Definition>> {
        self.retry(KAFKA, "describe a topic", |cluster| {
            cluster.effective_configs(topic.name())
        })
    }

    /// It waits for the end of any open transaction.
    fn messages(&self, topic: Topic) -> Result<Vec<Message>> {
        if self.definition(topic)?.is_none() {
            return Ok(Vec::new());
        }
        self.messages_on(KAFKA, topic)
    }
}
