//! The processes and disks of one cluster, in any topology.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::host::{ADDRESSES, Host, Server, scratch};
use crate::operations::Operation;
use crate::requests::{Damage, Fault, MIRROR, Outage, TOPIC};
use crate::scenario::{Scenario, Topology};
use crate::state::Side;

/// `broker.session.timeout.ms` and `replica.lag.time.max.ms`.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// The file that fills the disk of a node.
const FILLER: &str = "disk/filler";
const CACHE_ROOM_BYTES: u64 = 1 << 20;

/// Short timeouts and small internal topics keep a sequence cheap.
const COMMON: &str = "\
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,STANDBY:PLAINTEXT
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
broker.heartbeat.interval.ms=400
controller.quorum.election.timeout.ms=500
controller.quorum.fetch.timeout.ms=1500
replica.fetch.backoff.ms=200
offsets.topic.num.partitions=1
transaction.state.log.num.partitions=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
mirror.state.topic.num.partitions=2
mirror.metadata.refresh.interval.ms=1000
mirror.fetch.backoff.ms=200
mirror.truncation.backoff.ms=500
mirror.failed.retry.max.backoff.ms=2000
log.roll.min.interval.ms=0
log.write.buffer.min.rate=0
socket.listen.backlog.size=4096
";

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

/// Whether this process may mount the small file systems that full disks need.
pub fn can_fill_disks() -> bool {
    let dir = scratch("mount");
    Tmpfs::mount(dir.path()).is_ok()
}

/// The nodes of a cluster and where they listen.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    pub(super) side: Side,
    pub(super) first_address: usize,
    pub(super) topology: Topology,
    pub(super) host: &'a dyn Host,
}

impl<'a> Layout<'a> {
    pub(super) fn of(side: Side, scenario: &Scenario, host: &'a dyn Host) -> Self {
        Self {
            side,
            first_address: side as usize * ADDRESSES / 2,
            topology: scenario.topologies[side as usize],
            host,
        }
    }

    fn address(&self, index: i32) -> SocketAddr {
        self.host.address(self.first_address + index as usize)
    }

    pub(super) fn broker(&self, id: i32) -> SocketAddr {
        self.address(2 * id - 2)
    }

    /// The addresses of up to four nodes come first.
    pub(super) fn standby(&self, id: i32) -> SocketAddr {
        self.address(7 + id)
    }

    fn controller(&self, id: i32) -> SocketAddr {
        self.address(2 * id - 1)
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
        format!("sequence-cluster-{:?}-{number}-A", self.side)
    }
}

pub(super) struct Node<'a> {
    pub(super) id: i32,
    layout: Layout<'a>,
    dir: PathBuf,
    process: Option<Box<dyn Server>>,
    is_full: bool,
    is_tiered: bool,
    /// Dropped after the process.
    _mount: Option<Tmpfs>,
}

