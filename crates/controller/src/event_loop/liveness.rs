//! Brokers come and go: what the active controller hears of them, and that it fences those whose
//! sessions are over. When a session is over is said in `sessions.rs`.

use std::time::{Duration, Instant};

use tarn_client::HostPort;
use tarn_metadata::{Image, Record};
use tarn_raft::Event;
use tarn_types::NodeId;
use tracing::warn;

use super::decisions::Group;
use super::{EventLoop, Standing};
use crate::plan::{plan_fencing, plan_rebalance};
use crate::sessions::Sessions;
use crate::{ControllerError, Rules};

/// A new leader believes for so long what it has found out before its election: the node may be
/// back since.
const BELIEVED_FOR: Duration = Duration::from_secs(3);

impl EventLoop {
    /// A new leader knows nothing of the sessions of the one before.
    pub(super) fn begin_sessions(&mut self) {
        let now = Instant::now();
        self.sessions = Sessions::new(self.settings.broker_session_timeout, now);
        let is_fresh = |(_, at): &(NodeId, Instant)| now.duration_since(*at) < BELIEVED_FOR;
        if let Some((id, at)) = self.last_gone.take().filter(is_fresh) {
            self.sessions.refused(id, at);
        }
    }

    /// A node fetched.
    pub(super) fn heard(&mut self, id: NodeId) {
        self.sessions.heard(id, Instant::now());
    }

    /// The present incarnation of a broker sent a heartbeat.
    pub(super) fn beat(&mut self, id: NodeId) {
        self.sessions.beat(id, Instant::now());
    }

    /// Nobody listens any more where this node did.
    pub(super) fn node_gone(&mut self, id: NodeId) -> Result<(), ControllerError> {
        if self.holds_fetch_of(id) {
            // It lives: the address is wrong, or was for a moment.
            return Ok(());
        }
        let now = Instant::now();
        self.last_gone = Some((id, now));
        self.sessions.refused(id, now);
        self.step(Event::NodeGone(id))
    }

    /// Fences the brokers whose sessions are over, and looks for those that are silent.
    pub(super) fn check_sessions(&mut self) -> Result<(), ControllerError> {
        let Standing::Leading(leading) = &self.standing else {
            return Ok(());
        };
        let (now, me) = (Instant::now(), self.settings.me());
        self.sessions.look_at(now);
        let mut over = Vec::new();
        for broker in leading.image.brokers().values() {
            // This one lives: it is asking.
            if broker.fenced || broker.id == me {
                continue;
            }
            if self.sessions.is_over(broker.id, now) {
                over.push(broker.id);
            } else if self.sessions.look_for(broker.id, now) {
                let addresses = broker.endpoints.iter().map(|endpoint| HostPort {
                    host: endpoint.host.clone(),
                    port: endpoint.port,
                });
                let peers = &self.replication.peers;
                peers.look_for(broker.id, addresses.collect());
            }
        }
        over.into_iter().try_for_each(|id| self.fence(id))
    }

    fn fence(&mut self, id: NodeId) -> Result<(), ControllerError> {
        warn!(broker = %id, "broker session ended; fencing the broker");
        self.decide_here("fence broker", |image, rules| {
            plan_fencing(image, rules, id)
        })
    }

    /// Gives partitions back to their preferred leaders when it is time.
    pub(super) fn rebalance_if_due(&mut self) -> Result<(), ControllerError> {
        let (now, rebalance) = (Instant::now(), self.settings.rebalance);
        if now < self.next_rebalance {
            return Ok(());
        }
        self.next_rebalance = now + rebalance.interval;
        if !rebalance.enabled {
            return Ok(());
        }
        self.decide_here("rebalance leaders", |image, _| {
            plan_rebalance(image, rebalance.percentage)
        })
    }

    /// A decision of the leader's own, for which nobody waits.
    fn decide_here(
        &mut self,
        name: &'static str,
        decide: impl FnOnce(&Image, &Rules) -> Vec<Record>,
    ) -> Result<(), ControllerError> {
        let Standing::Leading(leading) = &self.standing else {
            return Ok(());
        };
        let records = decide(&leading.image, &self.rules);
        if records.is_empty() {
            return Ok(());
        }
        let mut group = Group::on(&leading.image);
        if let Err(error) = self.accept(name, records, &mut group) {
            warn!(decision = name, %error, "decision refused");
            return Ok(());
        }
        self.commit(group)
    }
}
