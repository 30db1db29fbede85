//! Turns the committed records of fetched batches into batches to produce. Pure.
//!
//! A batch gets the codec in which the target stores it, so its size is that which counts toward
//! `retention.bytes`.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use tarn_records::{
    BatchBuilder, BatchHeader, Compression, Crc32c, DECOMPRESSED_BYTES_MAX_DEFAULT, Record,
    RecordIter, RecordsError, crc32c,
};

use super::intent::{Intent, Position};

/// Batches are merged up to about this size, because a request holds one batch per partition.
pub(super) const BATCH_BYTES: usize = 1 << 20;
/// Compressed batches of this size are forwarded, not merged.
const FORWARD_BYTES: usize = 64 << 10;
/// The same for gzip, which costs more than the additional requests.
const FORWARD_GZIP_BYTES: usize = 4 << 10;
/// An upper bound of what a record or a header needs besides its keys and values.
const FIELD_OVERHEAD: usize = 32;

/// The most that a record needs in an uncompressed batch.
fn record_bytes_max(record: &Record) -> usize {
    let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
    let mut size = FIELD_OVERHEAD + len(record.key.as_deref()) + len(record.value.as_deref());
    for header in &record.headers {
        size += FIELD_OVERHEAD + header.key.len() + len(header.value.as_deref());
    }
    size
}

/// What a reconciliation appends to delete the key of `record`.
pub(crate) fn tombstone(record: Record, now_ms: i64) -> Record {
    Record {
        timestamp: now_ms,
        value: None,
        headers: Vec::new(),
        ..record
    }
}

pub(crate) struct Batch {
    pub(crate) header: BatchHeader,
    pub(crate) bytes: Bytes,
    /// Whether a read_committed consumer receives its records.
    pub(crate) is_visible: bool,
}

impl Batch {
    pub(crate) fn records(&self) -> Result<RecordIter, RecordsError> {
        tarn_records::records(&self.bytes, DECOMPRESSED_BYTES_MAX_DEFAULT)
    }

    /// The number of visible records at or above `offset`.
    pub(crate) fn count_from(&self, offset: i64) -> Result<i64, RecordsError> {
        if !self.is_visible || self.header.last_offset() < offset {
            return Ok(0);
        }
        if self.header.base_offset >= offset {
            return Ok(self.header.record_count.into());
        }
        let counts = self
            .records()?
            .map(|it| Ok(i64::from(it?.offset >= offset)));
        counts.sum()
    }

    pub(crate) fn end(&self) -> Position {
        Position {
            offset: self.header.next_offset(),
            epoch: self.header.leader_epoch,
        }
    }

    pub(crate) fn digest(&self, rules: &TopicRules) -> Result<u32, RecordsError> {
        let mut digest = Digest::new(rules);
        for record in self.records()? {
            digest.add(&record?);
        }
        Ok(digest.finish())
    }
}

/// The whole batches of a read_committed fetch. `aborted` has producer IDs and first offsets.
pub(crate) fn parse(bytes: &Bytes, aborted: &[(i64, i64)]) -> Result<Vec<Batch>, RecordsError> {
    let mut upcoming = aborted.to_vec();
    upcoming.sort_by_key(|(_, first_offset)| std::cmp::Reverse(*first_offset));
    let (mut aborting, mut batches) = (BTreeSet::new(), Vec::new());
    for view in tarn_records::batches(bytes) {
        let view = view?;
        view.check_crc()?;
        let header = view.header;
        while let Some((producer, _)) = upcoming.pop_if(|it| it.1 <= header.last_offset()) {
            aborting.insert(producer);
        }
        let is_aborted = header.is_transactional()
            && match header.is_control() {
                true => aborting.remove(&header.producer_id),
                false => aborting.contains(&header.producer_id),
            };
        batches.push(Batch {
            header,
            bytes: bytes.slice_ref(view.bytes),
            is_visible: !header.is_control() && !is_aborted && header.record_count > 0,
        });
    }
    Ok(batches)
}

