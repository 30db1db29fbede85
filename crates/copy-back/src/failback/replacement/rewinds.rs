//! Finds the group offsets that go back on Kafka because lost records are deleted. Changes nothing.
//!
//! A group that is further on Kafka than on Tarn may have produced lost records, and then it must
//! process their input again. No request shows which topics a group writes to, so the rule applies
//! to every selected topic. A needless rewind repeats records, whereas a missing one loses results.
//!
//! The plan and the run use the same decision, and a translation rewinds only what it has listed.
//!
//! Guards M-76.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Group, Key, Result};
use tarn_client::Bound;
use tarn_mirror_model::words::subject;

use crate::copy::groups::Groups;
use crate::failback::checkpoint::{Checkpoint, ReplacementStage, translation_id};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::report::rows::{FailbackReport, GroupRewind};
use crate::failback::run::lanes::Lanes;
use crate::failback::spanning::{Placement, Spanning};

/// One partition of a failback that replaces any log.
struct Log<'a> {
    key: &'a Key,
    state: &'a Checkpoint,
    spanning: &'a Spanning,
    kafka_start: KafkaOffset,
}

impl Log<'_> {
    /// The rewind of a group with these committed offsets, if it has one. Pure.
    fn rewind(&self, group: &str, on_tarn: i64, on_kafka: KafkaOffset) -> Option<GroupRewind> {
        let target = match self.state.replacement {
            Some(replacement) => {
                // Until the groups are lowered, an offset at the end of the old log belongs to it.
                let is_in_old_log = match replacement.stage {
                    ReplacementStage::Planned => true,
                    ReplacementStage::Copying => on_kafka < replacement.old_end,
                    ReplacementStage::Deleted => false,
                };
                let first_copied = self.state.origin.unwrap_or(0);
                is_in_old_log.then_some(KafkaOffset::shared(on_tarn.max(first_copied)))?
            }
            None => self.appended_target(group, on_tarn, on_kafka)?,
        };
        // Beyond the part that both logs share, the group has read only lost records or markers.
        let read_to = on_kafka.min(KafkaOffset::shared(self.state.start));
        (target < read_to).then(|| GroupRewind {
            group: group.to_owned(),
            topic: self.key.0.to_string(),
            partition: self.key.1,
            from_offset: on_kafka.get(),
            to_offset: target.get(),
            repeated_records: read_to.since(target),
        })
    }

    /// Where a group may go back to in a log that is only appended to.
    fn appended_target(
        &self,
        group: &str,
        on_tarn: i64,
        on_kafka: KafkaOffset,
    ) -> Option<KafkaOffset> {
        let state = self.state;
        let copied_at = state.copy.map(|(first, _)| first).or(state.returned_at);
        let has_read_copy = copied_at.is_some_and(|offset| on_kafka > offset);
        let is_translated = state.translated.contains(&translation_id(group, on_tarn));
        // The group would also repeat the records that only Kafka has, whose results may stay.
        if state.kafka_only.records > 0 || has_read_copy || is_translated {
            return None;
        }
        match self.spanning.place(on_tarn, false) {
            Placement::Shared { offset, .. } => Some(offset.max(self.kafka_start)),
            Placement::InCopy => None,
        }
    }
}

