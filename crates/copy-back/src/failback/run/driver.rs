//! Registers a run of a failback, and takes it through its phases before the deadline.
//! `failback.rs` says what a kill leaves in each phase.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tarn_admin::brokers::Result;
use tarn_admin::failback_marks::{Difference, FailbackMarks};
use tarn_admin::{AdminError, Cancellation, Phase, some_of};
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::failback::FailbackAction;
use tarn_wire::Str;

use crate::failback::checks::size_guard::{Checked, SizeGuard};
use crate::failback::context::{Context, Transfer, checkpoints};
use crate::failback::padding::keeping;
use crate::failback::phase::{Activity, RunPhase};
use crate::failback::report::rows::{GroupOutcome, StateKind};
use crate::failback::run::follow::Follow;
use crate::failback::run::{members, tables};
use crate::failback::survey::{partitions, returned};

pub(crate) struct Run<'a, 'admin> {
    pub(crate) context: &'a mut Context<'admin>,
    pub(crate) copy: &'a mut Transfer,
    pub(crate) activity: &'a Activity,
    pub(crate) began: Instant,
}

impl Run<'_, '_> {
    /// Returns when Kafka has the records and the groups, and Tarn has recorded that.
    pub(crate) async fn complete(mut self, cancellation: &Cancellation) -> Result<()> {
        let marks = self.marks().await;
        let fence = self.context.fence.clone();
        let begin = fence.step(FailbackAction::Begin, &self.copy.topics, marks);
        cancellation.unless_aborted(begin).await?;
        let limit = self.context.options.deadline.unwrap_or(Duration::MAX);
        let phases = cancellation.unless_aborted(self.run_phases());
        let outcome = tokio::time::timeout(limit, phases).await;
        match outcome {
            Ok(Ok(())) => Ok(()),
            Ok(Err(AdminError::Interrupted)) => Err(AdminError::Interrupted),
            // A later run can cause any error here, for example by appending to Kafka.
            Ok(Err(error)) => Err(fence.explain(error, &self.copy.topics).await),
            Err(_) => Err(AdminError::NotReached(format!(
                "The deadline has passed while waiting for {}. Run the command again to continue",
                self.activity
            ))),
        }
    }

    async fn run_phases(&mut self) -> Result<()> {
        self.activity.enter(RunPhase::PrepareTopics);
        self.prepare_topics().await?;
        let mut checked = Checked::default();
        loop {
            self.activity.enter(RunPhase::Copy);
            self.copy_records(&mut checked).await?;
            self.activity.enter(RunPhase::CompareTables);
            self.compare_tables().await?;
            self.activity.enter(RunPhase::TranslateGroups);
            self.translate_groups().await?;
            if !self.follow().has_new_records().await? {
                break;
            }
        }
        Box::pin(self.follow().size_guard.check_limits()).await?;
        self.conclude_copy().await?;
        self.activity.enter(RunPhase::Finish);
        self.finish().await
    }

    async fn prepare_topics(&mut self) -> Result<()> {
        if !self.context.report.active_on_kafka.is_empty() {
            while let Err(error) = self.follow().await_groups_on_kafka().await {
                returned::yield_to_producers(&self.copy.lanes, error).await?;
            }
        }
        self.context.prepare_topics(self.copy).await?;
        let context = &*self.context;
        if !context.report.created.is_empty() {
            let topics = context.report.created.clone();
            context.completed(Phase::Created { topics }, self.began);
        }
        if context.report.padding.is_some() {
            // An earlier run could store checkpoints until this run registered, after its plan.
            let stored = checkpoints(&context.tarn, &context.mirror.mirror).await?;
            keeping::adopt_attempts(&self.copy.lanes, &stored).await;
        }
        Ok(())
    }

    /// Copies until the applications on Tarn have stopped.
    async fn copy_records(&self, checked: &mut Checked) -> Result<()> {
        let lanes = &self.copy.lanes;
        let reconciles = self.context.options.reconcile_tables;
        let differs = lanes.map(|partition| partition.state.differing_keys > Some(0));
        let differs = differs.await.into_values().any(|differs| differs);
        while let Err(error) = self.follow().run(reconciles && differs, checked).await {
            returned::yield_to_producers(lanes, error).await?;
        }
        self.check_partition_count().await?;
        let settle =
            lanes.each(|mut lane| async move { partitions::settle_outcomes(&mut lane).await });
        settle.await?;
        // What other producers write to Kafka from this offset on is newer than Tarn's records. A
        // later run keeps the offset that is stored.
        let mark = lanes.map(|partition| {
            let state = &mut partition.state;
            state.returned_at.get_or_insert(state.kafka_next);
        });
        mark.await;
        Ok(())
    }

