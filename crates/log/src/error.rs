//! The one error type of this crate. Mapping to Kafka error codes is done by the crates that answer
//! clients.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tarn_records::{RecordError, RecordsError};
use tarn_types::LeaderEpoch;

use crate::descriptors::is_shortage;
use crate::download::Download;

/// Why a log operation was refused or failed. Cheap to clone: one failed fsync is told to many
/// waiters.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The offset is outside `log_start ..= log_end` (OFFSET_OUT_OF_RANGE).
    #[error("offset {offset} is out of range: the log starts at {log_start} and ends at {log_end}")]
    OffsetOutOfRange {
        /// Offset asked for.
        offset: i64,
        /// First offset that can be read.
        log_start: i64,
        /// Offset after the last record.
        log_end: i64,
    },
    /// The bytes are not a good batch (CORRUPT_MESSAGE); says which rule failed.
    #[error("batch rejected: {0}")]
    BadBatch(#[from] RecordsError),
    /// A batch of message format v0 or v1, which no Kafka ≥ 4 writes and whose epochs cannot be
    /// followed.
    #[error(
        "batch at offset {offset} has message format v{magic}, but only v2 is supported: convert \
         the topic on the source cluster"
    )]
    OldFormat {
        /// Offset in the old header.
        offset: i64,
        /// 0 or 1.
        magic: i8,
    },
    /// A mirrored batch starts below the log end.
    #[error("batch starts at offset {base_offset}, below the log end offset {log_end}")]
    NotContinuous {
        /// Base offset of the refused batch.
        base_offset: i64,
        /// Log end offset at that moment.
        log_end: i64,
    },
    /// `mirror_append(expected)` was opened with an offset that is not the log end.
    #[error("append expected log end offset {expected}, but it is {log_end}")]
    UnexpectedLogEnd {
        /// What the caller believed.
        expected: i64,
        /// What it is.
        log_end: i64,
    },
    /// A mirrored batch carries a lower leader epoch than the log already holds, or an epoch below
    /// −1.
    #[error(
        "batch at offset {offset} has leader epoch {epoch}, but the log already has epoch {latest}"
    )]
    EpochBackwards {
        /// Base offset of the batch.
        offset: i64,
        /// Its leader epoch.
        epoch: LeaderEpoch,
        /// Latest epoch in the log (−1: none).
        latest: LeaderEpoch,
    },
    /// A mirrored batch carries a leader epoch above the one its sender leads with.
    #[error(
        "batch at offset {offset} has leader epoch {epoch}, above epoch {claimed} of the leader \
         that sent it"
    )]
    EpochBeyondClaim {
        /// Base offset of the batch.
        offset: i64,
        /// Its leader epoch.
        epoch: LeaderEpoch,
        /// The highest that its sender may use.
        claimed: LeaderEpoch,
    },
    /// This mirror append was overtaken by a truncation, another append or a close; start a new
    /// one.
    #[error("mirror append was superseded by another writer; retry from the log end offset")]
    Superseded,
    /// A replacement cannot be committed while part of a batch is written. Retry.
    #[error("a batch is being appended")]
    AppendInProgress,
    /// One batch is above `max.message.bytes` (MESSAGE_TOO_LARGE).
    #[error("batch of {size} bytes exceeds max.message.bytes={max}")]
    BatchTooLarge {
        /// Whole batch size in bytes.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// A leader append larger than a segment (RECORD_LIST_TOO_LARGE).
    #[error("append of {size} bytes exceeds segment.bytes={max}")]
    AppendTooLarge {
        /// Size of the append in bytes.
        size: usize,
        /// Segment size.
        max: usize,
    },
    /// A rule of the produce path is broken (INVALID_RECORD).
    #[error("record rejected: {0}")]
    InvalidRecord(Rejection),
    /// A timestamp outside the allowed range, or of the wrong type (INVALID_TIMESTAMP).
    #[error("timestamp rejected: {0}")]
    InvalidTimestamp(Rejection),
    /// Sequence gap or replay outside the last five batches (OUT_OF_ORDER_SEQUENCE_NUMBER).
    #[error("producer {producer_id}: sequence {got} does not follow {last} at epoch {epoch}")]
    OutOfOrderSequence {
        /// Producer id.
        producer_id: i64,
        /// Epoch of the refused batch.
        epoch: i16,
        /// Last sequence known (−1: none).
        last: i32,
        /// First sequence of the refused batch.
        got: i32,
    },
    /// The producer was fenced by a newer epoch (INVALID_PRODUCER_EPOCH).
    #[error("producer {producer_id}: epoch {got} is older than {current}")]
    InvalidProducerEpoch {
        /// Producer id.
        producer_id: i64,
        /// Epoch of the refused batch or marker.
        got: i16,
        /// Newest epoch known.
        current: i16,
    },
    /// A non-transactional batch inside an open transaction (INVALID_TXN_STATE).
    #[error("producer {producer_id}: {reason}")]
    InvalidTxnState {
        /// Producer id.
        producer_id: i64,
        /// What is wrong.
        reason: String,
    },
    /// A marker of an older transaction coordinator (TRANSACTION_COORDINATOR_FENCED).
    #[error("marker of producer {producer_id} has coordinator epoch {got}, older than {current}")]
    CoordinatorFenced {
        /// Producer id.
        producer_id: i64,
        /// Coordinator epoch of the refused marker.
        got: i32,
        /// Newest coordinator epoch known.
        current: i32,
    },
    /// No space left on the device. Nothing of the append was kept; the log stays usable.
    #[error("no space left for {}: free disk space or reduce retention", path.display())]
    NoSpace {
        /// File being written.
        path: PathBuf,
    },
    /// Descriptors or memory were short at that moment. Nothing was changed; the directory is not
    /// to blame, and the same call works once others have given theirs back.
    #[error("cannot {what} {}: {reason}; retry, or raise the open file limit",
        path.display())]
    Shortage {
        /// What was being done.
        what: &'static str,
        /// On which file.
        path: PathBuf,
        /// The system's answer.
        reason: Arc<str>,
    },
    /// The disk of the directory has not answered for a while; it may again.
    #[error("the disk of log directory {} is not responding: retry later", dir.display())]
    Stalled {
        /// The directory.
        dir: PathBuf,
    },
    /// Batches that each would need a segment of their own come faster than segments may be made.
    #[error(
        "batch at offset {offset} needs a new segment, but this partition has already rolled \
         {burst} segments early: retry in {wait_ms} ms"
    )]
    RollsTooFast {
        /// First offset of the batch.
        offset: i64,
        /// Early segments that may be made at once.
        burst: u32,
        /// When the next one may be made.
        wait_ms: i64,
    },
    /// The log directory is offline after an I/O error (KAFKA_STORAGE_ERROR); sticky until restart.
    #[error("log directory {} is offline: {reason}", dir.display())]
    Offline {
        /// The directory.
        dir: PathBuf,
        /// First failure.
        reason: Arc<str>,
    },
    /// Reading failed; the directory is not taken offline for it.
    #[error("{context} {}: {source}", path.display())]
    Io {
        /// What was being done.
        context: &'static str,
        /// On which file.
        path: PathBuf,
        /// The system's answer.
        source: Arc<std::io::Error>,
    },
    /// Damage in a part of the log that had been synced: never cut silently, an operator must
    /// decide.
    #[error("{} is corrupt at byte {position} (near offset {offset}): {reason}", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// Byte position in it.
        position: u64,
        /// Nearest known offset.
        offset: i64,
        /// What is wrong there.
        reason: String,
    },
    /// What was on disk is not there any more. Never taken for empty: an operator must decide.
    #[error("{}: {reason}", path.display())]
    Missing {
        /// The folder or file.
        path: PathBuf,
        /// What proves that it was there, and what to do.
        reason: String,
    },
    /// A file of the directory does not have the content it must have.
    #[error("{}: {reason}", path.display())]
    BadFile {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// A file of the journal that a crash left is missing or corrupt.
    #[error(
        "{}: cannot replay the journal: {problem}. The partitions in this log directory may lack \
         acknowledged records. Restore the file; to accept the data loss instead, delete \
         journal.0, journal.1 and replay-checkpoint",
        path.display()
    )]
    InvalidJournal {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// An index is not what was written. The log may well be:
    /// [`crate::PartitionLog::with_right_indexes`] rebuilds it.
    #[error("{} is missing or corrupt and must be rebuilt", path.display())]
    WrongIndex {
        /// The index.
        path: PathBuf,
    },
    /// The batches are being downloaded from the bucket. Retry.
    #[error("the records are still being downloaded from the bucket; retry")]
    RemotePending(Download),
    /// The batches are only in the bucket, and cannot be read from it.
    #[error("cannot read remote records: {reason}")]
    Remote {
        /// The error, with the name of the object.
        reason: Arc<str>,
        /// The object differs from what was uploaded, so a retry will not help.
        is_corrupt: bool,
    },
    /// Another process holds the directory.
    #[error("log directory {} is in use by another process", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// The log was closed or deleted.
    #[error("log of {topic_partition} is closed")]
    Closed {
        /// `topic-partition`.
        topic_partition: String,
    },
}

