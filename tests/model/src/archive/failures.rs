//! The steps that break, repair, add and remove the destination's nodes.

use std::time::Duration;

use super::bucket::PRIMARY;
use super::claims::Branch;
use super::history::Stage;
use super::world::{World, now_ms, scenario};
use crate::cluster::{copy, text};
use crate::incident::Link;
use crate::requests::{Admin, Command, Damage, Fault, Outage, Result, TOPIC};

/// A little more than `replica.fetch.wait.max.ms`.
const FETCH_WAIT: Duration = Duration::from_millis(1_600);
const METADATA: &str = "__cluster_metadata-0";

impl World<'_> {
    pub(super) fn await_in_sync(&self) -> Result {
        self.available("get all nodes in sync", || self.destination.check_in_sync())
    }

    pub(super) fn repair(&mut self) -> Result {
        self.repair_bucket();
        self.start_nodes()
    }

    pub(super) fn start_nodes(&mut self) -> Result {
        let Some(node) = self.down.take() else {
            return Ok(());
        };
        self.destination.inject(node, Fault::Up)?;
        self.await_in_sync()?;
        self.available("elect leaders", || self.destination.admin(&Admin::Elect))
    }

    pub(super) fn take_down(&mut self, node: i32, outage: Outage) -> Result {
        self.start_nodes()?;
        self.await_in_sync()?;
        self.down = Some(node);
        self.destination.inject(node, Fault::Down(outage))
    }

    fn forget_disk(&mut self, node: i32) {
        for mark in &mut self.marks {
            mark.holders.remove(&node);
            if mark.holders.is_empty() && mark.stage == Stage::OnDisk {
                mark.stage = Stage::Lost;
            }
        }
    }

    pub(super) fn lose_disk(&mut self, node: i32) -> Result {
        self.take_down(node, Outage::Kill)?;
        self.destination
            .inject(node, Fault::Damage(Damage::Empty))?;
        self.forget_disk(node);
        self.start_nodes()
    }

    pub(super) fn crash_all(&mut self) -> Result {
        for node in &self.nodes {
            self.destination.inject(*node, Fault::Up)?;
        }
        self.down = None;
        self.await_in_sync()
    }

    pub(super) fn disable_mirroring(&mut self) -> Result {
        self.destination.inject(1, Fault::Down(Outage::Stop))?;
        self.destination
            .replace_config("mirror.enable=true", "mirror.enable=false")
            .map_err(text)?;
        self.crash_all()
    }

    /// Node 1 must be down.
    fn lose_other_nodes(&mut self) -> Result {
        for node in [2, 3] {
            self.destination.inject(node, Fault::Down(Outage::Kill))?;
            self.forget_disk(node);
            self.nodes.remove(&node);
        }
        self.destination.recover_first_node().map_err(text)
    }

    pub(super) fn save_metadata(&mut self) -> Result {
        self.take_down(1, Outage::Stop)?;
        let log = self.destination.data_dir(1).join(METADATA);
        copy(&log, &self.dir.join(METADATA)).map_err(text)?;
        self.start_nodes()
    }

    pub(super) fn roll_back_metadata(&mut self) -> Result {
        self.take_down(1, Outage::Stop)?;
        let log = self.destination.data_dir(1).join(METADATA);
        copy(&self.dir.join(METADATA), &log).map_err(text)?;
        if self.nodes.len() > 1 {
            self.lose_other_nodes()?;
        }
        self.start_nodes()
    }

    /// Only the write that node 1 has missed may be lost, and a mirror copies that again.
    pub(super) fn recover_quorum(&mut self) -> Result {
        self.start_nodes()?;
        self.upload()?;
        self.take_down(1, Outage::Stop)?;
        let mut survivor = self.state().clone();
        self.upload()?;
        self.reach_if(self.has_remote_records(), Branch::MetadataRolledBack);
        self.lose_other_nodes()?;
        self.start_nodes()?;
        if !self.is_mirroring() {
            survivor.since_ms = now_ms();
            self.states.push(survivor);
        }
        self.read()
    }

    fn reassign(&self, replicas: Vec<i32>) -> Result {
        self.await_in_sync()?;
        let request = Admin::Reassign(replicas);
        self.available("reassign the topic", || self.destination.admin(&request))?;
        self.await_in_sync()
    }

    pub(super) fn move_to_new_broker(&mut self) -> Result {
        self.start_nodes()?;
        let scenario = scenario(self.plan, self.plan.nodes, PRIMARY);
        let broker = self
            .destination
            .add_broker(&scenario, self.dir)
            .map_err(text)?;
        self.new_broker = Some(broker);
        self.reassign(vec![broker])
    }

    pub(super) fn drain(&mut self) -> Result {
        let broker = self.new_broker.take().ok_or("there is no new broker")?;
        let drain = format!("drain {broker} --yes");
        self.available(&drain, || self.destination.administer(&drain))?;
        self.destination.inject(broker, Fault::Down(Outage::Stop))?;
        self.destination.remove_broker();
        let unregister = format!("unregister {broker} --yes");
        self.available(&unregister, || self.destination.administer(&unregister))?;
        for mark in &mut self.marks {
            mark.is_drained |= mark.holders.remove(&broker);
        }
        self.reassign(self.running().collect())
    }

    /// Elects a node that leads none of the internal topics to which a truncation writes.
    /// Returns the replicas, with the mirror's coordinator last.
    fn move_leader_aside(&self) -> Result<Vec<i32>> {
        let cluster = &self.destination;
        let busy = ["__mirror_state", "__mirror_source_ends"].map(|topic| cluster.leader(topic));
        let mut replicas = Vec::from_iter(self.running());
        replicas.sort_by_key(|node| (busy[0] == Ok(*node), busy[1] == Ok(*node)));
        let leader = replicas[0];
        cluster.admin(&Admin::Reassign(replicas.clone()))?;
        if cluster.leader(TOPIC)? != leader {
            cluster.admin(&Admin::Elect)?;
            return Err("another node leads".into());
        }
        cluster.offsets(TOPIC).map(|_| replicas)
    }

    fn block_requests(&self, from: i32, to: i32) {
        let link = Link::BlockedPort(self.destination.address(to).port());
        self.host
            .set_link(&format!("B{from}"), &format!("B{to}"), link);
    }

    /// Adds the topic to the mirror while no follower can fetch, and then kills the leader.
    pub(super) fn truncate_and_crash(&mut self) -> Result {
        self.await_in_sync()?;
        let replicas = self.available("move the leader", || self.move_leader_aside())?;
        let [leader, successor, coordinator] = replicas[..] else {
            return Err("this step needs three nodes".into());
        };
        self.block_requests(successor, leader);
        self.block_requests(coordinator, leader);
        self.host.sleep(FETCH_WAIT);
        self.available("add the topic", || self.destination.command(Command::Add))?;
        self.host.sleep(Duration::from_secs(2));
        let start_of = |node| self.destination.local_start(node);
        let is_missed = self.running().any(|node| start_of(node) > start_of(leader));
        self.reach_if(
            is_missed && self.plan.mode.is_tiered(),
            Branch::TruncationMissed,
        );
        self.destination.inject(leader, Fault::Down(Outage::Kill))?;
        self.down = Some(leader);
        self.host.restore_links(Duration::ZERO);
        // Without the mirror's state, the new leader cannot repeat the truncation yet.
        self.block_requests(successor, coordinator);
        self.host.sleep(Duration::from_secs(4));
        self.host.restore_links(Duration::ZERO);
        self.start_nodes()
    }
}
