//! Reading for Fetch: epoch and offset checks, KIP-74 limits, isolation, and the long poll.
//!
//! Does not know sessions, topic names or response versions (the server does). A read finds file
//! ranges, whose bytes go to the socket later, or copies the newest records from memory.

mod follower;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{AbortedTxn, LogError, Responsiveness, Slice, TailBytes};
use tarn_metadata::DesiredState;
use tarn_records::batches;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::{ErrorCode, FileRange, Records, Str};
use tokio::time::Instant;

pub use self::follower::FollowerReads;
use crate::disk;
use crate::error::ReplicaError;
use crate::guard::MirrorGuard;
use crate::offsets::EpochEnd;
use crate::partition::{Partition, Standing};
use crate::purgatory::{Waiter, WatchList};

/// Up to where a reader sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Below the high watermark.
    ReadUncommitted,
    /// Below the last stable offset.
    ReadCommitted,
}

impl Isolation {
    /// From the wire: 1 is read_committed, everything else read_uncommitted.
    pub fn from_wire(level: i8) -> Self {
        if level == 1 {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }
}

/// A broker that follows partitions led here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaReader {
    /// Its node id.
    pub id: NodeId,
    /// The epoch under which it is registered, −1 = not told.
    pub epoch: i64,
}

/// Who fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// Reads what is visible.
    Consumer,
    /// Reads everything, and says with its offsets what it has.
    Replica(ReplicaReader),
}

impl Reader {
    /// From the wire: ids below 0 are consumers.
    pub fn from_wire(replica_id: i32, replica_epoch: i64) -> Self {
        if replica_id < 0 {
            return Reader::Consumer;
        }
        Reader::Replica(ReplicaReader {
            id: NodeId(replica_id),
            epoch: replica_epoch,
        })
    }
}

/// Limits of one Fetch request.
#[derive(Clone, Debug)]
pub struct FetchParams {
    /// Who asks.
    pub reader: Reader,
    /// `client.rack` of a consumer that reads from followers too (KIP-392), perhaps empty; `None` =
    /// it reads from leaders only.
    pub rack: Option<Str>,
    /// How long to wait for `min_bytes`, ms; ≤ 0 = answer at once.
    pub max_wait_ms: i32,
    /// Answer when this many bytes are there.
    pub min_bytes: i32,
    /// Limit over all partitions; the first batch of the answer comes whole even when it is larger
    /// (KIP-74).
    pub max_bytes: i32,
    /// Up to where to read.
    pub isolation: Isolation,
    /// Whether records may be returned in memory instead of as a range of a file.
    pub may_copy: bool,
}

/// One partition to read.
#[derive(Clone, Debug)]
pub struct FetchRead {
    /// Which.
    pub partition: Arc<Partition>,
    /// First offset wanted.
    pub fetch_offset: i64,
    /// Limit for this partition.
    pub max_bytes: i32,
    /// Leader epoch the caller knows, if any.
    pub current_leader_epoch: LeaderEpoch,
    /// Epoch of the last record the caller has (KIP-595), if any.
    pub last_fetched_epoch: LeaderEpoch,
    /// Log start of a follower, −1 = a consumer.
    pub log_start_offset: i64,
}

/// The answer for one partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FetchData {
    /// What went wrong; the offsets are −1 then.
    pub error: ErrorCode,
    /// High watermark.
    pub high_watermark: i64,
    /// Last stable offset.
    pub last_stable_offset: i64,
    /// Log start offset.
    pub log_start_offset: i64,
    /// Where the caller's log leaves ours: largest common epoch and its end offset here.
    pub diverging_epoch: Option<EpochEnd>,
    /// Leader and leader epoch, with errors that newer metadata would solve.
    pub current_leader: Option<(NodeId, LeaderEpoch)>,
    /// An in-sync replica in the consumer's rack, which it shall read from instead.
    pub preferred_read_replica: Option<NodeId>,
    /// Aborted transactions in the range, for read_committed only.
    pub aborted: Option<Vec<AbortedTxn>>,
    /// The record bytes, possibly none.
    pub records: Records,
}

