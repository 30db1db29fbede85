//! The progress of one partition. It is stored on Tarn, as the metadata of a committed offset.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use tarn_mirror_model::failback::{COPYING_PRODUCERS, RECONCILING_PRODUCERS};
use tarn_wire::{Str, Uuid};

use crate::copy::intent::{Intent, Position};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::alignment::Alignment;
use crate::failback::padding::slots::Slots;

/// With more, a checkpoint would exceed the default of `offset.metadata.max.bytes`.
pub(crate) const TRANSLATIONS_MAX: usize = 256;

/// A new producer ID for the records that reconcile a table.
pub(crate) fn reconciling_producer_id() -> i64 {
    (RECONCILING_PRODUCERS << 32) | i64::from(tarn_records::crc32c(&Uuid::random().0))
}

pub(crate) fn is_reconciling(producer_id: i64) -> bool {
    producer_id >> 32 == RECONCILING_PRODUCERS
}

/// Identifies a group's offset on Tarn in [`Checkpoint::translated`].
pub(crate) fn translation_id(group: &str, offset: i64) -> u32 {
    tarn_records::crc32c(format!("{offset}:{group}").as_bytes())
}

/// A producer ID that every run derives alike. Brokers allocate IDs from 0 up, and never reach
/// these: the upper half is "tarn" in ASCII.
pub(crate) fn producer_id(target: u32, failed_over_at_ms: i64) -> i64 {
    let identity = format!("{target}:{failed_over_at_ms}");
    (COPYING_PRODUCERS << 32) | i64::from(tarn_records::crc32c(identity.as_bytes()))
}

/// Committed records that only Kafka has, and the range of offsets that contains them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KafkaOnly {
    pub(crate) records: i64,
    pub(crate) from: KafkaOffset,
    pub(crate) to: KafkaOffset,
}

impl KafkaOnly {
    pub(crate) fn add(&mut self, offsets: Range<i64>, records: i64) {
        if self.records == 0 {
            self.from = KafkaOffset::reported(offsets.start);
        }
        self.records += records;
        self.to = KafkaOffset::reported(offsets.end);
    }
}

/// A copy of Tarn's whole log, after which Kafka's old log is deleted. Releases up to 0.5.0 made
/// such copies. This one only recognizes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Replacement {}

/// The progress of a copy that keeps offsets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) slots: Slots,
    pub(crate) alignment: Alignment,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checkpoint {
    /// A checksum of both clusters, the topic on Kafka and the failover offset. It is inverted for
    /// a replacement.
    pub(crate) target: u32,
    pub(crate) failed_over_at_ms: i64,
    pub(crate) producer_id: i64,
    pub(crate) sequence: i32,
    /// Both logs have the same bytes below this offset.
    pub(crate) start: i64,
    /// The offset on Tarn at which the copy has begun. It is below `start` if it includes
    /// transactions that span the failover. A checkpoint from below format level 5 lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<i64>,
    /// Every committed record before it has been read back from Kafka, or has `expired`.
    pub(crate) next: Position,
    /// The number of records that have been read back.
    pub(crate) records: i64,
    /// Offsets that Tarn deleted before they were copied.
    pub(crate) expired: i64,
    /// The offset on Kafka of the first copied record, and the one after the last.
    pub(crate) copy: Option<(KafkaOffset, KafkaOffset)>,
    /// Kafka's log has been read up to this offset.
    pub(crate) kafka_next: KafkaOffset,
    pub(crate) kafka_only: KafkaOnly,
    pub(crate) intent: Option<Intent>,
    /// The topic is being added to the mirror again.
    pub(crate) is_resuming: bool,
    /// Kafka's log end when the copy was first complete. What others write after it is newer than
    /// everything on Tarn.
    #[serde(default)]
    pub(crate) returned_at: Option<KafkaOffset>,
    /// The keys of a table whose values differ, if it was compared.
    #[serde(default)]
    pub(crate) differing_keys: Option<i64>,
    /// The records that were written to reconcile a table.
    #[serde(default)]
    pub(crate) reconciled_keys: i64,
    /// Copied records that Kafka has appended a second time.
    #[serde(default)]
    pub(crate) duplicates: i64,
    /// The group offsets that have been translated, and are not committed on Kafka again.
    #[serde(default)]
    pub(crate) translated: BTreeSet<u32>,
    /// Set if the copy has kept offsets from its first record on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kept: Option<Kept>,
    /// The plan rejects a partition that has one, so no run stores it.
    #[serde(default, skip_serializing)]
    pub(crate) replacement: Option<Replacement>,
}

impl Checkpoint {
    /// The valid checkpoints among committed offsets. A missing one is rebuilt from both logs.
    pub(crate) fn parse_all<K: Ord>(offsets: BTreeMap<K, (i64, Str)>) -> BTreeMap<K, Checkpoint> {
        let parse =
            |(key, (_, text)): (K, (i64, Str))| Some((key, serde_json::from_str(&text).ok()?));
        offsets.into_iter().filter_map(parse).collect()
    }

