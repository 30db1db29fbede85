//! Finds the records that Kafka's `retention.bytes` would delete because of the copy, although they
//! are still needed. Changes nothing.
//!
//! Kafka deletes a segment only if at least `retention.bytes` follow it. Clients cannot see the
//! segments, so a record counts as safe if the log from that record on is within the limit. Other
//! old records may expire, as they would have if the applications had written to Kafka. That
//! includes the lost records that a salvage has saved.
//!
//! Guards M-44.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::{Admin, Topics, some_of};
use tarn_client::Bound;
use tarn_security::acl::Operation;
use tarn_wire::Str;

use crate::copy::addition::{self, Addition, Depth};
use crate::copy::batches::Batch;
use crate::copy::groups::{self, Groups};
use crate::failback::checkpoint::Checkpoint;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::run::acls::is_allowed_on_cluster;
use crate::failback::survey::pending::Pending;

/// A position in Kafka's log after the copy. Earlier positions are lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    OnKafka(KafkaOffset),
    /// The copy of this offset on Tarn.
    InCopy(i64),
}

/// Why records must stay.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    OnlyOnKafka,
    /// With the group.
    Unread(Str),
    /// Markers take room that the applications have not used.
    Overhead,
}

/// Needed records that Kafka can delete.
pub(crate) struct Displacement {
    pub(crate) topic: Str,
    pub(crate) need: Need,
    /// An upper bound.
    pub(crate) records: i64,
    pub(crate) retention_bytes: i64,
    /// A value of `retention.bytes` that keeps them.
    pub(crate) sufficient_bytes: i64,
}

/// The result of a [`SizeCheck`].
#[derive(Default)]
pub(crate) struct SizeFindings {
    pub(crate) displaced: Vec<Displacement>,
    /// By topic, an upper bound of the salvaged records that Kafka can delete.
    pub(crate) salvaged: BTreeMap<Str, i64>,
    /// For each partition, the bytes that can follow the copy without displacing a needed record.
    pub(crate) room: BTreeMap<Key, i64>,
}

/// The committed offsets of a group in one partition.
#[derive(Clone, Copy, Default)]
struct Reader {
    on_tarn: Option<i64>,
    on_kafka: Option<KafkaOffset>,
}

/// By group.
type Readers = BTreeMap<Str, Reader>;

/// The offsets on Kafka that each file of a salvage stands for, in ascending order.
type SalvageFiles = Vec<Range<i64>>;

/// One partition on both clusters.
struct Logs<'a> {
    state: &'a Checkpoint,
    kafka_start: KafkaOffset,
    on_tarn: Range<i64>,
    /// A group beyond this offset on Tarn is moved into the copy.
    first_new: i64,
    has_overhead: bool,
    salvaged: &'a [Range<i64>],
}

