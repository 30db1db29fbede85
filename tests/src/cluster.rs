//! Owns several Tarn nodes on loopback that are one cluster, with combined or separate roles.
//! Starts, ends, stops and wakes them one by one, and says who leads what.
//!
//! What one node can do is in `tarn.rs`, which this builds on. What is right is said by the cases.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    DescribeQuorumRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::driver::Cluster;
use crate::ports::{Placement, placements};
use crate::process::{self, Output, Scratch};
use crate::raw::RawClient;
use crate::settings::{Settings, has_short_timeout};
use crate::tarn::{Tarn, program, run_mirror, write_config};
use crate::{segments, wait};

/// For an election or a start on a machine that does more than this.
pub const SETTLE_LIMIT: Duration = Duration::from_secs(60);
const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// A node that is asked who leads may have been killed or stopped in its tracks.
const ASK_LIMIT: Duration = Duration::from_secs(2);

/// The cluster id of a cluster of the tests, unless it is given another.
pub const CLUSTER_ID: &str = "black-box-cluster-tarn";

/// The partitions of a topic, or why nobody describes them.
type Described = Result<Vec<MetadataResponsePartition>, String>;

/// Several nodes; ids count from 1.
#[derive(Debug)]
pub struct TarnCluster {
    nodes: Vec<Tarn>,
    /// Nodes that are only controllers; their ids follow those of `nodes`.
    controllers: Vec<Tarn>,
    placements: Vec<Placement>,
    /// The data of the nodes with short timeouts. It is dropped after the nodes.
    _memory: Scratch,
}

