//! Translates the offsets of groups from Tarn to Kafka.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_wire::{ErrorCode, Str};

use super::brokers::{Bound, Brokers, Key, Result};
use super::checkpoint::{Checkpoint, GROUP_PREFIX};
use super::lanes::{Lane, Lanes};
use super::offsets::{Group, Offsets};
use super::report::{GroupOutcome, GroupTranslation};
use crate::error::AdminError;

/// The groups that the mirror syncs, on the topics of the failback.
pub(super) struct Groups {
    include: Patterns,
    exclude: Patterns,
    /// Sorted.
    topics: Vec<Str>,
}

/// By partition and offset on Tarn: the offset on Kafka, and whether it is exact.
type Translated = BTreeMap<(Key, i64), (i64, bool)>;

impl Groups {
    pub(super) fn new(config: &MirrorConfig, topics: Vec<Str>) -> Result<Groups> {
        let (include, exclude) = config.group_lists();
        Ok(Groups {
            include: Patterns::new(&include).map_err(AdminError::failed)?,
            exclude: Patterns::new(&exclude).map_err(AdminError::failed)?,
            topics,
        })
    }

    /// The `wanted` groups that have offsets on Tarn.
    pub(super) async fn read(
        &self,
        tarn: &Brokers,
        wanted: fn(&Group) -> bool,
    ) -> Result<Vec<(Group, Offsets)>> {
        let mut found = Vec::new();
        for group in tarn.groups().await? {
            let id = &group.id;
            let is_synced = self.include.matches(id) && !self.exclude.matches(id);
            if !is_synced || id.starts_with(GROUP_PREFIX) || !wanted(&group) {
                continue;
            }
            let mut offsets = match group.is_share_group {
                true => tarn.share_offsets(id).await?,
                false => tarn.committed(id).await?,
            };
            offsets.retain(|key, _| self.topics.binary_search(&key.0).is_ok());
            if !offsets.is_empty() {
                found.push((group, offsets));
            }
        }
        Ok(found)
    }

    /// Lowers offsets that are beyond the end of Kafka's log, where a crash can leave them. They
    /// would point into the copy, past its first records.
    pub(super) async fn lower_to_log_end(
        &self,
        (tarn, kafka): (&Brokers, &Brokers),
        lanes: &Lanes,
    ) -> Result<()> {
        let keys = Vec::from_iter(lanes.map(|_| ()).await.into_keys());
        for (group, _) in self.read(tarn, |it| !it.is_share_group).await? {
            let mut offsets = kafka.committed(&group.id).await?;
            offsets.retain(|key, _| keys.binary_search(key).is_ok());
            let keys = Vec::from_iter(offsets.keys().cloned());
            let ends = kafka.offsets(&keys, Bound::HighWatermark).await?;
            let mut lowered = Offsets::new();
            for ((key, (offset, metadata)), end) in offsets.into_iter().zip(ends) {
                lowered.extend((offset > end).then_some((key, (end, metadata))));
            }
            // Members reset an offset that is out of range themselves.
            commit_unless_active(kafka, &group.id, &lowered).await?;
        }
        Ok(())
    }

    /// Commits the translated offsets on Kafka. An offset there never moves backward: a consumer
    /// that is further has read the records in between from Kafka.
    pub(super) async fn translate(
        &self,
        (tarn, kafka): (&Brokers, &Brokers),
        lanes: &Lanes,
    ) -> Result<Vec<GroupTranslation>> {
        let groups = self.read(tarn, |_| true).await?;
        let mut wanted: BTreeMap<Key, Vec<i64>> = BTreeMap::new();
        for (key, (offset, _)) in groups.iter().flat_map(|it| &it.1) {
            wanted.entry(key.clone()).or_default().push(*offset);
        }
        let wanted = Arc::new(wanted);
        let translated = lanes.each(|lane| {
            let wanted = wanted.clone();
            async move { translate_lane(&lane, &wanted).await }
        });
        let translated = Translated::from_iter(translated.await?.into_iter().flatten());
        let states = lanes.map(|it| it.state.clone()).await;
        let mut rows = Vec::new();
        for (group, offsets) in groups {
            rows.extend(apply(kafka, &group, offsets, &translated, &states).await?);
        }
        Ok(rows)
    }
}

async fn translate_lane(lane: &Lane, wanted: &BTreeMap<Key, Vec<i64>>) -> Result<Translated> {
    let log_starts = lane.kafka.offsets(&lane.keys(), Bound::LogStart).await?;
    let mut translated = Translated::new();
    for (partition, log_start) in lane.partitions.iter().zip(log_starts) {
        let Some(offsets) = wanted.get(&partition.key) else {
            continue;
        };
        let results = partition.translate(offsets, &lane.tarn).await?;
        for (offset, (result, is_exact)) in offsets.iter().zip(results) {
            // Below the log start, auto.offset.reset could move a consumer to the end.
            let result = (result.max(log_start), is_exact);
            translated.insert((partition.key.clone(), *offset), result);
        }
    }
    Ok(translated)
}

async fn apply(
    kafka: &Brokers,
    group: &Group,
    offsets: Offsets,
    translated: &Translated,
    states: &BTreeMap<Key, Checkpoint>,
) -> Result<Vec<GroupTranslation>> {
    let current = match group.is_share_group {
        true => Offsets::new(),
        false => kafka.committed(&group.id).await?,
    };
    let (mut rows, mut commits) = (Vec::new(), Offsets::new());
    for (key, (offset, metadata)) in offsets {
        let omitted = || kafka.omitted(&key);
        let (target, exact) = *translated.get(&(key.clone(), offset)).ok_or_else(omitted)?;
        let (before, only) = (current.get(&key).map(|it| it.0), states[&key].kafka_only);
        let outcome = match before {
            _ if group.is_share_group => GroupOutcome::ShareGroup,
            Some(before) if before >= target => GroupOutcome::Unchanged,
            _ => GroupOutcome::Committed,
        };
        let unread_from = before.unwrap_or(offset.min(states[&key].start));
        rows.push(GroupTranslation {
            group: group.id.to_string(),
            topic: key.0.to_string(),
            partition: key.1,
            tarn_offset: offset,
            kafka_offset: target.max(before.unwrap_or(target)),
            exact,
            passes_kafka_only: only.records > 0
                && unread_from.max(only.from) < target.min(only.to)
                && target > states[&key].start,
            outcome,
        });
        if outcome == GroupOutcome::Committed {
            commits.insert(key, (target, metadata));
        }
    }
    if !commit_unless_active(kafka, &group.id, &commits).await? {
        for row in &mut rows {
            if row.outcome == GroupOutcome::Committed {
                row.outcome = GroupOutcome::ActiveOnKafka;
            }
        }
    }
    Ok(rows)
}

/// Returns false if the group has members.
async fn commit_unless_active(kafka: &Brokers, group: &Str, offsets: &Offsets) -> Result<bool> {
    match kafka.commit(group, offsets).await {
        Err(AdminError::Rejected {
            code: ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::REBALANCE_IN_PROGRESS,
            ..
        }) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}
