//! One pass over partitions led here: attempt after attempt until each has a result, one broker of
//! the source at a time, on connections of its own. The next Fetch is under way while a blocking
//! thread compares the last one. A pass works only during a step.
//!
//! Not here: who asks for steps, and what becomes of one partition (`cursor`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::{Backoff, Connection, Handle};
use tarn_fetch::LogBounds;
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, TopicAnswer};
use tarn_mirror_source::source::{SourceClient, list_bounds};
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::Semaphore;

use super::compare::Compaction;
use super::copied::{self, NoCopy};
use super::cursor::{Cursor, Status};
use super::fetch::{Fetched, Fetcher, text};
use super::keys::KEYS_MAX;
use super::{ALL_PPM, Verifier};

/// How long one step works.
const STEP: Duration = Duration::from_millis(500);
/// Partitions that are fetched together.
const PARTITIONS_MAX: usize = 64;
/// First and longest pause between two attempts.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// A pass. Dropping it ends it.
pub(super) struct Pass {
    work: Option<BoxFuture<'static, ()>>,
    progress: Arc<Mutex<VerifyMirrorResponse>>,
}

impl Pass {
    pub(super) fn new(verifier: &Arc<Verifier>, mut scope: VerifyMirrorRequest) -> Pass {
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
        let cursor = |key| Cursor::new(key, scope.clone(), key_room.clone());
        let cursors = partitions.into_iter().map(cursor).collect();
        let progress = Arc::new(Mutex::new(VerifyMirrorResponse {
            pass_id: Uuid::random(),
            ..Default::default()
        }));
        let settings = source_settings(verifier, &scope.mirror_name);
        let work = Work {
            verifier: verifier.clone(),
            source: SourceClient::new(&settings, verifier.data.leaders(&settings.mirror)),
            settings,
            fetcher: Fetcher::new(scope.bytes_per_second),
            buffers: Default::default(),
            progress: progress.clone(),
            suspended: cursors,
        };
        Pass {
            work: Some(Box::pin(work.run())),
            progress,
        }
    }

    pub(super) fn id(&self) -> Uuid {
        self.progress.lock().pass_id
    }

