//! The life cycle of every mirror partition led here: one reconciler compares the desired with the
//! stored state again and again, and runs what is due.
//!
//! * No task per idle partition: a partition costs an entry in a map; tasks exist only for jobs
//!   that run (reads, writes, preparations, stops).
//! * State reads and writes of one scan go out together, one batch per coordinator partition.
//! * Nothing depends on having seen an event: every scan starts from the image and these states.
//! * No lock is held over an await.

mod consistent;
mod jobs;
mod led;
mod partition_state;
mod reconciler;
mod stale_replicas;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::partition::{FailureKind, MirrorPartition};
use tarn_mirror_model::transition::{Event, PartitionRecord};
use tarn_mirror_source::seam::{
    CutError, DataPlane, FetchEvents, FetchFailure, PersistIntent, PlannedCut, Shortfall,
};
use tarn_types::{BoxFuture, LeaderEpoch, TopicIdPartition};
use tarn_wire::{Str, Uuid};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use self::led::{changed_topics, led_partitions};
use self::partition_state::{Job, JobKind, Now, PartitionState};
use crate::broker::Broker;
use crate::cuts::Truncations;
use crate::epochs::EpochBumper;
use crate::error::{MirrorError, wrong_cluster_text};
use crate::history::{self, EventKind, History};
use crate::store::StateStore;

/// Stop sequences and ends of fetching at a time. Each waits for syncs on all replicas, and those
/// that wait together share them.
const STOPS_MAX: usize = 1_024;

/// What describe shows of the life of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The partition.
    pub partition: MirrorPartition,
    /// The desired state.
    pub desired: DesiredState,
    /// The record in force; `None` = not read from the coordinator yet.
    pub record: Option<PartitionRecord>,
    /// Why it does not go on although it is not FAILED, and since when (epoch ms).
    pub delay: Option<(String, i64)>,
}

/// The steps that the recovery layer adds to a preparation and to a failover.
pub trait LifeCycleHooks: Send + Sync + 'static {
    /// Records are about to be truncated. That waits for the future, and is retried if it fails.
    fn truncating<'a>(
        &'a self,
        partition: &'a MirrorPartition,
        shortfall: &'a Shortfall,
    ) -> BoxFuture<'a, Result<(), MirrorError>>;

    /// The log is a prefix of the source's. Fetching begins when the future resolves; `delayed`
    /// receives the reason for a long wait.
    fn prepared<'a>(
        &'a self,
        partition: &'a MirrorPartition,
        was_truncated: bool,
        delayed: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()>;

    /// A failover has ended fetching and has not aborted any transaction yet. Must return at once.
    /// STOPPED is stored after the returned future resolves.
    fn stopping(
        &self,
        partition: &MirrorPartition,
        change_offset: i64,
        record: &PartitionRecord,
    ) -> BoxFuture<'static, ()>;
}

type PartitionStates = BTreeMap<TopicIdPartition, PartitionState>;

/// The reconciler of the partitions led here, and their states.
pub struct LifeCycle {
    pub(crate) broker: Arc<Broker>,
    pub(crate) store: StateStore,
    pub(crate) data: Arc<dyn DataPlane>,
    /// Saves and truncates records.
    pub truncations: Arc<Truncations>,
    pub(crate) bumper: Arc<EpochBumper>,
    pub(crate) history: History,
    partitions: Mutex<PartitionStates>,
    /// The image that the states follow.
    applied: Mutex<Option<Arc<Image>>>,
    wake: Notify,
    generations: AtomicU64,
    /// Keys of mirrors or topics that are gone may be in the store.
    sweep: AtomicBool,
    preparations: Mutex<HashMap<Str, Arc<Semaphore>>>,
    stops: Arc<Semaphore>,
    /// One permit: topics are marked as stopped by one task at a time.
    marking: Arc<Semaphore>,
    /// Owned by the reconciler.
    hooks: OnceLock<Weak<dyn LifeCycleHooks>>,

    /// Mirrors whose refresh the data plane asked for; taken by the refresher.
    refresh: Mutex<Option<RefreshHook>>,
}

/// Called with a mirror's and a topic's name when fresh source metadata of the topic would help.
pub(crate) type RefreshHook = Arc<dyn Fn(&Str, &Str) + Send + Sync>;

