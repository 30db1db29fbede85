//! Fetches and produces, with the errors of a failback.
//!
//! [`produce`] sends one request to each leader, all at the same time. After an error or a kill,
//! each batch may or may not be appended, and it can still be appended later. The caller learns the
//! outcome by reading the log, or repeats the batch with the same sequence number.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_client::{Bound, IsolationLevel, PerPartition, Read, ReadOutcome};
use tarn_mirror_model::task::join_all;
use tarn_records::{BatchHeader, RecordsError};
use tarn_types::{NodeId, TimeMs};
use tarn_wire::ErrorCode;

use super::batches::{self, Batch};

pub(crate) const FETCH_BYTES: i32 = 768 << 10;

#[derive(Default)]
pub(crate) struct Fetched {
    pub(crate) batches: Vec<Batch>,
    /// The producer ID and the first offset of the aborted transactions that overlap the batches.
    pub(crate) aborted: Vec<(i64, i64)>,
    pub(crate) last_stable: i64,
    pub(crate) high_watermark: i64,
    /// The log start offset, if the requested offset is below it. Nothing else is set then.
    pub(crate) deleted_to: Option<i64>,
    /// The last stable offset, if the log is proven to have no batch from the requested offset up
    /// to it. Compaction can leave such a gap at the end of a log.
    pub(crate) gap_end: Option<i64>,
}

impl Fetched {
    /// Whether the log may have a batch for the read at `offset` that this result lacks.
    fn is_short(&self, offset: i64) -> bool {
        self.batches.is_empty() && self.gap_end.is_none() && offset < self.last_stable
    }
}

/// One read_committed fetch from the leader of the first read. Returns a result for each read
/// that this broker leads, with its index. Only the first has the guarantee of [`read`].
pub(crate) async fn fetch(brokers: &Brokers, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
    let mut results = brokers.retrying(|| fetch_once(brokers, reads)).await?;
    // A single read waits for remote storage, or proves that the log ends with a gap.
    if let Some((index, fetched)) = results.first_mut() {
        let first = &reads[*index];
        if fetched.is_short(first.offset) {
            *fetched = read(brokers, &first.key, first.offset, first.max_bytes).await?;
        }
    }
    Ok(results)
}

/// As [`fetch`], for one partition. Concurrent calls share their requests. The result has no batch
/// only if the log has none from `offset` to the last stable offset, and for a deleted offset.
pub(crate) async fn read(
    brokers: &Brokers,
    key: &Key,
    offset: i64,
    max_bytes: i32,
) -> Result<Fetched> {
    let read = Read {
        key: key.clone(),
        offset,
        max_bytes,
    };
    match brokers
        .read_log(&read, IsolationLevel::ReadCommitted)
        .await?
    {
        ReadOutcome::Batches { fetched, .. } | ReadOutcome::LogEnd(fetched) => {
            parse(brokers, &read, fetched)
        }
        ReadOutcome::EndGap(fetched) => {
            let mut gap = parse(brokers, &read, fetched)?;
            gap.gap_end = Some(gap.last_stable);
            Ok(gap)
        }
        ReadOutcome::DeletedUpTo(log_start) => Ok(Fetched {
            deleted_to: Some(log_start),
            ..Fetched::default()
        }),
    }
}

/// Passes each stored batch of `offsets` to `visit`, without waiting for open transactions. A batch
/// behind an open transaction counts as committed. Deleted offsets count as empty.
pub(crate) async fn scan(
    brokers: &Brokers,
    key: &Key,
    mut offsets: Range<i64>,
    mut visit: impl FnMut(&Batch),
) -> Result<()> {
    while !offsets.is_empty() {
        let offset = offsets.start;
        let fetched = read(brokers, key, offset, FETCH_BYTES).await?;
        if let Some(next) = fetched.deleted_to.or(fetched.gap_end) {
            offsets.start = next.max(offset + 1);
            continue;
        }
        let mut batches = fetched.batches;
        if batches.is_empty() {
            batches = Uncommitted::read(brokers, key, offset).await?.batches;
        }
        let Some(last) = batches.last() else {
            let text = format!("Offset {offset} of {} is not readable yet", label(key));
            return Err(AdminError::Retriable(text));
        };
        offsets.start = last.header.next_offset();
        batches.retain(|batch| batch.header.base_offset < offsets.end);
        batches.iter().for_each(&mut visit);
    }
    Ok(())
}

/// One fetch that the transactions of other producers do not hold up.
pub(crate) struct Uncommitted {
    pub(crate) batches: Vec<Batch>,
    pub(crate) high_watermark: i64,
}

impl Uncommitted {
    pub(crate) async fn read(brokers: &Brokers, key: &Key, offset: i64) -> Result<Uncommitted> {
        let read = Read {
            key: key.clone(),
            offset,
            max_bytes: FETCH_BYTES,
        };
        let outcome = brokers
            .read_log(&read, IsolationLevel::ReadUncommitted)
            .await?;
        let (ReadOutcome::Batches { fetched, .. } | ReadOutcome::LogEnd(fetched)) = outcome else {
            return Err(brokers.no_records(&read));
        };
        let batches = batches::parse(&fetched.records, &[]);
        Ok(Uncommitted {
            batches: batches.map_err(|error| unreadable(key, error))?,
            high_watermark: fetched.high_watermark,
        })
    }
}

