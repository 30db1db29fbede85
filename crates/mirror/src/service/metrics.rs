//! The figures of each mirror for a scrape: sums over the partitions that this broker leads, from
//! memory alone. Not here: the names of the metrics (the server has them).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tarn_metadata::failback::FailbackState;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::commands::{fence, omissions, undo};
use tarn_mirror_control::lifecycle::PartitionStatus;
use tarn_mirror_control::replicas::led_by;
use tarn_mirror_model::counters::{FetchCounters, RefreshCounters};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::TaskState;
use tarn_mirror_recovery::check::LastCheck;
use tarn_mirror_recovery::{ArchiveMetrics, GroupSyncStats};
use tarn_mirror_source::seam::{FetchProgress, Reachability};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;

use super::MirrorService;

/// The lag of some partitions. `None`: it is not known of at least one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// Of all together.
    pub records: Option<i64>,
    /// Of all together, estimated.
    pub bytes: Option<i64>,
    /// Of the one that lacks most.
    pub records_max: Option<i64>,
    /// Of the one that is furthest behind.
    pub ms: Option<i64>,
}

/// Of no partition.
impl Default for Lag {
    fn default() -> Lag {
        Lag {
            records: Some(0),
            bytes: Some(0),
            records_max: Some(0),
            ms: Some(0),
        }
    }
}

impl Lag {
    /// Adds a partition; `None` = its lag is not known.
    fn add(&mut self, known: Option<&FetchProgress>) {
        let sum = |a: Option<i64>, b: Option<i64>| Some(a?.saturating_add(b?));
        let max = |a: Option<i64>, b: Option<i64>| Some(a?.max(b?));
        let records = known.and_then(|p| p.lag_records);
        self.records = sum(self.records, records);
        self.records_max = max(self.records_max, records);
        self.bytes = sum(self.bytes, known.and_then(|p| p.lag_bytes));
        self.ms = max(self.ms, known.and_then(|p| p.lag_ms));
    }
}

/// One mirror on this broker. Lags are of the topics whose desired state is MIRRORING.
#[derive(Default)]
pub struct MirrorMetrics {
    /// Its name.
    pub name: Str,
    /// Partitions in each state; every state is there.
    pub states: BTreeMap<MirrorState, usize>,
    /// Of all topics; `None` when nothing is to be copied here.
    pub lag: Option<Lag>,
    /// Of each topic.
    pub topics: Vec<(Str, Lag)>,
    /// Partitions that are MIRRORING and whose lag is not known.
    pub lag_unknown: usize,
    /// Partitions that wait for a throttle.
    pub throttled: usize,
    /// The longest time that a partition has had no good answer.
    pub last_fetch_age_ms: Option<i64>,
    /// Topics that were added and do not exist here yet.
    pub missing_topics: usize,
    /// Partitions that have failed over and are still written to at the source.
    pub split_brain: usize,
    /// `None`: not tried, or nothing is to be copied here.
    pub source_reachable: Option<bool>,
    /// What the refresh cannot do now, by the name of its kind.
    pub problems: BTreeMap<&'static str, usize>,
    /// When its client certificate expires, epoch seconds.
    pub certificate_expires_at_secs: Option<u64>,
    /// Counters of fetching.
    pub fetch: Arc<FetchCounters>,
    /// Counters of the refresh.
    pub refresh: Arc<RefreshCounters>,
    /// `None` unless this broker syncs the groups.
    pub groups: Option<GroupSyncStats>,
    /// `None` unless this broker has run the readiness check as the mirror's coordinator.
    pub check: Option<LastCheck>,
    /// `None` without an archive and without tiered topics.
    pub archive: Option<ArchiveMetrics>,
}

