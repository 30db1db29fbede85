//! The event loop of one leadership of one internal-topic partition: load, then decide → append →
//! replay → durable → reply, one event at a time.
//!
//! Replies wait in the order of their events until the log is durable up to what was appended
//! before them; one wait serves all replies that became due meanwhile (group commit). A failed
//! append or sync drops the shard with all waiting replies, and loads it again. So does an append
//! that comes under another leader epoch than the log has by now.
//!
//! A log is read to its end and served when all of that is below the high watermark: what is above
//! may have been written by a leader before this one, and nobody was told of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU8, Ordering};
use std::time::Duration;

use tarn_replica::{Marker, VerificationGuard};
use tarn_types::{BoxFuture, Clock, LeaderEpoch};
use tarn_wire::Uuid;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::clock_steps::ClockSteps;
use crate::error::CoordinatorError;
use crate::runtime::RuntimeConfig;
use crate::shard::{CoordinatorRecord, LoadedMarker, LoadedRecord, Outcome, ReplayError, Shard};
use crate::store::{Chunk, LedPartition, Store};

/// When this many replies wait for durability, no further event is taken.
const PENDING_REPLIES_MAX: usize = 10_000;
/// Pause before a failed load is tried again, first and largest.
const LOAD_RETRY_MS: (u64, u64) = (100, 5_000);
/// Records skipped while loading that are named in the log, each with a line; the rest is counted.
const SKIPPED_NAMED_MAX: u64 = 20;
/// The longest sleep towards a deadline; a clock that jumps is noticed after it.
const SLEEP_MS_MAX: i64 = 60_000;

/// Phase of a partition, shared with the callers.
#[derive(Debug, Default)]
pub(crate) struct Phase(AtomicU8);

impl Phase {
    pub(crate) fn is_active(&self) -> bool {
        self.0.load(Ordering::Acquire) == 1
    }

    fn set_active(&self, active: bool) {
        self.0.store(u8::from(active), Ordering::Release);
    }
}

/// What an event appends.
#[derive(Clone)]
pub(crate) enum Append {
    /// The records of its decision.
    Records,
    /// The records of its decision, as part of a transaction.
    Transactional(VerificationGuard),
    /// A marker.
    Marker(Marker),
}

/// A request on its way through the loop.
pub(crate) trait Event<S>: Send {
    /// Runs the decision; gives the records to append.
    fn decide(&mut self, shard: &mut S, now_ms: i64) -> Vec<CoordinatorRecord>;
    /// How the decision is appended.
    fn append(&self) -> Append {
        Append::Records
    }
    /// Delivers the reply, or why there is none.
    fn complete(self: Box<Self>, outcome: Result<(), CoordinatorError>);
}

/// A decision whose [`Outcome`] answers any number of requests once its records are durable.
pub(crate) struct Submitted<F> {
    decide: Option<F>,
    after: Option<Box<dyn FnOnce() + Send>>,
}

impl<F> Submitted<F> {
    pub(crate) fn new(decide: F) -> Box<Self> {
        Box::new(Submitted {
            decide: Some(decide),
            after: None,
        })
    }
}

impl<S, F: FnOnce(&mut S, i64) -> Outcome + Send> Event<S> for Submitted<F> {
    fn decide(&mut self, shard: &mut S, now_ms: i64) -> Vec<CoordinatorRecord> {
        let Some(decide) = self.decide.take() else {
            return Vec::new();
        };
        let outcome = decide(shard, now_ms);
        self.after = outcome.after;
        outcome.records
    }

    fn complete(self: Box<Self>, outcome: Result<(), CoordinatorError>) {
        if let (Ok(()), Some(after)) = (outcome, self.after) {
            after();
        }
    }
}

/// Everything one loop owns.
pub(crate) struct EventLoop<S: Shard> {
    pub(crate) topic_id: Uuid,
    pub(crate) partition: i32,
    /// The leader epoch, as the runtime last told it.
    pub(crate) leader_epoch: Arc<AtomicI32>,
    pub(crate) config: Arc<RuntimeConfig>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) factory: Arc<dyn Fn(i32) -> S + Send + Sync>,
    pub(crate) clock: Clock,
    pub(crate) phase: Arc<Phase>,
    pub(crate) activations: watch::Sender<u64>,
    pub(crate) queue: mpsc::Receiver<Box<dyn Event<S>>>,
    pub(crate) cancel: CancellationToken,
}