impl FetchData {
    /// Size of the records in bytes.
    pub fn len(&self) -> u64 {
        self.records.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn refused(partition: &Partition, error: &ReplicaError) -> Self {
        let code = error.code();
        let current_leader = matches!(
            code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::FENCED_LEADER_EPOCH
                | ErrorCode::UNKNOWN_LEADER_EPOCH
        )
        .then(|| (partition.leader(), partition.leader_epoch()));
        FetchData {
            error: code,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            current_leader,
            preferred_read_replica: None,
            aborted: None,
            records: Records::EMPTY,
        }
    }

    /// Whether the caller must hear of this now, however few bytes there are.
    pub fn is_urgent(&self) -> bool {
        !self.error.is_none()
            || self.diverging_epoch.is_some()
            || self.preferred_read_replica.is_some()
    }
}

/// Reads all partitions, in order, as one Fetch answer: waits up to `max_wait_ms` for `min_bytes`
/// unless something urgent (an error, a divergence) is there. The answers are in the order of
/// `reads`. Dropping the future ends the wait.
pub async fn fetch(params: &FetchParams, reads: &[FetchRead]) -> Vec<FetchData> {
    let Reader::Replica(replica) = params.reader else {
        return fetch_for_consumer(params, reads).await;
    };
    let mut follower = FollowerReads::new(replica, reads.to_vec());
    let all = follower.fetch(params, pending()).await;
    all.into_iter().map(|(_, data)| data).collect()
}

/// How long a fetch waits for the sync of recovered logs, whatever its `max_wait_ms` is.
const RECOVERED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Waits for the syncs that restore the high watermarks of logs that have just been opened.
async fn await_recovered(reads: &[FetchRead]) {
    let mut syncs = Vec::new();
    for read in reads {
        if !read.partition.restore_high_watermark() {
            syncs.extend(read.partition.wait_visible());
        }
    }
    if syncs.is_empty() {
        return;
    }
    let deadline = Instant::now() + RECOVERED_WAIT_MAX;
    for sync in syncs {
        if tokio::time::timeout_at(deadline, sync).await.is_err() {
            return;
        }
    }
}

async fn fetch_for_consumer(params: &FetchParams, reads: &[FetchRead]) -> Vec<FetchData> {
    await_recovered(reads).await;
    let answer = read_all(params, reads).await;
    if params.max_wait_ms <= 0 || reads.is_empty() || is_enough(params, &answer) {
        return answer;
    }
    let watch = Watch::new(reads);
    for read in reads {
        read.partition.sync_for_readers();
    }
    if params.min_bytes == 1 {
        return await_any_records(params, reads, &watch.waiter, answer).await;
    }
    let mut waiting = Waiting::new(params, reads);
    // What is there after registering: from here on nothing is missed.
    for index in 0..reads.len() {
        let_others_run(index).await;
        waiting.look_at(index);
    }
    let mut moved = Vec::with_capacity(reads.len());
    while !waiting.is_over() {
        let moves = watch.waiter.moved(&mut moved);
        if tokio::time::timeout_at(waiting.deadline, moves)
            .await
            .is_err()
        {
            break;
        }
        for (at, &index) in moved.iter().enumerate() {
            let_others_run(at).await;
            waiting.look_at(index as usize);
        }
    }
    read_all(params, reads).await
}

/// The wait of a fetch that any record ends. `answer` has no records, so the partitions that moved
/// are read straight into it, and the others are not read again.
async fn await_any_records(
    params: &FetchParams,
    reads: &[FetchRead],
    waiter: &Waiter,
    mut answer: Vec<FetchData>,
) -> Vec<FetchData> {
    let deadline = wait_deadline(params);
    // Any partition may have moved before the waiter was registered.
    let mut moved: Vec<u32> = (0..reads.len() as u32).collect();
    loop {
        let mut limits = Limits::new(params);
        let mut is_over = false;
        for (at, &index) in moved.iter().enumerate() {
            let_others_run(at).await;
            let data = limits.read(params, &reads[index as usize]);
            is_over |= data.is_urgent() || !data.is_empty();
            answer[index as usize] = data;
        }
        if is_over {
            return answer;
        }
        let moves = waiter.moved(&mut moved);
        if tokio::time::timeout_at(deadline, moves).await.is_err() {
            return read_all(params, reads).await;
        }
        // The limits apply in the order of the request (KIP-74).
        moved.sort_unstable();
    }
}

fn wait_deadline(params: &FetchParams) -> Instant {
    Instant::now() + Duration::from_millis(u64::try_from(params.max_wait_ms).unwrap_or(0))
}

/// What a waiting fetch knows of its partitions.
struct Waiting<'a> {
    params: &'a FetchParams,
    reads: &'a [FetchRead],
    deadline: Instant,
    /// Bytes by partition, and their sum.
    available: Vec<u64>,
    total: u64,
    is_urgent: bool,
}

