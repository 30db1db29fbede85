//! Everything fetched for one mirror: its settings, its source, its partitions, and what happens to
//! a partition.
//!
//! The fetcher manager places partitions on fetchers; fetchers call back here when a partition got
//! an answer or met a problem. The fetcher manager goes through this state again and again, so
//! nothing depends on having seen an event.

mod progress;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tarn_client::{Backoff, LeaderView};
use tarn_log::LogError;
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::counters::FetchCounters;
use tarn_mirror_model::partition::FailureKind;
use tarn_replica::{ReplicaError, ReplicaManager};
use tarn_types::{BoxFuture, LeaderEpoch, TopicIdPartition, now_ms};
use tarn_wire::Str;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::answers::{BothEpochs, EpochRule, NewStart, epoch_wanted};
use super::gap;
use super::lag::Exchange;
use super::partition_response::{AppendError, PartitionProgress};
use super::partition_state::{
    LogEnds, PartitionFetchState, ProgressTracker, SourceLeader, close, last_epoch,
};
use super::throttles::Throttles;
use crate::seam::{FetchEvents, FetchFailure, PartitionAssignment, SourceTopic};
use crate::source::SourceClient;

/// How long "another cluster answers" is believed before the source is asked again.
const WRONG_CLUSTER_BELIEVED: Duration = Duration::from_secs(2);

/// First and longest pause between requests for a higher leader epoch that failed.
const EPOCH_BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// An answer may begin beyond its own high watermark only by a race, which the next one does not
/// have: so often in a row is a lie.
const BEYOND_TIMES_MAX: u32 = 3;

/// The shortest time between two passes of the fetcher manager for refreshes that changed nothing:
/// a minute for each thousand partitions, five at most. Such a pass only makes up for a missed
/// event, and it has every fetch request rebuilt.
fn idle_pass_pause(partitions: usize) -> Duration {
    Duration::from_secs(60) * (partitions / 1_000).min(5) as u32
}

/// A partition that the control plane has assigned.
pub(super) struct AssignedPartition {
    pub(super) assignment: PartitionAssignment,
    /// `None` until this broker has the partition open.
    pub(super) partition: Option<Arc<PartitionFetchState>>,
}

/// One mirror.
pub(super) struct MirrorPlane {
    name: Str,
    settings: ArcSwap<SourceSettings>,
    source: ArcSwap<SourceClient>,
    /// Grows when every connection has to be made anew.
    generation: AtomicU64,
    pub(super) counters: Arc<FetchCounters>,
    pub(super) assigned: Mutex<HashMap<TopicIdPartition, AssignedPartition>>,
    trackers: Mutex<HashMap<TopicIdPartition, Arc<Mutex<ProgressTracker>>>>,
    /// Another cluster answered, and until when that is believed without asking again.
    wrong_cluster: Mutex<Option<(Str, Instant)>>,
    /// The refresh has come by: log ends that no Fetch has told shall be asked for.
    log_ends_due: AtomicBool,
    /// When a refresh last asked for a pass.
    refresh_pass_at: Mutex<Instant>,
    /// Asks for a round of [`super::ends`].
    pub(super) ends_wanted: Notify,
    /// A throttle or the order of catch-up has kept partitions waiting since the last such round.
    pub(super) partitions_wait: AtomicBool,
    /// When a partition last had to leave a read replica.
    pub(super) follower_failed_at: Mutex<Option<Instant>>,
    pub(super) busy_brokers: super::watchdog::BusyBrokers,
    /// Of all mirrors.
    pub(super) throttles: Arc<ArcSwap<Throttles>>,
    wake: Notify,
    replicas: Arc<ReplicaManager>,
    pub(super) events: Arc<dyn FetchEvents>,
    pub(super) cancel: CancellationToken,
    pub(super) tasks: TaskTracker,
}

