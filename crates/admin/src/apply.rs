//! Reconciles mirrors with a file: creates them, alters their configs and adds new topics.
//!
//! It only adds topics that the destination does not have, so it cannot truncate one or make a
//! promoted one read-only. It rejects configs with which the brokers would do that.

mod diff;
mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use tarn_client::MetadataTopics;
use tarn_mirror_model::config::{
    DeletionPolicy, MirrorConfig, TOPICS_EXCLUDE, TOPICS_INCLUDE, canonical,
};
use tarn_mirror_model::state::MirrorState;
use tarn_wire::{ErrorCode, Str};

pub use self::diff::{ConfigDiff, Edit, MirrorDiff, SkipReason, Skipped};
use self::file::MirrorSpec;
pub use self::file::MirrorsFile;
pub(crate) use self::file::check_mirror_name;
use crate::action::{Action, TopicChange};
use crate::client::Admin;
use crate::describe::{MirrorRow, PartitionRow};
use crate::error::{AdminError, ErrorKind};
use crate::plan::{ChangePlan, NAMES_PER_REQUEST};
use crate::retry::retry_for;
use crate::topics::Topics;

type Result<T> = std::result::Result<T, AdminError>;

const DELETION_POLICY: &str = "mirror.source.topic.deletion.policy";
/// How long an add is retried after a change of configs, which reaches the brokers one by one.
const PROPAGATION_LIMIT: Duration = Duration::from_secs(3);

/// The differences between a file and the cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApplyPlan {
    /// The mirrors of the file, sorted by name.
    pub mirrors: Vec<MirrorDiff>,
    /// Mirrors that are not in the file, and are not changed.
    pub unlisted_mirrors: Vec<String>,
}

/// A topic of a mirror.
struct Member {
    mirror: String,
    desired: Option<MirrorState>,
    has_failed: bool,
}

impl Member {
    fn is_active_in(&self, mirror: &str) -> bool {
        self.mirror == mirror && self.desired != Some(MirrorState::Stopped)
    }
}

/// The mirrors of the cluster, and their topics by name.
struct Current {
    mirrors: Vec<MirrorRow>,
    members: BTreeMap<String, Member>,
}

impl Current {
    fn new(mirrors: Vec<MirrorRow>, rows: &[PartitionRow]) -> Current {
        let member = |rows: &[PartitionRow]| Member {
            mirror: rows[0].mirror.clone(),
            desired: rows[0].desired_state,
            has_failed: rows.iter().any(PartitionRow::is_failed),
        };
        let topics = rows.chunk_by(|a, b| a.topic == b.topic);
        let members = topics.map(|it| (it[0].topic.clone(), member(it))).collect();
        Current { mirrors, members }
    }

    /// The topics of the mirror that have not failed over.
    fn active(&self, mirror: &str) -> impl Iterator<Item = (&String, &Member)> {
        self.members
            .iter()
            .filter(move |it| it.1.is_active_in(mirror))
    }
}

fn in_mirror(mirror: &str, error: AdminError) -> AdminError {
    let message = format!("Mirror {mirror}: {error}");
    match error.kind() {
        ErrorKind::Unavailable => AdminError::Retriable(message),
        ErrorKind::NotReached => AdminError::NotReached(message),
        _ => AdminError::Precondition(message),
    }
}

impl Admin {
    /// Compares the file with the cluster, and has the brokers validate what they can. Changes
    /// nothing.
    pub async fn plan_apply(&self, file: &MirrorsFile) -> Result<ApplyPlan> {
        let current = Current::new(self.list(None).await?, &self.describe(None).await?.rows);
        let mut mirrors = Vec::new();
        for (name, spec) in &file.mirrors {
            let diff = self.plan_mirror(name, spec, &current).await;
            mirrors.push(diff.map_err(|it| in_mirror(name, it))?);
        }
        let names = current.mirrors.into_iter().map(|it| it.mirror);
        Ok(ApplyPlan {
            mirrors,
            unlisted_mirrors: names.filter(|it| !file.mirrors.contains_key(it)).collect(),
        })
    }