impl LifeCycle {
    /// A life cycle without partitions; [`LifeCycle::start`] begins its work.
    pub fn new(
        broker: Arc<Broker>,
        store: StateStore,
        data: Arc<dyn DataPlane>,
        truncations: Arc<Truncations>,
        bumper: Arc<EpochBumper>,
        history: History,
    ) -> Arc<LifeCycle> {
        Arc::new(LifeCycle {
            broker,
            store,
            data,
            truncations,
            bumper,
            history,
            partitions: Mutex::default(),
            applied: Mutex::default(),
            wake: Notify::new(),
            generations: AtomicU64::new(1),
            sweep: AtomicBool::new(false),
            preparations: Mutex::default(),
            stops: Arc::new(Semaphore::new(STOPS_MAX)),
            marking: Arc::new(Semaphore::new(1)),
            hooks: OnceLock::new(),

            refresh: Mutex::new(None),
        })
    }

    /// Starts the reconciler.
    pub fn start(self: &Arc<Self>, hooks: Arc<dyn LifeCycleHooks>) {
        let _ = self.hooks.set(Arc::downgrade(&hooks));
        let life = self.clone();
        let reconcile = move |task| life.clone().reconcile(task, hooks.clone());
        self.broker
            .tasks
            .start("reconciler", None, &self.data.threads(), reconcile);
    }

    /// Whom to tell that a refresh is wanted.
    pub(crate) fn set_refresh_hook(&self, hook: RefreshHook) {
        *self.refresh.lock() = Some(hook);
    }

    fn at(&self) -> Now {
        Now {
            ms: self.broker.now_ms(),
            policy: self.broker.settings.retry,
            random: random_unit(),
        }
    }

    fn next_generation(&self) -> u64 {
        self.generations.fetch_add(1, Ordering::Relaxed)
    }

    /// Brings the states in line with the image: which partitions are led here, and what is desired
    /// of them. A leadership that may have been lost in between begins anew, with what is stored.
    pub fn apply(self: &Arc<Self>, image: &Arc<Image>) {
        let at = self.at();
        let changed = self.topics_to_visit(image);
        let led = led_partitions(image, self.broker.id(), &changed);
        let (mut gone, mut regained) = (Vec::new(), Vec::new());
        {
            let mut partitions = self.partitions.lock();
            let has_ended = |key: &TopicIdPartition, state: &mut PartitionState| {
                !led.get(key).is_some_and(|led| {
                    led.member.mirror == state.partition.mirror
                        && state.leadership.is_unbroken_until(&led.leadership)
                })
            };
            for topic_id in changed {
                for (_, mut state) in partitions.extract_if(keys_of(topic_id), has_ended) {
                    state.abandon();
                    gone.push(state.partition.clone());
                }
            }
            for (key, led) in led {
                let member = &led.member;
                let source_id = Some(member.source_topic_id).filter(|id| !id.is_zero());
                let state = partitions.entry(key).or_insert_with(|| {
                    let partition = MirrorPartition {
                        mirror: member.mirror.clone(),
                        topic: led.topic,
                        topic_id: key.topic_id,
                        partition: key.partition,
                    };
                    let change = (member.desired, member.change_offset);
                    PartitionState::new(partition, led.leadership, change.0, change.1, source_id)
                });
                state.learn(led.leadership, source_id);
                state.set_desired(member.desired, member.change_offset, at);
            }
            gone.retain(|partition| {
                let again = partitions.get_mut(&partition.key());
                let again = again.filter(|state| state.partition == *partition);
                if let Some(state) = again {
                    let (generation, cancel) = self.start_job(state, JobKind::Release);
                    regained.push((partition.key(), generation, cancel));
                    return false;
                }
                true
            });
        }
        *self.applied.lock() = Some(image.clone());
        for (key, generation, cancel) in regained {
            let life = self.clone();
            self.broker.tasks.spawn(async move {
                let release = async |partition: &MirrorPartition| {
                    life.end_leftovers(key, generation, partition).await
                };
                life.guarded(key, generation, cancel, release).await;
            });
        }
        if !gone.is_empty() {
            self.broker.tasks.spawn(self.clone().release(gone));
        }
        self.wake.notify_one();
    }

    /// The topics whose states may differ from `image`. After a panic in [`Self::apply`], the
    /// states follow no image, so all topics are visited.
    fn topics_to_visit(&self, image: &Image) -> BTreeSet<Uuid> {
        if let Some(applied) = self.applied.lock().take() {
            return changed_topics(image, &applied);
        }
        let mut all = changed_topics(image, &Image::default());
        all.extend(self.partitions.lock().keys().map(|key| key.topic_id));
        all
    }

    /// Marks a job of the partition as running.
    fn start_job(&self, state: &mut PartitionState, kind: JobKind) -> (u64, CancellationToken) {
        let generation = self.next_generation();
        let cancel = self.broker.tasks.child_token();
        state.job = Some(Job {
            kind,
            generation,
            cancel: cancel.clone(),
        });
        (generation, cancel)
    }

