//! What the concurrent preparations and previews of one source share.
//!
//! A comparison is a few small requests in sequence, and those of many partitions are pipelined.
//! So the further away the source is, the more partitions are compared at a time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::MetadataTopics;
use tarn_wire::Str;
use tarn_wire::messages::MetadataResponse;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{AskError, SourceClient};
use crate::seam::{COMPARISONS_MAX, COMPARISONS_MIN};

/// The round trip from which [`COMPARISONS_MAX`] applies.
const DISTANT: Duration = Duration::from_millis(10);
/// How long [`COMPARISONS_MIN`] applies after a request has failed. It may have timed out behind
/// the others, because of a quota or remote storage.
const CAUTION: Duration = Duration::from_secs(60);
/// The size of the batches that are being compared.
pub(super) const BATCH_BYTES_MAX: usize = 32 << 20;

type Metadata = Result<Arc<MetadataResponse>, AskError>;

/// The latest metadata of a topic, for as long as comparisons wait for it.
#[derive(Debug, Default)]
struct SharedMetadata {
    requests: AtomicU64,
    /// With the number of requests that preceded it.
    latest: tokio::sync::Mutex<Option<(u64, Metadata)>>,
}

#[derive(Debug)]
pub(crate) struct Comparisons {
    pub(super) batch_bytes: Semaphore,
    /// Truncations depend on the disk, not on the distance.
    pub(crate) truncations: Semaphore,
    failed_at: Mutex<Option<Instant>>,
    topics: Mutex<BTreeMap<Str, Weak<SharedMetadata>>>,
}

impl Comparisons {
    pub(super) fn new() -> Comparisons {
        Comparisons {
            batch_bytes: Semaphore::new(BATCH_BYTES_MAX),
            truncations: Semaphore::new(COMPARISONS_MIN),
            failed_at: Mutex::default(),
            topics: Mutex::default(),
        }
    }

    pub(super) fn request_failed(&self) {
        *self.failed_at.lock() = Some(Instant::now());
    }

    fn metadata_of(&self, topic: &Str) -> Arc<SharedMetadata> {
        let mut topics = self.topics.lock();
        topics.retain(|_, shared| shared.strong_count() > 0);
        let known = topics.get(topic).and_then(Weak::upgrade);
        let shared = known.unwrap_or_default();
        topics.insert(topic.clone(), Arc::downgrade(&shared));
        shared
    }
}

impl SourceClient {
    /// See [`crate::seam::DataPlane::comparisons_max`].
    pub(crate) fn comparisons_max(&self) -> usize {
        let cluster = self.cluster().ok();
        let round_trip = cluster.and_then(|cluster| cluster.round_trip_min());
        let failed_at = *self.comparisons.failed_at.lock();
        match round_trip >= Some(DISTANT) && failed_at.is_none_or(|at| at.elapsed() >= CAUTION) {
            true => COMPARISONS_MAX,
            false => COMPARISONS_MIN,
        }
    }

    /// Metadata that was requested after this call began. The partitions of a topic share the
    /// request, because each response lists all of them.
    pub(super) async fn topic_metadata(&self, topic: &Str) -> Metadata {
        let shared = self.comparisons.metadata_of(topic);
        let earlier = shared.requests.load(Ordering::SeqCst);
        let mut latest = shared.latest.lock().await;
        if let Some((number, metadata)) = &*latest
            && *number >= earlier
        {
            return metadata.clone();
        }
        let number = shared.requests.fetch_add(1, Ordering::SeqCst);
        let names = MetadataTopics::Names(vec![topic.clone()]);
        let metadata = self.metadata(&names).await.map(Arc::new);
        *latest = Some((number, metadata.clone()));
        metadata
    }
}
