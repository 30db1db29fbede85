//! The operations on the bucket that fail on this broker. The log, the metrics, the status and the
//! readiness check all get them from here.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_archive::{ArchiveError, Downloads};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tracing::{info, warn};

/// For how long a failed read of remote records is reported.
const READ_FAILURE_MEMORY: Duration = Duration::from_secs(300);

/// Something that is retried until it succeeds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Reading the archive's marker.
    Marker,
    /// Uploading a partition.
    Upload(TopicIdPartition),
    /// Listing the objects of a partition, and deleting its garbage.
    Audit(TopicIdPartition),
    /// Auditing or deleting a partition that is no longer uploaded.
    Collect(TopicIdPartition),
    /// Bringing the remote part of a compacted log back to disk.
    Recall(TopicIdPartition),
    /// Adding what the leaders of a partition have lacked.
    Backfill(TopicIdPartition),
    /// Uploading the restore points of a mirror, and deleting expired ones.
    Points(Str),
}

impl Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Marker => write!(f, "the archive's marker"),
            Operation::Points(mirror) => write!(f, "the restore points of mirror {mirror}"),
            // The reader may lack the permission to see the topic's name.
            Operation::Upload(key)
            | Operation::Audit(key)
            | Operation::Collect(key)
            | Operation::Backfill(key)
            | Operation::Recall(key) => {
                write!(
                    f,
                    "partition {} of topic ID {}",
                    key.partition, key.topic_id
                )
            }
        }
    }
}

/// An operation whose last attempt has failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// What has failed.
    pub operation: Operation,
    /// The subject and the last error.
    pub text: String,
    /// The first of the consecutive errors.
    pub since: Instant,
    mirror: Str,
}

/// The state of the bucket as this broker sees it.
#[derive(Debug)]
pub struct Health {
    downloads: Arc<Downloads>,
    failures: Mutex<BTreeMap<Operation, Failure>>,
    /// The oldest change that is not uploaded, for each mirror of which this broker uploads any.
    changed_since: Mutex<BTreeMap<Str, Option<Instant>>>,
}

impl Health {
    pub(crate) fn new(downloads: Arc<Downloads>) -> Health {
        Health {
            downloads,
            failures: Mutex::default(),
            changed_since: Mutex::default(),
        }
    }

    /// Records the result of an attempt; `None` is a success.
    pub fn report(&self, operation: Operation, mirror: &Str, error: Option<impl Display>) {
        let mut failures = self.failures.lock();
        let earlier = failures.remove(&operation);
        let Some(error) = error else {
            if earlier.is_some() && failures.is_empty() {
                info!("all bucket operations succeed again");
            }
            return;
        };
        if earlier.is_none() {
            warn!(subject = %operation, %error, "a bucket operation failed; retrying");
        }
        let failure = Failure {
            operation: operation.clone(),
            text: format!("{operation}: {error}"),
            since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
            mirror: mirror.clone(),
        };
        failures.insert(operation, failure);
    }

    /// Forgets the failures of operations that this broker no longer attempts.
    pub fn forget(&self, is_over: impl Fn(&Operation) -> bool) {
        self.failures
            .lock()
            .retain(|operation, _| !is_over(operation));
    }

    /// The failures that affect a mirror, without those of reads.
    pub fn failures_of(&self, mirror: &str) -> Vec<Failure> {
        let affects = |failure: &&Failure| {
            failure.mirror == *mirror || failure.operation == Operation::Marker
        };
        self.failures
            .lock()
            .values()
            .filter(affects)
            .cloned()
            .collect()
    }

    /// A recent error of a read of remote records.
    pub fn read_failure(&self) -> Option<ArchiveError> {
        self.downloads.failures(READ_FAILURE_MEMORY).pop()
    }

    /// The number of failing operations, with all reads counted as one.
    pub fn failing(&self) -> usize {
        let reads = usize::from(self.read_failure().is_some());
        self.failures.lock().len() + reads
    }

    /// The age of a mirror's oldest change that is not uploaded; `None` if this broker uploads no
    /// partition of the mirror.
    pub fn upload_lag(&self, mirror: &str) -> Option<Duration> {
        let since = *self.changed_since.lock().get(mirror)?;
        Some(since.map_or(Duration::ZERO, |since| since.elapsed()))
    }

    pub(crate) fn set_changes(&self, changed_since: BTreeMap<Str, Option<Instant>>) {
        *self.changed_since.lock() = changed_since;
    }
}
