//! One partition being fetched: its local log, its leader at the source, its progress and errors,
//! and the append under way.
//!
//! The append lives here and not in the task that fetches, so that taking the partition away needs
//! no network: closing the partition drops the append at once, whole batches stay, and nothing can
//! be appended afterwards.
//!
//! The append has a lock of its own, because the disk can keep whoever holds it: what else is known
//! of the partition is never behind it.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tarn_client::Backoff;
use tarn_fetch::{FetchedPartition, Patience, StallCounter};
use tarn_log::{LogError, MirrorAppendInfo, MirrorBounds};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_replica::{Partition, PartitionMirrorAppend, ReplicaError};
use tarn_types::{BoxFuture, LeaderEpoch, NodeId, TimeMs, TopicIdPartition};
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use super::lag::{Exchange, Lag};
use super::proof::OverlapProof;
use super::ranges::RangeState;
use super::read_replica::ReadReplica;
use super::watchdog::Watchdog;
use crate::seam::{FetchProgress, PartitionAssignment};

/// Longest pause of one partition after errors.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Answers for a partition that bring records or an error and move nothing: one, because what
/// follows may ask otherwise.
const STALLS: Patience = Patience {
    free: 1,
    first: Duration::from_millis(100),
    max: Duration::from_secs(30),
};
/// Divergences of a partition without a record appended or cut between them: each costs a
/// preparation and two stored states.
const DIVERGENCES: Patience = Patience {
    free: 0,
    first: Duration::from_millis(500),
    max: Duration::from_secs(300),
};

/// Where the logs of a partition end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnds {
    /// The source's high watermark.
    pub(super) source: i64,
    /// Our log end.
    pub(super) local: i64,
}

/// Leader of the partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceLeader {
    /// Its node id.
    pub(super) node: NodeId,
    /// Leader epoch, unless the source does not tell.
    pub(super) epoch: LeaderEpoch,
}

/// The progress of one partition, and how often it made none. Kept beyond one assignment.
#[derive(Debug)]
pub(super) struct ProgressTracker {
    pub(super) progress: FetchProgress,
    pub(super) lag: Lag,
    pub(super) watchdog: Watchdog,
    /// When the error was last reported, epoch ms.
    error_ms: i64,
    /// Answers in a row that moved nothing.
    stalls: StallCounter,
    /// Divergences reported in a row without any progress, and when the next may be.
    divergences: StallCounter,
    divergence_not_before: Option<Instant>,
}

impl Default for ProgressTracker {
    fn default() -> ProgressTracker {
        ProgressTracker {
            progress: FetchProgress::default(),
            lag: Lag::default(),
            watchdog: Watchdog::default(),
            error_ms: 0,
            stalls: StallCounter::new(STALLS),
            divergences: StallCounter::new(DIVERGENCES),
            divergence_not_before: None,
        }
    }
}

impl ProgressTracker {
    /// Records were appended or cut.
    pub(super) fn moved_on(&mut self) {
        self.stalls.moved();
        self.divergences.moved();
        self.divergence_not_before = None;
    }

    /// The answers are as they should be again.
    pub(super) fn no_stall(&mut self) {
        self.stalls.moved();
    }

    /// An answer moved nothing although it should: how long to wait, and how many there were.
    pub(super) fn stalled(&mut self) -> (Option<Duration>, u32) {
        (self.stalls.nothing_moved(), self.stalls.in_a_row())
    }

    /// A divergence is to be reported: `Err` = not before this time, because the last ones led to
    /// nothing.
    pub(super) fn may_diverge(&mut self, now: Instant) -> Result<(), Duration> {
        if let Some(until) = self.divergence_not_before.filter(|&until| until > now) {
            return Err(until - now);
        }
        let wait = self.divergences.nothing_moved();
        self.divergence_not_before = wait.map(|wait| now + wait);
        Ok(())
    }

