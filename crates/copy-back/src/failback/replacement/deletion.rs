//! Decides whether a failback may replace a partition's log on Kafka, give that up, or delete the
//! old log. Pure.
//!
//! Guards M-42 and M-77.

use std::ops::Range;

use tarn_types::TimeMs;

use crate::copy::batches::TopicRules;
use crate::failback::checkpoint::{Checkpoint, Replacement};
use crate::failback::kafka_offset::KafkaOffset;

/// Why Kafka's log must stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("an earlier run has failed it back without this option")]
    AlreadyCopied,
    #[error("it keeps its offsets, which this option would change")]
    KeepsOffsets,
    #[error("its cleanup.policy is not delete on both clusters")]
    Compacted,
    #[error("Kafka's LogAppendTime would replace the timestamps of its whole log")]
    ReplacesTimestamps,
    #[error("an open transaction on Tarn hides which records are lost; let it end")]
    OpenTransaction,
    #[error("Kafka has older records than Tarn, below offset {0}, and may have their only copy")]
    OlderRecords(i64),
    #[error("the salvage does not have all of its lost records")]
    NotSaved,
    #[error("Kafka does not have the whole copy")]
    IncompleteCopy,
}

/// What a salvage has saved of a partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Saved {
    pub(crate) offsets: Range<i64>,
    pub(crate) records: i64,
}

/// Whether to replace a log. `is_provisional`: not all outcomes of transactions are known.
pub(crate) fn needs_replacement(
    state: &Checkpoint,
    rules: &TopicRules,
    is_provisional: bool,
) -> Result<bool, Objection> {
    // A table is reconciled instead.
    if rules.is_table || state.replacement.is_some() {
        return Ok(false);
    }
    // What applications have written since a failback is not lost.
    let copied_at = state.copy.map(|(first, _)| first).or(state.returned_at);
    let has_lost = state.kafka_only.records > 0
        && copied_at.is_none_or(|offset| state.kafka_only.from < offset);
    if is_provisional {
        Err(Objection::OpenTransaction)
    } else if !has_lost {
        Ok(false)
    } else if copied_at.is_some() || state.intent.is_some() {
        Err(Objection::AlreadyCopied)
    } else if rules.keeps_offsets {
        Err(Objection::KeepsOffsets)
    } else if rules.is_compacted {
        Err(Objection::Compacted)
    } else if !rules.keeps_timestamps {
        Err(Objection::ReplacesTimestamps)
    } else {
        Ok(true)
    }
}

/// Whether a replacement has left nothing on Kafka that a run must finish. `stored` is its
/// checkpoint on Tarn, and `current` also has what the run has read from Kafka since.
pub(crate) fn can_give_up(stored: &Checkpoint, current: &Checkpoint) -> bool {
    // After a complete copy, also an empty one, the groups may have been moved into it.
    let has_copied = stored.copy.is_some() || stored.returned_at.is_some();
    !has_copied && current.copy.is_none()
}

/// Whether both checkpoints have a replacement that deletes the same lost records.
pub(crate) fn is_same_replacement(one: &Checkpoint, other: &Checkpoint) -> bool {
    let both = one.replacement.zip(other.replacement);
    both.is_some_and(|(one, other)| one.lost == other.lost)
}

/// The offset that a group on Kafka has during a replacement. The end of the old log is the start
/// of the copy, and would pass for a translated offset. One offset lower is enough, so a group
/// repeats at most one record if the replacement is given up.
pub(crate) fn inside_old_log(state: &Checkpoint, offset: i64) -> i64 {
    match state.replacement {
        Some(replacement) => offset.min(replacement.old_end.get() - 1),
        None => offset,
    }
}

/// Whether Kafka's `retention.ms` allows it to delete a batch. Retention removes whole segments,
/// and those of the two clusters differ, so Kafka usually has expired records that Tarn lacks.
pub(crate) fn is_expired(max_timestamp: i64, retention_ms: Option<i64>, now: TimeMs) -> bool {
    let limit_ms = retention_ms.filter(|limit_ms| *limit_ms >= 0);
    max_timestamp >= 0 && limit_ms.is_some_and(|limit_ms| now.0 - max_timestamp > limit_ms)
}

