//! Returns what a mistake has removed from topics to the source, or after a failover to Tarn's own
//! topics, while applications keep writing to them (docs/undo.md).
//!
//! The records are first put into a staging topic on Tarn, by a restore or as a snapshot of the
//! mirror topic. It holds the progress, and is deleted last. The tool keeps no state.
//!
//! Guards A-5.

mod checkpoint;
mod context;
mod copy;
mod groups;
mod keys;
mod log_copy;
mod reader;
mod report;
mod staging;
mod survey;
mod table_copy;
mod target;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use tarn_mirror_model::archive::{ArchiveAction, UNDO_GROUP_PREFIX};
use tarn_mirror_model::config::MirrorConfig;
use tarn_wire::Str;
use tarn_wire::messages::MirrorArchiveRequest;

pub use self::checkpoint::Mistake;
use self::checkpoint::Receipt;
use self::context::{Context, STAGING_PREFIX, Step, TopicUndo, parse, staging_name};
pub use self::context::{UndoOptions, UndoScope};
use self::groups::{Readers, Review};
pub use self::report::{GroupEffect, UndoReport, UndonePartition, UndoneTopic};
use self::survey::Survey;
use crate::archive::request;
use crate::brokers::{Brokers, Offsets, Result};
use crate::client::Admin;
use crate::describe::Description;
use crate::error::AdminError;
use crate::events::Cancellation;
use crate::failback::groups::Groups;
use crate::restore::RestorePlan;
use crate::topics::Topics;

/// An undo that is planned, and has changed nothing until it runs.
pub struct Undo<'a> {
    context: Context<'a>,
    config: MirrorConfig,
    /// The checkpoints and the receipts on which the plan is based.
    stored: Offsets,
    topics: Vec<TopicUndo>,
    /// Creates the staging topics that come from the archive.
    restore: Option<RestorePlan>,
    readers: Readers,
    report: UndoReport,
}

/// The topics that have failed over: all or none, because one run has one target.
fn failed_over(names: &BTreeSet<String>, description: &Description) -> Result<Vec<String>> {
    let removed = description
        .rows
        .iter()
        .filter(|row| row.is_removed() && names.contains(&row.topic));
    let removed = BTreeSet::from_iter(removed.map(|row| &row.topic));
    match removed.first() {
        Some(topic) if removed.len() < names.len() => Err(AdminError::Precondition(format!(
            "Topic {topic} has failed over, and others have not. Undo them separately"
        ))),
        _ => Ok(removed.into_iter().cloned().collect()),
    }
}

impl Admin {
    /// Finds what the topics have lost, and checks that it can be returned. Changes no topic.
    pub async fn plan_undo(
        &self,
        mirror: &str,
        topics: &Topics,
        options: UndoOptions,
    ) -> Result<Undo<'_>> {
        if !self.is_tarn() {
            return Err(AdminError::Unsupported("an undo"));
        }
        let row = self.list(Some(mirror)).await?.remove(0);
        let description = self.describe(Some(mirror)).await?;
        let retry_limit = options.retry_limit;
        let tarn =
            |names| Brokers::new("Tarn", self.cluster.with_leader_view(), names, retry_limit);
        let group = Str::from(format!("{UNDO_GROUP_PREFIX}{mirror}"));
        let stored = tarn(Vec::new()).committed(&group).await?;
        // An interrupted run may have deleted a mirror topic, and not added it again.
        let staged = stored
            .keys()
            .filter_map(|(topic, _)| topic.strip_prefix(STAGING_PREFIX));
        let members = description.rows.iter().map(|row| row.topic.as_str());
        let chosen = topics.choose(members.chain(staged), &self.events)?;
        let failed_over = failed_over(&chosen, &description)?;
        let names = Vec::from_iter(chosen.iter().map(Str::from));
        let mut report = UndoReport::default();
        let target = if !failed_over.is_empty() {
            report.target = self.client_address();
            tarn(names.clone())
        } else {
            report.target = options
                .bootstrap
                .clone()
                .unwrap_or_else(|| row.source_bootstrap.clone());
            let cluster = target::connect(&report.target, &options, &row).await?;
            Brokers::new("the source", cluster, names.clone(), retry_limit)
        };
        let with_staging = names
            .iter()
            .flat_map(|name| [name.clone(), staging_name(name)]);
        let context = Context {
            admin: self,
            mirror: mirror.into(),
            options,
            tarn: tarn(with_staging.collect()),
            target,
            group,
        };
        let config = MirrorConfig::new(self.mirror_config(mirror).await?);
        let survey = Survey::new(&context, &description, &stored, &failed_over).await?;
        let mut found = survey.run(&names).await?;
        let mut readers = Readers::new(Groups::new(&config, names)?);
        survey.add_readers(&mut found, &mut readers).await?;
        report.warnings = [found.warnings, description.unreachable_brokers].concat();
        report.unchanged.extend(chosen);
        let undo = Undo {
            context,
            config,
            stored,
            topics: found.topics,
            restore: found.restore,
            readers,
            report,
        };
        undo.checked().await
    }
}