/// Why a producer's batch was rejected.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
pub struct Rejection {
    /// The first problem.
    pub reason: String,
    /// The invalid records; empty if the batch is invalid as a whole.
    pub records: Box<[RecordError]>,
}

impl From<&str> for Rejection {
    fn from(reason: &str) -> Rejection {
        Rejection {
            reason: reason.to_owned(),
            records: Box::default(),
        }
    }
}

/// Whether a write failed for lack of space.
pub(crate) fn is_out_of_space(e: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(e.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

impl LogError {
    /// A shortage while `what` was done.
    pub(crate) fn shortage(what: &'static str, path: &Path, e: &io::Error) -> LogError {
        LogError::Shortage {
            what,
            path: path.to_path_buf(),
            reason: e.to_string().into(),
        }
    }
    /// Why a read failed.
    pub(crate) fn reading(context: &'static str, path: &Path, e: io::Error) -> LogError {
        if is_shortage(&e) {
            return LogError::shortage("read", path, &e);
        }
        LogError::Io {
            context,
            path: path.to_path_buf(),
            source: Arc::new(e),
        }
    }
    /// Why a step failed that reads and writes the files of a log that is not open yet.
    pub(crate) fn recovering(context: &'static str, path: &Path, e: io::Error) -> LogError {
        if is_out_of_space(&e) {
            let path = path.to_path_buf();
            return LogError::NoSpace { path };
        }
        LogError::reading(context, path, e)
    }
    /// Whether the same call may work in a moment, without anybody's doing, and nothing is lost by
    /// it.
    pub fn is_shortage(&self) -> bool {
        matches!(self, LogError::Shortage { .. } | LogError::NoSpace { .. })
    }
}