impl MirrorPlane {
    pub(super) fn new(
        settings: SourceSettings,
        leaders: LeaderView,
        replicas: Arc<ReplicaManager>,
        events: Arc<dyn FetchEvents>,
        throttles: Arc<ArcSwap<Throttles>>,
        cancel: CancellationToken,
    ) -> Arc<MirrorPlane> {
        let source = Arc::new(SourceClient::new(&settings, leaders));
        Arc::new(MirrorPlane {
            name: settings.mirror.clone(),
            settings: ArcSwap::from_pointee(settings),
            source: ArcSwap::from(source),
            generation: AtomicU64::new(0),
            counters: Arc::default(),
            assigned: Mutex::default(),
            trackers: Mutex::default(),
            wrong_cluster: Mutex::default(),
            log_ends_due: AtomicBool::new(false),
            refresh_pass_at: Mutex::new(Instant::now()),
            ends_wanted: Notify::new(),
            busy_brokers: Default::default(),
            partitions_wait: AtomicBool::new(false),
            follower_failed_at: Mutex::default(),
            throttles,
            wake: Notify::new(),
            replicas,
            events,
            cancel,
            tasks: TaskTracker::new(),
        })
    }

    pub(super) fn name(&self) -> &Str {
        &self.name
    }

    pub(super) fn settings(&self) -> Arc<SourceSettings> {
        self.settings.load_full()
    }

    pub(super) fn source(&self) -> Arc<SourceClient> {
        self.source.load_full()
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Has the fetcher manager make another pass.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Takes new settings. Connections are made anew only when they must.
    pub(super) fn configure(&self, settings: SourceSettings) {
        let old = self.settings();
        if *old == settings {
            return;
        }
        let reconnect =
            old.connection != settings.connection || old.cluster_id != settings.cluster_id;
        if reconnect {
            let leaders = self.source().leaders().clone();
            self.source
                .store(Arc::new(SourceClient::new(&settings, leaders)));
        }
        let linger_ms = settings.fetch.linger_ms.unwrap_or(0);
        self.settings.store(Arc::new(settings));
        for entry in self.assigned.lock().values() {
            if let Some(partition) = &entry.partition {
                partition.local.set_mirror_linger_ms(linger_ms);
            }
        }
        if reconnect {
            *self.wrong_cluster.lock() = None;
            self.generation.fetch_add(1, Ordering::AcqRel);
        }
        self.wake();
    }

    /// Adds or renews an assignment. The same one again only ends a wait for the control plane.
    pub(super) fn add(&self, assignment: PartitionAssignment) {
        let key = assignment.partition.key();
        let mut assigned = self.assigned.lock();
        if let Some(entry) = assigned.get(&key) {
            let current = self.is_current(entry);
            if current && entry.assignment.leader_epoch > assignment.leader_epoch {
                return;
            }
            if current && entry.assignment == assignment {
                let resumed = |partition: &Arc<PartitionFetchState>| partition.with(|s| s.resume());
                if entry.partition.as_ref().is_none_or(resumed) {
                    self.wake();
                }
                return;
            }
            // What it is still writing ends before the first append of the new partition begins: a
            // log has one append at a time.
            if let Some(partition) = &entry.partition {
                partition.close_soon();
            }
        }
        let partition = self.open_partition(&assignment);
        assigned.insert(
            key,
            AssignedPartition {
                assignment,
                partition,
            },
        );
        drop(assigned);
        // A partition that comes anew was just prepared against the right cluster.
        self.clear_wrong_cluster();
        self.wake();
    }

    /// Whether the state is of the partition that is open here now: a topic can be deleted and made
    /// again with the same id.
    fn is_current(&self, entry: &AssignedPartition) -> bool {
        let partition = &entry.assignment.partition;
        let open = self
            .replicas
            .partition_by_id(&partition.topic_id, partition.partition);
        match (&entry.partition, open) {
            (Some(partition), Ok(open)) => Arc::ptr_eq(&partition.local, &open),
            _ => true,
        }
    }

    /// The fetch state of an assignment, `None` while this broker does not have the partition open.
    pub(super) fn open_partition(
        &self,
        assignment: &PartitionAssignment,
    ) -> Option<Arc<PartitionFetchState>> {
        let key = assignment.partition.key();
        let tracker = self.trackers.lock().entry(key).or_default().clone();
        match self.replicas.partition_by_id(&key.topic_id, key.partition) {
            Ok(local) => {
                self.source().remember(assignment, last_epoch(&local));
                local.set_mirror_linger_ms(self.settings().fetch.linger_ms.unwrap_or(0));
                let backoff = Duration::from_millis(
                    u64::try_from(self.settings().fetch.backoff_ms)
                        .unwrap_or(0)
                        .max(1),
                );
                Some(PartitionFetchState::new(
                    assignment.clone(),
                    local,
                    tracker,
                    backoff,
                ))
            }
            Err(e) => {
                tracker.lock().set_error(&e.to_string(), now_ms());
                None
            }
        }
    }

    /// Ends an assignment. Nothing is being appended when what this gives is done: the disk can
    /// keep a write for long, so it is waited for where that holds up nobody else.
    pub(super) fn remove(&self, key: TopicIdPartition) -> BoxFuture<'static, ()> {
        let removed = self.assigned.lock().remove(&key);
        let partitions = removed.and_then(|a| a.partition).into_iter().collect();
        self.counters.changes.add(1);
        self.wake();
        close(partitions)
    }

