//! What is known about a mirror when its verdict is made. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::ConnectFault;
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::check::Item;
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::notice::{Cause, Notice};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::usage::SourceState;

use crate::brokers::{Key, Offsets};
use crate::client_access::ClientAccess;
use crate::consistent::Consistency;
use crate::describe::{MirrorMemory, NoticeRow, PartitionRow, topics_to_unfence};
use crate::failback_marks::{FailbackMarks, FailbackProgress, SKIPS_LOST};
use crate::failback_state::CopyPosition;
use crate::health::Health;
use crate::loss::Loss;

/// The partitions and notices show these items, and are more recent than the last check.
const LIVE_ITEMS: [Item; 2] = [Item::Partitions, Item::Rpo];
/// A mirror whose oldest uncopied record is younger than this is up to date.
const CURRENT_LAG_MS_MAX: i64 = 5_000;

pub(super) type TopicSet<'a> = BTreeSet<&'a str>;
/// For each topic, the groups of the source that are further on this cluster, or have members here.
pub(super) type GroupsAhead = BTreeMap<String, BTreeSet<String>>;

/// Why brokers cannot use the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceFault {
    /// Authentication or the TLS handshake fails.
    Rejected,
    /// The mirror cannot load its credentials.
    CredentialsUnusable,
    /// Some brokers reach the source, and others do not.
    PartlyUnreachable,
    /// No broker reaches the source.
    Down,
}

/// What one failover command would lose.
#[derive(Debug, Clone)]
pub(crate) struct FailoverCost {
    /// Sorted.
    pub(crate) topics: Vec<String>,
    pub(crate) is_consistent: bool,
    pub(crate) lost_offsets: Option<i64>,
}

/// An item of the readiness check that fails.
pub(crate) struct FailingItem {
    pub(crate) id: String,
    /// Its worst finding.
    pub(crate) detail: String,
    pub(crate) remedy: Option<String>,
    /// It fails only because the check is strict. Such items come last.
    pub(crate) is_warning: bool,
}

/// A partition in which a group is further on this cluster than at the source.
pub(super) struct LateCommit {
    pub group: String,
    pub topic: String,
    pub partition: i32,
}

/// The fields from `check` on are gathered only where they matter.
pub(super) struct Facts<'a> {
    pub mirror: &'a str,
    pub rows: &'a [PartitionRow],
    pub notices: &'a [NoticeRow],
    pub memory: MirrorMemory,
    pub has_quorum: bool,
    /// What fails in a check that has just run.
    pub check: Option<&'a [FailingItem]>,
    /// What a failover of all topics does to transactions.
    pub point: Option<Consistency>,
    /// Whether `point` is missing only because its coordinator was unavailable or slow.
    pub is_point_unread: bool,
    /// Of the failover that is previewed, or else of the one that is advised.
    pub cost: Option<FailoverCost>,
    /// Whether a failover without options is consistent; `None` if that could not be read.
    pub is_consistent_by_default: Option<bool>,
    /// Whether a client of the source needs TLS or SASL.
    pub is_source_secured: bool,
    /// Of the topics that have failed over.
    pub recorded_loss: Loss,
    pub clients: ClientAccess,
    /// Of this cluster, on the listener that the caller uses.
    pub own_address: String,
    /// Whether the reverse mirror at the source has ended, so that an add is possible.
    pub has_source_taken_over: bool,

    /// From the checkpoints of the failback. `None` if they were not read.
    pub copy_positions: Option<BTreeMap<Key, CopyPosition>>,

    /// `None` if the offsets were not compared.
    pub groups_ahead: Option<GroupsAhead>,
    /// The first one of those that a notice reports, if the caller may describe its group.
    pub late_commit: Option<LateCommit>,
}

impl<'a> Facts<'a> {
    pub(super) fn new(mirror: &'a str, rows: &'a [PartitionRow], notices: &'a [NoticeRow]) -> Self {
        Facts {
            mirror,
            rows,
            notices,
            memory: MirrorMemory::default(),
            has_quorum: true,
            check: None,
            point: None,
            is_point_unread: false,
            cost: None,
            is_consistent_by_default: Some(false),
            is_source_secured: false,
            recorded_loss: Loss::default(),
            clients: ClientAccess::default(),
            own_address: String::new(),
            has_source_taken_over: false,
            copy_positions: None,
            groups_ahead: None,
            late_commit: None,
        }
    }

