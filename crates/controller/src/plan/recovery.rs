//! Elections that compare logs (the unclean recovery of KIP-966).
//!
//! They are needed when no live replica is known to be complete: the candidates were killed, so
//! their logs may be shorter than they were, or none is left. Replicas report their log ends into
//! the metadata while the partition has no leader.

use tarn_metadata::{Image, LogEnd, PartitionImage};
use tarn_types::NodeId;

/// Whether every node reports log ends, and commits nothing while a partition has eligible
/// replicas outside its ISR. The quorum also runs before the first broker has raised the level.
pub(super) fn is_enabled(image: &Image) -> bool {
    image.allows_format(3)
}

/// What an election that compares logs may risk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// `unclean.leader.election.enable`.
    pub(super) allows_unclean: bool,
    /// Acknowledged records are on disk, so a crash alone loses none of them.
    pub(super) is_durable: bool,
    /// `None` unless a report of a readable log causes the election.
    pub(super) reporter: Option<Reporter>,
}

/// What a replica reports besides its log end. The metadata does not keep it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reporter {
    pub(super) id: NodeId,
    /// It has waited long enough for the others.
    pub(super) timed_out: bool,
    /// Its recovery has dropped data.
    pub(super) has_dropped_data: bool,
}

/// The log ends of the live replicas of a partition without a leader.
pub(super) struct Logs<'a> {
    partition: &'a PartitionImage,
    /// In preference order; `None` until the replica reports.
    live: Vec<(NodeId, Option<LogEnd>)>,
}

impl<'a> Logs<'a> {
    pub(super) fn new(image: &Image, partition: &'a PartitionImage, live: &[NodeId]) -> Self {
        let end = |id: NodeId| partition.log_end_of(id, image.broker(id)?.epoch);
        let live = live.iter().map(|id| (*id, end(*id))).collect();
        Logs { partition, live }
    }

    fn readable(&self) -> impl Iterator<Item = (NodeId, LogEnd)> {
        let reported = self
            .live
            .iter()
            .filter_map(|(id, end)| Some((*id, (*end)?)));
        reported.filter(|(_, end)| *end != LogEnd::UNREADABLE)
    }

    /// Whether every live replica has reported.
    pub(super) fn all_reported(&self) -> bool {
        self.live.iter().all(|(_, end)| end.is_some())
    }

    /// The replica with the most complete log. Candidates come first, because the tail of any other
    /// replica may be one that was never committed. Logs that extend beyond a missed mirror
    /// truncation come last.
    fn most_complete(&self) -> Option<NodeId> {
        let rank = |(id, end): &(NodeId, LogEnd)| {
            let truncation = self.partition.mirror.truncation_for(*id);
            let is_aligned = truncation.is_none_or(|offset| end.offset <= offset);
            (self.partition.is_candidate(*id), is_aligned, *end)
        };
        let best = self
            .readable()
            .min_by_key(|log| std::cmp::Reverse(rank(log)));
        best.map(|(id, _)| id)
    }

    /// The longest log that continues that of `candidate` in the same leader epoch. It holds
    /// everything that the candidate holds, whose disk may have been restored from a snapshot.
    fn extension_of(&self, candidate: NodeId) -> Option<NodeId> {
        let (_, own) = self.readable().find(|(id, _)| *id == candidate)?;
        let longer = self.readable().filter(|(id, end)| {
            let is_aligned = self.partition.mirror.truncation_for(*id).is_none();
            is_aligned && end.epoch == own.epoch && end.offset > own.offset
        });
        longer.max_by_key(|(_, end)| *end).map(|(id, _)| id)
    }

    /// The leader for an unclean election that an operator requested.
    pub(super) fn best_available(&self) -> Option<NodeId> {
        let unreported = self.live.iter().find(|(_, end)| end.is_none());
        self.most_complete().or(unreported.map(|(id, _)| *id))
    }

    /// The replicas whose logs are less complete than that of `leader`.
    pub(super) fn shorter_than(&self, leader: NodeId) -> Vec<NodeId> {
        let own = self.readable().find(|(id, _)| *id == leader);
        let shorter = self
            .readable()
            .filter(|(_, end)| own.is_some_and(|own| *end < own.1));
        shorter.map(|(id, _)| id).collect()
    }

    /// Whether a majority of candidates suffices. If all of them have dropped data, they can lack
    /// the same records, so one must be intact or have waited for the rest (C-8).
    fn confirms_majority(&self, reporter: Reporter) -> bool {
        let is_compared = self.readable().any(|(id, _)| id == reporter.id);
        is_compared
            && self.partition.is_candidate(reporter.id)
            && (!reporter.has_dropped_data || reporter.timed_out)
    }

    /// The leader to elect now; `None` to wait for more reports.
    pub(super) fn choose(&self, policy: Policy) -> Option<NodeId> {
        let (partition, best) = (self.partition, self.most_complete()?);
        let replicas = partition.replicas.len();
        let timed_out = policy
            .reporter
            .is_some_and(|reporter| reporter.id == best && reporter.timed_out);
        if partition.candidates().eq([best]) {
            // No other candidate can expose a short log, so all live replicas are compared.
            let is_due = self.all_reported() || timed_out;
            return is_due.then(|| self.extension_of(best).unwrap_or(best));
        }
        let is_due = if partition.is_candidate(best) {
            let compared = self
                .readable()
                .filter(|(id, _)| partition.is_candidate(*id))
                .count();
            let is_confirmed = policy
                .reporter
                .is_some_and(|reporter| self.confirms_majority(reporter));
            compared == partition.candidates().count()
                || compared > replicas / 2 && is_confirmed
                || timed_out && (policy.is_durable || policy.allows_unclean)
        } else {
            let missing = replicas - self.readable().count();
            // With none missing, no better log can appear.
            missing == 0
                || policy.allows_unclean && (timed_out || missing == 1 && self.all_reported())
        };
        is_due.then_some(best)
    }
}