    /// A mirror or a topic is gone: its states are cleared at the next scan, not only at the next
    /// regular sweep.
    pub fn sweep_soon(&self) {
        self.sweep.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Partitions that are no longer ours (leadership, deletion, end of the mirror).
    async fn release(self: Arc<Self>, gone: Vec<MirrorPartition>) {
        // All of them end now, whichever disk keeps one of them.
        let data = &self.data;
        let ended: Vec<_> = gone.iter().map(|p| data.remove_partition(p)).collect();
        for (partition, ended) in gone.iter().zip(ended) {
            ended.await;
            // It may have come back meanwhile, then its new state adds it again.
            if !self.partitions.lock().contains_key(&partition.key()) {
                self.data.forget_partition(partition);
            }
        }
        self.wake.notify_one();
    }

    /// Makes every active partition of a topic FAILED (deleted or re-created at the source).
    pub(crate) fn fail_topic(&self, topic_id: Uuid, kind: FailureKind, text: &str) {
        let at = self.at();
        let mut partitions = self.partitions.lock();
        for (_, state) in partitions.range_mut(keys_of(topic_id)) {
            state.fail(
                FetchFailure {
                    kind,
                    text: text.to_owned(),
                },
                at,
            );
        }
        drop(partitions);
        self.wake.notify_one();
    }

    /// Makes every active partition of a mirror FAILED (another cluster answers).
    pub(crate) fn fail_mirror(&self, mirror: &str, text: &str) {
        let at = self.at();
        for state in self
            .partitions
            .lock()
            .values_mut()
            .filter(|c| c.partition.mirror == *mirror)
        {
            state.fail(
                FetchFailure {
                    kind: FailureKind::Permanent,
                    text: text.to_owned(),
                },
                at,
            );
        }
        self.wake.notify_one();
    }

    /// The source of a mirror answers: what waits for that waits no longer.
    pub(crate) fn source_answers(&self, mirror: &str) {
        let mut ends_a_wait = false;
        for state in self.partitions.lock().values_mut() {
            if state.partition.mirror == *mirror {
                ends_a_wait |= state.source_answers();
            }
        }
        if ends_a_wait {
            self.wake.notify_one();
        }
    }

    /// Whether this broker leads a partition of the mirror that is not failed over.
    pub fn leads_any(&self, mirror: &str) -> bool {
        let partitions = self.partitions.lock();
        partitions.values().any(|c| c.partition.mirror == *mirror)
    }

    /// Whether the log of a partition led here may still hold records that this cluster wrote.
    pub(crate) fn may_hold_own_records(&self, key: &TopicIdPartition) -> bool {
        let local = self
            .broker
            .replicas
            .partition_by_id(&key.topic_id, key.partition);
        let is_copy = |state: &PartitionState| state.now.state.is_fetching();
        local.is_ok_and(|it| it.log().log_end_offset() > 0)
            && !self.partitions.lock().get(key).is_some_and(is_copy)
    }

    /// The partitions of a mirror led here.
    pub fn statuses(&self, mirror: &str) -> Vec<PartitionStatus> {
        let partitions = self.partitions.lock();
        let of_mirror = partitions
            .values()
            .filter(|c| c.partition.mirror == *mirror);
        of_mirror
            .map(|c| PartitionStatus {
                partition: c.partition.clone(),
                desired: c.desired,
                record: c.stored.as_ref().map(|_| c.shown().clone()),
                delay: c.delay.clone(),
            })
            .collect()
    }

    /// Maps the desired state and the record of each of those partitions, without copying them.
    /// `map` runs under a lock.
    pub fn map_records<T>(
        &self,
        mirror: &str,
        map: impl Fn(DesiredState, &PartitionRecord) -> T,
    ) -> Vec<(TopicIdPartition, T)> {
        let partitions = self.partitions.lock();
        let of_mirror = partitions
            .iter()
            .filter(|(_, it)| it.partition.mirror == *mirror && it.stored.is_some());
        of_mirror
            .map(|(key, it)| (*key, map(it.desired, it.shown())))
            .collect()
    }

    fn with_partition(
        &self,
        partition: &MirrorPartition,
        act: impl FnOnce(&mut PartitionState, Now),
    ) {
        let at = self.at();
        if let Some(state) = self.partitions.lock().get_mut(&partition.key())
            && state.partition.mirror == partition.mirror
        {
            act(state, at);
        }
        self.wake.notify_one();
    }
}

/// The keys of all partitions of a topic.
fn keys_of(topic_id: Uuid) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition::new(topic_id, i32::MIN)..=TopicIdPartition::new(topic_id, i32::MAX)
}