impl Logs<'_> {
    /// The oldest record that must stay, and why. Pure.
    fn oldest_needed(&self, readers: &Readers) -> Option<(Place, Need)> {
        let mut needs = Vec::new();
        let unsalvaged = self.first_unsalvaged();
        if unsalvaged < self.only_on_kafka().end {
            needs.push((Place::OnKafka(unsalvaged), Need::OnlyOnKafka));
        }
        for (group, reader) in readers {
            if let Some(place) = self.next_read(*reader) {
                needs.push((place, Need::Unread(group.clone())));
            }
        }
        if self.has_overhead {
            needs.push((self.first_record(), Need::Overhead));
        }
        needs.into_iter().min()
    }

    /// What applications write after their return to Kafka expires like any other record.
    fn only_on_kafka(&self) -> Range<KafkaOffset> {
        let only = self.state.kafka_only;
        let end = self.state.returned_at.unwrap_or(only.to).min(only.to);
        match only.records {
            0 => end..end,
            _ => only.from.max(self.kafka_start)..end,
        }
    }

    fn first_unsalvaged(&self) -> KafkaOffset {
        let mut offset = self.only_on_kafka().start.get();
        for file in self.salvaged {
            if file.contains(&offset) {
                offset = file.end;
            }
        }
        KafkaOffset::reported(offset)
    }

    /// The oldest record that only Kafka's log has, if a salvage has saved it.
    fn oldest_salvaged(&self) -> Option<KafkaOffset> {
        let only = self.only_on_kafka();
        let salvaged_end = self.first_unsalvaged().min(only.end);
        (only.start < salvaged_end).then_some(only.start)
    }

    /// Where a group continues after the failback. `None` if it has read everything, or if
    /// retention has passed it already.
    fn next_read(&self, reader: Reader) -> Option<Place> {
        let in_copy = |offset: i64| {
            let is_unread = self.on_tarn.contains(&offset);
            is_unread.then_some(Place::InCopy(offset))
        };
        // A replacement moves every group into the copy.
        if self.state.replacement.is_some() {
            let on_kafka = reader.on_kafka.map(KafkaOffset::get);
            let shared = on_kafka.map(|offset| offset.min(self.state.start));
            return in_copy(reader.on_tarn.or(shared)?);
        }
        let copy_start = self.state.copy.map(|(first, _)| first);
        let has_moved = copy_start.is_some() && reader.on_kafka > copy_start;
        if let Some(offset) = reader.on_tarn
            && offset > self.first_new
            && !has_moved
        {
            return in_copy(offset);
        }
        let shared = reader.on_tarn.map(|offset| offset.min(self.state.start));
        let offset = shared.map(KafkaOffset::shared).max(reader.on_kafka)?;
        let place = Place::OnKafka(offset.min(self.state.kafka_next));
        (offset >= self.kafka_start).then_some(place)
    }

    /// The first mirrored or copied record. Markers before it displace nothing.
    fn first_record(&self) -> Place {
        let has_mirrored = self.kafka_start < KafkaOffset::shared(self.state.start);
        match self.state.copy {
            _ if has_mirrored => Place::OnKafka(self.kafka_start),
            Some((first, _)) => Place::OnKafka(first.max(self.kafka_start)),
            None => Place::InCopy(self.first_new.max(self.state.next.offset)),
        }
    }
}

/// The connections and the facts that all partitions share.
pub(crate) struct SizeCheck<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) mirror: &'a str,
    pub(crate) tarn: &'a Brokers,
    pub(crate) kafka: &'a Brokers,
    pub(crate) groups: &'a Groups,
    /// The local size of the partitions on Kafka, as far as it is known.
    pub(crate) sizes: &'a BTreeMap<Key, i64>,
}

