//! Owns one real Kafka node: configuration, format, start, kill, restart on the same folder and
//! port.

mod dedicated;
mod pool;

use std::fmt::Write as _;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result};
use kafka_protocol::messages::MetadataRequest;
use serde_json::json;

use self::pool::{Host, Lease};
use crate::cpu::{self, Account};
use crate::driver::Cluster;
use crate::jars::{self, KAFKA_CURRENT, Logging};
use crate::network::Network;
use crate::ports::{Placement, free_port, placements, placements_at};
use crate::process::{Process, Scratch};
use crate::raw::RawClient;
use crate::settings::with_settings;
use crate::{raw, wait};

const START_LIMIT: Duration = Duration::from_secs(90);
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// Heap of a measured node: the value in Kafka's own start script.
const MEASURED_HEAP_MB: u32 = 1024;
/// Outlasts a pause of five seconds. After a kill, a restart waits until the session has expired.
const ZOOKEEPER_SESSION_MS: u32 = 12_000;
/// It defaults to the session timeout, which is too short for a broker to start on a busy machine.
const ZOOKEEPER_CONNECT_MS: u32 = 60_000;
/// For KRaft clusters that lose a broker: a short session that outlasts a pause of five seconds.
pub const SHORT_SESSION: [(&str, &str); 2] = [
    ("broker.session.timeout.ms", "7000"),
    ("broker.heartbeat.interval.ms", "500"),
];
/// For long cases in which no log is old enough to be deleted or cleaned.
pub const RARE_LOG_TASKS: [(&str, &str); 2] = [
    ("log.cleaner.backoff.ms", "15000"),
    ("log.retention.check.interval.ms", "15000"),
];
/// These tasks visit every partition, and the shared node collects hundreds of partitions.
const SHARED_INTERVALS: [(&str, &str); 3] = [
    ("log.cleaner.backoff.ms", "500"),
    ("log.retention.check.interval.ms", "3000"),
    ("replica.high.watermark.checkpoint.interval.ms", "60000"),
];
/// Every idle thread wakes up several times a second, and no case reads JMX.
const LESS_IDLE_WORK: &str = "num.network.threads=1\n\
    num.io.threads=2\n\
    group.coordinator.threads=1\n\
    metadata.max.idle.interval.ms=5000\n\
    metric.reporters=\n";

/// A running Kafka node.
#[derive(Debug)]
pub struct Kafka {
    version: String,
    port: u16,
    process: Runner,
    logging: Logging,
    scratch: Scratch,
    jvm: Jvm,
    /// Where it runs and listens, when that is not this network namespace.
    elsewhere: Option<(String, Ipv4Addr)>,
}

/// The JVM that runs a node.
#[derive(Debug)]
enum Runner {
    /// A JVM with special options, or in another network namespace. It ends with its node.
    Own(Process),
    Pooled(Lease),
}

impl Runner {
    fn get(&self) -> &Process {
        match self {
            Self::Own(process) => process,
            Self::Pooled(lease) => lease.process(),
        }
    }

    fn get_mut(&mut self) -> &mut Process {
        match self {
            Self::Own(process) => process,
            Self::Pooled(lease) => lease.process_mut(),
        }
    }

    fn check_running(&mut self) -> Result<()> {
        match self {
            Self::Own(process) => process.check_running(),
            Self::Pooled(lease) => lease.check_running(),
        }
    }
}

/// A directory for a node. In memory, no sync delays a heartbeat or an election.
fn node_directory(name: &str, jvm: Jvm) -> Scratch {
    match jvm {
        Jvm::Fast => Scratch::in_memory(name),
        Jvm::Measured => Scratch::new(name),
    }
}

/// How the JVM of a node is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Jvm {
    /// Started fast, small: for tests.
    Fast,
    /// As Kafka's own start script does it: for measurements.
    Measured,
}

