//! Reports replicas to the controller that cannot do their part (full disk, corrupt or unreadable
//! log, unreachable leader), and the log ends of partitions without a leader. The controller
//! decides what follows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_metadata::{Delta, Image, LogEnd, PartitionImage, ReplicaCondition, ReplicaReport};
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::Uuid;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::hosted::Hosted;
use crate::isr::IsrWriter;
use crate::manager::ReplicaManager;
use crate::partition::{Fault, Partition};

/// Interval of checks while any replica has a fault or no leader.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of reports in one decision.
const REPORTS_MAX: usize = 10_000;
/// Maximum wait for a decision.
const DECISION_WAIT_MAX: Duration = Duration::from_secs(30);

/// How many times longer a replica waits for the other candidates if recovery dropped data (C-8).
const DROPPED_DATA_WAIT_FACTOR: u32 = 10;

/// How long a follower that may take over must fail to connect to its leader. Earlier failures do
/// not count, because the follower itself may have been cut off.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);

/// Since when each partition has been in trouble in a leader epoch.
type Waiting = BTreeMap<(Uuid, i32, LeaderEpoch), Instant>;

/// The task that reports.
pub(crate) struct Reporter {
    manager: Arc<ReplicaManager>,
    writer: Arc<dyn IsrWriter>,
    waiting: Waiting,
}

