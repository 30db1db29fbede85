//! What a leader remembers of a partition, and how each result changes that. It is forgotten with
//! the leader epoch.

use std::time::{Duration, Instant};

use tarn_archive::ObjectId;
use tarn_log::Generation;
use tarn_metadata::archive::PartitionArchive;
use tarn_types::{LeaderEpoch, now_ms};
use tokio::task::AbortHandle;

use crate::audit::Audit;
use crate::draft::Draft;
use crate::schedule::{Policy, Progress};

const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// The backoff after attempts that failed or changed nothing.
#[derive(Debug, Default)]
pub(super) struct Retry {
    backoff: Duration,
    not_before: Option<Instant>,
}

impl Retry {
    pub(super) fn is_due(&self) -> bool {
        self.not_before.is_none_or(|time| time <= Instant::now())
    }

    pub(super) fn back_off(&mut self) {
        self.backoff = (2 * self.backoff).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.not_before = Some(Instant::now() + self.backoff);
    }
}

/// What an upload that is not committed leaves for the next attempt.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    pub draft: Option<Box<Draft>>,
    /// Objects that may be stored, and that no manifest names.
    pub orphans: Vec<ObjectId>,
}

/// The log start offset when the leader learned of a full purge.
#[derive(Clone, Copy, Debug, Default)]
struct Erasure {
    time_ms: i64,
    start_offset: i64,
}

#[derive(Debug, Default)]
pub(super) struct Tracked {
    pub epoch: LeaderEpoch,
    /// Since when this broker has been seen to lead, in epoch ms.
    pub since_ms: i64,
    pub progress: Progress,
    /// Since when the bucket differs from the log.
    pub changed_since: Option<Instant>,
    /// The version of the state, and the generation of the log that matched its manifest.
    pub compared: Option<(i64, Generation)>,
    pub running: Option<AbortHandle>,
    pub last_attempt: Option<Instant>,
    pub upload_retry: Retry,
    pub audit_retry: Retry,
    pub unfinished: Unfinished,
    erasure: Erasure,
}

impl Tracked {
    pub(super) fn new(epoch: LeaderEpoch) -> Tracked {
        Tracked {
            epoch,
            since_ms: now_ms(),
            ..Tracked::default()
        }
    }

    /// The offset below which a purge has yet to erase. What the log deletes while the purge waits
    /// for the bucket stays in the archive.
    pub(super) fn erases_below(
        &mut self,
        archive: &PartitionArchive,
        policy: &Policy,
        start_offset: i64,
    ) -> Option<i64> {
        let time_ms = policy.purge.erased_ms;
        if self.erasure.time_ms != time_ms {
            self.erasure = Erasure {
                time_ms,
                start_offset,
            };
        }
        let is_pending = policy.is_erasing(archive) && self.progress.purged_ms < time_ms;
        is_pending.then_some(self.erasure.start_offset)
    }

    pub(super) fn committed(&mut self, draft: &Draft, upload_interval: Duration) {
        let base = &draft.job.base;
        self.compared = draft
            .compared
            .map(|generation| (base.version + 1, generation));
        if self.progress.garbage_ms.is_none() {
            self.progress.garbage_ms = Some(now_ms());
            self.progress.garbage_sequence = draft.next.contents.sequence;
        }
        self.progress.purged_ms = self.progress.purged_ms.max(draft.purged_ms);
        if draft.verified_ms.is_some() {
            self.progress.verified_ms = draft.verified_ms;
            self.progress.audited_ms = draft.verified_ms;
            self.progress.needs_repair = false;
        } else if draft.next.lost_objects > 0 {
            self.progress.needs_repair = true;
        }
        if draft.next.contents.captured_ms > base.contents.captured_ms {
            self.changed_since = None;
        }
        self.upload_retry = Retry::default();
        if draft.error.is_some() {
            self.upload_retry.back_off();
        } else if !draft.has_progress {
            self.upload_retry.not_before = Some(Instant::now() + upload_interval.min(BACKOFF_MAX));
        }
    }

    pub(super) fn audited(&mut self, audit: &Audit, archive: &PartitionArchive) {
        self.progress.needs_repair = audit.lost != archive.lost_objects as usize;
        if let Ok(is_clean) = audit.is_clean {
            self.progress.audited_ms = Some(now_ms());
            self.progress.garbage_ms = (!is_clean).then(now_ms);
            self.progress.garbage_sequence = archive.contents.sequence;
        }
    }
}
