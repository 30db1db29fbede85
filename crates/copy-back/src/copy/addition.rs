//! Measures what a copy will add to a partition of another cluster. Changes nothing.
//!
//! A long log can be estimated from samples. A caller that relies on an estimate must say so.

use std::collections::VecDeque;
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_records::{
    BatchView, Compression, DECOMPRESSED_BYTES_MAX_DEFAULT, RecordIter, RecordsError,
};

use super::batches::{Batch, Outgoing, TopicRules, pack};
use super::records;

/// What a plan reads of all partitions together before it takes samples.
pub(crate) const READ_BYTES: i64 = 16 << 20;
const FETCH_BYTES: i64 = 1 << 20;
const SAMPLE_BYTES: i64 = 64 << 10;
/// The samples of the part of a log that is not read.
const SAMPLES: i64 = 4;

/// What is appended to one replica of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Addition {
    pub(crate) records: i64,
    pub(crate) record_bytes: i64,
    /// The markers that pad the log.
    pub(crate) marker_bytes: i64,
    /// The markers and aborted records of the source, which are not copied.
    pub(crate) skipped_bytes: i64,
    /// A batch exceeds the target's limit only if it has a single record.
    pub(crate) largest_batch_bytes: i64,
    /// The oldest and the newest timestamp. A record without a timestamp does not count.
    pub(crate) timestamps_ms: Option<(i64, i64)>,
    /// Only a part of the log was read. The counts are scaled, and the extremes may be missing.
    pub(crate) is_estimate: bool,
    /// Some batches are compressed, so their size depends on how the copy divides the records.
    pub(crate) is_compressed: bool,
    /// The copy is more than 5% larger than its originals, because of the target's codec, or
    /// because small records get longer deltas in a merged batch.
    pub(crate) grows: bool,
}

impl Addition {
    /// The copy of the visible records from offset `from` on.
    pub(crate) fn packed(
        batches: &[Batch],
        from: i64,
        rules: &TopicRules,
    ) -> std::result::Result<Addition, RecordsError> {
        Addition::of(batches, pack(batches, from, (0, 0), rules)?)
    }

    /// The `packed` batches, which were made of the `originals`.
    pub(crate) fn of(
        originals: &[Batch],
        packed: VecDeque<Outgoing>,
    ) -> std::result::Result<Addition, RecordsError> {
        let mut addition = Addition::default();
        for outgoing in packed {
            let view = BatchView::first(&outgoing.bytes)?;
            let codec = view.header.compression()?;
            let payload = codec.decompress(view.payload(), DECOMPRESSED_BYTES_MAX_DEFAULT)?;
            addition.records += i64::from(outgoing.intent.records);
            addition.record_bytes += outgoing.stored_bytes;
            addition.largest_batch_bytes = addition.largest_batch_bytes.max(outgoing.stored_bytes);
            addition.is_compressed |= codec != Compression::None;
            for record in RecordIter::new(&view.header, payload.into()).without_headers() {
                addition.add_timestamp(record?.timestamp);
            }
        }
        let original_bytes = Addition::stored(originals).record_bytes;
        addition.grows = addition.record_bytes > original_bytes + original_bytes / 20;
        for batch in originals.iter().filter(|batch| !batch.is_visible) {
            addition.skipped_bytes += batch.bytes.len() as i64;
        }
        Ok(addition)
    }

    /// The size of batches as they are.
    pub(crate) fn stored(batches: &[Batch]) -> Addition {
        let mut addition = Addition::default();
        for batch in batches {
            addition.record_bytes += batch.bytes.len() as i64;
            if batch.is_visible {
                addition.records += i64::from(batch.header.record_count);
            }
        }
        addition
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.record_bytes.saturating_add(self.marker_bytes)
    }

    /// With a margin, because the copy can divide the records into other batches than the
    /// measurement.
    pub(crate) fn bytes_max(&self) -> i64 {
        self.bytes().saturating_add(self.record_bytes / 100)
    }