impl Groups {
    /// The rewinds of the `wanted` groups, sorted. There is none unless a log is being replaced.
    pub(crate) async fn rewinds(
        &self,
        (tarn, kafka): (&Brokers, &Brokers),
        lanes: &Lanes,
        wanted: &(dyn Fn(&Group) -> bool + Sync),
    ) -> Result<Vec<GroupRewind>> {
        if lanes.replacing().await.is_empty() {
            return Ok(Vec::new());
        }
        let is_moved = |group: &Group| !group.is_share_group && wanted(group);
        let mut on_tarn = BTreeMap::new();
        for (group, offsets) in self.read_latest(tarn, &is_moved).await? {
            on_tarn.insert(group.id, offsets);
        }
        if on_tarn.is_empty() {
            return Ok(Vec::new());
        }
        let is_on_tarn = |group: &Group| !group.is_share_group && on_tarn.contains_key(&group.id);
        let on_kafka = self.read_latest(kafka, &is_on_tarn).await?;
        let states = lanes.map(|partition| (partition.state.clone(), partition.spanning.clone()));
        let states = states.await;
        let keys = Vec::from_iter(states.keys().cloned());
        let starts = kafka.offsets(&keys, Bound::LogStart).await?;
        let mut logs = BTreeMap::new();
        for ((key, (state, spanning)), start) in states.iter().zip(starts) {
            let log = Log {
                key,
                state,
                spanning,
                kafka_start: KafkaOffset::reported(start),
            };
            logs.insert(key, log);
        }
        let mut rewinds = Vec::new();
        for (group, offsets) in &on_kafka {
            for (key, (kafka_offset, _)) in offsets {
                if let Some(log) = logs.get(key)
                    && let Some((tarn_offset, _)) = on_tarn[&group.id].get(key)
                {
                    let kafka_offset = KafkaOffset::reported(*kafka_offset);
                    rewinds.extend(log.rewind(&group.id, *tarn_offset, kafka_offset));
                }
            }
        }
        rewinds.sort();
        Ok(rewinds)
    }
}

impl FailbackReport {
    /// Takes the rewinds that a translation is about to commit. Those of the first one replace the
    /// forecast. A run translates again if Tarn has got more records meanwhile.
    pub(crate) fn record_rewinds(&mut self, found: &[GroupRewind]) {
        let mut earlier = BTreeMap::new();
        for rewind in std::mem::take(&mut self.rewinds) {
            earlier.insert(rewind.position(), rewind);
        }
        for rewind in found {
            let mut rewind = rewind.clone();
            // The run has lowered an offset that was at the end of a replaced log.
            if let Some(earlier) = earlier.remove(&rewind.position()) {
                rewind.from_offset = rewind.from_offset.max(earlier.from_offset);
            }
            self.rewinds.push(rewind);
        }
        let has_translated = !self.groups.is_empty();
        if has_translated {
            self.rewinds.extend(earlier.into_values());
            self.rewinds.sort();
        }
    }

