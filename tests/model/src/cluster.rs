//! One cluster as its users see it. Each method makes a single attempt; the caller retries.

mod admin;
mod client;
mod nodes;
mod offsets;
mod transactions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};

use kafka_protocol::ResponseError;
use serde_json::Value;

use crate::host::{ADDRESSES, Host, Output};
use crate::operations::Operation;
use crate::requests::{
    Admin, Batch, Command, Configs, Fault, Log, MIRROR, Offset, Produced, Producer, Record, Result,
    Settings, TOPIC, Transaction,
};
use crate::scenario::Scenario;
use crate::state::Side;
use admin::offset_of_group;
use client::{Client, Rejection, decode};
pub use nodes::can_fill_disks;
use nodes::{Layout, Node};
pub(crate) use nodes::{SESSION_TIMEOUT, copy};

/// A full disk still takes appends that fit in a file's last page.
const MORE_THAN_A_PAGE: usize = 5000;

const ARCHIVE: &str = "\
mirror.archive.retention.ms=10000
mirror.archive.point.interval.ms=1000
mirror.remote.storage.enable=true
";

pub(crate) fn text(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

fn aborted_ids(logs: &[Log]) -> BTreeSet<u32> {
    let records = logs.iter().flat_map(|it| &it.records).map(|it| it.1);
    let aborted = records.filter(|it| it.key == Record::ABORTED);
    aborted.map(|it| it.id).collect()
}

/// The content of a segment, with the records of aborted transactions.
pub(crate) fn decode_segment(bytes: bytes::Bytes) -> anyhow::Result<Log> {
    let mut log = Log::default();
    decode(bytes, Vec::new(), &mut log)?;
    Ok(log)
}

/// The number with which the name of a segment or a restore point begins.
fn number_of(path: &Path) -> Option<i64> {
    path.file_name()?.to_str()?.split('.').next()?.parse().ok()
}

fn read_log(node: &Node<'_>, partition: usize) -> anyhow::Result<Log> {
    let mut log = Log::default();
    for segment in node.segments(partition) {
        decode(fs::read(segment)?.into(), Vec::new(), &mut log)?;
    }
    Ok(log)
}

pub(crate) struct Cluster<'a> {
    layout: Layout<'a>,
    nodes: RefCell<Vec<Node<'a>>>,
    mirror_config: String,
    transcript: fs::File,
    clients: Cell<usize>,
    value_bytes: usize,
    /// The ids of the aborted records that a failover left visible, and warned of.
    pub(crate) unrepaired: BTreeSet<u32>,
}

impl<'a> Cluster<'a> {
    /// Configures and formats the nodes of one side.
    pub(crate) fn format(
        side: Side,
        scenario: &Scenario,
        host: &'a dyn Host,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let layout = Layout::of(side, scenario, host);
        Self::format_as(&format!("{side:?}"), layout, scenario, dir)
    }

    /// Formats cluster C, which has the configs and the ID of B and one empty disk. B must have at
    /// most seven nodes.
    pub(crate) fn format_spare(
        scenario: &Scenario,
        host: &'a dyn Host,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        nodes::remove(&dir.join("C1"))?;
        let layout = Layout {
            first_address: ADDRESSES - 2,
            ..Layout::of(Side::B, scenario, host)
        };
        Self::format_as("C", layout, scenario, dir)
    }

    fn format_as(
        name: &str,
        layout: Layout<'a>,
        scenario: &Scenario,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let source = Layout::of(layout.side.other(), scenario, layout.host);
        let node = |id| Node::new(id, layout, scenario, dir.join(format!("{name}{id}")));
        let nodes = layout
            .topology
            .node_ids()
            .map(node)
            .collect::<anyhow::Result<_>>()?;
        let source = source.bootstrap(source.topology.broker_ids());
        let config = dir.join(format!("{name}-mirror.properties"));
        let archive = if scenario.tiered { ARCHIVE } else { "" };
        fs::write(
            &config,
            // The users in the model's ACLs never log in, so they have no credentials.
            format!(
                "bootstrap.servers={source}\nmirror.acl.sync.enable=true\n\
                 mirror.promote.require.check=false\n{archive}"
            ),
        )?;
        Ok(Self {
            layout,
            nodes: RefCell::new(nodes),
            mirror_config: config.display().to_string(),
            transcript: fs::File::create(dir.join(format!("{name}-tool.log")))?,
            clients: Cell::new(0),
            unrepaired: BTreeSet::new(),
            value_bytes: if scenario.uses(Operation::FillDisk) {
                MORE_THAN_A_PAGE
            } else {
                1
            },
        })
    }