    pub(crate) fn include(&mut self, other: &Addition) {
        self.records = self.records.saturating_add(other.records);
        self.record_bytes = self.record_bytes.saturating_add(other.record_bytes);
        self.marker_bytes = self.marker_bytes.saturating_add(other.marker_bytes);
        self.skipped_bytes = self.skipped_bytes.saturating_add(other.skipped_bytes);
        self.largest_batch_bytes = self.largest_batch_bytes.max(other.largest_batch_bytes);
        self.is_estimate |= other.is_estimate;
        self.is_compressed |= other.is_compressed;
        self.grows |= other.grows;
        if let Some((oldest_ms, newest_ms)) = other.timestamps_ms {
            self.add_timestamp(oldest_ms);
            self.add_timestamp(newest_ms);
        }
    }

    pub(crate) fn add_timestamp(&mut self, time_ms: i64) {
        if time_ms >= 0 {
            let (oldest_ms, newest_ms) = self.timestamps_ms.unwrap_or((time_ms, time_ms));
            self.timestamps_ms = Some((oldest_ms.min(time_ms), newest_ms.max(time_ms)));
        }
    }

    /// The estimate for the offsets `whole`, given that this is the measurement of `sampled`.
    fn scaled(self, sampled: Range<i64>, whole: Range<i64>) -> Addition {
        let scale = |number: i64| {
            number.saturating_mul(whole.end - whole.start) / (sampled.end - sampled.start).max(1)
        };
        Addition {
            records: scale(self.records),
            record_bytes: scale(self.record_bytes),
            skipped_bytes: scale(self.skipped_bytes),
            is_estimate: true,
            ..self
        }
    }
}

/// How much of a log is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// About so many bytes, and then samples of the rest.
    Sample(i64),
    Whole,
}

/// Measures fetched batches, from the given offset on.
pub(crate) type Weigh<'a> =
    dyn Fn(&mut [Batch], i64) -> std::result::Result<Addition, RecordsError> + Sync + 'a;

