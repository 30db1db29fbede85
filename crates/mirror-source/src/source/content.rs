//! Compares batches of local logs with the source's, many partitions with few requests
//! ([`crate::content`] judges).
//!
//! For each partition the last local batch below the offset up to which both logs should agree;
//! where the source has nothing left of it, the first batch that both have. One small Fetch for
//! hundreds of partitions, outside of fetch sessions and on a shared connection.

use std::collections::HashMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use tarn_client::{Handle, LocalStarts, PartitionKey, REMOTE_READ_WAIT_MS};
use tarn_fetch::{fetch_name, push_partition};
use tarn_log::PartitionLog;
use tarn_records::BatchHeader;
use tarn_replica::{Partition, ReadError, read_log};
use tarn_types::LeaderEpoch;
use tarn_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use tarn_wire::messages::fetch_response::PartitionData;
use tarn_wire::messages::{FetchRequest, FetchResponse};
use tarn_wire::{ErrorCode, Str, Uuid, VersionRange};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::comparisons::BATCH_BYTES_MAX;
use super::{AskError, NoValue, SourceClient, SourceError};
use crate::content::{Difference, LocalRecords, Verdict, compare, not_ours};
use crate::seam::COMPARISONS_MIN;

/// Partitions in one Fetch.
const PARTITIONS_MAX: usize = 500;
/// Bytes of records that one Fetch asks for, unless its only batch is larger.
const BYTES_MAX: usize = 4 << 20;
/// Asked for where the size of the source's batch cannot be known.
const GUESS_BYTES: usize = 16 << 10;
/// Fetches spent on finding a record that both cleaners have kept.
const SEARCH_ROUNDS_MAX: usize = 8;
/// Bytes read at once when looking for a local batch.
const SCAN_BYTES: u64 = 256 << 10;
/// Versions of Fetch that name topics by name, and by id.
const BY_NAME: VersionRange = VersionRange::new(4..=12);
const BY_ID: VersionRange = VersionRange::new(13..=18);

/// A partition to be compared.
#[derive(Clone, Debug)]
pub(crate) struct Subject {
    pub topic: Str,
    /// Topic id at the source; `None` = it has none.
    pub topic_id: Option<Uuid>,
    pub partition: i32,
    /// Leader epoch at the source, if known.
    pub leader_epoch: LeaderEpoch,
    pub local: Arc<Partition>,
    /// Both logs should agree below this offset.
    pub(crate) agreed: i64,
}

impl Subject {
    fn key(&self) -> PartitionKey {
        (self.topic.clone(), self.partition)
    }
}

/// What the comparison of one partition found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The newest batch that both have is the same.
    Same,
    /// No batch is in both logs: nothing is proven.
    NothingInCommon,
    /// The source's log does not hold the offset of our last batch: its bounds must be compared.
    OutOfRange,
    /// The source does not show that offset yet, or says something that cannot be used: ask again.
    NotYet(String),
    /// The source refused.
    Refused(ErrorCode),
    /// The histories differ.
    Different(Difference),
}

/// A question for one batch.
struct Probe {
    subject: usize,
    offset: i64,
    bytes: usize,
}

/// What the source has at the offset of a probe.
enum Probed {
    Batches {
        bytes: Bytes,
        high_watermark: i64,
        log_start: i64,
    },
    Refused(ErrorCode),
    /// The answer leaves the partition out, and why.
    LeftOut(String),
}

/// Compares these partitions, all led by the broker behind `handle`; one finding each.
pub(crate) async fn compare_all(
    client: &SourceClient,
    handle: &Handle,
    subjects: &[Subject],
) -> Result<Vec<Finding>, AskError> {
    compare_batches(client, handle, subjects, Compared::LastOrFirstCommon, None).await
}

/// Which of our batches may stand for the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Compared {
    /// The last one below the agreed offset: it shows that the logs agree up to there.
    Last,
    /// Where the source has nothing left of that, the first that both have: it shows one history.
    LastOrFirstCommon,
    /// The same for a log that this mirror did not write.
    LastOrFirstCommonOfUnknownLog,
}

impl Compared {
    /// Whether this mirror may not have written the batch. Equal records from another producer
    /// are then a copy, such as a failback makes, and the logs differ in their bytes.
    fn needs_same_producer(self) -> bool {
        self != Compared::LastOrFirstCommon
    }
}