impl Kafka {
    /// Starts the current version with default settings.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start() -> Self {
        Self::start_with(KAFKA_CURRENT, &[])
    }

    /// Starts `version` with `settings` on top of the defaults of the tests.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_with(version: &str, settings: &[(&str, &str)]) -> Self {
        Self::try_start_at(version, settings, Jvm::Fast, false)
            .unwrap_or_else(|e| panic!("kafka {version}: {e:#}"))
    }

    /// Starts the current version on the directory `data` that an earlier node left in `scratch`.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_on(scratch: Scratch, settings: &[(&str, &str)]) -> Self {
        let (dir, alone) = (scratch.path(), placements(1).remove(0));
        let logging = Logging::write(dir, "WARN");
        let config = with_settings(kraft_config(dir, &alone, Jvm::Fast), settings);
        fs::write(dir.join("server.properties"), config).expect("server.properties");
        let process = launch(KAFKA_CURRENT, dir, &logging, Jvm::Fast, None, None, false);
        let mut kafka = Self {
            version: KAFKA_CURRENT.into(),
            port: alone.port,
            process: process.expect("kafka starts"),
            logging,
            scratch,
            jvm: Jvm::Fast,
            elsewhere: None,
        };
        kafka.await_ready();
        kafka
    }

    /// Starts the current version as a user would run it, for measurements: documented defaults,
    /// the JVM options of its own start script and 1 GB heap, without the settings that make tests
    /// fast; `settings` on top.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_measured(settings: &[(&str, &str)]) -> Self {
        Self::try_start_at(KAFKA_CURRENT, settings, Jvm::Measured, false)
            .unwrap_or_else(|e| panic!("kafka {KAFKA_CURRENT}: {e:#}"))
    }

    /// As [`Kafka::start_measured`], with so many nodes that are broker and controller each.
    ///
    /// # Panics
    /// When one does not come up.
    #[must_use]
    pub fn start_measured_cluster(nodes: usize, settings: &[(&str, &str)]) -> Vec<Self> {
        let settings = vec![settings.to_vec(); nodes];
        Self::start_placed(Jvm::Measured, None, &placements(nodes), &settings)
    }

    /// As [`Kafka::start_measured`], in the network namespace `namespace`, where it listens on
    /// `address`.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn start_measured_in(
        namespace: &str,
        address: Ipv4Addr,
        settings: &[(&str, &str)],
    ) -> Self {
        let elsewhere = Some((namespace.to_owned(), address));
        Self::try_start_in(elsewhere, KAFKA_CURRENT, settings, Jvm::Measured, false)
            .unwrap_or_else(|e| panic!("kafka {KAFKA_CURRENT} in namespace {namespace}: {e:#}"))
    }

    /// The node of the current version that the cases of this process share. Each uses topics of
    /// its own; nobody kills it.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Kafka> = OnceLock::new();
        // Statics are never dropped: the node removes its folder itself when this process is gone.
        SHARED.get_or_init(|| {
            Self::try_start_at(KAFKA_CURRENT, &SHARED_INTERVALS, Jvm::Fast, true)
                .unwrap_or_else(|e| panic!("shared kafka: {e:#}"))
        })
    }

    fn try_start_at(
        version: &str,
        settings: &[(&str, &str)],
        jvm: Jvm,
        delete_at_end: bool,
    ) -> Result<Self> {
        if jvm == Jvm::Fast {
            jars::prepare_class_archive(|option| {
                let option = option.split_once('=').expect("an option with a value");
                let kafka = Self::try_start_in(None, KAFKA_CURRENT, &[option], jvm, false);
                let mut kafka = kafka.expect("kafka starts");
                let cluster = kafka.cluster();
                cluster.create_topic("t", 1, json!({}));
                cluster.produce_many("t", 1, 1, 10, json!({}));
                cluster.call(
                    "commit_offset",
                    json!({"group": "g", "topic": "t", "offset": 1}),
                );
                assert_eq!(cluster.consume("t", 0, true).len(), 1);
                kafka.stop();
            });
        }
        Self::try_start_in(None, version, settings, jvm, delete_at_end)
    }

    fn try_start_in(
        elsewhere: Option<(String, Ipv4Addr)>,
        version: &str,
        settings: &[(&str, &str)],
        jvm: Jvm,
        delete_at_end: bool,
    ) -> Result<Self> {
        let name = format!("kafka-{version}");
        // The shared node is large, and what it fails to delete must not stay in memory.
        let scratch = match delete_at_end {
            true => Scratch::new(&name),
            false => node_directory(&name, jvm),
        };
        let dir = scratch.path();
        let logging = Logging::write(dir, "WARN");
        let mut alone = placements(1).remove(0);
        if let Some((_, id)) = settings.iter().find(|(key, _)| *key == "node.id") {
            alone.voters = format!("{id}@127.0.0.1:{}", alone.controller_port);
        }
        let port = alone.port;
        let config = if let Some((_, address)) = &elsewhere {
            // The controller stays on the namespace's own loopback.
            let here = format!("PLAINTEXT://127.0.0.1:{port}");
            kraft_config(dir, &alone, jvm).replace(&here, &format!("PLAINTEXT://{address}:{port}"))
        } else if has_kraft(version) {
            kraft_config(dir, &alone, jvm)
        } else {
            zookeeper_config(dir, port)?
        };
        fs::write(
            dir.join("server.properties"),
            with_settings(config, settings),
        )?;
        let process = launch(
            version,
            dir,
            &logging,
            jvm,
            elsewhere.as_ref().map(|(namespace, _)| namespace.as_str()),
            Some(&random_id()),
            delete_at_end,
        )?;
        let mut kafka = Self {
            version: version.into(),
            port,
            process,
            logging,
            scratch,
            jvm,
            elsewhere,
        };
        kafka.await_ready();
        kafka.await_brokers(1);
        Ok(kafka)
    }

    /// Starts a cluster of nodes that are broker and controller each; ids count from 1. Every one
    /// is started as [`Kafka::start_with`] starts the current version.
    ///
    /// # Panics
    /// When one does not come up.
    #[must_use]
    pub fn start_cluster(nodes: usize, settings: &[(&str, &str)]) -> Vec<Self> {
        Self::start_each(&vec![settings.to_vec(); nodes])
    }

    /// As [`Kafka::start_cluster`], with one node for each element of `settings`.
    ///
    /// # Panics
    /// When one does not come up.
    #[must_use]
    pub fn start_each(settings: &[Vec<(&str, &str)>]) -> Vec<Self> {
        Self::start_placed(Jvm::Fast, None, &placements(settings.len()), settings)
    }

    /// As [`Kafka::start_each`], with each node on the host of `network` that has its id.
    pub(crate) fn start_each_in(network: &Network, settings: &[Vec<(&str, &str)>]) -> Vec<Self> {
        let placements = placements_at(&network.addresses()[..settings.len()]);
        Self::start_placed(Jvm::Fast, Some(network), &placements, settings)
    }

    fn start_placed(
        jvm: Jvm,
        network: Option<&Network>,
        placements: &[Placement],
        settings: &[Vec<(&str, &str)>],
    ) -> Vec<Self> {
        let all = Self::launch_placed(jvm, network, placements, settings);
        all.iter().for_each(|node| node.await_brokers(all.len()));
        all
    }

    /// Returns once every node responds.
    fn launch_placed(
        jvm: Jvm,
        network: Option<&Network>,
        placements: &[Placement],
        settings: &[Vec<(&str, &str)>],
    ) -> Vec<Self> {
        let cluster_id = random_id();
        let start = |(placement, settings): (&Placement, &Vec<(&str, &str)>)| {
            let scratch = node_directory(&format!("kafka-node-{}", placement.id), jvm);
            let dir = scratch.path();
            let logging = Logging::write(dir, "WARN");
            let host = format!("//{}:", placement.host);
            let config = kraft_config(dir, placement, jvm).replace("//127.0.0.1:", &host);
            let config = with_settings(config, settings);
            let space = network.map(|network| network.namespace(placement.id));
            fs::write(dir.join("server.properties"), config).expect("server.properties");
            let id = Some(cluster_id.as_str());
            let process = launch(
                KAFKA_CURRENT,
                dir,
                &logging,
                jvm,
                space.as_deref(),
                id,
                false,
            );
            Self {
                version: KAFKA_CURRENT.into(),
                port: placement.port,
                process: process.expect("kafka starts"),
                logging,
                scratch,
                jvm,
                elsewhere: space.map(|space| (space, placement.host)),
            }
        };
        let mut all: Vec<Self> = placements.iter().zip(settings).map(start).collect();
        all.iter_mut().for_each(Self::await_ready);
        all
    }

    /// Starts one more broker of the cluster whose controller or ZooKeeper this node runs.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn join(&self, node_id: i32) -> Self {
        self.join_with(node_id, &[])
    }

    /// As [`Kafka::join`], with `settings` that this node need not have.
    ///
    /// # Panics
    /// When it does not come up.
    #[must_use]
    pub fn join_with(&self, node_id: i32, settings: &[(&str, &str)]) -> Self {
        let line = |file: &str, key: &str| {
            let text =
                fs::read_to_string(self.scratch.path().join(file)).expect("the first node's files");
            let value = text.lines().find_map(|l| l.strip_prefix(key));
            value
                .unwrap_or_else(|| panic!("{file} has no {key}"))
                .to_owned()
        };
        let scratch = node_directory("kafka-joined", self.jvm);
        let (dir, port) = (scratch.path(), free_port());
        let logging = Logging::write(dir, "WARN");
        let common = common_config(dir, port, self.jvm);
        let (config, cluster_id) = if has_kraft(&self.version) {
            let config = format!(
                "{common}process.roles=broker\n\
                 node.id={node_id}\n\
                 listeners=PLAINTEXT://127.0.0.1:{port}\n\
                 controller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
                 controller.quorum.voters={}\n",
                line("server.properties", "controller.quorum.voters="),
            );
            (config, line("data/meta.properties", "cluster.id="))
        } else {
            let config = format!(
                "{common}broker.id={node_id}\n\
                 listeners=PLAINTEXT://127.0.0.1:{port}\n\
                 zookeeper.connect={}\n\
                 zookeeper.connection.timeout.ms={ZOOKEEPER_CONNECT_MS}\n\
                 zookeeper.session.timeout.ms={ZOOKEEPER_SESSION_MS}\n",
                line("server.properties", "zookeeper.connect="),
            );
            // The cluster id comes from ZooKeeper.
            (config, String::new())
        };
        let config = with_settings(config, settings);
        fs::write(dir.join("server.properties"), config).expect("server.properties");
        let process = launch(
            &self.version,
            dir,
            &logging,
            self.jvm,
            None,
            Some(&cluster_id),
            false,
        )
        .expect("kafka starts");
        let mut kafka = Self {
            version: self.version.clone(),
            port,
            process,
            logging,
            scratch,
            jvm: self.jvm,
            elsewhere: None,
        };
        kafka.await_ready();
        kafka.await_brokers(2);
        kafka
    }

    /// A node in a used JVM can respond before it has received the cluster's first metadata.
    fn await_brokers(&self, count: usize) {
        if matches!(self.process, Runner::Own(_)) {
            return;
        }
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        wait::until(START_LIMIT, "kafka lists its brokers", || {
            let response = RawClient::connect_to(self.address())
                .and_then(|mut client| client.call(4, &request))
                .map_err(|e| format!("{e:#}"))?;
            let is_complete = response.brokers.len() >= count && response.controller_id.0 >= 0;
            is_complete.then_some(()).ok_or(format!("{response:?}"))
        });
    }

    fn await_ready(&mut self) {
        let address = self.address();
        let process = &mut self.process;
        wait::until(START_LIMIT, "kafka answers ApiVersions", || {
            process.check_running().unwrap_or_else(|e| panic!("{e:#}"));
            raw::api_versions_of(address)
                .map(|_| ())
                .map_err(|e| format!("{e:#}"))
        });
    }

    fn namespace(&self) -> Option<&str> {
        self.elsewhere
            .as_ref()
            .map(|(namespace, _)| namespace.as_str())
    }

    fn host(&self) -> Ipv4Addr {
        self.elsewhere
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST, |(_, address)| *address)
    }

    /// The address of its client listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((self.host(), self.port))
    }

    /// Its address.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        format!("{}:{}", self.host(), self.port)
    }

    /// Its client port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its version.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }

    /// The Java clients' view of it.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster {
            bootstrap: self.bootstrap(),
        }
    }

    /// The folder of one partition.
    #[must_use]
    pub fn partition_dir(&self, topic: &str, partition: i32) -> PathBuf {
        self.scratch
            .path()
            .join("data")
            .join(format!("{topic}-{partition}"))
    }

    /// The folder with all partitions.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.scratch.path().join("data")
    }

    /// The broker process, for freezing it.
    #[must_use]
    pub fn process(&self) -> &Process {
        self.process.get()
    }

    /// Ends it the hard way.
    pub fn kill(&mut self) {
        self.process.get_mut().kill();
    }

    /// Ends it in order.
    ///
    /// # Panics
    /// When it does not end in time.
    pub fn stop(&mut self) {
        let process = self.process.get_mut();
        process.terminate();
        process.wait(STOP_LIMIT).expect("kafka ends");
    }

    /// Starts it again on the same folder and port, after [`Kafka::kill`] or [`Kafka::stop`].
    ///
    /// # Panics
    /// When it does not come up.
    pub fn restart(&mut self) {
        self.launch_again();
        self.await_ready();
    }

    /// As [`Kafka::restart`], without waiting for anything: for measuring how long that takes.
    ///
    /// # Panics
    /// When the program cannot be started.
    pub fn launch_again(&mut self) {
        self.process = launch(
            &self.version,
            self.scratch.path(),
            &self.logging,
            self.jvm,
            self.namespace(),
            None,
            false,
        )
        .expect("kafka starts again");
    }
}