    /// For a dry run: has the brokers check the new mirrors, which a run does by creating them.
    pub async fn validate_new_mirrors(&self, plan: &ApplyPlan) -> Result<()> {
        for diff in plan.mirrors.iter().filter(|diff| diff.create) {
            let configs = diff.wanted.iter().map(|it| (it.0.into(), it.1.into()));
            let configs: Vec<(String, String)> = configs.collect();
            let topics = Some(diff.topics.as_slice());
            let outcome = self.validate_create(&diff.mirror, &configs, topics).await;
            outcome.map_err(|error| in_mirror(&diff.mirror, error))?;
        }
        Ok(())
    }

    async fn plan_mirror(
        &self,
        name: &str,
        spec: &MirrorSpec,
        current: &Current,
    ) -> Result<MirrorDiff> {
        let mut rows = None;
        if let Some(listed) = current.mirrors.iter().find(|it| it.mirror == name) {
            if usize::try_from(listed.topics).is_ok_and(|it| it > current.active(name).count()) {
                let message = "The brokers did not report all its topics. Retry";
                return Err(AdminError::Retriable(message.into()));
            }
            let all = self.config_rows(name).await?.into_iter();
            rows = Some(Vec::from_iter(all.filter(|it| it.is_set)));
        }
        let mut diff = MirrorDiff::of(name, spec, rows.as_deref());
        let before = rows.into_iter().flatten();
        let before = MirrorConfig::new(before.filter_map(|it| Some((it.key, it.value?))));
        let stored = before.futile_patterns();
        for futile in diff.wanted.futile_patterns() {
            if !stored.contains(&futile) {
                return Err(AdminError::Precondition(futile.to_string()));
            }
            self.events.warn(futile.to_string());
        }
        diff.ended_topics = ended_topics(&diff, current)?;
        if diff.changes_config(|key| [TOPICS_INCLUDE, TOPICS_EXCLUDE].contains(&key)) {
            self.check_no_rejoin(&before, &diff.wanted, current).await?;
        }
        let existing = self.existing(&spec.topics).await?;
        compare_topics(&mut diff, &spec.topics, &existing, current)?;
        diff.skipped.sort();
        if !diff.create {
            self.validate(&diff).await?;
        }
        Ok(diff)
    }

    /// Fails if a new mirror with these configs would add topics that the destination already has.
    pub async fn check_new_patterns(&self, configs: &[(String, String)]) -> Result<()> {
        let config = MirrorConfig::new(configs.iter().cloned());
        if config.get(TOPICS_INCLUDE).is_none() {
            return Ok(());
        }
        let current = Current::new(Vec::new(), &self.describe(None).await?.rows);
        self.check_no_rejoin(&MirrorConfig::default(), &config, &current)
            .await
    }

    /// As [`Admin::check_new_patterns`], for configs that are set on a mirror or deleted from it.
    pub async fn check_altered_patterns(
        &self,
        mirror: &str,
        set: &[(String, String)],
        unset: &[String],
    ) -> Result<()> {
        let altered = set.iter().map(|(key, _)| key).chain(unset);
        let altered = Vec::from_iter(altered.map(|key| canonical(key)));
        if !altered.contains(&TOPICS_INCLUDE) && !altered.contains(&TOPICS_EXCLUDE) {
            return Ok(());
        }
        let before = self.mirror_config(mirror).await?;
        let kept = before
            .iter()
            .filter(|(key, _)| !altered.contains(&canonical(key)));
        let after = MirrorConfig::new(kept.chain(set).cloned());
        let current = Current::new(Vec::new(), &self.describe(None).await?.rows);
        self.check_no_rejoin(&MirrorConfig::new(before), &after, &current)
            .await
    }

