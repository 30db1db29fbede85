//! What an undo stores on Tarn, as the metadata of committed offsets. A [`Checkpoint`] belongs to a
//! staging partition and is deleted with it. A [`Receipt`] stays with the original partition.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use tarn_mirror_model::undo::Keeping;

/// Older ranges are merged, so that a receipt fits the default of `offset.metadata.max.bytes`.
const RANGES_MAX: usize = 32;
/// The deletions that only older undos have covered count as open again.
const COVERED_MAX: usize = 4;

/// The parts of `offsets` outside the ascending `holes`.
pub(crate) fn without(mut offsets: Range<i64>, holes: &[Range<i64>]) -> Vec<Range<i64>> {
    let mut parts = Vec::new();
    for hole in holes {
        parts.push(offsets.start..hole.start.min(offsets.end));
        offsets.start = offsets.start.max(hole.end);
    }
    parts.push(offsets);
    parts.retain(|part| !part.is_empty());
    parts
}

/// What has happened to a topic. All times are in epoch ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum Mistake {
    /// DeleteRecords or retention has removed records.
    Deletion {
        /// The restore point before that; `None` if the mirror topic still has the records.
        since_ms: Option<i64>,
    },
    /// The topic was deleted, and perhaps created again.
    LostTopic,
    /// A compacted topic got wrong values, and a release up to 0.5.0 has begun to roll them back.
    /// Such an undo can only be abandoned.
    BadValues {
        /// The last restore point before the time of the rollback.
        point_ms: i64,
    },
}

/// The plan for one topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Task {
    pub(crate) mistake: Mistake,
    pub(crate) planned_ms: i64,
    /// Only the latest value of each key is returned.
    pub(crate) is_table: bool,
    /// When the topic failed over. If it has, Tarn is the target.
    pub(crate) failover_ms: Option<i64>,
    /// `None` until the target has the topic.
    pub(crate) target_id: Option<[u8; 16]>,
    /// Its number of partitions before the undo.
    pub(crate) target_partitions: i32,
    pub(crate) mirror_topic: MirrorTopic,
    pub(crate) extent: Extent,
    /// The last restore point of a lost topic that was deleted on Tarn.
    pub(crate) last_point_ms: Option<i64>,
    /// The source has lost the topic, and its records come from the archive, from this point on.
    pub(crate) restored_since_ms: Option<i64>,
    /// `None` until the staging topic is created.
    pub(crate) staging_id: Option<[u8; 16]>,
}

/// The topic on Tarn, as it must be created again if the source has lost it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MirrorTopic {
    pub(crate) id: [u8; 16],
    pub(crate) replicas: i16,
    /// The configs that the mirror does not sync; all of them if it was deleted on Tarn.
    pub(crate) configs: Vec<(String, String)>,
}

/// What the retention of the target must allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Extent {
    /// The timestamp of the oldest batch.
    pub(crate) oldest_ms: Option<i64>,
    /// The largest timestamp, if every partition begins with expired records.
    pub(crate) newest_ms: Option<i64>,
    /// What the topic had kept. `None` in a checkpoint from below format level 6.
    pub(crate) former: Option<Keeping>,
    /// Otherwise `former` has the last known configs, which may be the mistake.
    pub(crate) is_former_certain: bool,
    /// The first records are left out while their timestamps are below this time.
    pub(crate) expired_before_ms: Option<i64>,
    /// Tarn keeps its only copy until the target's retention has seen the returned records.
    /// A survey sets it if the earlier retention is unknown, and `retention.rs` then decides.
    pub(crate) awaits_retention: bool,
}

impl Extent {
    pub(crate) fn add_partition(&mut self, oldest_ms: Option<i64>) {
        self.oldest_ms = self.oldest_ms.into_iter().chain(oldest_ms).min();
    }
}

