//! [`Partition`]: one partition on this broker. Leadership, who may append, what readers may see,
//! and who waits for it.
//!
//! Does not own the files (that is `tarn-log`) nor which partitions exist
//! ([`crate::ReplicaManager`]). It costs no task, no timer and no file descriptor while nothing
//! happens.
//!
//! The append lock of a partition covers the guard check together with the write into the page
//! cache, so that a partition that turned read-only has no local append behind it. A write can wait
//! for a disk that does not answer; only appends wait with it then, and those who look at the state
//! of the partition do not.
//!
//! When an append counts as done is in `partition/committed.rs`, what a leader does for its
//! followers in `partition/leader.rs`, what a follower does in `partition/follower.rs`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tarn_log::{AppendInfo, AppendOrigin, LogError, PartitionLog, Responsiveness, Syncer, Urgency};
use tarn_metadata::{DesiredState, Membership};
use tarn_records::{DECOMPRESSED_BYTES_MAX_DEFAULT, Unpaced, batches};
use tarn_types::{LeaderEpoch, NodeId, topics};
use tarn_wire::{Str, Uuid};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

mod archive_baseline;
mod commit_wait;
mod committed;
mod elected;
mod fault;
mod follower;
mod leader;
mod mirrored;
mod offset_gap;
mod recovered;
mod transactional;

pub use archive_baseline::ArchiveBaseline;
pub use commit_wait::{CommitWait, NotCommitted};
pub(crate) use fault::Fault;
pub(crate) use follower::ReplicaAppend;
pub(crate) use leader::Standing;
pub use leader::{FollowerStatus, Replicas};
pub use mirrored::DeferredWakeup;
pub use transactional::{Marker, Producer, VerificationGuard};

use crate::disk;
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::guard::{self, DatedGuard, MirrorGuard};
use crate::mirror_hold::{MirrorHold, RecentTransactions};
use crate::purgatory::WatchList;
use crate::role::Role;
use crate::shared::Shared;
use crate::topic_config::TopicConfig;

/// How often a caller that waits for an append checks whether its disk still answers.
const APPEND_CHECK_EVERY: Duration = Duration::from_millis(50);

/// Leadership and replicas of a partition, as the metadata image has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// Leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch.
    pub partition_epoch: i32,
    /// All replicas.
    pub replicas: Vec<NodeId>,
    /// In-sync replicas.
    pub isr: Vec<NodeId>,
    /// A replica outside the ISR may be elected, so nothing is committed.
    pub has_eligible: bool,
}

/// A partition hosted by this broker.
pub struct Partition {
    topic: Str,
    topic_id: Uuid,
    index: i32,
    log: Arc<PartitionLog>,
    internal: bool,
    shared: Arc<Shared>,
    /// Of the log's directory.
    syncer: Arc<Syncer>,
    /// The leader epoch readers are told; the epoch gate compares batches with it.
    leader_epoch: AtomicI32,
    /// The number of the leader's node id, or of [`NodeId::NONE`].
    leader: AtomicI32,
    min_in_sync: AtomicI32,
    /// Followers below the high watermark get records at a limited rate.
    throttles_followers: AtomicBool,
    /// Below the high watermark this replica fetches at a limited rate.
    is_throttled: AtomicBool,
    state: Mutex<State>,
    /// Readers see only what is on disk.
    durable_only: AtomicBool,
    /// The log end offset at the opening, until the high watermark is restored.
    recovered_end: AtomicI64,
    elected_at: AtomicI64,
    /// Held over a local append, from the check of the guard to the last byte.
    appending: Mutex<()>,
    /// Taken while the high watermark is computed and set, so that it never moves backwards between
    /// two appends. Where both are, `state` is locked first.
    role: Mutex<Role>,
    /// This broker leads the partition, and others follow.
    has_followers: AtomicBool,
    /// This broker leads the partition and has its only replica: nobody else is waited for.
    is_alone: AtomicBool,
    fault: Mutex<Option<Fault>>,
    /// Whether `fault` is set, without its lock.
    has_fault: AtomicBool,
    /// Consumers that wait for the high watermark.
    watchers: WatchList,
    /// Followers that wait for the log end or for news of the high watermark.
    follower_watchers: WatchList,
    /// A follower has moved, or need not be waited for any more.
    follower_moved: Notify,
    /// The number of live [`crate::DeferredWakeup`]s.
    deferred_wakeups: AtomicU32,
    /// `mirror.fetch.linger.ms` of the mirror that last fetched into this replica.
    mirror_linger_ms: AtomicU32,
    verifications: transactional::Verifications,
    pub(crate) mirror_hold: Mutex<Option<MirrorHold>>,
    pub(crate) recent_transactions: Mutex<RecentTransactions>,
    archive_baseline: Mutex<ArchiveBaseline>,
}

