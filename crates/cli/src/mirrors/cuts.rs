//! `--cut list|export|delete`: the records that mirrors cut from their logs and kept. A cut lies at
//! the broker that made it, so all brokers are asked, and one that is away is an error.
//!
//! Not here: reading cuts ([`export`]), and cuts that are not made yet ([`preview`]).

mod export;
pub(super) mod preview;
mod produce;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages as m;
use tarn_wire::messages::list_mirror_cuts_response::ListedCut;

use super::destination::Destination;
use super::options::Options;
use super::selection::Selection;
use super::table::table;
use super::{failure, patterns, report};
use crate::CliError;

/// Cuts in one request to delete.
const DELETED_AT_ONCE: usize = 1_000;

/// A cut, and the brokers that have a copy of it.
struct Kept {
    cut: ListedCut,
    brokers: Vec<NodeId>,
}

pub(super) async fn run(options: &Options, destination: &Destination) -> Result<(), CliError> {
    let action = options.own.value("cut").unwrap_or_default();
    check(options, action)?;
    let mut problems = Vec::new();
    let mut cuts = gather(options, destination, &mut problems).await?;
    choose(options, destination, &mut cuts, &mut problems).await?;
    let done = match action {
        "export" => export::run(options, destination, &cuts, &mut problems).await,
        "delete" => {
            delete(options, destination, &cuts, &mut problems).await;
            Ok(())
        }
        _ => {
            print_list(options, &cuts);
            Ok(())
        }
    };
    done.and(report_problems(&problems))
}

fn report_problems(problems: &[String]) -> Result<(), CliError> {
    problems.iter().for_each(|line| eprintln!("{line}"));
    problems.is_empty().then_some(()).ok_or(CliError::Partly)
}

fn check(options: &Options, action: &str) -> Result<(), CliError> {
    let has = |name| options.own.has(name);
    let is_chosen = has("id") || options.all_topics || !options.topics.is_empty();
    Err(CliError::failed(if action == "delete" && !is_chosen {
        "--cut delete needs --id, --topic or --all-topics"
    } else if action != "export" && has("to-topic") {
        "--to-topic is only valid with --cut export"
    } else if has("to-bootstrap-server") && !has("to-topic") {
        "--to-bootstrap-server is only valid with --to-topic"
    } else if has("to-command-config") && !has("to-bootstrap-server") {
        "--to-command-config is only valid with --to-bootstrap-server"
    } else {
        return Ok(());
    }))
}

/// The cuts of all brokers, by partition and then by time.
async fn gather(
    options: &Options,
    destination: &Destination,
    problems: &mut Vec<String>,
) -> Result<Vec<Kept>, CliError> {
    let alive = destination.brokers().await?;
    let (mut by_id, mut registered) = (BTreeMap::new(), BTreeSet::new());
    for &broker in &alive {
        let mut request = m::ListMirrorCutsRequest {
            mirror_name: options.mirror.as_deref().unwrap_or_default().into(),
            ..Default::default()
        };
        loop {
            let answer = destination.call_own_at(broker, &request).await;
            let missing = |e| problems.push(format!("Cuts of broker {broker} are missing: {e}"));
            let Ok(page) = answer.map_err(missing) else {
                break;
            };
            problems.extend(
                page.problems
                    .iter()
                    .map(|it| format!("Broker {broker}: {it}")),
            );
            registered.extend(page.broker_ids.into_iter().map(NodeId));
            for cut in page.cuts {
                let (id, brokers) = (cut.cut_id.clone(), Vec::new());
                by_id
                    .entry(id)
                    .or_insert(Kept { cut, brokers })
                    .brokers
                    .push(broker);
            }
            if page.next_cursor <= request.cursor {
                break;
            }
            request.cursor = page.next_cursor;
        }
    }
    for broker in registered.iter().filter(|it| !alive.contains(it)) {
        problems.push(format!("Cuts of broker {broker} are missing: it is away"));
    }
    let mut cuts: Vec<Kept> = by_id.into_values().collect();
    cuts.sort_by_cached_key(|Kept { cut, .. }| {
        (cut.topic_name.clone(), cut.partition_index, cut.cut_at_ms)
    });
    Ok(cuts)
}