impl Undo<'_> {
    /// Checks the preconditions, and completes the report.
    async fn checked(mut self) -> Result<Self> {
        let context = &self.context;
        let report = &mut self.report;
        let is_repeated = self
            .stored
            .keys()
            .any(|(topic, _)| report.unchanged.iter().any(|name| **name == **topic));
        if self.topics.is_empty() && context.options.scope == UndoScope::Reported {
            let text = "The mirror reports no deletion to undo. For an earlier one add --since, \
                        and for wrong values in a compacted topic add --to";
            if !is_repeated {
                return Err(AdminError::Precondition(text.into()));
            }
            report.warnings.push(text.into());
        }
        let rules = target::check_configs(context, &self.topics).await?;
        let lacking = target::compare(context, &self.config, &self.topics).await?;
        for topic in &self.topics {
            report.unchanged.retain(|name| **name != *topic.name);
            report.add_topic(topic, lacking.get(&topic.name));
            let rules = rules
                .get(&topic.name)
                .or(lacking.get(&topic.name).map(|new| &new.rules));
            if rules.is_some_and(|rules| !rules.keeps_timestamps) {
                report.warnings.push(format!(
                    "{} has message.timestamp.type=LogAppendTime, so the records get new \
                     timestamps",
                    topic.name
                ));
            }
        }
        report.groups = self
            .readers
            .review(context, &self.topics, Review::Plan)
            .await?;
        Ok(self)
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

    async fn run_steps(&mut self) -> Result<()> {
        self.check_current().await?;
        let announcements = self.announcements();
        let context = &self.context;
        let topics = &mut self.topics;
        staging::create(context, topics, self.restore.take()).await?;
        target::prepare(context, &self.config, topics).await?;
        let rules = target::check_configs(context, topics).await?;
        self.report.groups = self
            .readers
            .review(context, topics, Review::BeforeCopy)
            .await?;
        copy::run(context, topics, &rules).await?;
        let mut effects = self
            .readers
            .review(context, topics, Review::AfterCopy)
            .await?;
        groups::merge(&mut effects, &self.report.groups);
        self.report.groups = effects;
        target::identify(context, topics).await?;
        for topic in topics.iter_mut() {
            copy::confirm(context, topic).await?;
            topic.step = Step::Verified;
            context.save(topic).await?;
            if topic.is_lost() {
                staging::mirror_again(context, topic).await?;
            }
        }
        for topic in &self.topics {
            if topic.is_lost() {
                staging::await_mirrored(context, topic).await?;
            }
            self.store_receipts(topic).await?;
        }
        staging::remove(context, &self.topics, Step::Verified).await?;
        self.report.verified = true;
        for broker in context.tarn.cluster.view().brokers.into_keys() {
            for request in &announcements {
                // Without it, the broker only reports the deletion for the rest of the hour.
                let _ = context.admin.call_own_at(broker, request).await;
            }
        }
        Ok(())
    }

    /// Fails if another run has worked on the topics while this one waited for its confirmation.
    async fn check_current(&self) -> Result<()> {
        let current = self.context.tarn.committed(&self.context.group).await?;
        for topic in &self.topics {
            let mut keys = topic.keys();
            if topic.step == Step::Planned {
                keys.push((staging_name(&topic.name), 0));
            }
            if keys
                .iter()
                .any(|key| current.get(key) != self.stored.get(key))
            {
                return Err(AdminError::NotReached(format!(
                    "Another undo of {} has run since this one was planned. Run the command again",
                    topic.name
                )));
            }
        }
        Ok(())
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

    async fn store_receipts(&self, topic: &TopicUndo) -> Result<()> {
        let mut receipts = BTreeMap::new();
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            let earlier = parse(&self.stored, &key)?.filter(|_| !topic.is_lost());
            let mut receipt = Receipt::current(earlier, topic.task.failover_ms);
            match topic.task.mistake {
                Mistake::Deletion { .. } => receipt.add_returned(&state.lost),
                Mistake::LostTopic => receipt.replaced_ms = Some(topic.task.planned_ms),
                Mistake::BadValues { point_ms, .. } => receipt.rolled_back_to_ms = Some(point_ms),
            }
            receipts.insert(key, json!(receipt));
        }
        self.context.store(receipts).await
    }
}