/// What the configs of a topic mean for its copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicRules {
    /// The largest batch that Kafka accepts.
    pub(crate) max_batch_bytes: usize,
    /// A lower limit for the batches that are built from several.
    pub(crate) merged_bytes_max: Option<usize>,
    /// False if Kafka uses LogAppendTime.
    pub(crate) keeps_timestamps: bool,
    /// The codec to which Kafka converts batches, if it is known to have one.
    pub(crate) stored_codec: Option<Compression>,
    /// On either cluster.
    pub(crate) is_compacted: bool,
    /// It is compacted on Tarn, so applications read it as the latest value of each key.
    pub(crate) is_table: bool,
    /// The records of a batch must have consecutive offsets on Tarn.
    pub(crate) keeps_offsets: bool,
}

impl TopicRules {
    /// Leaves room for a codec that enlarges the records.
    fn merged_bytes(&self) -> usize {
        let limit = self.merged_bytes_max.unwrap_or(BATCH_BYTES);
        limit.min(self.max_batch_bytes).min(BATCH_BYTES) / 8 * 7
    }

    /// A fetch size whose uncompressed records fit one merged batch.
    pub(crate) fn fetch_bytes(&self) -> i32 {
        (self.merged_bytes() / 16 * 15).max(FORWARD_BYTES) as i32
    }

    fn converts(&self, codec: Compression) -> bool {
        self.stored_codec.is_some_and(|stored| stored != codec)
    }

    /// Unless the target has a codec, a merged batch gets the one with the highest rank among its
    /// records. So it never gets a codec that a broker or a consumer may not support.
    fn rank(codec: Compression) -> u8 {
        match codec {
            Compression::Zstd => 4,
            Compression::Gzip => 3,
            Compression::Lz4 => 2,
            Compression::Snappy => 1,
            Compression::None => 0,
        }
    }

    fn forwards(&self, header: &BatchHeader, codec: Compression) -> bool {
        let least = match codec {
            Compression::None => return false,
            Compression::Gzip => FORWARD_GZIP_BYTES,
            _ => FORWARD_BYTES,
        };
        // Kafka rejects a produced batch with gaps, and would reinterpret the two time flags.
        !self.converts(codec)
            && (least.min(self.merged_bytes() / 2)..=self.max_batch_bytes).contains(&header.size())
            && header.record_count - 1 == header.last_offset_delta
            && !header.is_log_append_time()
            && !header.has_delete_horizon()
    }
}

/// A checksum of the timestamps, keys, values and headers of records, in their order.
pub(crate) struct Digest {
    crc: Crc32c,
    pending: Vec<u8>,
    has_timestamps: bool,
}

impl Digest {
    const PENDING_BYTES: usize = 16 << 10;

    pub(crate) fn new(rules: &TopicRules) -> Digest {
        Digest {
            crc: Crc32c::new(),
            pending: Vec::new(),
            has_timestamps: rules.keeps_timestamps,
        }
    }

    pub(crate) fn add(&mut self, record: &Record) {
        if self.has_timestamps {
            self.number(record.timestamp);
        }
        self.field(record.key.as_deref());
        self.field(record.value.as_deref());
        self.number(record.headers.len() as i64);
        for header in &record.headers {
            self.field(Some(&header.key));
            self.field(header.value.as_deref());
        }
        if self.pending.len() >= Self::PENDING_BYTES {
            self.crc.update(&self.pending);
            self.pending.clear();
        }
    }

    fn number(&mut self, number: i64) {
        self.pending.extend_from_slice(&number.to_be_bytes());
    }

    fn field(&mut self, field: Option<&[u8]>) {
        self.number(field.map_or(-1, |it| it.len() as i64));
        self.pending.extend_from_slice(field.unwrap_or_default());
    }