impl TarnCluster {
    /// Starts three nodes, with three replicas for every topic of which two must be in sync, and
    /// `settings` on top.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start(settings: &[(&str, &str)]) -> Self {
        Self::start_of(3, settings)
    }

    /// As [`TarnCluster::start`], with so many nodes.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_of(nodes: usize, settings: &[(&str, &str)]) -> Self {
        Self::start_at(placements(nodes), settings, |_, _| {})
    }

    /// As [`TarnCluster::start`], with nodes at these places. Each folder is prepared before
    /// anything is in it.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_at(
        placements: Vec<Placement>,
        settings: &[(&str, &str)],
        prepare: impl Fn(&Placement, &Path),
    ) -> Self {
        Self::start_each(placements, |placement, dir| {
            prepare(placement, dir);
            Settings::default().with("", settings.iter().copied())
        })
    }

    /// As [`TarnCluster::start`], with settings of its own for each node, which `settings` makes
    /// from its place and its empty folder.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_each(
        placements: Vec<Placement>,
        settings: impl Fn(&Placement, &Path) -> Settings,
    ) -> Self {
        Self::start_as(CLUSTER_ID, placements, settings)
    }

    /// As [`TarnCluster::start_each`], with another cluster id: for mirrors between two of them.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_as(
        cluster_id: &str,
        placements: Vec<Placement>,
        settings: impl Fn(&Placement, &Path) -> Settings,
    ) -> Self {
        let brokers = placements.len();
        Self::launch(cluster_id, placements, brokers, settings)
    }

    /// Starts brokers with the first ids and a static quorum of separate controllers with the next
    /// ones. `settings` gives those of each id. [`TarnCluster::ids`] lists only the brokers.
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_separate(
        brokers: usize,
        controllers: usize,
        settings: impl Fn(i32) -> Settings,
    ) -> Self {
        Self::start_separate_at(placements(brokers + controllers), brokers, |at, _| {
            settings(at.id)
        })
    }

    /// As [`TarnCluster::start_separate`], with the places and settings of
    /// [`TarnCluster::start_each`].
    ///
    /// # Panics
    /// When they do not find each other.
    #[must_use]
    pub fn start_separate_at(
        mut all: Vec<Placement>,
        brokers: usize,
        settings: impl Fn(&Placement, &Path) -> Settings,
    ) -> Self {
        for placement in &mut all {
            let voters: Vec<&str> = placement.voters.split(',').skip(brokers).collect();
            placement.voters = voters.join(",");
        }
        Self::launch(CLUSTER_ID, all, brokers, |at, dir| {
            let (role, name, port) = if index(at.id) < brokers {
                ("broker", "PLAINTEXT", at.port)
            } else {
                ("controller", "CONTROLLER", at.controller_port)
            };
            let listener = format!("{name}://{}:{port}", at.host);
            settings(at, dir)
                .set("process.roles", role)
                .set("listeners", &listener)
                .set("advertised.listeners", &listener)
        })
    }

    fn launch(
        cluster_id: &str,
        placements: Vec<Placement>,
        brokers: usize,
        settings: impl Fn(&Placement, &Path) -> Settings,
    ) -> Self {
        let replicated = [
            ("default.replication.factor", "3"),
            ("min.insync.replicas", "2"),
            ("offsets.topic.replication.factor", "3"),
        ];
        let memory = Scratch::in_memory("cluster");
        let start = |placement: &Placement| {
            let scratch = Scratch::new(&format!("node-{}", placement.id));
            let own = settings(placement, scratch.path());
            let all = [&replicated[..], &own.pairs()].concat();
            let data = scratch.path().join("data");
            // A case about disks has prepared its own.
            if has_short_timeout(&all) && !data.exists() {
                let in_memory = memory.path().join(placement.id.to_string());
                fs::create_dir(&in_memory).expect("a data directory in memory");
                symlink(in_memory, data).expect("a link to the data directory");
            }
            write_config(scratch.path(), placement, &all);
            let formatted = storage_format(scratch.path(), cluster_id);
            assert_eq!(formatted.code, 0, "{formatted:?}");
            Tarn::launch_in(scratch, placement)
        };
        let mut cluster = Self {
            controllers: placements[brokers..].iter().map(start).collect(),
            nodes: placements[..brokers].iter().map(start).collect(),
            placements,
            _memory: memory,
        };
        cluster.await_whole();
        cluster
    }

    /// The node with this id.
    ///
    /// # Panics
    /// When there is none.
    pub fn node(&mut self, id: i32) -> &mut Tarn {
        let mut all = self.nodes.iter_mut().chain(&mut self.controllers);
        all.nth(index(id)).expect("a node with this id")
    }

    /// Where the node with this id is, and who votes.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn placement(&self, id: i32) -> Placement {
        self.placements[index(id)].clone()
    }

    /// The ids of all brokers.
    pub fn ids(&self) -> impl Iterator<Item = i32> + use<> {
        (1..).take(self.nodes.len())
    }

    /// The addresses of all nodes, as clients are given them.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let addresses: Vec<String> = self.nodes.iter().map(Tarn::bootstrap).collect();
        addresses.join(",")
    }

    /// The Java clients' view of it.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster {
            bootstrap: self.bootstrap(),
        }
    }

    /// Runs `kafka-mirrors.sh` with the addresses of all nodes.
    ///
    /// # Panics
    /// When it cannot be run or hangs.
    #[must_use]
    pub fn mirrors(&self, arguments: &[&str]) -> Output {
        Tarn::mirrors_at(&self.bootstrap(), self.nodes[0].dir(), arguments)
    }

    /// As [`TarnCluster::mirrors`], for commands that must succeed; gives standard output.
    ///
    /// # Panics
    /// When the exit code is not 0.
    pub fn mirrors_ok(&self, arguments: &[&str]) -> String {
        let output = self.mirrors(arguments);
        assert_eq!(output.code, 0, "kafka-mirrors.sh {arguments:?}: {output:?}");
        output.stdout
    }

    /// Runs `tarn mirror LINE` against all nodes.
    #[must_use]
    pub fn subcommand(&self, line: &str) -> Output {
        run_mirror(&self.bootstrap(), line)
    }

    /// The standard output of a [`TarnCluster::subcommand`] that must succeed.
    ///
    /// # Panics
    /// If the exit code is not 0.
    #[track_caller]
    pub fn subcommand_ok(&self, line: &str) -> String {
        let output = self.subcommand(line);
        assert_eq!(output.code, 0, "tarn mirror {line}: {output:?}");
        output.stdout
    }

    /// Starts a node again that was ended, and waits until it answers clients.
    ///
    /// # Panics
    /// When it does not.
    pub fn restart(&mut self, id: i32) {
        self.node(id).restart();
    }

    /// Waits until every node answers and says that all are there.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn await_whole(&mut self) {
        let count = self.nodes.len();
        for node in &mut self.nodes {
            node.await_ready();
            let address = node.address();
            let what = format!("node at {address} sees {count} brokers and a controller");
            wait::until(SETTLE_LIMIT, &what, || {
                node.process()
                    .check_running()
                    .unwrap_or_else(|e| panic!("{e:#}"));
                let answer = metadata(address, &[]).map_err(|e| format!("{e:#}"))?;
                let seen = answer.brokers.len();
                if seen == count {
                    Ok(())
                } else {
                    Err(format!("{seen} brokers"))
                }
            });
        }
        let _leader = self.controller();
    }

    /// Waits until every replica of every partition of the topic is in sync.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn await_in_sync(&self, topic: &str) {
        await_in_sync(topic, SETTLE_LIMIT, || self.partitions(topic));
    }

    /// Partitions of a topic as the first node that answers describes them.
    ///
    /// # Errors
    /// Nobody answers, or nobody knows the topic.
    pub fn partitions(&self, topic: &str) -> Result<Vec<MetadataResponsePartition>, String> {
        let ask = |node: &Tarn| partitions(node.address(), topic);
        self.first(ask)
    }

    /// Who leads each partition of the topics, as the first node that answers says; −1 = nobody.
    ///
    /// # Errors
    /// Nobody answers.
    pub fn leaders(&self, topics: &[String]) -> Result<HashMap<(String, i32), i32>, String> {
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let answer = self.first(|node| metadata(node.address(), &names))?;
        let mut leaders = HashMap::new();
        for topic in answer.topics {
            let name = topic.name.map(|name| name.0.to_string());
            for partition in topic.partitions {
                let place = (name.clone().unwrap_or_default(), partition.partition_index);
                leaders.insert(place, partition.leader_id.0);
            }
        }
        Ok(leaders)
    }

    /// Who leads a partition.
    ///
    /// # Panics
    /// When nobody does for too long.
    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> i32 {
        await_leader(topic, partition, || self.partitions(topic))
    }

    /// Who leads the metadata quorum.
    ///
    /// # Panics
    /// When nobody does for too long.
    #[must_use]
    pub fn controller(&self) -> i32 {
        wait::until(SETTLE_LIMIT, "the quorum has a leader", || {
            self.first(|node| quorum_leader(node.controller_address()))
        })
    }

    /// Who coordinates a group.
    ///
    /// # Panics
    /// When nobody does for too long.
    #[must_use]
    pub fn coordinator(&self, group: &str) -> i32 {
        wait::until(SETTLE_LIMIT, &format!("{group} has a coordinator"), || {
            self.first(|node| coordinator(node.address(), group))
        })
    }

    fn first<T>(&self, ask: impl Fn(&Tarn) -> Result<T>) -> Result<T, String> {
        let mut refused = String::from("no node");
        for node in self.controllers.iter().chain(&self.nodes) {
            match ask(node) {
                Ok(answer) => return Ok(answer),
                Err(e) => refused = format!("{}: {e:#}", node.bootstrap()),
            }
        }
        Err(refused)
    }

    /// The folder of one partition on one node.
    #[must_use]
    pub fn partition_dir(&self, id: i32, topic: &str, partition: i32) -> PathBuf {
        self.nodes[index(id)].partition_dir(topic, partition)
    }

    /// Fails unless all nodes hold the same batches of every partition of the topic, and some.
    ///
    /// # Panics
    /// At the first difference that stays.
    pub fn assert_same_bytes(&self, topic: &str, partitions: i32) {
        self.await_in_sync(topic);
        let mut compared = 0;
        for partition in 0..partitions {
            let dirs: Vec<PathBuf> = self
                .ids()
                .map(|id| self.partition_dir(id, topic, partition))
                .collect();
            let what = format!("{topic}-{partition} is the same on every node");
            // A follower has the last batches a moment after the leader.
            compared += wait::until(Duration::from_secs(10), &what, || {
                for pair in dirs.windows(2) {
                    segments::same(&pair[0], &pair[1]).map_err(|e| {
                        format!("{} and {}: {e:#}", pair[0].display(), pair[1].display())
                    })?;
                }
                segments::batches(&dirs[0])
                    .map(|batches| batches.len())
                    .map_err(|e| format!("{e:#}"))
            });
        }
        assert!(compared > 0, "{topic} has no batch to compare");
    }

    /// Fails unless every node runs and none ever panicked.
    ///
    /// # Panics
    /// When that is not so.
    pub fn check_healthy(&mut self) {
        for node in self.nodes.iter_mut().chain(&mut self.controllers) {
            node.check_healthy();
        }
    }
}