    /// Fails if the new patterns select a topic of the destination that is in no mirror, as a
    /// promoted one is once its mirror has been deleted.
    async fn check_no_rejoin(
        &self,
        before: &MirrorConfig,
        after: &MirrorConfig,
        current: &Current,
    ) -> Result<()> {
        let selects = |config: &MirrorConfig| {
            let (include, exclude) = config.topic_patterns().map_err(AdminError::failed)?;
            Result::Ok(move |topic: &str| include.matches(topic) && !exclude.matches(topic))
        };
        let (before, after) = (selects(before)?, selects(after)?);
        let topics = self.cluster.metadata(&MetadataTopics::All).await?.topics;
        let topics = topics.into_iter().filter(|it| !it.is_internal);
        let mut names = BTreeSet::from_iter(topics.filter_map(|it| it.name.map(String::from)));
        names.retain(|it| after(it) && !before(it) && !current.members.contains_key(it));
        if names.is_empty() {
            return Ok(());
        }
        Err(AdminError::Precondition(format!(
            "{TOPICS_INCLUDE} would select topics that are writable on the destination: {}. \
             Exclude them, or add them with tarn mirror add",
            Vec::from_iter(names).join(", ")
        )))
    }

    /// Those of `topics` that the destination has.
    async fn existing(&self, topics: &BTreeSet<String>) -> Result<BTreeSet<String>> {
        let mut existing = topics.clone();
        if topics.is_empty() {
            return Ok(existing);
        }
        let names = MetadataTopics::Names(topics.iter().map(Str::from).collect());
        for topic in self.cluster.metadata(&names).await?.topics {
            let name = topic.name.unwrap_or_default();
            match ErrorCode(topic.error_code) {
                ErrorCode::NONE => {}
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => _ = existing.remove(name.as_str()),
                code => {
                    return Err(AdminError::Rejected {
                        code,
                        message: format!("Cannot describe topic {name}: {}", code.name()),
                        exception: None,
                    });
                }
            }
        }
        Ok(existing)
    }

    /// Has the brokers check the changes to an existing mirror.
    async fn validate(&self, diff: &MirrorDiff) -> Result<()> {
        if !diff.configs.is_empty() {
            let changes = diff.config_changes();
            self.alter_config(&diff.mirror, changes, true).await?;
        }
        // Brokers look for topics with the present configs, which the file may be correcting.
        if diff.changes_config(|key| !key.starts_with("mirror.") || key == TOPICS_EXCLUDE) {
            return Ok(());
        }
        let has_secrets = diff.configs.iter().any(|it| it.change == Edit::Rewrite);
        match self.plan_adds(diff, &diff.topics).await {
            // The source is unreachable, perhaps because it rejects the present secrets.
            Err(AdminError::Rejected {
                code: ErrorCode::INVALID_REQUEST,
                message,
                ..
            }) if has_secrets => {
                self.events
                    .warn(format!("the new topics could not be checked: {message}"));
                Ok(())
            }
            checked => checked.map(drop),
        }
    }

    async fn plan_adds(&self, diff: &MirrorDiff, topics: &[String]) -> Result<Vec<ChangePlan>> {
        let mut plans = Vec::new();
        for names in topics.chunks(NAMES_PER_REQUEST) {
            let plan = self.plan(add(diff, names)).await?;
            plan.expected.outcome(Action::Add)?;
            plans.push(plan);
        }
        Ok(plans)
    }

    /// Makes the changes to one mirror, and waits up to `wait` until its new topics are mirrored.
    /// After any error the file can be planned and applied again.
    pub async fn apply_mirror(&self, diff: &mut MirrorDiff, wait: Option<Duration>) -> Result<()> {
        let outcome = async {
            self.write_configs(diff).await?;
            self.add_new_topics(diff, wait).await
        };
        outcome.await.map_err(|it| in_mirror(&diff.mirror, it))?;
        diff.applied = true;
        Ok(())
    }

