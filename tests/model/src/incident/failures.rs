//! Breaks and repairs the clusters.

use std::time::Duration;

use super::claims::Claim;
use super::faults::{Link, TOOL, Unsynced};
use super::plan::{Direction, Nodes, Partial};
use super::world::{PROBE_TOPIC, Phase, World};
use crate::cluster::text;
use crate::requests::{Fault, Outage, Result, TOPIC};
use crate::state::Side;

const SLOW_LINK: Duration = Duration::from_millis(300);
/// The window is small because the records are.
pub(super) const BETWEEN_REGIONS: Link = Link::Distant(Duration::from_millis(35), 2_048);
/// Longer than a shutdown that does not wait, and shorter than the timeouts between nodes.
const BRIEF_CUT: Duration = Duration::from_millis(800);
const REBOOT: Duration = Duration::from_secs(1);

fn name(side: Side, node: i32) -> String {
    format!("{side:?}{node}")
}

impl World<'_> {
    fn select(&self, side: Side, nodes: Nodes) -> Vec<i32> {
        let site = &self[side];
        match nodes {
            Nodes::Affected => vec![site.affected],
            Nodes::Others => site
                .topology
                .broker_ids()
                .filter(|id| *id != site.affected)
                .collect(),
            Nodes::All => site.topology.node_ids().collect(),
        }
    }

    fn set_link(&self, first: &str, second: &str, direction: Direction, link: Link) {
        if direction != Direction::Backward {
            self.host.set_link(first, second, link);
        }
        if direction != Direction::Forward {
            self.host.set_link(second, first, link);
        }
    }

    pub(super) fn enter(&mut self, side: Side, state: Partial) -> Result {
        let has_topic = side == Side::A || self.phase != Phase::NotMirrored;
        let topic = if has_topic { TOPIC } else { PROBE_TOPIC };
        let leader = self.available(side, "elect a leader", |cluster| cluster.leader(topic))?;
        let topology = self[side].topology;
        let brokers = Vec::from_iter(topology.broker_ids());
        let followers = Vec::from_iter(topology.broker_ids().filter(|id| *id != leader));
        let set = |first, second, direction, link| {
            self.set_link(&name(side, first), &name(side, second), direction, link);
        };
        let isolate = |node| {
            for other in topology.node_ids().filter(|id| *id != node) {
                set(node, other, Direction::Both, Link::Blocked);
            }
        };
        let port = self[side].cluster.address(leader).port();
        let stall = |follower| set(follower, leader, Direction::Both, Link::BlockedPort(port));
        let hold_fetches = |id| set(id, leader, Direction::Both, Link::BlockedFetches(port));
        let mut affected = leader;
        match state {
            Partial::DeposedLeader => isolate(leader),
            Partial::NoQuorum => topology.controller_ids().for_each(isolate),
            Partial::TooFewInSync => followers.into_iter().for_each(hold_fetches),
            Partial::HalfConnected(index) => {
                affected = brokers[index];
                self.block_inbound(side, affected);
            }
            Partial::StalledFollower => {
                affected = followers[0];
                stall(affected);
            }
            Partial::BrokenLink(index, direction) | Partial::SlowLink(index, direction) => {
                let link = match state {
                    Partial::SlowLink(..) => Link::Slow(SLOW_LINK),
                    _ => Link::Blocked,
                };
                affected = brokers[index];
                set(
                    affected,
                    brokers[(index + 1) % brokers.len()],
                    direction,
                    link,
                );
            }
        }
        self.note(&format!(
            "  the leader is {leader}, and {affected} is affected"
        ));
        self[side].state = Some(state);
        self[side].affected = affected;
        Ok(())
    }

    /// Also notes the topics whose first partition the broker leads.
    fn block_inbound(&self, side: Side, broker: i32) {
        let site = &self[side];
        let link = Link::BlockedPort(site.cluster.address(broker).port());
        let target = name(side, broker);
        for peer in site.topology.broker_ids().filter(|id| *id != broker) {
            self.set_link(&name(side, peer), &target, Direction::Both, link);
        }
        for topic in [TOPIC, "__mirror_checkpoints", "__mirror_state"] {
            if site.cluster.leader(topic) == Ok(broker) {
                self.note(&format!("  the half-connected broker leads {topic}-0"));
            }
        }
    }

    pub(super) fn set_links_between(
        &self,
        source: Nodes,
        destination: Nodes,
        direction: Direction,
        link: Link,
    ) {
        for first in self.select(Side::A, source) {
            for second in self.select(Side::B, destination) {
                self.set_link(
                    &name(Side::A, first),
                    &name(Side::B, second),
                    direction,
                    link,
                );
            }
        }
    }

    pub(super) fn disconnect(&mut self, source: Nodes, destination: Nodes, direction: Direction) {
        self.set_links_between(source, destination, direction, Link::Blocked);
        self.is_disconnected = true;
    }

    pub(super) fn separate_regions(&self) {
        self.set_links_between(Nodes::All, Nodes::All, Direction::Both, BETWEEN_REGIONS);
    }

    pub(super) fn set_distance(&self, delay: Duration) {
        self.set_links_between(Nodes::All, Nodes::All, Direction::Both, Link::Slow(delay));
    }

    pub(super) fn set_command_links(&self, side: Side, link: Link) {
        for node in self[side].topology.node_ids() {
            self.set_link(TOOL, &name(side, node), Direction::Both, link);
        }
    }

    pub(super) fn set_clock(&self, side: Side, nodes: Nodes, offset_ms: i64) {
        for node in self.select(side, nodes) {
            self.host.set_clock(&name(side, node), offset_ms);
        }
    }

    pub(super) fn crash(&mut self, side: Side, nodes: Nodes, outage: Duration) -> Result {
        for node in self.select(side, nodes) {
            self[side].cluster.inject(node, Fault::Down(Outage::Kill))?;
        }
        self.host.sleep(outage);
        for node in self.select(side, nodes) {
            self[side].cluster.inject(node, Fault::Up)?;
        }
        Ok(())
    }

    pub(super) fn restart_in_turn(&mut self, side: Side) -> Result {
        self.host.stop_stalls();
        self.repair()?;
        let topology = self[side].topology;
        for leaving in topology.broker_ids() {
            let others = Vec::from_iter(topology.broker_ids().filter(|id| *id != leaving));
            let lagging = name(side, others[0]);
            for node in topology.node_ids().filter(|id| *id != others[0]) {
                self.set_link(&lagging, &name(side, node), Direction::Both, Link::Blocked);
            }
            self.host.restore_links(BRIEF_CUT);
            self[side]
                .cluster
                .inject(leaving, Fault::Down(Outage::Stop))?;
            for broker in others {
                let listed = self[side].cluster.brokers_listed_by(broker)?;
                let detail = format!("broker {broker} lists broker {leaving}, which has exited");
                Claim::Availability.require(!listed.contains(&leaving), detail)?;
            }
            self[side].cluster.inject(leaving, Fault::Up)?;
            self.repair()?;
        }
        Ok(())
    }

    /// The disks stall first, so that the last write is not synced when the power fails.
    pub(super) fn cut_power(&mut self, side: Side, nodes: Nodes, unsynced: Unsynced) -> Result {
        for node in self.select(side, nodes) {
            self.host.stall_disk(&name(side, node));
        }
        self.try_write()?;
        self.wait(Duration::from_millis(100))?;
        for node in self.select(side, nodes) {
            let data = self[side].cluster.data_dir(node);
            self.host
                .cut_power(&name(side, node), &data, unsynced)
                .map_err(text)?;
        }
        self.crash(side, nodes, REBOOT)
    }

    /// Restores all links, and waits for all replicas. It assumes nothing about the mirror.
    pub(super) fn repair(&mut self) -> Result {
        self.host.restore_links(Duration::ZERO);
        self.is_disconnected = false;
        let mut was_broken = false;
        for side in Side::BOTH {
            was_broken |= self[side].state.take().is_some();
        }
        if was_broken {
            self.note("  links restored");
            // Delayed requests arrive, and may yet shrink an ISR or move a leader.
            self.host.sleep(Duration::from_secs(1));
        }
        self.await_in_sync()
    }

    pub(super) fn heal(&mut self) -> Result {
        self.repair()?;
        self.check_records(Side::A)?;
        if self.phase != Phase::NotMirrored {
            self.check_records(Side::B)?;
        }
        self.catch_up()?;
        self.check_mirror_state()
    }

    pub(super) fn expect_stale_leader(&self, side: Side) -> Result {
        let site = &self[side];
        let leader = site.cluster.via(site.affected).leader(TOPIC)?;
        let end = site.cluster.via(site.affected).consume(TOPIC)?[0].end;
        match leader == site.affected && end < site.known[0].end() {
            true => Ok(()),
            false => Err(format!("the leader is {leader}, whose log ends at {end}")),
        }
    }
}