    /// The offset and the metadata to commit. A truncation would rewrite an offset above `start`.
    pub(crate) fn to_commit(&self) -> (i64, Str) {
        let offset = match self.is_resuming {
            true => self.start,
            false => self.next.offset,
        };
        (offset, serde_json::json!(self).to_string().into())
    }

    /// The target of an ordinary copy of this partition.
    pub(crate) fn plain_target(&self) -> u32 {
        match self.replacement {
            Some(_) => !self.target,
            None => self.target,
        }
    }

    /// Whether the reconciling batch at `offset` may be one of this failback, which reconciles
    /// tables only after its copy. Otherwise it belongs to an earlier failover, and Tarn lacks it.
    /// `may_have_written` is whether an earlier run has reached the phase of the copy.
    pub(crate) fn owns_reconciling_batch(
        &self,
        offset: KafkaOffset,
        may_have_written: bool,
    ) -> bool {
        match self.returned_at {
            Some(copy_end) => offset >= copy_end,
            None => self.copy.is_some() || may_have_written,
        }
    }

    /// The offset from which a group at `position` has yet to read records that applications have
    /// written to Kafka since the copy was first complete. No group is moved beyond it.
    pub(crate) fn first_unread_write(&self, position: KafkaOffset) -> Option<KafkaOffset> {
        let first = position.max(self.kafka_only.from).max(self.returned_at?);
        (first < self.kafka_only.to).then_some(first)
    }

    /// The records that only Kafka has, without those that were written since the copy.
    pub(crate) fn lost(&self) -> KafkaOnly {
        let only = self.kafka_only;
        let to = self.returned_at.map_or(only.to, |at| at.min(only.to));
        let records = only.records.min(to.since(only.from)).max(0);
        KafkaOnly {
            records,
            to,
            ..only
        }
    }

    /// The furthest position that the checkpoint mentions.
    pub(crate) fn furthest(&self) -> Position {
        self.intent.map_or(self.next, |it| it.end)
    }

    /// Whether Kafka's log must be padded to reach this offset of Tarn.
    pub(crate) fn needs_padding(&self, offset: i64) -> bool {
        self.kept.is_some() && self.kafka_next.get() < offset
    }

    /// Whether a position in the copy means the same on both clusters.
    pub(crate) fn is_aligned_at(&self, offset: i64) -> bool {
        self.kept
            .is_some_and(|kept| offset >= kept.alignment.equal_from)
    }

    /// Records that Kafka has the batch `copied` at `base_offset`.
    pub(crate) fn advance(&mut self, copied: Intent, base_offset: KafkaOffset) {
        self.kafka_next = base_offset + i64::from(copied.records);
        let first = self.copy.map_or(base_offset, |it| it.0);
        self.copy = Some((first, self.kafka_next));
        self.sequence = copied.next_sequence(self.sequence);
        self.records += i64::from(copied.records);
        (self.next, self.intent) = (copied.end, None);
    }

    /// How many records before the end of the copy a batch with this sequence number began, if it
    /// is one that has been copied.
    pub(crate) fn records_since(&self, base_sequence: i32) -> Option<i64> {
        let distance = i64::from(self.sequence.wrapping_sub(base_sequence) & i32::MAX);
        (1..=self.records).contains(&distance).then_some(distance)
    }

    /// Records that Kafka has appended a batch again. It now expects the sequence after that batch.
    pub(crate) fn skip_duplicate(&mut self, header: &tarn_records::BatchHeader) {
        let records = i64::from(header.last_offset_delta) + 1;
        self.duplicates += records;
        if let Some(kept) = &mut self.kept {
            let base = KafkaOffset::reported(header.base_offset);
            kept.alignment.add_higher(records, base);
        }
        self.sequence = header.last_sequence().wrapping_add(1) & i32::MAX;
        let end = KafkaOffset::reported(header.next_offset());
        self.copy = self.copy.map(|(first, _)| (first, end));
    }