impl<'a> Waiting<'a> {
    fn new(params: &'a FetchParams, reads: &'a [FetchRead]) -> Self {
        Waiting {
            params,
            reads,
            deadline: wait_deadline(params),
            available: vec![0; reads.len()],
            total: 0,
            is_urgent: false,
        }
    }

    fn is_over(&self) -> bool {
        self.is_urgent || self.total >= self.params.min_bytes.max(0) as u64
    }

    fn look_at(&mut self, index: usize) {
        let read = &self.reads[index];
        match bytes_available(self.params, read) {
            Some(bytes) => {
                self.total = self.total - self.available[index] + bytes;
                self.available[index] = bytes;
            }
            None => self.is_urgent = true,
        }
    }
}

/// Partitions after which a fetch lets the other tasks of its worker run: about half a millisecond
/// of look-ups.
const PARTITIONS_PER_TURN: usize = 512;

/// One answer holds at most one in this many of the log files that may be open …
const ANSWERS_PER_FILE_BUDGET: usize = 4;
/// … and at most this many.
const ANSWER_FILES_MAX: usize = 4096;
/// An answer opens no more files after this many attempts found no descriptor. Each of them has
/// searched all open files.
const SHORTAGES_MAX: usize = 8;

async fn let_others_run(at: usize) {
    if at % PARTITIONS_PER_TURN == PARTITIONS_PER_TURN - 1 {
        tokio::task::yield_now().await;
    }
}

/// Entries of one waiting fetch in the watch lists of its partitions, taken out on drop.
struct Watch<'a> {
    waiter: Arc<Waiter>,
    entries: Vec<(&'a WatchList, u32)>,
}

impl<'a> Watch<'a> {
    fn new(reads: &'a [FetchRead]) -> Self {
        let waiter = Waiter::new(reads.len());
        let mut entries = Vec::with_capacity(reads.len());
        for (index, read) in reads.iter().enumerate() {
            let list = read.partition.watchers();
            entries.push((list, list.register(&waiter, index as u32)));
        }
        Watch { waiter, entries }
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        for (list, key) in &self.entries {
            list.remove(*key);
        }
    }
}

fn is_enough(params: &FetchParams, answer: &[FetchData]) -> bool {
    let mut bytes = 0;
    for data in answer {
        if data.is_urgent() {
            return true;
        }
        bytes += data.len();
    }
    bytes >= params.min_bytes.max(0) as u64
}

/// Bytes a read of this partition would give; `None` = answer now, whatever there is.
fn bytes_available(params: &FetchParams, read: &FetchRead) -> Option<u64> {
    let data = read_one(params, read, u64::MAX, true).ok()?;
    let len = data.len();
    let urgent = data.is_urgent()
        || (len > 0
            && len < params.min_bytes.max(0) as u64
            && goes_on_elsewhere(params.reader, &data, read));
    (!urgent).then_some(len)
}

