//! What an add would truncate from each partition that already exists on the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde::Serialize;
use tarn_client::MetadataTopics;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::messages::PreviewMirrorCutsRequest;
use tarn_wire::messages::preview_mirror_cuts_request::CutQuestion;
use tarn_wire::messages::preview_mirror_cuts_response::CutPreview;
use tarn_wire::{ErrorCode, Str};

use crate::client::Admin;
use crate::error::AdminError;
use crate::format::known;

/// Partitions in one request; a broker takes no more.
const ASKED_AT_ONCE: usize = 512;
/// The same for partitions that a larger request has left no time for.
const RETRIED_AT_ONCE: usize = 64;

/// What an add would truncate from one partition. `None` means unknown.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedTruncation {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset to which the log would be truncated.
    pub first_offset: Option<i64>,
    /// The current log end offset.
    pub end_offset: Option<i64>,
    /// The number of records that would be removed.
    pub records: Option<i64>,
    /// The number of control records that would be removed.
    pub markers: Option<i64>,
    /// The size of both.
    pub bytes: Option<i64>,
    /// Why the log would be truncated.
    pub reason: String,
    /// Why the broker would not truncate it, such as missing consent.
    pub obstacle: Option<String>,
    /// Why the partition could not be previewed.
    pub error: Option<String>,
}

impl From<CutPreview> for PlannedTruncation {
    fn from(row: CutPreview) -> PlannedTruncation {
        PlannedTruncation {
            topic: row.topic_name.into(),
            partition: row.partition_index,
            first_offset: known(row.first_offset),
            end_offset: known(row.end_offset),
            records: known(row.record_count),
            markers: known(row.marker_count),
            bytes: known(row.size_bytes),
            reason: row.reason.into(),
            obstacle: row.obstacle.map(String::from),
            error: row.error_message.map(String::from),
        }
    }
}

/// What an add would truncate. It serializes as its partitions.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct TruncationPreview {
    /// Sorted by topic and partition.
    pub partitions: Vec<PlannedTruncation>,
    #[serde(skip)]
    problems: Vec<String>,
    #[serde(skip)]
    mirror: String,
}

impl TruncationPreview {
    /// The number of records that are known to be truncated.
    pub fn records(&self) -> i64 {
        self.partitions.iter().filter_map(|it| it.records).sum()
    }

    /// Fails if a partition could not be previewed, or would be blocked.
    pub fn outcome(&self) -> Result<(), AdminError> {
        let mut problems = self.problems.clone();
        let mut rows = self.partitions.iter();
        if rows.any(|row| row.obstacle.is_some() && row.records > Some(0)) {
            problems.push(format!(
                "This cluster has records that the source does not have. If they were written \
                 after a failover, return them to Kafka first: {}",
                Command::mirror(Subcommand::Failback, &self.mirror)
                    .on_all_topics()
                    .with("--dry-run")
            ));
        }
        for row in &self.partitions {
            let name = format!("{}-{}", row.topic, row.partition);
            problems.extend(
                row.error
                    .iter()
                    .map(|it| format!("{name} cannot be previewed: {it}")),
            );
            problems.extend(
                row.obstacle
                    .iter()
                    .map(|it| format!("{name} would be blocked: {it}")),
            );
        }
        AdminError::unless_empty(problems)
    }
}

impl Admin {
    /// Has the leaders of `topics` compare their logs with the source. Changes nothing.
    pub async fn preview_truncation(
        &self,
        mirror: &str,
        topics: &[String],
    ) -> Result<TruncationPreview, AdminError> {
        let mut problems = Vec::new();
        let by_leader = by_leader(self, topics, &mut problems).await?;
        let rows = ask(self, mirror, by_leader).await;
        let partitions = rows.into_iter().map(PlannedTruncation::from).collect();
        Ok(TruncationPreview {
            partitions,
            problems,
            mirror: mirror.into(),
        })
    }
}

async fn by_leader(
    admin: &Admin,
    topics: &[String],
    problems: &mut Vec<String>,
) -> Result<BTreeMap<NodeId, Vec<CutQuestion>>, AdminError> {
    let names = MetadataTopics::Names(topics.iter().map(Str::from).collect());
    let metadata = admin.cluster.metadata(&names).await;
    let mut by_leader: BTreeMap<NodeId, Vec<CutQuestion>> = BTreeMap::new();
    for topic in metadata?.topics {
        let name = topic.name.unwrap_or_default();
        match ErrorCode(topic.error_code) {
            ErrorCode::NONE | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
            code => problems.push(format!("{name} cannot be previewed: {}", code.message())),
        }
        for partition in topic.partitions {
            let of_leader = by_leader.entry(NodeId(partition.leader_id)).or_default();
            of_leader.push(CutQuestion {
                topic_name: name.clone(),
                partition_index: partition.partition_index,
                ..Default::default()
            });
        }
    }
    Ok(by_leader)
}

/// One row for each partition, sorted.
async fn ask(
    admin: &Admin,
    mirror: &str,
    by_leader: BTreeMap<NodeId, Vec<CutQuestion>>,
) -> Vec<CutPreview> {
    let progress = admin.events.progress("partitions compared");
    let total: usize = by_leader.values().map(Vec::len).sum();
    progress.of(total as u64).set(0);
    let done = AtomicUsize::new(0);
    let advance = |count: usize| {
        progress.set((done.fetch_add(count, Ordering::Relaxed) + count) as u64);
    };
    let mut leaders = Vec::new();
    for (leader, questions) in by_leader {
        leaders.push(ask_leader(admin, mirror, leader, questions, &advance));
    }
    let mut rows = join_all(leaders).await.concat();
    rows.sort_by_cached_key(|row| (row.topic_name.clone(), row.partition_index));
    rows
}

async fn ask_leader(
    admin: &Admin,
    mirror: &str,
    leader: NodeId,
    mut questions: Vec<CutQuestion>,
    advance: &(dyn Fn(usize) + Sync),
) -> Vec<CutPreview> {
    let request = |questions: &[CutQuestion]| PreviewMirrorCutsRequest {
        mirror_name: mirror.into(),
        partitions: questions.to_vec(),
        ..Default::default()
    };
    let mut rows = Vec::new();
    if questions.len() > RETRIED_AT_ONCE {
        for asked in questions.chunks(ASKED_AT_ONCE) {
            let response = admin.call_own_at(leader, &request(asked)).await;
            let mut compared = response.unwrap_or_default().partitions;
            compared.retain(|row| row.error_message.is_none());
            if compared.is_empty() {
                break;
            }
            advance(compared.len());
            rows.extend(compared);
        }
        let compared = BTreeSet::from_iter(
            rows.iter()
                .map(|row| (row.topic_name.clone(), row.partition_index)),
        );
        questions
            .retain(|asked| !compared.contains(&(asked.topic_name.clone(), asked.partition_index)));
    }
    // A broker that failed once is not waited for again.
    let mut failure = (!leader.is_known()).then(|| Str::from("it has no leader"));
    for questions in questions.chunks(RETRIED_AT_ONCE) {
        if failure.is_none() {
            match admin.call_own_at(leader, &request(questions)).await {
                Ok(response) => rows.extend(response.partitions),
                Err(e) => failure = Some(e.to_string().into()),
            }
        }
        if failure.is_some() {
            rows.extend(questions.iter().map(|asked| CutPreview {
                topic_name: asked.topic_name.clone(),
                partition_index: asked.partition_index,
                error_message: failure.clone(),
                ..Default::default()
            }));
        }
        advance(questions.len());
    }
    rows
}