fn has_kraft(version: &str) -> bool {
    !version.starts_with("2.")
}

fn launch(
    version: &str,
    dir: &Path,
    logging: &Logging,
    jvm: Jvm,
    namespace: Option<&str>,
    first_as: Option<&str>,
    delete_at_end: bool,
) -> Result<Runner> {
    let arguments = node_arguments(version, dir, first_as);
    // A setting that begins with `-` is an option of the JVM, such as a system property.
    let settings = fs::read_to_string(dir.join("server.properties"))?;
    let options = Vec::from_iter(settings.lines().filter(|line| line.starts_with('-')));
    // The setting `LD_PRELOAD` becomes that environment variable.
    let library = settings.lines().find_map(|l| l.strip_prefix("LD_PRELOAD="));

    let is_ordinary_jvm = jvm == Jvm::Fast && options.is_empty() && library.is_none();
    let is_here = namespace.is_none() && pool::is_reachable();
    if is_ordinary_jvm && is_here && !delete_at_end {
        // A restart gets a new JVM, so that the outage is as long as a real one.
        let idle = first_as.and_then(|_| Host::take_idle(version));
        let host = match idle {
            Some(host) => host,
            None => Host::start(version, |logging| java(version, jvm, logging))?,
        };
        return Ok(Runner::Pooled(host.run(dir, &arguments)));
    }

    let mut command = java(version, jvm, logging);
    command.args(options).arg("KafkaNode").args(arguments);
    if let Some(library) = library {
        command.env("LD_PRELOAD", library);
    }
    if delete_at_end {
        command.env("TARN_DELETE_AT_END", dir);
    }
    if let Some(namespace) = namespace {
        command = inside(namespace, &command);
    }
    command.current_dir(dir);
    let process = Process::spawn(&format!("kafka-{version}"), command, &dir.join("kafka.log"))?;
    if delete_at_end {
        cpu::assign(process.id(), Account::Shared("the shared Kafka"));
    }
    Ok(Runner::Own(process))
}

