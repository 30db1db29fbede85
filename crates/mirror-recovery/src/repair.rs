//! Repairs replicas of compacted partitions that may hold a different key-value table than the
//! source or the leader (docs/mirroring.md).
//!
//! The only durable state is the integrity that each log stores, so a repair restarts by itself
//! after a crash or a leader change. This file schedules repairs and reports them, `attempt` runs
//! one, and `upstream` supplies the records.

mod attempt;
mod error;
mod read_replica;
mod upstream;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::Backoff;
use tarn_log::{Generation, Integrity};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::history::History;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::DataPlane;
use tarn_replica::Partition;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinError, JoinSet};
use tracing::{debug, warn};

use self::attempt::Attempt;

/// The shortest and the longest time between two checks of the compacted logs.
const SCAN_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
const SCAN_INTERVAL_PER_LOG: Duration = Duration::from_millis(2);
/// First and longest pause while a precondition is not met.
const WAIT: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
/// First and longest pause after a download that was wasted.
const RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(600));
/// Replacement logs that one broker builds at a time.
const CONCURRENT_MAX: usize = 4;
/// Beyond this many notices in one response, each topic names only its first pending partition.
const NOTICES_MAX: usize = 1_000;

struct Status {
    since_ms: i64,
    text: String,
}

/// The repairs of this broker.
pub struct Repairs {
    broker: Arc<Broker>,
    data: Arc<dyn DataPlane>,
    history: History,
    running: Mutex<HashMap<TopicIdPartition, Status>>,
    /// For repaired partitions led here: the partition epoch in which no follower needed repair.
    checked: Mutex<HashMap<TopicIdPartition, i32>>,
    slots: Semaphore,
    /// Makes the scan list the logs again.
    relist: watch::Sender<()>,
}

fn key(partition: &Partition) -> TopicIdPartition {
    TopicIdPartition::new(partition.topic_id(), partition.index())
}

/// The log end when this generation was first seen. A truncation starts the generation before it
/// lowers the log end, so the offset that was `noticed` can be one that the log never reaches.
fn holes_end(noticed: &mut Option<(Generation, i64)>, generation: Generation, log_end: i64) -> i64 {
    noticed.take_if(|(seen, end)| *seen != generation || *end > log_end);
    let (_, end) = *noticed.get_or_insert((generation, log_end));
    end
}

impl Repairs {
    /// Starts the task that finds the replicas that need repair.
    pub(crate) fn start(
        broker: Arc<Broker>,
        data: Arc<dyn DataPlane>,
        history: History,
    ) -> Arc<Repairs> {
        let repairs = Arc::new(Repairs {
            broker,
            data,
            history,
            running: Mutex::default(),
            checked: Mutex::default(),
            slots: Semaphore::new(CONCURRENT_MAX),
            relist: watch::Sender::default(),
        });
        let (own, threads) = (repairs.clone(), repairs.data.threads());
        repairs
            .broker
            .tasks
            .start("repair", None, &threads, move |task| own.clone().scan(task));
        repairs
    }