/// Leaves the cuts that `--topic` and `--id` name.
async fn choose(
    options: &Options,
    destination: &Destination,
    cuts: &mut Vec<Kept>,
    problems: &mut Vec<String>,
) -> Result<(), CliError> {
    let names = cuts.iter().map(|it| it.cut.topic_name.as_str());
    let selection = Selection::of_records(&options.topics, names, destination).await?;
    // Cuts outlive their mirror and topic, so only a complete list proves a typo.
    if problems.is_empty() {
        if let Some(mirror) = options.mirror.as_ref().filter(|_| cuts.is_empty())
            && destination
                .list()
                .await?
                .iter()
                .all(|it| it.mirror != *mirror)
        {
            return Err(CliError::failed(failure::unknown_mirror(mirror)));
        }
        selection.check()?;
    }
    selection.print_warnings();
    cuts.retain(|it| selection.topics.contains(it.cut.topic_name.as_str()));
    if let Some(ids) = options.own.value("id") {
        let mut ids = BTreeSet::from_iter(patterns::comma_list(ids));
        cuts.retain(|it| ids.remove(it.cut.cut_id.as_str()));
        problems.extend(ids.iter().map(|id| format!("Cut '{id}' not found")));
    }
    Ok(())
}

fn print_list(options: &Options, cuts: &[Kept]) {
    if options.json {
        return println!("{:#}", cuts.iter().map(cut_json).collect::<Value>());
    }
    if cuts.is_empty() {
        return println!("No cuts found");
    }
    let heads = [
        "ID",
        "MIRROR",
        "TOPIC",
        "PARTITION",
        "OFFSETS",
        "RECORDS",
        "ABORTED",
        "OPEN",
        "MARKERS",
        "BYTES",
        "BROKERS",
        "TIME",
    ];
    let row = |Kept { cut, brokers }: &Kept| {
        let brokers: Vec<String> = brokers.iter().map(NodeId::to_string).collect();
        [
            cut.cut_id.to_string(),
            cut.mirror_name.to_string(),
            cut.topic_name.to_string(),
            cut.partition_index.to_string(),
            format!("{}-{}", cut.first_offset, cut.end_offset - 1),
            cut.record_count.to_string(),
            cut.aborted_count.to_string(),
            cut.open_count.to_string(),
            cut.marker_count.to_string(),
            cut.size_bytes.to_string(),
            brokers.join(","),
            report::utc(cut.cut_at_ms),
        ]
    };
    print!("{}", table(heads, cuts.iter().map(row)));
}

fn cut_json(Kept { cut, brokers }: &Kept) -> Value {
    json!({
        "id": cut.cut_id.as_str(),
        "mirror": cut.mirror_name.as_str(),
        "topic": cut.topic_name.as_str(),
        "topicId": cut.topic_id.to_string(),
        "partition": cut.partition_index,
        "firstOffset": cut.first_offset,
        "endOffset": cut.end_offset,
        "records": cut.record_count,
        "abortedRecords": cut.aborted_count,
        "openRecords": cut.open_count,
        "markers": cut.marker_count,
        "bytes": cut.size_bytes,
        "brokers": brokers.iter().map(|id| id.0).collect::<Value>(),
        "timeMs": cut.cut_at_ms,
        "reason": cut.reason.as_str(),
    })
}

async fn delete(
    options: &Options,
    destination: &Destination,
    cuts: &[Kept],
    problems: &mut Vec<String>,
) {
    let mut by_broker: BTreeMap<NodeId, Vec<Str>> = BTreeMap::new();
    for Kept { cut, brokers } in cuts {
        for broker in brokers {
            by_broker
                .entry(*broker)
                .or_default()
                .push(cut.cut_id.clone());
        }
    }
    let mut deleted = BTreeSet::new();
    for (broker, ids) in by_broker {
        for ids in ids.chunks(DELETED_AT_ONCE) {
            let request = m::DeleteMirrorCutsRequest {
                cut_ids: ids.to_vec(),
                ..Default::default()
            };
            match destination.call_own_at(broker, &request).await {
                Ok(answer) => deleted.extend(answer.deleted_ids.into_iter().map(String::from)),
                Err(e) => problems.push(format!("Failed to delete cuts at broker {broker}: {e}")),
            }
        }
    }
    match options.json {
        true => println!("{:#}", json!({"deleted": deleted})),
        false => println!("Deleted {} cut(s)", deleted.len()),
    }
}
