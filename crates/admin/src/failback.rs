//! Returns failed-over topics to Apache Kafka: copies the records written since the failover,
//! verifies them, translates group offsets and, if asked to, mirrors the topics again.
//!
//! The tool keeps no state. Checkpoints are committed offsets on Tarn, and without them the
//! progress is rebuilt from the two logs.

mod batches;
mod brokers;
mod checkpoint;
mod follow;
mod groups;
mod lanes;
mod offsets;
mod partition;
mod plan;
mod records;
mod report;
mod resume;
mod survey;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tarn_security::ClientSecurity;

use self::brokers::{Key, Result};
use self::checkpoint::Checkpoint;
use self::follow::Follow;
pub use self::plan::Failback;
use self::plan::Transfer;
pub use self::report::{FailbackReport, GroupOutcome, GroupTranslation, PartitionFailback};
use self::resume::Resume;
use crate::error::AdminError;
use crate::events::{Cancellation, Event};
use crate::phases::Phase;

/// How a failback runs.
#[derive(Debug, Clone)]
pub struct FailbackOptions {
    /// Kafka's bootstrap servers, if they are not the mirror's.
    pub bootstrap: Option<String>,
    /// How connections to Kafka are secured.
    pub security: ClientSecurity,
    /// How long Kafka must receive no writes before the copy, and Tarn at its end.
    pub quiet_period: Duration,
    /// How long the copy may take, including the wait for producers and consumers.
    pub deadline: Option<Duration>,
    /// How long a failing request is retried.
    pub retry_limit: Duration,
    /// Whether to mirror the topics again, which truncates them on Tarn.
    pub resume_mirroring: bool,
}

impl Default for FailbackOptions {
    fn default() -> FailbackOptions {
        FailbackOptions {
            bootstrap: None,
            security: ClientSecurity::default(),
            quiet_period: Duration::from_secs(5),
            deadline: None,
            retry_limit: Duration::from_secs(60),
            resume_mirroring: false,
        }
    }
}

