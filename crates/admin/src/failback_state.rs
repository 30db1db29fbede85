//! What Tarn stores about failbacks, as far as other commands read or change it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::failback::{CHECKPOINT_GROUP_PREFIX, FailbackAction};
use tarn_mirror_model::notice::Cause;
use tarn_wire::Str;
use tarn_wire::messages::FailbackMirrorTopicsRequest;

use crate::brokers::Result;
use crate::client::Admin;
use crate::describe::{Description, topics_to_unfence};
use crate::error::AdminError;
use crate::failback_marks::StoredOption;
use crate::loss::PartitionLoss;
use crate::topics::Topics;

/// How long a command that has failed tries to record its rejection.
const REJECTION_WAIT_MAX: Duration = Duration::from_secs(5);

/// What the operator can do about a failback that replaces logs on Kafka. Only releases up to 0.5.0
/// can run one.
pub const REPLACEMENT_CHOICES: &str = "\
Only the tool of Tarn 0.5.0 can finish that failback and resume mirroring after it. To give it up \
instead, run the failback with --release. Kafka can then have records twice";

/// The group whose committed offsets hold the checkpoints of a mirror's failback.
pub fn checkpoint_group(mirror: &str) -> Str {
    format!("{CHECKPOINT_GROUP_PREFIX}{mirror}").into()
}

/// The fields of a failback's checkpoint that a salvage and the status need. Offsets are Kafka's.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Checkpoint {
    returned_at: Option<i64>,
    kafka_only: KafkaOnly,
    replacement: Option<Replacement>,
}

#[derive(Deserialize)]
struct KafkaOnly {
    records: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Replacement {
    old_end: i64,
}

/// How far the copy of a partition has got, according to its checkpoint.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CopyPosition {
    /// Identifies the failover.
    pub(crate) failed_over_at_ms: i64,
    next: TarnPosition,
    replacement: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct TarnPosition {
    offset: i64,
    epoch: i32,
}

impl CopyPosition {
    /// `None` if the checkpoint is invalid.
    pub(crate) fn parse(checkpoint: &str) -> Option<CopyPosition> {
        serde_json::from_str(checkpoint).ok()
    }

    /// The offset on Tarn of the next record to copy.
    pub(crate) fn next_offset(&self) -> i64 {
        self.next.offset
    }

    /// Whether a run of an earlier release has chosen to replace Kafka's log.
    pub(crate) fn has_replacement(&self) -> bool {
        self.replacement.is_some()
    }
}

/// The offset on Kafka from which no record is lost, according to a stored checkpoint. `None` if
/// the checkpoint is invalid or its copy is not complete.
pub fn returned_offset(checkpoint: &str) -> Option<i64> {
    let checkpoint: Checkpoint = serde_json::from_str(checkpoint).ok()?;
    let returned_at = checkpoint.returned_at?;
    match checkpoint.replacement {
        // A salvage need not read the copy of the whole log.
        Some(replacement) if checkpoint.kafka_only.records == 0 => {
            Some(returned_at.min(replacement.old_end))
        }
        _ => Some(returned_at),
    }
}

/// The fields of a checkpoint that tell its records on Kafka from those of earlier failbacks.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyStart {
    /// The time of the failover that the checkpoint belongs to.
    pub failed_over_at_ms: i64,
    start: i64,
    next: TarnPosition,
    copy: Option<(i64, i64)>,
    kafka_next: i64,
    returned_at: Option<i64>,
}

impl CopyStart {
    /// `None` if the stored checkpoint is invalid.
    pub fn of(checkpoint: &str) -> Option<CopyStart> {
        serde_json::from_str(checkpoint).ok()
    }

    /// The failback has written no record to Kafka below this offset. Its first batch can follow
    /// the part of the log that it has read, and it reconciles tables after the end of the copy.
    pub fn offset(&self) -> i64 {
        let first_copied = self.copy.map_or(self.kafka_next, |(first, _)| first);
        first_copied.min(self.returned_at.unwrap_or(i64::MAX))
    }

    /// The leader epoch and the end offset of what was copied from Tarn's log, if the copy belongs
    /// to an earlier failover at the same offset as the one of `loss`.
    pub(crate) fn earlier_copy(&self, loss: &PartitionLoss) -> Option<(i32, i64)> {
        let is_earlier = loss.failed_over_at_ms? != self.failed_over_at_ms;
        let TarnPosition { offset, epoch } = self.next;
        let has_copied = epoch >= 0 && offset > self.start;
        (is_earlier && has_copied && loss.local_end == Some(self.start)).then_some((epoch, offset))
    }
}

