//! The point as it is now, for the archive. Unlike a failover, it also has the topics without a
//! consistent point, which end at their high watermarks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_archive::point::{PointOffset, PointPartition, PointTopic};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::sync::oneshot;

use super::Cycle;
use crate::consistent::status::NoPoint;
use crate::consistent::tracker::Tracker;
use crate::consistent::tracker::point::PartitionPoint;
use crate::offsets::bounds::{self, Bounds};

/// An offset that a kept transaction has committed.
#[derive(Debug)]
pub struct KeptGroupOffset {
    pub group: String,
    pub offset: PointOffset,
    /// A plain commit has replaced it.
    pub is_lower_bound: bool,
}

/// The topics of a mirror at one time.
#[derive(Debug, Default)]
pub struct CurrentPoint {
    /// Epoch ms. Nothing that happened later is in it.
    pub time_ms: i64,
    /// Sorted by name.
    pub topics: Vec<PointTopic>,
    /// Those with a partition that has no leader or is being compared.
    pub omitted_topics: Vec<String>,
    /// The group offsets that belong to the point.
    pub offsets: Vec<KeptGroupOffset>,
}

/// Asks the loop for its [`CurrentPoint`].
pub(in crate::consistent) struct CurrentRequest {
    /// The logs as the caller has just read them. It may be empty.
    pub seen: Arc<Bounds>,
    pub response: oneshot::Sender<CurrentPoint>,
}

/// Whether the logs that were `seen` later are still as the `scanned` copies were.
fn is_unchanged(scanned: &Bounds, seen: &Bounds) -> bool {
    let state = |(key, log): (&TopicIdPartition, &MirrorBounds)| {
        let offsets = [log.log_start_offset, log.high_watermark, log.log_end_offset];
        (*key, offsets, log.last_epoch, log.compaction_bound)
    };
    !seen.is_empty()
        && scanned.iter().map(state).eq(seen.iter().map(state))
        && scanned
            .values()
            .all(|log| bounds::stable_offset(log).is_some())
}

/// `None` if a new leader does not show the end of the point yet.
fn partition(
    log: &MirrorBounds,
    point: Option<&PartitionPoint<'_>>,
    is_compacted: bool,
) -> Option<PointPartition> {
    let last_stable = bounds::stable_offset(log)?;
    let point = point.filter(|it| it.offset != i64::MAX);
    let stable = point.map_or(last_stable, |it| it.stable);
    let (start_offset, high_watermark) = (log.log_start_offset, log.high_watermark);
    let end_offset = point
        .map_or(high_watermark, |it| it.offset)
        .max(start_offset);
    (end_offset <= high_watermark).then(|| PointPartition {
        start_offset,
        end_offset,
        high_watermark,
        last_epoch: log.last_epoch,
        compacted_to: bounds::allowed_compaction(log, stable.min(end_offset), is_compacted),
        commits: point.map(|it| it.commits.clone()).unwrap_or_default(),
    })
}