/// Mirroring on this broker.
pub struct MirroringMetrics {
    /// Every mirror.
    pub mirrors: Vec<MirrorMetrics>,
    /// Partitions for which the controller took a request for a higher leader epoch.
    pub epoch_bumps: u64,
    /// Events that found the queue of the history full.
    pub dropped_events: u64,
    /// Automatic topic creations that were withheld, because a mirror reserves the name.
    pub withheld_creations: u64,
    /// Cuts that are kept here.
    pub kept_cuts: u64,
    /// Their size.
    pub kept_cut_bytes: u64,
    /// The number of background tasks by name and state.
    pub tasks: BTreeMap<(&'static str, TaskState), usize>,
}

impl MirrorService {
    /// Takes time by the number of partitions: call it on a thread that may block.
    pub fn metrics(&self) -> MirroringMetrics {
        let image = self.broker.image();
        let mirrors = image
            .mirrors()
            .map(|(name, _)| self.metrics_of(&image, name));
        let (cuts, mut tasks) = (self.truncations.usage(), BTreeMap::new());
        let remote = self.recovery.archive.remote();
        let of_bucket = remote.into_iter().flat_map(|remote| remote.tasks.running());
        for task in of_bucket.chain(self.broker.tasks.running()) {
            *tasks.entry((task.name(), task.state())).or_default() += 1;
        }
        let withheld_creations = self.wanted.lock().withheld_creations;
        MirroringMetrics {
            mirrors: mirrors.collect(),
            epoch_bumps: self.bumper.bumps.get(),
            dropped_events: self.history.dropped(),
            withheld_creations,
            kept_cuts: cuts.count,
            kept_cut_bytes: cuts.bytes,
            tasks,
        }
    }

    fn metrics_of(&self, image: &Image, name: &Str) -> MirrorMetrics {
        let source = self.refresher.source(name);
        let mut metrics = MirrorMetrics {
            name: name.clone(),
            states: MirrorState::ALL.map(|state| (state, 0)).into(),
            certificate_expires_at_secs: source
                .as_ref()
                .and_then(|s| s.certificate_expires_at_secs()),
            fetch: self.data.counters(name).unwrap_or_default(),
            refresh: self.refresher.counters(name).unwrap_or_default(),
            groups: self.recovery.groups.stats(name),
            check: self.recovery.checks.last(name),
            archive: self.recovery.archive.metrics(name),
            split_brain: self.recovery.losses.split_brain_partitions(name),
            ..MirrorMetrics::default()
        };
        self.count_partitions(image, &mut metrics);
        // After a failover a dead source is nobody's problem.
        let needs_source = metrics.lag.is_some();
        metrics.source_reachable = match source.filter(|_| needs_source).map(|s| s.reachability()) {
            None | Some(Reachability::Untried) => None,
            Some(known) => Some(known == Reachability::Reachable),
        };
        let repairs = self.recovery.repairs.pending(name);
        metrics
            .problems
            .extend((repairs > 0).then_some((Cause::Repair.rule().kind, repairs)));
        for (cause, count) in self.left_on_source(image, name) {
            if count > 0 {
                metrics.problems.insert(cause.rule().kind, count);
            }
        }
        let status = self.refresher.status(name);
        let fails = usize::from(status.error.is_some() && needs_source);
        metrics
            .problems
            .insert(Cause::RefreshStep.rule().kind, fails);
        if status.error.is_none() || needs_source {
            let causes = status.problems.iter().map(|((cause, _), _)| cause);
            for cause in causes.filter(|it| !matches!(it, Cause::ClusterAcl | Cause::OldFormat)) {
                *metrics.problems.entry(cause.rule().kind).or_default() += 1;
            }
        }
        metrics
    }

    /// What commands have left on the source and an operator must deal with, in topics.
    fn left_on_source(&self, image: &Image, mirror: &str) -> [(Cause, usize); 3] {
        let mut fences = self.refresher.fences(mirror);
        fences.retain(|notice| {
            notice.cause == Cause::Fence && fence::is_left_over(image, mirror, &notice.item)
        });
        let now_ms = self.broker.now_ms();
        let failbacks = image.members_of(mirror).filter(|(topic, member)| {
            member.desired == DesiredState::Stopped
                && FailbackState::of(image, mirror, topic).is_overdue(now_ms)
        });
        [
            (Cause::UndoUnfinished, undo::unfinished(image, mirror).len()),
            (Cause::Fence, fences.len()),
            (Cause::FailbackUnfinished, failbacks.count()),
        ]
    }