fn has_another_producer(ours: &BatchHeader, probed: &Probed) -> bool {
    let Probed::Batches { bytes, .. } = probed else {
        return false;
    };
    BatchHeader::parse(bytes)
        .is_ok_and(|theirs| theirs.has_producer_id() && ours.producer_id != theirs.producer_id)
}

async fn reserve(room: Option<&Semaphore>, bytes: usize) -> Option<SemaphorePermit<'_>> {
    room?
        .acquire_many(bytes.min(BATCH_BYTES_MAX) as u32)
        .await
        .ok()
}

/// `room` limits the bytes that concurrent calls fetch.
pub(super) async fn compare_batches(
    client: &SourceClient,
    handle: &Handle,
    subjects: &[Subject],
    compared: Compared,
    room: Option<&Semaphore>,
) -> Result<Vec<Finding>, AskError> {
    let keys = Vec::from_iter(subjects.iter().map(Subject::key));
    let asker = Asker {
        client,
        handle,
        subjects,
        local_starts: client.note_broker(LocalStarts::of_many(handle, &keys).await)?,
    };
    let mut findings = vec![Finding::NothingInCommon; subjects.len()];
    let of_subject = |subject: &Subject| batch_below(subject.local.log(), subject.agreed);
    let tails = read_each(subjects.to_vec(), of_subject).await?;
    let of_tail = |(subject, tail): (usize, &Option<BatchHeader>)| {
        let header = tail.as_ref()?;
        Some(Probe {
            subject,
            offset: header.last_offset(),
            bytes: header.size(),
        })
    };
    let probes: Vec<Probe> = tails.iter().enumerate().filter_map(of_tail).collect();
    let mut second = Vec::new();
    for chunk in asker.chunks(&probes) {
        let bytes = chunk.iter().map(|probe| probe.bytes).sum();
        let _reserved = reserve(room, bytes).await;
        let answers = asker.ask(chunk).await?;
        let place = |probe: &Probe| (subjects[probe.subject].local.clone(), probe.offset);
        let places = Vec::from_iter(chunk.iter().map(place));
        let ours = read_each(places, |(local, offset)| batch_from(local.log(), *offset)).await?;
        for ((probe, probed), ours) in chunk.iter().zip(answers).zip(ours) {
            let Some((ours, header)) = ours else { continue };
            let is_copy = compared.needs_same_producer() && has_another_producer(&header, &probed);
            let kept = LocalRecords::of(subjects[probe.subject].local.log());
            match first_verdict(probe, ours, probed, kept).await {
                First::Found(Finding::Same) if is_copy => {}
                First::Found(finding) => findings[probe.subject] = finding,
                First::NothingLeft { log_start } => second.push((probe.subject, log_start)),
            }
        }
    }
    if compared != Compared::Last && !second.is_empty() {
        // The size of these batches is unknown.
        let _reserved = reserve(room, BATCH_BYTES_MAX / COMPARISONS_MIN).await;
        asker.compare_first_common(second, &mut findings).await?;
    }
    Ok(findings)
}

/// What comparing our last batch gave.
enum First {
    Found(Finding),
    /// The source has nothing left of it, and its log starts here.
    NothingLeft {
        log_start: i64,
    },
}

async fn first_verdict(probe: &Probe, ours: Bytes, probed: Probed, kept: LocalRecords) -> First {
    match probed {
        Probed::Refused(ErrorCode::OFFSET_OUT_OF_RANGE) => First::Found(Finding::OutOfRange),
        Probed::Refused(code) => First::Found(Finding::Refused(code)),
        Probed::LeftOut(text) => First::Found(Finding::NotYet(text)),
        // Tarn returns an empty batch for an offset gap that has expired.
        Probed::Batches {
            bytes, log_start, ..
        } if log_start > probe.offset && bytes.len() == tarn_records::HEADER_BYTES => {
            First::Found(Finding::OutOfRange)
        }
        Probed::Batches {
            bytes,
            high_watermark,
            ..
        } if bytes.is_empty() => First::Found(no_records(probe, high_watermark)),
        Probed::Batches {
            bytes, log_start, ..
        } => match judge(ours, bytes, kept).await {
            Ok(Verdict::Same) => First::Found(Finding::Same),
            Ok(Verdict::Different(d)) => First::Found(Finding::Different(d)),
            Ok(Verdict::NothingLeft) => First::NothingLeft { log_start },
            Err(text) => First::Found(Finding::NotYet(text)),
        },
    }
}