    /// Divergences reported in a row.
    pub(super) fn divergences(&self) -> u32 {
        self.divergences.in_a_row()
    }

    /// The source's end is known, which is no good answer to a Fetch yet: the age of that stays.
    pub(super) fn ends_at(&mut self, ends: LogEnds, at: Exchange) {
        self.progress.source_high_watermark = Some(ends.source);
        self.lag.source_ends_at(ends.source, at);
        self.lag.local_ends_at(ends.local);
        self.watchdog.observe(ends, at.answered_ms);
    }

    /// ListOffsets told the source's end. A Fetch may have told a newer one meanwhile. An end below
    /// ours is that of another history, which only a Fetch can find out: it confirms nothing.
    pub(super) fn listed(&mut self, ends: LogEnds, at: Exchange) {
        let is_lower = Some(ends.source) < self.progress.source_high_watermark;
        let is_outdated = is_lower && self.progress.last_fetch_ms >= Some(at.sent_ms);
        if ends.source >= ends.local && !is_outdated {
            self.ends_at(ends, at);
        }
    }

    /// A good answer: the source's bounds, and our log end after it.
    pub(super) fn answered(&mut self, ends: LogEnds, log_start: i64, at: Exchange) {
        self.ends_at(ends, at);
        if log_start >= 0 {
            self.progress.source_log_start = Some(log_start);
        }
        self.still_good(at);
    }

    /// The source had nothing new to say about the partition, which is an answer too. It does not
    /// clear an error that was reported after its request was sent.
    pub(super) fn nothing_new(&mut self, at: Exchange) {
        if self.progress.error.is_none() || !(at.sent_ms..=at.answered_ms).contains(&self.error_ms)
        {
            self.still_good(at);
        }
    }

    fn still_good(&mut self, at: Exchange) {
        if self.progress.source_high_watermark.is_none() {
            return;
        }
        self.progress.last_fetch_ms = Some(at.answered_ms);
        self.progress.error = None;
        self.progress.error_since_ms = None;
        self.lag.confirmed(at);
    }

    /// Something is wrong although the state stays MIRRORING.
    pub(super) fn set_error(&mut self, text: &str, now_ms: i64) {
        self.error_ms = now_ms;
        self.progress.error = Some(Str::from(text));
        self.progress.error_since_ms.get_or_insert(now_ms);
    }

    /// For describe. The source's end counts as known for `silence_ms_max`; `None` = the partition
    /// is not being fetched.
    pub(super) fn snapshot(&self, silence_ms_max: Option<i64>, now_ms: i64) -> FetchProgress {
        let mut progress = self.progress.clone();
        let told = self.lag.source_end_ms().zip(silence_ms_max);
        let is_known = progress.error.is_none()
            && told.is_some_and(|(ms, max)| (0..=max).contains(&(now_ms - ms)));
        self.lag.show(&mut progress, is_known, now_ms);
        progress
    }
}

/// What changes while a partition is fetched.
#[derive(Debug)]
pub(super) struct FetchState {
    /// The assignment is over; nothing is appended any more.
    closed: bool,
    /// Reported as failed or diverged: waits for the control plane.
    pub(super) suspended: bool,
    /// A log start of the source that lay above our high watermark when it was told.
    pub(super) log_start_due: Option<i64>,
    /// From the log end to the source's log start, until the source's first batch is known.
    pub(super) gap: Option<Range<i64>>,
    /// `None` = ask for metadata.
    pub(super) leader: Option<SourceLeader>,
    /// The follower that this leader has named.
    pub(super) read_replica: Option<ReadReplica>,
    /// Not asked for before.
    pub(super) blocked_until: Option<Instant>,
    /// It waits because nothing moved, which fresh metadata does not change.
    stalled: bool,
    /// Nothing is copied before the content was compared with the source's, and whether that is
    /// under way.
    check_due: bool,
    checking: bool,
    /// Without topic ids: whether what comes is proven to follow ours.
    pub(super) overlap: OverlapProof,
    pub(super) ranges: RangeState,
    /// A fetcher has it or had it.
    pub(super) placed: bool,
    backoff: Backoff,
    /// The local log is empty: the source's log start must be known first.
    pub(super) needs_start: bool,
    /// At least so many bytes must be asked for: a batch did not fit.
    pub(super) bytes_min: i32,
    /// Highest local epoch that was asked for.
    pub(super) epoch_asked: LeaderEpoch,
}

