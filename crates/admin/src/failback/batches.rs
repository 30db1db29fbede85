//! Turns the committed records of fetched batches into batches to produce. Pure.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use tarn_records::{
    BatchBuilder, BatchHeader, Compression, Crc32c, DECOMPRESSED_BYTES_MAX_DEFAULT, Record,
    RecordIter, RecordsError, crc32c,
};

use super::checkpoint::{Intent, Position, next_sequence};

/// Batches are merged up to about this size, because a request holds one batch per partition.
const BATCH_BYTES: usize = 1 << 20;
/// Compressed batches of this size are forwarded, not merged.
const FORWARD_BYTES: usize = 64 << 10;
/// The same for gzip, which costs more than the additional requests.
const FORWARD_GZIP_BYTES: usize = 4 << 10;
/// An upper bound of what a record or a header needs besides its keys and values.
const FIELD_OVERHEAD: usize = 32;

pub(super) struct Batch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
    /// Whether a read_committed consumer receives its records.
    pub(super) is_visible: bool,
}

impl Batch {
    pub(super) fn records(&self) -> Result<RecordIter, RecordsError> {
        tarn_records::records(&self.bytes, DECOMPRESSED_BYTES_MAX_DEFAULT)
    }

    /// The number of visible records at or above `offset`.
    pub(super) fn count_from(&self, offset: i64) -> Result<i64, RecordsError> {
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

    pub(super) fn end(&self) -> Position {
        Position {
            offset: self.header.next_offset(),
            epoch: self.header.leader_epoch,
        }
    }

    pub(super) fn digest(&self, rules: &TopicRules) -> Result<u32, RecordsError> {
        let mut digest = Digest::new(rules);
        for record in self.records()? {
            digest.add(&record?);
        }
        Ok(digest.finish())
    }
}

/// The whole batches of a read_committed fetch. `aborted` has producer IDs and first offsets.
pub(super) fn parse(bytes: &Bytes, aborted: &[(i64, i64)]) -> Result<Vec<Batch>, RecordsError> {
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
pub(super) struct TopicRules {
    /// The largest batch that Kafka accepts.
    pub(super) max_batch_bytes: usize,
    /// False if Kafka uses LogAppendTime.
    pub(super) keeps_timestamps: bool,
    /// False if Kafka converts batches to a codec of its own, which changes their size.
    pub(super) keeps_compression: bool,
    /// On either cluster.
    pub(super) is_compacted: bool,
}

impl TopicRules {
    /// Leaves room for a codec that enlarges the records.
    fn merged_bytes(&self) -> usize {
        self.max_batch_bytes.min(BATCH_BYTES) / 8 * 7
    }

    /// A fetch size whose uncompressed records fit one merged batch.
    pub(super) fn fetch_bytes(&self) -> i32 {
        (self.merged_bytes() / 16 * 15).max(FORWARD_BYTES) as i32
    }

    fn forwards(&self, header: &BatchHeader, codec: Compression) -> bool {
        let least = match codec {
            Compression::None => return false,
            Compression::Gzip => FORWARD_GZIP_BYTES,
            _ => FORWARD_BYTES,
        };
        // Kafka rejects a produced batch with gaps, and would reinterpret the two time flags.
        self.keeps_compression
            && (least.min(self.merged_bytes() / 2)..=self.max_batch_bytes).contains(&header.size())
            && header.record_count - 1 == header.last_offset_delta
            && !header.is_log_append_time()
            && !header.has_delete_horizon()
    }
}

/// A checksum of the timestamps, keys, values and headers of records, in their order.
pub(super) struct Digest {
    crc: Crc32c,
    pending: Vec<u8>,
    has_timestamps: bool,
}

impl Digest {
    const PENDING_BYTES: usize = 16 << 10;

    pub(super) fn new(rules: &TopicRules) -> Digest {
        Digest {
            crc: Crc32c::new(),
            pending: Vec::new(),
            has_timestamps: rules.keeps_timestamps,
        }
    }

    pub(super) fn add(&mut self, record: &Record) {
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

    pub(super) fn finish(mut self) -> u32 {
        self.crc.update(&self.pending);
        self.crc.value()
    }
}

/// A batch to produce.
pub(super) struct Outgoing {
    pub(super) bytes: Bytes,
    pub(super) intent: Intent,
}

/// The producer ID and the next sequence number.
pub(super) type Producer = (i64, i32);

struct Packer<'a> {
    rules: &'a TopicRules,
    producer: Producer,
    /// The batch that is being merged, and the position after its last record.
    merged: Option<(BatchBuilder, Digest, Position)>,
    packed: VecDeque<Outgoing>,
}

/// Packs the visible records from offset `from` on.
pub(super) fn pack(
    batches: &[Batch],
    from: i64,
    producer: Producer,
    rules: &TopicRules,
) -> Result<VecDeque<Outgoing>, RecordsError> {
    let mut packer = Packer {
        rules,
        producer,
        merged: None,
        packed: VecDeque::new(),
    };
    for batch in batches.iter().filter(|it| it.is_visible) {
        let (header, codec) = (&batch.header, batch.header.compression()?);
        if header.base_offset >= from && rules.forwards(header, codec) {
            packer.flush()?;
            let bytes = with_producer(batch, codec, packer.producer);
            packer.push(
                bytes,
                header.record_count,
                batch.digest(rules)?,
                batch.end(),
            );
            continue;
        }
        for record in batch.records()? {
            let record = record?;
            if record.offset >= from {
                packer.merge(&record, codec, header.leader_epoch)?;
            }
        }
    }
    packer.flush()?;
    Ok(packer.packed)
}

impl Packer<'_> {
    fn merge(&mut self, it: &Record, codec: Compression, epoch: i32) -> Result<(), RecordsError> {
        let (key, value) = (it.key.as_deref(), it.value.as_deref());
        let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let mut size = FIELD_OVERHEAD + len(key) + len(value);
        for header in &it.headers {
            size += FIELD_OVERHEAD + header.key.len() + len(header.value.as_deref());
        }
        if matches!(&self.merged, Some(it) if it.0.size() + size > self.rules.merged_bytes()) {
            self.flush()?;
        }
        let offset = it.offset + 1;
        let (builder, digest, end) = self.merged.get_or_insert_with(|| {
            let builder = BatchBuilder::new().compression(codec);
            let builder = builder.producer(self.producer.0, 0, self.producer.1);
            (builder, Digest::new(self.rules), Position { offset, epoch })
        });
        builder.add(it.timestamp, key, value, &it.headers);
        digest.add(it);
        *end = Position { offset, epoch };
        Ok(())
    }

    fn flush(&mut self) -> Result<(), RecordsError> {
        if let Some((builder, digest, end)) = self.merged.take() {
            self.push(builder.build()?, builder.len() as i32, digest.finish(), end);
        }
        Ok(())
    }

    fn push(&mut self, bytes: Vec<u8>, records: i32, digest: u32, end: Position) {
        self.producer.1 = next_sequence(self.producer.1, records);
        let intent = Intent {
            end,
            records,
            digest,
        };
        let bytes = bytes.into();
        self.packed.push_back(Outgoing { bytes, intent });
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