impl FetchEvents for LifeCycle {
    fn raise_epoch(
        &self,
        partition: &MirrorPartition,
        min_epoch: LeaderEpoch,
    ) -> BoxFuture<'static, Result<LeaderEpoch, String>> {
        let bumper = self.bumper.clone();
        let partition = partition.key();
        // Asked for at once, so that a caller who ignores the future (proactive) gets it too.
        bumper.request(partition, min_epoch.plus(crate::epochs::EPOCH_LEAD - 2));
        Box::pin(async move { bumper.raise_to(partition, min_epoch).await })
    }

    fn diverged(&self, partition: &MirrorPartition, text: String) {
        let text = format!("{text}; finding the common prefix");
        let event = history::Event::of_partition(partition, EventKind::Failure, text);
        self.history.record(event);
        self.with_partition(partition, |state, at| state.on(Event::Diverged, at));
    }

    fn failed(&self, partition: &MirrorPartition, failure: FetchFailure) {
        // The event follows when FAILED is stored.
        tracing::debug!(
            %partition, kind = ?failure.kind, reason = %failure.text,
            "mirroring of a partition failed"
        );
        self.with_partition(partition, |state, at| state.fail(failure, at));
    }

    fn skipped(&self, partition: &MirrorPartition, offsets: std::ops::Range<i64>) {
        let (count, first, last) = (offsets.end - offsets.start, offsets.start, offsets.end - 1);
        let text = format!(
            "{count} offsets skipped, {first} to {last}: the source deleted them before they were \
             mirrored"
        );
        let event = history::Event::of_partition(partition, EventKind::Skip, text);
        let effect = Effect::new(Act::Skip, "").count(&partition.topic, count);
        self.history.record(event.with_effect(effect));
    }

    fn left_out(&self, partition: &MirrorPartition, offsets: std::ops::Range<i64>) {
        let (count, first, last) = (offsets.end - offsets.start, offsets.start, offsets.end - 1);
        let text = format!(
            "{count} offsets skipped, {first} to {last}: they precede mirror.start.position"
        );
        let event = history::Event::of_partition(partition, EventKind::Skip, text);
        self.history.record(event);
    }

    /// No warning, because this is the normal start of a topic that is at its retention limit.
    fn starts_after(&self, partition: &MirrorPartition, offsets: std::ops::Range<i64>) {
        let (first, last) = (offsets.start, offsets.end - 1);
        let text =
            format!("the source had deleted offsets {first} to {last} before the first copy");
        let event = history::Event::of_partition(partition, EventKind::Transition, text);
        self.history.record(event);
    }

    fn cut(
        &self,
        partition: &MirrorPartition,
        planned: PlannedCut,
        intent: Option<PersistIntent>,
    ) -> BoxFuture<'static, Result<i64, CutError>> {
        let hooks = self.hooks.get().and_then(Weak::upgrade);
        let intent = match (intent, hooks.zip(planned.shortfall.clone())) {
            (Some(intent), Some((hooks, shortfall))) => {
                Some(with_note(intent, hooks, partition.clone(), shortfall))
            }
            (intent, _) => intent,
        };
        Box::pin(self.truncations.clone().cut(
            partition.clone(),
            (planned, DesiredState::Mirroring),
            intent,
        ))
    }

    fn refresh_wanted(&self, mirror: &Str, topic: &Str) {
        let hook = self.refresh.lock().clone();
        if let Some(hook) = hook {
            hook(mirror, topic);
        }
    }

    fn wrong_cluster(&self, mirror: &Str, found: &str) {
        let stored = self.broker.config(mirror).source_cluster_id();
        let text = wrong_cluster_text(stored.as_deref().unwrap_or_default(), found);
        self.fail_mirror(mirror, &text);
    }
}

/// Notes the shortfall before the intent, which any later leader carries out without a comparison.
fn with_note(
    intent: PersistIntent,
    hooks: Arc<dyn LifeCycleHooks>,
    partition: MirrorPartition,
    shortfall: Shortfall,
) -> PersistIntent {
    let shared = Arc::new((intent, hooks, partition, shortfall));
    Arc::new(move |offset| {
        let shared = shared.clone();
        Box::pin(async move {
            let (intent, hooks, partition, shortfall) = &*shared;
            let noted = hooks.truncating(partition, shortfall).await;
            noted.map_err(|error| error.to_string())?;
            intent(offset).await
        })
    })
}

/// A number in [0, 1) for jitter.
fn random_unit() -> f64 {
    let bytes = Uuid::random().0;
    f64::from(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
        / (f64::from(u32::MAX) + 1.0)
}
