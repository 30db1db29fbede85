//! The result of `--verify` as a table, as JSON and as an exit code. Pure.
//! Not here: what only two directories have (`offline`).

use std::time::Duration;

use serde_json::{Value, json};
use tarn_mirror::verify::{SIDES, Totals, difference_text};
use tarn_records::BatchHeader;
use tarn_wire::messages::verify_mirror_response::{BatchDifference, VerifiedPartition};

use crate::CliError;
use crate::mirrors::report::number;
use crate::mirrors::table::{span, table};

/// Partitions that are named on standard error; the JSON has all.
const NAMED_MAX: usize = 20;

/// The results of all partitions of one command.
pub(crate) struct Verified {
    /// Sorted by topic and partition.
    pub(crate) partitions: Vec<VerifiedPartition>,
    /// What the two logs are called.
    pub(super) sides: [&'static str; 2],
    elapsed_ms: i64,
}

impl Verified {
    pub(super) fn new(partitions: Vec<VerifiedPartition>, elapsed: Duration) -> Verified {
        let mut verified = Verified {
            partitions: Vec::new(),
            sides: SIDES,
            elapsed_ms: elapsed.as_millis() as i64,
        };
        verified.extend(partitions);
        verified
    }

    pub(super) fn extend(&mut self, more: Vec<VerifiedPartition>) {
        self.partitions.extend(more);
        self.partitions
            .sort_by(|a, b| (&a.topic, a.partition_index).cmp(&(&b.topic, b.partition_index)));
    }

    /// One line, without its end.
    pub(crate) fn summary(&self) -> String {
        Totals::of(&self.partitions).to_string()
    }

    pub(super) fn last_line(&self) -> String {
        format!(
            "Compared in {}: {}\n",
            span(self.elapsed_ms),
            self.summary()
        )
    }

    pub(super) fn table(&self) -> String {
        let heads = [
            "TOPIC",
            "PARTITION",
            "FROM",
            "TO",
            "SOURCE-END",
            "BATCHES",
            "BYTES",
            "RESULT",
        ];
        let rows = self.partitions.iter().map(|it| {
            [
                it.topic.to_string(),
                number(it.partition_index.into()),
                number(it.start_offset),
                number(it.next_offset),
                number(it.source_end_offset),
                number(it.batches),
                number(it.bytes),
                verdict(std::slice::from_ref(it)).into(),
            ]
        });
        table(heads, rows) + &self.last_line()
    }

    pub(crate) fn json(&self) -> Value {
        let partitions = self.partitions.iter().map(|it| {
            let mut all = json!({"topic": it.topic.as_str(), "partition": it.partition_index,
                "startOffset": it.start_offset, "endOffset": it.end_offset,
                "nextOffset": it.next_offset, "sourceStartOffset": it.source_start_offset,
                "sourceEndOffset": it.source_end_offset});
            add_counts(&mut all, std::slice::from_ref(it));
            all["difference"] = it
                .differences
                .first()
                .map(|it| self.difference_json(it))
                .into();
            all["errorMessage"] = it.error_message.as_deref().into();
            all
        });
        let mut all = json!({});
        add_counts(&mut all, &self.partitions);
        all["elapsedMs"] = self.elapsed_ms.into();
        all["partitions"] = partitions.collect();
        all
    }

    fn difference_json(&self, it: &BatchDifference) -> Value {
        let side = usize::try_from(it.side)
            .ok()
            .and_then(|side| self.sides.get(side));
        let mut all = json!({"offset": it.offset, "kind": it.kind.as_str(), "side": side,
            "text": it.text.as_str()});
        all[self.sides[0]] = header(&it.source_header);
        all[self.sides[1]] = header(&it.destination_header);
        all
    }

    /// # Errors
    /// Names what differs, with both headers, and what could not be compared.
    pub(crate) fn outcome(&self) -> Result<(), CliError> {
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
                let reason = it.error_message.as_deref().unwrap_or_default();
                let reason = reason.replace(char::is_control, " ");
                incomplete.push(format!("{name} could not be compared: {reason}"));
            }
        }
        let error = match (different.len(), incomplete.len()) {
            (0, 0) => return Ok(()),
            (0, _) => CliError::Failed,
            _ => CliError::Differs,
        };
        let mut lines = [different, incomplete].concat();
        if lines.len() > NAMED_MAX {
            let more = lines.split_off(NAMED_MAX).len();
            lines.push(format!("{more} more: see --json"));
        }
        Err(error(lines.join("\n")))
    }
}

pub(super) fn verdict(results: &[VerifiedPartition]) -> &'static str {
    match Totals::of(results) {
        Totals { different: 1.., .. } => "DIFFERENT",
        Totals {
            incomplete: 1.., ..
        } => "INCOMPLETE",
        _ => "NO_DIFFERENCE",
    }
}

fn add_counts(to: &mut Value, results: &[VerifiedPartition]) {
    let totals = Totals::of(results);
    to["result"] = verdict(results).into();
    to["batches"] = totals.batches.into();
    to["bytes"] = totals.bytes.into();
    to["compactedBatches"] = totals.compacted_batches.into();
    to["uncheckedRecords"] = totals.unchecked_records.into();
    to["deletedOffsets"] = totals.deleted_offsets.into();
    to["unsampledOffsets"] = totals.unsampled_offsets.into();
}

/// With the names that kafka-dump-log.sh has for the fields, where it has one.
fn header(bytes: &[u8]) -> Value {
    BatchHeader::parse(bytes).map_or(Value::Null, |it| {
        json!({"baseOffset": it.base_offset, "lastOffset": it.last_offset(),
            "count": it.record_count, "partitionLeaderEpoch": it.leader_epoch, "crc": it.crc,
            "size": it.size(), "attributes": it.attributes, "baseTimestamp": it.base_timestamp,
            "maxTimestamp": it.max_timestamp, "producerId": it.producer_id,
            "producerEpoch": it.producer_epoch, "baseSequence": it.base_sequence})
    })
}

fn header_line(bytes: &[u8]) -> String {
    let Value::Object(fields) = header(bytes) else {
        return "-".into();
    };
    let fields = fields
        .iter()
        .map(|(name, value)| format!("{name}: {value}"));
    fields.collect::<Vec<_>>().join(" ")
}