/// Whether the readable log goes on in another segment: a read ends with its segment, so more would
/// never be counted.
fn goes_on_elsewhere(reader: Reader, data: &FetchData, read: &FetchRead) -> bool {
    let Records::File(range) = &data.records else {
        return false;
    };
    let upper = match reader {
        Reader::Replica(_) => read.partition.log().log_end_offset(),
        Reader::Consumer if data.aborted.is_some() => data.last_stable_offset,
        Reader::Consumer => data.high_watermark,
    };
    let log = read.partition.log();
    if read.fetch_offset < log.local_start_offset() {
        return true;
    }
    match log.read(upper - 1, 1, upper, true) {
        Ok(Some(last)) => !Arc::ptr_eq(&last.file, &range.file),
        _ => false,
    }
}

/// One pass over all partitions with the limits of the request.
async fn read_all(params: &FetchParams, reads: &[FetchRead]) -> Vec<FetchData> {
    let mut limits = Limits::new(params);
    let mut answer = Vec::with_capacity(reads.len());
    for (at, read) in reads.iter().enumerate() {
        let_others_run(at).await;
        answer.push(limits.read(params, read));
    }
    answer
}

/// What an answer may still hold.
struct Limits {
    left: u64,
    nothing_yet: bool,
    /// Each range of a file keeps that file open until the answer is sent.
    files_left: usize,
    shortages_left: usize,
}

impl Limits {
    fn new(params: &FetchParams) -> Limits {
        let (_, files_max) = tarn_log::open_files();
        Limits {
            left: params.max_bytes.max(0) as u64,
            nothing_yet: true,
            files_left: (files_max / ANSWERS_PER_FILE_BUDGET).clamp(1, ANSWER_FILES_MAX),
            shortages_left: SHORTAGES_MAX,
        }
    }

    fn read(&mut self, params: &FetchParams, read: &FetchRead) -> FetchData {
        let mut found = read_one(params, read, self.left, self.nothing_yet);
        if matches!(found, Err(ReplicaError::Log(LogError::Shortage { .. }))) {
            self.shortages_left = self.shortages_left.saturating_sub(1);
            if !self.nothing_yet {
                // Others hold the descriptors; what is in the answer already is worth sending.
                found = read_one(params, read, 0, false);
            }
        }
        let data = found.unwrap_or_else(|error| FetchData::refused(&read.partition, &error));
        self.left = self.left.saturating_sub(data.len());
        self.nothing_yet &= data.is_empty();
        self.files_left -= usize::from(matches!(data.records, Records::File(_)));
        if self.files_left == 0 || self.shortages_left == 0 {
            (self.left, self.nothing_yet) = (0, false);
        }
        data
    }
}

/// A response copies records from write buffers only while it is smaller than this.
const COPIED_BYTES_MAX: u64 = 1 << 20;

/// What one partition may add to a response.
#[derive(Clone, Copy)]
struct Room {
    left: u64,
    min_one: bool,
    may_copy: bool,
}

/// Reads one partition. `left` is what the request's limit still allows; `min_one` gives a first
/// batch larger than the limits.
fn read_one(
    params: &FetchParams,
    read: &FetchRead,
    left: u64,
    min_one: bool,
) -> Result<FetchData, ReplicaError> {
    let taken = (params.max_bytes.max(0) as u64).saturating_sub(left);
    let room = Room {
        left,
        min_one,
        may_copy: params.may_copy && taken < COPIED_BYTES_MAX,
    };
    match params.reader {
        Reader::Consumer => read_for_consumer(params, read, room),
        Reader::Replica(replica) => read_for_replica(replica, read, room),
    }
}

fn check_serves_consumer(params: &FetchParams, read: &FetchRead) -> Result<(), ReplicaError> {
    let partition = &read.partition;
    if params.rack.is_none() || partition.followed().is_none() {
        partition.check_leader()?;
    }
    partition.check_epoch(read.current_leader_epoch)?;
    if !partition.restore_high_watermark() {
        // Every client retries this error. Some treat OFFSET_NOT_AVAILABLE in a fetch as fatal.
        return Err(partition.moved());
    }
    Ok(())
}