/// State of the loop while the shard is served.
struct Serving<S> {
    shard: S,
    clock_steps: ClockSteps,
    /// Replies in event order, each with the offset up to which the log must be durable first.
    pending: VecDeque<(i64, Box<dyn Event<S>>)>,
    /// First offset after the last append.
    appended: i64,
    /// The log is durable below this offset.
    durable: i64,
}

impl<S: Shard> EventLoop<S> {
    fn led(&self) -> LedPartition {
        LedPartition {
            topic_id: self.topic_id,
            partition: self.partition,
            leader_epoch: LeaderEpoch(self.leader_epoch.load(Ordering::Acquire)),
        }
    }

    pub(crate) async fn run(mut self) {
        let cancel = self.cancel.clone();
        loop {
            let Some((shard, end)) = cancel.run_until_cancelled(self.load()).await else {
                break;
            };
            self.phase.set_active(true);
            self.activations.send_modify(|count| *count += 1);
            let mut serving = Serving {
                shard,
                clock_steps: ClockSteps::new((self.clock)()),
                pending: VecDeque::new(),
                appended: end,
                durable: end,
            };
            let ended = self.serve(&mut serving, &cancel).await;
            self.phase.set_active(false);
            let error = match &ended {
                Ok(()) => self.not_coordinator(),
                Err(error) => {
                    warn!(
                        topic = %self.config.topic.name, partition = self.partition, %error,
                        "coordinator partition failed; reloading it"
                    );
                    error.clone()
                }
            };
            for (_, event) in serving.pending.drain(..) {
                event.complete(Err(error.clone()));
            }
            if ended.is_ok() {
                break;
            }
            self.refuse_queued(&self.loading());
            tokio::select! {
                 biased;
                () = cancel.cancelled() => break,
                () = tokio::time::sleep(Duration::from_millis(LOAD_RETRY_MS.0)) => {}
            }
        }
        self.queue.close();
        let error = self.not_coordinator();
        self.refuse_queued(&error);
    }

    fn refuse_queued(&mut self, error: &CoordinatorError) {
        while let Ok(event) = self.queue.try_recv() {
            event.complete(Err(error.clone()));
        }
    }

    fn loading(&self) -> CoordinatorError {
        CoordinatorError::Loading {
            topic: self.config.topic.name.to_string(),
            partition: self.partition,
        }
    }

    fn not_coordinator(&self) -> CoordinatorError {
        CoordinatorError::NotCoordinator {
            topic: self.config.topic.name.to_string(),
            partition: self.partition,
        }
    }

    /// Replays the partition into a fresh shard, again and again until it works. Gives the shard
    /// and the log end it was read to.
    async fn load(&self) -> (S, i64) {
        let mut pause_ms = LOAD_RETRY_MS.0;
        loop {
            self.store.opened(self.led()).await;
            let started = Instant::now();
            match self.load_once().await {
                Ok((mut shard, end, records)) => {
                    shard.loaded((self.clock)());
                    if records > 0 {
                        info!(
                            topic = %self.config.topic.name, partition = self.partition, records,
                            end, ms = started.elapsed().as_millis() as u64,
                            "coordinator partition loaded"
                        );
                    }
                    return (shard, end);
                }
                Err(error) => {
                    // Right after its creation a partition is in the image a moment before its log
                    // is open.
                    if pause_ms == LOAD_RETRY_MS.0 {
                        debug!(
                            topic = %self.config.topic.name, partition = self.partition, %error,
                            "coordinator partition cannot be loaded yet"
                        );
                    } else {
                        warn!(
                            topic = %self.config.topic.name, partition = self.partition, %error,
                            "cannot load coordinator partition; retrying in {pause_ms} ms"
                        );
                    }
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    pause_ms = (pause_ms * 2).min(LOAD_RETRY_MS.1);
                }
            }
        }
    }