    pub(crate) fn finish(mut self) -> u32 {
        self.crc.update(&self.pending);
        self.crc.value()
    }
}

/// A batch to produce.
pub(crate) struct Outgoing {
    pub(crate) bytes: Bytes,
    pub(crate) intent: Intent,
    /// Its size.
    pub(crate) stored_bytes: i64,
}

/// The producer ID and the next sequence number.
pub(crate) type Producer = (i64, i32);

/// The records to pack.
#[derive(Clone, Copy)]
enum Selection<'a> {
    /// Those from this offset on. Large batches are forwarded.
    From(i64),
    /// What the function makes of them.
    Mapped(&'a dyn Fn(Record) -> Option<Record>),
}

impl Selection<'_> {
    fn apply(self, record: Record) -> Option<Record> {
        match self {
            Selection::From(from) => (record.offset >= from).then_some(record),
            Selection::Mapped(select) => select(record),
        }
    }
}

/// The batch that is being merged.
struct Merged {
    builder: BatchBuilder,
    codec: Compression,
    digest: Digest,
    /// The position after its last record.
    end: Position,
}

struct Packer<'a> {
    rules: &'a TopicRules,
    producer: Producer,
    merged: Option<Merged>,
    packed: VecDeque<Outgoing>,
}

/// Packs the visible records from offset `from` on.
pub(crate) fn pack(
    batches: &[Batch],
    from: i64,
    producer: Producer,
    rules: &TopicRules,
) -> Result<VecDeque<Outgoing>, RecordsError> {
    merge_all(batches, Selection::From(from), producer, rules)
}

/// Packs what `select` makes of the visible records.
pub(crate) fn pack_selected(
    batches: &[Batch],
    select: impl Fn(Record) -> Option<Record>,
    producer: Producer,
    rules: &TopicRules,
) -> Result<VecDeque<Outgoing>, RecordsError> {
    merge_all(batches, Selection::Mapped(&select), producer, rules)
}

/// Packs the selected records into as few batches as the rules allow.
fn merge_all(
    batches: &[Batch],
    selection: Selection<'_>,
    producer: Producer,
    rules: &TopicRules,
) -> Result<VecDeque<Outgoing>, RecordsError> {
    let mut packer = Packer {
        rules,
        producer,
        merged: None,
        packed: VecDeque::new(),
    };
    let splits_at_holes = rules.keeps_offsets && !matches!(selection, Selection::Mapped(_));
    for batch in batches.iter().filter(|batch| batch.is_visible) {
        let codec = batch.header.compression()?;
        if let Selection::From(from) = selection
            && batch.header.base_offset >= from
            && rules.forwards(&batch.header, codec)
        {
            packer.forward(batch, codec)?;
            continue;
        }
        for record in batch.records()? {
            let Some(record) = selection.apply(record?) else {
                continue;
            };
            if splits_at_holes && !packer.ends_at(record.offset) {
                packer.flush()?;
            }
            packer.merge(&record, codec, batch.header.leader_epoch)?;
        }
    }
    packer.flush()?;
    Ok(packer.packed)
}

