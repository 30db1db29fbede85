//! The latest verification of each partition, manual or continuous, for the readiness check.
//!
//! Results are records in `__mirror_history`, so they survive restarts and leader changes. Their
//! key is not UTF-8, so no reader of a mirror's events, of any release, takes them for events.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tarn_coordinator::{LedPartition, Store};
use tarn_metadata::Image;
use tarn_mirror_consistency::topics::decode;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::EventKind;
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::verify::{ALL_PPM, Share, VerifiedCounts};
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tarn_wire::messages::{MirrorEventValue, VerifyMirrorRequest};

use super::VerifiedPartition;
use crate::history::HistoryLog;

/// A change of the value's format needs a new key.
const KEY: &[u8] = b"\xffverified-1";
/// Maximum number of partitions in one record.
const PARTITIONS_PER_RECORD_MAX: usize = 20_000;
/// How long a read waits for another one.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(1);
/// Bytes of one read.
const READ_BYTES: usize = 1 << 20;

/// What one pass found in a partition. Stored by position: only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Outcome {
    /// The whole log matches.
    Equal,
    /// A range or a sample matches, which does not disprove an earlier difference.
    PartlyEqual,
    Different,
}

/// The time of a pass, and its outcomes by topic id.
#[derive(Serialize, Deserialize)]
struct Record {
    at_ms: i64,
    topics: BTreeMap<[u8; 16], Vec<(i32, Outcome)>>,
}

/// The outcomes of a pass.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Outcomes(BTreeMap<TopicIdPartition, Outcome>);

/// How much of a log a pass can judge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// The pass may begin after the log start offset.
    Range,
    /// The pass does not check whether compaction explains a missing record.
    Sample,
    /// The pass makes every check on the offsets that it reads.
    Full,
}

impl Reach {
    pub(super) fn of(scope: &VerifyMirrorRequest) -> Reach {
        if scope.from_offset > 0 || scope.from_timestamp_ms >= 0 || scope.tail_offsets >= 0 {
            Reach::Range
        } else if scope.sample_ppm < ALL_PPM {
            Reach::Sample
        } else {
            Reach::Full
        }
    }

    /// Whether the pass would have found every difference that a full verification finds.
    pub(super) fn is_complete(self, result: &VerifiedPartition) -> bool {
        let has_read_all = result.unsampled_offsets == 0;
        match self {
            Reach::Range => false,
            Reach::Sample => has_read_all && result.unchecked_records == 0,
            Reach::Full => has_read_all,
        }
    }
}

/// Whether the copy had at least 90 % of the source's offsets. Under load it never has all.
pub(super) fn is_nearly_complete(uncopied: i64, at_source: Range<i64>) -> bool {
    uncopied <= (at_source.end - at_source.start).max(0) / 10
}

fn is_caught_up(result: &VerifiedPartition) -> bool {
    let end = result.source_end_offset;
    is_nearly_complete(end - result.end_offset, result.source_start_offset..end)
}

/// Whether nothing was compared, although the source has records.
fn has_missed_all(result: &VerifiedPartition) -> bool {
    let has_records = result.source_start_offset < result.source_end_offset;
    has_records && result.batches == 0 && result.compacted_batches == 0
}

/// Whether a sample has left out the whole copy, although nothing kept it from reading.
pub(super) fn is_left_out(result: &VerifiedPartition) -> bool {
    let could_read = result.error_code == 0 && is_caught_up(result);
    could_read && result.unsampled_offsets > 0 && has_missed_all(result)
}

impl Outcomes {
    /// The counts of a pass over this many partitions.
    pub(super) fn counts(&self, partitions: usize) -> VerifiedCounts {
        let count = |outcome| self.0.values().filter(|found| **found == outcome).count() as i32;
        VerifiedCounts {
            equal: count(Outcome::Equal),
            partly_equal: count(Outcome::PartlyEqual),
            different: count(Outcome::Different),
            uncompared: partitions.saturating_sub(self.0.len()) as i32,
            share: Share::default(),
        }
    }