impl Reporter {
    pub(crate) fn new(manager: Arc<ReplicaManager>, writer: Arc<dyn IsrWriter>) -> Self {
        Reporter {
            manager,
            writer,
            waiting: Waiting::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        // A broker without any working directory stops, and is fenced as a whole.
        while !self.manager.halted.is_cancelled() {
            let troubled = self.troubled();
            let is_quiet = self.clear_dropped_data().await && troubled.is_empty();
            self.report(&troubled).await;
            for (.., hosted) in troubled {
                if let Hosted::Online(open) = hosted {
                    self.repair(open).await;
                }
            }
            tokio::select! {
                biased;
                () = self.manager.next_pass(&self.manager.shared.health_changed) => {}
                () = tokio::time::sleep(CHECK_EVERY), if !is_quiet => {}
            }
        }
    }

    /// The replicas that may have to be reported.
    fn troubled(&self) -> Vec<(Uuid, i32, Hosted)> {
        let image = self.manager.image();
        self.manager.hosted.select(|hosted| match hosted {
            Hosted::Online(open) => {
                open.fault().is_some()
                    || !open.leader().is_known()
                    || is_offline(open)
                    || self.may_take_over(&image, open)
            }
            Hosted::Offline(_) => true,
        })
    }

    /// Whether this replica is healthy, and could replace a leader that has lost all its followers.
    fn may_take_over(&self, image: &Image, open: &Partition) -> bool {
        let node = self.manager.node_id();
        if open.is_leader() {
            return false;
        }
        let partition = image.partition_by_id(&open.topic_id(), open.index());
        partition.is_some_and(|partition| partition.may_take_over(node))
            && image.allows_takeover(open.topic())
            && image.broker(node).is_some_and(|own| own.is_active())
            && open.fault().is_none()
            && !is_offline(open)
    }

    /// The report of a replica that has been able to take over `since` then, and still cannot
    /// connect to its leader.
    fn unreachable_leader(
        &self,
        image: &Image,
        hosted: &Hosted,
        since: Instant,
    ) -> Option<ReplicaCondition> {
        let Hosted::Online(open) = hosted else {
            return None;
        };
        let unreachable = &self.manager.shared.unreachable_leaders;
        let failed_at = unreachable.lock().get(&open.leader()).copied()?;
        let is_due = failed_at >= since + TAKEOVER_WAIT && self.may_take_over(image, open);
        is_due.then_some(ReplicaCondition::LeaderUnreachable)
    }

    async fn report(&mut self, troubled: &[(Uuid, i32, Hosted)]) {
        let (image, now) = (self.manager.image(), Instant::now());
        let before = std::mem::take(&mut self.waiting);
        let mut reports = Vec::new();
        for (topic_id, index, hosted) in troubled {
            let partition = image.partition_by_id(topic_id, *index);
            let Some(partition) = partition.filter(|known| known.replicas.len() > 1) else {
                continue;
            };
            let key = (*topic_id, *index, partition.leader_epoch);
            let since = before.get(&key).copied().unwrap_or(now);
            self.waiting.insert(key, since);
            let timed_out = now >= since + self.recovery_wait(partition, hosted);
            let condition = self
                .condition(partition, hosted, timed_out)
                .or_else(|| self.unreachable_leader(&image, hosted, since));
            reports.extend(condition.map(|condition| ReplicaReport {
                topic_id: *topic_id,
                partition: *index,
                leader_epoch: partition.leader_epoch,
                condition,
            }));
        }
        for chunk in reports.chunks(REPORTS_MAX) {
            let decided = self.writer.report(self.broker_epoch(), chunk.to_vec());
            let outcome = tokio::time::timeout(DECISION_WAIT_MAX, decided).await;
            if !matches!(outcome, Ok(Ok(()))) {
                debug!(
                    ?outcome,
                    "reporting replicas to the controller failed; retrying"
                );
            }
        }
    }

    /// How long this replica waits for the other candidates. After a plain crash it has every
    /// acknowledged record. If recovery has dropped data, only a comparison can show that.
    fn recovery_wait(&self, partition: &PartitionImage, hosted: &Hosted) -> Duration {
        let node = self.manager.node_id();
        let has_dropped = match hosted {
            Hosted::Online(open) => has_dropped_data(open),
            Hosted::Offline(_) => false,
        };
        let has_others = partition.candidates().any(|id| id != node);
        let wait = self.manager.config.recovery_wait;
        if has_dropped && has_others {
            return wait.saturating_mul(DROPPED_DATA_WAIT_FACTOR);
        }
        wait
    }

    /// Forgets that data was dropped once no replica can be elected with the log that it recovered.
    /// Returns whether nothing is left to forget.
    async fn clear_dropped_data(&self) -> bool {
        let mut dirs = self.manager.log_dirs().to_vec();
        dirs.retain(|dir| {
            dir.state().dropped_data.is_set() && dir.state().offline_reason().is_none()
        });
        if dirs.is_empty() {
            return true;
        }
        let node = self.manager.node_id();
        let image = self.manager.image();
        // The registration is what moves the replicas to the last known ELR.
        let is_registered = image
            .broker(node)
            .is_some_and(|own| own.epoch == self.broker_epoch());
        let is_unproven = image.topics().iter().any(|topic| {
            let mut partitions = topic.partitions.iter();
            partitions.any(|partition| partition.last_known_elr.contains(&node))
        });
        if !is_registered || is_unproven {
            return false;
        }
        let clear = move || dirs.iter().for_each(|dir| dir.state().dropped_data.clear());
        // A disk that hangs must not delay the reports.
        let cleared = tokio::time::timeout(CHECK_EVERY, tokio::task::spawn_blocking(clear));
        cleared.await.is_ok()
    }

    fn broker_epoch(&self) -> i64 {
        self.manager.broker_epoch.load(Ordering::Acquire)
    }

    /// What the controller has yet to act on for this replica.
    fn condition(
        &self,
        partition: &PartitionImage,
        hosted: &Hosted,
        timed_out: bool,
    ) -> Option<ReplicaCondition> {
        let node = self.manager.node_id();
        let needs_log_end = !partition.leader.is_known();
        let reported = partition.log_end_of(node, self.broker_epoch());
        let open = match hosted {
            Hosted::Online(open) if !is_offline(open) => open,
            _ => {
                let is_due = match needs_log_end {
                    true => reported != Some(LogEnd::UNREADABLE),
                    false => partition.is_candidate(node),
                };
                return is_due.then_some(ReplicaCondition::Unreadable);
            }
        };
        if open.leader_epoch() != partition.leader_epoch {
            // The image is still being applied.
            return None;
        }
        if needs_log_end {
            let end = LogEnd {
                epoch: open.log().latest_epoch().unwrap_or(LeaderEpoch::NONE),
                offset: open.log().log_end_offset(),
            };
            let has_dropped_data = has_dropped_data(open);
            // The metadata does not say which logs are intact, so an intact candidate repeats its
            // report once the others may complete a majority.
            let confirms_majority = !has_dropped_data
                && partition.is_candidate(node)
                && partition.log_ends.len() > partition.replicas.len() / 2;
            let is_due = timed_out || confirms_majority || reported != Some(end);
            return is_due.then_some(ReplicaCondition::Leaderless {
                end,
                timed_out,
                has_dropped_data,
            });
        }
        let has_successor = partition.isr.iter().any(|id| *id != node);
        match open.fault().filter(|_| has_successor)? {
            Fault::DiskFull { .. } => partition
                .isr
                .contains(&node)
                .then_some(ReplicaCondition::DiskFull),
            Fault::Corrupt => partition
                .is_candidate(node)
                .then_some(ReplicaCondition::Corrupt),
        }
    }

    async fn repair(&self, partition: Arc<Partition>) {
        match partition.fault() {
            Some(Fault::Corrupt) => self.manager.rebuild(&partition).await,
            Some(Fault::DiskFull { retry_at }) if retry_at <= Instant::now() => {
                partition.check_space()
            }
            _ => {}
        }
    }
}

fn has_dropped_data(partition: &Partition) -> bool {
    partition.log().dir_state().dropped_data.is_set()
}

fn is_offline(partition: &Partition) -> bool {
    partition.log().dir_state().offline_reason().is_some()
}

/// Logs the partitions that `node` has begun to lead without having been a candidate, or in place
/// of a live leader that had lost all its followers.
pub(crate) fn log_elections(before: &Image, delta: &Delta, now: &Image, node: NodeId) {
    for (id, change) in &delta.topics {
        for &index in &change.partitions {
            let states = before
                .partition_by_id(id, index)
                .zip(now.partition_by_id(id, index));
            let Some((old, new)) = states.filter(|(_, new)| new.leader == node) else {
                continue;
            };
            if !old.leader.is_known() && !old.is_candidate(node) {
                warn!(
                    topic = %change.name, partition = index,
                    "this replica won an unclean election; acknowledged records may be lost"
                );
            }
            let is_former_live = now.broker(old.leader).is_some_and(|it| it.is_active());
            let is_former_demoted = new.last_known_elr.contains(&old.leader);
            if old.may_take_over(node) && is_former_live && is_former_demoted {
                warn!(
                    topic = %change.name, partition = index, broker = old.leader.0,
                    "this replica took over from a leader that it cannot connect to; repair that \
                     broker's network, and then run `tarn cluster rebalance`"
                );
            }
        }
    }
}
