//! Returns failed-over topics to Apache Kafka: copies the records written since the failover,
//! verifies them, compares tables, configs and ACLs, translates group offsets and, if asked to,
//! mirrors the topics again.
//!
//! The tool keeps no state. The mirror's metadata has the phase and the run that may write.
//! Checkpoints are committed offsets on Tarn, and without them the progress is rebuilt from the two
//! logs.

mod acls;
mod advice;
mod alignment;
mod boundary;
mod checkpoint;
mod connections;
mod copier;
mod deletion;
mod fence;
mod follow;
mod forecast;
mod groups;
mod kafka_offset;
mod keeping;
mod key_table;
mod lanes;
mod markers;
mod outcomes;
mod padding;
mod partition;
mod plan;
mod replace;
mod report;
mod resume;
mod slots;
mod spanning;
mod state;
mod survey;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tarn_admin::brokers::{Key, Result};
use tarn_admin::failback_marks::{Difference, FailbackMarks, StoredOption};
use tarn_admin::{AdminError, Cancellation, Event, Phase};
use tarn_mirror_model::failback::FailbackAction;
use tarn_security::ClientSecurity;
use tarn_wire::Str;

use self::checkpoint::Checkpoint;
use self::follow::Follow;
use self::plan::Transfer;
pub use self::plan::{Failback, plan};
pub use self::report::{
    FailbackReport, GroupOutcome, GroupTranslation, PaddingPlan, PartitionFailback,
    PartitionOffsets, PartitionReplacement, StateItem, StateKind,
};
pub use self::resume::INCOMPLETE_STANDBY;
use self::resume::Resume;
pub use self::spanning::{SpanningTransaction, TransactionOutcome};

/// What keeps a failback from ending, for the message at its deadline.
type WaitingFor = parking_lot::Mutex<String>;

/// How a failback runs.
#[derive(Debug, Clone)]
pub struct FailbackOptions {
    /// Kafka's bootstrap servers, if they are not the mirror's.
    pub bootstrap: Option<String>,
    /// How connections to Kafka are secured.
    pub security: ClientSecurity,
    /// The only addresses of Kafka to connect to, as `HOST:PORT` patterns; any if empty.
    pub allowed_addresses: Vec<String>,
    /// How long Kafka must receive no writes before the copy, and Tarn at its end.
    pub quiet_period: Duration,
    /// How long the copy may take, including the wait for producers and consumers.
    pub deadline: Option<Duration>,
    /// How long a failing request is retried.
    pub retry_limit: Duration,
    /// Whether to mirror the topics again, which truncates them on Tarn.
    pub resume_mirroring: bool,
    /// Whether to make Kafka's compacted topics equal to Tarn's, key by key.
    pub reconcile_tables: bool,
    /// Whether to salvage the records that only Kafka has, and replace the logs that have some.
    pub delete_lost_records: bool,
    /// Whether to copy the selected topics that are in no mirror.
    pub copy_new_topics: bool,
    /// Whether to set Tarn's topic configs on Kafka.
    pub copy_configs: bool,
    /// Whether to make the applications' ACLs on Kafka equal to Tarn's.
    pub copy_acls: bool,
    /// Whether to go on although Kafka's configs will remove copied records.
    pub accept_removal: bool,
    /// The size up to which batches are merged, if not derived from Kafka's limits and quotas.
    pub max_batch_bytes: Option<usize>,
    /// Whether to pad Kafka's logs, so that records keep their offsets. With `None`, each topic
    /// follows the choice of an earlier run.
    pub keep_offsets: Option<bool>,
    /// The most markers that this run writes for that.
    pub max_padding: i64,
}

impl Default for FailbackOptions {
    fn default() -> FailbackOptions {
        FailbackOptions {
            bootstrap: None,
            security: ClientSecurity::default(),
            allowed_addresses: Vec::new(),
            quiet_period: Duration::from_secs(5),
            deadline: None,
            retry_limit: Duration::from_secs(60),
            resume_mirroring: false,
            reconcile_tables: false,
            delete_lost_records: false,
            copy_new_topics: false,
            copy_configs: false,
            copy_acls: false,
            accept_removal: false,
            max_batch_bytes: None,
            keep_offsets: None,
            max_padding: 10_000_000,
        }
    }
}

