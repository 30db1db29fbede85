//! What resuming costs the standby, and the sentences that say so in a plan and in a result.

use std::collections::BTreeMap;

use serde::Serialize;
use tarn_admin::{some_of, span};
use tarn_mirror_model::remedy::Command;
use tarn_mirror_model::words::count;

/// For a run that only finishes what an interrupted one has begun.
pub(crate) const UNMEASURED_RESULT: &str = "\
Tarn has truncated what was written to it since the failover. The standby is incomplete until it
has copied those records again from Kafka; tarn mirror status and tarn mirror check show that.";

/// What the truncation removes from Tarn when mirroring resumes. Until the mirror has copied those
/// records again, only Kafka has them. While applications write to Tarn, the figures grow.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Resumption {
    /// An upper bound of the truncated records, because it includes markers. It also includes the
    /// uncopied records.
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
    /// An upper bound of the records that are not copied, because their tables keep Kafka's values.
    /// They are always saved.
    pub uncopied_records: i64,
    /// The topics that have such records.
    pub uncopied_topics: Vec<String>,
}

impl Resumption {
    /// The lines of a plan.
    pub(crate) fn plan_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.records > 0 {
            notes.push(format!(
                "The truncated records have no standby until Tarn has copied them again, in about \
                 {}.",
                span(self.seconds.saturating_mul(1_000))
            ));
        }
        if self.records > self.uncopied_records && self.unsaved_partitions > 0 {
            notes.push(format!(
                "The copied records of {} will not be saved, because they exceed \
                 mirror.cut.max.bytes or the free disk space. They are verified on Kafka again \
                 before the truncation.",
                count(self.unsaved_partitions, "partition")
            ));
        }
        if self.uncopied_records > 0 {
            notes.push(format!(
                "Kafka keeps its tables of {}. Tarn copies none of their new records, of which it \
                 has up to {} now, and saves them in files.",
                some_of(&self.uncopied_topics),
                count(self.uncopied_records, "record")
            ));
        }
        notes
    }

    /// The lines of a result, once mirroring has resumed.
    pub(crate) fn result_notes(&self, mirror: &str) -> Vec<String> {
        if self.records == 0 {
            return Vec::new();
        }
        let verb = match self.unsaved_partitions {
            0 => "saved and truncated",
            _ => "truncated",
        };
        let mut notes = vec![format!(
            "Tarn has {verb} up to {}. tarn mirror check shows when they are back.",
            count(self.records, "record")
        )];
        if self.unsaved_partitions > 0 {
            notes.push(format!(
                "The copied records of {} were verified on Kafka again, and are not saved.",
                count(self.unsaved_partitions, "partition")
            ));
        }
        if self.uncopied_records > 0 {
            notes.push(format!(
                "Those files are the only copy of Tarn's new records of {}. To export them: {}",
                some_of(&self.uncopied_topics),
                Command::export_truncated(mirror)
            ));
        }
        notes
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
        for (notes, words) in [
            (resumption.plan_notes(), "again, in about 1m00s"),
            (
                resumption.result_notes("m"),
                "has truncated up to 5001 records",
            ),
        ] {
            let text = notes.join("\n");
            assert!(text.contains(words), "{text}");
            assert!(
                text.contains("The copied records of 2 partitions"),
                "{text}"
            );
        }
        assert_eq!(Resumption::default().plan_notes(), [""; 0]);
    }
}
