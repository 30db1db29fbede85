//! Decodes the records of the source's internal topics. Pure; the bytes are not trusted.

use bytes::Bytes;
use tarn_mirror_source::seam::groups::GroupOffset;
use tarn_records::{BatchView, ControlType, Record, RecordsError, batches, parse_control_record};
use tarn_types::partition_for_key;
use tarn_types::synced_offset::owns_metadata;
use tarn_wire::messages::{
    LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue, TransactionLogKey,
    TransactionLogValue,
};
use tarn_wire::{Message, RecordMessage, Str, WireError};

use super::{Broken, Internal, Progress};
use crate::consistent::tracker::ids::{IdRecord, Status};
use crate::consistent::tracker::{Committed, Marker, Prepared, Producer, StateChange, Tracker};

const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// `TransactionStatus` of an id that was initialized, and of one with an open transaction.
const EMPTY: i8 = 0;
const ONGOING: i8 = 1;
/// `TransactionStatus` of a commit whose markers are about to be written.
const PREPARE_COMMIT: i8 = 2;
/// The same once they are written.
const COMPLETE_COMMIT: i8 = 4;
/// `ClientTransactionVersion` of KIP-890.
const EPOCH_PER_TRANSACTION: i16 = 2;

/// An offset that was committed outside of a transaction.
#[derive(Debug)]
pub(crate) struct PlainCommit {
    pub group: Str,
    pub topic: Str,
    pub partition: i32,
    pub offset: GroupOffset,
}

#[derive(Debug, thiserror::Error)]
enum Malformed {
    #[error(transparent)]
    Batch(#[from] RecordsError),
    #[error(transparent)]
    Record(#[from] WireError),
    #[error("unknown version {0}")]
    Version(i16),
}

/// How far one response has been read.
pub(super) struct Read {
    pub next_offset: i64,
    pub time_ms: Option<i64>,
    pub has_gap: bool,
}

/// Passes the records of one partition to the tracker.
pub(super) struct Reader<'a> {
    pub tracker: &'a mut Tracker,
    pub topic: Internal,
    pub partition: i32,
    /// The partition count of the topic, while its history is being read.
    pub history_partitions: Option<i32>,
    pub now_ms: i64,
    pub progress: &'a mut Progress,
}

/// Splits off the type of a key or the version of a value.
fn prefixed(bytes: &Bytes) -> Result<(i16, tarn_wire::Reader), WireError> {
    let mut reader = tarn_wire::Reader::new(bytes.clone());
    Ok((reader.i16()?, reader))
}

fn decode_value<M: Message>(
    record: &Record,
    decode: impl FnOnce(&mut tarn_wire::Reader, i16) -> Result<M, WireError>,
) -> Result<Option<M>, Malformed> {
    let Some((version, mut reader)) = record.value.as_ref().map(prefixed).transpose()? else {
        return Ok(None);
    };
    if !M::VERSIONS.contains(version) {
        return Err(Malformed::Version(version));
    }
    Ok(Some(decode(&mut reader, version)?))
}

fn transactional_id(record: &Record) -> Result<Option<Str>, WireError> {
    let Some((TransactionLogKey::TYPE, mut key)) = record.key.as_ref().map(prefixed).transpose()?
    else {
        return Ok(None);
    };
    Ok(Some(
        TransactionLogKey::decode(&mut key, 0)?.transactional_id,
    ))
}

/// Whether a part of the transaction log has a record of an id.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IdSearch {
    Found,
    AbsentBelow(i64),
}

/// Searches the whole batches of `records` from offset `from` on. `None` if one is malformed.
pub(crate) fn search_id(records: &[u8], from: i64, id: &str) -> Option<IdSearch> {
    let mut next_offset = from;
    for batch in batches(records) {
        let batch = match batch {
            Err(RecordsError::Truncated { .. }) => break,
            batch => batch.ok()?,
        };
        batch.check_crc().ok()?;
        next_offset = next_offset.max(batch.header.next_offset());
        if batch.header.is_control() {
            continue;
        }
        for record in batch.records(DECOMPRESSED_BYTES_MAX).ok()? {
            let record = record.ok()?;
            if record.offset >= from && transactional_id(&record).ok()?.as_deref() == Some(id) {
                return Some(IdSearch::Found);
            }
        }
    }
    Some(IdSearch::AbsentBelow(next_offset))
}