/// Waits until every replica of every partition is in sync, as `described` says.
pub(crate) fn await_in_sync(topic: &str, limit: Duration, described: impl Fn() -> Described) {
    wait::until(limit, &format!("all replicas of {topic}"), || {
        let partitions = described()?;
        let whole = |p: &MetadataResponsePartition| {
            p.isr_nodes.len() == p.replica_nodes.len() && p.leader_id.0 > 0
        };
        if !partitions.is_empty() && partitions.iter().all(whole) {
            Ok(())
        } else {
            Err(format!("{partitions:?}"))
        }
    });
}

/// Waits until somebody leads the partition, as `described` says.
pub(crate) fn await_leader(topic: &str, partition: i32, described: impl Fn() -> Described) -> i32 {
    let what = format!("{topic}-{partition} has a leader");
    wait::until(SETTLE_LIMIT, &what, || {
        let all = described()?;
        let one = all.iter().find(|p| p.partition_index == partition);
        one.map(|p| p.leader_id.0)
            .filter(|id| *id > 0)
            .ok_or_else(|| format!("{all:?}"))
    })
}

/// The place of the node with this id in the list of its cluster.
pub(crate) fn index(id: i32) -> usize {
    usize::try_from(id - 1).expect("node ids count from 1")
}

/// `tarn storage format` for the node in this folder.
///
/// # Panics
/// When it cannot be run.
#[must_use]
pub fn storage_format(dir: &Path, cluster_id: &str) -> Output {
    let mut command = Command::new(program());
    command
        .args(["storage", "format", "--cluster-id", cluster_id, "--config"])
        .arg(dir.join("server.properties"));
    process::run(command, COMMAND_LIMIT).unwrap_or_else(|e| panic!("{e:#}"))
}

