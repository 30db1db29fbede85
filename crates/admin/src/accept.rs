//! Accepts deletions as intended, so that the mirror no longer offers to undo them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tarn_mirror_model::accepted::{Acceptances, AcceptedKind, Fate};
use tarn_mirror_model::archive::{ArchiveAction, UNDO_TOPIC_PREFIX};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::messages::mirror_archive_request::AcceptedDeletion;
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use crate::archive::request;
use crate::brokers::Brokers;
use crate::client::Admin;
use crate::describe::{Description, PartitionRow};
use crate::effects::{Effect, EffectKind};
use crate::error::AdminError;
use crate::health::Health;
use crate::retry::POLL;

const STAGING_WAIT_MAX: Duration = Duration::from_secs(5);
const TOPIC_NAME_LENGTH_MAX: usize = 249;

/// What has happened to a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum DeletionKind {
    /// The source has deleted it.
    DeletedTopic,
    /// The source has another topic of its name.
    RecreatedTopic,
    /// It has lost records.
    DeletedRecords,
}

/// One deletion of an [`AcceptPlan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedAcceptance {
    /// The topic.
    pub topic: String,
    /// What has happened to it.
    pub kind: DeletionKind,
    /// An upper bound on the records in the copy that is deleted; `None` if it is unknown.
    pub deleted_records: Option<i64>,
    /// For deleted records, the log start offset of each partition.
    pub start_offsets: Vec<i64>,
    #[serde(skip)]
    topic_id: Uuid,
}

/// What `tarn mirror accept` does.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AcceptPlan {
    /// The mirror.
    pub mirror: String,
    /// The deletions that are accepted.
    pub topics: Vec<PlannedAcceptance>,
    /// The topics that have no deletion to accept.
    pub unchanged: Vec<String>,
    /// For how long the data stays restorable; `None` without an archive.
    pub retention_ms: Option<i64>,
    /// The topics whose copies may exceed a disk bound of the archive once they are deleted.
    pub without_room: Vec<String>,
}

impl AcceptPlan {
    /// The topics whose copies are deleted.
    pub fn lost_topics(&self) -> Vec<&str> {
        let topics = self.topics.iter();
        let lost = topics.filter(|entry| entry.kind != DeletionKind::DeletedRecords);
        lost.map(|entry| entry.topic.as_str()).collect()
    }

    /// The consequence of deleting the copies, if there are any.
    pub fn effect(&self) -> Option<Effect> {
        let lost = self.lost_topics();
        let names = crate::effects::listed(&lost);
        let text = match self.retention_ms {
            Some(_) if !self.without_room.is_empty() => format!(
                "The archive may have no room for {}. It then discards older restore points, and \
                 can discard the last copy of {names} at once. Check archive.local.max.bytes and \
                 the free disk space first",
                crate::effects::listed(&self.without_room)
            ),
            Some(_) => format!("The archive then has the last copy of {names}, until it expires"),
            None => format!("The mirror has no archive, so this deletes the last copy of {names}"),
        };
        (!lost.is_empty()).then(|| EffectKind::LastCopy.with(text))
    }
}

/// What is known about one topic of the mirror.
struct Candidate<'a> {
    name: &'a str,
    topic_id: Uuid,
    /// The error says why the source has not reported it.
    fate: Result<Fate, &'a str>,
    rows: Vec<&'a PartitionRow>,
    /// Records were deleted, or the topic has become compacted.
    has_deletion_notice: bool,
    has_loss_notice: bool,
    has_archive: bool,
}

/// Whether the loss of an earlier topic of this name is accepted.
fn was_accepted(accepted: &Acceptances, name: &str) -> bool {
    let mut entries = accepted.iter();
    entries.any(|entry| entry.kind == AcceptedKind::Topic && entry.topic == name)
}

fn has_notice(description: &Description, cause: Cause, topic: &str) -> bool {
    let mut notices = description.notices.iter().map(|row| &row.notice);
    notices.any(|notice| notice.cause == cause && notice.item == topic)
}