    async fn write_configs(&self, diff: &MirrorDiff) -> Result<()> {
        if diff.create {
            let configs = diff.wanted.iter().map(|it| (it.0.into(), it.1.into()));
            (self.create_mirror(&diff.mirror, configs.collect(), false)).await
        } else if diff.configs.is_empty() {
            Ok(())
        } else {
            (self.alter_config(&diff.mirror, diff.config_changes(), false)).await
        }
    }

    /// A topic may have appeared since the plan, usually through a pattern of the same file.
    async fn add_absent(&self, diff: &MirrorDiff) -> Result<()> {
        let topics = BTreeSet::from_iter(diff.topics.iter().cloned());
        let absent = Vec::from_iter(&topics - &self.existing(&topics).await?);
        for plan in self.plan_adds(diff, &absent).await? {
            self.apply(&plan, None).await.outcome(Action::Add)?;
        }
        Ok(())
    }

    async fn add_new_topics(&self, diff: &MirrorDiff, wait: Option<Duration>) -> Result<()> {
        if diff.topics.is_empty() {
            return Ok(());
        }
        let change = add(diff, &diff.topics);
        let earlier = self.earlier_failures(&change).await;
        let limit = match diff.configs.is_empty() {
            true => Duration::ZERO,
            false => PROPAGATION_LIMIT,
        };
        retry_for(limit, || self.add_absent(diff)).await?;
        match wait {
            Some(limit) => {
                self.wait(&change, &diff.topics, limit, earlier.as_ref())
                    .await
            }
            None => Ok(()),
        }
    }
}

fn add(diff: &MirrorDiff, topics: &[String]) -> TopicChange {
    TopicChange {
        replication_factor: diff.replication_factor,
        ..TopicChange::new(&diff.mirror, Action::Add, Topics::Names(topics.to_vec()))
    }
}

/// The topics whose copy the brokers end because of the new configs.
fn ended_topics(diff: &MirrorDiff, current: &Current) -> Result<Vec<String>> {
    let exclude = diff.wanted.failover_patterns();
    let exclude = exclude.map_err(AdminError::failed)?;
    let excludes = diff.changes_config(|key| key == TOPICS_EXCLUDE);
    // Once it is unset, the brokers' default applies, which may be `stop`.
    let is_unset = diff.wanted.get(DELETION_POLICY).is_none();
    let may_stop = is_unset || diff.wanted.deletion_policy() == DeletionPolicy::Stop;
    let stops_failed = may_stop && diff.changes_config(|key| key == DELETION_POLICY);
    let ended = current.active(&diff.mirror).filter(|(topic, member)| {
        (excludes && exclude.matches(topic)) || (stops_failed && member.has_failed)
    });
    Ok(ended.map(|(topic, _)| topic.clone()).collect())
}

/// Sorts the `listed` topics into new and skipped ones.
fn compare_topics(
    diff: &mut MirrorDiff,
    listed: &BTreeSet<String>,
    existing: &BTreeSet<String>,
    current: &Current,
) -> Result<()> {
    let mirror = diff.mirror.clone();
    for topic in listed {
        match current
            .members
            .get(topic)
            .map(|it| (&it.mirror, it.desired))
        {
            None if existing.contains(topic) => diff.skip(SkipReason::LocalTopic, topic),
            None => diff.topics.push(topic.clone()),
            Some((_, Some(MirrorState::Stopped))) => diff.skip(SkipReason::FailedOver, topic),
            Some((other, _)) if *other != mirror => {
                let message = format!("Topic {topic} is in mirror {other}");
                return Err(AdminError::Precondition(message));
            }
            Some((_, Some(MirrorState::Paused))) => diff.skip(SkipReason::Paused, topic),
            Some(_) => {}
        }
    }
    let (include, _) = diff.wanted.topic_patterns().map_err(AdminError::failed)?;
    for (topic, _) in current.active(&mirror) {
        let is_selected = listed.contains(topic) || include.matches(topic);
        if !is_selected && diff.ended_topics.binary_search(topic).is_err() {
            diff.skip(SkipReason::UnlistedTopic, topic);
        }
    }
    Ok(())
}
