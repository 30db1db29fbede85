//! Runs the jobs of share groups against the share coordinators.

use std::sync::Arc;
use std::time::Duration;

use tarn_share_state::planned_tag;
use tarn_wire::messages::read_share_group_state_summary_response::PartitionResult as Summary;
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};
use tokio::time::Instant;

use crate::coordinator::GroupCoordinator;
use crate::managed::{GroupError, Turn};
use crate::shard::IfMissing;
use crate::share::{ByPartition, Failures, Job, ShareGroup, by_topic};

/// How long an admin request waits for the group's current job, and how often it looks.
const BUSY_WAIT_MAX: Duration = Duration::from_secs(10);
const BUSY_POLL: Duration = Duration::from_millis(10);

/// The topics of a state request. `$partition` gives the fields of a partition besides its index.
macro_rules! topics {
    ($module:ident::$topic:ident, $partitions:expr, |$key:pat_param| { $($partition:tt)* }) => {
        Vec::from_iter(by_topic($partitions).map(|(topic_id, indexes)| {
            let data = |partition| {
                let $key = (topic_id, partition);
                m::$module::PartitionData { partition, $($partition)* }
            };
            let partitions = indexes.into_iter().map(data).collect();
            m::$module::$topic { topic_id, partitions, ..Default::default() }
        }))
    };
}

/// The results of a state response, by partition.
macro_rules! results {
    ($response:expr) => {
        $response.results.into_iter().flat_map(|topic| {
            let partitions = topic.partitions.into_iter();
            partitions.map(move |it| ((topic.topic_id, it.partition), it))
        })
    };
}

impl GroupCoordinator {
    /// Runs a job that nobody waits for, for at most `group.share.initialize.retry.interval.ms`.
    pub(super) async fn spawn_share_job(self: &Arc<Self>, id: &Str, job: Job) {
        let (this, id) = (self.clone(), id.detach());
        let mut tasks = self.share_jobs.lock().await;
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let limit_ms = this.config.defaults.share.initialize_retry_interval_ms;
            let limit = Duration::from_millis(limit_ms.unsigned_abs().into());
            let error = match tokio::time::timeout(limit, this.run_share_job(&id, job)).await {
                Ok(Ok(failures)) => failures.initialize.into_values().next(),
                Ok(Err(error)) => Some(error.code),
                Err(_) => Some(ErrorCode::REQUEST_TIMED_OUT),
            };
            if let Some(error) = error {
                tracing::warn!(
                    group = %id, %error,
                    "cannot initialize share partitions; retrying at the next heartbeat"
                );
            }
        });
    }

    /// Plans a job when the group is empty and has no other, and runs it.
    pub(super) async fn administer<R: Send + 'static>(
        &self,
        id: &Str,
        if_missing: IfMissing,
        plan: impl FnOnce(&mut ShareGroup, &mut Turn<'_>) -> (Job, R) + Clone + Send + 'static,
    ) -> Result<(Failures, R), GroupError> {
        let deadline = Instant::now() + BUSY_WAIT_MAX;
        while Instant::now() < deadline {
            let plan = plan.clone();
            let start = move |group: &mut ShareGroup, turn: &mut Turn<'_>| {
                group.check_empty()?;
                Ok((!group.topics.is_busy()).then(|| plan(group, turn)))
            };
            if let Some((job, result)) = self.update_group(id, if_missing, start).await? {
                return Ok((self.run_share_job(id, job).await?, result));
            }
            tokio::time::sleep(BUSY_POLL).await;
        }
        Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into())
    }

    async fn run_share_job(&self, id: &Str, job: Job) -> Result<Failures, GroupError> {
        let mut failures = Failures::default();
        let request = m::DeleteShareGroupStateRequest {
            group_id: id.clone(),
            topics: topics!(
                delete_share_group_state_request::DeleteStateData,
                &job.delete,
                |_| { unknown_tagged: planned_tag(job.planned_ms) }
            ),
            ..Default::default()
        };
        for ((topic_id, _), it) in results!(self.share_state.delete(request).await) {
            match ErrorCode(it.error_code) {
                ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
                code => drop(failures.delete.insert(topic_id, code)),
            }
        }
        self.initialize_share_state(id, &job, &mut failures).await;
        let finish = move |group: &mut ShareGroup, turn: &mut Turn<'_>| {
            group.finish(job, &failures, turn)?;
            Ok(failures)
        };
        self.update_group(id, IfMissing::Fail, finish).await
    }

    /// Reads the summaries first: a job that is repeated must not reset what consumers have done,
    /// and new state needs a higher epoch than the old, by which partition leaders notice it.
    async fn initialize_share_state(&self, id: &Str, job: &Job, failures: &mut Failures) {
        let mut epochs = ByPartition::new();
        for (key, it) in self.share_summaries(id, job.initialize.keys()).await {
            let code = failures.delete.get(&key.0).copied();
            let code = code.unwrap_or(ErrorCode(it.error_code));
            if !code.is_none() {
                failures.initialize.insert(key, code);
            } else if job.replaces || it.state_epoch == 0 {
                epochs.insert(key, job.group_epoch.max(it.state_epoch.saturating_add(1)));
            }
        }
        let topics = topics!(
            initialize_share_group_state_request::InitializeStateData,
            epochs.keys(),
            |key| {
                state_epoch: epochs[&key],
                start_offset: job.initialize[&key],
                unknown_tagged: planned_tag(job.planned_ms),
            }
        );
        let request = m::InitializeShareGroupStateRequest {
            group_id: id.clone(),
            topics,
            ..Default::default()
        };
        let results = results!(self.share_state.initialize(request).await);
        let results = results.map(|(key, it)| (key, ErrorCode(it.error_code)));
        failures
            .initialize
            .extend(results.filter(|(_, code)| !code.is_none()));
    }

    /// The summary of each partition. Without state, its state epoch is 0.
    pub(super) async fn share_summaries<'a>(
        &self,
        id: &Str,
        partitions: impl IntoIterator<Item = &'a (Uuid, i32)>,
    ) -> ByPartition<Summary> {
        let topics = topics!(
            read_share_group_state_summary_request::ReadStateSummaryData,
            partitions,
            |_| { leader_epoch: -1, unknown_tagged: Vec::new() }
        );
        let request = m::ReadShareGroupStateSummaryRequest {
            group_id: id.clone(),
            topics,
            ..Default::default()
        };
        results!(self.share_state.summary(request).await).collect()
    }

    /// The first step of DeleteGroups. Does nothing for a group of another type.
    pub(crate) async fn delete_share_state(&self, id: &Str) -> Result<(), ErrorCode> {
        let plan = |group: &mut ShareGroup, turn: &mut Turn<'_>| {
            let ids = group.topics.ids();
            (group.topics.delete(&ids, turn), ())
        };
        match self.administer(id, IfMissing::Fail, plan).await {
            Ok((failures, ())) => failures.delete.into_values().next().map_or(Ok(()), Err),
            Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Ok(()),
            Err(error) => Err(error.code),
        }
    }
}