    /// Keeps one task for each replica that needs repair. Only compacted logs can. They are listed
    /// again for new metadata, and before a repair that has no task is reported.
    async fn scan(self: Arc<Self>, task: Task) {
        let (replicas, mut repairs) = (&self.broker.replicas, JoinSet::<()>::new());
        let (mut metadata, mut compacted) = (replicas.progress(), BTreeSet::new());
        let mut relist = self.relist.subscribe();
        metadata.mark_changed();
        self.running.lock().clear();
        loop {
            let interval = SCAN_INTERVAL_PER_LOG * compacted.len() as u32;
            task.idle(tokio::time::sleep(
                interval.clamp(SCAN_INTERVAL.0, SCAN_INTERVAL.1),
            ))
            .await;
            while let Some(ended) = repairs.try_join_next() {
                if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                    std::panic::resume_unwind(panic);
                }
            }
            let has_changed = if compacted.is_empty() && repairs.is_empty() {
                let changed = async {
                    tokio::select! {
                        changed = metadata.changed() => changed,
                        changed = relist.changed() => changed,
                    }
                };
                task.idle(changed).await.is_ok()
            } else {
                metadata.has_changed().unwrap_or(false) || relist.has_changed().unwrap_or(false)
            };
            if has_changed {
                relist.mark_unchanged();
                metadata.mark_unchanged();
                let hosted = replicas.partitions().into_iter();
                compacted = hosted
                    .filter(|it| it.log().may_be_compacted())
                    .map(|it| key(&it))
                    .collect();
                self.checked.lock().retain(|key, _| compacted.contains(key));
            }
            for &key in &compacted {
                let partition = replicas.partition_by_id(&key.topic_id, key.partition);
                if partition.is_ok_and(|it| self.is_due(&it))
                    && !self.running.lock().contains_key(&key)
                {
                    self.show(key, &"starting");
                    repairs.spawn(self.clone().repair(key));
                }
            }
        }
    }

    /// A follower that missed the leader's repair needs its own when it rejoins the ISR, and only
    /// the leader can report that.
    fn is_due(&self, partition: &Partition) -> bool {
        let has_unchecked_followers = || {
            let assignment = partition.assignment();
            let checked = self.checked.lock().get(&key(partition)).copied();
            assignment.isr.len() > 1 && checked != Some(assignment.partition_epoch)
        };
        self.broker.replicas.needs_repair(partition)
            || partition.log().may_be_compacted()
                && partition.log().integrity() == Integrity::Repaired
                && partition.is_leader()
                && has_unchecked_followers()
    }

    /// Retries until the replica is repaired and, on a leader, until its in-sync followers are.
    async fn repair(self: Arc<Self>, key: TopicIdPartition) {
        let replicas = &self.broker.replicas;
        let mut wait = Backoff::new(WAIT.0, WAIT.1);
        let mut retry = Backoff::new(RETRY.0, RETRY.1);
        // The log end when the latest hole was noticed.
        let mut noticed = None;
        while let Ok(partition) = replicas.partition_by_id(&key.topic_id, key.partition) {
            let log = partition.log();
            let end = holes_end(&mut noticed, log.generation(), log.log_end_offset());
            let show = |text: &str| self.show(key, &text);
            let mut attempt = Attempt::new(&self, &partition, &show);
            let outcome = if replicas.needs_repair(&partition) {
                attempt.run(&self.slots, end).await
            } else {
                let epoch = partition.assignment().partition_epoch;
                match upstream::check_followers(&self, &partition).await {
                    Ok(()) => {
                        self.checked.lock().insert(key, epoch);
                        break;
                    }
                    pending => pending,
                }
            };
            let Err(error) = outcome else {
                wait.reset();
                continue;
            };
            self.show(key, &error);
            if attempt.has_downloaded {
                warn!(?partition, %error, "the repair of a compacted log failed; retrying");
                tokio::time::sleep(retry.next_wait()).await;
            } else {
                debug!(?partition, %error, "the repair of a compacted log is waiting");
                tokio::time::sleep(wait.next_wait()).await;
            }
        }
        self.running.lock().remove(&key);
    }

    fn show(&self, key: TopicIdPartition, text: &impl ToString) {
        let mut running = self.running.lock();
        let since_ms = running
            .get(&key)
            .map_or(self.broker.now_ms(), |it| it.since_ms);
        let text = text.to_string();
        running.insert(key, Status { since_ms, text });
    }

    /// The compacted partitions of a mirror that this broker leads, topic by topic.
    fn compacted(&self, mirror: &Str) -> Vec<Arc<Partition>> {
        let (replicas, image) = (&self.broker.replicas, self.broker.image());
        let mut found = Vec::new();
        for (_, member) in image.members_of(mirror) {
            let topic = image.topic_by_id(&member.topic_id).into_iter();
            let led = topic.flat_map(|it| led_by(it, replicas.node_id()));
            let led = led.filter_map(|it| replicas.partition_by_id(&member.topic_id, it).ok());
            found.extend(led.filter(|it| it.log().may_be_compacted()));
        }
        found
    }

    fn is_pending(&self, partition: &Partition) -> bool {
        let is_due = self.is_due(partition);
        let is_running = self.running.lock().contains_key(&key(partition));
        if is_due && !is_running {
            // Only the copied batches show that the source once compacted a topic.
            self.relist.send_replace(());
        }
        is_due || is_running
    }

    /// The number of partitions with a repair notice.
    pub fn pending(&self, mirror: &Str) -> usize {
        self.compacted(mirror)
            .iter()
            .filter(|it| self.is_pending(it))
            .count()
    }

    /// Pending repairs, and topics that are not compacted only because the mirror is old.
    pub(crate) fn notices(&self, mirror: &Str) -> Vec<Notice> {
        let replicas = &self.broker.replicas;
        let is_undecided = replicas.local_compaction(mirror).is_none();
        let mut notices = Vec::new();
        for topic in self
            .compacted(mirror)
            .chunk_by(|a, b| a.topic() == b.topic())
        {
            let room = NOTICES_MAX.saturating_sub(notices.len());
            let pending = topic.iter().filter(|it| self.is_pending(it));
            notices.extend(pending.take(room.max(1)).map(|it| self.notice(it)));
            let is_compacted = topic[0].log().config().compact;
            let has_tier = topic.iter().any(|partition| partition.log().has_tier());
            if is_compacted && has_tier && room > 0 {
                let text = "the topic was tiered, and is not compacted until every replica has \
                    downloaded its remote records";
                notices.push(Notice::of_topic(Cause::Recall, topic[0].topic(), text));
            }
            if is_undecided && is_compacted && room > 0 && replicas.keeps_history(&topic[0]) {
                let text = "the mirror topic is not compacted, because the mirror predates \
                    tarn.format.version 3. Set mirror.local.compaction to true, or to false to \
                    keep the full history";
                notices.push(Notice::of_topic(Cause::Uncompacted, topic[0].topic(), text));
            }
        }
        notices
    }

    fn notice(&self, partition: &Partition) -> Notice {
        let running = self.running.lock();
        let status = running.get(&key(partition));
        let subject = Subject::Partition(partition.topic().clone(), partition.index());
        let text = format!(
            "compaction removed records that this replica may need, so it may lack keys or serve \
             deleted or aborted values until it is repaired: {}",
            status.map_or("starting", |it| &it.text)
        );
        Notice::new(Cause::Repair, subject, text).since(status.map_or(-1, |it| it.since_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_does_not_wait_for_an_offset_that_was_truncated() {
        let mut noticed = None;
        assert_eq!(holes_end(&mut noticed, Generation(1), 1_000), 1_000);
        assert_eq!(holes_end(&mut noticed, Generation(1), 3), 3);
        assert_eq!(holes_end(&mut noticed, Generation(1), 5), 3);
        assert_eq!(holes_end(&mut noticed, Generation(2), 5), 5);
    }
}