    pub(super) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.0.keys().copied().collect()
    }

    /// A partition that could not be compared has no outcome, and neither has a match of a copy
    /// that had not caught up, or of a range or a sample without records.
    ///
    /// Guards M-99.
    pub(super) fn add(&mut self, image: &Image, results: &[VerifiedPartition], reach: Reach) {
        self.0.extend(results.iter().filter_map(|it| {
            let outcome = match it.error_code {
                _ if !it.differences.is_empty() => Outcome::Different,
                0 if !is_caught_up(it) => return None,
                0 if reach.is_complete(it) => Outcome::Equal,
                0 if has_missed_all(it) => return None,
                0 => Outcome::PartlyEqual,
                _ => return None,
            };
            let topic_id = image.topic(&it.topic)?.id;
            Some((TopicIdPartition::new(topic_id, it.partition_index), outcome))
        }));
    }
}

/// What is known about one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verified {
    /// When it was last compared, in epoch ms.
    pub at_ms: i64,
    /// Whether a difference was found, and no complete comparison has matched since.
    pub differs: bool,
    /// Whether the log was truncated since, so that it may have other records now.
    pub is_outdated: bool,
}

/// The records up to `next_offset`, as read under one leadership.
#[derive(Default)]
struct Index {
    led: Option<LedPartition>,
    next_offset: i64,
    partitions: HashMap<TopicIdPartition, Verified>,
}

impl Index {
    fn apply(&mut self, record: Record) {
        for (topic_id, outcomes) in record.topics {
            for (partition, outcome) in outcomes {
                let key = TopicIdPartition::new(Uuid(topic_id), partition);
                let known = self.partitions.entry(key).or_default();
                known.at_ms = record.at_ms;
                known.is_outdated = false;
                known.differs = match outcome {
                    Outcome::PartlyEqual => known.differs,
                    _ => outcome == Outcome::Different,
                };
            }
        }
    }

    /// Events are queued, so a truncation can follow a later verification in the log.
    fn apply_truncation(&mut self, event: &MirrorEventValue, image: &Image) {
        let Some(topic) = image.topic(&event.topic) else {
            return;
        };
        for partition in &event.partitions {
            let key = TopicIdPartition::new(topic.id, *partition);
            if let Some(known) = self.partitions.get_mut(&key) {
                known.is_outdated |= known.at_ms < event.time_ms;
            }
        }
    }

    /// Blocks on disk.
    fn catch_up(
        &mut self,
        store: &dyn Store,
        led: LedPartition,
        image: &Image,
    ) -> Result<(), MirrorError> {
        if self.led != Some(led) {
            *self = Index::default();
            self.led = Some(led);
        }
        let (start, end) = store.bounds(led)?;
        self.next_offset = self.next_offset.max(start);
        let truncation = EventKind::Cut.name();
        while self.next_offset < end {
            let chunk = store.read(led, self.next_offset, READ_BYTES)?;
            for stored in &chunk.records {
                let Some(value) = &stored.value else { continue };
                if stored.key == KEY
                    && let Ok(record) = postcard::from_bytes(value)
                {
                    self.apply(record);
                } else if str::from_utf8(&stored.key).is_ok()
                    && let Some(event) = decode::<MirrorEventValue>(value)
                    && event.kind == truncation
                {
                    self.apply_truncation(&event, image);
                }
            }
            self.next_offset = chunk.next_offset.max(self.next_offset + 1);
        }
        Ok(())
    }
}

/// Writes results from any broker, and reads them on the leader of the history.
pub(crate) struct Results {
    history: Arc<HistoryLog>,
    index: Mutex<Index>,
}

impl Results {
    pub(crate) fn new(history: Arc<HistoryLog>) -> Arc<Results> {
        let index = Mutex::default();
        Arc::new(Results { history, index })
    }

    pub(super) async fn write(&self, outcomes: &Outcomes, at_ms: i64) -> Result<(), MirrorError> {
        for chunk in Vec::from_iter(&outcomes.0).chunks(PARTITIONS_PER_RECORD_MAX) {
            let mut topics = BTreeMap::<_, Vec<_>>::new();
            for (key, outcome) in chunk {
                let of_topic = topics.entry(key.topic_id.0).or_default();
                of_topic.push((key.partition, **outcome));
            }
            let value = postcard::to_vec(&Record { at_ms, topics }).map_err(unavailable)?;
            let record = (Bytes::from_static(KEY), value.into());
            self.history.write_records(vec![record]).await?;
        }
        Ok(())
    }

