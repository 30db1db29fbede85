//! Returns failed-over topics to Apache Kafka (docs/failback.md).
//!
//! The tool keeps no state. The mirror's metadata has the stored phase and the ID of the only run
//! that may write. The checkpoints are committed offsets on Tarn. A missing checkpoint is rebuilt
//! from the two logs. After a kill, the same command plans again and repeats every step, and a step
//! does only what is left.
//!
//! The plan changes nothing. If it rejects a run, Tarn records only that (`rejection.rs`). A run
//! has these steps, of which 2 to 7 are the phases in `phase.rs`:
//!
//! 1. Register the run on Tarn, which stops any earlier run (`fence.rs`). A kill leaves Kafka
//!    unchanged, and Tarn reports an unfinished failback.
//! 2. Create the topics and partitions that Kafka lacks. With `--copy-configs`, set Tarn's topic
//!    configs on Kafka (`plan.rs`). A kill leaves some of these changes.
//! 3. Copy the records until the applications on Tarn have stopped (`follow.rs`, `copier.rs`). A
//!    kill leaves the first records of each partition on Kafka, which can be part of a transaction.
//!    One more batch for each partition may still arrive.
//! 4. Check the choices again (`choices.rs`), and make the cutover. From here on, a kill leaves
//!    Tarn rejecting writes, until a failover reverts that. Then copy the last records.
//! 5. Store the end of the copy, and compare the compacted topics. With `--reconcile-tables`,
//!    append Tarn's values (`tables.rs`). A kill leaves some keys with Tarn's value and the others
//!    with Kafka's. No later run replaces a value that is written to Kafka after the stored end.
//! 6. Commit the translated group offsets on Kafka (`groups.rs`). A kill leaves some groups at
//!    their old offsets, from which they would process the copied records again.
//! 7. With `--copy-acls`, change Kafka's ACLs (`acls.rs`). Then record on Tarn that the
//!    applications may start on Kafka. A kill leaves some of the ACL changes.
//! 8. Verify on Kafka again what Tarn will not save (`recheck.rs`). Then add the topics to the
//!    mirror, which truncates them on Tarn (`resume.rs`). A kill can leave the consent to truncate
//!    these topics. The next run completes this step, or removes the consent.
//!
//! The applications are stopped from the end of step 3 to the end of step 7. Only a reconciliation
//! may read a whole log in that time, so step 3 makes the other such reads before it advises the
//! stop.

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

use std::time::Instant;

use tarn_admin::brokers::Result;
use tarn_admin::{AdminError, Cancellation, Event, Phase};

use self::checks::recheck;
pub use self::context::Failback;
use self::context::{Context, Leftover, Transfer};
pub use self::options::FailbackOptions;
pub use self::plan::plan;
pub use self::report::resumption::Resumption;
pub use self::report::rows::{
    FailbackReport, GroupOutcome, GroupTranslation, LimitsPlan, PaddingPlan, PartitionFailback,
    PartitionOffsets, Removal, StateItem, StateKind, TopicAddition,
};
use self::run::driver::Run;
pub use self::run::fence::check_release;
pub use self::run::members::MemberOnKafka;
pub use self::run::rejection::plan_run;
use self::run::resume::{Resume, Resumed};
pub use self::spanning::{SpanningTransaction, TransactionOutcome};
use self::survey::standby;
pub use self::survey::unmirrored::UnmirroredPartition;
pub use crate::copy::batch_limit::{BatchLimit, BatchLimitReason, ConsumerQuota};
pub use crate::copy::disks::DiskUse;

impl<'a> Failback<'a> {
    /// What is known so far. Before [`Failback::catch_up`], it is the plan.
    pub async fn report(&self) -> FailbackReport {
        match &self.copy {
            Some(copy) => self.context.report_with(copy).await,
            None => self.context.report.clone(),
        }
    }

    /// The first part of a run. It copies until the applications on Tarn seem to have stopped, and
    /// leaves Tarn writable. After an error in any part, the failback can be planned and run again.
    pub async fn catch_up(&mut self, cancellation: &Cancellation) -> Result<()> {
        self.began = Instant::now();
        // This comes first, because the run overwrites the checkpoints that show the leftover.
        explained(self.remove_leftover(cancellation).await)?;
        match self.run() {
            Some(run) => explained(run.catch_up(cancellation).await),
            None => Ok(()),
        }
    }

