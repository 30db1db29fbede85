//! Measures what a copy will add to a partition of another cluster. Changes nothing.
//!
//! A long log can be estimated from samples. A caller that relies on an estimate must say so.

use std::ops::Range;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_records::{
    BatchView, Compression, DECOMPRESSED_BYTES_MAX_DEFAULT, HEADER_BYTES, RecordIter, RecordsError,
};

use super::batches::{Batch, TopicRules, pack};
use super::records;

/// What a plan reads of all partitions together before it takes samples.
pub(crate) const READ_BYTES: i64 = 16 << 20;
const FETCH_BYTES: i64 = 1 << 20;
const SAMPLE_BYTES: i64 = 64 << 10;
/// The samples of the part of a log that is not read.
const SAMPLES: i64 = 4;
/// The margin of an estimate. Samples can miss large records, so it is no guarantee.
const ESTIMATE_FACTOR: i64 = 4;

/// What is appended to one replica of a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Addition {
    pub(crate) records: i64,
    pub(crate) record_bytes: i64,
    /// The part of `record_bytes` that is known to be sent with each codec, by the codec's bits.
    pub(crate) codec_bytes: [i64; 5],
    /// What the records can need beyond `record_bytes` if the copy merges other batches than the
    /// measurement, or the target converts them.
    pub(crate) margin_bytes: i64,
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
    /// Some batches count as uncompressed, because the target converts them.
    pub(crate) grows: bool,
}

impl Addition {
    /// The copy of the visible records from offset `from` on. If the target `decompresses`, it
    /// stores the records uncompressed.
    pub(crate) fn packed(
        batches: &[Batch],
        from: i64,
        rules: &TopicRules,
        decompresses: bool,
    ) -> std::result::Result<Addition, RecordsError> {
        let mut addition = Addition::default();
        for batch in batches.iter().filter(|batch| !batch.is_visible) {
            addition.skipped_bytes += batch.bytes.len() as i64;
        }
        let mut stored_bytes = 0;
        for outgoing in pack(batches, from, (0, 0), rules)? {
            if rules.stored_codec.is_some() {
                stored_bytes += outgoing.stored_bytes;
            }
            let view = BatchView::first(&outgoing.bytes)?;
            let codec = view.header.compression()?;
            let payload = codec.decompress(view.payload(), DECOMPRESSED_BYTES_MAX_DEFAULT)?;
            let bytes = match decompresses {
                true => (HEADER_BYTES + payload.len()) as i64,
                false => outgoing.bytes.len() as i64,
            };
            addition.records += i64::from(outgoing.intent.records);
            addition.add_bytes(codec, bytes);
            addition.largest_batch_bytes = addition.largest_batch_bytes.max(bytes);
            for record in RecordIter::new(&view.header, payload.into()).without_headers() {
                addition.add_timestamp(record?.timestamp);
            }
        }
        let bytes_max = bound(batches, from, rules)?.max(stored_bytes);
        addition.margin_bytes = (bytes_max - addition.record_bytes).max(0);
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

    /// The most that the copy of batches needs, if any of them can be rebuilt. A batch that the
    /// target converts counts as uncompressed, plus what the codec can add.
    pub(crate) fn converted(
        batches: &[Batch],
        rules: &TopicRules,
    ) -> std::result::Result<Addition, RecordsError> {
        let mut addition = Addition::stored(batches);
        for batch in batches.iter().filter(|batch| batch.is_visible) {
            let codec = batch.header.compression()?;
            let bytes = batch.copy_bytes_max(rules)? as i64;
            let growth = bytes - batch.bytes.len() as i64;
            addition.record_bytes += growth;
            addition.largest_batch_bytes = addition.largest_batch_bytes.max(bytes);
            addition.grows |= growth > 0 && codec != Compression::None && rules.converts(codec);
        }
        Ok(addition)
    }

    /// Counts batches that are sent with `codec`.
    pub(crate) fn add_bytes(&mut self, codec: Compression, bytes: i64) {
        self.record_bytes += bytes;
        self.codec_bytes[usize::from(codec.bits())] += bytes;
    }

    /// The markers, and the batches that are sent with `codec`.
    pub(crate) fn bytes_with(&self, codec: Compression) -> i64 {
        self.codec_bytes[usize::from(codec.bits())].saturating_add(self.marker_bytes)
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.record_bytes.saturating_add(self.marker_bytes)
    }

    /// An upper bound, unless this is an estimate. It has a margin, because the copy can divide the
    /// records into other batches than the measurement.
    pub(crate) fn bytes_max(&self) -> i64 {
        let record_bytes = match self.is_estimate {
            true => self.record_bytes.saturating_mul(ESTIMATE_FACTOR),
            false => self.record_bytes.saturating_add(self.record_bytes / 100),
        };
        let bounded = self.record_bytes.saturating_add(self.margin_bytes);
        record_bytes.max(bounded).saturating_add(self.marker_bytes)
    }

    pub(crate) fn include(&mut self, other: &Addition) {
        self.records = self.records.saturating_add(other.records);
        self.record_bytes = self.record_bytes.saturating_add(other.record_bytes);
        for (bytes, more) in self.codec_bytes.iter_mut().zip(other.codec_bytes) {
            *bytes = bytes.saturating_add(more);
        }
        self.margin_bytes = self.margin_bytes.saturating_add(other.margin_bytes);
        self.marker_bytes = self.marker_bytes.saturating_add(other.marker_bytes);
        self.skipped_bytes = self.skipped_bytes.saturating_add(other.skipped_bytes);
        self.largest_batch_bytes = self.largest_batch_bytes.max(other.largest_batch_bytes);
        self.is_estimate |= other.is_estimate;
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
            codec_bytes: self.codec_bytes.map(scale),
            margin_bytes: scale(self.margin_bytes),
            skipped_bytes: scale(self.skipped_bytes),
            is_estimate: true,
            ..self
        }
    }
}