    /// The offset on Kafka for a consumer that has passed a record written since the failover,
    /// and has at most `unread` copied records left. Also whether it is exact, provided that
    /// `unread` is.
    pub(crate) fn translate(&self, unread: u64) -> (KafkaOffset, bool) {
        let unread = i64::try_from(unread).unwrap_or(i64::MAX);
        match self.copy {
            // Tarn has removed everything that the consumer read.
            None => (self.returned_at.unwrap_or(self.kafka_next), true),
            Some((_, end)) if unread == 0 => (end, true),
            Some((first, _)) if unread >= self.records => (first, true),
            // Other writers can only have moved a record to a higher offset.
            Some((first, end)) => (
                first + self.records - unread,
                end.since(first) == self.records,
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_admin::failback_state::{CopyStart, returned_offset};

    use super::*;

    /// As a release stores it: 10 records from offset 100 on, copied to offset 120.
    const STORED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":10,
        "start":100,"next":{"offset":112,"epoch":4},"records":10,"expired":0,"copy":[120,130],
        "kafkaNext":130,"kafkaOnly":{"records":20,"from":100,"to":120},"intent":null,
        "isResuming":false}"#;

    fn on_kafka(offset: i64) -> KafkaOffset {
        KafkaOffset::reported(offset)
    }

    fn stored() -> Checkpoint {
        let offsets = [(0, (112, STORED.into())), (1, (0, "{}".into()))];
        let mut parsed = Checkpoint::parse_all(offsets.into());
        assert_eq!(parsed.len(), 1);
        parsed.remove(&0).unwrap()
    }

    /// Another ID would make a newer tool copy everything again after a checkpoint has expired.
    #[test]
    fn the_producer_id_never_changes() {
        assert_eq!(producer_id(1, 2), 0x7461_726e_7f04_6f09);
    }

    #[test]
    fn a_group_that_read_new_records_continues_after_those_that_only_kafka_has() {
        let mut state = stored();
        assert_eq!(state.translate(10), (on_kafka(120), true));
        assert_eq!(state.translate(9), (on_kafka(121), true));
        assert_eq!(state.translate(0), (on_kafka(130), true));
        (state.copy, state.records, state.returned_at) = (None, 0, Some(on_kafka(120)));
        assert_eq!(state.translate(0), (on_kafka(120), true));
    }

    #[test]
    fn the_largest_checkpoint_fits_the_metadata_of_an_offset() {
        let mut state = stored();
        state.translated = (0..TRANSLATIONS_MAX as u32).map(|n| u32::MAX - n).collect();
        state.kept = Some(Kept::default());
        // Each of its 27 numbers may have 19 digits.
        assert!(state.to_commit().1.len() + 27 * 19 + 100 < 4096);
    }

    /// As 0.5.0 stores a replacement of the log below offset 120, with the inverted target.
    fn replacing(state: &Checkpoint) -> Str {
        let mut stored = serde_json::json!(state);
        stored["target"] = (!state.target).into();
        stored["replacement"] = serde_json::json!({"stage": "copying", "oldEnd": 120,
            "lost": {"records": 20, "from": 100, "to": 120}, "completeFrom": 0, "bytes": 0});
        stored.to_string().into()
    }

    #[test]
    fn a_stored_replacement_is_recognized_as_the_checkpoint_of_its_partition() {
        let parsed = Checkpoint::parse_all([(0, (112, replacing(&stored())))].into());
        assert!(parsed[&0].replacement.is_some());
        assert_eq!(parsed[&0].plain_target(), stored().target);
        assert_eq!(stored().replacement, None);
    }

    #[test]
    fn a_salvage_reads_where_the_lost_records_end() {
        for (returned_at, is_replaced, later_records, expected) in [
            (None, false, 0, None),
            (None, true, 0, None),
            (Some(130), false, 0, Some(130)),
            (Some(130), true, 0, Some(120)),
            (Some(130), true, 1, Some(130)),
        ] {
            let mut state = stored();
            state.returned_at = returned_at.map(on_kafka);
            state.kafka_only.records = later_records;
            let metadata = match is_replaced {
                true => replacing(&state),
                false => state.to_commit().1,
            };
            assert_eq!(returned_offset(&metadata), expected, "{metadata}");
        }
    }

    #[test]
    fn a_salvage_reads_where_the_records_of_the_failback_begin() {
        for (has_copy, returned_at, expected) in [
            (true, None, 120),
            (true, Some(130), 120),
            (true, Some(110), 110),
            (false, None, 130),
            (false, Some(125), 125),
        ] {
            let mut state = stored();
            state.copy = state.copy.filter(|_| has_copy);
            state.returned_at = returned_at.map(on_kafka);
            let (_, metadata) = state.to_commit();
            let start = CopyStart::of(&metadata).unwrap();
            assert_eq!(start.failed_over_at_ms, 2);
            assert_eq!(start.offset(), expected, "{metadata}");
        }
    }

    #[test]
    fn the_reconciled_records_of_an_earlier_failover_are_only_on_kafka() {
        for (has_copy, returned_at, may_have_written, is_own) in [
            (false, None, false, false),
            (false, Some(141), true, false),
            (false, Some(140), false, true),
            (true, None, false, true),
            // The checkpoint of an interrupted reconciliation is lost.
            (false, None, true, true),
        ] {
            let mut state = stored();
            state.copy = state.copy.filter(|_| has_copy);
            state.returned_at = returned_at.map(on_kafka);
            let found = state.owns_reconciling_batch(on_kafka(140), may_have_written);
            assert_eq!(found, is_own, "{state:?}, {may_have_written}");
        }
    }

    #[test]
    fn foreign_records_inside_the_copy_make_an_offset_too_low() {
        let mut state = stored();
        let intent = Intent {
            end: Position {
                offset: 117,
                epoch: 4,
            },
            records: 5,
            digest: 0,
        };
        state.advance(intent, on_kafka(133));
        assert_eq!(state.translate(4), (on_kafka(131), false));
        assert_eq!(state.translate(0), (on_kafka(138), true));
    }
}