    /// Whether the next part ends the writes to a topic.
    pub fn ends_writes(&self) -> bool {
        let mut topics = self.context.report.topics.iter();
        topics.any(|topic| !self.context.fence.is_cut_over(topic))
    }

    /// The second part. It ends the writes to Tarn, and returns when the applications may start on
    /// Kafka.
    pub async fn cut_over(&mut self, cancellation: &Cancellation) -> Result<()> {
        match self.run() {
            Some(run) => explained(run.cut_over(cancellation).await),
            None => Ok(()),
        }
    }

    /// The last part. It makes Tarn the standby again.
    pub async fn mirror_again(&mut self, cancellation: &Cancellation) -> Result<()> {
        let context = &mut self.context;
        if let Some(copy) = &self.copy {
            let prepared = cancellation.unless_aborted(context.prepare_resumption(copy));
            let resumed = explained(prepared.await)?;
            if !resumed.checkpoints.is_empty() {
                explained(context.resume(&resumed, self.began, cancellation).await)?;
                context.report.resumed = true;
            }
            let mirror = &context.mirror.mirror;
            context.admin.warn_of_open_listeners(mirror).await;
        }
        let mirror = &context.mirror.mirror;
        // No later step returns these topics, so the status must not wait for one.
        let released = [context.left_topics.as_slice(), &context.report.excluded].concat();
        if !released.is_empty() {
            let release = || context.admin.release_failback(mirror, &released);
            context.tarn.retrying(release).await?;
        }
        Ok(())
    }

    fn run(&mut self) -> Option<Run<'_, 'a>> {
        Some(Run::new(&mut self.context, self.copy.as_mut()?, self.began))
    }

    async fn remove_leftover(&mut self, cancellation: &Cancellation) -> Result<()> {
        let context = &mut self.context;
        match &self.leftover {
            Some(Leftover::Added(checkpoints)) => {
                let resumed = Resumed {
                    checkpoints: checkpoints.clone(),
                    is_leftover: true,
                    ..Resumed::default()
                };
                context.resume(&resumed, self.began, cancellation).await?;
                context.report.resumed = self.copy.is_none();
                Ok(())
            }
            // The brokers remove a consent for single topics when the run registers.
            Some(Leftover::Consent) => {
                let resume = context.resumer();
                cancellation.unless_aborted(resume.unset_config()).await
            }
            None => Ok(()),
        }
    }
}

fn explained<T>(outcome: Result<T>) -> Result<T> {
    match outcome {
        Err(AdminError::Interrupted) => Err(AdminError::NotReached(
            "The failback was interrupted. Run the command again to continue".into(),
        )),
        outcome => outcome,
    }
}

impl Context<'_> {
    /// The report, with the current state of the partitions and the tables.
    async fn report_with(&self, copy: &Transfer) -> FailbackReport {
        let mut report = self.report.clone();
        report.replayed.clone_from(&copy.replayed.lock());
        let mut rows = copy.lanes.map(|it| PartitionFailback::of(it)).await;
        let absent = copy.absent.iter();
        rows.extend(absent.map(|it| (it.key.clone(), PartitionFailback::of(it))));
        report.partitions = rows.into_values().collect();
        let keys = copy
            .lanes
            .filter_map(|it| it.state.differing_keys.filter(|keys| *keys > 0));
        let tables = Vec::from_iter(keys.await.into_iter().map(|(key, keys)| (key.0, keys)));
        if self.options.reconciles() {
            report.add_tables(&tables);
        }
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
        // The mark is stored before the consent to truncate is set, so that a later run knows to
        // withdraw the consent.
        let marked = copy
            .lanes
            .map(|it| it.state.is_resuming = self.can_mirror(&it.key.0));
        marked.await;
        copy.lanes.save().await?;
        let checkpoints = copy
            .lanes
            .filter_map(|it| it.state.is_resuming.then(|| it.state.clone()));
        let mut resumed = Resumed {
            checkpoints: checkpoints.await,
            left: copy.lanes.left().await,
            ..Resumed::default()
        };
        if let Some(found) = standby::measure(self, copy).await? {
            self.report.resumption = Some(found.resumption);
            resumed.unsaved = found.unsaved;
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

    async fn resume(
        &self,
        resumed: &Resumed,
        began: Instant,
        cancellation: &Cancellation,
    ) -> Result<()> {
        self.resumer().run(resumed, cancellation).await?;
        let topics = resumed.topics().into_iter().collect();
        self.completed(Phase::Resumed { topics }, began);
        Ok(())
    }
}
