//! Finds the consistent point of a mirror. Pure.
//!
//! The inputs are the commits in the source's `__transaction_state`, the offsets and markers in its
//! `__consumer_offsets`, the markers in the copied logs, and the source's end offsets. [`align`]
//! matches markers to transactions, [`solve`] decides which transactions are kept, and [`point`]
//! reports the result. A kept transaction is final and is forgotten, so only those in flight use
//! memory. [`ids`], [`coverage`] and [`handover`] serve applications that keep their position
//! outside a group.
//!
//! The serialized form of these types is stored: see `consistent/checkpoint.rs`.

mod align;
mod commits;
mod coverage;
mod gap;
pub(crate) mod handover;
pub(crate) mod ids;
mod in_use;
mod log;
mod logs;
mod open;
mod owners;
pub(crate) mod point;
mod progress;
mod solve;
pub(crate) mod table;
mod ties;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tarn_types::topics::CONSUMER_OFFSETS;

use self::coverage::Coverage;
use self::ids::Ids;
pub(crate) use self::log::Marker;
use self::log::{Commit, Log, Owner, Phase};
use self::logs::Logs;
use self::point::Wait;
use self::ties::LastCommits;

/// The most topic names, ties and kept offsets, together.
pub(super) const REMEMBERED_MAX: usize = 100_000;
/// How long markers may remain ambiguous while the source responds.
const AMBIGUOUS_MS_MAX: i64 = 60_000;
/// Two contradictions within this time delay the next point by as much.
const DISTRUST_MS: i64 = 60_000;
/// How long topics stay tied after their last common transaction.
const TIE_MS: i64 = 7 * 24 * 3_600_000;

/// A partition at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct LogId {
    /// An index into [`Tracker::names`].
    topic: u32,
    pub partition: i32,
}

impl LogId {
    const OFFSETS_TOPIC: u32 = 0;

    /// A partition of `__consumer_offsets`.
    pub(crate) fn offsets(partition: i32) -> LogId {
        let topic = LogId::OFFSETS_TOPIC;
        LogId { topic, partition }
    }

    fn is_offsets(self) -> bool {
        self.topic == LogId::OFFSETS_TOPIC
    }
}

/// The producer id and epoch of a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// What a group has committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Committed {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
    /// The offset of its record in `__consumer_offsets`. The later record wins. It is negative if
    /// the group has moved to another partition since.
    pub position: i64,
    /// A plain commit has followed, so it is only a lower bound of the group's offset.
    pub is_replaced: bool,
}

impl Committed {
    /// Orders it before every record in the group's new partition of `__consumer_offsets`.
    fn leave_behind(&mut self) {
        if self.position >= 0 {
            self.position += i64::MIN;
        }
    }
}

/// The latest offset of a kept transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptOffset {
    pub committed: Committed,
    /// The output of this and all earlier transactions is known to be copied.
    pub is_proven: bool,
}

/// A record of `__transaction_state`.
#[derive(Clone, Debug)]
pub(crate) enum StateChange {
    PrepareCommit(Prepared),
    CompleteCommit,
    /// Any other state, or a tombstone.
    Other,
}

/// A PrepareCommit record. The coordinator may have failed to write it, and can then still abort.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    pub producer: Producer,
    /// With KIP-890, no other transaction has markers with this producer epoch.
    pub has_own_epoch: bool,
    pub partitions: Vec<LogId>,
    pub time_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Match {
    /// The transaction began before the partition was tracked, so its marker is below the floor.
    Joining,
    Waiting,
    /// Its records end at or before `records_end`, and are kept only together with transaction
    /// `with`, which is itself unless markers were ambiguous.
    Found {
        records_end: i64,
        with: u64,
    },
}

/// One partition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Listing {
    log: LogId,
    /// Its marker is in `after..before`.
    after: i64,
    before: i64,
    state: Match,
}

/// A commit that is not kept yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Transaction {
    id: String,
    producer: Producer,
    has_own_epoch: bool,
    /// All its markers are written at the source.
    is_complete: bool,
    /// By the source's clock, and by this cluster's.
    time_ms: i64,
    seen_ms: i64,
    listings: Vec<Listing>,
}

impl Transaction {
    fn lists(&self, log: LogId) -> bool {
        self.listings.iter().any(|it| it.log == log)
    }
}

/// A topic of the mirror.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MirroredTopic<'a> {
    pub name: &'a str,
    pub id: [u8; 16],
    pub partitions: i32,
    /// It has failed over at the ends of its logs.
    pub is_stopped: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TrackedTopic {
    id: [u8; 16],
    is_stopped: bool,
}