fn read_for_consumer(
    params: &FetchParams,
    read: &FetchRead,
    room: Room,
) -> Result<FetchData, ReplicaError> {
    let isolation = params.isolation;
    let partition = &read.partition;
    check_serves_consumer(params, read)?;
    let log = partition.log();
    let log_start_offset = log.log_start_offset();
    // The stable offset first: it may lag behind the high watermark that is read after it, never
    // run ahead.
    let last_stable_offset = log.last_stable_offset();
    let high_watermark = log.high_watermark();
    let mut data = FetchData {
        high_watermark,
        last_stable_offset,
        log_start_offset,
        ..FetchData::default()
    };
    if isolation == Isolation::ReadCommitted {
        data.aborted = Some(Vec::new());
    }
    if partition.has_followers()
        && let Some(rack) = &params.rack
    {
        data.preferred_read_replica = partition.preferred_replica(rack, read.fetch_offset);
        if data.preferred_read_replica.is_some() {
            return Ok(data);
        }
    }
    if read.last_fetched_epoch.is_known() {
        data.diverging_epoch = diverging_epoch(read, &data)?;
        if data.diverging_epoch.is_some() {
            return Ok(data);
        }
    }
    let upper = match isolation {
        Isolation::ReadUncommitted => high_watermark,
        Isolation::ReadCommitted => last_stable_offset,
    };
    if isolation == Isolation::ReadUncommitted
        && let Some(records) = copy_visible_tail(read, upper, room)
    {
        return Ok(FetchData { records, ..data });
    }
    let found = find(read, upper, room);
    if matches!(
        found,
        Err(ReplicaError::Log(LogError::OffsetOutOfRange { .. }))
    ) && params.may_copy
        && let Some(records) = partition.read_in_gap(read.fetch_offset)
    {
        return Ok(FetchData { records, ..data });
    }
    let found = found.map_err(|error| out_of_range_or_retry(read, error));
    let Some(slice) = found? else {
        return Ok(data);
    };
    if isolation == Isolation::ReadCommitted {
        match disk::look_up(log, || log.aborted_in(read.fetch_offset, &slice, upper)) {
            Err(LogError::RemotePending(_)) => return Ok(data),
            aborted => data.aborted = Some(aborted.map_err(|error| partition.failed(error))?),
        }
    }
    data.records = records(slice);
    Ok(data)
}

/// The records for a consumer near the log end, if they are in the write buffer and all of them are
/// below `upper`. Records in the file are left to a search, which detects damaged batch headers.
fn copy_visible_tail(read: &FetchRead, upper: i64, room: Room) -> Option<Records> {
    if read.fetch_offset >= upper || upper != read.partition.log().log_end_offset() {
        return None;
    }
    let Records::Bytes(copy) = read_tail(read, room)? else {
        return None;
    };
    // An append may have moved the log end since the comparison above.
    let last = batches(&copy).map_while(Result::ok).last()?;
    let is_visible = last.header.next_offset() <= upper;
    is_visible.then_some(Records::Bytes(copy))
}

/// Where the log of a consumer that sends its last fetched epoch leaves this one, if it does.
fn diverging_epoch(read: &FetchRead, data: &FetchData) -> Result<Option<EpochEnd>, ReplicaError> {
    let end = read.partition.end_of_epoch(read.last_fetched_epoch);
    let Some(end) = end.filter(|_| read.fetch_offset >= data.log_start_offset) else {
        return Err(ReplicaError::OffsetOutOfRange {
            offset: read.fetch_offset,
            log_start: data.log_start_offset,
            high_watermark: data.high_watermark,
        });
    };
    let diverges = end.epoch < read.last_fetched_epoch || end.end_offset < read.fetch_offset;
    Ok(diverges.then_some(end))
}

