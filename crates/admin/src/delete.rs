//! Deletes a mirror, after ending its copy. Neither step changes the source or deletes a topic.
//!
//! A kill between the steps leaves the topics writable, and repeating the command finishes it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::promotion::manual_lift_command;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::usage::SourceState;
use tarn_wire::messages::RemoveTopicsFromMirrorRequest;

use crate::action::{Action, TopicChange};
use crate::client::Admin;
use crate::describe::{Description, PartitionRow, topics_to_unfence};
use crate::effects::listed;
use crate::error::AdminError;
use crate::mirrors::topics_with;
use crate::topic_results::topic_results;
use crate::topics::Topics;

/// How long a plan waits to learn what was written to the writable topics.
const USAGE_WAIT_MAX: Duration = Duration::from_secs(2);

/// What deleting a mirror ends, and what it leaves in place. Each list is sorted.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DeletePlan {
    /// All its topics. They stay as ordinary topics.
    pub topics: Vec<String>,
    /// Those that are still mirrored.
    pub ended_topics: Vec<String>,
    /// Those of them that lack records of the source, or may lack some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// The topics that have, or may have, records that the source lacks.
    pub only_on_tarn: Vec<String>,
    /// The topics that stay fenced at the source.
    pub fenced: Vec<String>,
    /// Whether the mirror has restore points, or that is unknown.
    pub has_archive: bool,
    /// The command that lifts the fences, including those that the source has not confirmed.
    #[serde(skip)]
    pub unfence: Option<Command>,
}

fn topics_where(description: &Description, holds: fn(&PartitionRow) -> bool) -> Vec<String> {
    let rows = description.rows.iter().filter(|row| holds(row));
    let mut topics = Vec::from_iter(rows.map(|row| row.topic.clone()));
    topics.dedup();
    topics
}

fn is_mirrored(row: &PartitionRow) -> bool {
    row.state != MirrorState::Stopped && !row.is_removed()
}

fn is_incomplete(row: &PartitionRow) -> bool {
    let is_current = row.state == MirrorState::Mirroring && row.current_lag() == Some(0);
    is_mirrored(row) && !is_current
}

/// Fails during a failback or an undo. A finished failback to a rebuilt Kafka has no step left.
fn check_idle(mirror: &str, description: &Description) -> Result<(), AdminError> {
    let memory = description.memory_of(mirror);
    let is_rebuilt = |topic: &str| {
        memory
            .failbacks
            .get(topic)
            .is_some_and(|it| it.has_other_topic_id())
    };
    let mut returning = topics_with(description, Cause::FailbackVerified);
    // A release ends the cutover, and keeps this notice.
    returning.retain(|topic| memory.is_cut_over(topic) && !is_rebuilt(topic));
    returning.extend(topics_with(description, Cause::FailbackUnfinished));
    if !returning.is_empty() {
        return Err(AdminError::Precondition(format!(
            "Cannot delete mirror {mirror}: the failback of {} has not finished. Finish it, or \
             give it up with its option --release. To see what remains: {}",
            listed(&returning),
            Command::mirror(Subcommand::Status, mirror)
        )));
    }
    let undos = topics_with(description, Cause::UndoUnfinished);
    if !undos.is_empty() {
        return Err(AdminError::Precondition(format!(
            "Cannot delete mirror {mirror}: the undo of {} has not finished. Finish it, or give \
             it up: {}",
            listed(&undos),
            Command::abandon_undo(mirror, &undos)
        )));
    }
    Ok(())
}

impl Admin {
    /// Checks that no failback or undo is unfinished, and finds what the operator must know.
    pub async fn plan_delete(&self, mirror: &str) -> Result<DeletePlan, AdminError> {
        let description = self.describe(Some(mirror)).await?;
        check_idle(mirror, &description)?;
        let retention_ms = self.mirror_config_value(mirror, "mirror.archive.retention.ms");
        let has_archive = !matches!(retention_ms.await, Ok(Some(value)) if value == "0");
        let any_fence = topics_to_unfence(&description.notices).next();
        let unfence = Command::mirror(Subcommand::Unfence, mirror).on_all_topics();
        Ok(DeletePlan {
            topics: topics_where(&description, |_| true),
            ended_topics: topics_where(&description, is_mirrored),
            incomplete: topics_where(&description, is_incomplete),
            only_on_tarn: self.topics_only_on_tarn(mirror, &description).await,
            fenced: topics_with(&description, Cause::Fence),
            has_archive,
            unfence: any_fence.map(|_| unfence),
        })
    }