/// The copy of one partition. It may be stored late, because the target's log has the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CopyState {
    /// The original offsets to return, in ascending order.
    pub(crate) lost: Vec<Range<i64>>,
    /// The target's high watermark in the plan. What others write from here on is never replaced.
    pub(crate) planned_end: i64,
    pub(crate) producer_id: i64,
    pub(crate) sequence: i32,
    /// The original offsets below it have been returned.
    pub(crate) next: i64,
    /// The target has been read up to this offset.
    pub(crate) target_next: i64,
    /// The records that have been read back.
    pub(crate) records: i64,
    /// The offsets on the target that contain them.
    pub(crate) copy: Option<Range<i64>>,
    /// How many of them precede the first record of another producer.
    pub(crate) contiguous: i64,
    /// The records that the target has appended a second time.
    pub(crate) duplicates: i64,
}

impl CopyState {
    /// The offset on the target that follows the returned records, or the plan's end without any.
    pub(crate) fn copy_end(&self) -> i64 {
        self.copy.as_ref().map_or(self.planned_end, |copy| copy.end)
    }

    pub(crate) fn is_lost(&self, offset: i64) -> bool {
        self.lost.iter().any(|range| range.contains(&offset))
    }

    /// The rest of the first lost range that ends after `offset`.
    pub(crate) fn lost_from(&self, offset: i64) -> Option<Range<i64>> {
        let range = self.lost.iter().find(|range| range.end > offset)?;
        Some(range.start.max(offset)..range.end)
    }

    /// From the first lost offset to the end of the last range.
    pub(crate) fn span(&self) -> Range<i64> {
        let ends = self.lost.first().zip(self.lost.last());
        ends.map_or(0..0, |(first, last)| first.start..last.end)
    }

    /// The number of lost offsets below `offset`.
    pub(crate) fn lost_below(&self, offset: i64) -> i64 {
        self.lost
            .iter()
            .map(|range| offset.clamp(range.start, range.end) - range.start)
            .sum()
    }

    /// The offset after the next `number` lost ones, from `offset` on.
    pub(crate) fn offset_after(&self, mut offset: i64, number: i32) -> i64 {
        let mut number = i64::from(number);
        while number > 0
            && let Some(range) = self.lost_from(offset)
        {
            let step = number.min(range.end - range.start);
            offset = range.start + step;
            number -= step;
        }
        offset
    }

    /// The lost offsets within `offsets`.
    pub(crate) fn lost_within(&self, offsets: Range<i64>) -> Vec<Range<i64>> {
        let mut parts = self.lost.clone();
        for part in &mut parts {
            *part = part.start.max(offsets.start)..part.end.min(offsets.end);
        }
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// Forgets the progress, so that the target is read again from `target_next` on.
    pub(crate) fn rewind(&mut self, target_next: i64) {
        self.next = self.span().start;
        self.target_next = target_next;
        self.sequence = 0;
        self.records = 0;
        self.copy = None;
        self.contiguous = 0;
        self.duplicates = 0;
    }

    /// Counts a batch that has been read back from these offsets of the target.
    pub(crate) fn add_returned(&mut self, offsets: Range<i64>) {
        let first = self.copy.as_ref().map_or(offsets.start, |copy| copy.start);
        if first + self.contiguous == offsets.start {
            self.contiguous = offsets.end - first;
        }
        self.records += offsets.end - offsets.start;
        self.copy = Some(first..offsets.end);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checkpoint {
    pub(crate) task: Task,
    pub(crate) state: CopyState,
    /// The target has the whole topic and its groups. Only the cleanup is left.
    pub(crate) is_verified: bool,
    /// The undo was given up, and has kept its staging topic.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_abandoned: bool,
}

impl Checkpoint {
    pub(crate) fn new(task: &Task, state: &CopyState) -> Checkpoint {
        Checkpoint {
            task: task.clone(),
            state: state.clone(),
            is_verified: false,
            is_abandoned: false,
        }
    }
}

/// The offsets of a lost topic that abandoned undos have returned to its successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartlyReplaced {
    target_id: [u8; 16],
    returned: Vec<Range<i64>>,
    /// The offsets of the successor that contain those records.
    copy: Range<i64>,
}

/// What an abandoned undo has returned to a partition.
pub(crate) struct Returned {
    /// The original offsets.
    pub(crate) offsets: Vec<Range<i64>>,
    /// The offsets on the target that contain them.
    pub(crate) copy: Range<i64>,
    /// All offsets that the target has.
    pub(crate) log: Range<i64>,
}

/// What finished and abandoned undos have done to a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Receipt {
    /// The deleted offsets that have been returned, in ascending order.
    returned: Vec<Range<i64>>,
    /// When an undo was planned that returned the topic's predecessor.
    pub(crate) replaced_ms: Option<i64>,
    /// The times whose deletions the last finished undos have covered, each from its first point to
    /// its plan. Unlike the offsets, they also apply to the topic's predecessors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) covered_ms: Vec<Range<i64>>,
    /// The failover after which it was stored.
    failover_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partly_replaced: Option<PartlyReplaced>,
    /// A checkpoint of the unfinished undo. Unlike the original, it outlives the staging topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) begun: Option<Box<Checkpoint>>,
}

impl Receipt {
    /// What applies to a topic in this failover, or in none. What was returned after another one
    /// has been truncated since, and its offsets are used again.
    pub(crate) fn current(stored: Option<Receipt>, failover_ms: Option<i64>) -> Receipt {
        let applies =
            |receipt: &Receipt| receipt.failover_ms.is_none() || receipt.failover_ms == failover_ms;
        Receipt {
            failover_ms,
            ..stored.filter(applies).unwrap_or_default()
        }
    }