#[derive(Debug)]
struct State {
    assignment: Assignment,
    membership: Option<Arc<Membership>>,
    told: Option<DatedGuard>,
    /// What follows from the two above.
    guard: MirrorGuard,
    /// `mirror.visible.after=durable` holds for the mirror of the partition.
    mirror_durable: bool,
    /// Mirror appends in flight (0 or 1, except for the moment in which one supersedes another).
    mirror_appends: u32,
    /// The partition was removed from this broker.
    removed: bool,
    /// It was removed because its topic was deleted: whoever still holds it is told that it does
    /// not exist.
    deleted: bool,
}

/// Resolves when several syncs are complete.
pub(crate) type Synced = oneshot::Receiver<tarn_log::SyncFailures>;

impl Partition {
    pub(crate) fn new(
        (topic, topic_id, index): (Str, Uuid, i32),
        (log, syncer): (Arc<PartitionLog>, Arc<Syncer>),
        assignment: Assignment,
        (membership, mirror_durable): (Option<Arc<Membership>>, bool),
        config: &TopicConfig,
        shared: Arc<Shared>,
    ) -> Arc<Self> {
        let guard = guard::effective(membership.as_deref(), None);
        let directory = disk::Directory::of(&log);
        let partition = Arc::new(Partition {
            internal: topics::is_internal(&topic),
            recovered_end: AtomicI64::new(log.log_end_offset()),
            elected_at: AtomicI64::new(log.log_end_offset()),
            mirror_hold: Mutex::new(MirrorHold::provisional(&log)),
            topic,
            topic_id,
            index,
            log,
            shared,
            syncer,
            leader_epoch: AtomicI32::new(assignment.leader_epoch.0),
            leader: AtomicI32::new(assignment.leader.0),
            min_in_sync: AtomicI32::default(),
            throttles_followers: AtomicBool::default(),
            is_throttled: AtomicBool::default(),
            state: Mutex::new(State {
                assignment,
                membership,
                told: None,
                guard,
                mirror_durable,
                mirror_appends: 0,
                removed: false,
                deleted: false,
            }),
            durable_only: AtomicBool::new(false),
            appending: Mutex::new(()),
            role: Mutex::new(Role::Alone),
            has_followers: AtomicBool::new(false),
            is_alone: AtomicBool::new(false),
            fault: Mutex::default(),
            has_fault: AtomicBool::new(false),
            watchers: WatchList::new(directory),
            follower_watchers: WatchList::new(directory),
            follower_moved: Notify::new(),
            deferred_wakeups: AtomicU32::new(0),
            mirror_linger_ms: AtomicU32::new(0),
            verifications: Default::default(),
            recent_transactions: Mutex::default(),
            archive_baseline: Mutex::default(),
        });
        partition.store_config(config);
        partition.load_offset_gap();
        {
            let state = partition.state.lock();
            partition.choose_visibility(&state);
            partition.take_role(&state.assignment);
        }
        let weak = Arc::downgrade(&partition);
        partition.log.on_durable(move || {
            if let Some(partition) = weak.upgrade() {
                partition.became_durable();
            }
        });
        partition.advance_high_watermark();
        partition.check_eligible();
        partition.sync_recovered();
        partition
    }

    /// Whether readers see only what is on disk: with durability `disk` all that is written here,
    /// and what a mirror copies where its key says so. What is visible stays visible when that
    /// changes.
    fn choose_visibility(&self, state: &State) {
        let durable_only = match state.guard {
            MirrorGuard::Writable => self.shared.durability == Durability::Disk,
            _ => state.mirror_durable,
        };
        self.durable_only.store(durable_only, Ordering::Release);
    }

    fn is_durable_only(&self) -> bool {
        self.durable_only.load(Ordering::Acquire)
    }

    /// Has everything brought to the disk that readers do not see before; resolves when it is
    /// there, at once when it is already. For who asks where the log ends: what was acknowledged
    /// from memory is to be seen. The caller bounds the wait.
    pub fn wait_visible(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let end = self.log.log_end_offset();
        if !self.hides_unsynced() || self.log.durable_end() >= end {
            return None;
        }
        let synced = self.shared.sync_upto(&self.syncer, &self.log, end);
        Some(async move {
            // A failure is told by the partition itself.
            let _ = synced.await;
        })
    }