    async fn load_once(&self) -> Result<(S, i64, u64), CoordinatorError> {
        let mut shard = (self.factory)(self.partition);
        let led = self.led();
        shard.elected(led.leader_epoch);
        let (mut offset, end) = self.store.bounds(led)?;
        let (mut records, mut skipped) = (0, 0);
        while offset < end {
            let (store, max_bytes) = (self.store.clone(), self.config.load_chunk_bytes);
            let step = tokio::task::spawn_blocking(move || {
                let chunk = store.read(led, offset, max_bytes)?;
                let (count, next) = (chunk.records.len() as u64, chunk.next_offset);
                let bad = replay_all(&mut shard, chunk);
                Ok::<_, CoordinatorError>((shard, next, count, bad))
            });
            let (next, bad);
            (shard, next, records, bad) = match step.await {
                Ok(result) => {
                    result.map(|(shard, next, count, bad)| (shard, next, records + count, bad))?
                }
                Err(error) => {
                    return Err(CoordinatorError::Log(format!(
                        "replay was interrupted: {error}"
                    )));
                }
            };
            for (at, error) in bad {
                skipped += 1;
                if skipped <= SKIPPED_NAMED_MAX {
                    error!(
                        topic = %self.config.topic.name, partition = self.partition, offset = at,
                        %error,
                        "skipping an unreadable record in the internal topic"
                    );
                }
            }
            if next <= offset {
                return Err(CoordinatorError::Log(format!(
                    "no records at offset {offset}, although the log end offset is {end}"
                )));
            }
            offset = next;
        }
        if skipped > SKIPPED_NAMED_MAX {
            error!(
                topic = %self.config.topic.name, partition = self.partition, skipped,
                "skipped more unreadable records in the internal topic"
            );
        }
        self.store.durable(led, end).await?;
        Ok((shard, end, records))
    }

    /// Serves until cancelled (`Ok`) or until the log fails.
    async fn serve(
        &mut self,
        serving: &mut Serving<S>,
        cancel: &CancellationToken,
    ) -> Result<(), CoordinatorError> {
        let mut syncing: Syncing = None;
        serving.follow_up();
        loop {
            if syncing.is_none() && serving.durable < serving.appended {
                syncing = Some((
                    serving.appended,
                    self.store.durable(self.led(), serving.appended),
                ));
            }
            let now = self.now_ms(serving);
            let sleep_ms = serving
                .shard
                .next_deadline_ms()
                .map(|at| at.saturating_sub(now).clamp(0, SLEEP_MS_MAX));
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Ok(()),
                outcome = synced(&mut syncing) => {
                    outcome?;
                    if let Some((offset, _)) = syncing.take() {
                        serving.durable = offset;
                    }
                    serving.release();
                }
                () = slept(sleep_ms) => {
                    let now = self.now_ms(serving);
                    if serving.shard.next_deadline_ms().is_some_and(|at| at <= now) {
                        let due = |shard: &mut S, now_ms| shard.on_deadline(now_ms);
                        self.take(serving, Submitted::new(due), now)?;
                    }
                }
                event = self.queue.recv(), if serving.pending.len() < PENDING_REPLIES_MAX => {
                    let Some(event) = event else { return Ok(()) };
                    let now = self.now_ms(serving);
                    self.take(serving, event, now)?;
                }
            }
        }
    }

    /// Reads the wall clock. If it was set, the shard is told before it sees the new time.
    fn now_ms(&self, serving: &mut Serving<S>) -> i64 {
        let now_ms = (self.clock)();
        if let Some(step_ms) = serving.clock_steps.take(now_ms) {
            serving.shard.clock_stepped(step_ms);
        }
        now_ms
    }

    /// Takes one event through decision and append; its reply waits for the disk.
    fn take(
        &self,
        serving: &mut Serving<S>,
        mut event: Box<dyn Event<S>>,
        now_ms: i64,
    ) -> Result<(), CoordinatorError> {
        let records = event.decide(&mut serving.shard, now_ms);
        let appended = match event.append() {
            Append::Records => self.append(serving, records, None, now_ms),
            Append::Transactional(guard) => self.append(serving, records, Some(&guard), now_ms),
            Append::Marker(marker) => self.append_marker(serving, &marker, now_ms),
        };
        if let Err(error) = appended {
            event.complete(Err(error.clone()));
            return match error {
                CoordinatorError::Rejected(_) => Ok(()),
                error => Err(error),
            };
        }
        serving.pending.push_back((serving.appended, event));
        serving.follow_up();
        Ok(())
    }

    fn append_marker(
        &self,
        serving: &mut Serving<S>,
        marker: &Marker,
        now_ms: i64,
    ) -> Result<(), CoordinatorError> {
        serving.appended = self.store.append_marker(self.led(), marker, now_ms)?;
        serving.shard.replay_marker(LoadedMarker {
            offset: serving.appended - 1,
            producer_id: marker.producer.id,
            committed: marker.committed,
        });
        Ok(())
    }

    /// Appends and replays; after any failure but a rejection the shard must not be used.
    fn append(
        &self,
        serving: &mut Serving<S>,
        records: Vec<CoordinatorRecord>,
        transaction: Option<&VerificationGuard>,
        now_ms: i64,
    ) -> Result<(), CoordinatorError> {
        if records.is_empty() {
            return Ok(());
        }
        let next_offset = self
            .store
            .append(self.led(), &records, transaction, now_ms)?;
        let first = next_offset - records.len() as i64;
        for (index, record) in records.into_iter().enumerate() {
            let loaded = LoadedRecord {
                offset: first + index as i64,
                timestamp_ms: now_ms,
                key: record.key,
                value: record.value,
                producer: transaction.map(VerificationGuard::producer),
            };
            serving.shard.replay(loaded).map_err(|error| {
                CoordinatorError::Log(format!(
                    "cannot replay a record that this coordinator wrote: {error}"
                ))
            })?;
        }
        serving.appended = next_offset;
        Ok(())
    }
}