impl Replacement {
    /// Fails unless each committed record from `kafka_start` on is either on Tarn or salvaged.
    pub(crate) fn check_covered(
        &self,
        kafka_start: KafkaOffset,
        saved: &Saved,
    ) -> Result<(), Objection> {
        if kafka_start < KafkaOffset::shared(self.complete_from) {
            return Err(Objection::OlderRecords(self.complete_from));
        }
        let is_saved = saved.records >= self.lost.records
            && saved.offsets.start <= self.lost.from.get()
            && saved.offsets.end >= self.lost.to.get();
        match is_saved || kafka_start >= self.lost.to {
            true => Ok(()),
            false => Err(Objection::NotSaved),
        }
    }

    /// The offset to which Kafka's log start may move.
    pub(crate) fn deletion(
        &self,
        kafka_start: KafkaOffset,
        saved: &Saved,
        has_whole_copy: bool,
    ) -> Result<KafkaOffset, Objection> {
        self.check_covered(kafka_start, saved)?;
        match has_whole_copy {
            true => Ok(self.old_end),
            false => Err(Objection::IncompleteCopy),
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_admin::failback_state::has_begun_deletion;

    use super::Objection::*;
    use super::*;
    use crate::copy::intent::Intent;
    use crate::failback::checkpoint::{KafkaOnly, ReplacementStage};

    /// The failover was at offset 100, and has lost 8 records.
    const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":0,
        "start":100,"next":{"offset":100,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":111,"kafkaOnly":{"records":8,"from":100,"to":110},"intent":null,
        "isResuming":false}"#;
    const RULES: TopicRules = TopicRules {
        max_batch_bytes: 1,
        merged_bytes_max: None,
        keeps_timestamps: true,
        stored_codec: None,
        is_compacted: false,
        is_table: false,
        keeps_offsets: false,
    };

    type Change = fn(&mut Checkpoint, &mut TopicRules);

    fn at(offset: i64) -> KafkaOffset {
        KafkaOffset::reported(offset)
    }

    fn uncopied() -> Checkpoint {
        serde_json::from_str(UNCOPIED).unwrap()
    }

    fn replacement() -> Replacement {
        Replacement {
            stage: ReplacementStage::Copying,
            lost: uncopied().kafka_only,
            old_end: at(111),
            complete_from: 20,
            bytes: 0,
        }
    }

    fn intent() -> Intent {
        Intent {
            end: uncopied().next,
            records: 1,
            digest: 0,
        }
    }

    #[test]
    fn only_a_log_with_lost_records_and_without_a_copy_is_replaced() {
        #[rustfmt::skip]
        let cases: [(Change, _); 12] = [
            (|_, _| (), Ok(true)),
            (|state, _| state.kafka_only.records = 0, Ok(false)),
            (|state, _| state.replacement = Some(replacement()), Ok(false)),
            (|state, _| state.returned_at = Some(at(100)), Ok(false)),
            (|state, _| state.copy = Some((at(90), at(100))), Ok(false)),
            (|state, _| state.returned_at = Some(at(111)), Err(AlreadyCopied)),
            (|state, _| state.copy = Some((at(111), at(112))), Err(AlreadyCopied)),
            (|state, _| state.intent = Some(intent()), Err(AlreadyCopied)),
            (|_, rules| rules.is_table = true, Ok(false)),
            (|_, rules| rules.is_compacted = true, Err(Compacted)),
            (|_, rules| rules.keeps_offsets = true, Err(KeepsOffsets)),
            (|_, rules| rules.keeps_timestamps = false, Err(ReplacesTimestamps)),
        ];
        for (index, (change, expected)) in cases.into_iter().enumerate() {
            let mut state = uncopied();
            let mut rules = RULES;
            change(&mut state, &mut rules);
            assert_eq!(
                needs_replacement(&state, &rules, false),
                expected,
                "{index}"
            );
        }
        assert_eq!(
            needs_replacement(&uncopied(), &RULES, true),
            Err(OpenTransaction)
        );
    }

    /// The copy begins at offset 20.
    fn replacing() -> Checkpoint {
        let mut state = uncopied();
        state.origin = Some(20);
        state.restart_as(replacement());
        state
    }

    #[test]
    fn a_replacement_is_given_up_only_while_kafka_has_none_of_it() {
        let copy = Some((at(111), at(112)));
        // The copy, the intent and the end of the copy as stored, and the copy that Kafka has.
        for (stored_copy, stored_intent, returned_at, on_kafka, expected) in [
            (None, None, None, None, true),
            (None, Some(intent()), None, None, true),
            (None, Some(intent()), None, copy, false),
            (copy, None, None, copy, false),
            // Kafka has lost the copy.
            (copy, None, None, None, false),
            // Tarn's log is empty.
            (None, None, Some(at(111)), None, false),
        ] {
            let stored = Checkpoint {
                copy: stored_copy,
                records: i64::from(stored_copy.is_some()),
                intent: stored_intent,
                returned_at,
                ..replacing()
            };
            let current = Checkpoint {
                copy: on_kafka,
                ..replacing()
            };
            assert_eq!(can_give_up(&stored, &current), expected, "{stored:?}");
            // The status cannot read Kafka, so an intent counts as a batch that Kafka may have.
            let (_, metadata) = stored.to_commit();
            let can_delete = !expected || stored_intent.is_some();
            assert_eq!(
                has_begun_deletion(&metadata),
                Some(can_delete),
                "{metadata}"
            );
        }
    }

    #[test]
    fn a_replacement_that_is_given_up_counts_its_lost_records_as_only_on_kafka() {
        let mut state = replacing();
        state.intent = Some(intent());
        state.expired = 5;
        state.give_up_replacement();
        assert_eq!(state, uncopied());

        let mut state = replacing();
        state.kafka_only = KafkaOnly {
            records: 2,
            from: at(111),
            to: at(113),
        };
        state.give_up_replacement();
        let all = KafkaOnly {
            records: 10,
            from: at(100),
            to: at(113),
        };
        assert_eq!(state.kafka_only, all);
    }

    #[test]
    fn a_replacement_differs_from_its_plan_if_it_is_new_or_has_other_lost_records() {
        let after_a_marker = Replacement {
            old_end: at(112),
            ..replacement()
        };
        let after_a_record = Replacement {
            lost: KafkaOnly {
                records: 9,
                from: at(100),
                to: at(112),
            },
            ..after_a_marker
        };
        for (planned, found, expected) in [
            (replacing(), replacement(), true),
            (replacing(), after_a_marker, true),
            (replacing(), after_a_record, false),
            (uncopied(), replacement(), false),
        ] {
            let mut current = uncopied();
            current.restart_as(found);
            let is_same = is_same_replacement(&planned, &current);
            assert_eq!(is_same, expected, "{planned:?} {found:?}");
        }
    }

    #[test]
    fn a_group_is_lowered_only_from_the_end_of_the_old_log() {
        for (offset, expected) in [(50, 50), (105, 105), (110, 110), (111, 110), (500, 110)] {
            assert_eq!(inside_old_log(&replacing(), offset), expected, "{offset}");
        }
    }

    #[test]
    fn a_batch_expires_only_by_a_known_timestamp_and_a_known_limit() {
        for (max_timestamp, retention_ms, expected) in [
            (899, Some(100), true),
            (900, Some(100), false),
            (i64::MAX, Some(0), false),
            (-1, Some(100), false),
            (1, Some(-1), false),
            (1, None, false),
        ] {
            let decision = is_expired(max_timestamp, retention_ms, TimeMs(1_000));
            assert_eq!(decision, expected, "{max_timestamp} {retention_ms:?}");
        }
    }

    #[test]
    fn a_failback_deletes_only_what_is_copied_or_salvaged() {
        for (kafka_start, offsets, records, has_whole_copy, expected) in [
            (20, 100..110, 8, true, Ok(111)),
            (50, 90..111, 9, true, Ok(111)),
            (19, 100..110, 8, true, Err(OlderRecords(20))),
            (20, 101..110, 8, true, Err(NotSaved)),
            (20, 100..109, 8, true, Err(NotSaved)),
            (20, 100..110, 7, true, Err(NotSaved)),
            (109, 0..0, 0, true, Err(NotSaved)),
            (110, 0..0, 0, true, Ok(111)),
            (20, 100..110, 8, false, Err(IncompleteCopy)),
        ] {
            let saved = Saved { offsets, records };
            let decision = replacement().deletion(at(kafka_start), &saved, has_whole_copy);
            assert_eq!(decision, expected.map(at), "{kafka_start} {saved:?}");
        }
    }
}