/// A consistent failover truncates the log before it starts its leader epoch. A consumer beyond
/// the new end must wait for that epoch, by which it finds the truncation. After
/// OFFSET_OUT_OF_RANGE it would apply `auto.offset.reset` instead.
fn out_of_range_or_retry(read: &FetchRead, error: ReplicaError) -> ReplicaError {
    let partition = &read.partition;
    if error.code() == ErrorCode::OFFSET_OUT_OF_RANGE
        && read.fetch_offset >= partition.log().log_start_offset()
        && partition
            .membership()
            .is_some_and(|it| it.desired == DesiredState::Stopped)
        && partition.guard() != MirrorGuard::Writable
    {
        return ReplicaError::EndUnknown {
            topic: partition.topic().clone(),
            partition: partition.index(),
        };
    }
    error
}

/// As [`read_for_consumer`], up to the log end and for a replica of the partition only.
fn read_for_replica(
    replica: ReplicaReader,
    read: &FetchRead,
    room: Room,
) -> Result<FetchData, ReplicaError> {
    let partition = &read.partition;
    let standing = partition.check_replica(replica, read)?;
    let log = partition.log();
    let mut data = FetchData {
        last_stable_offset: log.last_stable_offset(),
        high_watermark: log.high_watermark(),
        // A follower copies only the local part of a tiered log.
        log_start_offset: log.local_start_offset(),
        ..FetchData::default()
    };
    if read.fetch_offset < data.log_start_offset {
        return Err(ReplicaError::OffsetOutOfRange {
            offset: read.fetch_offset,
            log_start: data.log_start_offset,
            high_watermark: data.high_watermark,
        });
    }
    if standing == Standing::New {
        data.diverging_epoch = partition.divergence(replica.id, read);
    }
    if data.diverging_epoch.is_some() || partition.holds_back(replica.id) {
        return Ok(data);
    }
    if let Some(tail) = read_tail(read, room) {
        data.records = tail;
    } else if let Some(slice) = find(read, log.log_end_offset(), room)? {
        data.records = records(slice);
    }
    Ok(data)
}

/// The records for a reader at or near the log end. `None` if the log must be searched.
fn read_tail(read: &FetchRead, room: Room) -> Option<Records> {
    let log = read.partition.log();
    // A search reports a stalled disk.
    if log.dir_state().responsiveness() != Responsiveness::Quick {
        return None;
    }
    if read.fetch_offset == log.log_end_offset() {
        return Some(Records::EMPTY);
    }
    if !room.may_copy {
        return None;
    }
    let max_bytes = (read.max_bytes.max(0) as u64).min(room.left);
    Some(match log.read_tail(read.fetch_offset, max_bytes)? {
        TailBytes::Copied(bytes) => Records::Bytes(bytes),
        TailBytes::Written(file, range) => Records::File(FileRange {
            file,
            offset: range.start,
            len: range.end - range.start,
        }),
    })
}

/// Finds the bytes of a read below `upper`.
fn find(read: &FetchRead, upper: i64, room: Room) -> Result<Option<Slice>, ReplicaError> {
    let min_one = room.min_one;
    let log = read.partition.log();
    let max_bytes = (read.max_bytes.max(0) as u64).min(room.left);
    // A full answer only checks that the offset is in range, which opens no file.
    let is_full = max_bytes == 0 && !min_one;
    let upper = if is_full { read.fetch_offset } else { upper };
    disk::run_again(log, || {
        let found = match room.may_copy {
            true => log.read_or_copy(read.fetch_offset, max_bytes, upper, min_one),
            false => log.read(read.fetch_offset, max_bytes, upper, min_one),
        };
        match found {
            // The records are in a write buffer. A later fetch copies them or finds space.
            Err(LogError::NoSpace { .. }) => Ok(None),
            // The end of the download wakes the fetch.
            Err(LogError::RemotePending(_)) => Ok(None),
            found => found.map_err(|error| read.partition.failed(error)),
        }
    })
}

fn records(slice: Slice) -> Records {
    if let Some(copy) = slice.copy {
        return Records::Bytes(copy);
    }
    Records::File(FileRange {
        file: slice.file,
        offset: slice.position,
        len: slice.len,
    })
}