async fn fetch_once(brokers: &Brokers, reads: &[Read]) -> Result<Vec<(usize, Fetched)>> {
    let Some(first) = reads.first() else {
        return Ok(Vec::new());
    };
    let leader = brokers.leader(&first.key)?;
    let mut led = Vec::from_iter(0..reads.len());
    led.retain(|index| {
        brokers
            .leader(&reads[*index].key)
            .is_ok_and(|it| it == leader)
    });
    let asked = Vec::from_iter(led.iter().map(|index| reads[*index].clone()));
    let mut response = brokers.fetch_at(leader, &asked).await?;
    let results = overlap(asked.iter().map(|read| {
        fetched(
            brokers,
            read,
            PerPartition::from_iter(response.remove_entry(&read.key)),
        )
    }));
    let results = results.await?;
    Ok(led.into_iter().zip(results).collect())
}

async fn fetched(
    brokers: &Brokers,
    read: &Read,
    mut response: PerPartition<tarn_client::Fetched>,
) -> Result<Fetched> {
    match brokers.take(&mut response, &read.key, "read") {
        // A single read finds out whether the offset was deleted or lost.
        Err(AdminError::Rejected {
            code: ErrorCode::OFFSET_OUT_OF_RANGE,
            ..
        }) => self::read(brokers, &read.key, read.offset, read.max_bytes).await,
        data => parse(brokers, read, data?),
    }
}

pub(crate) fn unreadable(key: &Key, error: RecordsError) -> AdminError {
    AdminError::Failed(format!("Cannot read {}: {error}", label(key)))
}

pub(crate) fn unreadable_on(brokers: &Brokers, key: &Key, error: RecordsError) -> AdminError {
    let (partition, cluster) = (label(key), brokers.name);
    AdminError::Failed(format!("Cannot read {partition} on {cluster}: {error}"))
}

fn parse(brokers: &Brokers, read: &Read, data: tarn_client::Fetched) -> Result<Fetched> {
    let batches = batches::parse(&data.records, &data.aborted);
    let mut batches = batches.map_err(|error| unreadable_on(brokers, &read.key, error))?;
    batches.retain(|it| it.header.next_offset() > read.offset);
    Ok(Fetched {
        batches,
        aborted: data.aborted,
        last_stable: data.last_stable_offset,
        high_watermark: data.high_watermark,
        deleted_to: None,
        gap_end: None,
    })
}

/// Sends one batch to each partition with acks=all. Does not retry.
pub(crate) async fn produce(brokers: &Brokers, batches: &BTreeMap<Key, Bytes>) -> Result<()> {
    let mut requests = Vec::new();
    for (leader, batches) in brokers.by_leader(batches.clone(), |(key, _)| key)? {
        requests.push(produce_at(brokers, leader, batches));
    }
    join_all(requests).await.into_iter().collect()
}

async fn produce_at(brokers: &Brokers, leader: NodeId, batches: Vec<(Key, Bytes)>) -> Result<()> {
    let broker = brokers.cluster.broker(leader).await?;
    let mut results = broker.produce(&batches).await?;
    for (key, _) in &batches {
        brokers
            .take(&mut results, key, "produce to")
            .map_err(explain)?;
    }
    Ok(())
}

pub(crate) async fn offset(brokers: &Brokers, key: &Key, bound: Bound) -> Result<i64> {
    Ok(brokers.offsets(std::slice::from_ref(key), bound).await?[0])
}

/// The header of the batch that spans `offset`, unless it was deleted or compacted, or is not
/// stable. `bytes` is its expected size.
pub(crate) async fn batch_at(
    brokers: &Brokers,
    key: &Key,
    offset: i64,
    bytes: i32,
) -> Result<Option<BatchHeader>> {
    let batches = read(brokers, key, offset, bytes).await?.batches;
    let first = batches.first().map(|it| it.header);
    Ok(first.filter(|it| it.base_offset <= offset))
}

/// The largest timestamp below the offset `end`, where one is `known_ms`. Any time that is not in
/// the past ends the search. A log with ascending timestamps needs one request.
pub(crate) async fn largest_timestamp(
    brokers: &Brokers,
    key: &Key,
    end: i64,
    TimeMs(known_ms): TimeMs,
) -> Result<i64> {
    let (mut largest_ms, mut bound_ms) = (known_ms, tarn_types::now_ms());
    let mut time_ms = known_ms.saturating_add(1);
    while largest_ms < bound_ms {
        let search = || search_by_time(brokers, key, time_ms);
        match brokers.retrying(search).await? {
            Some((offset, found_ms)) if offset < end => largest_ms = found_ms.max(time_ms),
            _ => bound_ms = time_ms - 1,
        }
        time_ms = largest_ms.midpoint(bound_ms).saturating_add(1);
    }
    Ok(largest_ms)
}

pub(crate) async fn search_by_time(
    brokers: &Brokers,
    key: &Key,
    time_ms: i64,
) -> Result<Option<(i64, i64)>> {
    let broker = brokers.cluster.broker(brokers.leader(key)?).await?;
    let keys = std::slice::from_ref(key);
    let mut found = broker.search_by_time(keys, time_ms).await?;
    brokers.take(&mut found, key, "list the offsets of")
}

fn explain(error: AdminError) -> AdminError {
    let AdminError::Rejected { code, .. } = error else {
        return error;
    };
    let remedy = match code {
        // A request of an earlier run has arrived first. Reading back finds its records.
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
            return error.into_retriable();
        }
        ErrorCode::MESSAGE_TOO_LARGE => "Raise max.message.bytes of the topic",
        ErrorCode::INVALID_TIMESTAMP => "Raise the topic's message.timestamp.*.max.ms limits",
        _ => return error,
    };
    AdminError::Precondition(format!("{error}\n{remedy} and run the command again"))
}
