//! Whether what two logs hold at the same offsets is of one history. Pure: bytes in, verdict out.
//!
//! Leader epochs, offsets, topic ids and cluster ids are numbers that a restored or re-made source
//! repeats; its records are not. A cleaner on either side may drop records, and some sources encode
//! their batches again for each Fetch. Neither changes the record at an offset.
//!
//! Guards F-3 and M-7: content decides between two histories.
//!
//! The last common batch is compared before any truncation, and before fetching continues after a
//! start, a reconnect or a change of the source's leader. An empty response proves nothing.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use tarn_records::{
    BatchHeader, BatchView, DECOMPRESSED_BYTES_MAX_DEFAULT, Record, RecordsError, records,
};

/// What a batch says of itself in an error text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchSummary {
    /// First and last offset.
    pub offsets: (i64, i64),
    /// Largest timestamp, epoch ms; −1 = none.
    pub timestamp: i64,
    /// Leader epoch.
    pub leader_epoch: i32,
}

impl BatchSummary {
    fn of(header: &BatchHeader) -> BatchSummary {
        BatchSummary {
            offsets: (header.base_offset, header.last_offset()),
            timestamp: header.max_timestamp,
            leader_epoch: header.leader_epoch,
        }
    }
}

impl fmt::Display for BatchSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((first, last), timestamp, epoch) = (self.offsets, self.timestamp, self.leader_epoch);
        write!(
            f,
            "offsets {first} to {last} (timestamp {timestamp}, leader epoch {epoch})"
        )
    }
}

/// Two batches that cannot be of one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    /// The local batch.
    pub ours: BatchSummary,
    /// What the source has there.
    pub theirs: BatchSummary,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the source has a different history: its records at {} do not match the mirrored ones \
             at {}; nothing was truncated. The source was restored from a backup, or its topic \
             was recreated. Tarn may have the only copy of its records. To keep them, fail over \
             the topic. To discard them and mirror the source's version, delete the destination \
             topic and add it again",
            self.theirs, self.ours
        )
    }
}

/// The verdict over one batch of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The batches have at least one record in common, and none that differs.
    Same,
    /// No offset has a record in both batches: no verdict.
    NothingLeft,
    /// The histories differ.
    Different(Difference),
}

/// Whether a cleaner may have removed records from the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalRecords {
    Complete,
    Compacted,
}

impl LocalRecords {
    pub(crate) fn of(log: &tarn_log::PartitionLog) -> LocalRecords {
        match log.may_be_compacted() {
            true => LocalRecords::Compacted,
            false => LocalRecords::Complete,
        }
    }
}

/// Compares a whole local batch with the first batch of `theirs`, at the offsets that both span.
///
/// # Errors
/// A text when one of both cannot be read. That includes an empty response, which proves nothing.
pub(crate) fn compare(ours: &Bytes, theirs: &Bytes, kept: LocalRecords) -> Result<Verdict, String> {
    let unreadable = |whose: &str, e: RecordsError| format!("{whose} batch cannot be read: {e}");
    let local = BatchHeader::parse(ours).map_err(|e| unreadable("our", e))?;
    if theirs.starts_with(ours.get(..local.size()).unwrap_or(ours)) {
        return Ok(Verdict::Same);
    }
    let remote = BatchHeader::parse(theirs).map_err(|e| unreadable("the source's", e))?;
    // Corruption is not divergence. Equal headers carry the CRC of the same original records.
    let check_crc = |batch: &Bytes| BatchView::first(batch)?.check_crc();
    if local == remote && (check_crc(ours).is_err() || check_crc(theirs).is_err()) {
        return Ok(Verdict::Same);
    }
    check_crc(ours).map_err(|e| unreadable("our", e))?;
    if remote.base_offset > local.last_offset() {
        return Ok(Verdict::NothingLeft);
    }
    check_crc(theirs).map_err(|e| unreadable("the source's", e))?;
    if remote.last_offset() < local.base_offset {
        return Err("the source returned a batch below the requested offset".into());
    }
    let different = Verdict::Different(Difference {
        ours: BatchSummary::of(&local),
        theirs: BatchSummary::of(&remote),
    });
    if is_another_write(&local, &remote) {
        return Ok(different);
    }
    let shared =
        local.base_offset.max(remote.base_offset)..local.next_offset().min(remote.next_offset());
    let ours = records_within(ours, &shared).map_err(|e| unreadable("our", e))?;
    let theirs = records_within(theirs, &shared).map_err(|e| unreadable("the source's", e))?;
    let is_same_kind = local.is_control() == remote.is_control();
    let mut verdict = Verdict::NothingLeft;
    for record in &theirs {
        match ours.binary_search_by_key(&record.offset, |it| it.offset) {
            Ok(at) if is_same_kind && is_same_record(&ours[at], record) => verdict = Verdict::Same,
            Err(_) if kept == LocalRecords::Compacted => {}
            _ => return Ok(different),
        }
    }
    Ok(verdict)
}