    /// The parts of `deleted` that have not been returned.
    pub(crate) fn outstanding(&self, deleted: Range<i64>) -> Vec<Range<i64>> {
        without(deleted, &self.returned)
    }

    pub(crate) fn add_returned(&mut self, offsets: &[Range<i64>]) {
        merge(&mut self.returned, offsets);
    }

    pub(crate) fn add_covered(&mut self, times_ms: Range<i64>) {
        self.covered_ms.retain(|it| *it != times_ms);
        self.covered_ms.push(times_ms);
        if self.covered_ms.len() > COVERED_MAX {
            self.covered_ms.remove(0);
        }
    }

    /// The offsets of a lost topic that the topic with this ID has got from abandoned undos.
    pub(crate) fn replaced_in(&self, target_id: Option<[u8; 16]>) -> &[Range<i64>] {
        match &self.partly_replaced {
            Some(part) if Some(part.target_id) == target_id => &part.returned,
            _ => &[],
        }
    }

    /// The parts of the `lost` offsets that the topic with this ID has not got.
    pub(crate) fn missing_in(
        &self,
        target_id: Option<[u8; 16]>,
        lost: Vec<Range<i64>>,
    ) -> Vec<Range<i64>> {
        let replaced = self.replaced_in(target_id);
        lost.into_iter()
            .flat_map(|offsets| without(offsets, replaced))
            .collect()
    }

    /// Forgets what abandoned undos have returned to the topic with this ID, unless its `log` still
    /// has all of that. Returns whether it has forgotten anything.
    pub(crate) fn forget_removed(&mut self, target_id: Option<[u8; 16]>, log: &Range<i64>) -> bool {
        let is_removed = |part: &mut PartlyReplaced| {
            let is_kept = log.start <= part.copy.start && part.copy.end <= log.end;
            Some(part.target_id) == target_id && !is_kept
        };
        self.partly_replaced.take_if(is_removed).is_some()
    }

    pub(crate) fn add_partly_replaced(&mut self, target_id: [u8; 16], added: &Returned) {
        self.forget_removed(Some(target_id), &added.log);
        let earlier = self.partly_replaced.take();
        let earlier = earlier.filter(|part| part.target_id == target_id);
        let mut part = earlier.unwrap_or(PartlyReplaced {
            target_id,
            returned: Vec::new(),
            copy: added.copy.clone(),
        });
        merge(&mut part.returned, &added.offsets);
        part.copy.end = part.copy.end.max(added.copy.end);
        self.partly_replaced = Some(part);
    }