    /// Requests the syncs of many partitions, each up to an offset. `None` if there are none.
    pub(crate) fn sync_together<'a>(
        ends: impl Iterator<Item = (&'a Partition, i64)>,
        urgency: Urgency,
    ) -> Option<Synced> {
        let mut requests = Vec::with_capacity(ends.size_hint().1.unwrap_or(0));
        requests.extend(ends.map(|(it, end)| (&*it.syncer, &it.log, end)));
        if requests.is_empty() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        // A waiter that gave up needs no response.
        Syncer::sync_all(
            requests,
            urgency,
            Box::new(move |outcome| _ = sender.send(outcome)),
        );
        Some(receiver)
    }

    /// Has the log brought to the disk when enough has come together; nobody waits for it.
    pub(crate) fn sync_later(&self) {
        self.shared.note_append(&self.syncer, &self.log);
    }

    /// More of the log is on disk.
    fn became_durable(&self) {
        if self.waited_for_sync() && self.advance_high_watermark() {
            self.signal_high_watermark();
        }
    }

    /// Has brought to the disk what readers do not see before: somebody waits to read.
    pub(crate) fn sync_for_readers(&self) {
        if !self.is_durable_only() {
            return;
        }
        let end = self.log.log_end_offset();
        if self.log.durable_end() < end {
            // Whoever waits learns it from the high watermark.
            self.syncer.sync_upto(&self.log, end, Box::new(|_| ()));
        }
    }

    /// Topic name.
    pub fn topic(&self) -> &Str {
        &self.topic
    }

    /// Topic id.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// Partition index.
    pub fn index(&self) -> i32 {
        self.index
    }

    /// The log. Append and cut through the partition, not through it: only the partition knows who
    /// may, and who waits.
    pub fn log(&self) -> &Arc<PartitionLog> {
        &self.log
    }