impl SizeCheck<'_> {
    /// Adds what it cannot check to `unchecked`.
    pub(crate) async fn run(
        &self,
        all: &[Pending<'_>],
        unchecked: &mut Vec<String>,
    ) -> Result<SizeFindings> {
        let mut findings = SizeFindings::default();
        for pending in all {
            let limit = pending.limits.retention_bytes.unwrap_or(i64::MAX);
            let room = limit - self.size_after_copy(pending);
            findings.room.insert(pending.key().clone(), room);
        }
        let near = Vec::from_iter(all.iter().filter(|pending| self.can_exceed_limit(pending)));
        if near.is_empty() {
            return Ok(findings);
        }
        let keys = Vec::from_iter(near.iter().map(|pending| pending.key().clone()));
        let existing = Vec::from_iter(
            near.iter()
                .filter(|pending| pending.exists_on_kafka)
                .map(|pending| pending.key().clone()),
        );
        let tarn_starts = self.tarn.offsets(&keys, Bound::LogStart).await?;
        let kafka_starts = self.kafka.offsets(&existing, Bound::LogStart).await?;
        let kafka_starts = BTreeMap::from_iter(existing.into_iter().zip(kafka_starts));
        let mut readers = self.readers(keys, unchecked).await?;
        let mut salvaged = self.salvage_files(&near).await;
        let mut jobs = Vec::new();
        for (&pending, tarn_start) in near.iter().zip(tarn_starts) {
            let kafka_start = kafka_starts.get(pending.key()).copied().unwrap_or(0);
            let log = Log {
                pending,
                tarn_start,
                kafka_start: KafkaOffset::reported(kafka_start),
                kafka_bytes: self.size_on_kafka(pending),
                readers: readers.remove(pending.key()).unwrap_or_default(),
                salvaged: salvaged.remove(pending.key()).unwrap_or_default(),
            };
            jobs.push(log.check());
        }
        let outcomes = overlap(jobs).await?;
        let mut sampled = BTreeSet::new();
        for (pending, outcome) in near.iter().zip(outcomes) {
            let (topic, _) = pending.key();
            findings.displaced.extend(outcome.displacement);
            findings.room.insert(pending.key().clone(), outcome.room);
            if outcome.salvaged_records > 0 {
                *findings.salvaged.entry(topic.clone()).or_default() += outcome.salvaged_records;
            }
            if outcome.is_sampled {
                sampled.insert(topic.to_string());
            }
        }
        if !sampled.is_empty() {
            unchecked.push(format!(
                "retention.bytes was compared with an estimate from samples of Kafka's log for \
                 these topics: {}",
                some_of(&Vec::from_iter(sampled))
            ));
        }
        Ok(findings)
    }

    /// The files of the current failover. A file that cannot be listed counts as missing.
    async fn salvage_files(&self, near: &[&Pending<'_>]) -> BTreeMap<Key, SalvageFiles> {
        let mut failed_over_at_ms: BTreeMap<Key, i64> = BTreeMap::new();
        for pending in near {
            let state = &pending.partition.state;
            if state.kafka_only.records > 0 {
                failed_over_at_ms.insert(pending.key().clone(), state.failed_over_at_ms);
            }
        }
        let mut files: BTreeMap<Key, SalvageFiles> = BTreeMap::new();
        if failed_over_at_ms.is_empty() {
            return files;
        }
        let mirror = Some(self.mirror);
        let Ok(listed) = self.admin.truncations(mirror, &Topics::All, &[]).await else {
            return files;
        };
        for file in listed.truncations {
            let key = (Str::from(&file.topic), file.partition);
            let since_ms = failed_over_at_ms.get(&key);
            if file.salvaged && since_ms.is_some_and(|since_ms| file.time_ms >= *since_ms) {
                let of_partition = files.entry(key).or_default();
                of_partition.push(file.first_offset..file.end_offset);
            }
        }
        files
    }

    fn size_on_kafka(&self, pending: &Pending<'_>) -> Option<i64> {
        if !pending.exists_on_kafka {
            return Some(0);
        }
        let local = self.sizes.get(pending.key()).copied();
        local.filter(|_| !pending.limits.is_tiered)
    }

    fn size_after_copy(&self, pending: &Pending<'_>) -> i64 {
        let size = self.size_on_kafka(pending).unwrap_or(i64::MAX);
        size.saturating_add(pending.addition.bytes_max())
    }

    fn can_exceed_limit(&self, pending: &Pending<'_>) -> bool {
        let state = &pending.partition.state;
        // Kafka has records twice until such a replacement ends, so it must be able to end.
        if state.replacement.is_some() && state.copy.is_some() {
            return false;
        }
        let total = self.size_after_copy(pending);
        let limit = pending.limits.retention_bytes;
        limit.is_some_and(|limit| pending.addition.is_estimate || total > limit)
    }

    async fn readers(
        &self,
        keys: Vec<Key>,
        unchecked: &mut Vec<String>,
    ) -> Result<BTreeMap<Key, Readers>> {
        let mut readers: BTreeMap<Key, Readers> = BTreeMap::new();
        for (group, offsets) in self.groups.read_latest(self.tarn, &|_| true).await? {
            for (key, (offset, _)) in offsets {
                let of_partition = readers.entry(key).or_default();
                of_partition.entry(group.id.clone()).or_default().on_tarn = Some(offset);
            }
        }
        let lists_all = is_allowed_on_cluster(self.kafka, Operation::Describe).await;
        if !lists_all.unwrap_or(false) {
            unchecked.push(
                "only the groups on Kafka that the principal may describe were compared with \
                 retention.bytes, because it lacks DESCRIBE on the cluster"
                    .to_owned(),
            );
        }
        let keys = BTreeSet::from_iter(keys);
        // A failback needs no permission on the groups that only Kafka has.
        let on_kafka = match groups::read(self.kafka, &|_| true, &|key| keys.contains(key)).await {
            Ok(groups) => groups,
            Err(error) => {
                unchecked.push(format!(
                    "the offsets of the groups on Kafka were not compared with retention.bytes: \
                     {error}"
                ));
                Vec::new()
            }
        };
        for (group, offsets) in on_kafka {
            for (key, (offset, _)) in offsets {
                let of_partition = readers.entry(key).or_default();
                let reader = of_partition.entry(group.id.clone()).or_default();
                reader.on_kafka = Some(KafkaOffset::reported(offset));
            }
        }
        Ok(readers)
    }
}

/// A partition whose log can exceed `retention.bytes` after the copy.
struct Log<'a> {
    pending: &'a Pending<'a>,
    tarn_start: i64,
    kafka_start: KafkaOffset,
    kafka_bytes: Option<i64>,
    readers: Readers,
    salvaged: SalvageFiles,
}