/// Why tracking started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub(crate) enum Restart {
    #[error("the markers of a partition contradict the source's transaction log")]
    Contradiction,
    #[error("a producer's markers could not be matched to its transactions for a minute")]
    Ambiguous,
    #[error("a transaction was not copied within mirror.transactions.max.wait.ms")]
    TooOld,
}

/// What is tracked for applications that keep their position outside a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Applications {
    pub ids: Ids,
    coverage: Coverage,
}

/// The transactions in flight between a source and its mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tracker {
    /// Until [`Tracker::start`], every commit counts as kept.
    is_started: bool,
    names: Vec<String>,
    indexes: BTreeMap<String, u32>,
    topics: BTreeMap<u32, TrackedTopic>,
    /// The topics that have had a plain failover, tracked or not.
    stopped: BTreeSet<u32>,
    logs: Logs,
    /// By sequence number, which orders the commits of one transactional id.
    transactions: BTreeMap<u64, Transaction>,
    next_sequence: u64,
    /// The commits whose markers the source may still be writing, by transactional id.
    incomplete: BTreeMap<String, u64>,
    /// By group. A group is here from its first transactional offset on.
    offsets: BTreeMap<String, BTreeMap<LogId, KeptOffset>>,
    /// When two topics last had a transaction in common.
    ties: BTreeMap<(u32, u32), i64>,
    restart: Option<(Restart, i64)>,
    distrusted_until_ms: i64,
    #[serde(skip)]
    changed_offsets: BTreeSet<(String, LogId)>,
    /// The log that each transaction is waiting for.
    #[serde(skip)]
    blocked: BTreeMap<u64, LogId>,
    /// The point has moved since [`Tracker::take_moved`].
    #[serde(skip)]
    has_moved: bool,
    /// See [`Tracker::await_topics`], [`Tracker::set_deleted`] and [`Tracker::exclude_groups`].
    #[serde(skip)]
    awaited: BTreeSet<u32>,
    #[serde(skip)]
    deleted: BTreeSet<u32>,
    /// The deleted topics that [`Tracker::set_lost`] has named.
    #[serde(skip)]
    lost: BTreeSet<u32>,
    #[serde(skip)]
    excluded: BTreeSet<String>,
    /// The partition of `__consumer_offsets` with the latest transactional offset of each group.
    #[serde(skip)]
    group_partitions: BTreeMap<String, i32>,
    /// What producers have read and written before [`Tracker::start`].
    #[serde(skip)]
    history_inputs: LastCommits,
    #[serde(skip)]
    history_outputs: LastCommits,
    #[serde(skip)]
    restart_cause: Option<Wait>,
    /// A checkpoint has it after the rest, where format 3 has nothing.
    #[serde(skip)]
    pub applications: Applications,
}

impl Default for Tracker {
    fn default() -> Tracker {
        Tracker {
            is_started: false,
            names: vec![CONSUMER_OFFSETS.to_owned()],
            indexes: [(CONSUMER_OFFSETS.to_owned(), LogId::OFFSETS_TOPIC)].into(),
            topics: BTreeMap::new(),
            stopped: BTreeSet::new(),
            logs: Logs::default(),
            transactions: BTreeMap::new(),
            next_sequence: 0,
            incomplete: BTreeMap::new(),
            offsets: BTreeMap::new(),
            ties: BTreeMap::new(),
            restart: None,
            distrusted_until_ms: 0,
            changed_offsets: BTreeSet::new(),
            blocked: BTreeMap::new(),
            has_moved: false,
            awaited: BTreeSet::new(),
            deleted: BTreeSet::new(),
            lost: BTreeSet::new(),
            excluded: BTreeSet::new(),
            group_partitions: BTreeMap::new(),
            history_inputs: LastCommits::default(),
            history_outputs: LastCommits::default(),
            restart_cause: None,
            applications: Applications::default(),
        }
    }
}

impl Tracker {
    pub(crate) fn log_id(&mut self, topic: &str, partition: i32) -> LogId {
        self.find(topic, partition).unwrap_or_else(|| {
            let index = self.names.len() as u32;
            self.names.push(topic.to_owned());
            self.indexes.insert(topic.to_owned(), index);
            LogId {
                topic: index,
                partition,
            }
        })
    }

    pub(crate) fn find(&self, topic: &str, partition: i32) -> Option<LogId> {
        let topic = *self.indexes.get(topic)?;
        Some(LogId { topic, partition })
    }

    pub(crate) fn topic_of(&self, log: LogId) -> &str {
        self.names.get(log.topic as usize).map_or("", |it| it)
    }

    /// Begins to match markers. Both internal topics must have been read to their ends once.
    pub(crate) fn start(&mut self) {
        (self.is_started, self.has_moved) = (true, true);
    }

    pub(crate) fn is_started(&self) -> bool {
        self.is_started
    }