    /// The published leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.leader_epoch.load(Ordering::Acquire))
    }

    /// Leadership and replicas, as last seen in the image.
    pub fn assignment(&self) -> Assignment {
        self.state.lock().assignment.clone()
    }

    /// The guard in force.
    pub fn guard(&self) -> MirrorGuard {
        self.state.lock().guard.clone()
    }

    /// Membership in a mirror, as last seen in the image.
    pub fn membership(&self) -> Option<Arc<Membership>> {
        self.state.lock().membership.clone()
    }

    /// The high watermark: readers see what is below.
    pub fn high_watermark(&self) -> i64 {
        self.log.high_watermark()
    }

    /// Number of fetches that wait for this partition to move.
    pub fn waiting_fetches(&self) -> usize {
        self.watchers.len() + self.follower_watchers.len()
    }

    /// Consumers that wait for this partition to move.
    pub(crate) fn watchers(&self) -> &WatchList {
        &self.watchers
    }

    /// Followers that wait for this partition to move.
    pub(crate) fn follower_watchers(&self) -> &WatchList {
        &self.follower_watchers
    }

    /// Wakes everybody who waits for this partition.
    pub fn signal_all(&self) {
        self.watchers.signal();
        self.follower_watchers.signal();
    }

    pub(crate) fn role(&self) -> MutexGuard<'_, Role> {
        self.role.lock()
    }

    /// Whether this broker leads the partition and others follow.
    pub(crate) fn has_followers(&self) -> bool {
        self.has_followers.load(Ordering::Acquire)
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Error when this broker does not lead the partition.
    pub fn check_leader(&self) -> Result<(), ReplicaError> {
        if self.is_leader() {
            Ok(())
        } else {
            Err(self.not_leader(&self.state.lock()))
        }
    }

    /// Checks a caller's leader epoch against the partition's, if the caller has one.
    pub fn check_epoch(&self, given: LeaderEpoch) -> Result<(), ReplicaError> {
        let current = self.leader_epoch();
        match given {
            given if !given.is_known() || given == current => Ok(()),
            given if given < current => Err(ReplicaError::FencedEpoch { given, current }),
            given => Err(ReplicaError::UnknownEpoch { given, current }),
        }
    }

    fn not_leader(&self, state: &State) -> ReplicaError {
        if state.deleted {
            return self.unknown();
        }
        self.moved()
    }

    /// This broker does not lead the partition.
    pub(crate) fn moved(&self) -> ReplicaError {
        ReplicaError::NotLeader {
            topic: self.topic.clone(),
            partition: self.index,
        }
    }

    fn unknown(&self) -> ReplicaError {
        ReplicaError::UnknownPartition {
            topic: self.topic.to_string(),
            partition: self.index,
        }
    }

    /// A mirror's partition takes no writes. Where the topic is to be failed over and nobody has
    /// told yet whether it is, the writer comes again: a refusal would be final for it.
    fn read_only(&self, state: &State, refusal: guard::ReadOnly) -> ReplicaError {
        let is_to_stop = |member: &Arc<Membership>| member.desired == DesiredState::Stopped;
        if state.told.is_none() && state.membership.as_ref().is_some_and(is_to_stop) {
            return self.not_leader(state);
        }
        ReplicaError::ReadOnly {
            topic: self.topic.clone(),
            mirror: refusal.mirror,
            state: refusal.state,
        }
    }

    /// Error when local appends of clients are refused because the topic is a mirror (Produce,
    /// AddPartitionsToTxn, DeleteRecords).
    pub fn check_writable(&self) -> Result<(), ReplicaError> {
        self.check_origin(&self.state.lock(), AppendOrigin::Client)
    }

    /// After the cutover of a failback, open transactions can still end.
    fn check_origin(&self, state: &State, origin: AppendOrigin) -> Result<(), ReplicaError> {
        guard::admits(&state.guard, origin).map_err(|refusal| self.read_only(state, refusal))?;
        match self.shared.cut_over.load().get(&self.topic) {
            Some(mirror) if origin == AppendOrigin::Client => Err(ReplicaError::ReadOnly {
                topic: self.topic.clone(),
                mirror: mirror.clone(),
                state: Str::from_static("failed back to Kafka"),
            }),
            _ => Ok(()),
        }
    }

    /// Tells what the mirror crate knows of the partition. `change_offset` is that of the
    /// membership record the decision was made for: a guard for an older membership change is kept
    /// but has no effect. Fails while a mirror append is in flight and the guard would no longer
    /// allow it: stop the fetcher first.
    pub fn set_mirror_guard(
        &self,
        change_offset: i64,
        guard: MirrorGuard,
    ) -> Result<(), ReplicaError> {
        let mut state = self.state.lock();
        if state.mirror_appends > 0 && !matches!(guard, MirrorGuard::ReadOnly { .. }) {
            return Err(ReplicaError::AppendInFlight {
                topic: self.topic.clone(),
                partition: self.index,
            });
        }
        if state
            .told
            .as_ref()
            .is_some_and(|told| told.change_offset > change_offset)
        {
            return Ok(());
        }
        state.told = Some(DatedGuard {
            change_offset,
            guard,
        });
        state.guard = guard::effective(state.membership.as_deref(), state.told.as_ref());
        self.choose_visibility(&state);
        drop(state);
        self.outwait_append();
        Ok(())
    }

    /// Returns once no append is under way that was admitted by an older guard. A disk that does
    /// not answer is not waited for: what is stuck there holds the log's own lock, in front of
    /// everything a mirror does with the log.
    fn outwait_append(&self) {
        while self.log.dir_state().responsiveness() == Responsiveness::Quick {
            if self.appending.try_lock_for(APPEND_CHECK_EVERY).is_some() {
                return;
            }
        }
    }

    /// Takes over what the image says. Wakes waiters when the epoch or the leader changed; opens
    /// the epoch gate.
    pub(crate) fn update(
        self: &Arc<Self>,
        assignment: Assignment,
        (membership, mirror_durable): (Option<Arc<Membership>>, bool),
    ) {
        // Before the partition can become writable.
        self.load_offset_gap();
        let (changed, elected) = {
            let mut state = self.state.lock();
            let me = self.shared.node_id;
            if state.assignment.leader != me || assignment.leader != me {
                // What was told belongs to a leadership: since then another broker may have ended
                // the failover.
                state.told = None;
            }
            let changed = state.assignment != assignment;
            let elected = state.assignment.leader != assignment.leader
                || state.assignment.leader_epoch != assignment.leader_epoch;
            // Before anybody may append as the leader, or the append would wait for nobody.
            self.take_role(&assignment);
            self.leader_epoch
                .store(assignment.leader_epoch.0, Ordering::Release);
            self.set_leader(assignment.leader);
            state.assignment = assignment;
            state.membership = membership;
            state.mirror_durable = mirror_durable;
            state.guard = guard::effective(state.membership.as_deref(), state.told.as_ref());
            self.choose_visibility(&state);
            (changed, elected)
        };
        self.outwait_append();
        if elected {
            self.begin_leadership();
        }
        if changed {
            self.check_eligible();
            self.advance_high_watermark();
            self.signal_all();
            // Fewer replicas may have to be waited for.
            self.follower_moved.notify_waiters();
        }
    }

    /// Plays the part that the metadata gives this broker. Whoever waits for a leadership that is
    /// over is told.
    fn take_role(&self, assignment: &Assignment) {
        let log = (self.log.high_watermark(), self.log.log_end_offset());
        let mut role = self.role.lock();
        let over = role.update(self.shared.node_id, assignment, log, Instant::now());
        let is_alone = matches!(*role, Role::Alone);
        self.is_alone.store(is_alone, Ordering::Release);
        let has_followers = matches!(*role, Role::Leader(_));
        self.has_followers.store(has_followers, Ordering::Release);
        drop(role);
        if let Some(mut acks) = over {
            acks.fail(&self.moved());
        }
    }

    fn store_config(&self, config: &TopicConfig) {
        self.min_in_sync
            .store(config.min_in_sync_replicas, Ordering::Release);
        let leader = config.leader_throttled.contains(self.index);
        self.throttles_followers.store(leader, Ordering::Release);
        let follower = config.follower_throttled.contains(self.index);
        self.is_throttled.store(follower, Ordering::Release);
    }

    /// Takes over what the topic's configuration says of replication.
    pub(crate) fn configure(self: &Arc<Self>, config: &TopicConfig) {
        self.store_config(config);
        self.check_eligible();
        if self.has_followers() && self.advance_high_watermark() {
            self.signal_high_watermark();
        }
    }

    /// `min.insync.replicas`, as far as there are so many replicas.
    pub(crate) fn needed_in_sync(&self, replicas: usize) -> usize {
        let wanted = usize::try_from(self.min_in_sync.load(Ordering::Acquire)).unwrap_or(0);
        wanted.max(1).min(replicas.max(1))
    }

    /// The partition leaves this broker: nothing is appended any more, waiters learn it. `deleted`:
    /// its topic is gone.
    pub(crate) fn remove(&self, deleted: bool) {
        {
            let mut state = self.state.lock();
            state.removed = true;
            state.deleted = deleted;
            self.set_leader(NodeId::NONE);
            let nobody = Assignment {
                leader: NodeId::NONE,
                ..state.assignment.clone()
            };
            self.take_role(&nobody);
        }
        self.follower_moved.notify_waiters();
        self.signal_all();
    }

    /// Appends whole batches as the leader; offsets and leader epoch are set in place. Readers are
    /// woken. Returns without waiting for any disk: see [`Partition::wait_committed`].
    pub fn append(
        &self,
        batches: &mut [u8],
        origin: AppendOrigin,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        self.append_expecting(None, batches, origin, now_ms)
    }

    /// As [`Partition::append`], in this leader epoch only, if one is given.
    fn append_expecting(
        &self,
        expected: Option<LeaderEpoch>,
        batches: &mut [u8],
        origin: AppendOrigin,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        // The topic decides, not the caller, whether a setting bounds the batches.
        let origin = match origin {
            AppendOrigin::Coordinator | AppendOrigin::Internal if self.internal => {
                AppendOrigin::Internal
            }
            AppendOrigin::Internal => AppendOrigin::Coordinator,
            other => other,
        };
        match origin {
            AppendOrigin::Client => {
                let pace = &mut Unpaced;
                let checked =
                    self.check_produced(batches, now_ms, DECOMPRESSED_BYTES_MAX_DEFAULT, pace)?;
                return self.append_produced(batches, &checked, now_ms);
            }
            AppendOrigin::MirrorStop if !only_markers(batches) => {
                return Err(ReplicaError::NotAMarker {
                    topic: self.topic.clone(),
                    partition: self.index,
                });
            }
            AppendOrigin::MirrorFetch => return Err(self.not_mirroring()),
            AppendOrigin::MirrorStop | AppendOrigin::Coordinator | AppendOrigin::Internal => {}
        }
        self.append_by(expected, origin, |log, epoch| {
            log.append_as_leader(batches, epoch, origin, now_ms)
        })
    }

    /// Runs `append` with the leader epoch, which must be the `expected` one if there is one, while
    /// `origin` may write; again when files had to be closed for it first.
    pub(crate) fn append_by(
        &self,
        expected: Option<LeaderEpoch>,
        origin: AppendOrigin,
        append: impl FnMut(&PartitionLog, LeaderEpoch) -> Result<AppendInfo, LogError>,
    ) -> Result<AppendInfo, ReplicaError> {
        self.append_awaited_by(expected, origin, false, append)
    }

    /// As [`Partition::append_by`]. `is_awaited`: the caller begins a [`CommitWait`] afterwards.
    pub(crate) fn append_awaited_by(
        &self,
        expected: Option<LeaderEpoch>,
        origin: AppendOrigin,
        is_awaited: bool,
        mut append: impl FnMut(&PartitionLog, LeaderEpoch) -> Result<AppendInfo, LogError>,
    ) -> Result<AppendInfo, ReplicaError> {
        let info = disk::run_again(&self.log, || {
            let _append = self.log.wait_for(&self.appending);
            let epoch = self.admit(origin)?;
            if expected.is_some_and(|expected| expected != epoch) {
                return Err(self.moved());
            }
            append(&self.log, epoch).map_err(|error| self.failed(error))
        })?;
        if !info.duplicate {
            self.shared.note_bytes(info.bytes);
            self.appended(is_awaited);
        }
        Ok(info)
    }

    /// Whether `origin` may append now, and under which leader epoch.
    fn admit(&self, origin: AppendOrigin) -> Result<LeaderEpoch, ReplicaError> {
        let state = self.state.lock();
        if state.removed || state.assignment.leader != self.shared.node_id {
            return Err(self.not_leader(&state));
        }
        self.check_origin(&state, origin)?;
        let current = state.assignment.leader_epoch;
        match self.log.latest_epoch().filter(|&latest| latest > current) {
            Some(latest) => Err(ReplicaError::EpochBehindLog {
                topic: self.topic.clone(),
                partition: self.index,
                latest,
                current,
            }),
            None => Ok(current),
        }
    }

    /// Turns an error of the log into ours, and takes notice of a directory that went offline.
    pub(crate) fn failed(&self, error: LogError) -> ReplicaError {
        match error {
            LogError::Offline { reason, .. } => {
                self.shared.note_offline();
                self.offline(&reason)
            }
            LogError::Closed { .. } if self.state.lock().deleted => self.unknown(),
            LogError::NoSpace { .. } => {
                self.set_fault(Some(Fault::disk_full()));
                ReplicaError::Log(error)
            }
            error => ReplicaError::Log(error),
        }
    }

    fn offline(&self, reason: &str) -> ReplicaError {
        ReplicaError::Offline {
            topic: self.topic.clone(),
            partition: self.index,
            reason: reason.to_owned(),
        }
    }

    /// Its log directory is offline: whoever waits is told.
    pub(crate) fn went_offline(&self, reason: &str) {
        if let Role::Leader(leading) = &mut *self.role() {
            leading.acks.fail(&self.offline(reason));
        }
        self.signal_all();
    }

    pub(crate) fn not_mirroring(&self) -> ReplicaError {
        let state = match self.guard() {
            MirrorGuard::ReadOnly { state, .. }
            | MirrorGuard::StoppingInternalOnly { state, .. } => state,
            MirrorGuard::Writable => Str::from_static("writable"),
        };
        ReplicaError::NotMirroring {
            topic: self.topic.clone(),
            partition: self.index,
            state,
        }
    }

    /// Runs `action` if mirrored records may be written right now. The action may block on disk:
    /// the guard is pinned meanwhile, not locked.
    pub(crate) fn as_mirror<T>(
        &self,
        action: impl FnOnce() -> Result<T, LogError>,
    ) -> Result<T, ReplicaError> {
        {
            let mut state = self.state.lock();
            if state.removed || state.assignment.leader != self.shared.node_id {
                return Err(self.not_leader(&state));
            }
            if guard::admits(&state.guard, AppendOrigin::MirrorFetch).is_err() {
                drop(state);
                return Err(self.not_mirroring());
            }
            state.mirror_appends += 1;
        }
        let result = action();
        self.count_mirror_append(-1);
        result.map_err(|error| self.failed(error))
    }

    pub(crate) fn count_mirror_append(&self, by: i32) {
        let mut state = self.state.lock();
        state.mirror_appends = state.mirror_appends.saturating_add_signed(by);
    }
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Partition({}-{} {})",
            self.topic, self.index, self.topic_id
        )
    }
}

/// Whether every batch is a control batch (and there is at least one).
fn only_markers(bytes: &[u8]) -> bool {
    let mut any = false;
    for batch in batches(bytes) {
        match batch {
            Ok(batch) if !batch.header.has_data() => any = true,
            _ => return false,
        }
    }
    any
}
