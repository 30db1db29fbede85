//! Returns failed-over topics to Apache Kafka (docs/failback.md).
//!
//! The tool keeps no state. The mirror's metadata has the stored phase and the ID of the only run
//! that may write. The checkpoints are committed offsets on Tarn. A missing checkpoint is rebuilt
//! from the two logs. After a kill, the same command plans again and repeats every step, and a step
//! does only what is left. Applications must not start on Kafka before step 6 is complete.
//!
//! The plan changes nothing. If it rejects a run, Tarn records only that (`rejection.rs`). A run
//! has these steps, of which 2 to 6 are the phases in `phase.rs`:
//!
//! 1. Register the run on Tarn, which stops any earlier run (`fence.rs`). A kill leaves Kafka
//!    unchanged, and Tarn reports an unfinished failback.
//! 2. Create the topics and partitions that Kafka lacks. With `--copy-configs`, set Tarn's topic
//!    configs on Kafka (`plan.rs`). A kill leaves some of these changes.
//! 3. Copy the records until the applications on Tarn have stopped (`follow.rs`, `copier.rs`). A
//!    kill leaves the first records of each partition on Kafka, which can be part of a transaction.
//!    One more batch for each partition may still arrive.
//! 4. Store the end of the copy, and compare the compacted topics. With `--reconcile-tables`,
//!    append Tarn's values (`tables.rs`). A kill leaves some keys with Tarn's value and the others
//!    with Kafka's. No later run replaces a value that is written to Kafka after the stored end.
//! 5. Commit the translated group offsets on Kafka (`groups.rs`). If Tarn has new records by then,
//!    return to step 3. A kill leaves some groups at their old offsets, from which they would
//!    process the copied records again.
//! 6. With `--copy-acls`, change Kafka's ACLs (`acls.rs`). Then record on Tarn that the failback
//!    has finished. A kill leaves some of the ACL changes, and an unfinished failback.
//! 7. With `--resume-mirroring`, verify on Kafka again what Tarn will not save (`recheck.rs`). Then
//!    add the topics to the mirror, which truncates them on Tarn (`resume.rs`). A kill can leave
//!    the consent to truncate these topics. The next run completes this step, or removes the
//!    consent.
//!
//! The applications are stopped from the end of step 3 on. In a default failback, no later read may
//! grow with a log, so step 3 makes those reads before it advises the stop.
//!
//! With `--resume-mirroring`, step 3 leaves out the topics whose applications have returned to
//! Kafka (`returned.rs`).

mod bounds;
mod checkpoint;
mod checks;
mod context;
mod kafka_offset;
mod options;
mod padding;
mod phase;
mod plan;
mod recorded;
mod report;
mod run;
mod sections;
mod spanning;
mod survey;
mod uncounted;

use std::sync::atomic::Ordering;
use std::time::Instant;

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, Cancellation, Event, Phase};

use self::checks::recheck;
pub use self::context::Failback;
use self::context::{Context, Leftover, Transfer};
pub use self::options::FailbackOptions;
use self::phase::Activity;
pub use self::plan::plan;
pub use self::report::resumption::Resumption;
pub use self::report::rows::{
    FailbackReport, GroupOutcome, GroupTranslation, LimitsPlan, PaddingPlan, PartitionFailback,
    PartitionOffsets, Removal, Removed, StateItem, StateKind, TopicAddition,
};
use self::run::driver::Run;
pub use self::run::fence::check_release;
pub use self::run::members::MemberOnKafka;
pub use self::run::rejection::plan_run;
use self::run::resume::{Resume, Resumed, late_outcome};
pub use self::spanning::{SpanningTransaction, TransactionOutcome};
use self::survey::standby;
pub use self::survey::unmirrored::UnmirroredPartition;
pub use crate::copy::batch_limit::{BatchLimit, BatchLimitReason, ConsumerQuota};
pub use crate::copy::disks::DiskUse;

