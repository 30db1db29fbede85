//! Lowers the offsets that lie beyond the end of a log that was prepared, and perhaps cut. That has
//! to come before the log grows: afterwards nobody can tell that they belong to other records. All
//! partitions that wait are served together. Not here: the rule (`plan`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::DesiredState;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::rejoin::has_rejoined;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::rest_after_pass;
use tarn_mirror_model::words;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_group_offsets_response::StoredOffset;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::final_sync::{RETRY_LIMIT, RETRY_PAUSE, topic_ids};
use super::round::{Round, written};
use super::{GroupSync, bounds, plan};

/// How long a log that was not cut waits; one that was says then why it still does.
const QUIET_WAIT_MAX: Duration = Duration::from_secs(1);

struct Waiting {
    log: MirrorBounds,
    may_be_cut: bool,
    since: Instant,
    /// Dropped to let the partition go on; closed when it has gone on by itself.
    release: oneshot::Sender<()>,
}

type Batch = BTreeMap<TopicIdPartition, Waiting>;

/// The partitions of one mirror that wait.
#[derive(Default)]
pub(super) struct Truncations {
    waiting: Mutex<Batch>,
    has_waiting: Notify,
    /// A failover waits only for a moment, so it ends the rest between two batches.
    pub(super) has_failover: Notify,
}

impl GroupSync {
    /// Resolves when a prepared partition may be copied to. `delayed` is told why that takes long.
    pub async fn prepared(
        &self,
        partition: &MirrorPartition,
        was_cut: bool,
        delayed: impl FnOnce(String),
    ) {
        let groups = self.of(&partition.mirror);
        let pushed =
            groups.and_then(|it| it.truncations.push(&self.broker, partition.key(), was_cut));
        let Some(mut released) = pushed else { return };
        if timeout(QUIET_WAIT_MAX, &mut released).await.is_err() && was_cut {
            delayed(
                "waiting for the group coordinators to rewind committed offsets to the truncation \
                 offset"
                    .into(),
            );
            let _ = timeout(RETRY_LIMIT - QUIET_WAIT_MAX, released).await;
        }
    }
}

impl Truncations {
    /// The receiver resolves when no offset lies beyond the present log end.
    pub(super) fn push(
        &self,
        broker: &Broker,
        key: TopicIdPartition,
        may_be_cut: bool,
    ) -> Option<oneshot::Receiver<()>> {
        let end = log_end(broker, key).filter(|end| may_be_cut || *end > 0)?;
        let (release, released) = oneshot::channel();
        let waiting = Waiting {
            log: bounds::of_log(broker, key, Some(end), false)?,
            may_be_cut,
            since: Instant::now(),
            release,
        };
        self.waiting.lock().insert(key, waiting);
        self.has_waiting.notify_one();
        Some(released)
    }

    /// Never ends.
    pub(super) async fn serve(&self, round: &Round<'_>) {
        let mut batch = Batch::new();
        loop {
            match batch.is_empty() {
                true => self.has_waiting.notified().await,
                false => sleep(RETRY_PAUSE).await,
            }
            batch.append(&mut self.waiting.lock());
            let mut in_doubt = Vec::new();
            if truncate(round, &batch, &mut in_doubt).await {
                in_doubt.retain(|key| batch.remove(key).is_some_and(|it| it.may_be_cut));
                batch.clear();
            } else {
                let given_up = batch.extract_if(.., |_, it| it.since.elapsed() > RETRY_LIMIT);
                in_doubt = given_up
                    .filter(|it| it.1.may_be_cut)
                    .map(|it| it.0)
                    .collect();
            }
            if !in_doubt.is_empty() {
                round.record(format!(
                    "{} continued before all group coordinators had responded: a \
                     group that had consumed truncated records (tarn mirror truncated list) \
                     may skip records; reset its offsets",
                    words::count(in_doubt.len(), "partition")
                ));
            }
            let topics = round.broker.image().topics().len();
            tokio::select! {
                () = rest_after_pass(topics) => {}
                () = self.has_failover.notified() => {}
            }
        }
    }
}

/// `None` unless this broker leads the partition.
fn log_end(broker: &Broker, key: TopicIdPartition) -> Option<i64> {
    let found = broker
        .replicas
        .partition_by_id(&key.topic_id, key.partition);
    let led = found.ok().filter(|it| it.check_leader().is_ok())?;
    Some(led.log().log_end_offset())
}

/// True when all coordinators have answered. `in_doubt` gets the partitions with a commit that may
/// be of the old records or of the new ones.
async fn truncate(round: &Round<'_>, batch: &Batch, in_doubt: &mut Vec<TopicIdPartition>) -> bool {
    let image = round.broker.image();
    let ids = topic_ids(batch);
    let rejoined = round.topics(&image, |it| {
        ids.binary_search(&it.topic_id).is_ok()
            && it.desired == DesiredState::Mirroring
            && has_rejoined(&image, round.mirror, &it.topic)
    });
    let rejoined = BTreeSet::from_iter(rejoined.into_values());
    let mut groups = Vec::new();
    let here = round.coordinators.read(&ids).await;
    let mut lowered = |stored: &StoredOffset, is_share: bool| {
        let key = plan::key(stored);
        let Waiting {
            log,
            release,
            may_be_cut,
            ..
        } = batch.get(&key)?;
        // After the read: the log of a partition that has gone on may have grown past the offset.
        if release.is_closed()
            && stored.offset > log.log_end_offset
            && stored.offset <= log_end(round.broker, key)?
        {
            in_doubt.extend((!stored.mirrored).then_some(key));
            return None;
        }
        match rejoined.contains(&key.topic_id) {
            _ if is_share => plan::truncate_share(stored, log, *may_be_cut && !release.is_closed()),
            true => plan::supersede(stored, log),
            false => plan::truncate(stored, log),
        }
    };
    for (id, group) in &here.groups {
        let is_share = group.is_share;
        // The partition's leader lowers the state of a share group that has members.
        if is_share && group.has_members {
            continue;
        }
        let offsets = group.offsets.iter().filter_map(|it| lowered(it, is_share));
        groups.extend(written(id, is_share, offsets));
    }
    let written = round
        .coordinators
        .write_truncated(image.offset(), groups)
        .await;
    if written.offsets > 0 {
        let count = written.offsets;
        round.record(format!(
            "group offsets adjusted to the prepared logs: {count}"
        ));
    }
    here.problems.is_empty() && written.problems.is_empty()
}