impl FailbackOptions {
    fn has(&self, option: StoredOption) -> bool {
        match option {
            StoredOption::ReconcileTables => self.reconcile_tables,
            StoredOption::DeleteLostRecords => self.delete_lost_records,
            StoredOption::CopyNewTopics => self.copy_new_topics,
            StoredOption::CopyConfigs => self.copy_configs,
            StoredOption::CopyAcls => self.copy_acls,
            StoredOption::AcceptRemoval => self.accept_removal,
            StoredOption::ResumeMirroring => self.resume_mirroring,
            StoredOption::OtherAddress => self.bootstrap.is_some(),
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
            let keys = copy
                .lanes
                .map(|it| it.rules.is_table.then_some(it.state.differing_keys));
            let keys = keys.await.into_iter();
            let tables = Vec::from_iter(keys.filter_map(|(key, keys)| Some((key.0, keys?))));
            report.add_tables(&tables, self.options.reconcile_tables);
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
        let Some(topics) = self.copy.as_ref().map(|copy| copy.topics.clone()) else {
            return Ok(());
        };
        let fence = self.fence.clone();
        let begin = fence.step_with(FailbackAction::Begin, &topics, self.marks().await);
        cancellation.unless_aborted(begin).await?;
        let waiting_for = parking_lot::Mutex::new("the topics on Kafka".to_owned());
        let limit = self.options.deadline.unwrap_or(Duration::MAX);
        let work = cancellation.unless_aborted(self.copy_and_translate(began, &waiting_for));
        let outcome = tokio::time::timeout(limit, work).await.map_err(|_| {
            AdminError::NotReached(format!(
                "The deadline has passed while waiting for {}. Run the command again to continue",
                waiting_for.lock()
            ))
        })?;
        let verified = match outcome {
            Ok(verified) => verified,
            Err(AdminError::Interrupted) => return Err(AdminError::Interrupted),
            Err(error) => return Err(fence.explain(error, &topics).await),
        };
        if self.options.resume_mirroring {
            self.resume(&verified, began, cancellation).await?;
            self.report.resumed = true;
        }
        self.admin.warn_of_open_listeners(&self.mirror.mirror).await;
        Ok(())
    }

    async fn marks(&self) -> FailbackMarks {
        let report = self.report().await;
        let mut marks = FailbackMarks::default();
        for option in StoredOption::ALL {
            if self.options.has(option) {
                marks.options |= option as i16;
            }
        }
        let has_differing_keys = report.sum(|row| row.differing_keys.unwrap_or(0)) > 0;
        // What could not be compared is not known to differ.
        for item in report.left_behind.iter().filter(|item| item.name != "*") {
            let difference = match item.kind {
                StateKind::Table if !has_differing_keys => continue,
                StateKind::Table => Difference::Tables,
                StateKind::Topic => Difference::Topics,
                StateKind::Config => Difference::Configs,
                StateKind::Acl => Difference::Acls,
            };
            marks.differences |= difference as i16;
        }
        marks
    }

    async fn record_finish(&self, topics: &[Str]) -> Result<()> {
        let mut marks = self.marks().await;
        let rebuilt = Vec::from_iter(self.report.rebuilt.iter().map(Str::from));
        if rebuilt.len() < topics.len() {
            self.fence
                .step_with(FailbackAction::Finish, topics, marks)
                .await?;
        }
        if !rebuilt.is_empty() {
            marks.differences |= Difference::TopicIds as i16;
            self.fence
                .step_with(FailbackAction::Finish, &rebuilt, marks)
                .await?;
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
        self.admin.events().send(Event::Phase(report));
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

    fn follow<'a>(&'a self, copy: &'a Transfer, waiting_for: &'a WaitingFor) -> Follow<'a> {
        Follow {
            tarn: &self.tarn,
            kafka: &copy.kafka,
            fence: &self.fence,
            topics: &copy.topics,
            lanes: &copy.lanes,
            groups: &copy.groups,
            events: self.admin.events(),
            quiet_period: self.options.quiet_period,
            planned_ends: self.planned_ends.as_ref(),
            surveyed_at: copy.surveyed_at,
            waiting_for,
        }
    }

    /// Returns the final checkpoints.
    async fn copy_and_translate(
        &mut self,
        began: Instant,
        waiting_for: &WaitingFor,
    ) -> Result<BTreeMap<Key, Checkpoint>> {
        if let Some(copy) = &self.copy
            && !self.report.active_on_kafka.is_empty()
        {
            self.follow(copy, waiting_for)
                .await_groups_on_kafka()
                .await?;
        }
        self.prepare_topics().await?;
        if !self.report.created.is_empty() {
            let topics = self.report.created.clone();
            self.completed(Phase::Created { topics }, began);
        }
        let Some(copy) = &self.copy else {
            return Ok(BTreeMap::new());
        };
        if self.report.padding.is_some() {
            let stored = plan::checkpoints(&self.tarn, &self.mirror.mirror).await?;
            keeping::adopt_attempts(&copy.lanes, &stored).await;
        }
        *waiting_for.lock() = "the salvage of the lost records".into();
        let follow = self.follow(copy, waiting_for);
        self.replace(&copy.kafka, &copy.lanes)
            .begin(&follow)
            .await?;
        loop {
            self.copy_records(copy, waiting_for).await?;
            keeping::verify(&copy.lanes).await?;
            self.completed(copied(&self.report().await), began);
            *waiting_for.lock() = "the translation of group offsets".into();
            let clusters = (&self.tarn, &copy.kafka);
            let rows = copy.groups.translate(clusters, &copy.lanes, &self.fence);
            self.report.groups = rows.await?;
            copy.lanes.save().await?;
            if !self.follow(copy, waiting_for).has_new_records().await? {
                break;
            }
        }
        self.fence.confirm(&copy.topics).await?;
        self.report.verified = true;
        let groups = translated(&self.report.groups)?;
        *waiting_for.lock() = "the deletion of the lost records".into();
        self.replace(&copy.kafka, &copy.lanes).finish().await?;
        *waiting_for.lock() = "the ACLs on Kafka".into();
        copy.acls.apply(&copy.kafka).await?;
        self.record_finish(&copy.topics).await?;
        let is_resuming = self.options.resume_mirroring;
        let verified = copy.lanes.map(|it| {
            it.state.is_resuming = is_resuming;
            it.state.clone()
        });
        let verified = verified.await;
        if is_resuming {
            copy.lanes.save().await?;
        }
        self.completed(groups, began);
        Ok(verified)
    }

    /// Copies until the applications on Tarn have stopped, and then settles the tables.
    async fn copy_records(&self, copy: &Transfer, waiting_for: &WaitingFor) -> Result<()> {
        let reconciles = self.options.reconcile_tables;
        let differs = copy.lanes.map(|it| it.state.differing_keys > Some(0)).await;
        let will_write = reconciles && differs.into_values().any(|differs| differs);
        self.follow(copy, waiting_for).run(will_write).await?;
        self.check_partition_count(copy).await?;
        let settle = copy
            .lanes
            .each(|mut lane| async move { survey::settle_outcomes(&mut lane).await });
        settle.await?;
        let mark = copy.lanes.map(|partition| {
            let state = &mut partition.state;
            state.returned_at.get_or_insert(state.kafka_next);
        });
        mark.await;
        *waiting_for.lock() = "the comparison of the compacted topics".into();
        let lanes = &copy.lanes;
        let finish =
            lanes.each(|mut lane| async move { tables::finish(&mut lane, reconciles).await });
        finish.await?;
        copy.lanes.save().await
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