impl FetchState {
    /// Takes the leader. Another one, or one after none was known, may lead another history.
    pub(super) fn set_leader(&mut self, leader: Option<SourceLeader>) {
        if leader.is_some() && leader != self.leader {
            self.check_due = true;
        }
        if leader != self.leader {
            self.read_replica = None;
            self.ranges = RangeState::default();
        }
        self.leader = leader;
    }

    /// The source's log start, if a gap separates it from this log end.
    pub(super) fn gap_after(&self, end: i64) -> Option<i64> {
        let gap = self.gap.as_ref().filter(|it| it.start == end);
        gap.map(|it| it.end)
    }

    /// The broker to fetch from.
    pub(super) fn fetch_from(&self) -> Option<NodeId> {
        let leader = self.leader?.node;
        Some(self.read_replica.map_or(leader, |it| it.node))
    }

    /// The control plane lets it go on; true when it was suspended.
    pub(super) fn resume(&mut self) -> bool {
        self.check_due |= self.suspended;
        std::mem::take(&mut self.suspended)
    }

    /// An answer did not begin with our last batch: the content decides before anything more is
    /// copied.
    pub(super) fn overlap_not_proven(&mut self) {
        self.overlap.not_proven();
        self.check_due = true;
    }

    /// Whether nothing may be copied before the content was compared.
    pub(super) fn is_unchecked(&self) -> bool {
        self.check_due || self.checking
    }

    /// Whether a fetch may ask for the partition now.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.is_open()
            && !self.is_unchecked()
            && self.blocked_until.is_none_or(|until| until <= now)
    }

    fn is_open(&self) -> bool {
        !self.closed && !self.suspended
    }
}

/// Tells one append from the next. While a partition moves to another fetcher, both may get a
/// response for it: the later one takes over, and the pieces of the other must not reach the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AppendId(u64);

/// The streamed append that is under way, if there is one.
type OpenAppend = Option<(AppendId, PartitionMirrorAppend)>;

/// A partition being fetched.
pub(super) struct PartitionFetchState {
    pub(super) assignment: PartitionAssignment,
    pub(super) local: Arc<Partition>,
    pub(super) tracker: Arc<Mutex<ProgressTracker>>,
    /// Never held over a call to the file system.
    state: Mutex<FetchState>,
    /// Held over each write. Taken before `state` where both are needed.
    append: Mutex<OpenAppend>,
    appends_opened: AtomicU64,
}

impl PartitionFetchState {
    pub(super) fn new(
        assignment: PartitionAssignment,
        local: Arc<Partition>,
        tracker: Arc<Mutex<ProgressTracker>>,
        backoff: Duration,
    ) -> Arc<PartitionFetchState> {
        tracker.lock().progress.appended = false;
        let offsets = local.log().local_start_offset()..local.log().log_end_offset();
        let ends = LogEnds {
            source: -1,
            local: offsets.end,
        };
        tracker.lock().watchdog = Watchdog::new(ends, tarn_types::now_ms());
        tracker.lock().lag.sample(offsets, local.log().size_bytes());
        let needs_start = is_empty(&local);
        let state = FetchState {
            closed: false,
            suspended: false,
            log_start_due: None,
            gap: None,
            leader: None,
            read_replica: None,
            blocked_until: None,
            stalled: false,
            check_due: true,
            checking: false,
            overlap: OverlapProof::new(assignment.source_topic_id.is_none()),
            ranges: RangeState::default(),
            placed: false,
            backoff: Backoff::new(backoff, BACKOFF_MAX.max(backoff)),
            needs_start,
            bytes_min: 0,
            epoch_asked: LeaderEpoch::NONE,
        };
        Arc::new(PartitionFetchState {
            assignment,
            local,
            tracker,
            state: Mutex::new(state),
            append: Mutex::new(None),
            appends_opened: AtomicU64::new(0),
        })
    }

