//! Reports replicas to the controller that cannot do their part (full disk, corrupt or unreadable
//! log), and the log ends of partitions without a leader. The controller decides what follows.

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

/// Since when each partition has had no leader in a leader epoch.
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
            let troubled = self.manager.hosted.select(|hosted| match hosted {
                Hosted::Online(open) => {
                    open.fault().is_some() || !open.leader().is_known() || is_offline(open)
                }
                Hosted::Offline(_) => true,
            });
            let is_quiet = self.clear_dropped_data().await && troubled.is_empty();
            self.report(&troubled).await;
            for (.., hosted) in troubled {
                if let Hosted::Online(open) = hosted {
                    self.repair(open).await;
                }
            }
            tokio::select! {
                biased;
                () = self.manager.shared.health_changed.notified() => {}
                () = tokio::time::sleep(CHECK_EVERY), if !is_quiet => {}
            }
        }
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
            let condition = self.condition(&image, partition, hosted, timed_out);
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
        image: &Image,
        partition: &PartitionImage,
        hosted: &Hosted,
        timed_out: bool,
    ) -> Option<ReplicaCondition> {
        let node = self.manager.node_id();
        let needs_log_end = !partition.leader.is_known() && image.allows_format(3);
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

/// Logs the partitions that `node` has begun to lead without having been a candidate.
pub(crate) fn log_unclean_elections(before: &Image, delta: &Delta, now: &Image, node: NodeId) {
    for (id, change) in &delta.topics {
        for &index in &change.partitions {
            let states = before
                .partition_by_id(id, index)
                .zip(now.partition_by_id(id, index));
            if states.is_some_and(|(old, new)| {
                new.leader == node && !old.leader.is_known() && !old.is_candidate(node)
            }) {
                warn!(
                    topic = %change.name, partition = index,
                    "this replica won an unclean election; acknowledged records may be lost"
                );
            }
        }
    }
}
