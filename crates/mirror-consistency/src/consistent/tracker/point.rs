//! What follows from the tracker's state: the consistent point, the transactions that a plain
//! failover tears, the offsets to sync and the records to retain.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::log::{Log, Owner, Phase};
use super::{KeptOffset, LogId, Match, Producer, Restart, Tracker};

/// Why some topics have no consistent point.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unproven {
    #[error("the source's internal topics are still being read")]
    Loading,
    #[error("{0} has not caught up with the source since tracking began")]
    CatchingUp(String),
    #[error("{0} has not caught up since the source removed records that were not copied yet")]
    Skipped(String),
    #[error("{0} has not caught up with the source since tracking restarted, because {1}")]
    Restarted(String, Restart),
    #[error("topic {0} has transactions in common with topic {1}; fail both over together")]
    Tied(String, String),
    #[error("topic {0} has transactions in common with topic {1}, which has had a plain failover")]
    TiedToStopped(String, String),
    #[error("{0} has been compacted beyond the point")]
    Compacted(String),
    #[error(
        "input that must be processed again is before the log start offset of {0}, because a \
         transaction of producer {1} is not kept"
    )]
    Deleted(String, i64),
}

/// A transaction, and the partition that it waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wait {
    pub producer_id: i64,
    pub topic: String,
    pub partition: i32,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, topic, partition) = (self.producer_id, &self.topic, self.partition);
        write!(
            f,
            "a transaction of producer {id} waits for {topic}-{partition}"
        )
    }
}

/// Where a group resumes if a transaction of this producer is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Resume {
    offset: i64,
    producer_id: i64,
}

/// Where one partition ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionPoint<'a> {
    pub topic: &'a str,
    pub partition: i32,
    /// The log is truncated at the first COMMIT marker at or after it.
    pub offset: i64,
    /// The point aborts no record below it.
    pub stable: i64,
    /// It has offsets of connectors, and is truncated at `offset` itself.
    pub is_exact: bool,
    /// The times of the first and the last commit that is truncated, if one is known.
    pub truncated_ms: Option<(i64, i64)>,
    /// Producers with a kept transaction whose marker is truncated.
    pub commits: Vec<i64>,
}

/// A transaction with a marker in only some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Torn<'a> {
    pub id: &'a str,
    pub producer: Producer,
    pub committed_in: Vec<LogId>,
    pub missing_in: Vec<LogId>,
}

/// What a partition must retain for the point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub topic_id: [u8; 16],
    pub partition: i32,
    pub compact_below: i64,
    pub delete_below: i64,
}

impl Tracker {
    /// `TOPIC-PARTITION`.
    pub(crate) fn name_of(&self, log: LogId) -> String {
        format!("{}-{}", self.topic_of(log), log.partition)
    }

    pub(super) fn data_logs(&self) -> impl Iterator<Item = (LogId, &Log)> {
        let logs = self.logs.iter().map(|(id, log)| (*id, log));
        logs.filter(|it| !it.0.is_offsets())
    }

    fn is_active(&self, id: LogId) -> bool {
        self.topics.contains_key(&id.topic) && !self.is_stopped(id) && !self.is_deleted(id)
    }

    fn logs_without_point(&self) -> impl DoubleEndedIterator<Item = LogId> {
        let busy = self.logs.busy();
        busy.filter(|(_, log)| !log.has_point()).map(|(id, _)| *id)
    }

    fn why_no_point(&self, id: LogId) -> Unproven {
        match self.restart {
            _ if self.logs[&id].has_skipped => Unproven::Skipped(self.name_of(id)),
            Some((reason, _)) => Unproven::Restarted(self.name_of(id), reason),
            None => Unproven::CatchingUp(self.name_of(id)),
        }
    }