/// Only a later batch proves that records are gone. A broker also returns nothing, without an
/// error, when a read from remote storage times out or exceeds its quota.
fn no_records(probe: &Probe, high_watermark: i64) -> Finding {
    let offset = probe.offset;
    Finding::NotYet(if high_watermark <= offset {
        format!(
            "the source's high watermark is only {high_watermark}, but the mirror has its offset \
             {offset}"
        )
    } else {
        format!(
            "the source returns no records at offset {offset}, so the logs cannot be compared \
             yet; its remote storage may be slow"
        )
    })
}

/// Compares the batches of a response with the local log until one gives a verdict. Otherwise
/// returns the offset at which to continue.
fn common_verdict(
    subject: &Subject,
    mut offset: i64,
    response: &Bytes,
) -> Result<ControlFlow<Finding, i64>, ReadError> {
    let log = subject.local.log();
    let kept = LocalRecords::of(log);
    for theirs in tarn_records::batches(response).map_while(Result::ok) {
        let remote = theirs.header;
        offset = offset.max(remote.base_offset).max(log.log_start_offset());
        while offset < remote.next_offset().min(subject.agreed) {
            let Some((ours, header)) = batch_from(log, offset)? else {
                return Ok(Break(Finding::NothingInCommon));
            };
            if header.base_offset > remote.last_offset() {
                if kept == LocalRecords::Complete && remote.record_count > 0 {
                    return Ok(Break(Finding::Different(not_ours(&remote, &header))));
                }
                offset = header.base_offset;
                break;
            }
            match compare(&ours, &response.slice_ref(theirs.bytes), kept)? {
                Verdict::Same => return Ok(Break(Finding::Same)),
                Verdict::Different(difference) => return Ok(Break(Finding::Different(difference))),
                Verdict::NothingLeft => {
                    offset = header.next_offset().clamp(offset + 1, remote.next_offset())
                }
            }
        }
    }
    Ok(match offset < subject.agreed {
        true => Continue(offset),
        false => Break(Finding::NothingInCommon),
    })
}

/// Asks one broker.
struct Asker<'a> {
    client: &'a SourceClient,
    handle: &'a Handle,
    subjects: &'a [Subject],
    local_starts: LocalStarts,
}