impl Candidate<'_> {
    fn lost_topic(&self, kind: DeletionKind) -> PlannedAcceptance {
        let size = |row: &&PartitionRow| Some(row.destination_offset - row.tarn.log_start_offset?);
        let records = self.rows.iter().map(size).sum::<Option<i64>>();
        PlannedAcceptance {
            topic: self.name.to_owned(),
            kind,
            deleted_records: records.filter(|count| *count >= 0 && !self.rows.is_empty()),
            start_offsets: Vec::new(),
            topic_id: self.topic_id,
        }
    }

    /// `None` if the topic has no deletion to accept.
    fn plan(&self, accepted: &Acceptances) -> Result<Option<PlannedAcceptance>, AdminError> {
        let name = self.name;
        match self.fate {
            Ok(Fate::Deleted) => return Ok(Some(self.lost_topic(DeletionKind::DeletedTopic))),
            Ok(Fate::Recreated) => return Ok(Some(self.lost_topic(DeletionKind::RecreatedTopic))),
            Err(reason) if self.has_loss_notice || !self.has_deletion_notice => {
                return Err(AdminError::Retriable(format!(
                    "The source has not confirmed the deletion of {name}: {reason}"
                )));
            }
            Ok(Fate::Unchanged | Fate::Unknown) | Err(_) => {}
        }
        let is_paused = |row: &&PartitionRow| row.health().0 == Health::Paused;
        if !self.has_deletion_notice && self.rows.iter().any(is_paused) {
            return Err(AdminError::Precondition(format!(
                "Topic {name} is paused, so its copy has not followed any deletion of records. \
                 Resume it, and run the command again"
            )));
        }
        let has_failed = |row: &&PartitionRow| row.health().0 == Health::Failed;
        if !self.has_deletion_notice && self.rows.iter().any(has_failed) {
            return Err(AdminError::Precondition(format!(
                "Topic {name} has failed partitions, but the source does not report it as deleted \
                 or recreated. If a source without topic IDs has recreated it, delete the topic on \
                 Tarn and add it again. Otherwise see tarn mirror status"
            )));
        }
        if !self.has_archive && !self.has_deletion_notice {
            return Ok(None);
        }
        let starts = self.rows.iter().map(|row| row.tarn.log_start_offset);
        let Some(start_offsets) = starts.collect::<Option<Vec<i64>>>() else {
            // The successor of an accepted topic may still be starting.
            if !self.has_deletion_notice && was_accepted(accepted, name) {
                return Ok(None);
            }
            return Err(AdminError::Retriable(format!(
                "A partition of {name} has no leader that reports its log start offset"
            )));
        };
        let is_new = (0..)
            .zip(&start_offsets)
            .any(|(partition, offset)| *offset > accepted.start_offset(self.topic_id, partition));
        Ok(
            (is_new || self.has_deletion_notice).then(|| PlannedAcceptance {
                topic: name.to_owned(),
                kind: DeletionKind::DeletedRecords,
                deleted_records: Some(0),
                start_offsets,
                topic_id: self.topic_id,
            }),
        )
    }
}

/// Whether the description shows the result of the acceptance.
fn is_settled(description: &Description, entry: &PlannedAcceptance) -> bool {
    let mut rows = description
        .rows
        .iter()
        .filter(|row| row.topic == entry.topic);
    let has_rows = rows.clone().next().is_some();
    let is_reported = [Cause::LostTopic, Cause::Deletion]
        .into_iter()
        .any(|cause| has_notice(description, cause, &entry.topic));
    let is_copying = |row: &PartitionRow| row.health().0 == Health::Ok;
    !is_reported
        && match entry.kind {
            DeletionKind::DeletedTopic => rows.all(is_copying),
            DeletionKind::RecreatedTopic => has_rows && rows.all(is_copying),
            DeletionKind::DeletedRecords => true,
        }
}

