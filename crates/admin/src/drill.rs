//! Drills: a failover test on snapshots while mirroring continues. `drill/snapshots.rs` creates the
//! topics, and `drill/groups.rs` their consumer groups.

mod grants;
mod group_configs;
mod groups;
mod snapshots;

use std::collections::BTreeSet;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_client::MetadataTopics;
use tarn_metadata::check_topic_name;
use tarn_mirror_model::drill::DrillAction;
use tarn_mirror_model::notice::Cause;
use tarn_wire::messages::DrillMirrorTopicsRequest;
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::messages::drill_mirror_topics_response::DrillGroup;
use tarn_wire::{Str, Uuid};

pub(crate) use self::snapshots::{Ends, agreed_ends};
use crate::client::Admin;
use crate::error::AdminError;
use crate::error_codes::accepted;
use crate::events::{Cancellation, Event};
use crate::overlap::overlap;
use crate::phases::Phase;
use crate::retry::retry_for;
use crate::topics::Topics;

/// The prefix of a drill's topics and groups, unless the operator chooses another.
pub const DEFAULT_DRILL_PREFIX: &str = "drill.";
/// How long a step is retried that may meet a new leader or a loading coordinator.
pub(crate) const STEP_LIMIT: Duration = Duration::from_secs(60);

/// A topic of an existing drill.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrillTopic {
    /// The prefix of its drill.
    pub prefix: String,
    /// The name, with the prefix.
    pub topic: String,
    /// The number of partitions.
    pub partitions: i32,
    /// When the drill was created, in epoch ms.
    pub created_ms: i64,
}

/// The drill of one mirror under one prefix, which may not exist yet.
pub struct Drill<'a> {
    admin: &'a Admin,
    mirror: &'a str,
    prefix: &'a str,
    /// Zero: whichever drill has the prefix.
    id: Uuid,
    time_ms: i64,
    began: Instant,
}

impl Admin {
    /// The drill under `prefix`. With an empty prefix, [`Drill::list`] lists all drills.
    pub fn drill<'a>(&'a self, mirror: &'a str, prefix: &'a str) -> Drill<'a> {
        Drill {
            admin: self,
            mirror,
            prefix,
            id: Uuid::ZERO,
            time_ms: tarn_types::now_ms(),
            began: Instant::now(),
        }
    }

    /// Gives the twins of groups their offsets and configs. Unless `force` skips it, one that is
    /// rejected is an error that begins with `outcome`.
    pub(crate) async fn copy_groups(
        &self,
        prefix: &str,
        found: &[DrillGroup],
        force: bool,
        outcome: &str,
    ) -> Result<Phase, AdminError> {
        let progress = self.events.progress("groups");
        let done = AtomicU64::new(0);
        progress.of(found.len() as u64).set(0);
        let advance = &|| progress.set(done.fetch_add(1, Ordering::Relaxed) + 1);
        let results = overlap(found.iter().map(|group| async move {
            let result = retry_for(STEP_LIMIT, || groups::copy(self, prefix, group)).await;
            advance();
            result
        }));
        let results = results.await?;
        let mut copied = Vec::new();
        for (group, result) in found.iter().zip(results) {
            match result {
                None => copied.push(group),
                Some(rejected) if force => self.events.warn(rejected.to_string()),
                Some(rejected) => {
                    let text = format!("{outcome}. {rejected}. --force leaves the group out");
                    return Err(AdminError::Precondition(text));
                }
            }
        }
        drop(progress);
        retry_for(STEP_LIMIT, || group_configs::copy(self, prefix, &copied)).await?;
        grants::warn_of_missing(self, prefix, &copied).await;
        Ok(Phase::GroupsCopied {
            groups: copied.len(),
            refused: found.len() - copied.len(),
            prefix: prefix.into(),
        })
    }
}

fn by_name(topics: &BTreeSet<Str>) -> Vec<DrillPartition> {
    let named = topics.iter().map(|topic| DrillPartition {
        topic_name: topic.clone(),
        ..Default::default()
    });
    named.collect()
}