    /// A summary and a line for each rewind, for a plan or a result.
    pub fn rewind_notes(&self) -> Vec<String> {
        if self.rewinds.is_empty() {
            return Vec::new();
        }
        let groups = BTreeSet::from_iter(self.rewinds.iter().map(|rewind| &rewind.group));
        let mut notes = vec![format!(
            "{} back on Kafka and will process records again, because Tarn cannot see which \
             groups have produced the lost records.",
            subject(groups.len(), "group", ["goes", "go"])
        )];
        for rewind in &self.rewinds {
            notes.push(format!(
                "Group {} goes back in {}-{} from offset {} to {}",
                rewind.group, rewind.topic, rewind.partition, rewind.from_offset, rewind.to_offset
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::Str;

    use super::*;
    use crate::failback::checkpoint::{KafkaOnly, Replacement};
    use crate::failback::report::rows::{GroupOutcome, GroupTranslation};

    /// The failover was at offset 100, and has lost only a marker.
    const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":2,"producerId":3,"sequence":0,
        "start":100,"next":{"offset":100,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":101,"kafkaOnly":{"records":0,"from":0,"to":0},"intent":null,
        "isResuming":false}"#;
    const KAFKA_START: i64 = 5;

    fn at(offset: i64) -> KafkaOffset {
        KafkaOffset::reported(offset)
    }

    fn uncopied() -> Checkpoint {
        serde_json::from_str(UNCOPIED).unwrap()
    }

    fn lost() -> KafkaOnly {
        KafkaOnly {
            records: 10,
            from: at(100),
            to: at(110),
        }
    }

    /// The offset to which the group goes back, and the records that it repeats.
    fn decide(state: &Checkpoint, on_tarn: i64, on_kafka: KafkaOffset) -> Option<(i64, i64)> {
        let key = (Str::from("t"), 0);
        let spanning = Spanning::new(Vec::new(), state.start);
        let log = Log {
            key: &key,
            state,
            spanning: &spanning,
            kafka_start: at(KAFKA_START),
        };
        let rewind = log.rewind("g", on_tarn, on_kafka)?;
        assert_eq!(rewind.from_offset, on_kafka.get());
        Some((rewind.to_offset, rewind.repeated_records))
    }

    #[test]
    fn a_group_in_an_intact_topic_has_the_same_rewind_before_and_after_the_copy() {
        let copied = Checkpoint {
            copy: Some((at(101), at(121))),
            returned_at: Some(at(121)),
            ..uncopied()
        };
        for (on_tarn, on_kafka, expected) in [
            (10, 100, Some((10, 90))),
            (10, 101, Some((10, 90))),
            (0, 50, Some((KAFKA_START, 45))),
            (50, 50, None),
            (60, 50, None),
            (100, 101, None),
            (110, 101, None),
        ] {
            for state in [&uncopied(), &copied] {
                let found = decide(state, on_tarn, at(on_kafka));
                assert_eq!(found, expected, "{on_tarn} {on_kafka} {state:?}");
            }
        }
        assert_eq!(decide(&copied, 10, at(102)), None);
    }

    #[test]
    fn a_group_stays_after_its_translation_and_where_kafka_keeps_records_of_its_own() {
        let translated = Checkpoint {
            translated: [translation_id("g", 10)].into(),
            ..uncopied()
        };
        assert_eq!(decide(&translated, 10, at(100)), None);
        assert_eq!(decide(&translated, 11, at(100)), Some((11, 89)));
        let diverged = Checkpoint {
            kafka_only: lost(),
            ..uncopied()
        };
        assert_eq!(decide(&diverged, 10, at(100)), None);
    }

    #[test]
    fn a_group_in_a_replaced_log_goes_back_if_it_has_read_mirrored_records_only_on_kafka() {
        use ReplacementStage::{Copying, Deleted, Planned};
        for (stage, on_tarn, on_kafka, expected) in [
            (Planned, 90, 110, Some((90, 10))),
            (Copying, 90, 109, Some((90, 10))),
            (Planned, 90, 95, Some((90, 5))),
            (Planned, 0, 95, Some((20, 75))),
            (Planned, 100, 110, None),
            (Planned, 95, 90, None),
            // These offsets are translated ones.
            (Copying, 20, 110, None),
            (Deleted, 90, 180, None),
        ] {
            let mut state = uncopied();
            state.origin = Some(20);
            state.restart_as(Replacement {
                stage,
                lost: lost(),
                old_end: at(110),
                complete_from: 20,
                bytes: 0,
            });
            let found = decide(&state, on_tarn, at(on_kafka));
            assert_eq!(found, expected, "{stage:?} {on_tarn} {on_kafka}");
        }
    }

    fn rewind_of(group: &str, from_offset: i64) -> GroupRewind {
        GroupRewind {
            group: group.into(),
            topic: "mails".into(),
            partition: 0,
            from_offset,
            to_offset: 10,
            repeated_records: 90,
        }
    }

    #[test]
    fn the_result_keeps_the_former_offset_of_each_group_that_the_run_has_rewound() {
        let mut report = FailbackReport {
            rewinds: vec![rewind_of("advanced", 100), rewind_of("mailer", 100)],
            ..FailbackReport::default()
        };
        report.record_rewinds(&[rewind_of("mailer", 99)]);
        assert_eq!(report.rewinds, [rewind_of("mailer", 100)]);
        let line = "Group mailer goes back in mails-0 from offset 100 to 10";
        assert_eq!(report.rewind_notes()[1], line);

        report.groups.push(GroupTranslation {
            group: "mailer".into(),
            topic: "mails".into(),
            partition: 0,
            tarn_offset: 10,
            kafka_offset: 10,
            translated_offset: 10,
            exact: true,
            skipped_records: 0,
            passes_kafka_only: false,
            outcome: GroupOutcome::Committed,
        });
        report.record_rewinds(&[rewind_of("late", 50)]);
        let expected = [rewind_of("late", 50), rewind_of("mailer", 100)];
        assert_eq!(report.rewinds, expected);
    }
}