    /// A topic that has failed over stays only if it was tracked before.
    pub(crate) fn set_topics(&mut self, topics: &[MirroredTopic<'_>]) {
        let (before, mut joined) = (std::mem::take(&mut self.topics), BTreeSet::new());
        self.stopped.clear();
        for it in topics {
            let first = self.log_id(it.name, 0);
            self.stopped.extend(it.is_stopped.then_some(first.topic));
            let known = before.get(&first.topic).filter(|known| known.id == it.id);
            let continues = known.is_some_and(|known| it.is_stopped || !known.is_stopped);
            if !continues {
                self.deleted.remove(&first.topic);
            }
            if it.is_stopped && !continues {
                continue;
            }
            let (id, is_stopped) = (it.id, it.is_stopped);
            self.topics
                .insert(first.topic, TrackedTopic { id, is_stopped });
            let logs = (0..it.partitions).map(|partition| LogId { partition, ..first });
            let is_new = |id: &LogId| !continues || !(is_stopped || self.logs.contains_key(id));
            joined.extend(logs.filter(is_new));
        }
        let topics = &self.topics;
        self.logs
            .retain(|id, _| id.is_offsets() || topics.contains_key(&id.topic));
        self.has_moved |= self.topics != before;
        self.rejoin(&joined);
    }

    /// Tracks these data partitions from the source's current end.
    fn rejoin(&mut self, logs: &BTreeSet<LogId>) {
        if logs.is_empty() {
            return;
        }
        for id in logs {
            let log = self.logs.entry(*id).or_default();
            *log = log.rejoined();
        }
        self.unmatch(logs);
        self.forget_offsets(logs);
        let doubtful = self.doubtful_topics();
        for (input, kept) in self.offsets.values_mut().flatten() {
            kept.is_proven &= !doubtful.contains(&input.topic);
        }
        self.has_moved = true;
    }

    /// The transactions that list these partitions now wait for their floors.
    fn unmatch(&mut self, logs: &BTreeSet<LogId>) {
        let listings = self.transactions.values_mut();
        for listing in listings.flat_map(|it| &mut it.listings) {
            if logs.contains(&listing.log) {
                listing.state = Match::Joining;
            }
        }
    }

    /// The topics that have no point, and those tied to them. Output of untracked
    /// transactions may be missing there.
    fn doubtful_topics(&self) -> BTreeSet<u32> {
        let joining = self.logs.iter().filter(|it| !it.1.has_point());
        let mut topics = BTreeSet::from_iter(joining.map(|it| it.0.topic));
        if !topics.is_empty() {
            let tied = self
                .tied()
                .into_iter()
                .filter(|it| !it.is_disjoint(&topics));
            topics.extend(Vec::from_iter(tied.flatten()));
        }
        topics
    }

    /// Gives up the point. Everything that is committed so far must be below the next one.
    fn restart(&mut self, reason: Restart, cause: Option<Wait>, now_ms: i64) {
        self.restart_cause = cause;
        let last = self.restart.replace((reason, now_ms));
        if last.is_some_and(|(last, at_ms)| last == reason && now_ms - at_ms < DISTRUST_MS) {
            self.distrusted_until_ms = now_ms + DISTRUST_MS;
        }
        self.transactions.clear();
        self.blocked.clear();
        self.applications.ids.keep_all();
        self.applications.coverage.reset();
        self.topics.retain(|_, it| !it.is_stopped);
        let (topics, mut assumed) = (&self.topics, Vec::new());
        self.logs
            .retain(|id, _| id.is_offsets() || topics.contains_key(&id.topic));
        for (_, log) in self.logs.iter_mut().filter(|it| it.0.is_offsets()) {
            assumed.extend(log.commits.drain(..).flat_map(|it| it.offsets));
            (log.phase, log.floor) = (Phase::Scanning, i64::MAX);
        }
        self.keep_offsets(assumed, false);
        let data = self.logs.keys().filter(|id| !id.is_offsets());
        self.rejoin(&data.copied().collect());
        self.has_moved = true;
    }

    /// What the last restart was about.
    pub(crate) fn restart_cause(&self) -> Option<&Wait> {
        self.restart_cause.as_ref()
    }

    /// Forgets old ties, and restarts if the point is stuck. Call it only while the source
    /// responds, because the point of a dead source must last.
    pub(crate) fn expire(&mut self, wait_max: Duration, now_ms: i64) -> Option<Restart> {
        let wait_ms_max = i64::try_from(wait_max.as_millis()).unwrap_or(i64::MAX);
        self.ties.retain(|_, at_ms| now_ms - *at_ms < TIE_MS);
        self.limit_gaps();
        self.limit_coverage(now_ms.saturating_sub(wait_ms_max));
        let mut ambiguous = None;
        for (id, log) in self.logs.iter_mut() {
            if log.ambiguous_for(now_ms) > AMBIGUOUS_MS_MAX {
                ambiguous = log.first_unmatched().map(|it| (it.producer.id, *id));
            }
        }
        let (reason, cause) = match ambiguous {
            Some((producer_id, log)) => (Restart::Ambiguous, Some(self.wait(producer_id, log))),
            None if self.waited_ms(now_ms) > wait_ms_max => (Restart::TooOld, self.oldest_wait()),
            None => return None,
        };
        self.restart(reason, cause, now_ms);
        Some(reason)
    }

    /// Forgets empty groups. Returns false if too much remains.
    pub(crate) fn tidy(&mut self) -> bool {
        self.applications.ids.owners.forget_old();
        let pending = self.logs.values().flat_map(Log::pending_offsets);
        let pending = BTreeSet::from_iter(pending.map(|it| &it.group));
        self.offsets
            .retain(|group, kept| !kept.is_empty() || pending.contains(group));
        self.group_partitions
            .retain(|group, _| self.offsets.contains_key(group));
        let offsets: usize = self.offsets.values().map(BTreeMap::len).sum();
        self.names.len() + self.ties.len() + offsets <= REMEMBERED_MAX
    }

    /// Whether the point has moved since the last call.
    pub(crate) fn take_moved(&mut self) -> bool {
        std::mem::take(&mut self.has_moved)
    }

    /// Moves the point as far as the evidence allows.
    pub(crate) fn advance(&mut self, now_ms: i64) -> Option<Restart> {
        if let Err(cause) = self.match_markers() {
            self.restart(Restart::Contradiction, Some(cause), now_ms);
            return Some(Restart::Contradiction);
        }
        self.tie_inputs(now_ms);
        let solution = self.solve();
        self.blocked = solution.blocked;
        self.check_kept();
        self.pass_gaps(&solution.passed_gaps);
        self.reach_snapshots(solution.reached_snapshots);
        self.keep_unblocked();
        if now_ms >= self.distrusted_until_ms {
            self.establish();
        }
        let is_old = |it: (Restart, i64)| now_ms - it.1 >= DISTRUST_MS;
        if self.restart.is_some_and(is_old)
            && self.logs.values().all(|it| it.phase == Phase::Established)
        {
            self.restart = None;
        }
        None
    }

    fn keep_unblocked(&mut self) {
        let blocked = &self.blocked;
        let kept = self
            .transactions
            .extract_if(.., |it, _| !blocked.contains_key(it));
        let kept = BTreeSet::from_iter(kept.map(|(sequence, transaction)| {
            self.applications.ids.keep(&transaction.id, sequence);
            sequence
        }));
        let mut offsets = Vec::new();
        for (id, log) in self.logs.iter_mut().filter(|it| !it.1.commits.is_empty()) {
            for commit in &mut log.commits {
                if let Owner::Transaction(sequence) = commit.owner
                    && kept.contains(&sequence)
                {
                    commit.owner = Owner::Kept;
                }
                if commit.owner == Owner::Kept {
                    offsets.append(&mut commit.offsets);
                }
            }
            // A kept commit at or after the cut needs a new marker at a failover.
            let cut = if id.is_offsets() { i64::MAX } else { log.cut() };
            let is_done = |it: &Commit| it.owner == Owner::Kept && it.marker < cut;
            log.commits.retain(|it| !is_done(it));
        }
        self.has_moved |= !kept.is_empty() || !offsets.is_empty();
        self.keep_offsets(offsets, true);
    }

    fn establish(&mut self) {
        let listings = self.transactions.values().flat_map(|it| &it.listings);
        let joining = listings.filter(|it| it.state == Match::Joining);
        let joining = BTreeSet::from_iter(joining.map(|it| it.log));
        let mut has_changed = false;
        for (id, log) in self.logs.iter_mut() {
            if log.phase == Phase::CatchingUp
                && log.before_gap.is_none()
                && log.cut() >= log.floor
                && log.stable() >= log.released_to
                && !joining.contains(id)
            {
                (log.phase, self.has_moved) = (Phase::Established, true);
                (log.compacted_at_start, log.has_skipped) = (log.compacted_to, false);
                has_changed = true;
            }
        }
        if has_changed && self.stopped.is_empty() && self.doubtful_topics().is_empty() {
            self.prove_untracked_offsets();
        }
    }

    /// Every untracked transaction is below the floors, so its offsets need not wait for the
    /// transactions that are open in the same partitions.
    fn prove_untracked_offsets(&mut self) {
        for (group, offsets) in &mut self.offsets {
            for (input, kept) in offsets.iter_mut().filter(|it| !it.1.is_proven) {
                kept.is_proven = true;
                if !kept.committed.is_replaced {
                    self.changed_offsets.insert((group.clone(), *input));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