    /// The mirrored topics that fail [`Tracker::check`] because they have not caught up.
    pub(crate) fn catching_up(&self) -> BTreeMap<&str, Unproven> {
        let logs = self.logs_without_point().filter(|id| self.is_active(*id));
        BTreeMap::from_iter(logs.map(|id| (self.topic_of(id), self.why_no_point(id))))
    }

    /// Checks that the mirrored topics that are `selected` have a point.
    pub(crate) fn check(&self, selected: &impl Fn(&str) -> bool) -> Result<(), Unproven> {
        if !self.is_started {
            return Err(Unproven::Loading);
        }
        let is_selected = |id: LogId| self.is_active(id) && selected(self.topic_of(id));
        let is_needed = |id: &LogId| id.is_offsets() || is_selected(*id);
        if let Some(id) = self.logs_without_point().rfind(is_needed) {
            return Err(self.why_no_point(id));
        }
        for topics in self.tied() {
            let firsts = || {
                topics.iter().map(|&topic| LogId {
                    topic,
                    partition: 0,
                })
            };
            let name = |id: LogId| self.topic_of(id).to_owned();
            let Some(inside) = firsts().find(|id| is_selected(*id)) else {
                continue;
            };
            if let Some(other) = firsts().find(|id| self.stopped.contains(&id.topic)) {
                return Err(Unproven::TiedToStopped(name(inside), name(other)));
            }
            if let Some(other) = firsts().find(|id| self.is_active(*id) && !is_selected(*id)) {
                return Err(Unproven::Tied(name(inside), name(other)));
            }
        }
        let resume_offsets = self.resume_offsets();
        let busy = self.logs.busy();
        let compacted = busy.filter(|(_, log)| log.is_compacted_beyond_point());
        let mut at_risk = BTreeSet::from_iter(compacted.map(|(id, _)| *id));
        at_risk.extend(resume_offsets.keys().copied());
        at_risk.retain(|id| !id.is_offsets() && is_selected(*id));
        for id in at_risk {
            let log = &self.logs[&id];
            if log.is_compacted_beyond_point() {
                return Err(Unproven::Compacted(self.name_of(id)));
            }
            if let Some(resume) = resume_offsets.get(&id)
                && resume.offset < log.log_start
            {
                return Err(Unproven::Deleted(self.name_of(id), resume.producer_id));
            }
        }
        Ok(())
    }

