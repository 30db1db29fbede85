//! Registers a run of a failback, and takes it through its phases before the deadline.
//! `failback.rs` says what a kill leaves in each phase.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tarn_admin::brokers::Result;
use tarn_admin::failback_marks::{FailbackMarks, OTHER_TOPIC_ID, SKIPS_LOST};
use tarn_admin::{AdminError, Cancellation, Phase, some_of};
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::failback::FailbackAction;
use tarn_wire::Str;

use crate::failback::checks::choices;
use crate::failback::checks::size_guard::{Checked, SizeGuard};
use crate::failback::context::{Context, Transfer, checkpoints};
use crate::failback::padding::keeping;
use crate::failback::phase::{Activity, RunPhase};
use crate::failback::report::rows::GroupOutcome;
use crate::failback::run::follow::Follow;
use crate::failback::run::partition::Partition;
use crate::failback::run::{members, tables};
use crate::failback::survey::partitions;

/// The parts of a run that the deadline applies to. The operator can be asked between them.
#[derive(Clone, Copy)]
enum Part {
    CatchUp,
    CutOver,
}

pub(crate) struct Run<'a, 'admin> {
    context: &'a mut Context<'admin>,
    copy: &'a mut Transfer,
    activity: Activity,
    began: Instant,
}

impl<'a, 'admin> Run<'a, 'admin> {
    pub(crate) fn new(
        context: &'a mut Context<'admin>,
        copy: &'a mut Transfer,
        began: Instant,
    ) -> Self {
        Run {
            context,
            copy,
            activity: Activity::default(),
            began,
        }
    }

    /// Returns when Kafka has the records, and Tarn has been quiet.
    pub(crate) async fn catch_up(self, cancellation: &Cancellation) -> Result<()> {
        cancellation.unless_aborted(self.register()).await?;
        self.complete(Part::CatchUp, cancellation).await
    }

    /// Returns when Tarn rejects writes, Kafka has the groups, and Tarn has recorded that.
    pub(crate) async fn cut_over(self, cancellation: &Cancellation) -> Result<()> {
        self.complete(Part::CutOver, cancellation).await
    }

    /// A request stores the same options for all of its topics.
    async fn register(&self) -> Result<()> {
        let Context { options, fence, .. } = &*self.context;
        let topics = self.copy.topics.iter().cloned();
        let (skipped, others): (Vec<Str>, Vec<Str>) =
            topics.partition(|topic| options.skip_lost.contains(topic.as_str()));
        for (topics, bits) in [(others, 0), (skipped, SKIPS_LOST)] {
            let marks = FailbackMarks {
                options: options.bits() | bits,
                differences: 0,
            };
            if !topics.is_empty() {
                fence.step(FailbackAction::Begin, &topics, marks).await?;
            }
        }
        Ok(())
    }

    async fn complete(mut self, part: Part, cancellation: &Cancellation) -> Result<()> {
        let limit = self.context.options.deadline.unwrap_or(Duration::MAX);
        let limit = limit.saturating_sub(self.began.elapsed());
        let phases = cancellation.unless_aborted(Box::pin(self.run_phases(part)));
        let outcome = tokio::time::timeout(limit, phases).await;
        match outcome {
            Ok(Ok(())) => Ok(()),
            Ok(Err(AdminError::Interrupted)) => Err(AdminError::Interrupted),
            // A later run can cause any error here, for example by appending to Kafka.
            Ok(Err(error)) => Err(self.context.fence.explain(error, &self.copy.topics).await),
            Err(_) => Err(AdminError::NotReached(format!(
                "The deadline has passed while waiting for {}. Run the command again to continue",
                self.activity
            ))),
        }
    }

