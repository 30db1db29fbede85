//! What a failover loses (docs/failover.md): what this broker knows in memory of the partitions
//! that it leads. A failover only leaves a note here and waits for nothing; no decision reads it.
//!
//! Not here: the rules ([`known`]), the topic that keeps it ([`store`]), the task that keeps it
//! fresh and reports failovers ([`rounds`]), the rows ([`table`]) and the request ([`preview`]).

mod known;
mod markers;
mod missing;
mod preview;
mod rounds;
mod spanning;
mod split_brain;
mod store;
mod table;
mod truncated;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_coordinator::{ReplicaStore, Runtime, RuntimeConfig};
use tarn_log::PartitionLog;
use tarn_metadata::{Image, Membership};
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_consistency::topics::{self, RecordTopics};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::consistent;
use tarn_mirror_control::describe::{DescribedPartition, Describer};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_control::refresh::Refresher;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_control::store::table::StateKey;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_source::seam::DataPlane;
use tarn_mirror_source::seam::FetchProgress;
use tarn_types::topics::MIRROR_SOURCE_ENDS;
use tarn_types::{LeaderEpoch, TimeMs};
use tarn_wire::Str;

use self::known::{Known, merge, observed};
use self::store::{PARTITIONS_PER_REQUEST_MAX, SourceEnds};
use crate::failback::has_returned;
use crate::history::HistoryLog;
use crate::source_health::SourceHealth;

#[derive(Default)]
struct Tracked {
    known: Known,
    /// What the topic has; `None` = not read yet.
    stored: Option<Known>,
    /// When a round first found that this broker does not lead it any more, epoch ms.
    left_ms: Option<i64>,
    /// What the source had before the start of the copy at the latest failover.
    left_out: Option<Range<i64>>,
    examined: Option<markers::Examined>,
    split_brain: Option<split_brain::SplitBrain>,
    sighting: Option<usage::Sighting>,
    /// When a failover has reverted a cutover, and the source's first reported end since then.
    reverted_end: Option<(i64, i64)>,
    /// When a verdict last requested the usage of the partition, epoch ms.
    usage_requested_ms: Option<i64>,
}

/// Source ends and failovers of the partitions led here.
pub struct Losses {
    broker: Arc<Broker>,
    store: StateStore,
    data: Arc<dyn DataPlane>,
    life: Arc<LifeCycle>,
    refresher: Arc<Refresher>,
    describer: Arc<Describer>,
    pub(crate) source_health: Arc<SourceHealth>,
    groups: Arc<GroupSync>,
    history: Arc<HistoryLog>,
    topics: RecordTopics,
    /// Serves `__mirror_source_ends` while this broker leads it.
    runtime: Arc<Runtime<SourceEnds>>,
    partitions: Mutex<BTreeMap<MirrorPartition, Tracked>>,
}

impl Losses {
    /// Starts the task that stores source ends and reports failovers.
    pub(crate) fn start(
        describer: &Arc<Describer>,
        groups: Arc<GroupSync>,
        history: Arc<HistoryLog>,
        topics: RecordTopics,
    ) -> Arc<Losses> {
        let broker = describer.broker.clone();
        let runtime = Runtime::new(
            RuntimeConfig::new(topics::definition(&broker.settings, MIRROR_SOURCE_ENDS)),
            ReplicaStore::new(broker.replicas.clone(), MIRROR_SOURCE_ENDS.into()),
            topics.creator.clone(),
            broker.clock.clone(),
            |_| SourceEnds::default(),
        );
        let losses = Arc::new(Losses {
            broker,
            store: describer.store.clone(),
            data: describer.data.clone(),
            life: describer.life.clone(),
            refresher: describer.refresher.clone(),
            source_health: SourceHealth::start(describer),
            describer: describer.clone(),
            groups,
            history,
            topics,
            runtime,
            partitions: Mutex::default(),
        });
        let (own, threads) = (losses.clone(), losses.data.threads());
        losses
            .broker
            .tasks
            .start("source-ends", None, &threads, move |task| {
                rounds::run(own.clone(), task)
            });
        losses
    }

    /// Loads or unloads `__mirror_source_ends` when its leader changes.
    pub fn apply(&self, image: &Image) {
        self.runtime.apply(image, self.broker.id());
    }

    fn known(&self, partition: &MirrorPartition) -> Known {
        self.partitions
            .lock()
            .get(partition)
            .map(|it| it.known.clone())
            .unwrap_or_default()
    }

    /// The time since the local log was last known to be complete, also before a restart.
    pub(crate) fn stored_rpo_ms(&self, partition: &MirrorPartition) -> Option<i64> {
        let replicas = &self.broker.replicas;
        let local = replicas.partition_by_id(&partition.topic_id, partition.partition);
        let local_end = local.ok()?.log().log_end_offset();
        let complete_ms = known::complete_until_ms(&self.known(partition), local_end);
        let now_ms = self.broker.now_ms();
        (complete_ms >= 0 && complete_ms <= now_ms).then(|| now_ms - complete_ms)
    }

