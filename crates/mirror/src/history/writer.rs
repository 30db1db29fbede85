//! The task that takes events from the queue to `__mirror_history`, in batches. Not here: the
//! queue, and the way to the leader of the topic (`topics`).

use std::time::Duration;

use bytes::Bytes;
use tarn_client::Backoff;
use tarn_types::topics::MIRROR_HISTORY;
use tarn_wire::messages::MirrorEventValue;
use tracing::{debug, warn};

use super::Event;
use super::topics::{self, encode};
use crate::error::MirrorError;
use crate::lifecycle::Tools;

/// How long an event waits for others, so that they share a sync.
const LINGER: Duration = Duration::from_millis(200);
/// Longest pause after a write that failed.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Writes that fail in a row before the log says so; an election makes some fail.
const FAILURES_TO_WARN: u64 = 10;
/// A batch is closed when it has this size.
const BATCH_BYTES: usize = 256 << 10;

/// Runs until it is dropped.
pub(crate) async fn run(tools: Tools) {
    loop {
        tools.history.recorded.notified().await;
        tokio::time::sleep(LINGER).await;
        let (mut pause, mut failures) = (Backoff::new(LINGER, RETRY_PAUSE_MAX), 0);
        while let Err(error) = flush(&tools).await {
            failures += 1;
            let dropped = tools.history.dropped();
            if failures == FAILURES_TO_WARN {
                warn!(%error, dropped, "events of mirrors wait until {MIRROR_HISTORY} takes them");
            }
            debug!(%error, dropped, "events of mirrors are written later");
            tokio::time::sleep(pause.next_wait()).await;
        }
    }
}

/// Writes until the queue is empty. One caller at a time.
pub(crate) async fn flush(tools: &Tools) -> Result<(), MirrorError> {
    loop {
        let batch = tools.history.queue.lock().oldest(BATCH_BYTES);
        if batch.is_empty() {
            return Ok(());
        }
        write(tools, &batch).await?;
        let gaps = tools.history.queue.lock().written(batch.len());
        gaps.into_iter().for_each(|gap| tools.history.record(gap));
    }
}

/// Writes an event that must not be dropped, past the queue. The caller tries again.
pub(crate) async fn write_now(tools: &Tools, mut event: Event) -> Result<(), MirrorError> {
    tools
        .history
        .queue
        .lock()
        .stamp(&mut event, (tools.clock)());
    write(tools, std::slice::from_ref(&event)).await?;
    event.log();
    Ok(())
}

async fn write(tools: &Tools, events: &[Event]) -> Result<(), MirrorError> {
    let mut records = Vec::new();
    for event in events {
        let value = MirrorEventValue {
            time_ms: event.time_ms.unwrap_or(-1),
            broker_id: tools.settings.broker_id.0,
            sequence: event.sequence,
            kind: event.kind.name(),
            topic: event.topic.clone(),
            partitions: event.partitions.clone(),
            text: event.text.as_str().into(),
            loss: event.table.clone(),
            ..Default::default()
        };
        records.push((
            Bytes::copy_from_slice(event.mirror.as_bytes()),
            encode(&value)?,
        ));
    }
    topics::write(tools, MIRROR_HISTORY, records).await
}
