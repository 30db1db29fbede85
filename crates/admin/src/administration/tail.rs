//! Reads the last records of a topic, in bounded memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use tarn_client::IsolationLevel::ReadUncommitted;
use tarn_client::{Bound, Read, ReadOutcome};
use tarn_records::{BatchHeader, DECOMPRESSED_BYTES_MAX_DEFAULT, Record};

use super::connection::ClusterAdmin;
use crate::brokers::{Brokers, Key, Result, label};
use crate::error::AdminError;

const FETCH_BYTES: i32 = 1 << 20;
/// How many offsets of a partition are searched. Markers and compaction leave some without records.
const OFFSETS_MAX: i64 = 1 << 20;

/// A record whose key, value and list of headers are truncated.
#[derive(Debug)]
#[expect(missing_docs)]
pub struct TailRecord {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    pub omitted_headers: usize,
    pub is_truncated: bool,
}

impl TailRecord {
    fn new(partition: i32, record: &Record, bytes_max: usize) -> TailRecord {
        let start = |bytes: &Bytes| bytes[..bytes.len().min(bytes_max)].to_vec();
        let mut fields = record.key.iter().chain(&record.value);
        let mut header_bytes = 0;
        let fitting = record.headers.iter().take_while(|header| {
            // The separators count, which also bounds the number of empty headers.
            header_bytes += header.key.len() + header.value.as_ref().map_or(0, Bytes::len) + 2;
            header_bytes <= bytes_max
        });
        let headers = fitting.map(|header| (header.key.to_vec(), header.value.as_ref().map(start)));
        let headers = Vec::from_iter(headers);
        TailRecord {
            omitted_headers: record.headers.len() - headers.len(),
            headers,
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.as_ref().map(start),
            value: record.value.as_ref().map(start),
            is_truncated: fields.any(|bytes| bytes.len() > bytes_max),
        }
    }
}

impl ClusterAdmin {
    /// The newest `count` of the last records of some partitions of one topic, oldest first.
    pub async fn tail(
        &self,
        keys: &[Key],
        count: u16,
        bytes_max: usize,
    ) -> Result<Vec<TailRecord>> {
        let topic = keys.first().map(|(topic, _)| topic.clone());
        let leaders = self.leaders_of(Vec::from_iter(topic)).await;
        let starts = leaders.offsets(keys, Bound::LogStart).await?;
        let ends = leaders.offsets(keys, Bound::HighWatermark).await?;
        let mut newest = Vec::new();
        for ((key, start), end) in keys.iter().zip(starts).zip(ends) {
            let (mut last, mut from) = (BTreeMap::new(), end);
            let start = start.max(end - OFFSETS_MAX);
            while from > start && last.len() < count.into() {
                let to = from;
                from = start.max(to - (end - to).max(count.into()));
                read(&leaders, key, from..to, EndGap::Accept, |_, record| {
                    last.insert(record.offset, TailRecord::new(key.1, &record, bytes_max));
                    if last.len() > count.into() {
                        last.pop_first();
                    }
                })
                .await?;
            }
            newest.extend(last.into_values());
            if keys.len() > 1 {
                newest.sort_by_key(|it| it.timestamp);
            }
            newest.drain(..newest.len().saturating_sub(count.into()));
        }
        Ok(newest)
    }
}

/// What a read does if the log ends with offsets that have no batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndGap {
    /// The read ends there.
    Accept,
    /// The read fails. This is for a caller that changes something because a record is absent.
    Reject,
}

/// Passes the records of `offsets` to `visit`. Fails if the broker withholds any of them.
pub(super) async fn read(
    leaders: &Brokers,
    key: &Key,
    mut offsets: std::ops::Range<i64>,
    end_gap: EndGap,
    mut visit: impl FnMut(&BatchHeader, Record),
) -> Result<()> {
    let corrupt = |error| AdminError::Failed(format!("Cannot read {}: {error}", label(key)));
    while !offsets.is_empty() {
        let read = Read {
            key: key.clone(),
            offset: offsets.start,
            max_bytes: FETCH_BYTES,
        };
        let (fetched, next_offset) = match leaders.read_log(&read, ReadUncommitted).await? {
            ReadOutcome::Batches {
                fetched,
                next_offset,
            } => (fetched, next_offset),
            // A new leader can have a lower high watermark, which hides the batches above it.
            ReadOutcome::EndGap(fetched)
                if end_gap == EndGap::Accept && fetched.high_watermark >= offsets.end =>
            {
                return Ok(());
            }
            _ => return Err(leaders.no_records(&read)),
        };
        for batch in tarn_records::batches(&fetched.records) {
            let batch = batch.map_err(corrupt)?;
            batch.check_crc().map_err(corrupt)?;
            if !batch.header.is_control() && batch.header.base_offset < offsets.end {
                let records = batch.records(DECOMPRESSED_BYTES_MAX_DEFAULT);
                for record in records.map_err(corrupt)? {
                    let record = record.map_err(corrupt)?;
                    if offsets.contains(&record.offset) {
                        visit(&batch.header, record);
                    }
                }
            }
        }
        offsets.start = next_offset;
    }
    Ok(())
}