    /// The partitions of existing topics. Fails unless this broker leads the history.
    pub(crate) async fn read(
        self: &Arc<Self>,
        image: Arc<Image>,
    ) -> Result<HashMap<TopicIdPartition, Verified>, MirrorError> {
        let ((store, led), own) = (self.history.local_replica()?, self.clone());
        blocking(move || {
            let index = own.index.try_lock_for(INDEX_WAIT_MAX);
            let mut index = index.ok_or_else(|| unavailable("the history is being loaded"))?;
            index.catch_up(&*store, led, &image)?;
            let exists = |key: &TopicIdPartition| image.topic_by_id(&key.topic_id).is_some();
            index.partitions.retain(|key, _| exists(key));
            Ok(index.partitions.clone())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_lacks_most_of_the_source_has_not_caught_up() {
        let is_caught_up = |source: std::ops::Range<i64>, end_offset| {
            is_caught_up(&VerifiedPartition {
                source_start_offset: source.start,
                source_end_offset: source.end,
                end_offset,
                ..Default::default()
            })
        };
        assert!(is_caught_up(0..0, 0) && is_caught_up(7..7, 7) && is_caught_up(0..30_000, 29_900));
        assert!(!is_caught_up(0..30_000, 0) && !is_caught_up(90_000..100_000, 95_000));
    }

    #[test]
    fn a_sample_that_leaves_records_unchecked_is_not_complete() {
        let scope = |sample_ppm, from_offset| VerifyMirrorRequest {
            sample_ppm,
            from_offset,
            ..Default::default()
        };
        for (scope, unsampled_offsets, unchecked_records, expected) in [
            (scope(ALL_PPM, -1), 0, 0, true),
            // A full verification does not check transaction markers that compaction has removed.
            (scope(ALL_PPM, -1), 0, 3, true),
            (scope(ALL_PPM, -1), 1, 0, false),
            (scope(ALL_PPM, 1), 0, 0, false),
            (scope(ALL_PPM - 1, -1), 0, 0, true),
            (scope(ALL_PPM - 1, -1), 0, 1, false),
            (scope(ALL_PPM - 1, -1), 1, 0, false),
            (scope(ALL_PPM - 1, 1), 0, 0, false),
        ] {
            let result = VerifiedPartition {
                unsampled_offsets,
                unchecked_records,
                ..Default::default()
            };
            let is_complete = Reach::of(&scope).is_complete(&result);
            assert_eq!(is_complete, expected, "{scope:?} {result:?}");
        }
    }

    #[test]
    fn a_pass_that_has_left_out_every_record_has_no_outcome() {
        let topic = tarn_wire::messages::TopicRecord {
            name: "t".into(),
            topic_id: Uuid([7; 16]),
            ..Default::default()
        };
        let image = Image::default().apply(&[topic.into()], 0, 1).unwrap().0;
        for (reach, end_offset, unsampled_offsets, batches, expected) in [
            (Reach::Range, 22, 0, 0, None),
            (Reach::Sample, 22, 22, 0, None),
            // A budget has chosen the windows.
            (Reach::Full, 22, 22, 0, None),
            (Reach::Full, 22, 21, 1, Some(Outcome::PartlyEqual)),
            // The copy begins after the source's records, so nothing was left out.
            (Reach::Full, 22, 0, 0, Some(Outcome::Equal)),
            (Reach::Sample, 0, 0, 0, Some(Outcome::Equal)),
            (Reach::Range, 0, 0, 0, Some(Outcome::PartlyEqual)),
        ] {
            let result = VerifiedPartition {
                topic: "t".into(),
                end_offset,
                source_start_offset: 0,
                source_end_offset: end_offset,
                unsampled_offsets,
                batches,
                ..Default::default()
            };
            let mut outcomes = Outcomes::default();
            outcomes.add(&image, std::slice::from_ref(&result), reach);
            let outcome = outcomes.0.into_values().next();
            assert_eq!(outcome, expected, "{reach:?} {result:?}");
        }
    }

    #[test]
    fn only_a_complete_comparison_clears_a_difference() {
        let mut index = Index::default();
        let mut after = |at_ms, outcome| {
            let topics = [([7; 16], vec![(0, outcome)])].into();
            let stored = postcard::to_vec(&Record { at_ms, topics }).unwrap();
            index.apply(postcard::from_bytes(&stored).unwrap());
            let known = index.partitions[&TopicIdPartition::new(Uuid([7; 16]), 0)];
            (known.at_ms, known.differs)
        };
        assert_eq!(after(1, Outcome::PartlyEqual), (1, false));
        assert_eq!(after(2, Outcome::Different), (2, true));
        assert_eq!(after(3, Outcome::PartlyEqual), (3, true));
        assert_eq!(after(4, Outcome::Equal), (4, false));
    }
}