    /// The receipt of the topic that an undo, which has covered these times, has put in its place.
    pub(crate) fn of_successor(self, times_ms: Range<i64>) -> Receipt {
        let mut receipt = Receipt {
            replaced_ms: Some(times_ms.end),
            covered_ms: self.covered_ms,
            failover_ms: self.failover_ms,
            ..Receipt::default()
        };
        receipt.add_covered(times_ms);
        receipt
    }

    pub(crate) fn without_beginning(self) -> Receipt {
        Receipt {
            begun: None,
            ..self
        }
    }
}

fn merge(ranges: &mut Vec<Range<i64>>, offsets: &[Range<i64>]) {
    ranges.extend_from_slice(offsets);
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, previous| {
        let touches = next.start <= previous.end;
        if touches {
            previous.end = previous.end.max(next.end);
        }
        touches
    });
    while ranges.len() > RANGES_MAX {
        let oldest = ranges.remove(0);
        ranges[0].start = oldest.start;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The values are as the release fa04d19e stores them. Never change them.
    #[test]
    fn the_checkpoints_and_the_receipts_of_format_level_5_are_read() {
        const ID: [u8; 16] = [1; 16];
        for (mistake, expected) in [
            (
                json!({"kind": "deletion", "sinceMs": 1}),
                Mistake::Deletion { since_ms: Some(1) },
            ),
            (json!({"kind": "lostTopic"}), Mistake::LostTopic),
            (
                json!({"kind": "badValues", "pointMs": 1, "keepAfterMs": 2}),
                Mistake::BadValues { point_ms: 1 },
            ),
        ] {
            let task = json!({
                "mistake": mistake, "plannedMs": 1, "isTable": true, "failoverMs": 2,
                "targetId": ID, "targetPartitions": 3, "lastPointMs": 4, "changedKeys": 5,
                "mirrorTopic": {"id": ID, "replicas": 3, "configs": [["name", "value"]]},
                "extent": {"oldestMs": 6, "bytes": 7}, "stagingId": ID,
            });
            let state = json!({
                "lost": [{"start": 0, "end": 9}], "plannedEnd": 10, "producerId": 11, "sequence": 2,
                "next": 2, "targetNext": 12, "records": 2, "copy": {"start": 10, "end": 12},
                "contiguous": 2, "duplicates": 0,
            });
            let stored = json!({"task": task, "state": state, "isVerified": false});
            let checkpoint: Checkpoint = serde_json::from_value(stored).unwrap();
            assert_eq!(checkpoint.task.mistake, expected);
            assert_eq!(checkpoint.task.extent.former, None);
            assert_eq!(checkpoint.state.lost_from(2), Some(2..9));
            assert!(!checkpoint.is_abandoned);
        }
        let stored = json!({
            "returned": [{"start": 2, "end": 9}], "rolledBackToMs": 1, "replacedMs": 2,
            "failoverMs": 3,
        });
        let receipt = Receipt::current(serde_json::from_value(stored).unwrap(), Some(3));
        assert_eq!(receipt.outstanding(0..12), [0..2, 9..12]);
        assert_eq!(receipt.replaced_ms, Some(2));
    }

    #[test]
    fn an_offset_is_returned_once() {
        let mut receipt = Receipt::default();
        receipt.add_returned(&[10..20, 40..50]);
        receipt.add_returned(&[10..20, 20..25]);
        assert_eq!(receipt.returned, [10..25, 40..50]);
        assert_eq!(receipt.outstanding(0..60), [0..10, 25..40, 50..60]);
        assert_eq!(receipt.outstanding(5..30), [5..10, 25..30]);
        assert!(receipt.outstanding(12..25).is_empty());
        receipt.add_returned(&Vec::from_iter(
            (50..150).map(|number| 2 * number..2 * number + 1),
        ));
        assert_eq!(receipt.returned.len(), RANGES_MAX);
        assert!(receipt.outstanding(12..25).is_empty());
    }

    fn returned(offsets: [Range<i64>; 2], copy: Range<i64>, log_start: i64) -> Returned {
        Returned {
            offsets: offsets.into(),
            log: log_start..copy.end,
            copy,
        }
    }

    #[test]
    fn an_abandoned_undo_counts_only_while_the_target_has_all_its_records() {
        let target_id = Some([1; 16]);
        let mut receipt = Receipt::default();
        receipt.add_partly_replaced([1; 16], &returned([0..5, 8..9], 10..16, 0));
        for (log, is_kept) in [
            (10..16, true),
            (0..99, true),
            (11..99, false),
            (0..15, false),
        ] {
            let mut receipt = receipt.clone();
            assert!(!receipt.forget_removed(Some([2; 16]), &log));
            assert_eq!(receipt.forget_removed(target_id, &log), !is_kept, "{log:?}");
            assert_eq!(receipt.replaced_in(target_id).is_empty(), !is_kept);
        }
        receipt.add_partly_replaced([1; 16], &returned([0..1, 2..3], 16..18, 16));
        assert!(!receipt.forget_removed(target_id, &(16..18)));
        assert_eq!(receipt.replaced_in(target_id), [0..1, 2..3]);
    }

    #[test]
    fn an_abandoned_undo_of_a_lost_topic_counts_only_for_the_topic_that_got_its_records() {
        let mut receipt = Receipt::default();
        receipt.add_partly_replaced([1; 16], &returned([0..5, 8..9], 0..6, 0));
        receipt.add_partly_replaced([1; 16], &returned([5..6, 9..10], 6..8, 0));
        assert_eq!(receipt.replaced_in(Some([1; 16])), [0..6, 8..10]);
        let missing = receipt.missing_in(Some([1; 16]), vec![0..9, 9..20]);
        assert_eq!(missing, [6..8, 10..20]);
        assert!(receipt.replaced_in(None).is_empty());
        receipt.add_partly_replaced([2; 16], &returned([0..1, 2..3], 0..2, 0));
        assert_eq!(receipt.replaced_in(Some([2; 16])), [0..1, 2..3]);
        assert!(receipt.replaced_in(Some([1; 16])).is_empty());
    }

    #[test]
    fn appended_records_cover_at_least_as_many_lost_offsets() {
        let state = CopyState {
            lost: vec![10..20, 30..40],
            ..CopyState::default()
        };
        for (from, number, expected) in [(10, 0, 10), (10, 10, 20), (15, 6, 31), (0, 99, 40)] {
            assert_eq!(state.offset_after(from, number), expected);
        }
        assert_eq!(state.lost_within(15..31), [15..20, 30..31]);
        assert!(state.lost_within(20..30).is_empty());
    }

    #[test]
    fn a_receipt_from_after_a_failover_ends_with_it() {
        for (stored_ms, current_ms, applies) in [
            (None, None, true),
            (None, Some(1), true),
            (Some(1), Some(1), true),
            (Some(1), None, false),
            (Some(1), Some(2), false),
        ] {
            let mut stored = Receipt::current(None, stored_ms);
            stored.add_returned(&[0..5, 5..10]);
            assert_eq!(
                Receipt::current(Some(stored), current_ms)
                    .outstanding(0..10)
                    .is_empty(),
                applies
            );
        }
    }

    #[test]
    fn a_record_of_another_producer_ends_the_contiguous_part() {
        let mut state = CopyState::default();
        for offsets in [100..110, 110..115, 116..120, 120..130] {
            state.add_returned(offsets);
        }
        assert_eq!(
            (state.records, state.contiguous, state.copy),
            (29, 15, Some(100..130))
        );
    }
}