impl Asker<'_> {
    /// Probes that one Fetch may ask.
    fn chunks<'p>(&self, mut rest: &'p [Probe]) -> Vec<&'p [Probe]> {
        let mut chunks = Vec::new();
        while !rest.is_empty() {
            let (mut bytes, mut has_room) = (0, self.local_starts.room());
            let fits = |probe: &&Probe| {
                bytes += probe.bytes;
                bytes <= BYTES_MAX && has_room(&self.subjects[probe.subject].key(), probe.offset)
            };
            let count = rest.iter().take(PARTITIONS_MAX).take_while(fits).count();
            chunks.extend(rest.split_off(..count.max(1)));
        }
        chunks
    }

    /// Where the source has nothing left of our last batch: the first batch that it has, if we have
    /// it too.
    async fn compare_first_common(
        &self,
        second: Vec<(usize, i64)>,
        findings: &mut [Finding],
    ) -> Result<(), AskError> {
        let probe = |(subject, log_start): (usize, i64)| Probe {
            subject,
            offset: log_start.max(self.subjects[subject].local.log().log_start_offset()),
            bytes: GUESS_BYTES,
        };
        let mut probes: Vec<Probe> = second.into_iter().map(probe).collect();
        for _ in 0..SEARCH_ROUNDS_MAX {
            let mut next = Vec::new();
            for chunk in self.chunks(&probes) {
                for (probe, probed) in chunk.iter().zip(self.ask(chunk).await?) {
                    match self.search(probe, probed).await? {
                        Break(finding) => findings[probe.subject] = finding,
                        Continue(offset) => next.push(Probe { offset, ..*probe }),
                    }
                }
            }
            probes = next;
        }
        Ok(())
    }

    async fn search(
        &self,
        probe: &Probe,
        probed: Probed,
    ) -> Result<ControlFlow<Finding, i64>, AskError> {
        let (subject, offset) = (&self.subjects[probe.subject], probe.offset);
        Ok(Break(match probed {
            Probed::Refused(ErrorCode::OFFSET_OUT_OF_RANGE) => Finding::OutOfRange,
            Probed::Refused(code) => Finding::Refused(code),
            Probed::LeftOut(text) => Finding::NotYet(text),
            Probed::Batches { bytes, .. } if holds_a_batch(&bytes) => {
                let subject = subject.clone();
                return on_disk(move || common_verdict(&subject, offset, &bytes)).await;
            }
            Probed::Batches { high_watermark, .. } => no_records(probe, high_watermark),
        }))
    }

    /// What the source has at these probes. What does not come whole among many is asked for alone.
    async fn ask(&self, probes: &[Probe]) -> Result<Vec<Probed>, AskError> {
        let mut answers = self.fetch(probes).await?;
        if probes.len() == 1 {
            return Ok(answers);
        }
        for (probe, answer) in probes.iter().zip(&mut answers) {
            let is_short = matches!(answer, Probed::Batches { bytes, high_watermark, .. }
                if *high_watermark > probe.offset && !holds_a_batch(bytes));
            if is_short || matches!(answer, Probed::LeftOut(_)) {
                // Larger than ours, or the whole response exceeds its limit or a quota.
                let alone = self.fetch(std::slice::from_ref(probe)).await?;
                if let Some(whole) = alone.into_iter().next() {
                    *answer = whole;
                }
                if matches!(answer, Probed::LeftOut(_)) {
                    break;
                }
            }
        }
        Ok(answers)
    }

    async fn fetch(&self, probes: &[Probe]) -> Result<Vec<Probed>, AskError> {
        let subjects = self.subjects;
        let all_have_ids = probes
            .iter()
            .all(|p| subjects[p.subject].topic_id.is_some());
        let versions = self.handle.versions();
        let by_id = all_have_ids && versions.common::<FetchRequest>(BY_ID).is_some();
        let request = request(subjects, probes, by_id);
        let wanted = if by_id { BY_ID } else { BY_NAME };
        let response = self.handle.call_within(&request, wanted).await;
        if response.is_err() {
            self.client.comparisons.request_failed();
        }
        let response = self.client.note_broker(response)?;
        let code = ErrorCode(response.error_code);
        if code != ErrorCode::NONE {
            let text = format!("the source rejected Fetch: {}", code.name());
            return Err(AskError::Source(SourceError::Other(text)));
        }
        let parts = parts(&response);
        let probed = |probe: &Probe| {
            let subject = &subjects[probe.subject];
            let (topic, topic_id) = fetch_name(&subject.topic, subject.topic_id, by_id);
            let key = (topic, topic_id, subject.partition);
            parts.get(&key).map_or_else(
                || Probed::LeftOut(why_left_out(response.throttle_time_ms)),
                |data| Probed::of(data),
            )
        };
        Ok(probes.iter().map(probed).collect())
    }
}

impl Probed {
    fn of(data: &PartitionData) -> Probed {
        match ErrorCode(data.error_code) {
            ErrorCode::NONE => Probed::Batches {
                bytes: data
                    .records
                    .as_ref()
                    .and_then(|r| r.as_bytes())
                    .cloned()
                    .unwrap_or_default(),
                high_watermark: data.high_watermark,
                log_start: data.log_start_offset.max(0),
            },
            code => Probed::Refused(code),
        }
    }
}

fn why_left_out(throttle_ms: i32) -> String {
    let why = match NoValue::left_out(throttle_ms) {
        NoValue::LeftOut(why) => why,
        NoValue::Refused(code) => code.name().to_owned(),
    };
    format!("the comparison with the source is waiting: {why}")
}

/// The partitions of an answer by topic name (or empty), topic id (or zero), and partition.
fn parts(response: &FetchResponse) -> HashMap<(Str, Uuid, i32), &PartitionData> {
    let mut parts = HashMap::new();
    for topic in &response.responses {
        for data in &topic.partitions {
            let key = (topic.topic.clone(), topic.topic_id, data.partition_index);
            parts.insert(key, data);
        }
    }
    parts
}