fn records_within(batch: &Bytes, offsets: &Range<i64>) -> Result<Vec<Record>, RecordsError> {
    records(batch, DECOMPRESSED_BYTES_MAX_DEFAULT)?
        .filter(|it| !matches!(it, Ok(record) if !offsets.contains(&record.offset)))
        .collect()
}

/// Whether two batches cover the same offsets.
pub fn has_same_bounds(a: &BatchHeader, b: &BatchHeader) -> bool {
    (a.base_offset, a.last_offset_delta) == (b.base_offset, b.last_offset_delta)
}

/// Whether two batches with the same bounds name different leader epochs or producers. A source
/// that rebuilds batches may omit both, and neither is reliable in a batch with other bounds.
pub fn is_another_write(a: &BatchHeader, b: &BatchHeader) -> bool {
    let producer = |h: &BatchHeader| (h.producer_id, h.producer_epoch, h.base_sequence);
    let epochs_differ = a.leader_epoch.min(b.leader_epoch) >= 0 && a.leader_epoch != b.leader_epoch;
    let producers_differ = a.has_producer_id() && b.has_producer_id() && producer(a) != producer(b);
    has_same_bounds(a, b) && (epochs_differ || producers_differ)
}

/// The source has a batch at offsets that our log, which begins below and ends above, leaves out.
pub(crate) fn not_ours(theirs: &BatchHeader, next: &BatchHeader) -> Difference {
    Difference {
        ours: BatchSummary::of(next),
        theirs: BatchSummary::of(theirs),
    }
}

/// Whether everything that compaction keeps of a batch is the same in both.
pub fn may_be_compacted(ours: &BatchHeader, theirs: &BatchHeader) -> bool {
    let kept = |h: &BatchHeader| {
        (
            (h.base_offset, h.last_offset_delta, h.leader_epoch),
            (h.producer_id, h.producer_epoch, h.base_sequence),
            (h.is_control(), h.is_transactional()),
        )
    };
    kept(ours) == kept(theirs) && theirs.record_count <= ours.record_count
}