    async fn run_phases(&mut self, part: Part) -> Result<()> {
        let checked = &mut Checked::default();
        if matches!(part, Part::CatchUp) {
            self.activity.enter(RunPhase::PrepareTopics);
            self.prepare_topics().await?;
            return self.copy_records(checked).await;
        }
        Box::pin(self.end_writes(checked)).await?;
        loop {
            self.copy_records(checked).await?;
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

    /// Whatever can stop the run is checked first, while the applications can still use Tarn.
    async fn end_writes(&mut self, checked: &mut Checked) -> Result<()> {
        // The operator's answer can have taken long.
        self.copy_records(checked).await?;
        self.activity.enter(RunPhase::CutOver);
        self.follow().read_ahead(checked).await?;
        self.check_choices().await?;
        self.follow().size_guard.check_limits().await?;
        self.follow().await_groups_on_kafka().await?;
        // The stored end of a copy whose cutover was reverted must not outlast this cutover.
        self.copy.lanes.save().await?;
        let keys = Vec::from_iter(self.copy.lanes.map(|_| ()).await.into_keys());
        self.context.report.cut_over = true;
        self.context.fence.cut_over(&self.context.tarn, keys).await
    }

    async fn check_choices(&self) -> Result<()> {
        let outcome = Box::pin(choices::check(self.context, self.copy)).await;
        if matches!(outcome, Err(AdminError::OpenChoices(_))) {
            self.context.fence.report_stop(&self.copy.topics).await;
        }
        outcome
    }

    async fn prepare_topics(&mut self) -> Result<()> {
        if !self.context.report.active_on_kafka.is_empty() {
            self.follow().await_groups_on_kafka().await?;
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
    async fn copy_records(&mut self, checked: &mut Checked) -> Result<()> {
        self.activity.enter(RunPhase::Copy);
        let will_write = self.context.options.reconciles() && self.has_differing_keys().await;
        let ends = self.follow().run(will_write, checked).await?;
        self.context.planned_ends = Some(ends);
        self.check_partition_count().await?;
        let lanes = &self.copy.lanes;
        let settle =
            lanes.each(|mut lane| async move { partitions::settle_outcomes(&mut lane).await });
        settle.await.map(drop)
    }

    async fn has_differing_keys(&self) -> bool {
        let differs = self.copy.lanes.map(|it| it.state.differing_keys > Some(0));
        differs.await.into_values().any(|differs| differs)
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
        let reconciles = self.context.options.reconciles();
        // What other producers write to Kafka from this offset on is newer than Tarn's records. A
        // later run keeps the offset that is stored.
        let mark = lanes.map(|partition| {
            let state = &mut partition.state;
            state.returned_at.get_or_insert(state.kafka_next);
        });
        mark.await;
        tables::finish(lanes, reconciles).await?;
        lanes.save().await?;
        if self.has_differing_keys().await {
            self.check_choices().await?;
        }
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
        let may_run = |it: &Partition| it.is_left() || it.phase == FailbackPhase::Finished;
        let returned = self
            .copy
            .lanes
            .filter_map(|it| may_run(it).then_some(()))
            .await;
        let mut running = BTreeSet::new();
        let mut active = BTreeSet::new();
        let rows = self.context.report.groups.iter();
        for row in rows.filter(|row| row.outcome == GroupOutcome::ActiveOnKafka) {
            match returned.contains_key(&(Str::from(&row.topic), row.partition)) {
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

        let groups = self.count_translated_groups();
        let translated = Phase::GroupsTranslated { groups };
        self.context.completed(translated, self.began);
        Ok(())
    }

    async fn record_finish(&self) -> Result<()> {
        let fence = &self.context.fence;
        let topics = &self.copy.topics;
        let mut marks = FailbackMarks::default();
        let rebuilt = Vec::from_iter(self.context.report.rebuilt.iter().map(Str::from));
        if rebuilt.len() < topics.len() {
            fence.step(FailbackAction::Finish, topics, marks).await?;
        }
        // A request stores the same differences for all of its topics.
        if !rebuilt.is_empty() {
            marks.differences = OTHER_TOPIC_ID;
            fence.step(FailbackAction::Finish, &rebuilt, marks).await?;
        }
        Ok(())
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
            activity: &self.activity,
            is_cut_over: context.report.cut_over,
            size_guard: SizeGuard { context, copy },
        }
    }
}