impl Failback<'_> {
    /// What is known so far. Before [`Failback::run`], it is the plan.
    pub async fn report(&self) -> FailbackReport {
        match &self.copy {
            Some(copy) => self.context.report_with(copy).await,
            None => self.context.report.clone(),
        }
    }

    /// For a dry run: fails if Tarn would deny a request that only the run sends.
    pub async fn check_rights_on_tarn(&self) -> Result<()> {
        if self.copy.is_none() {
            return Ok(());
        }
        self.context.fence.check_rights().await
    }

    /// Runs the failback. After any error it can be planned and run again.
    pub async fn run(&mut self, cancellation: &Cancellation) -> Result<()> {
        match self.run_steps(cancellation).await {
            Err(AdminError::Interrupted) => Err(AdminError::NotReached(
                "The failback was interrupted. Run the command again to continue".into(),
            )),
            outcome => outcome,
        }
    }

    async fn run_steps(&mut self, cancellation: &Cancellation) -> Result<()> {
        let began = Instant::now();
        let context = &mut self.context;
        // This comes first, because the run overwrites the checkpoints that show the leftover.
        match &self.leftover {
            Some(Leftover::Added(checkpoints)) => {
                let resumed = Resumed {
                    checkpoints: checkpoints.clone(),
                    is_leftover: true,
                    ..Resumed::default()
                };
                let late = context.resume(&resumed, began, cancellation).await?;
                context.report.resumed = self.copy.is_none();
                late_outcome(late, &context.mirror.mirror)?;
            }
            // The brokers remove a consent for single topics when the run registers.
            Some(Leftover::Consent) => {
                let resume = context.resumer();
                let withdrawal = resume.unset_config();
                cancellation.unless_aborted(withdrawal).await?;
            }
            None => {}
        }
        let Some(copy) = &mut self.copy else {
            return Ok(());
        };
        let activity = Activity::default();
        let run = Run {
            context: &mut *context,
            copy: &mut *copy,
            activity: &activity,
            began,
        };
        run.complete(cancellation).await?;
        let mut late = 0;
        if context.options.resume_mirroring {
            let prepared = context.prepare_resumption(copy);
            let resumed = cancellation.unless_aborted(prepared).await?;
            let outcome = context.resume(&resumed, began, cancellation).await;
            context.report.has_failed_to_resume = resumed.has_failed_to_add.load(Ordering::Relaxed);
            late = outcome?;
            context.report.resumed = true;
        } else {
            context.forecast_resumption(copy).await;
        }
        let mirror = &context.mirror.mirror;
        context.admin.warn_of_open_listeners(mirror).await;
        late_outcome(late, mirror)
    }
}

impl Context<'_> {
    /// The report, with the current state of the partitions and the tables.
    async fn report_with(&self, copy: &Transfer) -> FailbackReport {
        let mut report = self.report.clone();
        let mut rows = copy.lanes.map(|it| PartitionFailback::of(it)).await;
        let absent = copy.absent.iter();
        rows.extend(absent.map(|it| (it.key.clone(), PartitionFailback::of(it))));
        report.partitions = rows.into_values().collect();
        let keys = copy
            .lanes
            .filter_map(|it| it.rules.is_table.then_some(it.state.differing_keys));
        let tables = Vec::from_iter(keys.await.into_iter().map(|(key, keys)| (key.0, keys)));
        report.add_tables(&tables, self.options.reconcile_tables);
        report
    }

    /// Reports what resuming would cost the standby. The copy does not depend on it.
    async fn forecast_resumption(&mut self, copy: &Transfer) {
        match standby::measure(self, copy).await {
            Ok(found) => self.report.resumption = found.map(|it| it.resumption),
            Err(error) => self.admin.events().warn(format!(
                "cannot measure what Tarn truncates when mirroring resumes: {error}"
            )),
        }
    }

    /// Decides which records the leaders save, and verifies the others on Kafka again.
    async fn prepare_resumption(&mut self, copy: &Transfer) -> Result<Resumed> {
        let mut resumed = Resumed {
            checkpoints: copy.lanes.map(|partition| partition.state.clone()).await,
            returned: copy.lanes.returned().await,
            ..Resumed::default()
        };
        if let Some(found) = standby::measure(self, copy).await? {
            self.report.resumption = Some(found.resumption);
            resumed.unsaved = found.unsaved;
            resumed.late = found.late;
        }
        recheck::verify(&copy.lanes, &resumed.unsaved).await?;
        Ok(resumed)
    }

    fn resumer(&self) -> Resume<'_> {
        Resume {
            admin: self.admin,
            consent: self.admin.through(self.tarn.with_own_connections().cluster),
            tarn: &self.tarn,
            mirror: &self.mirror.mirror,
            fence: &self.fence,
        }
    }

    fn completed(&self, phase: Phase, began: Instant) {
        let report = phase.report(began.elapsed());
        self.admin.events().send(Event::Phase(report));
    }

    /// Returns the number of partitions with saved records that Kafka does not have.
    async fn resume(
        &self,
        resumed: &Resumed,
        began: Instant,
        cancellation: &Cancellation,
    ) -> Result<usize> {
        let resume = self.resumer();
        let late = resume.run(resumed, cancellation).await?;
        let topics = resumed.topics().into_iter().collect();
        self.completed(Phase::Resumed { topics }, began);
        Ok(late)
    }
}
