//! The RPO and throughput of each mirror over 90 days, in `__mirror_timeline` (docs/console.md).
//!
//! The leader of that topic samples the brokers, so one clock orders all samples. Time in which it
//! could not do so has no record, and readers show it as unknown.

mod combine;
mod local;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_coordinator::{ReplicaStore, Runtime, RuntimeConfig};
use tarn_metadata::Image;
use tarn_mirror_consistency::topics::{self, PARTITION, RecordTopics, in_time};
use tarn_mirror_control::access::{need, need_broker};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::created_ms;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::task::{Task, blocking, join_all};
use tarn_mirror_model::timeline::{DAY_MS, SAMPLE_MS, step_start};
use tarn_security::acl::{Operation, Resource};
use tarn_types::topics::MIRROR_TIMELINE;
use tarn_types::{NodeId, TimeMs};
use tarn_wire::messages::{
    ReadMirrorTimelineRequest, ReadMirrorTimelineResponse, SampleMirrorsRequest,
    SampleMirrorsResponse,
};

use self::combine::{Expected, Round};
use self::store::{Identity, Periods};
use crate::history::HistoryLog;
use crate::readiness::Readiness;

/// A round begins this long after its time, so that an early timer does not repeat the last one.
const ROUND_DELAY_MS: i64 = 50;

/// Records and reads the timelines of all mirrors.
pub struct Timeline {
    broker: Arc<Broker>,
    readiness: Arc<Readiness>,
    history: Arc<HistoryLog>,
    topics: RecordTopics,
    /// Serves the topic while this broker leads it.
    runtime: Arc<Runtime<Periods>>,
}

impl Timeline {
    /// Starts the task that takes the samples.
    pub(crate) fn start(
        readiness: &Arc<Readiness>,
        history: &Arc<HistoryLog>,
        topics: &RecordTopics,
    ) -> Arc<Timeline> {
        let broker = &readiness.broker;
        let runtime = Runtime::new(
            RuntimeConfig::new(topics::definition(&broker.settings, MIRROR_TIMELINE)),
            ReplicaStore::new(broker.replicas.clone(), MIRROR_TIMELINE.into()),
            topics.creator.clone(),
            broker.clock.clone(),
            |_| Periods::default(),
        );
        let timeline = Arc::new(Timeline {
            broker: broker.clone(),
            readiness: readiness.clone(),
            history: history.clone(),
            topics: topics.clone(),
            runtime,
        });
        let own = timeline.clone();
        let run = move |task| own.clone().run(task);
        let threads = readiness.describer.data.threads();
        broker.tasks.start("timeline", None, &threads, run);
        timeline
    }

    /// Loads or unloads the topic when its leader changes.
    pub fn apply(&self, image: &Image) {
        self.runtime.apply(image, self.broker.id());
    }

    pub(crate) async fn shutdown(&self) {
        self.runtime.shutdown().await;
    }

    async fn run(self: Arc<Self>, task: Task) {
        let mut previous = Round::default();
        let mut marked_day = self.broker.now_ms() / DAY_MS;
        loop {
            let wait_ms = SAMPLE_MS - self.broker.now_ms().rem_euclid(SAMPLE_MS) + ROUND_DELAY_MS;
            let wait = Duration::from_millis(wait_ms.unsigned_abs());
            task.idle(tokio::time::sleep(wait)).await;
            let image = self.broker.image();
            let has_mirrors = image.mirrors().next().is_some();
            let mut result = Ok(());
            if self.runtime.is_active(PARTITION) {
                result = self.record(image, &mut previous).await;
                let day = previous.time_ms / DAY_MS;
                if has_mirrors && day != marked_day && self.history.mark_time().await.is_ok() {
                    marked_day = day;
                }
            } else if has_mirrors {
                result = self.topics.ensure_timeline().await;
            }
            task.report(result.err());
        }
    }

    /// Takes one sample of every mirror, and replaces `previous` with this round.
    async fn record(&self, image: Arc<Image>, previous: &mut Round) -> Result<(), MirrorError> {
        let mut round = Round {
            time_ms: step_start(TimeMs(self.broker.now_ms()), SAMPLE_MS),
            brokers: BTreeMap::new(),
        };
        let expected = Expected::by_mirror(&image);
        let leaders = combine::leaders(&expected, previous);
        let requests = Vec::from_iter(leaders.iter().map(|leader| self.sample_at(*leader)));
        for (leader, response) in leaders.into_iter().zip(join_all(requests).await) {
            if let Ok(response) = response {
                round.brokers.insert(leader, response.mirrors);
            }
        }
        let mut samples = Vec::new();
        for (name, expected) in expected {
            let sample = round.sample(&name, &expected, self.target_ms(&name), previous);
            let created_ms = created_ms(&image, &name);
            samples.push((Identity { name, created_ms }, sample));
        }
        *previous = round;
        let decide = move |periods: &mut Periods, now_ms| {
            let mut records = periods.add(&samples)?;
            records.extend(periods.expire(now_ms, |name| image.mirror(name).is_some())?);
            Ok((records, ()))
        };
        self.runtime.write(PARTITION, decide).await
    }

    fn target_ms(&self, mirror: &str) -> i64 {
        self.broker.config(mirror).check_settings().rpo_ms_max
    }

    async fn sample_at(&self, node: NodeId) -> Result<SampleMirrorsResponse, MirrorError> {
        let sample = async {
            if node == self.broker.id() {
                let readiness = self.readiness.clone();
                return Ok(blocking(move || local::sample(&readiness)).await);
            }
            self.broker
                .call(node, &SampleMirrorsRequest::default())
                .await
        };
        in_time("the broker", sample).await
    }

    /// Serves SampleMirrors.
    pub async fn sample(
        &self,
        caller: &Caller,
        _: SampleMirrorsRequest,
    ) -> Result<SampleMirrorsResponse, MirrorError> {
        need_broker::<SampleMirrorsRequest>(caller)?;
        self.sample_at(self.broker.id()).await
    }

    /// Serves ReadMirrorTimeline.
    pub async fn read(
        &self,
        caller: &Caller,
        request: ReadMirrorTimelineRequest,
    ) -> Result<ReadMirrorTimelineResponse, MirrorError> {
        let name = request.mirror_name.clone();
        need(&caller.rights, Operation::Describe, Resource::mirror(&name))?;
        let image = self.broker.image();
        let existing = image.mirror(&name).map(|_| Identity {
            name: name.clone(),
            created_ms: created_ms(&image, &name),
        });
        let target_ms = existing.as_ref().map_or(-1, |_| self.target_ms(&name));
        let read = move |periods: &Periods, now_ms| {
            let mirror = existing.or_else(|| periods.last_named(&name));
            let mirror = mirror.ok_or_else(|| MirrorError::UnknownMirror(name.to_string()))?;
            periods.read(&mirror, &request, now_ms)
        };
        let response = if image.topic(MIRROR_TIMELINE).is_some() {
            let leader = self.topics.leader(MIRROR_TIMELINE)?;
            if leader != self.broker.id() {
                return Ok(ReadMirrorTimelineResponse {
                    leader_id: leader.0,
                    ..Default::default()
                });
            }
            self.runtime.read(PARTITION, read).await??
        } else {
            read(&Periods::default(), self.broker.now_ms())?
        };
        Ok(ReadMirrorTimelineResponse {
            is_recorded: true,
            target_ms,
            ..response
        })
    }
}