/// Replays records; gives offset and reason of each that the shard could not take. One bad record
/// spoils only itself: the partition that holds it would otherwise be lost to every group in it.
fn replay_all<S: Shard>(shard: &mut S, chunk: Chunk) -> Vec<(i64, ReplayError)> {
    let mut bad = Vec::new();
    let mut markers = chunk.markers.into_iter().peekable();
    for record in chunk.records {
        let at = record.offset;
        while let Some(marker) = markers.next_if(|marker| marker.offset < at) {
            shard.replay_marker(marker);
        }
        if let Err(error) = shard.replay(record) {
            bad.push((at, error));
        }
    }
    markers.for_each(|marker| shard.replay_marker(marker));
    bad
}

/// The result of [`Shard::follow_up`], waiting for durability like a reply.
struct FollowUp(Box<dyn FnOnce() + Send>);

impl<S> Event<S> for FollowUp {
    fn decide(&mut self, _: &mut S, _: i64) -> Vec<CoordinatorRecord> {
        Vec::new()
    }

    fn complete(self: Box<Self>, outcome: Result<(), CoordinatorError>) {
        if outcome.is_ok() {
            (self.0)();
        }
    }
}

impl<S: Shard> Serving<S> {
    /// Queues what the shard wants done after its latest records, and releases what is due.
    fn follow_up(&mut self) {
        if let Some(work) = self.shard.follow_up() {
            self.pending
                .push_back((self.appended, Box::new(FollowUp(work))));
        }
        self.release();
    }

    /// Delivers every reply whose records, and those before it, are durable.
    fn release(&mut self) {
        while self
            .pending
            .front()
            .is_some_and(|(offset, _)| *offset <= self.durable)
        {
            if let Some((_, event)) = self.pending.pop_front() {
                event.complete(Ok(()));
            }
        }
    }
}

/// The sync that is under way, and the offset up to which it makes records durable.
type Syncing = Option<(i64, BoxFuture<'static, Result<(), CoordinatorError>>)>;

/// Completes when the sync does; never while none is under way.
async fn synced(syncing: &mut Syncing) -> Result<(), CoordinatorError> {
    match syncing {
        Some((_, wait)) => wait.await,
        None => std::future::pending().await,
    }
}

/// Completes after that many milliseconds; never for `None`.
async fn slept(sleep_ms: Option<i64>) {
    match sleep_ms {
        Some(ms) => tokio::time::sleep(Duration::from_millis(ms as u64)).await,
        None => std::future::pending().await,
    }
}
