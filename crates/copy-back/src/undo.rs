//! Returns what a mistake has removed from topics to the source, or after a failover to Tarn's own
//! topics (docs/restore.md). No synced group may get a record of a log twice or after a newer one
//! without consent (`repeats.rs`), and nobody else may write a table (`tables.rs`).
//!
//! The tool keeps no state. The checkpoints are committed offsets of a staging topic on Tarn. After
//! a kill, the same command continues the undo. The plan changes no topic. A run has these steps:
//!
//! 1. Put the records into a staging topic, by a restore or as a snapshot of the mirror topic.
//!    Measure the restored logs (`loads.rs`), repeat the checks of the plan, and store the
//!    checkpoints (`staging.rs`). A kill leaves the target unchanged. The next run replaces a
//!    staging topic that has no checkpoints.
//! 2. Check the staged records against the target's limits (`limits.rs`), and tell the brokers of
//!    the undo (`marks.rs`). Give each lost topic its partitions and configs on the target
//!    (`target.rs`). A kill leaves some of these changes, and none of the lost records.
//! 3. Give each group without members a valid offset (`groups.rs`). A kill leaves some groups
//!    moved.
//! 4. Pause the compaction of each compacted topic, and suspend its size limit (`compaction.rs`).
//!    **After a kill from here to step 7, both stay so until the undo is finished or abandoned.**
//! 5. Append the records (`copy.rs`), and stop at another producer's record where that does harm.
//!    A kill leaves some of them on the target, where consumers read them. **In a compacted topic,
//!    a kill can leave an old value after a producer's newer one,** until the next run appends the
//!    newer one again.
//! 6. Move groups past the returned records that they had read, wait for a retention check that may
//!    delete them (`retention.rs`), check that the target still has the copy, and store the
//!    checkpoints as verified. After a kill before that, the next run repeats steps 2 to 6, and a
//!    group can read records twice.
//! 7. Resume compaction, and then each size limit that its topic fits. The run stops here if a
//!    topic does not fit. A kill leaves some topics paused.
//! 8. For a topic that the source had lost, delete the mirror topic on Tarn, add the new topic and
//!    wait for its records (`staging.rs`). **A kill can leave the topic outside the mirror** until
//!    the next run adds it. The source and the staging topic have the returned records.
//! 9. Store the receipts, which keep a later undo from returning the records again, and then delete
//!    the staging topics. A kill leaves a staging topic, which the next run deletes.
//! 10. Tell the brokers that the undo has ended, and that the deletions are undone. After a kill,
//!     they report the undo until the next run, and the deletions until those notices expire.
//!
//! The brokers report an undo as unfinished from step 1 to step 10. `abandon.rs` gives it up after
//! any of these steps.
//!
//! Guards A-5.

mod checkpoint;
mod checks;
mod context;
mod keys;
mod obstacle;
mod producer;
mod reader;
mod report;
mod run;
mod survey;

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::archive::request;
use tarn_admin::brokers::Result;
use tarn_admin::cluster_plan::{ClusterPlan, ResourceKind};
use tarn_admin::{Admin, AdminError, Cancellation, RestorePlan, Topics};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::config::MirrorConfig;
use tarn_wire::Str;
use tarn_wire::messages::MirrorArchiveRequest;

pub use self::checkpoint::Mistake;
use self::checks::reconfiguration::Effects;
use self::checks::{limits, permissions, reconfiguration, repeats, retention, tables};
use self::context::{
    Context, Displaced, Ends, Loads, STAGING_PREFIX, Step, TopicUndo, read_stored, staging_name,
};
pub use self::context::{UndoOptions, UndoScope};
use self::obstacle::Obstacle;
use self::report::definition;
pub use self::report::rows::{GroupEffect, UndoReport, UndonePartition, UndoneTopic};
pub use self::report::warnings::Warnings;
pub use self::run::abandon::{AbandonReport, AbandonedTopic, Abandonment, plan_abandonment};
use self::run::compaction::Consent;
use self::run::groups::{Readers, Review};
use self::run::{claim, compaction, copy, marks, staging, target};
use self::survey::loads::Sizes;
use self::survey::selection::{self, Standing};
use self::survey::topics::Survey;
use crate::copy::groups::Groups;
use crate::copy::target::{Creations, validate_creation, weaker_topics};

