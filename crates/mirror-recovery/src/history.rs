//! `__mirror_history`: the task that writes the queued events in batches, and the reads of
//! [`read`].

mod read;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_client::Backoff;
use tarn_coordinator::{CoordinatorRecord, LedPartition, ReplicaStore, Store};
use tarn_mirror_consistency::topics::{PARTITION, RecordTopics, encode, in_time};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::history::{Event, History};
use tarn_mirror_model::task::Task;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::topics::MIRROR_HISTORY;
use tarn_wire::messages::DescribeMirrorLossResponse as Table;
use tarn_wire::messages::write_mirror_records_request::WrittenMirrorRecord;
use tokio::runtime::Handle;
use tracing::warn;

/// How long an event waits for others, so that they share a sync.
const LINGER: Duration = Duration::from_millis(200);
/// The longest backoff after a failed write.
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Consecutive failures before a warning is logged; a leader election causes a few.
const FAILURES_TO_WARN: u64 = 10;
/// The size at which a batch is closed.
const BATCH_BYTES: usize = 256 << 10;
/// Not UTF-8, so it is no mirror's name.
const TIME_MARK_KEY: &[u8] = b"\xfftime";

/// The stored history of all mirrors.
pub struct HistoryLog {
    broker: Arc<Broker>,
    topics: RecordTopics,
    queue: History,
}

impl HistoryLog {
    /// Starts the task that writes the events of `queue`.
    pub fn start(topics: RecordTopics, queue: History, runtime: &Handle) -> Arc<HistoryLog> {
        let broker = topics.broker.clone();
        let log = Arc::new(HistoryLog {
            broker,
            topics,
            queue,
        });
        let own = log.clone();
        log.broker
            .tasks
            .start("history", None, runtime, move |task| own.clone().run(task));
        log
    }

    async fn run(self: Arc<Self>, task: Task) {
        loop {
            task.idle(self.queue.recorded()).await;
            tokio::time::sleep(LINGER).await;
            let mut backoff = Backoff::new(LINGER, RETRY_BACKOFF_MAX);
            for attempt in 1.. {
                let written = self.flush().await;
                task.report(written.as_ref().err());
                let Err(error) = written else { break };
                if attempt == FAILURES_TO_WARN {
                    let dropped = self.queue.dropped();
                    warn!(%error, dropped, "cannot write events to {MIRROR_HISTORY}; retrying");
                }
                tokio::time::sleep(backoff.next_wait()).await;
            }
        }
    }

    /// Writes until the queue is empty. Only one caller at a time.
    pub async fn flush(&self) -> Result<(), MirrorError> {
        loop {
            let batch = self.queue.oldest(BATCH_BYTES);
            if batch.is_empty() {
                return Ok(());
            }
            self.write(&batch).await?;
            self.queue.written(batch.len());
        }
    }

    /// Queues an event. Never waits.
    pub fn record(&self, event: Event) {
        self.queue.record(event);
    }

    /// Writes an event that must not be dropped, bypassing the queue. The caller retries.
    pub(crate) async fn write_now(&self, mut event: Event) -> Result<(), MirrorError> {
        self.queue.stamp(&mut event);
        self.write(std::slice::from_ref(&event)).await?;
        event.log();
        Ok(())
    }

    async fn write(&self, events: &[Event]) -> Result<(), MirrorError> {
        let mut records = Vec::new();
        for event in events {
            let (mirror, mut value) = event.to_record(self.broker.id());
            if let Some(effect) = event.effect() {
                effect.write_to(&mut value);
            }
            records.push((Bytes::copy_from_slice(mirror.as_bytes()), encode(&value)?));
        }
        self.write_records(records).await
    }

    /// Writes an empty record. With one a day, the oldest record shows how far back the history is
    /// complete, even after weeks without an event.
    pub(crate) async fn mark_time(&self) -> Result<(), MirrorError> {
        let mark = (Bytes::from_static(TIME_MARK_KEY), Bytes::new());
        self.write_records(vec![mark]).await
    }

    /// Writes keys and values durably, on whichever broker leads the topic.
    pub(crate) async fn write_records(
        &self,
        records: Vec<(Bytes, Bytes)>,
    ) -> Result<(), MirrorError> {
        self.topics
            .write(MIRROR_HISTORY, records, |it| self.append(it))
            .await
    }

    /// Appends durably. Fails unless this broker leads the topic.
    pub async fn append(&self, records: Vec<WrittenMirrorRecord>) -> Result<(), MirrorError> {
        let record = |it: WrittenMirrorRecord| CoordinatorRecord {
            key: it.key,
            value: Some(it.value),
        };
        let records: Vec<_> = records.into_iter().map(record).collect();
        let (store, led) = self.local_replica()?;
        let end = store.append(led, &records, None, self.broker.now_ms())?;
        in_time(MIRROR_HISTORY, async { Ok(store.durable(led, end).await?) }).await
    }

    /// The history on this broker. The store refuses every call unless this broker leads it.
    pub(crate) fn local_replica(&self) -> Result<(Arc<ReplicaStore>, LedPartition), MirrorError> {
        let found = self
            .broker
            .replicas
            .partition(MIRROR_HISTORY, PARTITION)
            .map_err(unavailable)?;
        let led = LedPartition {
            topic_id: found.topic_id(),
            partition: PARTITION,
            leader_epoch: found.leader_epoch(),
        };
        Ok((
            ReplicaStore::new(self.broker.replicas.clone(), MIRROR_HISTORY.into()),
            led,
        ))
    }
}

/// Takes out the names of groups that the caller may not describe.
pub(crate) fn hide_groups(table: &mut Table, rights: &Rights) {
    for row in table
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
    {
        row.groups
            .retain(|group| rights.may(Operation::Describe, Resource::group(group)));
    }
}