    /// Ends all assignments, as [`Self::remove`] ends one.
    pub(super) fn close_all(&self) -> BoxFuture<'static, ()> {
        let all = std::mem::take(&mut *self.assigned.lock());
        close(all.into_values().filter_map(|a| a.partition).collect())
    }

    pub(super) fn source_log_starts(&self) -> HashMap<TopicIdPartition, i64> {
        let trackers = self.trackers.lock();
        let starts = trackers
            .iter()
            .filter_map(|(key, tracker)| Some((*key, tracker.lock().progress.source_log_start?)));
        starts.collect()
    }

    pub(super) fn forget(&self, key: TopicIdPartition) {
        self.trackers.lock().remove(&key);
    }

    /// For what is cut outside of fetching.
    pub(super) fn count_truncated(&self, key: TopicIdPartition, offsets: i64) {
        self.counters.truncated.add(offsets.max(0) as u64, now_ms());
        let local = self.replicas.partition_by_id(&key.topic_id, key.partition);
        if offsets > 0
            && local.is_ok_and(|p| p.log().log_start_offset() >= p.log().log_end_offset())
        {
            self.counters.full_copies.add(1);
        }
        let tracker = self.trackers.lock().entry(key).or_default().clone();
        let mut tracker = tracker.lock();
        tracker.moved_on();
        tracker.progress.truncated_offsets += u64::try_from(offsets).unwrap_or(0);
    }

    /// All partitions that are open.
    pub(super) fn partitions(&self) -> Vec<Arc<PartitionFetchState>> {
        self.assigned
            .lock()
            .values()
            .filter_map(|a| a.partition.clone())
            .collect()
    }

    /// Leaders and epochs from metadata somebody else asked for.
    pub(super) fn learn_leaders(&self, topics: &[SourceTopic]) {
        self.clear_wrong_cluster();
        let by_name: HashMap<&str, &SourceTopic> = topics.iter().map(|t| (&*t.name, t)).collect();
        let (partitions, mut moved) = (self.partitions(), false);
        let pause = idle_pass_pause(partitions.len());
        for partition in partitions {
            if let Some(topic) = by_name.get(&*partition.name().topic) {
                moved |= self.learn_leader(&partition, topic);
            }
        }
        let mut pass_at = self.refresh_pass_at.lock();
        if moved || pass_at.elapsed() >= pause {
            *pass_at = Instant::now();
            self.log_ends_due.store(true, Ordering::Release);
            self.wake();
        } else {
            self.ends_wanted.notify_one();
        }
    }

    /// Takes the leader of one partition; true when it is another one.
    pub(super) fn learn_leader(
        &self,
        partition: &Arc<PartitionFetchState>,
        topic: &SourceTopic,
    ) -> bool {
        let same_id = match (partition.assignment.source_topic_id, topic.id) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => true,
        };
        if !same_id {
            return false;
        }
        let number = partition.name().partition;
        // Sources list partitions in order; a search for each of many would be quadratic.
        let in_order = usize::try_from(number)
            .ok()
            .and_then(|i| topic.partitions.get(i));
        let found = in_order
            .filter(|p| p.partition == number)
            .or_else(|| topic.partitions.iter().find(|p| p.partition == number));
        let Some(node) = found.and_then(|p| p.leader.known()) else {
            return false;
        };
        let leader = SourceLeader {
            node,
            epoch: found.and_then(|p| p.leader_epoch).unwrap_or_default(),
        };
        // The metadata may be older than this assignment.
        if leader.epoch.is_known()
            && leader.epoch < self.source().leaders().epoch(&topic.name, number)
        {
            return false;
        }
        if leader.epoch <= crate::claims::SOURCE_EPOCH_MAX {
            let seen = &mut partition.tracker.lock().progress.source_leader_epoch;
            *seen = leader.epoch.known().max(*seen);
        }
        let changed = partition.with(|s| {
            // Metadata of a broker that is behind must not bring an old leader back.
            let newer = s
                .leader
                .is_none_or(|known| leader.epoch > known.epoch || !leader.epoch.is_known());
            let changed = newer && s.leader != Some(leader);
            if changed {
                s.set_leader(Some(leader));
            }
            changed
        });
        if changed {
            partition.has_leader_again();
        }
        if changed && leader.epoch.is_known() {
            self.keep_epoch_above(partition, leader.epoch);
        }
        changed
    }

    /// The source is another cluster: nothing is fetched until somebody says otherwise, or until it
    /// is time to ask again.
    pub(super) fn found_wrong_cluster(&self, found: &Str) {
        let verdict = (found.clone(), Instant::now() + WRONG_CLUSTER_BELIEVED);
        let before = self.wrong_cluster.lock().replace(verdict);
        if before.is_none_or(|(known, _)| known != *found) {
            warn!(
                mirror = %self.name,
                found = %found,
                "the source cluster id has changed; fetching is stopped"
            );
        }
        self.events.wrong_cluster(&self.name, found);
    }

    /// Until when nothing is asked of a source that was another cluster; `None` = it may be asked.
    pub(super) fn wrong_cluster_until(&self) -> Option<Instant> {
        let verdict = self.wrong_cluster.lock();
        let until = verdict.as_ref().map(|(_, until)| *until)?;
        (until > Instant::now()).then_some(until)
    }

    /// The right cluster answered, or an operator wants it to be asked again.
    fn clear_wrong_cluster(&self) {
        if self.wrong_cluster.lock().take().is_some() {
            self.wake();
        }
    }

    /// Whether log ends shall be asked for; asked once a refresh.
    pub(super) fn take_log_ends_due(&self) -> bool {
        self.log_ends_due.swap(false, Ordering::AcqRel)
    }

    pub(super) fn refresh_wanted(&self, topic: &Str) {
        self.events.refresh_wanted(&self.name, topic);
    }

    /// A good answer for a partition.
    pub(super) fn answered(
        self: &Arc<Self>,
        partition: &Arc<PartitionFetchState>,
        progress: &PartitionProgress,
        at: Exchange,
    ) {
        let local_end = partition.local.log().log_end_offset();
        {
            let mut tracker = partition.tracker.lock();
            let ends = LogEnds {
                source: progress.high_watermark,
                local: local_end,
            };
            if let Some(appended) = &progress.appended {
                self.counters.offsets.add(tracker.lag.appended(appended));
                tracker.progress.appended = true;
                self.counters.bytes.add(appended.bytes);
                tracker.moved_on();
            } else {
                tracker.no_stall();
            }
            tracker.watchdog.stable_end = progress.last_stable_offset;
            tracker.answered(ends, progress.log_start, at);
        }
        partition.clear_error();
        if progress.log_start > progress.high_watermark {
            let text = format!(
                "the source reports log start offset {} and log end offset {}",
                progress.log_start, progress.high_watermark
            );
            partition.tracker.lock().set_error(&text, at.answered_ms);
        } else if progress.log_start > partition.local.log().log_start_offset()
            && !self.follow_log_start(partition, progress.log_start.min(local_end))
        {
            return;
        }
        if let Some(appended) = &progress.appended {
            self.note_append(partition, local_end < progress.high_watermark, at);
            self.keep_epoch_above(partition, appended.last_leader_epoch);
        }
    }

    /// The log start moves up to the high watermark only, which may wait for followers. The rest is
    /// kept for later: the source does not speak of an idle partition again. False = failed.
    pub(super) fn follow_log_start(
        self: &Arc<Self>,
        partition: &Arc<PartitionFetchState>,
        offset: i64,
    ) -> bool {
        // A response can arrive after a pause, which must protect the records from a deletion.
        match partition.advance_log_start(offset) {
            None => {}
            Some(Ok(start)) => {
                partition.with(|s| s.log_start_due = (start < offset).then_some(offset));
            }
            Some(Err(e)) => {
                self.append_failed(partition, AppendError::Local(e));
                return false;
            }
        }
        true
    }

    /// M-8: asks for a higher local leader epoch when the source comes near or is above it; the
    /// replica's gate hides what is above meanwhile.
    fn keep_epoch_above(&self, partition: &Arc<PartitionFetchState>, source_epoch: LeaderEpoch) {
        let epochs = BothEpochs {
            source: source_epoch,
            local: partition.local.leader_epoch(),
        };
        let wanted = match epoch_wanted(epochs) {
            EpochRule::FarEnough => return,
            EpochRule::Raise(wanted) => wanted,
            EpochRule::Overflow => {
                let text = format!(
                    "the source's leader epoch {source_epoch} is too high: the destination's \
                     epoch cannot be bumped above it"
                );
                self.failed(
                    partition,
                    FetchFailure {
                        kind: FailureKind::Permanent,
                        text,
                    },
                );
                return;
            }
        };
        let asked_before = partition.with(|s| {
            let before = s.epoch_asked;
            s.epoch_asked = before.max(wanted);
            before >= wanted
        });
        if asked_before {
            return;
        }
        let (partition, events, cancel) =
            (partition.clone(), self.events.clone(), self.cancel.clone());
        self.tasks.spawn(async move {
            let raise = async {
                let mut backoff = Backoff::new(EPOCH_BACKOFF.0, EPOCH_BACKOFF.1);
                // A hidden batch stays hidden until this succeeds, whether or not anything new
                // arrives.
                while let Err(e) = events.raise_epoch(partition.name(), wanted).await {
                    let waits = partition
                        .local
                        .log()
                        .latest_epoch()
                        .is_some_and(|e| e > partition.local.leader_epoch());
                    if waits {
                        partition.tracker.lock().set_error(
                            &format!("cannot bump the destination's leader epoch: {e}"),
                            now_ms(),
                        );
                    }
                    if !partition.is_live() {
                        break;
                    }
                    tokio::time::sleep(backoff.next_wait()).await;
                }
            };
            tokio::select! {
                () = raise => {}
                () = cancel.cancelled() => {}
            }
        });
    }

    /// The logs differ: nothing more is fetched until the control plane has compared them.
    pub(super) fn diverged(&self, partition: &Arc<PartitionFetchState>, text: String) {
        if !partition.is_live() {
            return;
        }
        let (allowed, times) = {
            let mut tracker = partition.tracker.lock();
            let allowed = tracker.may_diverge(Instant::now());
            (allowed, tracker.divergences())
        };
        if let Err(wait) = allowed {
            let text = format!(
                "{text}; compared the logs {times} times without finding a truncation offset: the \
                 source's responses are inconsistent"
            );
            partition.stall(wait, &text, now_ms());
            return;
        }
        if self.suspend(partition) {
            self.events.diverged(partition.name(), text);
        }
    }

    /// An answer with records or an error moved nothing: the first may be followed by another
    /// question, those after it wait. Gives how often in a row.
    pub(super) fn stalled(&self, partition: &Arc<PartitionFetchState>, text: &str) -> u32 {
        let (wait, times) = partition.tracker.lock().stalled();
        if let Some(wait) = wait {
            partition.stall(wait, &format!("{text} ({times} times in a row)"), now_ms());
        }
        times
    }

    /// The records of an answer could not be used although they were wanted.
    pub(super) fn took_nothing(
        &self,
        partition: &Arc<PartitionFetchState>,
        progress: &PartitionProgress,
        bytes: u32,
    ) {
        let Some((first, last)) = progress.beyond else {
            let size = progress.cut_batch_bytes;
            let text = format!(
                "the source sent {bytes} bytes of records that start with a batch of {size} \
                 bytes; nothing could be appended"
            );
            self.stalled(partition, &text);
            return;
        };
        let text = format!(
            "the source sent a batch at offsets {first} to {last}, beyond the end offset {} that \
             it reports; the batch was not stored",
            progress.high_watermark
        );
        if self.stalled(partition, &text) >= BEYOND_TIMES_MAX {
            let kind = FailureKind::Limited;
            self.failed(partition, FetchFailure { kind, text });
        }
    }

    /// The partition is given up until the control plane adds it again.
    pub(super) fn failed(&self, partition: &Arc<PartitionFetchState>, failure: FetchFailure) {
        if self.suspend(partition) {
            self.events.failed(partition.name(), failure);
        }
    }

    /// As [`MirrorPlane::failed`], also when it was given up before but nobody may have heard of
    /// it.
    pub(super) fn failed_unheard(
        &self,
        partition: &Arc<PartitionFetchState>,
        failure: FetchFailure,
    ) {
        self.suspend(partition);
        self.events.failed(partition.name(), failure);
    }

    /// False when it is over anyway.
    fn suspend(&self, partition: &Arc<PartitionFetchState>) -> bool {
        let live = partition.is_live();
        partition.with(|s| s.suspended = true);
        self.counters.changes.add(1);
        drop(partition.take_append());
        live
    }

    /// Records could not be kept: the partition fails, or waits where waiting helps.
    pub(super) fn append_failed(&self, partition: &Arc<PartitionFetchState>, error: AppendError) {
        let error = match error {
            AppendError::OldFormat => {
                let text = "the source has records in message format v0 or v1, which has no \
                    leader epochs and cannot be mirrored: convert the source topic \
                    (message.format.version) and let the old records expire";
                return self.failed(
                    partition,
                    FetchFailure {
                        kind: FailureKind::Permanent,
                        text: text.to_string(),
                    },
                );
            }
            AppendError::Local(error) => error,
        };
        match &error {
            ReplicaError::Log(
                LogError::BadBatch(_)
                | LogError::NotContinuous { .. }
                | LogError::EpochBackwards { .. }
                | LogError::EpochBeyondClaim { .. },
            ) => {
                let text = format!("the source sent records that cannot be stored: {error}");
                self.failed(
                    partition,
                    FetchFailure {
                        kind: FailureKind::Limited,
                        text,
                    },
                );
            }
            ReplicaError::Offline { .. }
            | ReplicaError::Log(
                LogError::Io { .. } | LogError::Offline { .. } | LogError::Damaged { .. },
            ) => {
                let text = format!("error in the destination log: {error}");
                self.failed(
                    partition,
                    FetchFailure {
                        kind: FailureKind::Limited,
                        text,
                    },
                );
            }
            // No space, a leadership that moves, a log another writer touched: it goes on at the
            // log end.
            _ => partition.back_off(&error.to_string(), now_ms()),
        }
    }

    /// The source's log start of a partition whose local log is empty.
    pub(super) fn start_at(&self, partition: &Arc<PartitionFetchState>, source_start: i64) {
        let local_end = partition.local.log().log_end_offset();
        if source_start > local_end {
            // A log that never held anything misses nothing.
            let skipped = match local_end {
                0 => 0,
                _ => source_start.abs_diff(local_end),
            };
            let offset = source_start;
            self.skip_to(partition, NewStart { offset, skipped });
            if partition.local.log().log_end_offset() != source_start {
                return;
            }
        }
        partition.with(|s| s.needs_start = false);
    }

    /// Continues at the source's log start, beyond what could not be copied in time.
    pub(super) fn skip_to(&self, partition: &Arc<PartitionFetchState>, start: NewStart) {
        let NewStart { offset, skipped } = start;
        if !partition.is_live() {
            return;
        }
        let from = partition.local.log().log_end_offset();
        if let Err(e) = gap::skip(partition, from..offset) {
            if partition.is_live() {
                self.append_failed(partition, AppendError::Local(e));
            }
            return;
        }
        if skipped > 0 {
            self.count_skipped(partition, from..offset);
        } else {
            info!(
                mirror = %self.name,
                partition = %partition.name(),
                start = offset,
                "mirroring starts at the source's log start offset"
            );
            self.events.starts_after(partition.name(), from..offset);
        }
    }

    pub(super) fn count_skipped(&self, partition: &PartitionFetchState, offsets: Range<i64>) {
        let count = offsets.end.abs_diff(offsets.start);
        self.counters.skipped.add(count, now_ms());
        partition.tracker.lock().progress.skipped_offsets += count;
        self.events.skipped(partition.name(), offsets);
    }
}

#[cfg(test)]
#[path = "mirror_tests.rs"]
mod tests;
