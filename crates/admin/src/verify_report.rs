//! The result of comparing two sets of logs.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};
use tarn_mirror_model::verify::{SIDES, Totals, difference_text};
use tarn_records::BatchHeader;
use tarn_types::one_line;
use tarn_wire::ErrorCode;
use tarn_wire::messages::verify_mirror_response::{BatchDifference, VerifiedPartition};

use crate::error::AdminError;
use crate::format::as_text;

/// Maximum number of partitions that an error names.
const NAMED_MAX: usize = 20;

/// The outcome of a comparison, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Everything that was compared is equal.
    NoDifference,
    /// No difference was found, but a partition could not be compared to its end.
    Incomplete,
    /// The logs differ.
    Different,
}

impl Verdict {
    /// The worst outcome among `results`.
    pub fn of(results: &[VerifiedPartition]) -> Verdict {
        match Totals::of(results) {
            Totals { different: 1.., .. } => Verdict::Different,
            Totals {
                incomplete: 1.., ..
            } => Verdict::Incomplete,
            _ => Verdict::NoDifference,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::NoDifference => "NO_DIFFERENCE",
            Verdict::Incomplete => "INCOMPLETE",
            Verdict::Different => "DIFFERENT",
        })
    }
}

/// The results of all partitions of one verification.
#[derive(Debug, Clone)]
pub struct VerifyReport {
    /// Sorted by topic and partition.
    pub partitions: Vec<VerifiedPartition>,
    /// The names of the two sides.
    pub sides: [&'static str; 2],
    /// How long the comparison took.
    pub elapsed_ms: i64,
}

impl VerifyReport {
    /// A report that compares a source with a destination.
    pub fn new(partitions: Vec<VerifiedPartition>, elapsed: Duration) -> VerifyReport {
        let mut report = VerifyReport {
            partitions: Vec::new(),
            sides: SIDES,
            elapsed_ms: elapsed.as_millis() as i64,
        };
        report.extend(partitions);
        report
    }

    pub(crate) fn extend(&mut self, more: Vec<VerifiedPartition>) {
        self.partitions.extend(more);
        self.partitions
            .sort_by(|a, b| (&a.topic, a.partition_index).cmp(&(&b.topic, b.partition_index)));
    }

    /// The sums over all partitions.
    pub fn totals(&self) -> Totals {
        Totals::of(&self.partitions)
    }

    /// Fails all partitions if nothing was compared in any of them. Call it when the comparison
    /// began at an offset or in the future; with a start in the past, the topics were merely idle.
    pub fn reject_start_past_end(&mut self) {
        let is_empty = |it: &VerifiedPartition| {
            it.error_code == 0 && it.batches == 0 && it.start_offset >= it.next_offset
        };
        if self.partitions.iter().all(is_empty) {
            for partition in self
                .partitions
                .iter_mut()
                .filter(|it| it.differences.is_empty())
            {
                partition.error_code = ErrorCode::OFFSET_OUT_OF_RANGE.0;
                partition.error_message = Some("--from is past the end of the log".into());
            }
        }
    }

    /// Fails those of the `failed` partitions that lack records of the source.
    pub(crate) fn reject_uncopied(&mut self, failed: &BTreeSet<(String, i32)>) {
        for it in &mut self.partitions {
            let missing = it.source_end_offset.saturating_sub(it.end_offset);
            if missing > 0
                && it.error_code == 0
                && failed.contains(&(it.topic.to_string(), it.partition_index))
            {
                let missing = tarn_mirror_model::words::count(missing, "offset");
                let text = format!("it is FAILED and lacks {missing}; see its status");
                it.error_code = ErrorCode::OFFSET_NOT_AVAILABLE.0;
                it.error_message = Some(text.into());
            }
        }
    }