impl Failback<'_> {
    /// What is known so far. Before [`Failback::run`], it is the plan.
    pub async fn report(&self) -> FailbackReport {
        let mut report = self.report.clone();
        if let Some(copy) = &self.copy {
            let mut rows = copy.lanes.map(|it| PartitionFailback::of(it)).await;
            let absent = copy.absent.iter();
            rows.extend(absent.map(|it| (it.key.clone(), PartitionFailback::of(it))));
            report.partitions = rows.into_values().collect();
        }
        report
    }

    /// Runs the failback. After any error it can be planned and run again.
    pub async fn run(&mut self, cancellation: &Cancellation) -> Result<()> {
        match self.run_phases(cancellation).await {
            Err(AdminError::Interrupted) => Err(AdminError::NotReached(
                "The failback was interrupted. Run the command again to continue".into(),
            )),
            outcome => outcome,
        }
    }

    async fn run_phases(&mut self, cancellation: &Cancellation) -> Result<()> {
        let began = Instant::now();
        if !self.resuming.is_empty() {
            self.resume(&self.resuming, began, cancellation).await?;
            self.report.resumed = self.copy.is_none();
        } else if self.may_have_consent {
            let resume = self.resumption();
            cancellation
                .unless_aborted(resume.withdraw_consent())
                .await?;
        }
        if self.copy.is_none() {
            return Ok(());
        }
        let waiting_for = parking_lot::Mutex::new("the topics on Kafka".to_owned());
        let limit = self.options.deadline.unwrap_or(Duration::MAX);
        let work = cancellation.unless_aborted(self.copy_and_translate(began, &waiting_for));
        let verified = tokio::time::timeout(limit, work).await.map_err(|_| {
            AdminError::NotReached(format!(
                "The deadline has passed while waiting for {}. Run the command again to continue",
                waiting_for.lock()
            ))
        })??;
        if self.options.resume_mirroring {
            self.resume(&verified, began, cancellation).await?;
            self.report.resumed = true;
        }
        Ok(())
    }

    fn resumption(&self) -> Resume<'_> {
        Resume {
            admin: self.admin,
            consent: self.admin.through(self.tarn.with_own_connections().cluster),
            tarn: &self.tarn,
            mirror: &self.mirror.mirror,
        }
    }

    fn completed(&self, phase: Phase, began: Instant) {
        let report = phase.report(began.elapsed());
        self.admin.events.send(Event::Phase(report));
    }

    async fn resume(
        &self,
        verified: &BTreeMap<Key, Checkpoint>,
        began: Instant,
        cancellation: &Cancellation,
    ) -> Result<()> {
        self.resumption().run(verified, cancellation).await?;
        let topics = verified.keys().map(|it| it.0.to_string()).collect();
        self.completed(Phase::Resumed { topics }, began);
        Ok(())
    }

    /// Returns the final checkpoints.
    async fn copy_and_translate(
        &mut self,
        began: Instant,
        waiting_for: &parking_lot::Mutex<String>,
    ) -> Result<BTreeMap<Key, Checkpoint>> {
        if !self.report.created.is_empty() {
            self.create_topics().await?;
            let topics = self.report.created.clone();
            self.completed(Phase::Created { topics }, began);
        }
        let Some(copy) = &self.copy else {
            return Ok(BTreeMap::new());
        };
        let follow = Follow {
            tarn: &self.tarn,
            kafka: &copy.kafka,
            lanes: &copy.lanes,
            groups: &copy.groups,
            events: &self.admin.events,
            quiet_period: self.options.quiet_period,
            surveyed_at: copy.surveyed_at,
            waiting_for,
        };
        loop {
            follow.run().await?;
            save(copy).await?;
            self.check_partition_count(copy).await?;
            self.completed(copied(&self.report().await), began);
            *waiting_for.lock() = "the translation of group offsets".into();
            let clusters = (&self.tarn, &copy.kafka);
            self.report.groups = copy.groups.translate(clusters, &copy.lanes).await?;
            if !follow.has_new_records().await? {
                break;
            }
        }
        self.report.verified = true;
        let groups = translated(&self.report.groups)?;
        let is_resuming = self.options.resume_mirroring;
        let verified = copy.lanes.map(|it| {
            it.state.is_resuming = is_resuming;
            it.state.clone()
        });
        let verified = verified.await;
        if is_resuming {
            save(copy).await?;
        }
        self.completed(groups, began);
        Ok(verified)
    }

    async fn check_partition_count(&self, copy: &Transfer) -> Result<()> {
        for (name, info) in self.tarn.topics().await? {
            let planned = copy.known.topics.get(&name);
            if planned.is_some_and(|it| it.partitions != info.partitions) {
                return Err(AdminError::NotReached(format!(
                    "Topic {name} has got more partitions on Tarn. Run the command again"
                )));
            }
        }
        Ok(())
    }
}

async fn save(copy: &Transfer) -> Result<()> {
    let save = copy.lanes.each(|lane| async move { lane.save().await });
    save.await.map(drop)
}

fn copied(report: &FailbackReport) -> Phase {
    Phase::Copied {
        records: report.partitions.iter().map(|it| it.copied_records).sum(),
        partitions: report.partitions.len(),
    }
}

/// Fails if a group could not be moved.
fn translated(rows: &[GroupTranslation]) -> Result<Phase> {
    let groups = |wanted: fn(GroupOutcome) -> bool| {
        let rows = rows.iter().filter(|it| wanted(it.outcome));
        Vec::from_iter(BTreeSet::from_iter(rows.map(|it| it.group.as_str())))
    };
    let active = groups(|it| it == GroupOutcome::ActiveOnKafka);
    if !active.is_empty() {
        return Err(AdminError::NotReached(format!(
            "The records are copied, but these groups have members on Kafka and keep their \
             offsets: {}. Stop them and run the command again",
            active.join(", ")
        )));
    }
    let groups = groups(|it| it != GroupOutcome::ShareGroup).len();
    Ok(Phase::GroupsTranslated { groups })
}
