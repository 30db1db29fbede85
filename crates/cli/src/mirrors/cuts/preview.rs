//! `--add --dry-run`: what the add would cut from each partition that exists here, as its leader
//! finds it. Not here: which topics would join.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tarn_client::MetadataTopics;
use tarn_types::NodeId;
use tarn_wire::messages::PreviewMirrorCutsRequest;
use tarn_wire::messages::preview_mirror_cuts_request::CutQuestion;
use tarn_wire::messages::preview_mirror_cuts_response::CutPreview;
use tarn_wire::{ErrorCode, Str};

use crate::CliError;
use crate::mirrors::destination::Destination;
use crate::mirrors::options::Options;
use crate::mirrors::progress::Progress;
use crate::mirrors::report::number;
use crate::mirrors::table::table;

/// Partitions in one request; a broker takes no more.
const ASKED_AT_ONCE: usize = 64;

/// Prints the topics that would join and what they would lose. An error: a partition is not known,
/// or would not go on by itself.
pub(crate) async fn print(
    options: &Options,
    destination: &Destination,
    topics: &[String],
) -> Result<(), CliError> {
    let mut problems = Vec::new();
    let by_leader = by_leader(destination, topics, &mut problems).await?;
    let mirror = options.mirror.as_deref().unwrap_or_default();
    let rows = ask(destination, mirror, by_leader).await;
    if options.json {
        let partitions: Value = rows.iter().map(row_json).collect();
        println!("{:#}", json!({"topics": topics, "partitions": partitions}));
    } else {
        topics.iter().for_each(|topic| println!("{topic}"));
        if !rows.is_empty() {
            print!("\n{}", rows_table(&rows));
        }
    }
    for row in &rows {
        let name = format!("{}-{}", row.topic_name, row.partition_index);
        let unknown = row.error_message.iter();
        problems.extend(unknown.map(|why| format!("{name} cannot be previewed: {why}")));
        problems.extend(
            row.obstacle
                .iter()
                .map(|why| format!("{name} would not go on: {why}")),
        );
    }
    super::report_problems(&problems)
}

async fn by_leader(
    destination: &Destination,
    topics: &[String],
    problems: &mut Vec<String>,
) -> Result<BTreeMap<NodeId, Vec<CutQuestion>>, CliError> {
    let names = MetadataTopics::Names(topics.iter().map(Str::from).collect());
    let metadata = destination.cluster.metadata(&names).await;
    let mut by_leader: BTreeMap<NodeId, Vec<CutQuestion>> = BTreeMap::new();
    for topic in metadata.map_err(CliError::failed)?.topics {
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
    destination: &Destination,
    mirror: &str,
    by_leader: BTreeMap<NodeId, Vec<CutQuestion>>,
) -> Vec<CutPreview> {
    let progress = Progress::new("partitions compared");
    let total: usize = by_leader.values().map(Vec::len).sum();
    let mut rows: Vec<CutPreview> = Vec::new();
    for (leader, questions) in by_leader {
        // A broker that failed once is not waited for again.
        let mut failure = (!leader.is_known()).then(|| Str::from("it has no leader"));
        for questions in questions.chunks(ASKED_AT_ONCE) {
            progress.of(total as u64).set(rows.len() as u64);
            if failure.is_none() {
                let request = PreviewMirrorCutsRequest {
                    mirror_name: mirror.into(),
                    partitions: questions.to_vec(),
                    ..Default::default()
                };
                match destination.call_own_at(leader, &request).await {
                    Ok(answer) => rows.extend(answer.partitions),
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
        }
    }
    rows.sort_by_cached_key(|row| (row.topic_name.clone(), row.partition_index));
    rows
}

fn rows_table(rows: &[CutPreview]) -> String {
    let heads = [
        "TOPIC",
        "PARTITION",
        "LOG-END",
        "CUT-TO",
        "CUT-RECORDS",
        "CUT-MARKERS",
        "CUT-BYTES",
    ];
    let cells = |row: &CutPreview| {
        [
            row.topic_name.to_string(),
            row.partition_index.to_string(),
            number(row.end_offset),
            number(row.first_offset),
            number(row.record_count),
            number(row.marker_count),
            number(row.size_bytes),
        ]
    };
    table(heads, rows.iter().map(cells))
}

fn row_json(row: &CutPreview) -> Value {
    let known = |number: i64| (number >= 0).then_some(number);
    json!({
        "topic": row.topic_name.as_str(),
        "partition": row.partition_index,
        "firstOffset": known(row.first_offset),
        "endOffset": known(row.end_offset),
        "records": known(row.record_count),
        "markers": known(row.marker_count),
        "bytes": known(row.size_bytes),
        "reason": row.reason.as_str(),
        "obstacle": row.obstacle.as_deref(),
        "error": row.error_message.as_deref(),
    })
}