    fn learn(&self, partition: &MirrorPartition, news: &Known) {
        let mut partitions = self.partitions.lock();
        merge(
            &mut partitions.entry(partition.clone()).or_default().known,
            news,
            self.broker.now_ms(),
        );
    }

    /// The topic has this record.
    fn learn_stored(&self, partition: &MirrorPartition, stored: Known) {
        if let Some(member) = self.broker.image().membership(&partition.topic) {
            self.data.leaders(&partition.mirror).remember(
                &partition.topic,
                member.source_topic_id,
                partition.partition,
                LeaderEpoch(stored.source_leader_epoch),
            );
        }
        let mut partitions = self.partitions.lock();
        let tracked = partitions.entry(partition.clone()).or_default();
        merge(&mut tracked.known, &stored, self.broker.now_ms());
        tracked.stored = Some(stored);
    }

    /// Shows the source's end in describe where more is known here than the fetcher knows.
    pub fn complete(
        &self,
        shown: &mut DescribedPartition,
        partition: &MirrorPartition,
        progress: &FetchProgress,
    ) {
        let known = self.known(partition);
        let is_newer = known.source_end_at_ms > progress.source_end_ms.unwrap_or(-1);
        // While a log is prepared, its end says nothing of what was copied.
        use MirrorState::{Preparing, Stopped, Unknown};
        if !is_newer || matches!(shown.state, Stopped | Preparing | Unknown) {
            return;
        }
        shown.source_offset = known.source_end;
        if progress.source_end_ms.is_none() {
            shown.lag_detail.unknown_since_ms = Some(known.source_end_at_ms);
        }
        if progress.last_fetch_ms.is_none() {
            shown.last_fetch_age_ms = (self.broker.now_ms() - known.source_end_at_ms).max(0);
        }
    }
}

/// A partition of a mirror that this broker leads, failed over or not.
#[derive(Clone)]
struct Led {
    partition: MirrorPartition,
    member: Arc<Membership>,
}

impl Led {
    /// Whether `known` has the failover that is desired now, not one before the last add.
    fn has_failed_over(&self, known: &Known) -> bool {
        known.change_offset >= self.member.change_offset
    }
}

/// The partitions led here of the members that are `chosen`, in order.
fn led(losses: &Losses, image: &Image, chosen: impl Fn(&Membership) -> bool) -> Vec<Led> {
    let mut all = Vec::new();
    for (name, member) in image
        .memberships()
        .iter()
        .filter(|(_, member)| chosen(member))
    {
        let Some(topic) = image.topic_by_id(&member.topic_id) else {
            continue;
        };
        let indexes = tarn_mirror_control::replicas::led_by(topic, losses.broker.id());
        all.extend(indexes.map(|partition| Led {
            partition: MirrorPartition {
                mirror: member.mirror.clone(),
                topic: name.clone(),
                topic_id: topic.id,
                partition,
            },
            member: member.clone(),
        }));
    }
    all.sort_by(|a, b| a.partition.cmp(&b.partition));
    all
}

fn log_of(losses: &Losses, of: &MirrorPartition) -> Option<Arc<PartitionLog>> {
    let found = losses
        .broker
        .replicas
        .partition_by_id(&of.topic_id, of.partition);
    found.ok().map(|found| found.log().clone())
}

fn source_epoch(losses: &Losses, of: &MirrorPartition) -> LeaderEpoch {
    losses
        .data
        .leaders(&of.mirror)
        .epoch(&of.topic, of.partition)
}

/// Takes over what the fetcher has heard. Returns whether the partition is known to be caught up.
fn take_progress(losses: &Losses, partition: &MirrorPartition) -> bool {
    let Some(progress) = losses.data.progress(partition) else {
        return false;
    };
    let Some((end, at_ms)) = progress.source_high_watermark.zip(progress.source_end_ms) else {
        return false;
    };
    // After a restart, a fetcher can find a deposed leader before the stored epoch is read.
    let epoch = source_epoch(losses, partition);
    let is_deposed = progress
        .source_leader_epoch
        .is_some_and(|seen| seen < epoch);
    if is_deposed && end < losses.known(partition).source_end {
        return false;
    }
    let stalled_end = losses.source_health.stalled_end(partition, end);
    let mut news = observed(stalled_end.unwrap_or(end), TimeMs(at_ms));
    news.source_leader_epoch = epoch.0;
    if stalled_end.is_some() {
        losses.learn(partition, &news);
        return false;
    }
    if let Some((log, until_ms)) = log_of(losses, partition).zip(progress.complete_until_ms) {
        (news.copied_offset, news.copied_at_ms) = (log.log_end_offset().min(end), until_ms);
    }
    losses.learn(partition, &news);
    progress.error.is_none()
        && progress.lag_unknown_since_ms.is_none()
        && progress.lag_records == Some(0)
}