    /// Works for one step. The id in the answer is zero when the pass has ended.
    pub(super) async fn step(&mut self) -> VerifyMirrorResponse {
        if let Some(work) = &mut self.work
            && tokio::time::timeout(STEP, work).await.is_ok()
        {
            self.work = None;
            self.progress.lock().pass_id = Uuid::ZERO;
        }
        let mut progress = self.progress.lock();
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
    fetcher: Fetcher,
    /// For the response that is compared, the one that arrives, and the local log.
    buffers: (Fetched, Fetched, Vec<u8>),
    progress: Arc<Mutex<VerifyMirrorResponse>>,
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
            Err(reason) => return self.put_away(cursors, Err(&reason)),
        };
        let mut by_leader: BTreeMap<_, Vec<Cursor>> = BTreeMap::new();
        for (cursor, leader) in cursors.into_iter().zip(leaders) {
            by_leader.entry(leader).or_default().push(cursor);
        }
        for (leader, cursors) in by_leader {
            let Some(leader) = leader else {
                self.put_away(cursors, Err("it has no leader at the source"));
                continue;
            };
            let mut connection = self.connect(leader).await;
            let mut rest = cursors.into_iter();
            while rest.len() > 0 {
                let mut some: Vec<_> = rest.by_ref().take(PARTITIONS_MAX).collect();
                if let Ok(open) = &mut connection
                    && let Err(reason) = self.compare(leader, open, &mut some).await
                {
                    connection = Err(reason);
                }
                self.put_away(
                    some,
                    connection.as_ref().map(|_| ()).map_err(String::as_str),
                );
            }
        }
    }

    /// Looks at the local logs of all partitions that have no result yet.
    async fn begin(&mut self) -> Vec<Cursor> {
        let mut cursors = take(&mut self.suspended);
        let keys: Vec<_> = cursors.iter().map(Cursor::key).collect();
        let found = copied::find(&self.verifier, &self.settings.mirror, &keys).await;
        let before = offsets(&cursors);
        let begun = blocking(move || {
            for (cursor, found) in cursors.iter_mut().zip(found) {
                match found {
                    Ok(copied) => cursor.begin(copied),
                    Err(NoCopy::NotYet(reason)) => cursor.suspend(reason),
                    Err(NoCopy::Never(code, reason)) => cursor.fail(code, reason),
                }
            }
            cursors
        });
        let cursors = begun.await;
        self.count(before, &cursors);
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

    async fn connect(&self, leader: NodeId) -> Result<Connection, String> {
        let cluster = self.source.cluster().map_err(|e| e.to_string())?;
        let client_id = self.settings.client_id("verify-");
        let timeout = cluster.options().connection.request_timeout;
        cluster
            .open_dedicated(leader, client_id, timeout)
            .await
            .map_err(text)
    }

    /// The connection that asks has proven the cluster id at the leader's address.
    async fn ask_bounds(&self, leader: NodeId, cursors: &mut [Cursor]) -> Result<Handle, String> {
        let cluster = self.source.cluster().map_err(|e| e.to_string())?;
        let handle = cluster.broker(leader).await.map_err(text)?;
        let keys: Vec<_> = cursors.iter().map(Cursor::key).collect();
        let ask = |end| list_bounds(&self.source, &handle, &keys, end);
        let (starts, ends) = tokio::try_join!(ask(false), ask(true)).map_err(|e| e.to_string())?;
        for (cursor, bounds) in cursors.iter_mut().zip(starts.into_iter().zip(ends)) {
            match bounds {
                (Ok(start), Ok(end)) => cursor.take_bounds(LogBounds { start, end }),
                (Err(why), _) | (_, Err(why)) => cursor.refused("ListOffsets", &why),
            }
        }
        Ok(handle)
    }

    /// Fetches and compares until none of these partitions is running.
    async fn compare(
        &mut self,
        leader: NodeId,
        connection: &mut Connection,
        cursors: &mut Vec<Cursor>,
    ) -> Result<(), String> {
        let before = offsets(cursors);
        let handle = self.ask_bounds(leader, cursors).await?;
        self.count(before, cursors);
        self.buffers.0.clear();
        while cursors.iter().any(Cursor::is_running) {
            let (last, mut next, mut local) = take(&mut self.buffers);
            let wanted = cursors.iter().filter_map(|it| it.wanted(&last)).collect();
            let (before, mut moved) = (offsets(cursors), take(cursors));
            let comparing = blocking(move || {
                moved.iter_mut().for_each(|it| it.take(&last, &mut local));
                (moved, last, local)
            });
            let fetching = self.fetcher.fetch(connection, &handle, wanted, &mut next);
            let ((moved, last, local), fetched) = tokio::join!(comparing, fetching);
            *cursors = moved;
            self.count(before, cursors);
            self.progress.lock().bytes_fetched += next.buffer.len() as i64;
            self.buffers = (next, last, local);
            fetched?;
        }
        Ok(())
    }

    /// Adds to the progress what these partitions did since `before`.
    fn count(&self, before: (i64, i64), cursors: &[Cursor]) {
        let (now, mut progress) = (offsets(cursors), self.progress.lock());
        progress.offsets_done = progress.offsets_done.saturating_add(now.0 - before.0);
        progress.offsets_total = progress.offsets_total.saturating_add(now.1 - before.1);
    }

    /// Hands results out, and keeps the other partitions for the next attempt.
    fn put_away(&mut self, cursors: Vec<Cursor>, outcome: Result<(), &str>) {
        for mut cursor in cursors {
            if let (Status::Running, Err(reason)) = (cursor.status, outcome) {
                cursor.suspend(reason);
            }
            match cursor.status {
                Status::Finished => self
                    .progress
                    .lock()
                    .partitions
                    .push(cursor.comparison.result),
                _ => self.suspended.push(cursor),
            }
        }
    }
}

fn topics(cursors: &[Cursor], only: impl Fn(&Cursor) -> bool) -> Vec<Str> {
    let names = cursors.iter().filter(|it| only(it)).map(|it| it.key().0);
    BTreeSet::from_iter(names).into_iter().collect()
}

/// Offsets that are done, and all offsets.
fn offsets(cursors: &[Cursor]) -> (i64, i64) {
    let results = cursors.iter().map(|it| &it.comparison.result);
    results.fold((0, 0), |(done, all): (i64, i64), it| {
        let done = done.saturating_add(it.next_offset - it.start_offset);
        (done, all.saturating_add(it.end_offset - it.start_offset))
    })
}