/// The topics that have failed over, and those that were created since and are not released.
fn returnable_topics(description: &Description) -> BTreeSet<&str> {
    let failed_over = description.rows.iter().filter(|row| row.is_removed());
    let mut topics = BTreeSet::from_iter(failed_over.map(|row| row.topic.as_str()));
    for memory in description.memories.values() {
        topics.extend(memory.progress.keys().map(String::as_str));
    }
    for row in &description.notices {
        if row.notice.cause == Cause::NewTopic {
            topics.insert(row.notice.item.as_str());
        }
    }
    topics
}

impl Admin {
    /// The topics that were created since a failover, have records, and wait for a failback.
    pub async fn new_topics(&self, mirror: &str) -> Result<BTreeSet<String>> {
        let notices = self.describe(Some(mirror)).await?.notices.into_iter();
        let new = notices.filter(|row| row.notice.cause == Cause::NewTopic);
        Ok(new.map(|row| row.notice.item.to_string()).collect())
    }

    /// Whether the failback of one of these sorted `topics` is known to have begun.
    pub(crate) async fn has_failback(&self, mirror: &str, topics: &[String]) -> bool {
        let request = FailbackMirrorTopicsRequest {
            mirror_name: mirror.into(),
            action: FailbackAction::Describe as i8,
            ..Default::default()
        };
        let response = self.call_own(&request).await.unwrap_or_default();
        response.topics.iter().any(|topic| {
            topic.phase != FailbackPhase::NotBegun as i8
                && topics.binary_search(&topic.name.to_string()).is_ok()
        })
    }

    /// The selected topics that have failed over, or were created after a failover and are not
    /// released. [`Admin::release_failback`] can release them.
    pub async fn releasable_topics(&self, mirror: &str, topics: &Topics) -> Result<Vec<String>> {
        let description = self.describe_existing(mirror).await?;
        let mut releasable = returnable_topics(&description);
        let members = description.rows.iter().map(|row| row.topic.as_str());
        let chosen = topics.choose(members.chain(releasable.clone()), &self.events)?;
        if chosen.is_empty() {
            let message = format!("Mirror {mirror} has no topics");
            return Err(AdminError::Precondition(message));
        }
        releasable.retain(|topic| chosen.contains(*topic));
        Ok(releasable.into_iter().map(String::from).collect())
    }

    /// Records that the plan of a run with these option bits was rejected, so that the verdict does
    /// not advise the same run again. A failure to record that is ignored.
    pub async fn record_rejection(&self, mirror: &str, topics: &Topics, options: i16) {
        let record = async {
            let description = self.describe(Some(mirror)).await?;
            let mut returnable = returnable_topics(&description);
            // Without this option, `--all` does not select the topics that are in no mirror.
            if options & StoredOption::CopyNewTopics as i16 == 0 {
                let members = description.rows.iter().map(|row| row.topic.as_str());
                returnable = &returnable & &BTreeSet::from_iter(members);
            }
            let selected = topics.select(returnable).topics;
            // The verdict knows this obstacle itself, and knows when it is gone.
            let is_fenced = topics_to_unfence(&description.notices).any(|it| selected.contains(it));
            if is_fenced || selected.is_empty() {
                return Ok(());
            }
            let request = FailbackMirrorTopicsRequest {
                mirror_name: mirror.into(),
                action: FailbackAction::Rejected as i8,
                topics: selected.iter().map(Str::from).collect(),
                options,
                ..Default::default()
            };
            self.call_own(&request).await?;
            Ok::<(), AdminError>(())
        };
        let _ = tokio::time::timeout(REJECTION_WAIT_MAX, record).await;
    }

    /// Declares that no failback of these topics is pending. That stops a running one and ends its
    /// cutover, and their tombstones expire as usual.
    pub async fn release_failback(&self, mirror: &str, topics: &[String]) -> Result<()> {
        let request = FailbackMirrorTopicsRequest {
            mirror_name: mirror.into(),
            action: FailbackAction::Release as i8,
            topics: topics.iter().map(Str::from).collect(),
            ..Default::default()
        };
        match self.call_own(&request).await?.fenced_because {
            None => Ok(()),
            Some(reason) => Err(AdminError::Precondition(format!(
                "Nothing was released, because {reason}"
            ))),
        }
    }
}