    pub(super) fn name(&self) -> &MirrorPartition {
        &self.assignment.partition
    }

    /// Reads or changes the state. Short: no I/O inside.
    pub(super) fn with<T>(&self, access: impl FnOnce(&mut FetchState) -> T) -> T {
        access(&mut self.state.lock())
    }

    /// Ends the assignment: an append under way is dropped (whole batches stay) before this
    /// returns, however long the disk takes.
    pub(super) fn close(&self) {
        self.close_soon();
        drop(self.take_append());
    }

    /// Ends the assignment without waiting: no append begins any more, and one under way takes no
    /// more than the piece that is being written. True when none is under way.
    pub(super) fn close_soon(&self) -> bool {
        self.state.lock().closed = true;
        self.append
            .try_lock()
            .is_some_and(|append| append.is_none())
    }

    /// Whether a fetch may ask for the partition now.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        self.state.lock().is_ready(now)
    }

    /// Whether metadata may be asked for its leader now.
    pub(super) fn may_seek_leader(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.is_open() && state.blocked_until.is_none_or(|until| until <= now)
    }

    /// Takes the turn to compare its content with the source's leader, which is given; `None` = not
    /// due, or not now.
    pub(super) fn begin_check(&self, now: Instant) -> Option<SourceLeader> {
        let mut state = self.state.lock();
        let is_due = state.is_open() && state.check_due && !state.checking;
        let leader = state.leader.filter(|_| is_due)?;
        if state.blocked_until.is_some_and(|until| until > now) {
            return None;
        }
        (state.check_due, state.checking) = (false, true);
        state.ranges = RangeState::default();
        Some(leader)
    }

    /// The turn is over; `again` = without a verdict.
    pub(super) fn end_check(&self, again: bool) {
        let end = self.local.log().log_end_offset();
        let mut state = self.state.lock();
        if !again {
            state.overlap.compared(end);
        }
        state.checking = false;
        state.check_due |= again;
    }

    /// Whether a comparison waits for its turn; the time before which it has none.
    pub(super) fn check_due(&self) -> Option<Instant> {
        let state = self.state.lock();
        let is_due = state.is_open() && state.check_due && !state.checking;
        let has_leader = state.leader.is_some();
        (is_due && has_leader).then(|| state.blocked_until.unwrap_or_else(Instant::now))
    }

    /// Whether anything will ever be asked again without the control plane.
    pub(super) fn is_live(&self) -> bool {
        self.state.lock().is_open()
    }

    /// Waits longer after each call until [`PartitionFetchState::clear_error`]; shows the reason.
    pub(super) fn back_off(&self, text: &str, now_ms: i64) {
        self.tracker.lock().set_error(text, now_ms);
        let mut state = self.state.lock();
        let wait = state.backoff.next_wait();
        state.blocked_until = Some(Instant::now() + wait);
        state.stalled = false;
    }

    /// Nothing moves: waits so long, and shows why.
    pub(super) fn stall(&self, wait: Duration, text: &str, now_ms: i64) {
        self.tracker.lock().set_error(text, now_ms);
        let mut state = self.state.lock();
        state.blocked_until = Some(Instant::now() + wait);
        state.stalled = true;
    }

    /// The source knows a good leader: what waited for one goes on.
    pub(super) fn has_leader_again(&self) {
        let mut state = self.state.lock();
        if !state.stalled {
            state.backoff.reset();
            state.blocked_until = None;
        }
    }

    /// Errors are over.
    pub(super) fn clear_error(&self) {
        let mut state = self.state.lock();
        state.backoff.reset();
        state.blocked_until = None;
        state.stalled = false;
    }

    /// The lock for a new append; `None` when the assignment is over, or the content must be
    /// compared first.
    fn lock_for_append(&self) -> Option<MutexGuard<'_, OpenAppend>> {
        let mut open = self.local.log().wait_for(&self.append);
        if !self.with(|s| s.is_open() && !s.is_unchecked()) {
            return None;
        }
        // One that was left behind by a task that is gone.
        *open = None;
        Some(open)
    }

    /// Appends all records of a response; `Ok(None)` as for [`Self::open_append`].
    pub(super) fn append_whole(
        &self,
        offset: i64,
        bounds: MirrorBounds,
        bytes: &[u8],
        now: TimeMs,
    ) -> Result<Option<MirrorAppendInfo>, ReplicaError> {
        // Held over the write, so that closing the partition waits for it.
        let Some(_open) = self.lock_for_append() else {
            return Ok(None);
        };
        let appended = self.local.mirror_append_whole(offset, bounds, bytes, now)?;
        Ok(Some(appended))
    }

    /// Opens an append at `offset` for batches within `bounds`; `Ok(None)` when the assignment is
    /// over, or the content must be compared first.
    pub(super) fn open_append(
        &self,
        offset: i64,
        bounds: MirrorBounds,
        now_ms: i64,
    ) -> Result<Option<AppendId>, ReplicaError> {
        let Some(mut open) = self.lock_for_append() else {
            return Ok(None);
        };
        let mut append = self.local.mirror_append(offset, TimeMs(now_ms))?;
        append.set_bounds(bounds);
        let id = AppendId(self.appends_opened.fetch_add(1, Ordering::Relaxed));
        *open = Some((id, append));
        Ok(Some(id))
    }

    /// Appends the next piece; `Ok(false)` when the assignment or this append is over.
    pub(super) fn push(&self, id: AppendId, piece: &[u8]) -> Result<bool, ReplicaError> {
        let mut open = self.local.log().wait_for(&self.append);
        if self.with(|s| s.closed) {
            *open = None;
        }
        let Some((_, append)) = open.as_mut().filter(|it| it.0 == id) else {
            return Ok(false);
        };
        match append.push(piece) {
            Ok(()) => Ok(true),
            Err(e) => {
                *open = None;
                Err(e)
            }
        }
    }

    /// Follows the source's log start; `None` when the assignment is over. The append's lock is
    /// held, so that [`Self::close`] waits, and nothing is deleted after a pause has taken effect.
    pub(super) fn advance_log_start(&self, offset: i64) -> Option<Result<i64, ReplicaError>> {
        let _open = self.local.log().wait_for(&self.append);
        self.is_live()
            .then(|| self.local.mirror_advance_log_start(offset))
    }

    /// Runs `delete` in place of any open append, under the lock of [`Self::advance_log_start`].
    /// Fails when the assignment is over.
    pub(super) fn discard_log(
        &self,
        delete: impl FnOnce(&Partition) -> Result<(), ReplicaError>,
    ) -> Result<(), ReplicaError> {
        let mut open = self.local.log().wait_for(&self.append);
        *open = None;
        if !self.is_live() {
            return Err(ReplicaError::Log(LogError::Superseded));
        }
        delete(&self.local)
    }

    /// Takes whatever append is open out, to drop it.
    pub(super) fn take_append(&self) -> Option<PartitionMirrorAppend> {
        self.local
            .log()
            .wait_for(&self.append)
            .take()
            .map(|it| it.1)
    }

    /// Takes this append out, to finish or to drop it; `None` = it is over.
    pub(super) fn take_own_append(&self, id: AppendId) -> Option<PartitionMirrorAppend> {
        let mut open = self.local.log().wait_for(&self.append);
        open.take_if(|it| it.0 == id).map(|it| it.1)
    }
}