    /// Successive clients bootstrap from different brokers.
    fn client(&self) -> Client<'a> {
        let nodes = self.nodes.borrow();
        let ids = self.layout.topology.broker_ids();
        let mut brokers = Vec::from_iter(ids.filter(|id| nodes[*id as usize - 1].is_up()));
        let first = self.clients.replace(self.clients.get() + 1) % brokers.len().max(1);
        brokers.rotate_left(first);
        Client {
            layout: self.layout,
            brokers,
        }
    }

    pub(crate) fn address(&self, broker: i32) -> SocketAddr {
        self.layout.broker(broker)
    }

    pub(crate) fn standby_address(&self, broker: i32) -> SocketAddr {
        self.layout.standby(broker)
    }

    pub(crate) fn data_dir(&self, node: i32) -> PathBuf {
        self.nodes.borrow()[node as usize - 1].data()
    }

    /// Makes the next request begin at this broker, if all brokers are up.
    pub(crate) fn via(&self, broker: i32) -> &Self {
        let first = *self.layout.topology.broker_ids().start();
        self.clients.set((broker - first) as usize);
        self
    }

    /// The leader of partition 0.
    pub(crate) fn leader(&self, topic: &str) -> Result<i32> {
        let partitions = self.client().partitions(topic).map_err(text)?;
        let leader = partitions.first().map(|partition| partition.leader_id.0);
        leader.filter(|id| *id > 0).ok_or("no leader".into())
    }

    pub(crate) fn brokers_listed_by(&self, broker: i32) -> Result<Vec<i32>> {
        self.client().brokers_listed_by(broker).map_err(text)
    }

    /// Runs the mirror tool, whatever its exit code.
    fn run_tool(&self, mirror: &str, arguments: &str) -> Result<Output> {
        let bootstrap = self.layout.bootstrap(self.client().brokers.into_iter());
        let mut words = vec!["mirrors", "--bootstrap-server", &bootstrap];
        words.extend(["--mirror", mirror].into_iter().chain(arguments.split(' ')));
        if arguments == "--create" {
            words.extend(["--mirror-config", &self.mirror_config]);
        }
        self.tarn(&words)
    }

    /// Runs `tarn mirror`, whatever its exit code.
    pub(crate) fn mirror(&self, arguments: &str) -> Result<Output> {
        let bootstrap = self.layout.bootstrap(self.client().brokers.into_iter());
        let line = format!("mirror {arguments} -b {bootstrap}");
        self.tarn(&Vec::from_iter(line.split(' ')))
    }

    /// The standard output of a `tarn mirror` that must succeed.
    pub(crate) fn subcommand(&self, arguments: &str) -> Result<String> {
        self.mirror(arguments)?.success().map_err(text)
    }

    /// Runs `tarn cluster`.
    pub(crate) fn administer(&self, arguments: &str) -> Result {
        let bootstrap = self.layout.bootstrap(self.client().brokers.into_iter());
        let line = format!("cluster {arguments} -b {bootstrap}");
        let output = self.tarn(&Vec::from_iter(line.split(' ')))?;
        output.success().map(drop).map_err(text)
    }

    /// Starts one more broker with an empty disk, and returns its ID.
    pub(crate) fn add_broker(&mut self, scenario: &Scenario, dir: &Path) -> anyhow::Result<i32> {
        let id = self.layout.topology.broker_ids().end() + 1;
        let dir = dir.join(format!("{:?}{id}", self.layout.side));
        nodes::remove(&dir)?;
        let mut node = Node::new(id, self.layout, scenario, dir)?;
        node.inject(Fault::Up)?;
        self.nodes.get_mut().push(node);
        self.layout.topology.brokers += 1;
        Ok(id)
    }

    /// Forgets the broker that was added last.
    pub(crate) fn remove_broker(&mut self) {
        self.nodes.get_mut().pop();
        self.layout.topology.brokers -= 1;
    }

    /// Edits the configuration file of node 1.
    pub(crate) fn replace_config(&mut self, old: &str, new: &str) -> anyhow::Result<()> {
        let config = self.nodes.get_mut()[0].config_file();
        let properties = fs::read_to_string(&config)?;
        fs::write(config, properties.replace(old, new))?;
        Ok(())
    }

    /// Makes node 1 the only one of three. All must be down.
    pub(crate) fn recover_first_node(&mut self) -> anyhow::Result<()> {
        let config = self.nodes.get_mut()[0].config_file();
        let line = format!(
            "storage recover-quorum --config {} --lost 2,3 --execute",
            config.display()
        );
        self.layout
            .host
            .tarn(&Vec::from_iter(line.split(' ')))?
            .success()?;
        self.replace_config("replication.factor=3", "replication.factor=1")?;
        self.layout.topology.brokers = 1;
        self.layout.topology.controllers = 1;
        Ok(())
    }

    /// Runs `tarn`, and adds its output to the transcript.
    pub(crate) fn tarn(&self, words: &[&str]) -> Result<Output> {
        let output = self.layout.host.tarn(words).map_err(text)?;
        let (now, Output { stdout, stderr, .. }) = (self.layout.host.now(), &output);
        let entry = format!("--- {now:.3?} {}\n{stdout}{stderr}", words.join(" "));
        (&self.transcript)
            .write_all(entry.as_bytes())
            .map_err(text)?;
        Ok(output)
    }

    /// Runs the mirror tool and returns its standard output.
    pub(crate) fn tool_for(&self, mirror: &str, arguments: &str) -> Result<String> {
        self.run_tool(mirror, arguments)?.success().map_err(text)
    }

    fn tool(&self, arguments: &str) -> Result<String> {
        self.tool_for(MIRROR, arguments)
    }

    fn json(&self, arguments: &str) -> Result<Value> {
        serde_json::from_str(&self.tool(arguments)?).map_err(text)
    }

    pub(crate) fn inject(&mut self, node: i32, fault: Fault) -> Result {
        self.nodes.get_mut()[node as usize - 1]
            .inject(fault)
            .map_err(text)
    }

    /// Fails if a node exited without being told to.
    pub(crate) fn check_running(&self) -> Result {
        self.nodes
            .borrow_mut()
            .iter_mut()
            .try_for_each(Node::check_running)
            .map_err(text)
    }

    /// Fails unless all voters and the replicas of all topics are in sync.
    pub(crate) fn check_in_sync(&self) -> Result {
        self.client().check_in_sync().map_err(text)
    }

    /// Runs a mirror command without waiting for the partitions to change state.
    pub(crate) fn command(&self, command: Command) -> Result {
        let options = match command {
            Command::Add => "--add",
            Command::Pause => "--pause",
            Command::Resume => "--resume",
            Command::Remove => "--remove --consistent=false",
            Command::RemoveConsistent => "--remove --consistent",
            Command::Promote => {
                let options = "--quiet-period 100ms --timeout 20s --yes";
                let line = format!("promote {MIRROR} {TOPIC} {options}");
                return self.subcommand(&line).map(drop);
            }
        };
        self.tool(&format!("{options} --topic {TOPIC}")).map(drop)
    }

    pub(crate) fn admin(&self, request: &Admin) -> Result {
        let client = self.client();
        match request {
            Admin::CreateMirror(mirror) => match self.tool_for(mirror, "--create") {
                Err(error) if !error.contains("already exists") => Err(error),
                _ => Ok(()),
            },
            Admin::AllowTruncation(allow) => {
                let config = format!("mirror.allow.full.truncation={allow}");
                self.tool(&format!("--alter --add-config {config}"))
                    .map(drop)
            }
            Admin::CreateDrill => {
                // A failed attempt may leave a part that blocks the next one.
                let created = self.subcommand(&format!("drill create {MIRROR}")).map(drop);
                created.inspect_err(|_| drop(self.admin(&Admin::DeleteDrill)))
            }
            Admin::DeleteDrill => self
                .subcommand(&format!("drill delete {MIRROR} --yes"))
                .map(drop),
            Admin::CreateTopic(name, count, configs) => {
                client.create_topic(name, *count, configs).map_err(text)
            }
            Admin::DeleteTopic(name) => client.delete_topic(name).map_err(text),
            Admin::Grow(count) => client.grow(*count).map_err(text),
            Admin::Reassign(brokers) => client.reassign(brokers).map_err(text),
            Admin::Elect => client.elect().map_err(text),
            Admin::SetConfig(value) => client.set_config(*value).map_err(text),
            Admin::SetAcl(user, true) => client.grant(TOPIC, *user).map_err(text),
            Admin::SetAcl(user, false) => client.revoke(*user).map_err(text),
            Admin::CommitOffset(offset) => {
                client.commit(&offset_of_group(*offset), None).map_err(text)
            }
            Admin::CommitAsMember(offset) => client.commit_as_member(*offset).map_err(text),
        }
    }

    pub(crate) fn producer_id(&self) -> Result<i64> {
        self.client().producer_id().map_err(text)
    }

    pub(crate) fn produce(&self, batch: &Batch) -> Result<Produced> {
        self.client()
            .produce(batch, self.value_bytes, None)
            .map_err(text)
    }

    /// The same with values that are padded to this size.
    pub(crate) fn produce_padded(&self, batch: &Batch, value_bytes: usize) -> Result<Produced> {
        self.client()
            .produce(batch, value_bytes, None)
            .map_err(text)
    }

    /// The same with this timestamp, and with values that are padded to this size.
    pub(crate) fn produce_at(
        &self,
        batch: &Batch,
        timestamp_ms: i64,
        value_bytes: usize,
    ) -> Result<Produced> {
        self.client()
            .produce(batch, value_bytes, Some(timestamp_ms))
            .map_err(text)
    }

    /// Fails until the cluster has the topic, which it may create automatically.
    pub(crate) fn request_topic(&self, topic: &str) -> Result {
        self.client().request_topic(topic).map_err(text)
    }

    /// Creates an ACL that covers every topic.
    pub(crate) fn grant_all_topics(&self) -> Result {
        self.client().grant("*", 0).map_err(text)
    }

    /// Sets the `consumer_byte_rate` of a client id.
    pub(crate) fn limit_consumer(&self, client_id: &'static str, byte_rate: f64) -> Result {
        self.client()
            .limit_consumer(client_id, byte_rate)
            .map_err(text)
    }

    pub(crate) fn init_transactions(&self, transaction: &Transaction) -> Result<Producer> {
        self.client().init_transactions(transaction).map_err(text)
    }

    /// The group in [`Settings`] gets a member, which stays until its session ends.
    pub(crate) fn add_member(&self) -> Result {
        self.client().add_member().map_err(text)
    }

    /// The group gets a member, even if the topic does not exist.
    pub(crate) fn join_group(&self, group: &str, topic: &str) -> Result {
        self.client().join_group(group, topic).map_err(text)
    }

    pub(crate) fn leave_group(&self, group: &str) -> Result {
        self.client().leave_group(group).map_err(text)
    }

    pub(crate) fn delete_group(&self, group: &str) -> Result {
        self.client().delete_group(group).map_err(text)
    }

    pub(crate) fn commit(&self, offset: &Offset) -> Result {
        self.client().commit(offset, None).map_err(text)
    }

    pub(crate) fn commit_in_transaction(
        &self,
        transaction: &Transaction,
        producer: Producer,
        offset: &Offset,
    ) -> Result {
        self.client()
            .commit_in_transaction(transaction, producer, offset)
            .map_err(text)
    }

    pub(crate) fn end_transaction(
        &self,
        transaction: &Transaction,
        producer: Producer,
        commit: bool,
    ) -> Result {
        self.client()
            .end_transaction(transaction, producer, commit)
            .map_err(text)
    }

    pub(crate) fn stable_offset(&self, group: &str, topic: &str) -> Result<Offset> {
        self.client().stable_offset(group, topic).map_err(text)
    }

    /// Reads every partition of a topic from its leader with `read_committed`.
    pub(crate) fn consume(&self, topic: &str) -> Result<Vec<Log>> {
        let read = self.client().consume(topic);
        let failure = read.as_ref().err().and_then(|error| error.downcast_ref());
        if let Some(client::StorageFailure(broker)) = failure {
            let node = &self.nodes.borrow()[*broker as usize - 1];
            node.make_room_for_remote_records().map_err(text)?;
        }
        let logs = read.map_err(text)?;
        let visible = &aborted_ids(&logs) - &self.unrepaired;
        match visible.is_empty() {
            true => Ok(logs),
            false => Err(format!("{topic} shows the aborted records {visible:?}")),
        }
    }

    /// The same from the log start offsets. It fails unless it reaches the high watermarks.
    pub(crate) fn consume_retained(&self, topic: &str) -> Result<Vec<Log>> {
        self.client().consume_retained(topic).map_err(text)
    }

    /// Fails unless all in-sync replicas report the same log start offset and high watermark.
    pub(crate) fn check_follower_offsets(&self) -> Result {
        self.client().check_follower_offsets(TOPIC).map_err(text)
    }

    /// The log start offset and the high watermark of each partition.
    pub(crate) fn offsets(&self, topic: &str) -> Result<Vec<Range<i64>>> {
        self.client().offsets(topic).map_err(text)
    }

    /// The first offset of partition 0 at or after a timestamp.
    pub(crate) fn search(&self, topic: &str, timestamp: i64) -> Result<i64> {
        self.client().search(topic, timestamp).map_err(text)
    }

    /// Sends the same request, and returns its connection without waiting.
    pub(crate) fn begin_search(&self, topic: &str, timestamp: i64) -> Result<TcpStream> {
        self.client().begin_search(topic, timestamp).map_err(text)
    }

    /// The same for the oldest record of several partitions, which must have one leader.
    pub(crate) fn begin_searches(&self, topic: &str, partitions: usize) -> Result<TcpStream> {
        self.client()
            .begin_searches(topic, partitions)
            .map_err(text)
    }

    pub(crate) fn delete_records(&self, partition: usize, offset: i64) -> Result {
        self.client()
            .delete_records(TOPIC, partition, offset)
            .map_err(text)
    }

    /// Deletes the records below an offset in partition 0 of any topic.
    pub(crate) fn purge(&self, topic: &str, offset: i64) -> Result {
        self.client().delete_records(topic, 0, offset).map_err(text)
    }

    /// As [`Cluster::purge`]. Returns false if the topic is read-only.
    pub(crate) fn purge_if_writable(&self, topic: &str, offset: i64) -> Result<bool> {
        let Err(error) = self.client().delete_records(topic, 0, offset) else {
            return Ok(true);
        };
        match error.downcast_ref() {
            Some(Rejection(ResponseError::PolicyViolation)) => Ok(false),
            _ => Err(text(error)),
        }
    }

    pub(crate) fn delete_topic(&self, topic: &str) -> Result {
        self.client().delete_topic(topic).map_err(text)
    }

    pub(crate) fn replication_factor(&self) -> Result<usize> {
        self.client().replication_factor().map_err(text)
    }

    pub(crate) fn topic_config(&self, key: &'static str) -> Result<Option<String>> {
        self.client().topic_config(key).map_err(text)
    }

    pub(crate) fn set_topic_config(&self, key: &'static str, value: &str) -> Result {
        self.configure_topic(TOPIC, key, value)
    }

    pub(crate) fn configure_topic(&self, topic: &str, key: &str, value: &str) -> Result {
        self.client()
            .set_topic_config(topic, key, Some(value))
            .map_err(text)
    }

    pub(crate) fn unset_topic_config(&self, topic: &str, key: &'static str) -> Result {
        self.client()
            .set_topic_config(topic, key, None)
            .map_err(text)
    }

    /// `None` if there is no such topic.
    pub(crate) fn effective_configs(&self, topic: &str) -> Result<Option<Configs>> {
        self.client().effective_configs(topic).map_err(text)
    }

    /// The base offsets of a node's segments of partition 0.
    pub(crate) fn segment_offsets(&self, node: i32) -> Vec<i64> {
        let segments = self.nodes.borrow()[node as usize - 1].segments(0);
        segments.iter().filter_map(|path| number_of(path)).collect()
    }

    /// The first of those offsets.
    pub(crate) fn local_start(&self, node: i32) -> i64 {
        self.segment_offsets(node).first().copied().unwrap_or(0)
    }

    /// The ID of the topic on a node's disk.
    pub(crate) fn topic_id(&self, node: i32) -> Option<String> {
        let dir = self.nodes.borrow()[node as usize - 1].partition_dir(0);
        let metadata = fs::read_to_string(dir.join("partition.metadata")).ok()?;
        Some(
            metadata
                .split_once("topic_id:")?
                .1
                .split_whitespace()
                .next()?
                .into(),
        )
    }

    /// The time of the newest restore point on a node's disk.
    pub(crate) fn newest_point_ms(&self, node: i32) -> Option<i64> {
        let dir = self.data_dir(node).join(format!("archive/{MIRROR}/points"));
        let entries = fs::read_dir(dir).ok()?.flatten();
        entries.filter_map(|entry| number_of(&entry.path())).max()
    }

    /// The ids of the aborted records that a `read_committed` consumer sees.
    pub(crate) fn visible_aborted(&self) -> Result<BTreeSet<u32>> {
        Ok(aborted_ids(&self.client().consume(TOPIC).map_err(text)?))
    }

    /// Reads the logs of a partition's running in-sync replicas from their disks.
    pub(crate) fn replicas(&self, partition: usize) -> Result<BTreeMap<i32, Log>> {
        let partitions = self.client().partitions(TOPIC).map_err(text)?;
        let isr = &partitions
            .get(partition)
            .ok_or("no such partition")?
            .isr_nodes;
        let read = |node: &Node<'_>| anyhow::Ok((node.id, read_log(node, partition)?));
        let nodes = self.nodes.borrow();
        let in_sync = nodes
            .iter()
            .filter(|it| it.is_up() && isr.contains(&it.id.into()));
        in_sync
            .map(|it| read(it).map_err(|error| format!("node {}: {error:#}", it.id)))
            .collect()
    }

    /// The highest end offset of a partition on any disk. A torn log does not count.
    pub(crate) fn longest_replica(&self, partition: usize) -> i64 {
        let nodes = self.nodes.borrow();
        let logs = nodes
            .iter()
            .filter_map(|node| read_log(node, partition).ok());
        logs.map(|log| log.end).max().unwrap_or(0)
    }

    /// The mirror state of each partition and the reason shown with it. `topics` is a name, or
    /// `.*` and the end of one.
    pub(crate) fn states(&self, mirror: &str, topics: &str) -> Result<Vec<(String, String)>> {
        let rows = self.tool_for(mirror, "--describe --json")?;
        let rows: Vec<Value> = serde_json::from_str(&rows).map_err(text)?;
        let field = |row: &Value, name| row[name].as_str().unwrap_or("").to_owned();
        let suffix = topics.trim_start_matches(".*");
        let rows = rows.iter().filter(|row| row["partition"] != -1);
        Ok(rows
            .filter(|row| field(row, "topic").ends_with(suffix))
            .map(|row| (field(row, "state"), field(row, "errorMessage")))
            .collect())
    }

    pub(crate) fn check_state(&self, mirror: &str, topics: &str, wanted: &str) -> Result {
        let states = self.states(mirror, topics)?;
        let is_reached = !states.is_empty() && states.iter().all(|(state, _)| state == wanted);
        is_reached.then_some(()).ok_or(format!("{states:?}"))
    }

    pub(crate) fn has_pending_repair(&self) -> Result<bool> {
        let notices = self.subcommand(&format!("status {MIRROR} --full"))?;
        Ok(notices.contains("until it is repaired"))
    }

    /// Whether a repair is pending, or was given up.
    pub(crate) fn doubts_its_table(&self) -> Result<bool> {
        Ok(self.has_pending_repair()?
            || self
                .subcommand(&format!("history {MIRROR} --full"))?
                .contains("no replica can confirm"))
    }

    /// The first lost offset of each partition, where the report of the last failover has one.
    pub(crate) fn reported_loss(&self) -> Result<Vec<Option<i64>>> {
        let report = self.json(&format!(
            "--remove --consistent=false --topic {TOPIC} --dry-run --json"
        ))?;
        let rows = report["partitions"].as_array().into_iter().flatten();
        Ok(rows.map(|row| row["localEnd"].as_i64()).collect())
    }

    /// The ids of the records that were saved before a truncation.
    pub(crate) fn saved_records(&self) -> Result<BTreeSet<u32>> {
        let id = |line: &str| {
            let record: Value = serde_json::from_str(line).ok()?;
            record["headers"][0]["value"].as_str()?.parse().ok()
        };
        let saved = self.subcommand(&format!("truncated export {MIRROR}"))?;
        Ok(saved.lines().filter_map(id).collect())
    }

    pub(crate) fn settings(&self) -> Result<Settings> {
        self.client().settings().map_err(text)
    }
}