/// Whether two records are equal, however they are batched.
pub fn is_same_record(a: &Record, b: &Record) -> bool {
    (a.offset, a.timestamp, &a.key, &a.value, &a.headers)
        == (b.offset, b.timestamp, &b.key, &b.value, &b.headers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tarn_records::{BatchBuilder, Compression};

    use super::*;

    fn compare(ours: &Bytes, theirs: &Bytes) -> Result<Verdict, String> {
        super::compare(ours, theirs, LocalRecords::Complete)
    }

    fn batch(base: i64, epoch: i32, values: &[(i32, &str)]) -> Bytes {
        let mut builder = BatchBuilder::new()
            .base_offset(base)
            .leader_epoch(epoch)
            .last_offset_delta(9);
        for &(delta, value) in values {
            builder.add_at(
                delta,
                1_000 + i64::from(delta),
                None,
                Some(value.as_bytes()),
                &[],
            );
        }
        builder.build().unwrap().into()
    }

    #[test]
    fn equal_bytes_are_the_same_whatever_follows() {
        let ours = batch(50, 2, &[(0, "a"), (9, "b")]);
        let more = [&ours[..], b"the begin of the next"].concat().into();
        assert_eq!(compare(&ours, &more), Ok(Verdict::Same));
        assert!(compare(&ours, &Bytes::new()).is_err());
    }

    #[test]
    fn a_flipped_bit_on_either_side_is_never_another_history() {
        let intact = batch(50, 2, &[(0, "a"), (9, "b")]);
        for at in BatchHeader::CRC_FROM..intact.len() {
            let mut corrupt = intact.to_vec();
            corrupt[at] ^= 1;
            let corrupt = Bytes::from(corrupt);
            for verdict in [compare(&corrupt, &intact), compare(&intact, &corrupt)] {
                match at < tarn_records::HEADER_BYTES {
                    true => assert!(verdict.is_err(), "byte {at}: {verdict:?}"),
                    false => assert_eq!(verdict, Ok(Verdict::Same), "byte {at}"),
                }
            }
        }
    }

    #[test]
    fn after_both_cleaners_only_records_on_both_sides_count() {
        let ours = batch(50, 2, &[(4, "b"), (9, "c")]);
        let with = |values: &[(i32, &str)]| {
            super::compare(&ours, &batch(50, 2, values), LocalRecords::Compacted).unwrap()
        };
        assert_eq!(with(&[(0, "a"), (4, "b")]), Verdict::Same);
        assert_eq!(with(&[(0, "a")]), Verdict::NothingLeft);
        assert!(matches!(with(&[(4, "b"), (9, "x")]), Verdict::Different(_)));
    }

    #[test]
    fn other_records_or_other_numbers_are_another_history() {
        let ours = batch(50, 2, &[(0, "a"), (9, "b")]);
        for theirs in [
            batch(50, 2, &[(0, "a"), (9, "c")]),
            batch(50, 2, &[(0, "a"), (3, "b")]),
            batch(50, 3, &[(0, "a"), (9, "b")]),
            batch(45, 2, &[(5, "a"), (9, "b")]),
            batch(50, 2, &[(0, "a"), (3, "x"), (9, "b")]),
        ] {
            let verdict = compare(&ours, &theirs).unwrap();
            assert!(matches!(verdict, Verdict::Different(_)), "{verdict:?}");
        }
    }

    #[test]
    fn what_compaction_leaves_is_the_same() {
        let ours = batch(50, 2, &[(0, "a"), (4, "b"), (9, "c")]);
        assert_eq!(
            compare(&ours, &batch(50, 2, &[(4, "b")])),
            Ok(Verdict::Same)
        );
        assert_eq!(
            compare(&ours, &batch(50, 2, &[])),
            Ok(Verdict::NothingLeft),
            "emptied, which proves nothing"
        );
        assert_eq!(
            compare(&ours, &batch(60, 2, &[(0, "z")])),
            Ok(Verdict::NothingLeft)
        );
    }

    #[test]
    fn the_codec_may_be_another_one_after_compaction() {
        let mut rewritten = BatchBuilder::new()
            .base_offset(50)
            .leader_epoch(2)
            .last_offset_delta(9)
            .compression(Compression::Lz4);
        rewritten.add_at(4, 1_004, None, Some(b"b"), &[]);
        let ours = batch(50, 2, &[(0, "a"), (4, "b"), (9, "c")]);
        let theirs = rewritten.build().unwrap().into();
        assert_eq!(compare(&ours, &theirs), Ok(Verdict::Same));
    }

    #[test]
    fn the_text_names_offsets_and_timestamps_of_both() {
        let (ours, theirs) = (batch(50, 2, &[(9, "b")]), batch(50, 2, &[(8, "c")]));
        let Ok(Verdict::Different(difference)) = compare(&ours, &theirs) else {
            panic!("they differ");
        };
        let text = difference.to_string();
        assert!(text.contains("50 to 59 (timestamp 1008"), "{text}");
        assert!(text.contains("50 to 59 (timestamp 1009"), "{text}");
    }

    proptest! {
        #[test]
        fn any_bytes_are_no_panic(garbage in proptest::collection::vec(any::<u8>(), 0..200)) {
            let ours = batch(50, 2, &[(0, "a"), (9, "b")]);
            let mut like = ours.to_vec();
            for (at, byte) in garbage.iter().enumerate() {
                let index = at * 7 % like.len();
                like[index] ^= byte;
            }
            let _ = compare(&ours, &like.into());
            let _ = compare(&ours, &garbage.into());
        }
    }
}
