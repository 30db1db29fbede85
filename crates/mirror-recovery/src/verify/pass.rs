//! One pass over partitions led here: attempt after attempt until each has a result. A pass works
//! only during a step.
//!
//! Not here: who asks for steps, the fetches (`leader`), and what becomes of one partition
//! (`cursor`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use tarn_client::Backoff;
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_source::seam::{Source, TopicAnswer};
use tarn_mirror_source::source::SourceClient;
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::Semaphore;

use super::compare::Compaction;
use super::copied::{self, NoCopy};
use super::cursor::{Cursor, step_all};
use super::fetch::{Fetcher, Rate};
use super::keys::KEYS_MAX;
use super::leader::{AtLeader, Progress, offsets};
use super::sample::Sample;
use super::{ALL_PPM, Verifier};

/// How long one step works.
const STEP: Duration = Duration::from_millis(500);
/// Brokers of the source that are read at a time.
const LEADERS_MAX: usize = 8;
/// First and longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// What to compare of each topic and partition.
pub(super) type Samples = BTreeMap<(Str, i32), Sample>;

/// A pass. Dropping it ends it.
pub(super) struct Pass {
    work: Option<BoxFuture<'static, ()>>,
    progress: Arc<Progress>,
}

impl Pass {
    pub(super) fn new(verifier: &Arc<Verifier>, scope: VerifyMirrorRequest) -> Pass {
        Pass::sampling(verifier, scope, Samples::new())
    }

    /// A pass that compares only the windows of the partitions that have a sample.
    pub(super) fn sampling(
        verifier: &Arc<Verifier>,
        mut scope: VerifyMirrorRequest,
        mut samples: Samples,
    ) -> Pass {
        let mut partitions = BTreeSet::new();
        for topic in take(&mut scope.topics) {
            partitions.extend(
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.name.clone(), *index)),
            );
        }
        // A sample does not see every later record, and the check of a tail has to be quick.
        let checks_keys = scope.sample_ppm == ALL_PPM && scope.tail_offsets < 0;
        let key_room = Arc::new(Semaphore::new(if checks_keys { KEYS_MAX } else { 0 }));
        let scope = Arc::new(scope);
        let cursor = |key: (Str, i32)| {
            let sample = samples.remove(&key);
            let mut cursor = Cursor::new(key, scope.clone(), key_room.clone());
            cursor.sample = sample;
            cursor
        };
        let cursors = partitions.into_iter().map(cursor).collect();
        let progress = Arc::new(Progress(Mutex::new(VerifyMirrorResponse {
            pass_id: Uuid::random(),
            ..Default::default()
        })));
        let settings = source_settings(verifier, &scope.mirror_name);
        let work = Work {
            verifier: verifier.clone(),
            source: SourceClient::new(&settings, verifier.data.leaders(&settings.mirror)),
            settings,
            rate: Rate::new(scope.bytes_per_second),
            fetchers: BTreeMap::new(),
            checks_keys,
            progress: progress.clone(),
            suspended: cursors,
        };
        Pass {
            work: Some(Box::pin(work.run())),
            progress,
        }
    }

    pub(super) fn id(&self) -> Uuid {
        self.progress.0.lock().pass_id
    }

    /// Works for one step. The id in the answer is zero when the pass has ended.
    pub(super) async fn step(&mut self) -> VerifyMirrorResponse {
        if let Some(work) = &mut self.work
            && tokio::time::timeout(STEP, work).await.is_ok()
        {
            self.work = None;
            self.progress.0.lock().pass_id = Uuid::ZERO;
        }
        let mut progress = self.progress.0.lock();
        let partitions = take(&mut progress.partitions);
        VerifyMirrorResponse {
            partitions,
            ..progress.clone()
        }
    }
}

fn source_settings(verifier: &Verifier, mirror: &Str) -> SourceSettings {
    let config = verifier.broker.config(mirror);
    config.source_settings(mirror, &verifier.broker.settings)
}

struct Work {
    verifier: Arc<Verifier>,
    settings: SourceSettings,
    source: SourceClient,
    rate: Rate,
    /// They outlive an attempt, because the quota of their broker does.
    fetchers: BTreeMap<NodeId, Fetcher>,
    checks_keys: bool,
    progress: Arc<Progress>,
    /// For the next attempt.
    suspended: Vec<Cursor>,
}

impl Work {
    async fn run(mut self) {
        let mut pause = Backoff::new(PAUSE.0, PAUSE.1);
        loop {
            self.attempt().await;
            if self.suspended.is_empty() {
                return;
            }
            tokio::time::sleep(pause.next_wait()).await;
            let settings = source_settings(&self.verifier, &self.settings.mirror);
            if settings != self.settings {
                self.source = SourceClient::new(&settings, self.source.leaders().clone());
                self.settings = settings;
            }
        }
    }