impl Losses {
    /// Notes a failover after fetching has ended and before any transaction is aborted.
    pub(crate) fn note_failover(
        &self,
        partition: &MirrorPartition,
        change_offset: i64,
        last_mirror_offset: Option<i64>,
    ) {
        let Some(log) = log_of(self, partition) else {
            return;
        };
        take_progress(self, partition);
        let last_mirror_offset = last_mirror_offset.unwrap_or(-1);
        let image = self.broker.image();
        let point = consistent::point(&image, partition.key());
        let kept = point.map_or(0, |it| it.commits.len() + it.prepared.len());
        let news = Known {
            change_offset,
            failed_over_at_ms: self.broker.now_ms(),
            last_mirror_offset,
            spanning_transactions: spanning::record(&log, last_mirror_offset, point),
            aborted_transactions: match log.log_end_offset() == last_mirror_offset {
                true => log.open_transactions().len().saturating_sub(kept) as i32,
                // An earlier run may have aborted some.
                false => -1,
            },
            ..Known::default()
        };
        self.learn(partition, &news);
        let left_out = table::left_out(self, partition);
        if let Some(tracked) = self.partitions.lock().get_mut(partition) {
            tracked.left_out = left_out;
        }
    }
}

/// The completed failover of a partition that this broker leads.
pub(crate) struct RecordedFailover {
    pub(crate) partition: MirrorPartition,
    pub(crate) member: Arc<Membership>,
    pub(crate) recorded: tarn_wire::messages::MirrorSourceEndValue,
    /// The source is a Tarn cluster whose log has become a copy of this one.
    pub(crate) is_mirrored_back: bool,
}

impl Losses {
    pub(crate) async fn failovers(
        &self,
        image: &Image,
        mirror: &Str,
        topics: &BTreeSet<Str>,
    ) -> Result<Vec<RecordedFailover>, MirrorError> {
        let led = led(self, image, |member| {
            member.stopped && member.mirror == *mirror && topics.contains(&member.topic)
        });
        load(self, &led).await.map_err(unavailable)?;
        let mut failovers = Vec::new();
        for led in led {
            let recorded = self.known(&led.partition);
            if !led.has_failed_over(&recorded) {
                return Err(unavailable("the record of the failover cannot be read"));
            }
            failovers.push(RecordedFailover {
                is_mirrored_back: recorded.reported == known::FAILED_BACK
                    && !has_returned(image, mirror, &led.member.topic),
                partition: led.partition,
                member: led.member,
                recorded,
            });
        }
        Ok(failovers)
    }
}

/// Reads what earlier leaders knew of these partitions, once.
async fn load(losses: &Losses, led: &[Led]) -> Result<(), MirrorError> {
    let is_unread = |partition: &&MirrorPartition| {
        losses
            .partitions
            .lock()
            .get(*partition)
            .is_none_or(|it| it.stored.is_none())
    };
    let unread: Vec<_> = led
        .iter()
        .map(|it| &it.partition)
        .filter(is_unread)
        .cloned()
        .collect();
    for chunk in unread.chunks(PARTITIONS_PER_REQUEST_MAX) {
        for (partition, stored) in chunk.iter().zip(store::read(losses, chunk).await?) {
            losses.learn_stored(partition, stored);
        }
    }
    recover_failovers(losses, led).await;
    Ok(())
}

/// Takes failovers from the stored states where the broker died before it had stored its note.
async fn recover_failovers(losses: &Losses, led: &[Led]) {
    let lacks_note =
        |it: &&Led| it.member.stopped && !it.has_failed_over(&losses.known(&it.partition));
    let lacking: Vec<&Led> = led.iter().filter(lacks_note).collect();
    let key = |it: &&Led| StateKey {
        mirror: it.partition.mirror.clone(),
        topic_id: it.partition.topic_id,
        partition: it.partition.partition,
    };
    let keys = lacking.iter().map(key).collect();
    let states = losses.store.read(keys).await;
    for (it, state) in lacking.into_iter().zip(states) {
        let Ok(state) = state else { continue };
        let record = state.map(|state| state.record);
        let news = Known {
            change_offset: it.member.change_offset,
            // A partition that was created after the failover has no state, and no loss.
            reported: if record.is_some() {
                known::UNREPORTED
            } else {
                known::SETTLED
            },
            failed_over_at_ms: record.as_ref().map_or(-1, |record| record.changed_at_ms),
            last_mirror_offset: record
                .and_then(|record| record.last_mirror_offset)
                .unwrap_or(-1),
            ..Known::default()
        };
        losses.learn(&it.partition, &news);
    }
}