/// An undo that is planned, and has changed nothing until it runs.
pub struct Undo<'a> {
    context: Context<'a>,
    config: MirrorConfig,
    topics: Vec<TopicUndo>,
    /// Creates the staging topics that come from the archive.
    restore: Option<RestorePlan>,
    loads: Loads,
    /// What the plan has found about the records of the recreated topics.
    effects: Effects,
    displaced: Displaced,
    creations: Creations,
    readers: Readers,
    /// The log ends of the tables in the plan.
    table_ends: Ends,
    /// The topics whose undo the brokers have reported as unfinished.
    reported: BTreeSet<Str>,
    report: UndoReport,
}

/// The configs that are set on a mirror, and whether it has an archive.
async fn read_config(admin: &Admin, mirror: &str) -> Result<(MirrorConfig, bool)> {
    let (config, has_archive) =
        tokio::try_join!(biased; admin.mirror_config(mirror), admin.has_archive(mirror))?;
    Ok((MirrorConfig::new(config), has_archive))
}

/// Finds what the topics have lost, and checks that it can be returned. Changes no topic.
pub async fn plan<'a>(
    admin: &'a Admin,
    mirror: &str,
    topics: &Topics,
    options: UndoOptions,
) -> Result<Undo<'a>> {
    let denial = marks::probe(admin, mirror).await;
    let row = admin.find(Some(mirror)).await?.remove(0);
    let description = admin.describe(Some(mirror)).await?;
    let mut stored = read_stored(admin, mirror, &options).await?;
    let abandoned = match options.force {
        true => BTreeSet::new(),
        false => marks::remove_abandoned(&mut stored)?,
    };
    let selection =
        selection::select(admin, mirror, topics, &options, &description, &stored).await?;
    let names = &selection.names;
    let mut report = UndoReport::default();
    let source = if !selection.standing.targets_source() {
        report.target = admin.client_address();
        None
    } else {
        report.target = options
            .bootstrap
            .clone()
            .unwrap_or_else(|| row.source_bootstrap.clone());
        Some(target::connect(&report.target, &options, &row).await?)
    };
    let mut context = Context::new(admin, mirror, &options, names, &stored, source);
    if let Standing::DeletedOnTarn(times) | Standing::Retired(times) = &selection.standing {
        context.last_points_ms.clone_from(times);
    }
    marks::check_continuable(&context, names).await?;
    let (config, has_archive) = read_config(admin, mirror).await?;
    let mut survey = Survey::new(&context, &description, &selection, &config, has_archive).await?;
    let mut found = survey.run().await?;
    if let Some(denial) = denial.filter(|_| !found.topics.is_empty()) {
        return Err(denial);
    }
    tables::check_partitions(&context, &found.topics).await?;
    let table_ends = tables::check_writers(&context, &found.topics, &Ends::new()).await?;
    if let Some(topic) = found.topics.iter().find(|it| abandoned.contains(&it.name)) {
        return Err(Obstacle::KeptStaging.error(mirror, &topic.name));
    }
    let reported = marks::reported(&description);
    let mut readers = Readers::new(Groups::new(&config, names.clone())?);
    survey.add_readers(&mut found, &mut readers).await?;
    report.warnings.single = [found.warnings, description.unreachable_brokers].concat();
    report.unchanged.extend(names.iter().map(Str::to_string));
    let undo = Undo {
        context,
        config,
        topics: found.topics,
        restore: found.restore,
        loads: Loads::new(),
        effects: Effects::default(),
        displaced: Displaced::new(),
        creations: Creations::default(),
        readers,
        table_ends,
        reported,
        report,
    };
    undo.checked().await
}

