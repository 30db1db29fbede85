//! What the fetching and the refresh of one mirror count on this broker. Unlike the progress of a
//! partition it stays when a leadership moves. Not here: names of metrics.

use std::sync::atomic::{AtomicI64, Ordering};

use tarn_types::{Counter, DurationHistogram};

/// Offsets that something happened to, and when it did last. An alert goes by the time: the rise of
/// a counter right after a start, before the first scrape, is never seen.
#[derive(Debug, Default)]
pub struct Incidents {
    /// All of them together.
    pub offsets: Counter,
    last_ms: AtomicI64,
}

impl Incidents {
    /// Counts an incident, unless it affected no offsets.
    pub fn add(&self, offsets: u64, now_ms: i64) {
        if offsets > 0 {
            self.offsets.add(offsets);
            self.last_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Epoch ms; `None` = never.
    pub fn last_ms(&self) -> Option<i64> {
        Some(self.last_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }
}

/// Of the data plane.
#[derive(Debug, Default)]
pub struct FetchCounters {
    /// Fetch responses of the source.
    pub responses: Counter,
    /// Fetchers that lost their connection, or got none.
    pub errors: Counter,
    /// Bytes appended.
    pub bytes: Counter,
    /// Bytes that parallel ranges received twice or as partial batches.
    pub discarded_bytes: Counter,
    /// Offsets appended.
    pub offsets: Counter,
    /// Times that a partition was found behind, got an error, or stopped being fetched.
    pub changes: Counter,
    /// Gone at the source before they were copied.
    pub skipped: Incidents,
    /// Cut from logs here. It grows before the progress of the partition shows the truncation.
    pub truncated: Incidents,
    /// Cuts that left nothing of a log.
    pub full_copies: Counter,
}

/// Of the refreshes of everything; each counts once for each kind of error that it met.
#[derive(Debug, Default)]
pub struct RefreshCounters {
    /// How long they took.
    pub durations: DurationHistogram,
    /// The source could not be asked about itself or about a topic.
    pub metadata_errors: Counter,
    /// Configs of a topic did not follow the source.
    pub config_errors: Counter,
    /// An ACL did not follow the source.
    pub acl_errors: Counter,
}