impl FetchedPartition for PartitionFetchState {
    fn key(&self) -> TopicIdPartition {
        self.name().key()
    }

    fn topic(&self) -> &Str {
        &self.name().topic
    }

    fn partition(&self) -> i32 {
        self.name().partition
    }

    fn topic_id(&self) -> Option<Uuid> {
        self.assignment.source_topic_id
    }

    fn directory(&self) -> &Path {
        self.local.log().dir_state().path()
    }
}

/// Whether a log has no record.
pub(super) fn is_empty(local: &Partition) -> bool {
    local.log().log_start_offset() >= local.log().log_end_offset()
}

/// Epoch of the last record, if there is one and it is known.
pub(super) fn last_epoch(local: &Partition) -> LeaderEpoch {
    let end = local.log().log_end_offset();
    if is_empty(local) {
        LeaderEpoch::NONE
    } else {
        local.log().epoch_for_offset(end - 1).unwrap_or_default()
    }
}

/// Closes partitions at once where nothing is being appended, and the others on a thread that may
/// block.
pub(super) fn close(partitions: Vec<Arc<PartitionFetchState>>) -> BoxFuture<'static, ()> {
    let busy: Vec<Arc<PartitionFetchState>> =
        partitions.into_iter().filter(|s| !s.close_soon()).collect();
    if busy.is_empty() {
        return Box::pin(std::future::ready(()));
    }
    Box::pin(blocking(move || {
        busy.iter().for_each(|partition| partition.close())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetcher::testing::BACKOFF;
    use crate::fetcher::testing::LEADER;
    use crate::fetcher::testing::NOW;
    use crate::fetcher::testing::World;
    use crate::fetcher::testing::batch;

    fn bounds() -> MirrorBounds {
        crate::claims::bounds(Some(LEADER.epoch), 100)
    }

    #[tokio::test]
    async fn nothing_is_copied_before_the_content_was_compared() {
        let world = World::new().await;
        let partition = &world.partition;
        let now = Instant::now();
        assert_eq!(partition.check_due(), None, "nobody to compare with");
        partition.with(|s| s.set_leader(Some(LEADER)));
        assert!(!partition.is_ready(now) && partition.check_due().is_some());
        assert_eq!(
            partition.open_append(0, bounds(), NOW).expect("no error"),
            None
        );
        assert_eq!(partition.begin_check(now), Some(LEADER));
        assert_eq!(partition.begin_check(now), None, "one at a time");
        partition.end_check(true);
        assert!(!partition.is_ready(now), "it ended without a verdict");
        partition.begin_check(now);
        partition.end_check(false);
        assert!(partition.is_ready(now));
        let next = SourceLeader {
            epoch: LeaderEpoch(5),
            ..LEADER
        };
        partition.with(|s| s.set_leader(Some(next)));
        assert!(
            !partition.is_ready(now),
            "another leader, another history perhaps"
        );
    }

    #[tokio::test]
    async fn a_closed_partition_keeps_whole_batches_and_takes_nothing_more() {
        let world = World::ready().await;
        let partition = &world.partition;
        let id = partition
            .open_append(0, bounds(), NOW)
            .expect("no error")
            .expect("opens");
        assert!(partition.push(id, &batch(0)).expect("is appended"));
        assert!(partition.push(id, &batch(10)[..80]).expect("is appended"));
        partition.close();
        assert!(!partition.push(id, &batch(10)[80..]).expect("no error"));
        assert_eq!(world.end(), 10);
        assert_eq!(
            partition.open_append(10, bounds(), NOW).expect("no error"),
            None
        );
        assert!(!partition.is_live());
    }

    #[tokio::test]
    async fn closing_waits_for_a_deletion_and_allows_no_further_one() {
        let world = World::ready().await;
        let partition = &world.partition;
        let id = partition.open_append(0, bounds(), NOW).unwrap().unwrap();
        partition.push(id, &batch(0)).unwrap();
        let discarded = partition.discard_log(|_| {
            assert!(!partition.close_soon(), "a deletion is under way");
            Ok(())
        });
        assert!(discarded.is_ok());
        assert!(partition.close_soon());
        assert!(partition.advance_log_start(5).is_none());
        let late = partition.discard_log(|local| local.mirror_truncate_fully_and_start_at(20));
        assert!(late.is_err());
        assert_eq!(partition.local.log().log_start_offset(), 0);
        assert_eq!(world.end(), 10);
    }

    #[tokio::test]
    async fn a_suspended_partition_is_compared_when_it_goes_on() {
        let world = World::ready().await;
        let partition = &world.partition;
        partition.with(|s| s.suspended = true);
        assert!(!partition.is_live() && partition.check_due().is_none());
        assert!(partition.with(|s| s.resume()), "it was suspended");
        assert!(!partition.with(|s| s.resume()));
        assert!(partition.is_live() && partition.check_due().is_some());
    }

    #[tokio::test]
    async fn waits_end_with_a_leader_unless_nothing_moved() {
        let world = World::ready().await;
        let partition = &world.partition;
        let error = || partition.tracker.lock().progress.error.clone();
        partition.back_off("no leader", NOW);
        assert_eq!(error().as_deref(), Some("no leader"));
        assert!(!partition.is_ready(Instant::now()));
        assert!(partition.is_ready(Instant::now() + BACKOFF * 2));
        partition.has_leader_again();
        assert!(partition.is_ready(Instant::now()));
        partition.stall(BACKOFF, "nothing moves", NOW);
        partition.has_leader_again();
        assert!(!partition.is_ready(Instant::now()));
        partition.clear_error();
        assert!(partition.is_ready(Instant::now()));
    }

    #[test]
    fn lag_in_time_counts_from_the_answer_that_told_of_the_missing_record() {
        let ends = |source, local| LogEnds { source, local };
        let mut tracker = ProgressTracker::default();
        assert_eq!(tracker.snapshot(Some(5_000), NOW).lag_ms, None);
        tracker.answered(ends(10, 10), 0, Exchange::at(NOW));
        assert_eq!(tracker.snapshot(Some(5_000), NOW + 500).lag_ms, Some(0));
        tracker.answered(ends(20, 10), 0, Exchange::at(NOW + 1_000));
        assert_eq!(tracker.snapshot(Some(5_000), NOW + 1_500).lag_ms, Some(500));
        tracker.answered(ends(20, 20), 0, Exchange::at(NOW + 2_000));
        tracker.listed(ends(5, 20), Exchange::at(NOW + 2_400));
        let unknown_since = |max| tracker.snapshot(max, NOW + 3_000).lag_unknown_since_ms;
        assert_eq!(unknown_since(Some(1_000)), None);
        assert_eq!(unknown_since(Some(999)), Some(NOW + 2_000), "silent");
        assert_eq!(unknown_since(None), Some(NOW + 2_000), "not fetched");
        tracker.set_error("away", NOW + 2_500);
        assert_eq!(
            tracker.snapshot(Some(5_000), NOW + 3_000).lag_ms,
            Some(1_000)
        );
    }

    #[test]
    fn divergences_without_progress_are_reported_ever_more_seldom() {
        let mut tracker = ProgressTracker::default();
        let now = Instant::now();
        assert_eq!(tracker.may_diverge(now), Ok(()));
        assert_eq!(tracker.may_diverge(now), Err(DIVERGENCES.first));
        let later = now + DIVERGENCES.first;
        assert_eq!(tracker.may_diverge(later), Ok(()));
        assert_eq!(tracker.may_diverge(later), Err(DIVERGENCES.first * 2));
        tracker.moved_on();
        assert_eq!(tracker.may_diverge(later), Ok(()));
        assert_eq!(tracker.divergences(), 1);
    }
}