/// The result for one [`Log`].
#[derive(Default)]
struct Outcome {
    displacement: Option<Displacement>,
    /// An upper bound of the salvaged records that Kafka can delete.
    salvaged_records: i64,
    /// The needed records fit only according to samples of Kafka's log.
    is_sampled: bool,
    /// What the needed records leave of the limit, if they fit.
    room: i64,
}

impl Log<'_> {
    async fn check(self) -> Result<Outcome> {
        let pending = self.pending;
        let partition = pending.partition;
        let state = &partition.state;
        let retention_bytes = pending.limits.retention_bytes.unwrap_or(i64::MAX);
        let logs = Logs {
            state,
            kafka_start: self.kafka_start,
            on_tarn: self.tarn_start..partition.end,
            first_new: partition.first_new_offset(pending.tarn).await?,
            has_overhead: has_overhead(&pending.addition, retention_bytes, pending.limits.compacts),
            salvaged: &self.salvaged,
        };
        let mut outcome = Outcome::default();
        if let Some(from) = logs.oldest_salvaged() {
            let on_kafka = self.read_kafka(from, pending.depth).await?;
            if on_kafka.bytes_max() > retention_bytes - pending.addition.bytes_max() {
                outcome.salvaged_records = state.kafka_only.records;
            }
        }
        let Some((place, need)) = logs.oldest_needed(&self.readers) else {
            outcome.room = retention_bytes;
            return Ok(outcome);
        };
        let mut needed = self.size_in_copy(place).await?;
        let room = retention_bytes - needed.bytes_max();
        let on_kafka = match place {
            Place::OnKafka(from) => self.size_on_kafka(from, &need, room).await?,
            Place::InCopy(_) => Addition::default(),
        };
        if on_kafka.bytes_max() <= room {
            outcome.is_sampled = on_kafka.is_estimate;
            outcome.room = room - on_kafka.bytes_max();
            return Ok(outcome);
        }
        needed.include(&on_kafka);
        let records = match need {
            Need::OnlyOnKafka => state.kafka_only.records,
            Need::Unread(_) | Need::Overhead => needed.records,
        };
        outcome.displacement = Some(Displacement {
            topic: partition.key.0.clone(),
            need,
            records,
            retention_bytes,
            // Applications can still be writing to Tarn.
            sufficient_bytes: needed.bytes_max().saturating_add(needed.bytes() / 10),
        });
        Ok(outcome)
    }

    /// What the copy adds from `place` on. It is never an estimate.
    async fn size_in_copy(&self, place: Place) -> Result<Addition> {
        let pending = self.pending;
        let partition = pending.partition;
        match place {
            Place::OnKafka(_) if pending.addition.is_estimate => {
                pending.remainder(Depth::Whole).await
            }
            Place::OnKafka(_) => Ok(pending.addition),
            Place::InCopy(offset) => {
                let mut copy = pending.copy_from(offset, Depth::Whole).await?;
                if partition.rules.keeps_offsets {
                    let holes = (partition.end - offset - copy.records).max(0);
                    copy.marker_bytes = MARKER_BYTES.saturating_mul(holes);
                }
                Ok(copy)
            }
        }
    }

    /// What Kafka's log has from `from` on. It is an estimate only if that is far below `room`.
    async fn size_on_kafka(&self, from: KafkaOffset, need: &Need, room: i64) -> Result<Addition> {
        // The size of the whole log often avoids reading it.
        if let Some(record_bytes) = self.kafka_bytes {
            let whole = Addition {
                records: self.pending.partition.state.kafka_next.since(from),
                record_bytes,
                ..Addition::default()
            };
            let needs_whole = *need == Need::Overhead && from == self.kafka_start;
            if needs_whole || whole.bytes_max() <= room {
                return Ok(whole);
            }
        }
        let size = self.read_kafka(from, self.pending.depth).await?;
        if size.is_estimate && size.bytes_max() > room {
            return self.read_kafka(from, Depth::Whole).await;
        }
        Ok(size)
    }

    async fn read_kafka(&self, from: KafkaOffset, depth: Depth) -> Result<Addition> {
        let pending = self.pending;
        let weigh = |batches: &mut [Batch], _: i64| Ok(Addition::stored(batches));
        let offsets = from.get()..pending.partition.state.kafka_next.get();
        addition::measure(pending.kafka, pending.key(), offsets, depth, &weigh).await
    }
}