fn java(version: &str, jvm: Jvm, logging: &Logging) -> Command {
    match jvm {
        Jvm::Fast => jars::java(version, 512, logging),
        Jvm::Measured => {
            let mut command = jars::java_full(version, MEASURED_HEAP_MB, logging);
            command.arg(format!("-Xms{MEASURED_HEAP_MB}m"));
            command
        }
    }
}

/// The arguments of `tests/java/KafkaNode.java`.
fn node_arguments(version: &str, dir: &Path, first_as: Option<&str>) -> Vec<String> {
    let config = dir.join("server.properties").display().to_string();
    if has_kraft(version) {
        let mut arguments = vec!["kraft".to_owned(), config];
        arguments.extend(first_as.map(str::to_owned));
        return arguments;
    }
    let start = if first_as.is_some() { "first" } else { "again" };
    let zookeeper = dir.join("zookeeper.properties");
    let mut arguments = if zookeeper.exists() {
        vec!["zookeeper".to_owned(), zookeeper.display().to_string()]
    } else {
        vec!["broker".to_owned()]
    };
    arguments.extend([config, start.to_owned()]);
    arguments
}

/// The same command in a network namespace, with the same process id. See [`Network::launcher`].
#[must_use]
pub fn inside(namespace: &str, command: &Command) -> Command {
    let mut moved = Command::new("nsenter");
    moved
        .arg(format!("--net=/run/netns/{namespace}"))
        .arg(command.get_program())
        .args(command.get_args());
    for (key, value) in command.get_envs() {
        if let Some(value) = value {
            moved.env(key, value);
        }
    }
    moved
}