impl Undo<'_> {
    /// Checks the preconditions, and completes the report.
    async fn checked(mut self) -> Result<Self> {
        if self.topics.is_empty() && self.context.options.scope == UndoScope::Reported {
            self.explain_no_deletion()?;
        }
        let context = &self.context;
        let rules = target::rules(context, &self.topics).await?;
        let mut lacking = target::compare(context, &self.config, &self.topics).await?;
        validate_creation(&context.target, &lacking).await?;
        self.report.warnings.single.extend(weaker_topics(&lacking));
        self.creations = Creations::of(&lacking);
        self.loads = Box::pin(self.sizes(false).measure(&lacking, false)).await?;
        let (topics, loads) = (&self.topics, &self.loads);
        let report = &mut self.report;
        let none = Effects::default();
        let effects = reconfiguration::withhold(context, topics, loads, &mut lacking, &none);
        self.effects = Box::pin(effects).await?;
        self.effects.announce(&mut report.plan);
        self.effects.warn(&mut report.warnings.single);
        let outlooks = Box::pin(retention::check(context, topics, &lacking, loads)).await?;
        self.displaced = retention::displaced(&outlooks);
        let current = target::read_configs(context).await?;
        retention::apply(&outlooks, &mut self.topics, report);
        for topic in &self.topics {
            report.unchanged.retain(|name| **name != *topic.name);
            let lost = lacking.get(&topic.name);
            let configs = retention::future(current.get(&topic.name), lost);
            report.add_topic(topic, lost, configs.as_ref());
            let rules = rules
                .get(&topic.name)
                .or(lacking.get(&topic.name).map(|new| &new.rules));
            if rules.is_some_and(|rules| !rules.keeps_timestamps) {
                let lead = "Because of LogAppendTime, the records get new timestamps in";
                report.warnings.push_about(lead, &topic.name);
            }
        }
        definition::announce(report, context, &self.topics, &lacking);
        report.groups = self
            .readers
            .review(context, &self.topics, Review::Plan)
            .await?;
        let check = permissions::check(context, &self.topics, &current, &report.groups);
        Box::pin(check).await?;
        report.announce(&self.topics, &context.options);

        let unchecked = limits::check(context, &self.topics, &lacking, loads)?;
        report.plan.unchecked.extend(unchecked);
        let mut plan = std::mem::take(&mut report.plan);
        self.sizes(false).add_to(&mut plan, &lacking, loads).await?;
        self.report.plan = plan;
        self.announce_abandoned_pauses().await?;
        Ok(self)
    }

    fn sizes(&self, is_restored: bool) -> Sizes<'_> {
        Sizes {
            context: &self.context,
            topics: &self.topics,
            restore: self.restore.as_ref(),
            is_restored,
        }
    }

    /// Fails, unless an earlier undo of a selected topic has finished or has left something behind.
    fn explain_no_deletion(&mut self) -> Result<()> {
        let text = "The mirror reports no deletion to undo. To preview the undo of an earlier \
                    one, use --since with --dry-run. For wrong values in a compacted topic, use \
                    tarn mirror restore with --to";
        let with_receipt = self.context.stored.keys().map(|(topic, _)| topic);
        let mut earlier = with_receipt.chain(&self.reported);
        let selected = &self.report.unchanged;
        if !earlier.any(|topic| selected.iter().any(|name| **name == **topic)) {
            return Err(AdminError::Precondition(text.into()));
        }
        self.report.warnings.push(text.into());
        Ok(())
    }

    /// The run also resumes the compaction of a selected topic that has nothing to undo.
    async fn announce_abandoned_pauses(&mut self) -> Result<()> {
        if self.report.unchanged.is_empty() {
            return Ok(());
        }
        let current = target::read_configs(&self.context).await?;
        for (name, configs) in current {
            let name = name.to_string();
            if let Some(resumption) = compaction::resumption(&configs)
                && self.report.unchanged.contains(&name)
            {
                let detail = format!("{resumption}, which an earlier undo has paused");
                let plan = &mut self.report.plan;
                plan.reconfigure(ResourceKind::Topic, &name, detail);
            }
        }
        Ok(())
    }

    /// What is known so far. Before [`Undo::run`], it is the plan.
    pub fn report(&self) -> UndoReport {
        self.report.clone().with_progress(&self.topics)
    }

    /// Runs the undo. After any error it can be planned and run again.
    pub async fn run(&mut self, cancellation: &Cancellation) -> Result<()> {
        match cancellation
            .unless_aborted(Box::pin(self.run_steps()))
            .await
        {
            Err(AdminError::Interrupted) => Err(AdminError::NotReached(
                "The undo was interrupted. Run the command again to continue".into(),
            )),
            outcome => outcome,
        }
    }

    /// Step 1, and the checks of the records that were only in the archive.
    async fn stage(&mut self) -> Result<()> {
        let needs_check = self.topics.iter().any(TopicUndo::awaits_restore);
        staging::stage(&self.context, &mut self.topics, self.restore.take()).await?;
        let outcome = Box::pin(self.check_staged(needs_check)).await;
        let context = &self.context;
        if let Err(error) = outcome {
            // If this fails, the next undo deletes the staging topics.
            let _ = staging::remove(context, &self.topics, Step::Planned).await;
            return Err(error);
        }
        staging::acquire(context, &mut self.topics).await?;
        if needs_check {
            let lacking = target::compare(context, &self.config, &self.topics).await?;
            limits::check(context, &self.topics, &lacking, &self.loads)?;
        }
        Ok(())
    }

    /// Repeats the checks that applications can have outdated since the plan. If records `are_new`
    /// from the archive, it also fails if they exceed a size limit or a disk of the target.
    async fn check_staged(&mut self, are_new: bool) -> Result<()> {
        let (context, topics) = (&self.context, &self.topics);
        tables::check_partitions(context, topics).await?;
        if are_new {
            let mut lacking = target::compare(context, &self.config, topics).await?;
            self.loads = self.sizes(true).measure(&lacking, false).await?;
            let (sizes, mut unused_plan) = (self.sizes(true), ClusterPlan::default());
            sizes
                .add_to(&mut unused_plan, &lacking, &self.loads)
                .await?;
            let loads = &self.loads;
            reconfiguration::withhold(context, topics, loads, &mut lacking, &self.effects).await?;
            retention::check(context, topics, &lacking, loads).await?;
        }
        tables::check_writers(context, topics, &self.table_ends).await?;
        self.readers
            .review(context, topics, Review::Plan)
            .await
            .map(drop)
    }

    async fn run_steps(&mut self) -> Result<()> {
        // They need the plan of the restore, which the staging consumes.
        let mut announcements = self.announcements();
        self.stage().await?;
        let context = &self.context;
        let (topics, loads) = (&mut self.topics, &self.loads);
        marks::begin(context, topics).await?;
        let report = &mut self.report;
        let (effects, creations) = (&self.effects, &self.creations);
        let prepare = target::prepare(
            context,
            &self.config,
            topics,
            loads,
            effects,
            creations,
            report,
        );
        self.effects = prepare.await?;
        retention::check_again(context, topics, loads, &self.report.plan).await?;
        let rules = target::rules(context, topics).await?;
        self.report.groups = self
            .readers
            .review(context, topics, Review::BeforeCopy)
            .await?;
        marks::store_beginnings(context, topics).await?;
        let configs = target::read_configs(context).await?;
        let mut paused = Vec::new();
        let mut in_doubt = Vec::new();
        for topic in topics
            .iter()
            .filter(|it| it.task.is_table && it.step == Step::Staged)
        {
            paused.push(topic.name.clone());
            let is_limited = configs.get(&topic.name).is_some_and(compaction::suspends);
            if is_limited && topic.task.extent.awaits_retention {
                in_doubt.push(topic.name.clone());
            }
        }
        compaction::pause(context, &paused).await?;
        let mut guarded = self.readers.guarded.clone();
        guarded.append(&mut self.table_ends);
        let copied = copy::run(context, topics, &rules, loads, &self.displaced, &guarded).await;
        // A copy that a guard has stopped moves the groups too, because they may be started next.
        if !matches!(copied, Ok(()) | Err(AdminError::NotReached(_))) {
            return copied;
        }
        let moved = self.readers.review(context, topics, Review::AfterCopy);
        self.report.groups = copied.and(moved.await)?;
        repeats::confirm(&self.report.groups)?;
        // The retention check must see the real size limit. Step 7 reports a topic that exceeds it.
        let displaced = &self.displaced;
        let consent = Consent { topics, displaced };
        Box::pin(compaction::try_resume(context, &in_doubt, consent)).await?;
        retention::await_check(context, topics).await?;
        // Applications and operators keep using the target, so it may have lost the copy.
        target::identify(context, topics).await?;
        copy::confirm(context, topics, &configs).await?;
        claim::check(context, topics).await?;
        for topic in topics.iter_mut() {
            topic.step = Step::Verified;
            context.save(topic).await?;
        }
        self.clean_up(&mut announcements).await
    }

    /// Steps 7 to 10.
    async fn clean_up(&mut self, announcements: &mut [MirrorArchiveRequest]) -> Result<()> {
        let context = &self.context;
        self.resume_compaction().await?;
        // All topics are added before the first wait, so that the mirror copies them together.
        for topic in &self.topics {
            if topic.is_lost_at_source() {
                staging::mirror_again(context, topic).await?;
            }
        }
        for topic in &self.topics {
            if topic.is_lost_at_source() {
                staging::await_mirrored(context, topic).await?;
            }
            let announced = announcements
                .iter_mut()
                .find(|it| it.topics.contains(&topic.name));
            let restored_ms = announced.as_ref().map(|it| it.since_ms);
            marks::store_finished(context, topic, restored_ms).await?;
            if let Some(request) = announced {
                Box::pin(marks::cover_followed(context, topic, request)).await;
            }
        }
        staging::remove(context, &self.topics, Step::Verified).await?;
        let unchanged = self.report.unchanged.iter().map(Str::from);
        let mut ended = Vec::from_iter(unchanged.filter(|name| self.reported.contains(name)));
        ended.extend(self.topics.iter().map(|topic| topic.name.clone()));
        marks::end(context, ended).await?;
        self.report.verified = true;
        self.effects
            .advise(&context.target, &mut self.report.warnings.single);
        for broker in context.tarn.cluster.view().brokers.into_keys() {
            for request in &*announcements {
                // Without it, the broker reports the deletion until the command is repeated.
                let _ = context.admin.call_own_at(broker, request).await;
            }
        }
        Ok(())
    }

    /// It includes the selected topics whose undo has left nothing but a pause.
    async fn resume_compaction(&self) -> Result<()> {
        let context = &self.context;
        let on_target = context.target.topics().await?;
        let on_tarn = context.tarn.topics().await?;
        let mut names = Vec::from_iter(self.report.unchanged.iter().map(Str::from));
        names.retain(|name| {
            on_target.contains_key(name) && !on_tarn.contains_key(&staging_name(name))
        });
        names.extend(self.topics.iter().map(|topic| topic.name.clone()));
        let (topics, displaced) = (&self.topics, &self.displaced);
        Box::pin(compaction::resume(
            context,
            &names,
            Consent { topics, displaced },
        ))
        .await
    }

    /// The requests that end the notices of the deletions, and add the undo to the history.
    fn announcements(&self) -> Vec<MirrorArchiveRequest> {
        let mut covered = BTreeMap::new();
        for topic in &self.topics {
            let since_ms = match topic.task.mistake {
                Mistake::Deletion {
                    since_ms: Some(time_ms),
                } => time_ms,
                _ => i64::MAX,
            };
            covered.insert(&topic.name, since_ms..topic.task.planned_ms);
        }
        // These include the topics whose records an earlier undo has returned.
        if let Some(plan) = &self.restore
            && let Some(since_ms) = plan.since_ms
        {
            covered.extend(
                plan.logs
                    .iter()
                    .map(|log| (&log.topic_name, since_ms..plan.point_ms)),
            );
        }
        let requests = covered
            .into_iter()
            .map(|(topic, times)| MirrorArchiveRequest {
                topics: vec![topic.clone()],
                prefix: STAGING_PREFIX.into(),
                since_ms: times.start,
                time_ms: times.end,
                ..request(&self.context.mirror, ArchiveAction::Undone)
            });
        requests.collect()
    }
}