/// Whether markers can make Kafka delete records that it would keep without them. Pure.
///
/// If the copied records alone reach the limit, the older records and the padded gap before the
/// copy expire anyway. A compacted log also has gaps between the copied records.
fn has_overhead(addition: &Addition, retention_bytes: i64, compacts: bool) -> bool {
    let is_padded = addition.marker_bytes > addition.skipped_bytes;
    is_padded && (compacts || addition.record_bytes < retention_bytes)
}

#[cfg(test)]
mod tests {
    use super::Need::{OnlyOnKafka, Overhead, Unread};
    use super::Place::InCopy;
    use super::*;
    use crate::failback::checkpoint::{Replacement, ReplacementStage};

    /// The failover was at offset 100, and Kafka has offsets 100 to 109 alone.
    const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":0,
        "start":100,"next":{"offset":100,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":110,"kafkaOnly":{"records":10,"from":100,"to":110},"intent":null,
        "isResuming":false}"#;

    fn at(offset: i64) -> KafkaOffset {
        KafkaOffset::reported(offset)
    }

    fn on_kafka(offset: i64) -> Place {
        Place::OnKafka(at(offset))
    }

    fn uncopied() -> Checkpoint {
        serde_json::from_str(UNCOPIED).unwrap()
    }

    fn logs(state: &Checkpoint, kafka_start: i64) -> Logs<'_> {
        Logs {
            state,
            kafka_start: at(kafka_start),
            on_tarn: 40..200,
            first_new: 101,
            has_overhead: false,
            salvaged: &[],
        }
    }

    #[test]
    fn records_that_only_kafka_has_are_needed_unless_they_followed_the_return() {
        for (kafka_start, returned_at, expected) in [
            (50, None, Some(100)),
            (105, None, Some(105)),
            (110, None, None),
            (50, Some(105), Some(100)),
            (105, Some(105), None),
            (50, Some(100), None),
        ] {
            let mut state = uncopied();
            state.returned_at = returned_at.map(at);
            let found = logs(&state, kafka_start).oldest_needed(&Readers::new());
            let expected = expected.map(|offset| (on_kafka(offset), OnlyOnKafka));
            assert_eq!(found, expected, "{kafka_start} {returned_at:?}");
        }
    }

    #[test]
    fn only_the_lost_records_that_no_salvage_has_saved_are_needed() {
        let state = uncopied();
        for (kafka_start, files, needed, salvaged) in [
            (50, vec![], Some(100), None),
            (50, vec![(100, 110)], None, Some(100)),
            (50, vec![(90, 104), (104, 120)], None, Some(100)),
            (50, vec![(100, 104)], Some(104), Some(100)),
            (50, vec![(100, 104), (105, 110)], Some(104), Some(100)),
            (50, vec![(101, 110)], Some(100), None),
            (105, vec![(105, 110)], None, Some(105)),
            (110, vec![(100, 120)], None, None),
        ] {
            let files: SalvageFiles = files.into_iter().map(|(from, to)| from..to).collect();
            let partition = Logs {
                salvaged: &files,
                ..logs(&state, kafka_start)
            };
            let found = partition.oldest_needed(&Readers::new());
            let expected = needed.map(|offset| (on_kafka(offset), OnlyOnKafka));
            assert_eq!(found, expected, "{kafka_start} {files:?}");
            assert_eq!(partition.oldest_salvaged(), salvaged.map(at), "{files:?}");
        }
    }

    #[test]
    fn after_a_replacement_only_the_unread_part_of_the_copy_is_needed() {
        let mut state = uncopied();
        state.restart_as(Replacement {
            stage: ReplacementStage::Planned,
            lost: state.kafka_only,
            old_end: at(110),
            complete_from: 40,
            bytes: 0,
        });
        assert_eq!(logs(&state, 50).oldest_needed(&Readers::new()), None);
        for (on_tarn, kafka_offset, expected) in [
            (None, Some(60), Some(InCopy(60))),
            (None, Some(110), Some(InCopy(100))),
            (Some(70), Some(105), Some(InCopy(70))),
            (Some(150), None, Some(InCopy(150))),
            (Some(200), Some(60), None),
        ] {
            let reader = Reader {
                on_tarn,
                on_kafka: kafka_offset.map(at),
            };
            let found = logs(&state, 50).next_read(reader);
            assert_eq!(found, expected, "{on_tarn:?} {kafka_offset:?}");
        }
    }

    #[test]
    fn markers_displace_nothing_that_the_copied_records_would_displace_anyway() {
        for (record_bytes, marker_bytes, compacts, expected) in [
            (999, 80, false, true),
            (999, 78, false, false),
            (1_000, 80, false, false),
            (1_000, 80, true, true),
        ] {
            let addition = Addition {
                record_bytes,
                marker_bytes,
                skipped_bytes: 78,
                ..Addition::default()
            };
            let found = has_overhead(&addition, 1_000, compacts);
            assert_eq!(found, expected, "{addition:?} {compacts}");
        }
    }

    #[test]
    fn a_group_needs_the_records_from_its_offset_after_the_failback() {
        // The offsets on Tarn and on Kafka, and whether an earlier run has copied some records.
        for (on_tarn, kafka_offset, has_copy, expected) in [
            (None, Some(60), false, Some(on_kafka(60))),
            (None, Some(49), false, None),
            (None, Some(500), false, Some(on_kafka(110))),
            (Some(70), Some(60), false, Some(on_kafka(70))),
            (Some(70), Some(105), false, Some(on_kafka(105))),
            (Some(101), None, false, Some(on_kafka(100))),
            (Some(150), Some(10), false, Some(InCopy(150))),
            (Some(200), Some(60), false, None),
            (Some(200), Some(110), true, None),
            (Some(200), Some(115), true, Some(on_kafka(115))),
        ] {
            let mut state = uncopied();
            if has_copy {
                state.copy = Some((at(110), at(120)));
                state.kafka_next = at(120);
            }
            let reader = Reader {
                on_tarn,
                on_kafka: kafka_offset.map(at),
            };
            let found = logs(&state, 50).next_read(reader);
            assert_eq!(found, expected, "{on_tarn:?} {kafka_offset:?}");
        }
    }

    #[test]
    fn the_oldest_need_decides_and_an_overhead_may_displace_no_record() {
        let mut state = uncopied();
        let lagging = Reader {
            on_tarn: None,
            on_kafka: Some(at(60)),
        };
        let readers = Readers::from([("g".into(), lagging)]);
        let found = logs(&state, 50).oldest_needed(&readers);
        assert_eq!(found, Some((on_kafka(60), Unread("g".into()))));

        state.kafka_only.records = 0;
        assert_eq!(logs(&state, 50).oldest_needed(&Readers::new()), None);
        for (kafka_start, expected) in [(50, on_kafka(50)), (100, InCopy(101))] {
            let padded = Logs {
                has_overhead: true,
                ..logs(&state, kafka_start)
            };
            assert_eq!(padded.oldest_needed(&readers), Some((expected, Overhead)));
        }
    }
}
