//! Translates the offsets of groups from Tarn to Kafka. Only a group without members on Kafka is
//! changed, and no share group is.
//!
//! 1. Before the copy, lower each offset that is beyond the end of Kafka's log to that end. A kill
//!    leaves some groups lowered, which passes no record.
//! 2. After the copy, commit each group's translated offsets (`expiry.rs`). A kill leaves some
//!    groups moved, and a group with many partitions can be moved in only some of them. The next
//!    run moves the rest.
//! 3. Note the translated offsets in the checkpoints, which the caller stores. After a kill before
//!    that, the next run translates them again. That also reverts a reset to a lower offset that an
//!    operator has made on Kafka in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_admin::brokers::{Brokers, Group, Key, Offsets, Result};
use tarn_admin::overlap::{OVERLAP_MAX, overlap};
use tarn_client::Bound;
use tarn_wire::Str;

use crate::copy::groups::{Groups, commit_unless_active};
use crate::failback::checkpoint::{Checkpoint, TRANSLATIONS_MAX, translation_id};
use crate::failback::context::{Context, Transfer};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::report::rows::{GroupOutcome, GroupTranslation};
use crate::failback::run::expiry::{ListedGroups, OffsetChanges};
use crate::failback::run::lanes::{Lane, Lanes};
use crate::failback::spanning::Spanning;

/// What an offset on Tarn means on Kafka.
#[derive(Clone, Copy)]
struct Translation {
    offset: KafkaOffset,
    is_exact: bool,
    log_start: KafkaOffset,
}

impl Translation {
    /// Below the log start, auto.offset.reset could move a consumer to the end.
    fn target(self) -> KafkaOffset {
        self.offset.max(self.log_start)
    }

    /// The most records that Kafka has deleted before a group at `before` has read them.
    fn skipped(self, before: Option<KafkaOffset>) -> i64 {
        let read_on_kafka = before.filter(|before| *before <= self.log_start);
        let next = self.offset.max(read_on_kafka.unwrap_or_default());
        self.log_start.since(next).max(0)
    }
}

/// By partition and offset on Tarn.
type Translated = BTreeMap<(Key, i64), Translation>;

impl Groups {
    /// The groups that have members on Kafka and must move there: those that have read records
    /// that are copied, or may still do so.
    pub(crate) async fn active_on_kafka(
        &self,
        (tarn, kafka): (&Brokers, &Brokers),
        lanes: &Lanes,
    ) -> Result<Vec<String>> {
        let on_kafka = kafka.groups().await?.into_iter();
        let active = BTreeSet::from_iter(on_kafka.filter(|it| it.has_members).map(|it| it.id));
        if active.is_empty() {
            return Ok(Vec::new());
        }
        let mut groups = self
            .read_latest(tarn, &|group| active.contains(&group.id))
            .await?;
        let left = lanes.left().await;
        groups.retain_mut(|(_, offsets)| {
            offsets.retain(|key, _| !left.contains(key));
            !offsets.is_empty()
        });
        let keys = groups
            .iter()
            .flat_map(|(_, offsets)| offsets.keys().cloned());
        let keys = Arc::new(BTreeSet::from_iter(keys));
        let first_new = lanes.each(|lane| {
            let keys = keys.clone();
            async move { first_new_offsets(&lane, &keys).await }
        });
        let first_new = BTreeMap::from_iter(first_new.await?.into_iter().flatten());
        let translated = lanes.map(|it| it.state.translated.clone()).await;
        let mut names = Vec::new();
        for (group, offsets) in groups {
            let must_move = |(key, (offset, _)): (&Key, &(i64, Str))| {
                let id = translation_id(&group.id, *offset);
                let has_moved = translated.get(key).is_some_and(|ids| ids.contains(&id));
                *offset > first_new.get(key).copied().unwrap_or(0) && !has_moved
            };
            if group.has_members || offsets.iter().any(must_move) {
                names.push(group.id.to_string());
            }
        }
        names.sort();
        names.dedup();
        Ok(names)
    }
}