impl Packer<'_> {
    fn forward(&mut self, batch: &Batch, codec: Compression) -> Result<(), RecordsError> {
        self.flush()?;
        let bytes = with_producer(batch, codec, self.producer);
        let digest = batch.digest(self.rules)?;
        self.push(bytes, batch.header.record_count, digest, batch.end());
        Ok(())
    }

    fn ends_at(&self, offset: i64) -> bool {
        matches!(&self.merged, Some(merged) if merged.end.offset == offset)
    }

    fn merge(&mut self, it: &Record, codec: Compression, epoch: i32) -> Result<(), RecordsError> {
        let (key, value) = (it.key.as_deref(), it.value.as_deref());
        let size = record_bytes_max(it);
        if matches!(&self.merged, Some(it) if it.builder.size() + size > self.rules.merged_bytes())
        {
            self.flush()?;
        }
        let offset = it.offset + 1;
        let end = Position { offset, epoch };
        let merged = self.merged.get_or_insert_with(|| Merged {
            builder: BatchBuilder::new().producer(self.producer.0, 0, self.producer.1),
            codec,
            digest: Digest::new(self.rules),
            end,
        });
        if TopicRules::rank(codec) > TopicRules::rank(merged.codec) {
            merged.codec = codec;
        }
        merged.builder.add(it.timestamp, key, value, &it.headers);
        merged.digest.add(it);
        merged.end = Position { offset, epoch };
        Ok(())
    }

    fn flush(&mut self) -> Result<(), RecordsError> {
        if let Some(merged) = self.merged.take() {
            let codec = self.rules.stored_codec.unwrap_or(merged.codec);
            let builder = merged.builder.compression(codec);
            let bytes = builder.build()?;
            let records = builder.len() as i32;
            let digest = merged.digest.finish();
            self.push(bytes, records, digest, merged.end);
        }
        Ok(())
    }

    fn push(&mut self, bytes: Vec<u8>, records: i32, digest: u32, end: Position) {
        let intent = Intent {
            end,
            records,
            digest,
        };
        self.producer.1 = intent.next_sequence(self.producer.1);
        self.packed.push_back(Outgoing {
            stored_bytes: bytes.len() as i64,
            bytes: bytes.into(),
            intent,
        });
    }
}