    /// A topic counts unless the source is known to have all its records.
    async fn topics_only_on_tarn(&self, mirror: &str, description: &Description) -> Vec<String> {
        let memory = description.memory_of(mirror);
        let returned = topics_with(description, Cause::FailbackVerified);
        let mut writable = topics_where(description, |row| !is_mirrored(row));
        writable.retain(|topic| !(returned.contains(topic) && memory.is_cut_over(topic)));
        let mut topics = BTreeSet::new();
        if !writable.is_empty() {
            let loss = self
                .loss_with_usage(mirror, &writable, USAGE_WAIT_MAX)
                .await;
            topics.extend(writable);
            let (unused, others): (Vec<_>, Vec<_>) = loss.partitions().partition(|row| {
                row.usage.written == Some(0) && row.usage.source != SourceState::LacksTopic
            });
            for row in unused {
                topics.remove(&row.topic);
            }
            topics.extend(others.into_iter().map(|row| row.topic.clone()));
        }
        let is_unconfirmed =
            |row: &PartitionRow| row.is_failed() || row.tarn.source_fault.is_some();
        topics.extend(topics_where(description, is_unconfirmed));
        for cause in [Cause::LostTopic, Cause::Deletion, Cause::NewTopic] {
            topics.extend(topics_with(description, cause));
        }
        Vec::from_iter(topics)
    }

    /// Makes the mirrored topics writable where their copies end, and waits up to `limit` for that.
    /// Unlike a failover, it truncates nothing, skips no offsets, sets no fence and opens no
    /// standby listener.
    pub async fn end_copy(&self, mirror: &str, limit: Duration) -> Result<(), AdminError> {
        let description = self.describe(Some(mirror)).await?;
        check_idle(mirror, &description)?;
        // The count includes the topics that are added, and do not exist yet.
        let has_topics = match self.list(Some(mirror)).await {
            // The list omits a mirror that the caller may not describe. The deletion tells which.
            Err(AdminError::UnknownMirror(_)) => false,
            listed => listed?.iter().any(|it| it.topics > 0),
        };
        if has_topics {
            // A topic that the caller may not change must not leave the others unprotected.
            self.end_topics(mirror, true).await?;
            self.end_topics(mirror, false).await?;
        }
        let stopping = topics_where(&description, |row| row.state != MirrorState::Stopped);
        if stopping.is_empty() {
            return Ok(());
        }
        let change = TopicChange::new(mirror, Action::Failover, Topics::All);
        self.wait(&change, &stopping, limit, None).await
    }

    async fn end_topics(&self, mirror: &str, validate_only: bool) -> Result<(), AdminError> {
        let request = RemoveTopicsFromMirrorRequest {
            mirror_name: mirror.into(),
            all_topics: true,
            validate_only,
            offset_gap: 0,
            is_plain: true,
            ends_copy: true,
            ..Default::default()
        };
        let results = topic_results!(mirror, self.call(&request).await?)?;
        let errors = results.into_iter().filter_map(|it| {
            let (topic, error) = (it.topic, it.error?);
            Some(format!("Cannot end the copy of topic {topic}: {error}"))
        });
        AdminError::unless_empty(errors.collect())
    }

    /// Deletes a mirror. Its fences stay at the source to keep old producers out, and no mirror can
    /// lift them later, so each gets a warning with the command that does.
    pub async fn delete_mirror(&self, mirror: &str) -> Result<(), AdminError> {
        let description = self.describe(Some(mirror)).await;
        self.delete(mirror).await?;
        let cluster_id = self.cluster.view().cluster_id.unwrap_or_default();
        let Ok(description) = description else {
            return Ok(());
        };
        for (cause, state) in [
            (Cause::Fence, "is still fenced at the source. To"),
            (
                Cause::FencePending,
                "will not be fenced. If it is already, to",
            ),
        ] {
            for topic in topics_with(&description, cause) {
                let command = manual_lift_command(&cluster_id, mirror, &topic);
                self.events
                    .warn(format!("topic {topic} {state} lift the fence: {command}"));
            }
        }
        Ok(())
    }
}