    async fn check_partition_count(&self) -> Result<()> {
        for (name, info) in self.context.tarn.topics().await? {
            let planned = self.copy.known.topics.get(&name);
            if planned.is_some_and(|topic| topic.partitions != info.partitions) {
                return Err(AdminError::NotReached(format!(
                    "Topic {name} has got more partitions on Tarn. Run the command again"
                )));
            }
        }
        Ok(())
    }

    /// Also stores the checkpoints of the complete copy, and checks the offsets that it has kept.
    async fn compare_tables(&self) -> Result<()> {
        let lanes = &self.copy.lanes;
        let reconciles = self.context.options.reconcile_tables;
        tables::finish(lanes, reconciles).await?;
        lanes.save().await?;
        let keys = lanes.filter_map(|it| Some(it.state.reconciled_keys).filter(|keys| *keys > 0));
        let fence = &self.context.fence;
        fence.record(Act::ReplaceKeys, keys.await).await;
        keeping::verify(lanes).await?;
        let report = self.context.report_with(self.copy).await;
        let copied = Phase::Copied {
            records: report.sum(|row| row.copied_records),
            partitions: report.partitions.len(),
        };
        self.context.completed(copied, self.began);
        Ok(())
    }

    async fn translate_groups(&mut self) -> Result<()> {
        let copy = &*self.copy;
        self.context.report.groups = copy.translate_groups(self.context).await?;
        copy.lanes.save().await
    }

    /// Reports the copy as verified. Fails if a group could not be moved.
    async fn conclude_copy(&mut self) -> Result<()> {
        // A fenced run may have read logs that Tarn has truncated since.
        self.context.fence.confirm(&self.copy.topics).await?;
        self.context.report.verified = true;
        let returned = self.copy.lanes.returned().await;
        let mut running = BTreeSet::new();
        let mut active = BTreeSet::new();
        let rows = self.context.report.groups.iter();
        for row in rows.filter(|row| row.outcome == GroupOutcome::ActiveOnKafka) {
            match returned.contains(&(Str::from(&row.topic), row.partition)) {
                true => running.insert(row.group.clone()),
                false => active.insert(row.group.clone()),
            };
        }
        if !running.is_empty() {
            self.context.admin.events().warn(format!(
                "these groups are running on Kafka and keep their offsets there, so they can \
                 receive records again that they have read on Tarn: {}",
                some_of(&Vec::from_iter(running))
            ));
        }
        if active.is_empty() {
            return Ok(());
        }
        let active = Vec::from_iter(active);
        let listed = members::sentence(&self.copy.kafka, &active).await;
        Err(AdminError::NotReached(format!(
            "The records are copied, but these groups have members on Kafka and keep their \
             offsets: {}{listed}. Stop them and run the command again",
            active.join(", ")
        )))
    }

    async fn finish(&self) -> Result<()> {
        let copy = &*self.copy;
        copy.acls.apply(&copy.kafka).await?;
        self.record_finish().await?;
        if self.context.options.resume_mirroring {
            let lanes = &copy.lanes;
            // The mark is stored before the consent to truncate is set, so that a later run knows
            // to withdraw the consent.
            let mark = lanes.map(|partition| partition.state.is_resuming = true);
            mark.await;
            lanes.save().await?;
        }
        let groups = self.count_translated_groups();
        let translated = Phase::GroupsTranslated { groups };
        self.context.completed(translated, self.began);
        Ok(())
    }

    async fn record_finish(&self) -> Result<()> {
        let fence = &self.context.fence;
        let topics = &self.copy.topics;
        let mut marks = self.marks().await;
        let rebuilt = Vec::from_iter(self.context.report.rebuilt.iter().map(Str::from));
        if rebuilt.len() < topics.len() {
            fence.step(FailbackAction::Finish, topics, marks).await?;
        }
        // A request stores the same differences for all of its topics.
        if !rebuilt.is_empty() {
            marks.differences |= Difference::TopicIds as i16;
            fence.step(FailbackAction::Finish, &rebuilt, marks).await?;
        }
        Ok(())
    }

    async fn marks(&self) -> FailbackMarks {
        let report = self.context.report_with(self.copy).await;
        let mut marks = FailbackMarks {
            options: self.context.options.bits(),
            ..FailbackMarks::default()
        };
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

    fn count_translated_groups(&self) -> usize {
        use GroupOutcome::{Committed, Unchanged};
        let rows = self.context.report.groups.iter();
        let rows = rows.filter(|row| matches!(row.outcome, Committed | Unchanged));
        BTreeSet::from_iter(rows.map(|row| row.group.as_str())).len()
    }

    fn follow(&self) -> Follow<'_> {
        let context = &*self.context;
        let copy = &*self.copy;
        Follow {
            context,
            copy,
            activity: self.activity,
            size_guard: SizeGuard { context, copy },
        }
    }
}