impl Reader<'_> {
    /// Reads the whole batches of `records` from offset `from` on.
    pub(super) fn read(&mut self, records: &[u8], from: i64) -> Result<Read, Broken> {
        let (topic, mut read) = (
            self.topic,
            Read {
                next_offset: from,
                time_ms: None,
                has_gap: false,
            },
        );
        let unreadable = |e: Malformed| Broken::Unreadable(topic, e.to_string());
        for batch in batches(records) {
            let batch = match batch {
                Err(RecordsError::Truncated { .. }) => break,
                batch => batch.map_err(|e| unreadable(e.into()))?,
            };
            let header = batch.header;
            if header.next_offset() <= read.next_offset {
                continue;
            }
            read.has_gap |= header.base_offset > read.next_offset
                || header.record_count <= header.last_offset_delta;
            self.batch(&batch, read.next_offset).map_err(unreadable)?;
            (read.next_offset, read.time_ms) = (header.next_offset(), Some(header.max_timestamp));
        }
        Ok(read)
    }

    /// A plain commit in the history matters only if it replaces an offset of a transaction.
    fn is_history(&self) -> bool {
        self.history_partitions.is_some()
    }

    fn batch(&mut self, batch: &BatchView<'_>, from: i64) -> Result<(), Malformed> {
        batch.check_crc()?;
        let header = &batch.header;
        let producer = header.is_transactional().then_some(Producer {
            id: header.producer_id,
            epoch: header.producer_epoch,
        });
        let is_plain = self.topic == Internal::Offsets && producer.is_none();
        if is_plain && self.is_history() && !self.tracker.has_groups() {
            return Ok(());
        }
        for record in batch.records(DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            match (self.topic, producer) {
                _ if record.offset < from => {}
                (Internal::Offsets, Some(producer)) if header.is_control() => {
                    self.marker(&record, producer)?;
                }
                _ if header.is_control() => {}
                (Internal::Offsets, _) => self.offset(&record, producer)?,
                (Internal::State, _) => self.state(&record)?,
            }
        }
        Ok(())
    }

    fn marker(&mut self, record: &Record, producer: Producer) -> Result<(), Malformed> {
        let kind = parse_control_record(record)?.kind;
        if let ControlType::Commit | ControlType::Abort = kind {
            let marker = Marker {
                producer,
                offset: record.offset,
                committed: kind == ControlType::Commit,
                time_ms: record.timestamp,
            };
            self.tracker.offsets_ended(self.partition, marker);
            self.progress.has_news = true;
        }
        Ok(())
    }

    fn offset(&mut self, record: &Record, producer: Option<Producer>) -> Result<(), Malformed> {
        let Some((LegacyOffsetCommitKey::TYPE | OffsetCommitKey::TYPE, mut key)) =
            record.key.as_ref().map(prefixed).transpose()?
        else {
            return Ok(());
        };
        let key = OffsetCommitKey::decode(&mut key, 0)?;
        if producer.is_none() && self.is_history() && !self.tracker.has_group(&key.group) {
            return Ok(());
        }
        let value = decode_value(record, OffsetCommitValue::decode_with_suffix)?;
        let value = value.filter(|it| it.offset >= 0);
        if let (Some(producer), Some(value)) = (producer, &value) {
            let input = self.tracker.log_id(&key.topic, key.partition);
            // The history is read in no order, so the group may have later offsets elsewhere.
            let count = self.history_partitions;
            let has_moved =
                count.is_some_and(|it| partition_for_key(&key.group, it) != self.partition);
            let committed = Committed {
                offset: value.offset,
                leader_epoch: value.leader_epoch.max(-1),
                metadata: value.metadata.to_string(),
                position: record.offset,
                is_replaced: has_moved,
            };
            let at = (self.partition, producer.id);
            self.tracker
                .offset_added(at, (&key.group, input), committed);
        } else if producer.is_none() {
            let input = self.tracker.find(&key.topic, key.partition);
            let offset = value.as_ref().map(|it| it.offset);
            self.tracker.offset_replaced((&key.group, input), offset);
            self.progress.plain.extend(value.map(|it| PlainCommit {
                group: key.group,
                topic: key.topic,
                partition: key.partition,
                offset: GroupOffset {
                    offset: it.offset,
                    leader_epoch: it.leader_epoch.max(-1),
                    metadata: match owns_metadata(
                        it.offset,
                        it.mirrored.then_some(it.source_offset),
                    ) {
                        true => it.metadata,
                        false => Default::default(),
                    },
                },
            }));
        }
        Ok(())
    }

    fn id_record(&mut self, value: &TransactionLogValue) -> IdRecord {
        let status = match value.transaction_status {
            EMPTY if !value.is_adopted => Status::Empty,
            ONGOING => Status::Ongoing,
            PREPARE_COMMIT => Status::PrepareCommit,
            COMPLETE_COMMIT => Status::CompleteCommit,
            _ => Status::Ended,
        };
        let mut partitions = Vec::new();
        let topics = value.transaction_partitions.iter().flatten();
        for topic in topics.filter(|_| matches!(status, Status::Ongoing | Status::PrepareCommit)) {
            let indexes = topic.partition_ids.iter();
            partitions.extend(indexes.map(|index| self.tracker.log_id(&topic.topic, *index)));
        }
        partitions.sort_unstable();
        partitions.dedup();
        let has_own_epoch = value.client_transaction_version >= EPOCH_PER_TRANSACTION
            && matches!(status, Status::PrepareCommit | Status::CompleteCommit);
        // A Tarn source records that a running producer has raised its own epoch.
        let is_own_bump = value.last_producer_epoch >= 0 && value.previous_producer_id < 0;
        let epoch = match status {
            Status::Empty if is_own_bump => value.last_producer_epoch,
            _ => value.producer_epoch.saturating_sub(has_own_epoch.into()),
        };
        IdRecord {
            status,
            producer: Producer {
                id: value.producer_id,
                epoch,
            },
            has_own_epoch,
            partitions,
            timeout_ms: value.transaction_timeout_ms,
            started_ms: value.transaction_start_timestamp_ms,
            updated_ms: value.transaction_last_update_timestamp_ms,
        }
    }

    fn state(&mut self, record: &Record) -> Result<(), Malformed> {
        let Some(id) = transactional_id(record)? else {
            return Ok(());
        };
        let tombstone = || TransactionLogValue {
            transaction_status: -1,
            producer_id: -1,
            ..Default::default()
        };
        let value = decode_value(record, TransactionLogValue::decode)?.unwrap_or_else(tombstone);
        let changed = self.id_record(&value);
        let change = match changed.status {
            Status::PrepareCommit => StateChange::PrepareCommit(Prepared {
                producer: Producer {
                    epoch: value.producer_epoch,
                    ..changed.producer
                },
                has_own_epoch: changed.has_own_epoch,
                partitions: changed.partitions.clone(),
                time_ms: record.timestamp,
            }),
            Status::CompleteCommit => StateChange::CompleteCommit,
            _ => StateChange::Other,
        };
        self.tracker.state_changed(&id, change, self.now_ms);
        self.tracker.id_changed(&id, changed, self.now_ms);
        self.progress.has_news = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
