//! The producer of the demo: creates the sample topics and writes small readable records to them.
//! It also commits the offsets of a sample group, as a consumer would.
//!
//! Not here: retries and order across errors. A batch that fails is not sent again, and the next
//! one is written; [`SampleProducer::check`] tells the last error.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::operations::{
    Commit, CreateOptions, ResourceError, Retention, create_topics, new_topic,
};
use tarn_client::{Cluster, ClusterOptions, CoordinatorKind, HostPort};
use tarn_records::BatchBuilder;
use tarn_types::now_ms;
use tarn_wire::{ErrorCode, Str};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::CliError;

/// Pause between two batches.
const PAUSE: Duration = Duration::from_millis(40);
/// Records in each batch.
const RECORDS_PER_BATCH: u64 = 10;
/// The sample group, and the topic with one partition that it reads.
pub(super) const GROUP: &str = "billing";
pub(super) const GROUP_TOPIC: &str = "payments";
/// The offsets between two commits of the group, which are about five seconds.
const COMMIT_INTERVAL: i64 = 200;

/// What the producer's task tells the demo.
#[derive(Debug, Default)]
struct Progress {
    /// Records that the source has acknowledged.
    records: AtomicU64,
    /// Why the last batch failed; `None` when it did not.
    error: Mutex<Option<String>>,
}

/// The running producer.
pub(super) struct SampleProducer {
    progress: Arc<Progress>,
    cancel: CancellationToken,
    task: Option<JoinHandle<()>>,
}

impl SampleProducer {
    /// Creates `topics` (name, partitions) at `bootstrap` and starts to write.
    pub(super) async fn start(
        bootstrap: &str,
        topics: &[(&'static str, i32)],
    ) -> Result<Self, CliError> {
        let addresses = HostPort::parse_list(bootstrap).map_err(CliError::failed)?;
        let cluster = Cluster::new(ClusterOptions::new(addresses));
        let topic =
            |(name, partitions): &(&str, i32)| new_topic((*name).into(), *partitions, 1, &[]);
        let wanted = Vec::from_iter(topics.iter().map(topic));
        let results = create_topics(&cluster, wanted, CreateOptions::default())
            .await
            .map_err(|e| CliError::failed(format!("cannot create the sample topics: {e}")))?;
        for (name, result) in results {
            let text = match result {
                Ok(_) => continue,
                Err(ResourceError::Rejected { code, message }) => {
                    message.as_deref().unwrap_or(code.message()).to_owned()
                }
                Err(error) => error.to_string(),
            };
            return Err(CliError::failed(format!(
                "cannot create sample topic {name}: {text}"
            )));
        }
        let progress = Arc::new(Progress::default());
        let cancel = CancellationToken::new();
        let partitions: Vec<(&'static str, i32)> = topics
            .iter()
            .flat_map(|(name, n)| (0..*n).map(|p| (*name, p)))
            .collect();
        let task = tokio::spawn(write(
            cluster,
            partitions,
            Arc::clone(&progress),
            cancel.clone(),
        ));
        Ok(Self {
            progress,
            cancel,
            task: Some(task),
        })
    }

    /// Records written so far.
    pub(super) fn produced(&self) -> u64 {
        self.progress.records.load(Ordering::Relaxed)
    }

    /// Stops writing. Afterwards [`SampleProducer::produced`] does not grow any more.
    pub(super) async fn stop(&mut self) {
        self.cancel.cancel();
        if let Some(task) = self.task.take() {
            task.await.ok();
        }
    }

    /// Fails when the producer could not write.
    pub(super) fn check(&self) -> Result<(), CliError> {
        match self.progress.error.lock().clone() {
            Some(text) => Err(CliError::failed(format!(
                "the sample producer failed: {text}"
            ))),
            None => Ok(()),
        }
    }
}

/// Writes a batch to each partition in turn until `cancel`.
async fn write(
    cluster: Cluster,
    partitions: Vec<(&'static str, i32)>,
    progress: Arc<Progress>,
    cancel: CancellationToken,
) {
    let mut ticks = tokio::time::interval(PAUSE);
    let mut next_commit = 1;
    for (topic, partition) in partitions.into_iter().cycle() {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = ticks.tick() => {}
        }
        match send(
            &cluster,
            topic,
            partition,
            progress.records.load(Ordering::Relaxed),
        )
        .await
        {
            Ok(offset) => {
                progress
                    .records
                    .fetch_add(RECORDS_PER_BATCH, Ordering::Relaxed);
                *progress.error.lock() = None;
                // The first commits fail while the offsets topic is created.
                if topic == GROUP_TOPIC && offset >= next_commit && commit(&cluster, offset).await {
                    next_commit = offset + COMMIT_INTERVAL;
                }
            }
            Err(text) => *progress.error.lock() = Some(text),
        }
    }
}

/// Whether the source has stored the offset of the sample group.
async fn commit(cluster: &Cluster, offset: i64) -> bool {
    let Ok(coordinator) = cluster.coordinator(CoordinatorKind::Group, GROUP).await else {
        return false;
    };
    let group = Str::from(GROUP);
    let commits = [Commit {
        key: (GROUP_TOPIC.into(), 0),
        offset,
        leader_epoch: -1,
        metadata: Str::default(),
    }];
    let outcome = coordinator.commit_offsets(&group, &commits, Retention::Default);
    matches!(outcome.await, Ok(ErrorCode::NONE))
}

/// Writes one batch with the records that are numbered from `first` on, and returns its offset.
async fn send(cluster: &Cluster, topic: &str, partition: i32, first: u64) -> Result<i64, String> {
    let now = now_ms();
    let mut batch = BatchBuilder::new();
    for n in first..first + RECORDS_PER_BATCH {
        let (key, value) = (
            format!("{topic}-{n}"),
            format!(
                "{{\"topic\":\"{topic}\",\"number\":{n},\"amount\":{}}}",
                n * 37 % 1000
            ),
        );
        batch.add(now, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    }
    let records = batch.build().map_err(|e| e.to_string())?;
    let batches = [((topic.into(), partition), records.into())];
    let handle = cluster.any().await.map_err(|e| e.to_string())?;
    let results = handle.produce(&batches).await.map_err(|e| e.to_string())?;
    let result = results
        .into_values()
        .next()
        .ok_or("the response is empty")?;
    result.map_err(|error| format!("{topic}-{partition}: {error}"))
}