impl Transfer {
    /// Lowers offsets that are beyond the end of Kafka's log, where a crash can leave them. They
    /// would point into the copy, past its first records.
    pub(crate) async fn lower_groups_to_log_end(&self, tarn: &Brokers) -> Result<()> {
        let kafka = &self.kafka;
        let keys = Vec::from_iter(self.lanes.map(|_| ()).await.into_keys());
        let is_wanted = |group: &Group| !group.is_share_group;
        let groups = self.groups.read_latest(tarn, &is_wanted).await?;
        if groups.is_empty() {
            return Ok(());
        }
        let committed = overlap(groups.into_iter().map(|(group, _)| async move {
            let offsets = self.groups.stable_offsets(kafka, &group.id).await?;
            Ok((group, offsets))
        }));
        let committed = committed.await?;
        let ends = kafka.offsets(&keys, Bound::HighWatermark).await?;
        let ends = BTreeMap::from_iter(keys.into_iter().zip(ends));
        let lowered = committed.into_iter().filter_map(|(group, offsets)| {
            let mut lowered = Offsets::new();
            for (key, (offset, _)) in offsets {
                let end = ends.get(&key).filter(|end| offset > **end);
                lowered.extend(end.map(|end| (key, (*end, Str::EMPTY))));
            }
            (!lowered.is_empty()).then_some((group, lowered))
        });
        // Members reset an offset that is out of range themselves.
        let commits = overlap(lowered.map(|(group, offsets)| async move {
            commit_unless_active(kafka, &group.id, &offsets).await
        }));
        commits.await.map(drop)
    }

    /// Commits the translated offsets on Kafka. An offset there never moves backward: a consumer
    /// that is further has read the records in between from Kafka.
    /// Each offset on Tarn is translated once, so a later run does not undo a reset on Kafka.
    pub(crate) async fn translate_groups(
        &self,
        context: &Context<'_>,
    ) -> Result<Vec<GroupTranslation>> {
        let Transfer { kafka, lanes, .. } = self;
        let groups = self.groups.read(&context.tarn, &|_| true).await?;
        let listed = ListedGroups::new(&groups, kafka).await?;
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
        let states = lanes.map(|partition| (partition.state.clone(), partition.spanning.clone()));
        let states = states.await;
        let mut rows = Vec::new();
        for groups in groups.chunks(OVERLAP_MAX) {
            context.fence.confirm(&self.topics).await?;
            let applied = overlap(groups.iter().map(|(group, offsets)| {
                apply(kafka, group, offsets.clone(), &translated, &states, &listed)
            }));
            rows.extend(applied.await?.into_iter().flatten());
        }
        remember(&rows, lanes).await;
        Ok(rows)
    }
}

/// Puts the offsets that are now on Kafka into the checkpoints, as far as they fit.
async fn remember(rows: &[GroupTranslation], lanes: &Lanes) {
    use GroupOutcome::{Committed, Unchanged};
    let mut ids: BTreeMap<Key, BTreeSet<u32>> = BTreeMap::new();
    for row in rows {
        let key = (Str::from(&row.topic), row.partition);
        let ids = ids.entry(key).or_default();
        if matches!(row.outcome, Committed | Unchanged) && ids.len() < TRANSLATIONS_MAX {
            ids.insert(translation_id(&row.group, row.tarn_offset));
        }
    }
    let store = lanes.map(|it| it.state.translated = ids.remove(&it.key).unwrap_or_default());
    store.await;
}

/// For each of `keys`, the offset beyond which a consumer has read a record that is copied.
pub(crate) async fn first_new_offsets(
    lane: &Lane,
    keys: &BTreeSet<Key>,
) -> Result<Vec<(Key, i64)>> {
    let partitions = lane.partitions.iter().filter(|it| keys.contains(&it.key));
    let offsets = overlap(partitions.map(|partition| async move {
        let offset = match partition.spanning.first_copied() {
            Some(offset) => offset,
            None => partition.first_new_offset(&lane.tarn).await?,
        };
        Ok((partition.key.clone(), offset))
    }));
    offsets.await
}

async fn translate_lane(lane: &Lane, wanted: &BTreeMap<Key, Vec<i64>>) -> Result<Translated> {
    let log_starts = lane.kafka.offsets(&lane.keys(), Bound::LogStart).await?;
    let offsets_of = |key: &Key| wanted.get(key).map_or(&[][..], Vec::as_slice);
    let results = overlap(
        lane.partitions
            .iter()
            .map(|partition| partition.translate(offsets_of(&partition.key), &lane.tarn)),
    );
    let results = results.await?;
    let mut translated = Translated::new();
    for ((partition, log_start), results) in lane.partitions.iter().zip(log_starts).zip(results) {
        let offsets = offsets_of(&partition.key);
        for (offset, (result, is_exact)) in offsets.iter().zip(results) {
            let translation = Translation {
                offset: result,
                is_exact,
                log_start: KafkaOffset::reported(log_start),
            };
            translated.insert((partition.key.clone(), *offset), translation);
        }
    }
    Ok(translated)
}