fn holds_a_batch(bytes: &Bytes) -> bool {
    BatchHeader::parse(bytes).is_ok_and(|h| h.size() <= bytes.len())
}

fn request(subjects: &[Subject], probes: &[Probe], by_id: bool) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    let mut bytes = 0i32;
    for probe in probes {
        let subject = &subjects[probe.subject];
        let size = i32::try_from(probe.bytes).unwrap_or(i32::MAX);
        bytes = bytes.saturating_add(size);
        let partition = FetchPartition {
            partition: subject.partition,
            current_leader_epoch: subject.leader_epoch.0,
            fetch_offset: probe.offset,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            partition_max_bytes: size,
            ..Default::default()
        };
        let name = fetch_name(&subject.topic, subject.topic_id, by_id);
        push_partition(&mut topics, name, partition);
    }
    FetchRequest {
        replica_id: -1,
        max_wait_ms: REMOTE_READ_WAIT_MS,
        min_bytes: 0,
        max_bytes: bytes,
        session_epoch: -1,
        topics,
        ..Default::default()
    }
}

async fn judge(ours: Bytes, theirs: Bytes, kept: LocalRecords) -> Result<Verdict, String> {
    if theirs.starts_with(&ours) {
        return Ok(Verdict::Same);
    }
    // What compaction rewrote is decompressed.
    tokio::task::spawn_blocking(move || compare(&ours, &theirs, kept))
        .await
        .map_err(|e| e.to_string())?
}

/// Reads local logs on the pool for it.
async fn on_disk<T: Send + 'static>(
    read: impl FnMut() -> Result<T, ReadError> + Send + 'static,
) -> Result<T, AskError> {
    let result = read_log(read).await;
    result.map_err(|text| AskError::Source(SourceError::Other(text)))
}

/// As [`on_disk`] for each item. After a download, it continues with the item that needed it.
async fn read_each<I: Send + 'static, T: Send + 'static>(
    items: Vec<I>,
    read: impl Fn(&I) -> Result<T, ReadError> + Send + 'static,
) -> Result<Vec<T>, AskError> {
    let mut results = Vec::new();
    let read_rest = move || {
        while let Some(item) = items.get(results.len()) {
            results.push(read(item)?);
        }
        Ok(std::mem::take(&mut results))
    };
    on_disk(read_rest).await
}

/// The last batch of a log that ends below `offset`.
fn batch_below(log: &PartitionLog, offset: i64) -> Result<Option<BatchHeader>, ReadError> {
    let (start, limit) = (log.log_start_offset(), offset.min(log.log_end_offset()));
    let mut back = 1i64;
    loop {
        let from = limit.saturating_sub(back).max(start);
        let mut found = None;
        let mut at = from;
        while at < limit {
            let Some(bytes) = read(log, at, SCAN_BYTES)? else {
                break;
            };
            let before = at;
            for batch in tarn_records::batches(&bytes) {
                let Ok(batch) = batch else { break };
                at = batch.header.next_offset();
                if at > limit {
                    break;
                }
                found = Some(batch.header);
            }
            if at <= before {
                break;
            }
        }
        if found.is_some() || from <= start {
            return Ok(found);
        }
        // `limit` stands in a gap or in a batch that reaches beyond it.
        back = back.saturating_mul(16);
    }
}

/// The batch of a log that holds `offset`, or the first one after it.
pub(crate) fn batch_from(
    log: &PartitionLog,
    offset: i64,
) -> Result<Option<(Bytes, BatchHeader)>, ReadError> {
    let Some(bytes) = read(log, offset, 1)? else {
        return Ok(None);
    };
    let header = BatchHeader::parse(&bytes).map_err(|e| e.to_string())?;
    Ok(Some((
        bytes.slice(..header.size().min(bytes.len())),
        header,
    )))
}

fn read(log: &PartitionLog, offset: i64, bytes: u64) -> Result<Option<Bytes>, ReadError> {
    let slice = log.read(offset, bytes, log.log_end_offset(), true)?;
    Ok(slice.map(|slice| slice.read()).transpose()?)
}