    /// The point in each partition of the `selected` topics. See [`Tracker::check`].
    pub(crate) fn point(&self, selected: &impl Fn(&str) -> bool) -> Vec<PartitionPoint<'_>> {
        let logs = self.data_logs();
        let logs = logs.filter(|it| !self.is_stopped(it.0) && selected(self.topic_of(it.0)));
        let point = |(id, log): (LogId, &Log)| {
            let times = || log.unkept().map(|it| it.time_ms);
            let mut truncated_ms = times().next().zip(times().last());
            let covered = self.covered_to(id, log);
            let (offset, commits) = match &log.before_gap {
                // Only a topic that the source has deleted fails over without a point.
                None if !log.has_point() => {
                    truncated_ms = None;
                    (i64::MAX, Vec::new())
                }
                None => (log.cut(), log.kept_after_cut()),
                Some(point) => {
                    let transactions = self.transactions.values();
                    let here = transactions.filter(|it| it.lists(id));
                    let times = here.map(|it| it.time_ms).chain(times());
                    truncated_ms = times.clone().min().zip(times.max());
                    (point.cut, point.kept_after_cut.clone())
                }
            };
            PartitionPoint {
                topic: self.topic_of(id),
                partition: id.partition,
                offset: covered.unwrap_or(offset),
                stable: log.point_stable(),
                is_exact: covered.is_some(),
                truncated_ms,
                commits,
            }
        };
        logs.map(point).collect()
    }

    /// For each input of an unkept transaction, the lowest offset at which a group resumes.
    fn resume_offsets(&self) -> BTreeMap<LogId, Resume> {
        let mut lowest = BTreeMap::new();
        for (_, log) in self.logs.busy() {
            let open = log.open.iter().filter(|(_, open)| !open.is_hanging);
            let open = open.map(|(producer_id, open)| (*producer_id, &open.offsets));
            let commits = log.commits.iter().map(|it| (it.producer.id, &it.offsets));
            for (producer_id, offsets) in open.chain(commits) {
                let synced = offsets
                    .iter()
                    .filter(|it| !self.excluded.contains(&it.group));
                for it in synced {
                    let Some(input) = self.logs.get(&it.input) else {
                        continue;
                    };
                    let kept = self.kept_offset(&it.group, it.input);
                    let offset = kept.map_or(input.log_start, |it| it.committed.offset);
                    let resume = Resume {
                        offset: offset.max(it.deletable_to),
                        producer_id,
                    };
                    let entry = lowest.entry(it.input).or_insert(resume);
                    *entry = resume.min(*entry);
                }
            }
        }
        lowest
    }

    pub(crate) fn holds(&self) -> Vec<Hold> {
        let resume_offsets = self.resume_offsets();
        let hold = |(id, log): (LogId, &Log)| {
            let (topic, resume) = (self.topics.get(&id.topic)?, resume_offsets.get(&id));
            let (is_needed, stable) =
                (log.has_transactions || resume.is_some(), log.point_stable());
            if let Some(covered) = self.covered_to(id, log).filter(|_| !is_needed) {
                return (!topic.is_stopped).then_some(Hold {
                    topic_id: topic.id,
                    partition: id.partition,
                    compact_below: covered,
                    delete_below: i64::MAX,
                });
            }
            (is_needed && !topic.is_stopped && log.phase != Phase::New).then(|| Hold {
                topic_id: topic.id,
                partition: id.partition,
                compact_below: stable,
                delete_below: resume
                    .into_iter()
                    .fold(stable.min(log.deletable_to), |lowest, it| {
                        lowest.min(it.offset)
                    }),
            })
        };
        self.data_logs().filter_map(hold).collect()
    }

    pub(crate) fn kept_offset(&self, group: &str, input: LogId) -> Option<&KeptOffset> {
        self.offsets.get(group)?.get(&input)
    }

    /// The offsets of all kept transactions, by group and input.
    pub(crate) fn kept_offsets(&self) -> impl Iterator<Item = (&str, LogId, &KeptOffset)> {
        let groups = self.offsets.iter();
        groups.flat_map(|(group, all)| all.iter().map(move |(id, it)| (&**group, *id, it)))
    }

    /// The groups and inputs whose kept offset has changed since the last call.
    pub(crate) fn take_changed_offsets(&mut self) -> BTreeSet<(String, LogId)> {
        std::mem::take(&mut self.changed_offsets)
    }

    /// Whether [`Tracker::take_changed_offsets`] would return any.
    pub(crate) fn has_changed_offsets(&self) -> bool {
        !self.changed_offsets.is_empty()
    }

    /// The transactions that a failover of the `selected` topics at their ends tears, and the
    /// number of markers whose transaction is unknown.
    pub(crate) fn torn(&self, selected: &impl Fn(&str) -> bool) -> (Vec<Torn<'_>>, usize) {
        let (mut unmatched, mut ambiguous) = (0, BTreeSet::new());
        for (id, log) in self.data_logs() {
            for it in log.unkept().filter(|it| it.owner == Owner::Unmatched) {
                unmatched += usize::from(selected(self.topic_of(id)));
                ambiguous.insert((id, it.producer));
            }
        }
        let mut all = Vec::new();
        for transaction in self.transactions.values() {
            let mut torn = Torn {
                id: &transaction.id,
                producer: transaction.producer,
                committed_in: Vec::new(),
                missing_in: Vec::new(),
            };
            let listings = transaction.listings.iter();
            for it in listings.filter(|it| self.topics.contains_key(&it.log.topic)) {
                match it.state {
                    Match::Found { records_end, .. } if records_end >= 0 => {
                        torn.committed_in.push(it.log);
                    }
                    Match::Waiting
                        if selected(self.topic_of(it.log))
                            && !ambiguous.contains(&(it.log, transaction.producer)) =>
                    {
                        torn.missing_in.push(it.log);
                    }
                    _ => {}
                }
            }
            if torn
                .committed_in
                .iter()
                .any(|it| selected(self.topic_of(*it)))
            {
                let logs = transaction.listings.iter().map(|it| it.log);
                torn.missing_in
                    .extend(logs.filter(|log| self.is_undiscovered(*log)));
            }
            if !torn.committed_in.is_empty() && !torn.missing_in.is_empty() {
                all.push(torn);
            }
        }
        (all, unmatched)
    }

    /// The topics that have failed over, and whether all of them are scanned to their final ends.
    pub(crate) fn stopped_topics(&self) -> (BTreeSet<&str>, bool) {
        let stopped = || self.data_logs().filter(|it| self.is_stopped(it.0));
        let is_drained = stopped().all(|(_, log)| log.is_drained() || log.phase == Phase::New);
        (
            stopped().map(|it| self.topic_of(it.0)).collect(),
            is_drained,
        )
    }

    /// For how long the oldest transaction that is not kept has been known.
    pub(crate) fn waited_ms(&self, now_ms: i64) -> i64 {
        let oldest = self.transactions.values().next();
        oldest.map_or(0, |it| (now_ms - it.seen_ms).max(0))
    }

    /// What that transaction waits for.
    pub(crate) fn oldest_wait(&self) -> Option<Wait> {
        let (sequence, oldest) = self.transactions.first_key_value()?;
        Some(self.wait(oldest.producer.id, *self.blocked.get(sequence)?))
    }

    pub(super) fn wait(&self, producer_id: i64, log: LogId) -> Wait {
        Wait {
            producer_id,
            topic: self.topic_of(log).to_owned(),
            partition: log.partition,
        }
    }

    /// For each group with a commit that is not kept: the log that it waits for, and since when.
    pub(crate) fn blocked_groups(&self) -> BTreeMap<&str, (LogId, i64)> {
        let mut groups = BTreeMap::new();
        for commit in self.logs.busy().flat_map(|(_, log)| &log.commits) {
            let Owner::Transaction(sequence) = commit.owner else {
                continue;
            };
            let blocked = self.blocked.get(&sequence);
            if let Some((cause, transaction)) = blocked.zip(self.transactions.get(&sequence)) {
                let mirrored = commit.offsets.iter();
                for it in mirrored.filter(|it| self.topics.contains_key(&it.input.topic)) {
                    let since = (*cause, transaction.seen_ms);
                    groups.entry(&*it.group).or_insert(since);
                }
            }
        }
        groups
    }

    /// The topic that the first unkept commits of `topic` wait for.
    pub(crate) fn cause_for(&self, topic: &str) -> Option<&str> {
        let first = self.find(topic, 0)?;
        let logs = self
            .logs
            .range(first..)
            .take_while(|it| it.0.topic == first.topic);
        let mut owners = logs
            .filter_map(|it| it.1.unkept().next())
            .map(|it| it.owner);
        let cause = owners.find_map(|owner| match owner {
            Owner::Transaction(sequence) => self.blocked.get(&sequence),
            _ => None,
        });
        Some(self.topic_of(*cause?))
    }

    /// Whether a group has committed offsets in a transaction.
    pub(crate) fn has_groups(&self) -> bool {
        !self.offsets.is_empty()
    }

    /// Whether a marker or a transactional record has been seen in a mirrored partition.
    pub(crate) fn has_markers(&self) -> bool {
        let mut logs = self.logs.busy();
        logs.any(|(id, log)| !id.is_offsets() && log.has_transactions)
    }
}