/// The most that [`pack`] makes of the batches, however they are fetched. It is 0 if none of them
/// is compressed, because their size then hardly depends on the fetches.
fn bound(
    batches: &[Batch],
    from: i64,
    rules: &TopicRules,
) -> std::result::Result<i64, RecordsError> {
    let is_copied = |batch: &&Batch| batch.is_visible && batch.header.last_offset() >= from;
    let is_plain = |batch: &Batch| matches!(batch.header.compression(), Ok(Compression::None));
    if batches.iter().filter(is_copied).all(is_plain) {
        return Ok(0);
    }
    let mut bytes = 0;
    for batch in batches.iter().filter(is_copied) {
        bytes += match batch.is_forwarded(from, rules)? {
            true => batch.bytes.len(),
            false => batch.copy_bytes_max(rules)?,
        };
    }
    Ok(bytes as i64)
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
        let mut part = weigh(&mut batches, from).map_err(|error| {
            let partition = label(key);
            let cluster = brokers.name;
            AdminError::Failed(format!("Cannot read {partition} on {cluster}: {error}"))
        })?;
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
    use std::collections::VecDeque;

    use tarn_records::BatchBuilder;

    use super::*;
    use crate::copy::batches::tests::{CODECS, Random, random_log, rules};
    use crate::copy::batches::{Outgoing, pack_selected, parse};
    use crate::copy::configs::TopicConfigs;
    use crate::copy::{batches, target};

    /// A compressed batch with a record of 1,000 bytes for each timestamp.
    fn batch(timestamps_ms: &[i64]) -> Vec<Batch> {
        let value = vec![0_u8; 1_000];
        let mut builder = BatchBuilder::new().compression(Compression::Gzip);
        for time_ms in timestamps_ms {
            builder.add(*time_ms, None, Some(value.as_slice()), &[]);
        }
        batches::parse(&builder.build().unwrap().into(), &[]).unwrap()
    }

    fn packed(batches: &[Batch], from: i64, decompresses: bool) -> Addition {
        let configs = TopicConfigs::default();
        let rules = target::rules(&configs, &configs, None);
        Addition::packed(batches, from, &rules, decompresses).unwrap()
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
            let addition = packed(&batches, from, false);
            assert_eq!(addition.records, records);
            assert_eq!(addition.timestamps_ms, timestamps_ms);
        }
    }

    #[test]
    fn the_size_is_that_which_the_target_stores() {
        let mut batches = batch(&[1, 2, 3]);
        assert!(packed(&batches, 0, false).bytes() < 1_000);
        assert!((3_000..3_200).contains(&packed(&batches, 0, true).bytes()));
        batches[0].is_visible = false;
        let aborted = packed(&batches, 0, true);
        assert_eq!(aborted.bytes(), 0);
        assert_eq!(aborted.skipped_bytes, batches[0].bytes.len() as i64);
    }

    #[test]
    fn sums_and_estimates_keep_the_size_of_each_codec() {
        let measured = packed(&batch(&[1, 2, 3]), 0, false);
        let mut sum = measured;
        sum.include(&measured);
        let estimate = measured.scaled(0..3, 0..30);
        for (addition, factor) in [(measured, 1), (sum, 2), (estimate, 10)] {
            let expected = measured.bytes() * factor;
            assert_eq!(addition.bytes_with(Compression::Gzip), expected);
            assert_eq!(addition.bytes_with(Compression::Zstd), 0);
        }
    }

    #[test]
    fn a_batch_that_the_target_may_convert_can_need_its_uncompressed_size() {
        let batches = batch(&[1, 2, 3]);
        for (compression, expected) in [
            ("producer", 1..1_000),
            ("uncompressed", 3_000..3_200),
            ("snappy", 3_700..3_900),
        ] {
            let mut configs = TopicConfigs::default();
            configs.insert(&"compression.type".into(), &compression.into(), true);
            let rules = target::rules(&configs, &configs, None);
            let outgoing = pack(&batches, 0, (0, 0), &rules).unwrap();
            let found = outgoing[0].stored_bytes;
            assert!(expected.contains(&found), "{compression} {found}");
        }
    }

    #[test]
    fn only_a_batch_with_another_codec_than_the_topic_counts_as_uncompressed() {
        let batches = batch(&[1, 2, 3]);
        for (codec, grows, expected) in [
            (None, false, 1..1_000),
            (Some(Compression::Gzip), false, 1..1_000),
            (Some(Compression::None), true, 3_000..3_200),
            (Some(Compression::Snappy), true, 3_700..3_900),
        ] {
            let rules = TopicRules {
                stored_codec: codec,
                ..rules(1 << 20)
            };
            let found = Addition::converted(&batches, &rules).unwrap();
            assert_eq!(found.grows, grows, "{codec:?}");
            assert!(expected.contains(&found.bytes()), "{codec:?} {found:?}");
        }
    }

    #[test]
    fn the_bound_of_a_failback_covers_the_frame_of_the_codec_of_the_target() {
        let log = log_of(&[(Compression::None, 1, 1)]);
        for codec in CODECS {
            let rules = TopicRules {
                keeps_compression: false,
                stored_codec: Some(codec),
                ..rules(1 << 20)
            };
            let real = Addition::stored(&log_of(&[(codec, 1, 1)])).bytes();
            let found = Addition::packed(&log, 0, &rules, false).unwrap();
            assert!(real <= found.bytes_max(), "{codec:?}");
        }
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

    /// The size on a target that gains nothing by converting a batch.
    fn stored_bytes(packed: &VecDeque<Outgoing>, target: Option<Compression>) -> i64 {
        let mut total = 0;
        for batch in packed {
            let view = BatchView::first(&batch.bytes).unwrap();
            let codec = view.header.compression().unwrap();
            total += match target.is_none_or(|target| target == codec) {
                true => batch.bytes.len(),
                false => HEADER_BYTES + codec.decompress(view.payload(), 1 << 24).unwrap().len(),
            };
        }
        total as i64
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
            assert!(
                stored_bytes(&packed, None) <= original,
                "{small:?} {large:?}"
            );
        }
    }

    #[test]
    fn larger_deltas_do_not_prevent_a_merge() {
        let log = log_of(&[(Compression::None, 150, 100); 40]);
        assert_eq!(pack(&log, 0, (9, 0), &rules(1 << 20)).unwrap().len(), 1);
    }

    #[test]
    fn a_copy_needs_at_most_the_predicted_bytes_however_it_is_fetched() {
        for seed in 0..100 {
            let random = &mut Random(seed);
            let (log, aborted, _) = random_log(random);
            let mut log = parse(&log, &aborted).unwrap();
            if seed % 2 == 0 {
                let shape = |_| {
                    (
                        CODECS[random.below(5)],
                        1 + random.below(9),
                        random.below(900),
                    )
                };
                log = log_of(&Vec::from_iter((0..12).map(shape)));
            }
            let target = CODECS.get(random.below(10)).copied();
            let rules = TopicRules {
                keeps_compression: target.is_none(),
                stored_codec: target,
                keeps_offsets: seed % 3 == 0,
                ..rules(1000 << random.below(8))
            };
            let mut as_log = 0;
            let mut as_table = 0;
            for fetch in log.chunks(1 + random.below(12)) {
                as_log += stored_bytes(&pack(fetch, 0, (9, 0), &rules).unwrap(), target);
                let selected = pack_selected(fetch, Some, (9, 0), &rules).unwrap();
                as_table += stored_bytes(&selected, target);
            }
            let undo = Addition::converted(&log, &rules).unwrap().bytes();
            assert!(as_log <= undo, "seed {seed}");
            assert!(rules.keeps_offsets || as_table <= undo, "seed {seed}");
            let decompresses = target == Some(Compression::None);
            let failback = Addition::packed(&log, 0, &rules, decompresses).unwrap();
            assert!(as_log <= failback.bytes_max(), "seed {seed}");
        }
    }

    #[test]
    fn an_estimate_has_a_wider_margin_than_a_measurement() {
        let sample = Addition {
            records: 10,
            record_bytes: 1_000,
            marker_bytes: 7,
            ..Addition::default()
        };
        assert_eq!(sample.bytes_max(), 1_017);
        let estimate = sample.scaled(95..105, 100..200);
        assert_eq!([estimate.records, estimate.bytes()], [100, 10_007]);
        assert_eq!(estimate.bytes_max(), 40_007);
    }
}