impl Admin {
    /// Finds what was deleted of each of these topics. Changes nothing.
    pub async fn plan_accept(
        &self,
        mirror: &str,
        names: &BTreeSet<String>,
    ) -> Result<AcceptPlan, AdminError> {
        let request = MirrorArchiveRequest {
            topics: names.iter().map(Str::from).collect(),
            is_dry_run: true,
            ..request(mirror, ArchiveAction::Accept)
        };
        let response = self.call_own(&request).await?;
        let description = self.describe(Some(mirror)).await?;
        let accepted = self.acceptances(mirror).await?;
        let mut plan = AcceptPlan {
            mirror: mirror.to_owned(),
            topics: Vec::new(),
            unchanged: Vec::new(),
            retention_ms: Some(response.retention_ms).filter(|ms| *ms > 0),
            without_room: Vec::from_iter(response.topics_without_room.iter().map(Str::to_string)),
        };
        for name in names {
            let planned = match response.fates.iter().find(|it| it.topic_name == *name) {
                Some(found) => Candidate {
                    name,
                    topic_id: found.topic_id,
                    fate: match Fate::from_code(found.fate) {
                        Fate::Unknown => Err(found.reason.as_str()),
                        known => Ok(known),
                    },
                    rows: Vec::from_iter(description.rows.iter().filter(|row| row.topic == *name)),
                    has_deletion_notice: has_notice(&description, Cause::Deletion, name)
                        || has_notice(&description, Cause::Compacted, name),
                    has_loss_notice: has_notice(&description, Cause::LostTopic, name),
                    has_archive: plan.retention_ms.is_some(),
                }
                .plan(&accepted)?,
                None if was_accepted(&accepted, name) => None,
                None => {
                    return Err(AdminError::Precondition(format!(
                        "Mirror {mirror} has no copy of topic {name}"
                    )));
                }
            };
            match planned {
                Some(entry) => plan.topics.push(entry),
                None => plan.unchanged.push(name.clone()),
            }
        }
        Ok(plan)
    }

    /// Accepts all deletions of the plan, or none. Returns the time of the last restore point that
    /// has the deleted copies, if one was taken.
    pub async fn accept(&self, plan: &AcceptPlan) -> Result<Option<i64>, AdminError> {
        let deletions = plan.topics.iter().map(|entry| AcceptedDeletion {
            topic_name: Str::from(&entry.topic),
            topic_id: entry.topic_id,
            is_whole_topic: entry.kind != DeletionKind::DeletedRecords,
            start_offsets: entry.start_offsets.clone(),
            ..Default::default()
        });
        let request = MirrorArchiveRequest {
            deletions: deletions.collect(),
            keeps_archived: plan.retention_ms.is_some(),
            ..request(&plan.mirror, ArchiveAction::Accept)
        };
        Ok(self.call_own(&request).await?.point_times.first().copied())
    }

