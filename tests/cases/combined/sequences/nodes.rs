//! The processes and disks of one cluster, in any topology.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tarn_model::{Damage, Fault, Operation, Outage, Scenario, TOPIC, Topology};
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process};
use tarn_tests::raw::id_text;
use tarn_tests::tarn::program;
use tempfile::TempDir;

pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
const LIMIT: Duration = Duration::from_secs(60);

/// Short timeouts and small internal topics keep a sequence cheap.
const COMMON: &str = "\
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
broker.heartbeat.interval.ms=400
controller.quorum.election.timeout.ms=500
controller.quorum.fetch.timeout.ms=1500
replica.fetch.backoff.ms=200
offsets.topic.num.partitions=1
mirror.state.topic.num.partitions=2
mirror.metadata.refresh.interval.ms=1000
mirror.fetch.backoff.ms=200
mirror.truncation.backoff.ms=500
mirror.failed.retry.max.backoff.ms=2000
log.roll.min.interval.ms=0
";

/// A temporary directory, in memory if there is room: no fault here depends on a real fsync.
pub(super) fn scratch(name: &str) -> TempDir {
    let memory =
        rustix::fs::statvfs("/dev/shm").is_ok_and(|it| it.f_bavail * it.f_frsize > 4 << 30);
    let parent = if memory {
        "/dev/shm".into()
    } else {
        std::env::temp_dir()
    };
    TempDir::with_prefix_in(format!("tarn-test-{name}-"), parent).expect("a temporary directory")
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(())
}

/// A file system that is small enough to fill.
struct Tmpfs(PathBuf);

impl Tmpfs {
    fn mount(at: &Path) -> Result<Self> {
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=96m", "tmpfs"])
            .arg(at))?;
        Ok(Self(at.into()))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        run(Command::new("umount").arg("-l").arg(&self.0)).ok();
    }
}

pub(super) fn can_mount() -> bool {
    let dir = scratch("mount");
    Tmpfs::mount(dir.path()).is_ok()
}

/// Where the nodes of a cluster listen. Each cluster has a loopback address of its own, so no
/// other test can take the ports of a node that is down.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) topology: Topology,
    host: Ipv4Addr,
}

static PORTS: LazyLock<[[u16; 2]; 8]> =
    LazyLock::new(|| [(); 8].map(|()| [free_port(), free_port()]));

impl Layout {
    pub(super) fn new(topology: Topology) -> Self {
        static CLUSTERS: AtomicU16 = AtomicU16::new(1);
        let [high, low] = CLUSTERS.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let host = Ipv4Addr::new(127, 1 + (std::process::id() % 250) as u8, high, low);
        Self { topology, host }
    }

    pub(super) fn broker(&self, id: i32) -> SocketAddr {
        (self.host, PORTS[id as usize - 1][0]).into()
    }

    fn controller(&self, id: i32) -> SocketAddr {
        (self.host, PORTS[id as usize - 1][1]).into()
    }

    pub(super) fn bootstrap(&self, ids: impl Iterator<Item = i32>) -> String {
        Vec::from_iter(ids.map(|id| self.broker(id).to_string())).join(",")
    }

    fn controllers(&self, entry: impl Fn(i32, SocketAddr) -> String) -> String {
        let ids = self.topology.controller_ids();
        Vec::from_iter(ids.map(|id| entry(id, self.controller(id)))).join(",")
    }

    /// The cluster id for 0, otherwise a node's initial directory id.
    fn uuid(&self, number: i32) -> String {
        id_text((1 << 124 | u128::from(self.host.to_bits()) << 32 | number as u128).to_be_bytes())
    }
}

pub(super) struct Node {
    pub(super) id: i32,
    layout: Layout,
    dir: PathBuf,
    process: Option<Process>,
    is_full: bool,
    /// Dropped after the process.
    _mount: Option<Tmpfs>,
}

impl Node {
    /// Configures and formats a node.
    pub(super) fn new(id: i32, layout: Layout, scenario: &Scenario, dir: PathBuf) -> Result<Self> {
        let disk = dir.join("disk");
        fs::create_dir_all(&disk)?;
        let mount = scenario
            .uses(Operation::FillDisk)
            .then(|| Tmpfs::mount(&disk));
        let node = Self {
            id,
            layout,
            dir,
            process: None,
            is_full: false,
            _mount: mount.transpose()?,
        };
        fs::write(node.dir.join("server.properties"), node.config(scenario))?;
        node.format(layout.topology.controller_ids().contains(&id))?;
        Ok(node)
    }