impl Cycle<'_> {
    /// The sets of mirrored topics that have transactions in common.
    fn ties(&self) -> Vec<BTreeSet<&str>> {
        let tied = self.tracker().into_iter().flat_map(|it| it.tied_topics());
        let active = |topic: &&str| self.view.active.contains_key(*topic);
        Vec::from_iter(tied.map(|set| set.filter(active).collect()))
    }

    /// Why topics have no consistent point.
    fn inconsistent(&self, ties: &[BTreeSet<&str>]) -> BTreeMap<&str, String> {
        let mut found = BTreeMap::new();
        if self.check(&|_| true).is_ok() {
            return found;
        }
        let active = &self.view.active;
        let mut record = |topics: &BTreeSet<&str>, why: NoPoint| {
            let topics = topics.iter().filter_map(|it| active.get_key_value(*it));
            found.extend(topics.map(|(name, _)| (name.as_str(), why.to_string())));
        };
        if let Err(why) = self.check(&|_| false) {
            record(&active.keys().map(Str::as_str).collect(), why);
            return found;
        }
        let tied = BTreeSet::from_iter(ties.iter().flatten().copied());
        let others = active.keys().map(Str::as_str);
        let others = others.filter(|it| !tied.contains(it)).map(|it| [it].into());
        let mut sets = Vec::from_iter(ties.iter().cloned().chain(others));
        // A check visits all of these, so they cannot have one each.
        let catching_up = self.tracker().map(Tracker::catching_up).unwrap_or_default();
        sets.retain(|set| match set.iter().find_map(|it| catching_up.get(it)) {
            Some(why) => {
                record(set, NoPoint::NotEstablished(why.to_string()));
                false
            }
            None => true,
        });
        // Halving finds the few others that lack a point.
        let mut left = vec![&sets[..]];
        while let Some(part) = left.pop() {
            let selected = BTreeSet::from_iter(part.iter().flatten().copied());
            match self.check(&|topic| selected.contains(topic)) {
                Ok(_) => {}
                Err(_) if part.len() > 1 => {
                    left.extend(<[_; 2]>::from(part.split_at(part.len() / 2)));
                }
                Err(why) => record(&selected, why),
            }
        }
        found
    }

    fn compacted_topics(&self) -> &BTreeSet<Str> {
        let (view, replicas) = (&self.view, &self.round.broker.replicas);
        view.compacted.get_or_init(|| {
            let names = view.active.keys();
            let compacted = names.filter(|name| replicas.is_compacted(&view.image, name));
            compacted.cloned().collect()
        })
    }

    pub(super) async fn current_point(&mut self, seen: &Bounds) -> CurrentPoint {
        if self.tracker().is_some_and(Tracker::needs_scan) || !is_unchanged(&self.bounds, seen) {
            self.scan(false, &mut BTreeSet::new()).await;
        }
        let (time_ms, image, ties) = (self.round.broker.now_ms(), &self.view.image, self.ties());
        let inconsistent = self.inconsistent(&ties);
        let is_consistent = |topic: &str| !inconsistent.contains_key(topic);
        let points = self
            .tracker()
            .map(|it| it.point(&is_consistent))
            .unwrap_or_default();
        let points = BTreeMap::from_iter(points.iter().map(|it| ((it.topic, it.partition), it)));
        let tie_of = (0..)
            .zip(&ties)
            .flat_map(|(tie, set)| set.iter().map(move |it| (*it, tie)));
        let tie_of = BTreeMap::from_iter(tie_of);
        let topics = self.view.active.iter().filter_map(|(name, id)| {
            let topic = image.topic_by_id(id)?;
            let is_compacted = self.compacted_topics().contains(name);
            let partitions = (0..topic.partition_count()).map(|index| {
                let log = self.bounds.get(&TopicIdPartition::new(*id, index))?;
                let point = points.get(&(name.as_str(), index)).copied();
                partition(log, point, is_compacted)
            });
            let configs = image
                .topic_configs(name)
                .into_iter()
                .flat_map(|it| it.iter());
            Some(PointTopic {
                name: name.to_string(),
                id: id.0,
                replication_factor: topic.partition(0)?.replicas.len() as u16,
                configs: configs
                    .map(|it| (it.0.to_string(), it.1.to_string()))
                    .collect(),
                inconsistent_because: inconsistent.get(name.as_str()).cloned(),
                tie: tie_of.get(name.as_str()).copied(),
                partitions: partitions.collect::<Option<_>>()?,
                details: None,
            })
        });
        let mut topics = Vec::from_iter(topics);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let names = self.view.active.keys().map(Str::to_string);
        let is_omitted = |name: &String| topics.binary_search_by_key(&name, |it| &it.name).is_err();
        let omitted_topics = names.filter(is_omitted).collect();
        let consistent = self.view.active.keys().filter(|it| is_consistent(it));
        let (kept, lower_bounds) = self.kept_offsets(&consistent.cloned().collect());
        let (lower_bounds, mut offsets) = (BTreeSet::from_iter(lower_bounds), Vec::new());
        for (group, of_group) in kept {
            offsets.extend(of_group.into_iter().map(|(key, it)| KeptGroupOffset {
                group: group.to_string(),
                is_lower_bound: lower_bounds.contains(&(group.clone(), key)),
                offset: PointOffset {
                    topic_id: key.topic_id.0,
                    partition: key.partition,
                    offset: it.offset,
                    leader_epoch: it.leader_epoch,
                    metadata: it.metadata.into(),
                },
            }));
        }
        CurrentPoint {
            time_ms,
            topics,
            omitted_topics,
            offsets,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_of_a_log_needs_another_scan() {
        let copy = MirrorBounds {
            high_watermark: 90,
            stable_offset: 90,
            ..Default::default()
        };
        let bounds = |log: &MirrorBounds| {
            let key = TopicIdPartition::new(log.topic_id, log.partition);
            Bounds::from([(key, log.clone())])
        };
        assert!(is_unchanged(&bounds(&copy), &bounds(&copy)));
        assert!(!is_unchanged(&Bounds::new(), &Bounds::new()));
        let changes: [fn(&mut MirrorBounds); 7] = [
            |log| log.partition += 1,
            |log| log.log_start_offset += 1,
            |log| log.high_watermark += 1,
            |log| log.log_end_offset += 1,
            |log| log.last_epoch += 1,
            |log| log.compaction_bound += 1,
            // It was not compared with the source yet.
            |log| (log.stable_offset, log.mirroring) = (-1, false),
        ];
        for change in changes {
            let mut scanned = copy.clone();
            change(&mut scanned);
            assert!(!is_unchanged(&bounds(&scanned), &bounds(&copy)));
        }
    }

    #[test]
    fn the_records_of_a_transaction_that_a_restore_aborts_must_not_have_replaced_any() {
        let log = MirrorBounds {
            high_watermark: 90,
            stable_offset: 80,
            compaction_bound: 50,
            ..Default::default()
        };
        let point = PartitionPoint {
            topic: "t",
            partition: 0,
            offset: 74,
            stable: 70,
            is_exact: false,
            truncated_ms: None,
            commits: Vec::new(),
        };
        for (point, end, limit) in [(Some(&point), 74, 70), (None, 90, 80)] {
            let found = partition(&log, point, true).unwrap();
            assert_eq!(found.end_offset, end);
            assert!(found.allows_compaction_to(limit) && !found.allows_compaction_to(limit + 1));
        }
    }
}
