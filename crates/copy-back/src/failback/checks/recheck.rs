//! Verifies a copy on Kafka again, before Tarn removes its originals without saving them. Changes
//! nothing.
//!
//! Each batch was compared with Tarn's records when it was copied, and Kafka never rewrites a
//! record. So it is enough that Kafka still serves those batches, with valid checksums.
//!
//! | What Kafka has done since | Result |
//! |---|---|
//! | Deleted the start of the log | No loss, because a mirror follows the log start offset |
//! | Compacted the log | No loss, because newer values have replaced the records |
//! | Lost the end of the log, perhaps with other records at those offsets now | A loss |
//! | Lost a segment, in a topic that is not compacted | A loss |
//!
//! Guards M-60.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_mirror_model::failback::is_failback_producer;
use tarn_records::BatchHeader;

use crate::copy::batches::Batch;
use crate::failback::run::lanes::{Lane, Lanes};
use crate::failback::run::partition::Partition;

/// The partitions of a lane that are read at a time. Each holds a fetch response.
const SCANNED_MAX: usize = 32;

/// What Kafka's log has at the offsets of a copy.
struct Remains {
    copy: Range<i64>,
    /// The offset after the last batch.
    next: i64,
    /// From this offset to `next`, no record is missing.
    complete_from: i64,
    /// Whether the last batch that is no marker belongs to an application.
    ends_with_other_records: bool,
    /// The offset after the last batch of the copy.
    copied_to: i64,
}

impl Remains {
    fn new(copy: Range<i64>) -> Remains {
        Remains {
            next: copy.start,
            complete_from: copy.start,
            ends_with_other_records: false,
            copied_to: copy.start,
            copy,
        }
    }

    /// Takes the batches in order.
    fn add(&mut self, header: &BatchHeader) {
        if header.record_count <= header.last_offset_delta {
            self.complete_from = header.next_offset();
        } else if header.base_offset > self.next {
            self.complete_from = header.base_offset;
        }
        self.next = header.next_offset();
        if !header.is_control() {
            self.ends_with_other_records = !is_failback_producer(header.producer_id);
            if !self.ends_with_other_records {
                self.copied_to = self.next;
            }
        }
    }

    /// Whether each copied record is still there, or was removed as the topic's configs intend.
    fn is_intact(&self, log_start: i64, is_compacted: bool) -> bool {
        if log_start >= self.copy.end {
            return true;
        }
        let is_complete = self.complete_from <= log_start && self.copied_to == self.copy.end;
        is_complete || (is_compacted && !self.ends_with_other_records)
    }
}

/// Fails unless Kafka still has the copies of the `unsaved` partitions.
pub(crate) async fn verify(lanes: &Lanes, unsaved: &BTreeSet<Key>) -> Result<()> {
    let unsaved = Arc::new(unsaved.clone());
    let verified = lanes.each(|lane| {
        let unsaved = unsaved.clone();
        async move { verify_lane(&lane, &unsaved).await }
    });
    verified.await.map(drop)
}

async fn verify_lane(lane: &Lane, unsaved: &BTreeSet<Key>) -> Result<()> {
    let mut partitions = Vec::from_iter(&lane.partitions);
    partitions.retain(|it| unsaved.contains(&it.key));
    for chunk in partitions.chunks(SCANNED_MAX) {
        let mut jobs = Vec::new();
        for partition in chunk {
            jobs.push(verify_partition(partition, &lane.kafka));
        }
        overlap(jobs).await?;
    }
    Ok(())
}

async fn verify_partition(partition: &Partition, kafka: &Brokers) -> Result<()> {
    let Some((first, end)) = partition.state.copy else {
        return Ok(());
    };
    let copy = first.get()..end.get();
    let mut remains = Remains::new(copy.clone());
    let add = |batch: &Batch| {
        remains.add(&batch.header);
        Ok(())
    };
    let log_start = partition.scan(kafka, copy, add).await?;
    if remains.is_intact(log_start, partition.rules.is_compacted) {
        return Ok(());
    }
    Err(AdminError::Differs(format!(
        "Kafka no longer has all copied records of {}, so mirroring was not resumed. Nothing was \
         truncated. Run the command again. If this error remains, raise mirror.cut.max.bytes, so \
         that Tarn saves them",
        label(&partition.key)
    )))
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::failback::COPYING_PRODUCERS;
    use tarn_records::{BatchBuilder, EndTxnMarker, end_transaction_marker};

    use super::*;

    /// `c` is a copied batch, `p` one that has lost a record, `a` one of an application, and `m` a
    /// marker. Each has the offset that follows, and `p` also the next one.
    fn header(word: &str) -> BatchHeader {
        let (kind, offset) = word.split_at(1);
        let copied = BatchBuilder::new().producer(COPYING_PRODUCERS << 32, 0, 0);
        let mut builder = match kind {
            "c" => copied,
            "p" => copied.last_offset_delta(1),
            _ => BatchBuilder::new(),
        };
        let abort = EndTxnMarker {
            committed: false,
            coordinator_epoch: 0,
        };
        let batch = match kind {
            "m" => end_transaction_marker(abort, 7, 0, 1).unwrap(),
            _ => builder.add(1, None, Some(b"v"), &[]).build().unwrap(),
        };
        let mut header = BatchHeader::parse(&batch).unwrap();
        header.base_offset = offset.parse().unwrap();
        header
    }

    #[test]
    fn only_retention_and_compaction_may_have_removed_records_that_are_not_saved() {
        // The copy had the offsets 10 to 13. The results are without and with compaction.
        for (log, log_start, expected) in [
            ("c10 c11 c12 c13", 10, [true, true]),
            ("c10 a11 m12 c13", 10, [true, true]),
            ("c12 c13", 12, [true, true]),
            ("", 14, [true, true]),
            ("c12 c13", 10, [false, true]),
            ("c10 c13", 10, [false, true]),
            ("p10 c12 c13", 10, [false, true]),
            ("c10 c11", 10, [false, true]),
            ("", 10, [false, true]),
            ("c10 c11 a12 a13", 10, [false, false]),
            ("c10 c11 a12 m13", 10, [false, false]),
            ("a13", 13, [false, false]),
        ] {
            let mut remains = Remains::new(10..14);
            for word in log.split_whitespace() {
                remains.add(&header(word));
            }
            let found = [false, true].map(|compacted| remains.is_intact(log_start, compacted));
            assert_eq!(found, expected, "{log} from {log_start}");
        }
    }
}