    /// Fails with what differs, including both batch headers, and what could not be compared.
    pub fn outcome(&self) -> Result<(), AdminError> {
        let (mut different, mut incomplete) = (Vec::new(), Vec::new());
        for it in &self.partitions {
            let name = match it.partition_index {
                ..0 => it.topic.to_string(),
                index => format!("{}-{index}", it.topic),
            };
            if let Some(difference) = it.differences.first() {
                let mut text = format!("{name} {}", difference_text(difference, self.sides));
                let headers = [&difference.source_header, &difference.destination_header];
                for (side, bytes) in self.sides.iter().zip(headers) {
                    text.push_str(&format!("\n  {side:<11} {}", header_line(bytes)));
                }
                different.push(text);
            } else if it.error_code != 0 {
                let reason = one_line(it.error_message.as_deref().unwrap_or_default());
                incomplete.push(format!("{name} could not be compared: {reason}"));
            }
        }
        let differs = !different.is_empty();
        let mut lines = [different, incomplete].concat();
        if lines.len() > NAMED_MAX {
            let more = lines.split_off(NAMED_MAX).len();
            lines.push(format!("{more} more: see --json"));
        }
        match differs {
            true => Err(AdminError::Differs(lines.join("\n"))),
            false => AdminError::unless_empty(lines),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Counts {
    #[serde(serialize_with = "as_text")]
    result: Verdict,
    batches: i64,
    bytes: i64,
    compacted_batches: i64,
    unchecked_records: i64,
    deleted_offsets: i64,
    unsampled_offsets: i64,
}

impl Counts {
    fn of(results: &[VerifiedPartition]) -> Counts {
        let totals = Totals::of(results);
        Counts {
            result: Verdict::of(results),
            batches: totals.batches,
            bytes: totals.bytes,
            compacted_batches: totals.compacted_batches,
            unchecked_records: totals.unchecked_records,
            deleted_offsets: totals.deleted_offsets,
            unsampled_offsets: totals.unsampled_offsets,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Partition<'a> {
    topic: &'a str,
    partition: i32,
    start_offset: i64,
    end_offset: i64,
    next_offset: i64,
    source_start_offset: i64,
    source_end_offset: i64,
    #[serde(flatten)]
    counts: Counts,
    difference: Option<Difference<'a>>,
    error_message: Option<&'a str>,
}

/// Serializes with the batch header of each side under that side's name.
struct Difference<'a>(&'a BatchDifference, [&'static str; 2]);

impl Serialize for Difference<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap;
        let Difference(it, sides) = self;
        let side = usize::try_from(it.side)
            .ok()
            .and_then(|side| sides.get(side));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("offset", &it.offset)?;
        map.serialize_entry("kind", it.kind.as_str())?;
        map.serialize_entry("side", &side)?;
        map.serialize_entry("text", it.text.as_str())?;
        map.serialize_entry(sides[0], &Header::parse(&it.source_header))?;
        map.serialize_entry(sides[1], &Header::parse(&it.destination_header))?;
        map.end()
    }
}

impl Serialize for VerifyReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Report<'a> {
            #[serde(flatten)]
            counts: Counts,
            elapsed_ms: i64,
            partitions: Vec<Partition<'a>>,
        }
        let partitions = self.partitions.iter().map(|it| Partition {
            topic: &it.topic,
            partition: it.partition_index,
            start_offset: it.start_offset,
            end_offset: it.end_offset,
            next_offset: it.next_offset,
            source_start_offset: it.source_start_offset,
            source_end_offset: it.source_end_offset,
            counts: Counts::of(std::slice::from_ref(it)),
            difference: it.differences.first().map(|it| Difference(it, self.sides)),
            error_message: it.error_message.as_deref(),
        });
        let report = Report {
            counts: Counts::of(&self.partitions),
            elapsed_ms: self.elapsed_ms,
            partitions: partitions.collect(),
        };
        report.serialize(serializer)
    }
}

/// The fields of a batch header, named as in kafka-dump-log.sh where it has a name.
struct Header([(&'static str, i64); 12]);

impl Header {
    fn parse(bytes: &[u8]) -> Option<Header> {
        let it = BatchHeader::parse(bytes).ok()?;
        Some(Header([
            ("baseOffset", it.base_offset),
            ("lastOffset", it.last_offset()),
            ("count", it.record_count.into()),
            ("partitionLeaderEpoch", it.leader_epoch.into()),
            ("crc", it.crc.into()),
            ("size", it.size() as i64),
            ("attributes", it.attributes.into()),
            ("baseTimestamp", it.base_timestamp),
            ("maxTimestamp", it.max_timestamp),
            ("producerId", it.producer_id),
            ("producerEpoch", it.producer_epoch.into()),
            ("baseSequence", it.base_sequence.into()),
        ]))
    }
}

impl Serialize for Header {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0)
    }
}

fn header_line(bytes: &[u8]) -> String {
    Header::parse(bytes).map_or("-".into(), |header| {
        header
            .0
            .map(|(name, value)| format!("{name}: {value}"))
            .join(" ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_partition_that_lacks_records_is_incomplete() {
        let result = |partition_index, source_end_offset| VerifiedPartition {
            topic: "t".into(),
            partition_index,
            end_offset: 2,
            source_end_offset,
            ..Default::default()
        };
        let (lagging, complete, lacking) = (result(0, 5), result(1, 2), result(2, 5));
        let mut report = VerifyReport::new(vec![lagging, complete, lacking], Duration::ZERO);
        report.reject_uncopied(&[1, 2].map(|it| ("t".to_owned(), it)).into());
        assert_eq!(
            report.outcome().unwrap_err().to_string(),
            "t-2 could not be compared: it is FAILED and lacks 3 offsets; see its status"
        );
    }
}