    /// Goes by the metadata, so that a partition which the life cycle has not taken up yet counts.
    fn count_partitions(&self, image: &Image, metrics: &mut MirrorMetrics) {
        let (mirror, now_ms) = (metrics.name.clone(), self.broker.now_ms());
        let statuses = self.life.statuses(&mirror).into_iter();
        let statuses: HashMap<_, _> = statuses.map(|s| (s.partition.key(), s)).collect();
        for (name, member) in image.members_of(&mirror) {
            if member.stopped && omissions::is_excluded(image, name) {
                continue;
            }
            let is_copied = member.desired == DesiredState::Mirroring;
            let Some(topic) = image.topic_by_id(&member.topic_id) else {
                metrics.missing_topics += usize::from(is_copied);
                continue;
            };
            let mut lag = None;
            for partition in led_by(topic, self.broker.id()) {
                let status = statuses.get(&TopicIdPartition::new(topic.id, partition));
                let state = match member.stopped {
                    true => MirrorState::Stopped,
                    false => status.map_or(MirrorState::Unknown, |s| self.state_of(s)),
                };
                *metrics.states.entry(state).or_default() += 1;
                if is_copied {
                    let progress = status.and_then(|s| self.data.progress(&s.partition));
                    let progress = progress.unwrap_or_default();
                    metrics.add(state, &progress, now_ms, lag.get_or_insert_default());
                }
            }
            metrics.topics.extend(lag.map(|lag| (name.clone(), lag)));
        }
    }

    /// As describe shows it: EPOCH_FENCING is never stored.
    fn state_of(&self, status: &PartitionStatus) -> MirrorState {
        let waits_for_epoch = || {
            let name = &status.partition;
            let found = self
                .broker
                .replicas
                .partition_by_id(&name.topic_id, name.partition);
            found.is_ok_and(|found| found.log().latest_epoch() > Some(found.leader_epoch()))
        };
        match status.record.as_ref().map(|record| record.state) {
            Some(MirrorState::Mirroring) if waits_for_epoch() => MirrorState::EpochFencing,
            state => state.unwrap_or(MirrorState::Unknown),
        }
    }
}

impl MirrorMetrics {
    /// Adds a partition that is to be copied, also to the lag of its `topic`.
    fn add(&mut self, state: MirrorState, progress: &FetchProgress, now_ms: i64, topic: &mut Lag) {
        let is_known = progress.lag_unknown_since_ms.is_none() && progress.lag_records.is_some();
        let known = (is_known && state.is_fetching()).then_some(progress);
        topic.add(known);
        self.lag.get_or_insert_default().add(known);
        self.lag_unknown += usize::from(!is_known && state == MirrorState::Mirroring);
        self.throttled += usize::from(progress.throttle.is_some_and(|t| t.holds_back));
        let age_ms = progress.last_fetch_ms.map(|ms| (now_ms - ms).max(0));
        self.last_fetch_age_ms = self.last_fetch_age_ms.max(age_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unknown_lag_makes_the_sum_unknown() {
        let behind = FetchProgress {
            lag_records: Some(5),
            lag_ms: Some(70),
            ..FetchProgress::default()
        };
        let mut lag = Lag::default();
        lag.add(Some(&behind));
        lag.add(Some(&behind));
        let figures = |lag: Lag| [lag.records, lag.records_max, lag.bytes, lag.ms];
        assert_eq!(figures(lag), [Some(10), Some(5), None, Some(70)]);
        lag.add(None);
        lag.add(Some(&behind));
        assert_eq!(figures(lag), [None; 4]);
    }
}
