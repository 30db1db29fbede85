//! The model's view of a cluster of real processes, operated through the mirror tool.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::Value;
use tarn_model::{
    Admin, Batch, Cluster, Command, Fault, Log, Operation, Produced, Result, Scenario, Settings,
    TOPIC,
};
use tarn_tests::segments;
use tarn_tests::tarn::Tarn;

use super::client::{Client, decode};
use super::nodes::{self, Layout, Node};

/// A full disk still takes appends that fit in a file's last page.
const MORE_THAN_A_PAGE: usize = 5000;

fn text(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

pub(super) struct Processes {
    layout: Layout,
    dir: PathBuf,
    nodes: RefCell<Vec<Node>>,
    clients: Cell<usize>,
    value_bytes: usize,
    began: Instant,
}

impl Processes {
    /// Formats both clusters below `dir`.
    pub(super) fn pair(scenario: &Scenario, dir: &Path) -> [Self; 2] {
        let [a, b] = scenario.topologies.map(Layout::new);
        let began = Instant::now();
        let value_bytes = if scenario.uses(Operation::FillDisk) {
            MORE_THAN_A_PAGE
        } else {
            1
        };
        [("A", a, b), ("B", b, a)].map(|(name, layout, source)| {
            let dir = dir.join(name);
            let node = |id: i32| Node::new(id, layout, scenario, dir.join(id.to_string())).unwrap();
            let nodes = RefCell::new(layout.topology.node_ids().map(node).collect());
            let source = source.bootstrap(source.topology.broker_ids());
            let config = format!("bootstrap.servers={source}\nmirror.acl.sync.enable=true\n");
            fs::write(dir.join("mirror.properties"), config).unwrap();
            Self {
                layout,
                dir,
                nodes,
                clients: Cell::new(0),
                value_bytes,
                began,
            }
        })
    }

    /// Successive clients bootstrap from different brokers.
    fn client(&self) -> Client {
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

    /// Runs the mirror tool and returns its standard output. `tool.log` keeps a transcript.
    fn tool(&self, arguments: &str) -> Result<String> {
        let bootstrap = self.layout.bootstrap(self.client().brokers.into_iter());
        let words = Vec::from_iter(arguments.split(' ').chain(["--mirror", "m"]));
        let output = Tarn::mirrors_at(&bootstrap, &self.dir, &words);
        let (code, stdout, stderr) = (output.code, output.stdout, output.stderr);
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.join("tool.log"));
        let entry = format!(
            "--- {:.3?} {arguments}: exit {code}\n{stdout}{stderr}",
            self.now()
        );
        log.and_then(|mut log| log.write_all(entry.as_bytes()))
            .map_err(text)?;
        match code {
            0 => Ok(stdout),
            _ => Err(format!("exit {code}: {}", stderr.trim().replace('\n', " "))),
        }
    }

    fn json(&self, arguments: &str) -> Result<Value> {
        serde_json::from_str(&self.tool(arguments)?).map_err(text)
    }

    /// Runs the tool, and accepts the error of a command that has already taken effect.
    fn tool_or(&self, arguments: &str, done: &str) -> Result {
        match self.tool(arguments) {
            Err(error) if !error.contains(done) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Cluster for Processes {
    const SESSION_TIMEOUT: Duration = nodes::SESSION_TIMEOUT;

    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    async fn inject(&mut self, node: i32, fault: Fault) -> Result {
        self.nodes.get_mut()[node as usize - 1]
            .inject(fault)
            .map_err(text)
    }

    fn check_running(&self) -> Result {
        self.nodes
            .borrow_mut()
            .iter_mut()
            .try_for_each(Node::check_running)
            .map_err(text)
    }

    async fn check_in_sync(&self) -> Result {
        self.client().check_in_sync().map_err(text)
    }

    async fn command(&self, command: Command) -> Result {
        let options = match command {
            Command::Add => "--add",
            Command::Pause => "--pause",
            Command::Resume => "--resume",
            Command::Remove => "--remove --no-table",
            Command::Promote => "--promote --quiet-period 100ms --deadline 20s",
        };
        self.tool(&format!("{options} --topic {TOPIC}")).map(drop)
    }

    async fn admin(&self, request: &Admin) -> Result {
        let client = self.client();
        match request {
            Admin::CreateMirror => self.tool_or(
                "--create --mirror-config mirror.properties",
                "already exists",
            ),
            Admin::AllowTruncation(allow) => {
                let config = format!("mirror.allow.full.truncation={allow}");
                self.tool(&format!("--alter --add-config {config}"))
                    .map(drop)
            }
            Admin::CreateDrill => {
                // A failed attempt may leave a part that blocks the next one.
                let created = self.tool("--drill create").map(drop);
                created.inspect_err(|_| drop(self.tool("--drill delete")))
            }
            Admin::DeleteDrill => self.tool("--drill delete").map(drop),
            Admin::CreateTopic(count, configs) => {
                client.create_topic(*count, configs).map_err(text)
            }
            Admin::Grow(count) => client.grow(*count).map_err(text),
            Admin::Reassign(brokers) => client.reassign(brokers).map_err(text),
            Admin::Elect => client.elect().map_err(text),
            Admin::SetConfig(value) => client.set_config(*value).map_err(text),
            Admin::SetAcl(user, true) => client.grant(*user).map_err(text),
            Admin::SetAcl(user, false) => client.revoke(*user).map_err(text),
            Admin::CommitOffset(offset) => client.commit(*offset).map_err(text),
        }
    }

    async fn producer_id(&self) -> Result<i64> {
        self.client().producer_id().map_err(text)
    }

    async fn produce(&self, batch: &Batch) -> Result<Produced> {
        self.client().produce(batch, self.value_bytes).map_err(text)
    }

    async fn consume(&self, topic: &str) -> Result<Vec<Log>> {
        self.client().consume(topic).map_err(text)
    }

    async fn replicas(&self, partition: usize) -> Result<BTreeMap<i32, Log>> {
        let partitions = self.client().partitions(TOPIC).map_err(text)?;
        let isr = &partitions
            .get(partition)
            .ok_or("no such partition")?
            .isr_nodes;
        let read = |node: &Node| {
            let (dir, mut log) = (node.partition_dir(partition), Log::default());
            // A log that never held a record has no directory.
            if dir.exists() {
                for batch in segments::batches(&dir)? {
                    decode(batch.bytes.into(), &mut log)?;
                }
            }
            anyhow::Ok((node.id, log))
        };
        let nodes = self.nodes.borrow();
        let in_sync = nodes
            .iter()
            .filter(|it| it.is_up() && isr.contains(&it.id.into()));
        in_sync
            .map(|it| read(it).map_err(|error| format!("node {}: {error:#}", it.id)))
            .collect()
    }

    async fn mirror_states(&self) -> Result<Vec<(String, String)>> {
        let rows = self.json("--describe --json")?;
        let rows = rows
            .as_array()
            .into_iter()
            .flatten()
            .filter(|row| row["partition"] != -1);
        let field = |row: &Value, name| row[name].as_str().unwrap_or("").to_owned();
        Ok(rows
            .map(|row| (field(row, "state"), field(row, "errorMessage")))
            .collect())
    }

    async fn reported_loss(&self) -> Result<Vec<Option<i64>>> {
        let report = self.json(&format!("--remove --topic {TOPIC} --dry-run --json"))?;
        let rows = report["partitions"].as_array().into_iter().flatten();
        Ok(rows.map(|row| row["localEnd"].as_i64()).collect())
    }

    async fn saved_records(&self) -> Result<BTreeSet<u32>> {
        let id = |line: &str| {
            let record: Value = serde_json::from_str(line).ok()?;
            record["headers"][0]["value"].as_str()?.parse().ok()
        };
        Ok(self.tool("--cut export")?.lines().filter_map(id).collect())
    }

    async fn settings(&self) -> Result<Settings> {
        self.client().settings().map_err(text)
    }
}