/// Lowers a translated offset that would move a group at `before` over what applications have
/// written to Kafka since the copy. The group repeats the late records instead.
fn hold_back(
    translation: Translation,
    state: &Checkpoint,
    before: Option<KafkaOffset>,
) -> (KafkaOffset, bool) {
    let target = translation.target();
    let position = before.unwrap_or_default().max(translation.log_start);
    match state.first_unread_write(position) {
        Some(first_unread) if first_unread < target => (first_unread, false),
        _ => (target, translation.is_exact),
    }
}

async fn apply(
    kafka: &Brokers,
    group: &Group,
    offsets: Offsets,
    translated: &Translated,
    states: &BTreeMap<Key, (Checkpoint, Spanning)>,
    listed: &ListedGroups,
) -> Result<Vec<GroupTranslation>> {
    let current = match group.is_share_group {
        true => Offsets::new(),
        false => listed.offsets_on_kafka(kafka, &group.id, &offsets).await?,
    };
    let mut rows = Vec::new();
    let mut changes = OffsetChanges::default();
    for (key, (offset, metadata)) in offsets {
        let omitted = || kafka.omitted(&key);
        let translation = *translated.get(&(key.clone(), offset)).ok_or_else(omitted)?;
        let before = current
            .get(&key)
            .map(|(offset, _)| KafkaOffset::reported(*offset));
        let (state, spanning) = &states[&key];
        let (target, is_exact) = hold_back(translation, state, before);
        let id = translation_id(&group.id, offset);
        let has_moved = state.translated.contains(&id);
        let stays = |before: KafkaOffset| before >= target || has_moved;
        let (outcome, position) = match before {
            _ if group.is_share_group => (GroupOutcome::ShareGroup, target),
            Some(before) if stays(before) => (GroupOutcome::Unchanged, before),
            _ => (GroupOutcome::Committed, target),
        };
        let skipped_records = match outcome {
            GroupOutcome::Unchanged => 0,
            _ => translation.skipped(before),
        };
        rows.push(GroupTranslation {
            group: group.id.to_string(),
            topic: key.0.to_string(),
            partition: key.1,
            tarn_offset: offset,
            kafka_offset: position.get(),
            translated_offset: target.get(),
            exact: is_exact && skipped_records == 0,
            skipped_records,
            passes_kafka_only: spanning.passes(state.kafka_only, before, position),
            outcome,
        });
        if outcome == GroupOutcome::Committed {
            // Metadata can refer to other records by their offsets, so it does not move.
            let is_same = target.get() == offset;
            let metadata = if is_same { metadata } else { Str::EMPTY };
            changes.has_advanced |= before.map(KafkaOffset::get) != Some(offset);
            changes.translated.insert(key, (target.get(), metadata));
        } else if outcome == GroupOutcome::Unchanged && !has_moved {
            changes.unchanged.insert(key.clone(), current[&key].clone());
        }
    }
    if !listed.commit(kafka, &group.id, &changes).await? {
        mark_as_active(&mut rows);
    }
    Ok(rows)
}

/// Corrects the rows of a group whose commit Kafka has rejected because the group has members.
fn mark_as_active(rows: &mut [GroupTranslation]) {
    for row in rows {
        if row.outcome == GroupOutcome::Committed {
            row.outcome = GroupOutcome::ActiveOnKafka;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_skips_the_deleted_records_that_it_has_read_on_neither_cluster() {
        for (offset, before, target, skipped) in [
            (1, None, 81, 80),
            (1, Some(1), 81, 80),
            (1, Some(31), 81, 50),
            (31, Some(1), 81, 50),
            (1, Some(81), 81, 0),
            (1, Some(90), 81, 80),
            (81, Some(1), 81, 0),
            (90, Some(1), 90, 0),
        ] {
            let translation = Translation {
                offset: KafkaOffset::reported(offset),
                is_exact: true,
                log_start: KafkaOffset::reported(81),
            };
            let found = translation.skipped(before.map(KafkaOffset::reported));
            assert_eq!(found, skipped, "{offset} {before:?}");
            assert_eq!(translation.target().get(), target, "{offset}");
        }
    }
}