impl Drill<'_> {
    fn request(
        &self,
        step: DrillAction,
        partitions: Vec<DrillPartition>,
    ) -> DrillMirrorTopicsRequest {
        DrillMirrorTopicsRequest {
            mirror_name: self.mirror.into(),
            action: step as i8,
            drill_id: self.id,
            prefix: self.prefix.into(),
            time_ms: self.time_ms,
            partitions,
            ..Default::default()
        }
    }

    fn report(&self, phase: Phase) {
        self.admin
            .events
            .send(Event::Phase(phase.report(self.began.elapsed())));
    }

    /// The prefix of its topics and groups.
    pub fn prefix(&self) -> &str {
        self.prefix
    }

    /// Its existing topics.
    pub async fn list(&self) -> Result<Vec<DrillTopic>, AdminError> {
        let response = self
            .admin
            .call_own(&self.request(DrillAction::List, Vec::new()))
            .await?;
        let topics = response.topics.into_iter().map(|it| DrillTopic {
            prefix: it.prefix.into(),
            topic: it.topic_name.into(),
            partitions: it.partitions,
            created_ms: it.time_ms,
        });
        Ok(topics.collect())
    }

    /// Checks that the prefix is free, and resolves the topics to snapshot. Changes nothing.
    pub async fn plan(&self, topics: &Topics) -> Result<BTreeSet<String>, AdminError> {
        let reject = |text| Err(AdminError::Precondition(text));
        if !self.list().await?.is_empty() {
            return reject(format!(
                "A drill with the prefix {} exists. Delete it, or choose another --prefix",
                self.prefix
            ));
        }
        let mut rows = self.admin.partitions_of(self.mirror, topics).await?;
        let removed = Vec::from_iter(rows.extract_if(.., |row| row.is_removed()));
        if rows.is_empty() {
            return reject("These topics have failed over already".into());
        }
        let named = BTreeSet::from_iter(topics.entries());
        if let Some(row) = removed.iter().find(|row| named.contains(&row.topic)) {
            return reject(format!("Topic {} has failed over already", row.topic));
        }
        let topics = BTreeSet::from_iter(rows.into_iter().map(|row| row.topic));
        self.check_names(&topics).await?;
        Ok(topics)
    }

    /// Fails if the name of a snapshot is invalid or taken.
    async fn check_names(&self, topics: &BTreeSet<String>) -> Result<(), AdminError> {
        let reject = |text| Err(AdminError::Precondition(text));
        let names = topics.iter().map(|it| format!("{}{it}", self.prefix));
        let names = Vec::from_iter(names.map(Str::from));
        if let Err(problem) = names.iter().try_for_each(|name| check_topic_name(name)) {
            return reject(format!("Choose another prefix: topic {problem}"));
        }
        let names = MetadataTopics::Names(names);
        let found = self.admin.cluster.metadata(&names).await?.topics;
        let mut existing = found.into_iter().filter(|topic| topic.error_code == 0);
        match existing.find_map(|topic| topic.name) {
            Some(name) => reject(format!(
                "Topic '{name}' already exists: choose another prefix"
            )),
            None => Ok(()),
        }
    }

    /// Creates the drill, and rolls it back after an error or a cancellation. With `force`, groups
    /// whose offsets cannot be copied are skipped.
    pub async fn create(
        &mut self,
        topics: &BTreeSet<String>,
        force: bool,
        cancellation: &Cancellation,
    ) -> Result<(), AdminError> {
        self.id = Uuid::random();
        let topics = topics.iter().map(Str::from).collect();
        let created = cancellation
            .unless_aborted(self.build(&topics, force))
            .await;
        if created.is_err()
            && let Err(reason) = cancellation.unless_abandoned(self.undo(&topics)).await
        {
            let text = format!("A part of the drill may be left. List and delete it: {reason}");
            self.admin.events.warn(text);
        }
        created
    }

    /// Creates only the topics, next to any others under the prefix. Their IDs follow from `id`.
    pub async fn snapshot(&mut self, id: Uuid, topics: &BTreeSet<Str>) -> Result<(), AdminError> {
        self.id = id;
        self.make_topics(topics).await
    }

    /// Reports the end of the test that the caller ran against the drill, and fails if that did.
    pub async fn report_test(&self, status: ExitStatus) -> Result<(), AdminError> {
        self.record_test(status).await;
        // A client can exit with 0 although its requests were rejected.
        let described = self.admin.describe(Some(self.mirror)).await;
        for row in described
            .iter()
            .flat_map(|description| &description.notices)
        {
            if row.notice.cause == Cause::RejectedRequests {
                self.admin.events.warn(row.notice.sentence());
            }
        }
        self.report(Phase::Run {
            exit_code: status.code(),
            status,
        });
        let failed = || AdminError::Failed(format!("The command of the drill failed, {status}"));
        status.success().then_some(()).ok_or_else(failed)
    }

    /// A result that cannot be recorded does not change the result of the drill.
    async fn record_test(&self, status: ExitStatus) {
        let request = DrillMirrorTopicsRequest {
            exit_code: status.code().unwrap_or(-1),
            ..self.request(DrillAction::RecordTest, Vec::new())
        };
        if let Err(error) = self.admin.call_own(&request).await {
            let text = format!("The history and the report lack the result of this test: {error}");
            self.admin.events.warn(text);
        }
    }

    /// The groups to copy, and warnings.
    async fn inspect(
        &self,
        topics: &BTreeSet<Str>,
    ) -> Result<(Vec<DrillGroup>, Vec<Str>), AdminError> {
        let request = self.request(DrillAction::Inspect, by_name(topics));
        let ask = || async {
            match accepted(self.admin.cluster.call_any(&request).await?) {
                Err(error) if error.is_retriable() => Err(error),
                response => Ok(response),
            }
        };
        let response = retry_for(STEP_LIMIT, ask).await??;
        Ok((response.groups, response.warnings))
    }

    async fn build(&self, topics: &BTreeSet<Str>, force: bool) -> Result<(), AdminError> {
        let (admin, prefix) = (self.admin, self.prefix);
        // Before the snapshots, so that no offset is past their ends.
        let (found, warnings) = self.inspect(topics).await?;
        warnings
            .iter()
            .for_each(|it| admin.events.warn(it.as_str()));
        self.make_topics(topics).await?;
        let names: Vec<String> = topics.iter().map(|it| format!("{prefix}{it}")).collect();
        self.report(Phase::Topics {
            topics: names,
            prefix: prefix.into(),
        });
        self.report(
            admin
                .copy_groups(prefix, &found, force, "No drill was created")
                .await?,
        );
        Ok(())
    }

    /// Deletes the drill's topics, and its groups that have no members.
    pub async fn delete(&self) -> Result<(), AdminError> {
        let topics = self
            .list()
            .await?
            .into_iter()
            .map(|it| it.topic.into())
            .collect();
        // Before the topics: their offsets show which groups are the drill's.
        let groups = groups::delete(self.admin, self.prefix, &topics).await;
        let groups = groups.unwrap_or_else(|why| {
            self.admin.events.warn(format!(
                "The groups of the drill stay, without offsets, until they expire: {why}"
            ));
            Vec::new()
        });
        if let Err(why) = group_configs::delete(self.admin, &groups).await {
            self.admin
                .events
                .warn(format!("The configs of the drill's groups stay: {why}"));
        }
        let topics = self.delete_topics(topics.len()).await?;
        self.report(Phase::Delete {
            topics,
            groups: groups.len(),
            prefix: self.prefix.into(),
        });
        Ok(())
    }

    /// Deletes the topics in portions, `count` at most; gives how many.
    async fn delete_topics(&self, count: usize) -> Result<usize, AdminError> {
        let (progress, mut deleted) = (self.admin.events.progress("topics deleted"), 0);
        while deleted < count {
            progress.of(count as u64).set(deleted as u64);
            let request = self.request(DrillAction::Delete, Vec::new());
            match self.admin.call_own(&request).await?.topics.len() {
                0 => break,
                more => deleted += more,
            }
        }
        Ok(deleted)
    }

    /// Takes back what this run has made. Its groups lose their offsets with the topics.
    async fn undo(&self, topics: &BTreeSet<Str>) -> Result<(), AdminError> {
        self.delete_topics(topics.len()).await?;
        let request = self.request(DrillAction::Discard, by_name(topics));
        for broker in self.admin.brokers().await? {
            // A broker that does not respond removes its snapshots by their age.
            let _ = self.admin.call_own_at(broker, &request).await;
        }
        Ok(())
    }
}