/// Measures the `offsets` of a partition. Deleted offsets count as empty.
pub(crate) async fn measure(
    brokers: &Brokers,
    key: &Key,
    offsets: Range<i64>,
    depth: Depth,
    weigh: &Weigh<'_>,
) -> Result<Addition> {
    let mut bytes_left = match depth {
        Depth::Sample(bytes) => bytes,
        Depth::Whole => i64::MAX,
    };
    let mut total = Addition::default();
    // The distance between samples, once they have begun.
    let mut stride = None;
    let mut offset = offsets.start;
    while offset < offsets.end {
        if bytes_left <= 0 && stride.is_none() {
            stride = Some((offsets.end - offset) / SAMPLES + 1);
        }
        let max_bytes = bytes_left.clamp(SAMPLE_BYTES, FETCH_BYTES) as i32;
        let fetched = records::read(brokers, key, offset, max_bytes).await?;
        if let Some(log_start) = fetched.deleted_to {
            offset = log_start.max(offset + 1);
            continue;
        }
        let mut batches = fetched.batches;
        batches.retain(|batch| batch.header.base_offset < offsets.end);
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            break;
        };
        let end = last.header.next_offset();
        let stride_end = stride.map_or(end, |stride: i64| offsets.end.min(offset + stride));
        // A sample includes the whole of its first batch, so that its bytes match its offsets.
        let from = match end < stride_end {
            true => first.header.base_offset.min(offset),
            false => offset,
        };
        bytes_left -= Addition::stored(&batches).bytes();
        let part = weigh(&mut batches, from);
        let mut part = part.map_err(|error| records::unreadable_on(brokers, key, error))?;
        if end < stride_end {
            part = part.scaled(from..end, offset..stride_end);
        }
        total.include(&part);
        offset = end.max(stride_end);
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use tarn_records::BatchBuilder;

    use super::*;
    use crate::copy::batches;
    use crate::copy::batches::parse;
    use crate::copy::batches::tests::rules;

    /// A compressed batch with a record of 1,000 bytes for each timestamp.
    fn batch(timestamps_ms: &[i64]) -> Vec<Batch> {
        let value = vec![0_u8; 1_000];
        let mut builder = BatchBuilder::new().compression(Compression::Gzip);
        for time_ms in timestamps_ms {
            builder.add(*time_ms, None, Some(value.as_slice()), &[]);
        }
        batches::parse(&builder.build().unwrap().into(), &[]).unwrap()
    }

    fn packed(batches: &[Batch], from: i64, stored_codec: Option<Compression>) -> Addition {
        let rules = TopicRules {
            stored_codec,
            ..rules(1 << 20)
        };
        Addition::packed(batches, from, &rules).unwrap()
    }

    #[test]
    fn only_the_copied_records_count_and_an_absent_timestamp_is_not_old() {
        let batches = batch(&[5, -1, 70, 30, -1]);
        for (from, records, timestamps_ms) in [
            (0, 5, Some((5, 70))),
            (1, 4, Some((30, 70))),
            (4, 1, None),
            (5, 0, None),
        ] {
            let addition = packed(&batches, from, None);
            assert_eq!(addition.records, records);
            assert_eq!(addition.timestamps_ms, timestamps_ms);
        }
    }

    #[test]
    fn the_size_is_that_which_the_target_stores() {
        let mut batches = batch(&[1, 2, 3]);
        for (codec, grows, expected) in [
            (None, false, 1..200),
            (Some(Compression::Gzip), false, 1..200),
            (Some(Compression::Zstd), false, 1..200),
            (Some(Compression::Snappy), true, 200..400),
            (Some(Compression::None), true, 3_000..3_200),
        ] {
            let found = packed(&batches, 0, codec);
            assert_eq!(found.grows, grows, "{codec:?}");
            assert!(expected.contains(&found.bytes()), "{codec:?} {found:?}");
        }
        batches[0].is_visible = false;
        let aborted = packed(&batches, 0, None);
        assert_eq!(aborted.bytes(), 0);
        assert_eq!(aborted.skipped_bytes, batches[0].bytes.len() as i64);
    }

    /// A batch for each codec and number of records, whose values have this size.
    fn log_of(shapes: &[(Compression, usize, usize)]) -> Vec<Batch> {
        let mut log = Vec::new();
        let mut end = 0;
        for &(codec, records, value_bytes) in shapes {
            let value = vec![b'x'; value_bytes];
            let mut builder = BatchBuilder::new().base_offset(end).compression(codec);
            for _ in 0..records {
                builder.add(end, None, Some(value.as_slice()), &[]);
            }
            end += records as i64;
            log.extend(builder.build().unwrap());
        }
        parse(&log.into(), &[]).unwrap()
    }

    #[test]
    fn alternating_codecs_are_merged_and_do_not_grow() {
        for (small, large) in [
            (Compression::None, Compression::Zstd),
            (Compression::None, Compression::Gzip),
            (Compression::Snappy, Compression::Zstd),
            (Compression::Lz4, Compression::Gzip),
        ] {
            let log = log_of(&[(small, 1, 2), (large, 10, 10_000)].repeat(8));
            let packed = pack(&log, 0, (9, 0), &rules(1 << 20)).unwrap();
            assert_eq!(packed.len(), 1, "{small:?} {large:?}");
            let header = BatchView::first(&packed[0].bytes).unwrap().header;
            assert_eq!(header.compression().unwrap(), large);
            let original = Addition::stored(&log).bytes();
            assert!(packed[0].stored_bytes <= original, "{small:?} {large:?}");
        }
    }

    #[test]
    fn only_small_records_grow_by_their_deltas_in_a_merged_batch() {
        for (value_bytes, grows) in [(4, true), (100, false)] {
            let value = vec![0_u8; value_bytes];
            let mut log = Vec::new();
            for index in 0..100 {
                let mut builder = BatchBuilder::new().base_offset(60 * index);
                for _ in 0..60 {
                    builder.add(30_000 * index, None, Some(value.as_slice()), &[]);
                }
                log.extend(builder.build().unwrap());
            }
            let found = packed(&parse(&log.into(), &[]).unwrap(), 0, None);
            assert_eq!(found.grows, grows, "{found:?}");
        }
    }

    #[test]
    fn larger_deltas_do_not_prevent_a_merge() {
        let log = log_of(&[(Compression::None, 150, 100); 40]);
        assert_eq!(pack(&log, 0, (9, 0), &rules(1 << 20)).unwrap().len(), 1);
    }

    #[test]
    fn the_margin_and_an_estimate_apply_to_the_records_and_not_to_the_markers() {
        let sample = Addition {
            records: 10,
            record_bytes: 1_000,
            marker_bytes: 7,
            ..Addition::default()
        };
        assert_eq!(sample.bytes_max(), 1_017);
        let estimate = sample.scaled(95..105, 100..200);
        assert_eq!([estimate.records, estimate.bytes()], [100, 10_007]);
    }
}