    fn config(&self, scenario: &Scenario) -> String {
        let (id, layout, topology) = (self.id, &self.layout, &self.layout.topology);
        let is_controller = topology.controller_ids().contains(&id);
        let broker = format!("PLAINTEXT://{}", layout.broker(id));
        let controller = format!("CONTROLLER://{}", layout.controller(id));
        let (roles, listeners) = match (topology.broker_ids().contains(&id), is_controller) {
            (true, true) => ("broker,controller", format!("{broker},{controller}")),
            (true, false) => ("broker", broker),
            (false, _) => ("controller", controller),
        };
        let mut text = COMMON.to_owned();
        let mut set =
            |key: &str, value: &dyn std::fmt::Display| text += &format!("{key}={value}\n");
        set("node.id", &id);
        set("process.roles", &roles);
        set("listeners", &listeners);
        set("log.dirs", &self.data().display());
        set("default.replication.factor", &topology.brokers);
        set("offsets.topic.replication.factor", &topology.brokers);
        set("min.insync.replicas", &topology.min_isr());
        set("broker.session.timeout.ms", &SESSION_TIMEOUT.as_millis());
        set("replica.lag.time.max.ms", &SESSION_TIMEOUT.as_millis());
        if topology.dynamic_quorum {
            set(
                "controller.quorum.bootstrap.servers",
                &layout.controllers(|_, at| at.to_string()),
            );
            set("controller.quorum.auto.join.enable", &is_controller);
        } else {
            set(
                "controller.quorum.voters",
                &layout.controllers(|id, at| format!("{id}@{at}")),
            );
        }
        if scenario.uses(Operation::Clean) {
            set("log.cleaner.backoff.ms", &150);
        }
        if scenario.uses(Operation::Damage(Damage::Corrupt)) {
            set("log.scrub.interval.ms", &1000);
        }
        text
    }

    fn tarn(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command
            .args(arguments)
            .arg("--config")
            .arg(self.dir.join("server.properties"));
        command
    }

    fn format(&self, is_initial_voter: bool) -> Result<()> {
        let layout = &self.layout;
        let mut command = self.tarn(&["storage", "format", "--cluster-id", &layout.uuid(0)]);
        if layout.topology.dynamic_quorum && is_initial_voter {
            let voters = layout.controllers(|id, at| format!("{id}@{at}:{}", layout.uuid(id)));
            command.args(["--initial-controllers", &voters]);
        } else if layout.topology.dynamic_quorum {
            command.arg("--no-initial-controllers");
        }
        let output = process::run(command, LIMIT)?;
        ensure!(output.code == 0, "{output:?}");
        Ok(())
    }

    fn data(&self) -> PathBuf {
        self.dir.join("disk/data")
    }

    pub(super) fn partition_dir(&self, partition: usize) -> PathBuf {
        self.data().join(format!("{TOPIC}-{partition}"))
    }

    pub(super) fn is_up(&self) -> bool {
        self.process.is_some() && !self.is_full
    }

    /// A node may exit when its metadata log cannot grow, as Kafka does.
    pub(super) fn check_running(&mut self) -> Result<()> {
        match &mut self.process {
            Some(process) if !self.is_full => process.check_running(),
            _ => Ok(()),
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<()> {
        self.check_running()?;
        let filler = self.dir.join("disk/filler");
        match fault {
            Fault::Up => {
                self.process = None;
                if std::mem::take(&mut self.is_full) {
                    fs::remove_file(filler)?;
                }
                let (name, log) = (self.dir.display().to_string(), self.dir.join("tarn.log"));
                self.process = Some(Process::spawn(&name, self.tarn(&["server"]), &log)?);
            }
            Fault::Down(Outage::Kill) => self.process = None,
            Fault::Down(Outage::Stop) => {
                let mut process = self.process.take().context("it is not running")?;
                process.terminate();
                process.wait(LIMIT)?;
            }
            Fault::Down(Outage::FullDisk) => {
                let written = io::copy(&mut io::repeat(0), &mut File::create(filler)?);
                ensure!(written.is_err_and(|error| error.kind() == io::ErrorKind::StorageFull));
                self.is_full = true;
            }
            Fault::Backup => copy(&self.data(), &self.dir.join("backup"))?,
            Fault::Damage(Damage::Stale) => copy(&self.dir.join("backup"), &self.data())?,
            Fault::Damage(Damage::Empty) => {
                remove(&self.data())?;
                self.format(false)?;
            }
            Fault::Damage(Damage::MissingPartition) => remove(&self.partition_dir(0))?,
            Fault::Damage(Damage::Corrupt) => self.flip_bit()?,
        }
        Ok(())
    }

    /// Flips a bit in the first record of partition 0, if this node has one.
    fn flip_bit(&self) -> Result<()> {
        let entries = fs::read_dir(self.partition_dir(0))
            .into_iter()
            .flatten()
            .flatten();
        let paths = entries.map(|entry| entry.path());
        if let Some(path) = paths
            .filter(|it| it.extension() == Some("log".as_ref()))
            .min()
        {
            let mut bytes = fs::read(&path)?;
            if let Some(byte) = bytes.get_mut(66) {
                *byte ^= 1;
                fs::write(path, bytes)?;
            }
        }
        Ok(())
    }
}

fn remove(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)
    } else {
        Ok(())
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    remove(to)?;
    run(Command::new("cp").arg("-a").args([from, to]))
}
