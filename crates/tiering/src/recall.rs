//! Brings the remote part of a log back to disk when its topic has become compacted, or when
//! it needs a repair.
//!
//! The leader goes first, and its followers then do the same. The tier of a compacted topic ends
//! once all of them have the whole log, and only then is the log compacted or repaired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::Backoff;
use tarn_log::{LogError, Replacement};
use tarn_mirror_model::task::{Task, blocking};
use tarn_replica::Partition;
use tarn_types::{TimeMs, TopicIdPartition, now_ms};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::health::Operation;
use crate::observe;
use crate::service::Service;

const CHECK_EVERY: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(600);
const STEP_BACKOFF: Duration = Duration::from_millis(200);
/// A copy without progress is kept for this long.
const STALL_MAX: Duration = Duration::from_secs(300);

/// The next attempt for one log.
struct Retry {
    at: Instant,
    backoff: Backoff,
}

pub(crate) async fn run(service: Arc<Service>, task: Task) {
    let health = &service.remote.health;
    let mut retries = BTreeMap::new();
    loop {
        let mut earlier = std::mem::take(&mut retries);
        for partition in due(&service) {
            let key = TopicIdPartition::new(partition.topic_id(), partition.index());
            let image = service.replicas.image();
            // The tier of a drill never ends.
            let Some(archive) = image.archive(key).filter(|archive| archive.owner() == key) else {
                continue;
            };
            let mut retry = earlier.remove(&key).unwrap_or_else(|| Retry {
                at: Instant::now(),
                backoff: Backoff::new(CHECK_EVERY, BACKOFF_MAX),
            });
            if retry.at <= Instant::now() {
                let error = task.idle(recall(&partition)).await.err();
                let error = error.filter(|error| !matches!(error, LogError::Superseded));
                let text = error.map(|error| format!("cannot download it for compaction: {error}"));
                health.report(
                    Operation::Recall(key),
                    observe::mirror_of(&image, archive),
                    text,
                );
                retry.at = Instant::now() + retry.backoff.next_wait();
            }
            retries.insert(key, retry);
        }
        health.forget(|operation| match operation {
            Operation::Recall(key) => !retries.contains_key(key),
            _ => false,
        });
        task.idle(sleep(CHECK_EVERY)).await;
    }
}

/// Only a log with a tier can have a remote part, so no other is visited.
fn due(service: &Service) -> Vec<Arc<Partition>> {
    let replicas = &service.replicas;
    let image = replicas.image();
    let tiered = image.archives().filter(|it| it.tier_offsets().is_some());
    let open = tiered.flat_map(|it| replicas.partition_by_id(&it.key.topic_id, it.key.partition));
    open.filter(|partition| partition.needs_recall()).collect()
}

async fn recall(partition: &Partition) -> Result<(), LogError> {
    let log = partition.log().clone();
    let copy = Arc::new(blocking(move || log.begin_recall(TimeMs(now_ms()))).await?);
    info!(
        ?partition,
        "downloading the remote records, to compact or to repair the log"
    );
    let result = complete(partition, &copy).await;
    // This removes the files of the old log, or of the unused copy.
    blocking(move || drop(copy)).await;
    partition.log().dir_state().note_activity();
    partition.signal_all();
    result
}

async fn complete(partition: &Partition, copy: &Arc<Replacement>) -> Result<(), LogError> {
    let mut copied_to = copy.end_offset();
    let mut progress_at = Instant::now();
    while partition.needs_recall() {
        let shared = copy.clone();
        let Err(error) = blocking(move || shared.recall()).await else {
            return Ok(());
        };
        if copy.end_offset() > copied_to {
            copied_to = copy.end_offset();
            progress_at = Instant::now();
        }
        match error {
            LogError::RemotePending(download) => download.ended().await,
            _ if progress_at.elapsed() > STALL_MAX => return Err(error),
            LogError::Remote { .. } | LogError::AppendInProgress => sleep(STEP_BACKOFF).await,
            _ => return Err(error),
        }
    }
    Err(LogError::Superseded)
}