impl<'a> Node<'a> {
    /// Configures and formats a node.
    pub(super) fn new(
        id: i32,
        layout: Layout<'a>,
        scenario: &Scenario,
        dir: PathBuf,
    ) -> Result<Self> {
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
            is_tiered: scenario.tiered,
            _mount: mount.transpose()?,
        };
        fs::write(node.config_file(), node.config(scenario))?;
        node.format(layout.topology.controller_ids().contains(&id))?;
        Ok(node)
    }

    fn config(&self, scenario: &Scenario) -> String {
        let (id, layout, topology) = (self.id, &self.layout, &self.layout.topology);
        let is_controller = topology.controller_ids().contains(&id);
        let mut broker = format!("PLAINTEXT://{}", layout.broker(id));
        let mut text = COMMON.to_owned();
        if scenario.has_standby && layout.side == Side::B {
            broker += &format!(",STANDBY://{}", layout.standby(id));
            text += &format!("listener.name.standby.standby.mirror={MIRROR}\n");
        }
        let controller = format!("CONTROLLER://{}", layout.controller(id));
        let (roles, listeners) = match (topology.broker_ids().contains(&id), is_controller) {
            (true, true) => ("broker,controller", format!("{broker},{controller}")),
            (_, false) => ("broker", broker),
            (false, true) => ("controller", controller),
        };
        let mut set =
            |key: &str, value: &dyn std::fmt::Display| text += &format!("{key}={value}\n");
        set("node.id", &id);
        set("process.roles", &roles);
        set("listeners", &listeners);
        set("log.dirs", &self.data().display());
        set("default.replication.factor", &topology.brokers);
        set("offsets.topic.replication.factor", &topology.brokers);
        set(
            "transaction.state.log.replication.factor",
            &topology.brokers,
        );
        set("transaction.state.log.min.isr", &topology.min_isr());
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
        if scenario.tiered {
            let bucket = self.dir.with_file_name("bucket");
            set("archive.url", &format!("file://{}", bucket.display()));
            set("archive.upload.interval.ms", &300);
            set("log.local.retention.bytes", &1);
        }
        if scenario.uses(Operation::Clean) {
            set("log.cleaner.backoff.ms", &150);
        }
        if scenario.uses(Operation::Damage(Damage::Corrupt)) {
            set("log.scrub.interval.ms", &1000);
        }
        text + &scenario.configs[layout.side as usize]
    }

    fn format(&self, is_initial_voter: bool) -> Result<()> {
        let layout = &self.layout;
        let (id, config) = (layout.uuid(0), self.config_file().display().to_string());
        let voters = layout.controllers(|id, at| format!("{id}@{at}:{}", layout.uuid(id)));
        let mut arguments = vec![
            "storage",
            "format",
            "--cluster-id",
            &id,
            "--config",
            &config,
        ];
        if layout.topology.dynamic_quorum && is_initial_voter {
            arguments.extend(["--initial-controllers", &voters]);
        } else if layout.topology.dynamic_quorum {
            arguments.push("--no-initial-controllers");
        }
        layout.host.tarn(&arguments)?.success().map(drop)
    }

    pub(super) fn config_file(&self) -> PathBuf {
        self.dir.join("server.properties")
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.join("disk/data")
    }

    /// The segment files of a partition in offset order. An empty log may have no directory.
    pub(super) fn segments(&self, partition: usize) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.partition_dir(partition))
            .into_iter()
            .flatten()
            .flatten();
        let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
        paths.retain(|path| path.extension() == Some("log".as_ref()));
        paths.sort();
        paths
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
        let filler = self.dir.join(FILLER);
        match fault {
            Fault::Up => {
                self.process = None;
                if std::mem::take(&mut self.is_full) {
                    fs::remove_file(filler)?;
                }
                self.process = Some(self.layout.host.start(&self.dir)?);
            }
            Fault::Down(Outage::Kill) => self.process = None,
            Fault::Down(Outage::Stop) => self.process.take().context("not running")?.stop()?,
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

    /// A broker caches remote records on its disk, so it serves them only when that has room.
    pub(super) fn make_room_for_remote_records(&self) -> Result<()> {
        if self.is_full && self.is_tiered {
            let filler = File::options().write(true).open(self.dir.join(FILLER))?;
            let bytes = filler.metadata()?.len();
            filler.set_len(bytes.saturating_sub(CACHE_ROOM_BYTES))?;
        }
        Ok(())
    }

    /// Flips a bit in the first record of partition 0, if this node has one.
    fn flip_bit(&self) -> Result<()> {
        if let Some(path) = self.segments(0).first() {
            let mut bytes = fs::read(path)?;
            if let Some(byte) = bytes.get_mut(66) {
                *byte ^= 1;
                fs::write(path, bytes)?;
            }
        }
        Ok(())
    }
}

pub(super) fn remove(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)
    } else {
        Ok(())
    }
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    remove(to)?;
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &target)?,
            false => drop(fs::copy(entry.path(), target)?),
        }
    }
    Ok(())
}