fn ask(address: SocketAddr) -> Result<RawClient> {
    let client = RawClient::connect_within(address, ASK_LIMIT)?;
    client.set_read_limit(ASK_LIMIT)?;
    Ok(client)
}

fn metadata(address: SocketAddr, topics: &[&str]) -> Result<MetadataResponse> {
    let topic = |name: &&str| {
        MetadataRequestTopic::default()
            .with_name(Some(TopicName(StrBytes::from_string((*name).to_owned()))))
    };
    let request = MetadataRequest::default()
        .with_topics(Some(topics.iter().map(topic).collect()))
        .with_allow_auto_topic_creation(false);
    ask(address)?.call(9, &request)
}

/// How many brokers there are, as the one at this address tells its clients.
///
/// # Errors
/// It does not answer.
pub fn brokers(address: SocketAddr) -> Result<usize> {
    Ok(metadata(address, &[])?.brokers.len())
}

/// The partitions of a topic as the broker at this address describes them.
///
/// # Errors
/// It does not answer, or does not know the topic.
pub fn partitions(address: SocketAddr, topic: &str) -> Result<Vec<MetadataResponsePartition>> {
    let answer = metadata(address, &[topic])?;
    let described = answer.topics.into_iter().next().context("no topic")?;
    ensure!(
        described.error_code == 0,
        "Metadata of {topic}: error {}",
        described.error_code
    );
    Ok(described.partitions)
}

/// Who leads the metadata quorum, asked at a controller: only the leader knows.
///
/// # Errors
/// It does not lead, or does not answer.
pub fn quorum_leader(controller: SocketAddr) -> Result<i32> {
    Ok(quorum(controller)?.leader_id.0)
}

/// Who votes in the metadata quorum, asked at a broker.
///
/// # Errors
/// It does not answer, or knows of no leader.
pub fn quorum_voters(broker: SocketAddr) -> Result<Vec<i32>> {
    let voters = quorum(broker)?.current_voters;
    Ok(voters.into_iter().map(|voter| voter.replica_id.0).collect())
}

pub(crate) fn quorum(address: SocketAddr) -> Result<describe_quorum_response::PartitionData> {
    let log = TopicName(StrBytes::from_static_str("__cluster_metadata"));
    let topic = TopicData::default()
        .with_topic_name(log)
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let answer = ask(address)?.call(1, &request)?;
    let partition = answer.topics.into_iter().flat_map(|t| t.partitions).next();
    let partition = partition.context("DescribeQuorum answered without the partition")?;
    ensure!(
        answer.error_code == 0 && partition.error_code == 0 && partition.leader_id.0 > 0,
        "DescribeQuorum: errors {} and {}, leader {}",
        answer.error_code,
        partition.error_code,
        partition.leader_id.0
    );
    Ok(partition)
}

fn coordinator(address: SocketAddr, group: &str) -> Result<i32> {
    let key = StrBytes::from_string(group.to_owned());
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![key]);
    let answer = ask(address)?.call(4, &request)?;
    let one = answer
        .coordinators
        .into_iter()
        .next()
        .context("no answer")?;
    ensure!(
        one.error_code == 0,
        "FindCoordinator: error {}",
        one.error_code
    );
    Ok(one.node_id.0)
}

/// Empties the data directory of a node that does not run.
///
/// # Panics
/// When it cannot be removed.
pub fn wipe(node: &Tarn) {
    let data = node.dir().join("data");
    let in_memory = fs::read_link(&data).ok();
    fs::remove_dir_all(in_memory.as_ref().unwrap_or(&data)).expect("the data of a stopped node");
    if let Some(directory) = in_memory {
        fs::create_dir(directory).expect("a data directory in memory");
    }
}