fn common_config(dir: &Path, port: u16, jvm: Jvm) -> String {
    let single_node = format!(
        "log.dirs={}\n\
         advertised.listeners=PLAINTEXT://127.0.0.1:{port}\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         group.initial.rebalance.delay.ms=0\n\
         auto.create.topics.enable=false\n",
        dir.join("data").display()
    );
    if jvm == Jvm::Measured {
        return single_node;
    }
    format!(
        "{single_node}{LESS_IDLE_WORK}offsets.topic.num.partitions=3\n\
         share.coordinator.state.topic.num.partitions=3\n\
         transaction.state.log.num.partitions=3\n\
         log.cleaner.backoff.ms=200\n\
         log.cleaner.dedupe.buffer.size=8388608\n\
         log.retention.check.interval.ms=500\n\
         log.initial.task.delay.ms=500\n\
         socket.request.max.bytes=209715200\n"
    )
}

fn kraft_config(dir: &Path, placement: &Placement, jvm: Jvm) -> String {
    let Placement {
        id,
        port,
        controller_port: controller,
        voters,
        ..
    } = placement;
    let mut config = common_config(dir, *port, jvm);
    write!(
        config,
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         controller.quorum.voters={voters}\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n"
    )
    .ok();
    config
}

fn zookeeper_config(dir: &Path, port: u16) -> Result<String> {
    let zookeeper = free_port();
    fs::write(
        dir.join("zookeeper.properties"),
        format!(
            "dataDir={}\nclientPort={zookeeper}\nclientPortAddress=127.0.0.1\n\
             admin.enableServer=false\ntickTime=500\nmaxClientCnxns=0\n\
             maxSessionTimeout={ZOOKEEPER_SESSION_MS}\nforceSync=no\npreAllocSize=64\n",
            dir.join("zookeeper").display()
        ),
    )
    .context("zookeeper.properties")?;
    let mut config = common_config(dir, port, Jvm::Fast);
    write!(
        config,
        "broker.id=1\nlisteners=PLAINTEXT://127.0.0.1:{port}\n\
        zookeeper.connect=127.0.0.1:{zookeeper}\n\
        zookeeper.connection.timeout.ms={ZOOKEEPER_CONNECT_MS}\n\
        zookeeper.session.timeout.ms={ZOOKEEPER_SESSION_MS}\n"
    )
    .ok();
    Ok(config)
}

/// A fresh cluster id in Kafka's 22-character form. `A` in front keeps it from looking like an
/// option.
fn random_id() -> String {
    let mut bytes = *uuid::Uuid::new_v4().as_bytes();
    bytes[0] = 0;
    raw::id_text(bytes)
}