    /// Waits until no broker reports the accepted deletions, and recreated topics are mirrored.
    pub async fn await_accepted(
        &self,
        plan: &AcceptPlan,
        limit: Duration,
    ) -> Result<(), AdminError> {
        let mirror = &plan.mirror;
        let began = Instant::now();
        loop {
            let description = self.describe(Some(mirror)).await?;
            let is_open = |entry: &&PlannedAcceptance| !is_settled(&description, entry);
            let Some(open) = plan.topics.iter().find(is_open) else {
                return Ok(());
            };
            if began.elapsed() >= limit {
                return Err(AdminError::NotReached(format!(
                    "The deletion is accepted, but {} is not healthy yet. See {}",
                    open.topic,
                    Command::mirror(Subcommand::Status, mirror)
                )));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Warns of the staging topics that undos of these topics have left. An acceptance does not
    /// delete them.
    pub async fn warn_of_staging_topics(&self, topics: &BTreeSet<String>) {
        for text in self.staging_copies(topics).await {
            self.events().warn(text);
        }
    }

    /// Says how to erase each staging topic of these topics that the caller may describe.
    pub(crate) async fn staging_copies(&self, topics: &BTreeSet<String>) -> Vec<String> {
        let mut names = Vec::new();
        for topic in topics {
            let name = format!("{UNDO_TOPIC_PREFIX}{topic}");
            if name.len() <= TOPIC_NAME_LENGTH_MAX {
                names.push(Str::from(name));
            }
        }
        let mut texts = Vec::new();
        if names.is_empty() {
            return texts;
        }
        let tarn = Brokers::new("Tarn", self.cluster.clone(), names, STAGING_WAIT_MAX);
        for name in tarn.topics().await.unwrap_or_default().into_keys() {
            let delete = Command::new(Subcommand::DeleteTopic).on_topics([name.as_str()]);
            texts.push(format!(
                "The staging topic {name} still has the data of an undo. To erase it, finish or \
                 abandon that undo if you have not, and then run on Tarn: {}",
                delete.full_line()
            ));
        }
        texts
    }

    /// The mirrored topics whose copies do not follow the source, and so keep what it has deleted.
    pub async fn frozen_copies(&self, mirror: &str) -> Result<BTreeSet<String>, AdminError> {
        let is_frozen = |row: &PartitionRow| {
            matches!(
                row.health().0,
                Health::Failed | Health::Stalled | Health::Paused
            )
        };
        let rows = self.describe(Some(mirror)).await?.rows.into_iter();
        Ok(rows.filter(is_frozen).map(|row| row.topic).collect())
    }
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::accepted::Acceptance;
    use tarn_mirror_model::state::MirrorState;

    use super::*;

    const TOPIC_ID: Uuid = Uuid([9; 16]);

    #[test]
    fn a_copy_is_deleted_only_if_the_source_confirms_its_loss() {
        use DeletionKind::{DeletedRecords, DeletedTopic, RecreatedTopic};
        use MirrorState::{Failed, Mirroring, Paused};
        let accepted = Acceptances::from_iter([Acceptance {
            topic: "t".into(),
            topic_id: TOPIC_ID,
            kind: AcceptedKind::Records,
            time_ms: 1,
            start_offsets: vec![5],
        }]);
        let present = Ok(Fate::Unchanged);
        let silent = Err("no response");
        // The fate, the state, the log start offset, the two notices, and the plan or an error.
        #[rustfmt::skip]
        let cases = [
            (Ok(Fate::Deleted), Failed, Some(5), [false, true], Some(Some(DeletedTopic))),
            (Ok(Fate::Deleted), Paused, None, [true, false], Some(Some(DeletedTopic))),
            (Ok(Fate::Recreated), Failed, Some(5), [false, true], Some(Some(RecreatedTopic))),
            (silent, Failed, Some(9), [true, true], None),
            (silent, Mirroring, Some(9), [false, false], None),
            (silent, Mirroring, Some(9), [true, false], Some(Some(DeletedRecords))),
            (present, Failed, Some(5), [false, true], None),
            (present, Mirroring, Some(9), [false, false], Some(Some(DeletedRecords))),
            (present, Mirroring, Some(5), [false, false], Some(None)),
            (present, Mirroring, Some(5), [true, false], Some(Some(DeletedRecords))),
            (present, Mirroring, None, [false, false], None),
            (present, Paused, Some(9), [false, false], None),
        ];
        for (index, (fate, state, start, notices, expected)) in cases.into_iter().enumerate() {
            let mut row = PartitionRow::unknown("m", "t", 0);
            row.state = state;
            row.tarn.log_start_offset = start;
            let candidate = Candidate {
                name: "t",
                topic_id: TOPIC_ID,
                fate,
                rows: vec![&row],
                has_deletion_notice: notices[0],
                has_loss_notice: notices[1],
                has_archive: true,
            };
            let planned = candidate.plan(&accepted).ok();
            let kind = planned.map(|entry| entry.map(|entry| entry.kind));
            assert_eq!(kind, expected, "case {index}");
        }
    }
}