    async fn attempt(&mut self) {
        let mut cursors = self.begin().await;
        let leaders = match self.ask_topics(&mut cursors).await {
            Ok(leaders) => leaders,
            Err(reason) => {
                self.suspended = self.progress.end_attempt(cursors, Some(&reason));
                return;
            }
        };
        // Partitions that are compared at the same time share the room for keys.
        let may_drop_keys = |it: &Cursor| it.comparison.compaction != Compaction::Off;
        let needs_key_room = self.checks_keys && cursors.iter().any(may_drop_keys);
        let at_once = if needs_key_room { 1 } else { LEADERS_MAX };
        let mut by_leader: BTreeMap<_, Vec<Cursor>> = BTreeMap::new();
        for (cursor, leader) in cursors.into_iter().zip(leaders) {
            by_leader.entry(leader).or_default().push(cursor);
        }
        let leaderless = by_leader.remove(&None).unwrap_or_default();
        let reason = "it has no leader at the source";
        self.suspended = self.progress.end_attempt(leaderless, Some(reason));
        for &leader in by_leader.keys().flatten() {
            let pool = self.verifier.data.pool(&self.settings.mirror, leader);
            let shared_rate = pool.map(|it| it.shared_rate).unwrap_or_default();
            let new = || Fetcher::new(self.rate.clone(), shared_rate);
            self.fetchers.entry(leader).or_insert_with(new);
        }
        let mut jobs = Vec::new();
        for (&leader, fetcher) in &mut self.fetchers {
            let Some(cursors) = by_leader.remove(&Some(leader)) else {
                continue;
            };
            let at_leader = AtLeader {
                leader,
                source: &self.source,
                settings: &self.settings,
                pool: self.verifier.data.pool(&self.settings.mirror, leader),
                fetcher,
                progress: &self.progress,
                buffers: Default::default(),
            };
            jobs.push(at_leader.run(cursors));
        }
        let mut waiting = jobs.into_iter();
        let mut running = stream::FuturesUnordered::from_iter(waiting.by_ref().take(at_once));
        while let Some(suspended) = running.next().await {
            self.suspended.extend(suspended);
            running.extend(waiting.next());
        }
    }

    /// Looks at the local logs of all partitions that have no result yet.
    async fn begin(&mut self) -> Vec<Cursor> {
        let cursors = take(&mut self.suspended);
        let keys: Vec<_> = cursors.iter().map(Cursor::key).collect();
        let found = copied::find(&self.verifier, &self.settings.mirror, &keys).await;
        let before = offsets(&cursors);
        let begun = step_all(cursors, found, |index, cursor, found| match &found[index] {
            Ok(copied) => cursor.begin(copied.clone()),
            Err(NoCopy::NotYet(reason)) => cursor.suspend(reason),
            Err(NoCopy::Never(code, reason)) => cursor.fail(*code, reason),
        });
        let (cursors, _) = begun.await;
        self.progress.count(before, &cursors);
        cursors
    }

    /// The leader at the source of each partition that is running.
    async fn ask_topics(&self, cursors: &mut [Cursor]) -> Result<Vec<Option<NodeId>>, String> {
        let names = topics(cursors, Cursor::is_running);
        let answers = self
            .source
            .topics(names.clone())
            .await
            .map_err(|e| e.to_string())?;
        let answers: HashMap<_, _> = names.into_iter().zip(answers).collect();
        self.ask_compaction(cursors).await?;
        let leader = |cursor: &mut Cursor| {
            let (name, index) = cursor.key();
            let id = cursor
                .copied
                .as_ref()
                .filter(|_| cursor.is_running())?
                .source_topic_id;
            match answers.get(&name)? {
                TopicAnswer::Present(topic) if id.is_zero() || topic.id == Some(id) => {
                    return topic
                        .partitions
                        .get(usize::try_from(index).ok()?)?
                        .leader
                        .known();
                }
                TopicAnswer::Present(_) => {
                    let reason = "the source topic with this name has a different id";
                    cursor.fail(ErrorCode::INCONSISTENT_TOPIC_ID, reason);
                }
                TopicAnswer::Absent => cursor.suspend("the source does not have the topic"),
                TopicAnswer::Unknown(reason) => cursor.suspend(reason),
            }
            None
        };
        Ok(cursors.iter_mut().map(leader).collect())
    }

    /// The policy here may lag behind the source's, or be excluded from following it.
    async fn ask_compaction(&self, cursors: &mut [Cursor]) -> Result<(), String> {
        let matters =
            |it: &Cursor| it.unconfirmed.is_some() && it.comparison.compaction == Compaction::Off;
        let names = topics(cursors, matters);
        if names.is_empty() {
            return Ok(());
        }
        let mut policies = HashMap::new();
        for topic in self
            .source
            .topic_configs(names)
            .await
            .map_err(|e| e.to_string())?
        {
            let Ok(entries) = topic.entries else { continue };
            let mut entries = entries.own.into_iter().chain(entries.inherited);
            if let Some((_, policy)) = entries.find(|(key, _)| *key == "cleanup.policy") {
                policies.insert(topic.name, policy.contains("compact"));
            }
        }
        for cursor in cursors.iter_mut().filter(|it| matters(it)) {
            cursor.comparison.compaction = match policies.get(&cursor.key().0) {
                Some(true) => Compaction::On,
                Some(false) => Compaction::Off,
                None => Compaction::Unknown,
            };
        }
        Ok(())
    }
}

fn topics(cursors: &[Cursor], only: impl Fn(&Cursor) -> bool) -> Vec<Str> {
    let names = cursors.iter().filter(|it| only(it)).map(|it| it.key().0);
    BTreeSet::from_iter(names).into_iter().collect()
}
