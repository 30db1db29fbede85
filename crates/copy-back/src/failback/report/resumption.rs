//! What resuming costs the standby, and the sentences that say so in a plan and in a result.

use std::collections::BTreeMap;

use serde::Serialize;
use tarn_admin::cluster_plan::{ClusterPlan, ShortForm};
use tarn_admin::{some_of, span};
use tarn_mirror_model::words::count;

/// For a run that only finishes what an interrupted one has begun.
pub(crate) const UNMEASURED_RESULT: &str = "\
Tarn has truncated what was written to it since the failover. The standby is incomplete until it
has copied those records again from Kafka; tarn mirror status and tarn mirror check show that.";

const HAS_ROOM: &str = "There is room to save what was written since the failover.";

/// What the truncation removes from Tarn when mirroring resumes. Until the mirror has copied those
/// records again, only Kafka has them. While applications write to Tarn, the figures grow.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Resumption {
    /// An upper bound of the truncated records, because it includes markers. It also includes the
    /// late records.
    pub records: i64,
    #[serde(skip)]
    pub(crate) records_by_topic: BTreeMap<String, i64>,
    /// Their size.
    pub bytes: i64,
    /// An estimate of the time that the busiest broker needs to copy its share again.
    pub seconds: i64,
    /// The rate of each broker on which that estimate is based.
    pub bytes_per_second: i64,
    /// Whether that rate is `mirror.throttled.rate`. Otherwise it is an assumption.
    pub is_throttled: bool,
    /// The partitions whose copied records do not fit among the saved ones. They are verified on
    /// Kafka again instead.
    pub unsaved_partitions: usize,
    /// An upper bound of the records that Tarn has accepted since the copy, and that are not copied
    /// because the applications use Kafka. They are always saved.
    pub late_records: i64,
    /// The topics that have such records.
    pub late_topics: Vec<String>,
}

impl Resumption {
    /// The lines of a plan, also of one that does not resume mirroring yet.
    pub fn plan_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.records > 0 {
            notes.push(self.standby_note());
        }
        if self.records > self.late_records {
            notes.push(match self.unsaved_partitions {
                0 => HAS_ROOM.into(),
                partitions => format!(
                    "The copied records of {} will not be saved, because they exceed \
                     mirror.cut.max.bytes or the free disk space. The command that resumes \
                     mirroring verifies them on Kafka again first.",
                    count(partitions, "partition")
                ),
            });
        }
        if self.late_records > 0 {
            notes.push(format!(
                "Tarn has up to {} that Kafka lacks, in: {}. The applications use Kafka, so these \
                 records are not copied. Tarn saves them, and the command exits with 3. Records \
                 that Tarn accepts after this plan are truncated and saved too.",
                count(self.late_records, "record"),
                some_of(&self.late_topics)
            ));
        }
        notes
    }

    fn standby_note(&self) -> String {
        format!(
            "When mirroring resumes, Tarn truncates {}. They have no standby until Tarn has \
             copied them again{}.",
            self.amount(),
            self.duration()
        )
    }

    /// A run that resumes mirroring has the truncated records in its plan. No other run truncates.
    pub(crate) fn abridge_notes(&self, plan: &mut ClusterPlan, resumes: bool) {
        let short = "The truncated records have no standby until Tarn has copied them again.";
        let form = match resumes {
            true => ShortForm::Sentence(short.to_owned()),
            false => ShortForm::Omitted,
        };
        plan.abridge(&self.standby_note(), form);
        plan.abridge(HAS_ROOM, ShortForm::Omitted);
    }

    /// As [`Resumption::result_notes`], in one line if Tarn has saved and copied every record.
    pub(crate) fn brief_result_notes(&self) -> Vec<String> {
        if self.records == 0 || self.late_records > 0 || self.unsaved_partitions > 0 {
            return self.result_notes();
        }
        vec![format!(
            "Tarn has saved and truncated up to {}. tarn mirror check shows when they are back.",
            count(self.records, "record")
        )]
    }

    /// The lines of a result, once mirroring has resumed.
    pub(crate) fn result_notes(&self) -> Vec<String> {
        if self.records == 0 {
            return Vec::new();
        }
        let mut notes = vec![format!(
            "Tarn has truncated {}. The standby is incomplete until it has copied them again from \
             Kafka{}. tarn mirror status and tarn mirror check show that.",
            self.amount(),
            self.duration()
        )];
        notes.push(match self.unsaved_partitions {
            0 => "The records that were written since the failover are saved.".into(),
            partitions => format!(
                "The copied records of {} were verified on Kafka again, and are not saved.",
                count(partitions, "partition")
            ),
        });
        if self.late_records > 0 {
            notes.push(format!(
                "That includes up to {} that Kafka lacks, and that Tarn cannot copy again. The \
                 numbers omit records that Tarn accepted while the topics were being added.",
                count(self.late_records, "record")
            ));
        }
        notes
    }

    fn amount(&self) -> String {
        let records = count(self.records, "record");
        format!("up to {records} ({})", count(self.bytes, "byte"))
    }

    fn duration(&self) -> String {
        let time = span(self.seconds.saturating_mul(1_000));
        let basis = match self.is_throttled {
            true => "the mirror.throttled.rate of",
            false => "an assumed",
        };
        let rate = count(self.bytes_per_second, "byte");
        format!(", which takes about {time} at {basis} {rate} a second for each broker")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_and_the_result_state_the_size_the_time_and_what_is_not_saved() {
        let resumption = Resumption {
            records: 5_001,
            bytes: 6_000_000,
            seconds: 60,
            bytes_per_second: 100_000,
            is_throttled: true,
            unsaved_partitions: 2,
            ..Resumption::default()
        };
        for notes in [resumption.plan_notes(), resumption.result_notes()] {
            let text = notes.join("\n");
            for words in [
                "up to 5001 records (6000000 bytes)",
                "about 1m00s at the mirror.throttled.rate of 100000 bytes a second",
                "The copied records of 2 partitions",
            ] {
                assert!(text.contains(words), "{text}");
            }
        }
        assert_eq!(Resumption::default().plan_notes(), [""; 0]);
    }
}