/// The batch as a non-transactional one of `producer`, with its records untouched.
fn with_producer(batch: &Batch, codec: Compression, (id, sequence): Producer) -> Vec<u8> {
    let mut bytes = batch.bytes.to_vec();
    let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
    put(0, &0i64.to_be_bytes());
    put(12, &tarn_records::NO_LEADER_EPOCH.to_be_bytes());
    put(21, &i16::from(codec.bits()).to_be_bytes());
    put(43, &id.to_be_bytes());
    put(51, &0i16.to_be_bytes());
    put(53, &sequence.to_be_bytes());
    let crc = crc32c(&bytes[BatchHeader::CRC_FROM..]);
    bytes[17..BatchHeader::CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    bytes
}

#[cfg(test)]
impl Batch {
    /// A committed batch with one record.
    pub(crate) fn of_key(offset: i64, key: Option<&str>) -> Batch {
        let mut builder = BatchBuilder::new().base_offset(offset);
        builder.add(0, key.map(str::as_bytes), None, &[]);
        let bytes = Bytes::from(builder.build().unwrap());
        parse(&bytes, &[]).unwrap().remove(0)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tarn_records::{BatchView, Header, end_transaction_marker};

    use super::*;

    pub(crate) const CODECS: [Compression; 5] = [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ];

    pub(crate) struct Random(pub(crate) u64);

    impl Random {
        pub(crate) fn below(&mut self, bound: usize) -> usize {
            self.0 = self
                .0
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (self.0 >> 33) as usize % bound
        }

        fn field(&mut self, len_max: usize) -> Option<Bytes> {
            let len = self.below(len_max).checked_sub(1)?;
            Some((0..len).map(|_| self.below(256) as u8).collect())
        }
    }

    fn random_batch(random: &mut Random, base_offset: i64, producer: Option<i64>) -> Vec<u8> {
        let codec = CODECS[random.below(CODECS.len())];
        let mut builder = BatchBuilder::new()
            .base_offset(base_offset)
            .compression(codec);
        if let Some(id) = producer {
            builder = builder.producer(id, 3, 7).transactional();
        }
        if random.below(5) == 0 {
            builder = builder.log_append_time(99);
        }
        let step = 1 + random.below(4) / 3;
        for delta in (0..=random.below(40)).step_by(step) {
            let header = Header {
                key: "h".into(),
                value: random.field(3),
            };
            let (key, value) = (random.field(4), random.field(200));
            let (time, headers) = (random.below(1000) as i64, vec![header; random.below(3)]);
            builder.add_at(
                delta as i32,
                time,
                key.as_deref(),
                value.as_deref(),
                &headers,
            );
        }
        builder.build().unwrap()
    }

    /// A log of plain batches and transactions, its aborted transactions and its visible records.
    pub(crate) fn random_log(random: &mut Random) -> (Bytes, Vec<(i64, i64)>, Vec<Record>) {
        let (mut log, mut aborted, mut visible, mut end) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for _ in 0..12 {
            let outcome = [None, Some(true), Some(false)][random.below(3)];
            let batch = Bytes::from(random_batch(random, end, outcome.map(|_| 1)));
            match outcome {
                Some(false) => aborted.push((1, end)),
                _ => visible.extend(tarn_records::records(&batch, 1 << 20).unwrap().flatten()),
            }
            end = BatchView::first(&batch).unwrap().header.next_offset();
            log.extend_from_slice(&batch);
            if let Some(committed) = outcome {
                let marker = tarn_records::EndTxnMarker {
                    committed,
                    coordinator_epoch: 0,
                };
                let mut marker = end_transaction_marker(marker, 1, 3, 0).unwrap();
                tarn_records::patch_base_offset_and_leader_epoch(&mut marker, end, 0).unwrap();
                log.extend(marker);
                end += 1;
            }
        }
        (log.into(), aborted, visible)
    }

    pub(crate) fn rules(max_batch_bytes: usize) -> TopicRules {
        TopicRules {
            max_batch_bytes,
            merged_bytes_max: None,
            is_table: false,
            keeps_offsets: false,
            keeps_timestamps: true,
            stored_codec: None,
            is_compacted: false,
        }
    }

    #[test]
    fn packed_batches_have_the_visible_records_and_consecutive_sequences() {
        for seed in 0..60 {
            let random = &mut Random(seed);
            let (log, aborted, mut expected) = random_log(random);
            let (from, rules) = (random.below(30) as i64, rules(1000 << random.below(5)));
            expected.retain(|it| it.offset >= from);
            let (mut expected, mut sequence) = (expected.into_iter(), i32::MAX - 50);
            let fetched = parse(&log, &aborted).unwrap();
            for it in pack(&fetched, from, (9, sequence), &rules).unwrap() {
                let batch = parse(&it.bytes, &[]).unwrap().remove(0);
                let header = batch.header;
                assert!(header.size() <= rules.max_batch_bytes, "seed {seed}");
                assert_eq!((header.producer_id, header.base_sequence), (9, sequence));
                assert_eq!((header.attributes & !7, header.producer_epoch), (0, 0));
                assert_eq!(header.last_offset_delta + 1, it.intent.records);
                assert_eq!(batch.digest(&rules).unwrap(), it.intent.digest);
                let mut end = 0;
                for (record, offset) in batch.records().unwrap().zip(0..) {
                    let original = expected.next().unwrap();
                    end = original.offset + 1;
                    assert_eq!(
                        record.unwrap(),
                        Record { offset, ..original },
                        "seed {seed}"
                    );
                }
                assert_eq!(it.intent.end.offset, end);
                sequence = header.last_sequence().wrapping_add(1) & i32::MAX;
            }
            assert_eq!(expected.next(), None, "seed {seed}");
        }
    }

    /// The batch has concatenated frames, so that the test compresses only one record.
    #[test]
    fn a_batch_that_expands_to_hundreds_of_megabytes_is_read() {
        const RECORDS: usize = 300;
        let mut builder = BatchBuilder::new().compression(Compression::Zstd);
        builder.add(0, None, Some(&vec![0; 1 << 20]), &[]);
        let one = builder.build().unwrap();
        let (header, frame) = one.split_at(tarn_records::HEADER_BYTES);
        let mut bytes = [header, &frame.repeat(RECORDS)].concat();
        let length = bytes.len() as i32 - 12;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[23..27].copy_from_slice(&(RECORDS as i32 - 1).to_be_bytes());
        bytes[57..61].copy_from_slice(&(RECORDS as i32).to_be_bytes());
        let batch = Batch {
            header: BatchHeader::parse(&bytes).unwrap(),
            bytes: bytes.into(),
            is_visible: true,
        };
        assert_eq!(batch.records().unwrap().flatten().count(), RECORDS);
    }

    #[test]
    fn a_batch_is_sent_with_the_codec_and_the_size_that_the_target_stores() {
        let random = &mut Random(7);
        for value_bytes in [0, 1, 100, 32 << 10, (64 << 10) + 1, 800_000] {
            let value = Vec::from_iter((0..value_bytes).map(|_| random.below(256) as u8));
            let build = |codec: Compression| {
                let mut builder = BatchBuilder::new().compression(codec);
                builder.add(0, None, Some(value.as_slice()), &[]);
                Bytes::from(builder.build().unwrap())
            };
            let plain = parse(&build(Compression::None), &[]).unwrap();
            for codec in CODECS {
                let rules = TopicRules {
                    stored_codec: Some(codec),
                    ..rules(1 << 20)
                };
                let real = build(codec).len();
                let packed = pack(&plain, 0, (9, 0), &rules).unwrap();
                let case = format!("{codec:?} {value_bytes}");
                let sent = BatchView::first(&packed[0].bytes).unwrap().header;
                assert_eq!(sent.compression().unwrap(), codec, "{case}");
                assert_eq!(packed[0].stored_bytes, real as i64, "{case}");
            }
        }
    }

    #[test]
    fn a_batch_that_keeps_its_offsets_has_no_holes() {
        for seed in 0..20 {
            let (log, aborted, visible) = random_log(&mut Random(seed));
            let rules = TopicRules {
                keeps_offsets: true,
                ..rules(1000 << (seed % 5))
            };
            let mut offsets = Vec::new();
            for batch in pack(&parse(&log, &aborted).unwrap(), 0, (9, 0), &rules).unwrap() {
                offsets.extend(batch.intent.first_offset()..batch.intent.end.offset);
            }
            assert!(visible.iter().map(|record| record.offset).eq(offsets));
        }
    }

    #[test]
    fn a_damaged_log_is_an_error_or_a_prefix() {
        let random = &mut Random(1);
        let (log, aborted, _) = random_log(random);
        let whole = parse(&log, &aborted).unwrap();
        for _ in 0..500 {
            let mut damaged = log[..random.below(log.len()) + 1].to_vec();
            let at = random.below(damaged.len());
            damaged[at] ^= 1 << random.below(8);
            let batches = parse(&damaged.into(), &aborted).unwrap_or_default();
            for (found, original) in batches.iter().zip(&whole) {
                let covered = BatchHeader::CRC_FROM;
                assert_eq!(found.bytes[covered..], original.bytes[covered..]);
            }
        }
    }

    #[test]
    fn the_digest_covers_every_part_of_a_record() {
        let digest = |change: fn(&mut Record)| {
            let mut record = Record {
                offset: 0,
                timestamp: 1,
                attributes: 0,
                key: None,
                value: Some("v".into()),
                headers: Vec::new(),
            };
            change(&mut record);
            let mut digest = Digest::new(&rules(1000));
            digest.add(&record);
            digest.finish()
        };
        let digests = [
            digest(|_| ()),
            digest(|it| it.timestamp = 2),
            digest(|it| it.key = Some(Bytes::new())),
            digest(|it| it.key = it.value.take()),
            digest(|it| {
                it.headers.push(Header {
                    key: "h".into(),
                    value: None,
                })
            }),
        ];
        assert_eq!(BTreeSet::from(digests).len(), digests.len());
        assert_eq!(digest(|it| it.offset = 5), digests[0]);
    }
}