    /// The topics whose failback may have begun. A released failback has no notice, so only its
    /// stored state shows that it may exist.
    pub(super) fn topics_with_possible_checkpoints(&self) -> TopicSet<'a> {
        let mut topics = self.failed_over_topics();
        topics.retain(|topic| self.memory.failbacks.contains_key(*topic));
        topics.extend(self.topics_with_notice(Cause::FailbackUnfinished));
        topics
    }

    pub(super) fn add_checkpoints(&mut self, checkpoints: &Offsets) {
        let positions = checkpoints.iter().filter_map(|(key, (_, checkpoint))| {
            Some((key.clone(), CopyPosition::parse(checkpoint)?))
        });
        self.copy_positions = Some(positions.collect());
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &'a PartitionRow> {
        self.rows.iter().filter(|row| is_active(row))
    }

    pub(super) fn has_health(&self, health: Health) -> bool {
        self.active().any(|row| row.health().0 == health)
    }

    pub(super) fn source_fault(&self) -> Option<SourceFault> {
        let has = |fault| {
            self.active()
                .any(|row| row.tarn.source_fault == Some(fault))
        };
        if has(ConnectFault::Rejected) {
            Some(SourceFault::Rejected)
        } else if !has(ConnectFault::NoResponse) {
            // A broker without credentials knows nothing about the source, so the others decide.
            has(ConnectFault::Credentials).then_some(SourceFault::CredentialsUnusable)
        } else if self.has_health(Health::Ok) {
            Some(SourceFault::PartlyUnreachable)
        } else {
            Some(SourceFault::Down)
        }
    }

    /// Whether a partition is not copied, for a reason other than a pause or the connection.
    pub(super) fn is_stalled(&self) -> bool {
        let has_error = self.has_health(Health::Failed) || self.has_health(Health::Stalled);
        has_error && self.source_fault().is_none()
    }

    /// Whether nothing stops the copy of any partition that has not failed over.
    pub(super) fn is_copying(&self) -> bool {
        self.source_fault().is_none() && !self.is_stalled() && !self.has_health(Health::Paused)
    }

    /// Whether the mirror is copying, and has not caught up.
    pub(super) fn is_lagging(&self) -> bool {
        let is_current = |row: &PartitionRow| {
            row.lag == 0 || (row.lag > 0 && (0..CURRENT_LAG_MS_MAX).contains(&row.lag_ms))
        };
        self.is_copying() && !self.active().all(is_current)
    }

    pub(super) fn has_problem(&self) -> bool {
        self.notices.iter().any(NoticeRow::is_problem)
    }

    /// The most urgent cause that asks for an action. The archive keeps what a compaction has
    /// removed for only a limited time.
    pub(super) fn cause_to_act_on(&self) -> Option<Cause> {
        let causes = self.notices.iter().map(|row| row.notice.cause);
        let asking = causes.filter(|cause| cause.rule().asks_for_action());
        let first = [Cause::Compacted, Cause::LateCommit, Cause::LateRecords];
        asking.min_by_key(|cause| (first.map(|urgent| urgent != *cause), *cause))
    }

    /// Whether a switchover has moved topics without a loss, and their return has not begun.
    pub(super) fn is_switched_over(&self) -> bool {
        let topics = self.failed_over_topics();
        let has_stayed = |topic: &&str| self.progress_of(topic).phase == FailbackPhase::NotBegun;
        self.memory.is_switched_over
            && !topics.is_empty()
            && topics.iter().all(has_stayed)
            && self.omitted_topics(Omission::Lost).is_empty()
            && self.recorded_loss.lost() <= Some(0)
            && !self.has_notice(Cause::SplitBrain)
    }

    /// Whether topics have failed over, and their way back precedes the lag and the problems of the
    /// others. A check that has just run and fails leads with its own remedy.
    pub(super) fn leads_with_way_back(&self) -> bool {
        !self.failed_over_topics().is_empty()
            && (self.failing_item().is_none() || self.has_notice(Cause::SplitBrain))
    }

    /// Whether the mirror has topics, and all of them have failed over.
    pub(super) fn is_after_failover(&self) -> bool {
        !self.rows.is_empty() && self.active().next().is_none()
    }

    /// The most urgent notice about what has happened since all topics have failed over.
    pub(super) fn notice_since_failover(&self) -> Option<Cause> {
        let causes = [
            Cause::SplitBrain,
            Cause::FailbackUnfinished,
            Cause::FailbackVerified,
        ];
        let first = causes.into_iter().find(|cause| self.has_notice(*cause));
        first.filter(|_| self.is_after_failover())
    }

    /// Whether all applications belong on this cluster.
    pub(super) fn serves_applications(&self) -> bool {
        let notice = self.notice_since_failover();
        self.is_after_failover() && matches!(notice, None | Some(Cause::SplitBrain))
    }

    pub(super) fn notices_of(&self, cause: Cause) -> impl Iterator<Item = &'a Notice> {
        let notices = self.notices.iter().map(|row| &row.notice);
        notices.filter(move |notice| notice.cause == cause)
    }

    pub(super) fn has_notice(&self, cause: Cause) -> bool {
        self.notices_of(cause).next().is_some()
    }

    pub(super) fn topics(&self) -> TopicSet<'a> {
        self.rows.iter().map(|row| row.topic.as_str()).collect()
    }

    pub(super) fn active_topics(&self) -> TopicSet<'a> {
        self.active().map(|row| row.topic.as_str()).collect()
    }

    pub(super) fn failed_over_topics(&self) -> TopicSet<'a> {
        let rows = self.rows.iter().filter(|row| !is_active(row));
        rows.map(|row| row.topic.as_str()).collect()
    }

    /// The topics that `failback --all` leaves out for this reason.
    pub(super) fn omitted_topics(&self, reason: Omission) -> TopicSet<'_> {
        let topics = self.memory.failbacks.keys().map(String::as_str);
        let omitted = topics.filter(|topic| self.memory.omission(topic) == Some(reason));
        omitted.collect()
    }

    pub(super) fn topics_with_notice(&self, cause: Cause) -> TopicSet<'a> {
        let notices = self.notices_of(cause);
        notices.map(|notice| notice.item.as_str()).collect()
    }

    pub(super) fn topics_with_health(&self, health: Health) -> TopicSet<'a> {
        let rows = self.active().filter(|row| row.health().0 == health);
        rows.map(|row| row.topic.as_str()).collect()
    }

    /// The failed-over topics whose fence is set or pending.
    pub(super) fn fenced_topics(&self) -> TopicSet<'a> {
        let topics = TopicSet::from_iter(topics_to_unfence(self.notices));
        &topics & &self.failed_over_topics()
    }

    /// Whether a topic has accepted writes at the source since its failover, and still can.
    pub(super) fn has_open_split(&self) -> bool {
        let mut fenced = self.topics_with_notice(Cause::Fence);
        fenced.extend(self.topics_with_notice(Cause::FenceForeign));
        !self
            .topics_with_notice(Cause::SplitBrain)
            .is_subset(&fenced)
    }

    /// Whether the source has, or may have, lost records that no salvage has saved.
    pub(super) fn needs_salvage(&self) -> bool {
        let all = || self.recorded_loss.partitions();
        let gone = all().filter(|row| row.usage.source == SourceState::LacksTopic);
        let gone = TopicSet::from_iter(gone.map(|row| row.topic.as_str()));
        let rows = all().filter(|row| !gone.contains(row.topic.as_str()));
        let mut unsalvaged = rows.filter(|row| !self.memory.salvaged.contains(&row.topic));
        // The source can still commit a transaction that the failover has aborted.
        let reverted = self.reverted_topics();
        let has_loss = unsalvaged.any(|row| {
            let is_reverted = reverted.contains(row.topic.as_str());
            is_reverted || row.lost != Some(0) || row.open_transactions > Some(0)
        });
        has_loss || self.has_notice(Cause::SplitBrain)
    }

    /// Whether the source is known to have no record that the failover has lost.
    pub(super) fn has_lost_nothing(&self) -> bool {
        let mut rows = self.recorded_loss.partitions().peekable();
        // The source can still commit a transaction that the failover has aborted.
        rows.peek().is_some()
            && self.reverted_topics().is_empty()
            && rows.all(|row| row.lost == Some(0) && row.exact && row.open_transactions <= Some(0))
    }

    pub(super) fn progress_of(&self, topic: &str) -> FailbackProgress {
        let progress = self.memory.progress.get(topic);
        progress.copied().unwrap_or_default()
    }

    pub(super) fn marks_of(&self, topic: &str) -> FailbackMarks {
        let marks = self.memory.failbacks.get(topic);
        marks.copied().unwrap_or_default()
    }

    /// The topics that a failover has made writable again after the cutover of their failback.
    pub(super) fn reverted_topics(&self) -> TopicSet<'a> {
        let unfinished = self.topics_with_notice(Cause::FailbackUnfinished);
        let mut topics = &self.failed_over_topics() - &unfinished;
        topics.retain(|topic| self.progress_of(topic).cutover == Cutover::Reverted);
        topics
    }

    /// The topics whose failback has ended with new topics on Kafka, so that it cannot mirror them.
    pub(super) fn rebuilt_topics(&self) -> TopicSet<'a> {
        let mut topics = self.topics_with_notice(Cause::FailbackVerified);
        topics.retain(|it| self.marks_of(it).has_other_topic_id() && self.memory.is_cut_over(it));
        topics
    }

    /// The topics whose failback has steps left, and that one command can continue.
    pub(super) fn returning_topics(&self) -> (TopicSet<'a>, FailbackMarks) {
        let verified = self.topics_with_notice(Cause::FailbackVerified);
        let mut topics = self.topics_with_notice(Cause::FailbackUnfinished);
        topics.extend(&verified - &self.rebuilt_topics());
        let options_of = |topic: &str| self.marks_of(topic).options & !SKIPS_LOST;
        // The applications of a topic that rejects writes are waiting.
        let first = topics.iter().min_by_key(|it| !self.memory.is_cut_over(it));
        let marks = FailbackMarks {
            options: first.map_or(0, |topic| options_of(topic)),
            differences: 0,
        };
        topics.retain(|topic| options_of(topic) == marks.options);
        (topics, marks)
    }

    /// What the source cannot serve, if that stalls the mirror although some brokers respond.
    pub(super) fn outage(&self) -> Option<&'a str> {
        let outage = self.notices_of(Cause::SourceUnavailable).next()?;
        let is_stalled =
            self.is_stalled() || self.source_fault() == Some(SourceFault::PartlyUnreachable);
        is_stalled.then_some(&outage.text)
    }

    /// Which advertised address leads to another cluster, if that keeps topics from being copied.
    pub(super) fn wrong_advertised_address(&self) -> Option<&'a str> {
        let notice = self.notices_of(Cause::WrongAdvertisedAddress).next()?;
        (self.rows.is_empty() || self.is_stalled()).then_some(&notice.text)
    }

    /// Whether an undo is unfinished, and neither a failover nor a split brain is more urgent.
    pub(super) fn leads_with_unfinished_undo(&self) -> bool {
        let is_degraded = self.outage().is_some() || self.has_notice(Cause::SourceUnreplicated);
        self.has_notice(Cause::UndoUnfinished) && !is_degraded && !self.has_open_split()
    }

    /// The first item that fails in the check that has just run.
    pub(super) fn failing_item(&self) -> Option<&'a FailingItem> {
        self.check?.first()
    }

    /// The items that fail in that check, or else in the coordinator's last one.
    pub(super) fn failing_ids(&self) -> Vec<String> {
        if self.active().next().is_none() {
            return Vec::new();
        }
        if let Some(items) = self.check {
            return items.iter().map(|item| item.id.clone()).collect();
        }
        let mut ids = self.memory.failing_items.clone();
        ids.retain(|id| !is_live_item(id));
        ids
    }

    /// Whether the advised failover is a consistent one.
    pub(super) fn advises_consistent(&self) -> bool {
        let is_configured = self.is_consistent_by_default == Some(true);
        let Some(point) = &self.point else {
            // A consistent failover changes nothing if it finds no point.
            return is_configured || self.is_point_unread;
        };
        let differs_from_plain = point.torn_count > Some(0)
            || point.unmatched_commits > 0
            || point.truncated_offsets > 0;
        // A source that is partly up can deliver half of a transaction at any moment.
        let may_differ_later = self.source_fault() != Some(SourceFault::Down);
        point.available && (is_configured || differs_from_plain || may_differ_later)
    }
}

/// Whether the partition has not failed over, and is not doing so.
fn is_active(row: &PartitionRow) -> bool {
    row.state != MirrorState::Stopped && !row.is_removed()
}

pub(super) fn is_live_item(id: &str) -> bool {
    LIVE_ITEMS.iter().any(|item| item.id() == id)
}
