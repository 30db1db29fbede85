//! `--verify`: reads its options, and has the leaders compare their partitions with the source,
//! step by step. The tool has no credentials of the source, and sees no record.
//!
//! Not here: the comparison (`tarn_mirror::verify`), two directories (`offline`), and what is
//! printed (`report`).

mod coverage;
mod offline;
mod report;
mod scope;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tarn_mirror::verify::PASS_PARTITIONS_MAX;
use tarn_types::{NodeId, TimeMs};
use tarn_wire::messages::verify_mirror_request::VerifyTopic;
use tarn_wire::messages::verify_mirror_response::VerifiedPartition;
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Request, Str};
use tokio::task::JoinSet;

pub(super) use self::offline::run as offline;
pub(super) use self::report::Verified;
use super::destination::{Destination, call_own_on};
use super::options::Options;
use super::progress::Progress;
use super::report::PartitionRow;
use super::selection::choose;
use super::{loss, verbs};
use crate::CliError;

/// Offsets at the end of each partition that [`tails`] compares.
const TAIL_OFFSETS: i64 = 1_000;
/// Pause before partitions are taken to their new leaders.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often the comparison of one partition is begun.
const BEGINNINGS_MAX: u32 = 5;

/// Topic and partition.
type Key = (Str, i32);

/// Runs `--verify` at a cluster.
pub(super) async fn run(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    if options.own.has("continuous") {
        return continuous(options, destination, mirror).await;
    }
    let scope = scope::of(options, mirror)?;
    let mut rows = destination.describe(Some(mirror)).await?.rows;
    let chosen = choose(&options.topics, rows.iter().map(|row| row.topic.as_str()))?;
    rows.retain(|row| chosen.contains(&row.topic));
    let mut verified = compare(destination, &scope, rows).await?;
    if verified.partitions.iter().any(|it| it.error_code == 0) {
        let loss = loss::current(destination, mirror, &Vec::from_iter(chosen)).await;
        loss.notes
            .iter()
            .for_each(|note| eprintln!("Warning: {note}"));
        coverage::check_start(
            &mut verified,
            scope.from_offset,
            Some(TimeMs(scope.from_timestamp_ms)),
        );
        verified.extend(coverage::not_copied(loss, &options.topics));
    }
    match options.json {
        true => println!("{}", verified.json()),
        false => print!("{}", verified.table()),
    }
    verified.outcome()
}

/// Compares the last offsets that were copied of these topics, also after their failover.
pub(super) async fn tails(
    destination: &Destination,
    mirror: &str,
    topics: &[String],
) -> Result<Verified, CliError> {
    let scope = VerifyMirrorRequest {
        mirror_name: mirror.into(),
        tail_offsets: TAIL_OFFSETS,
        ..Default::default()
    };
    let topics = BTreeSet::from_iter(topics);
    let mut rows = destination.describe(Some(mirror)).await?.rows;
    rows.retain(|row| topics.contains(&row.topic));
    compare(destination, &scope, rows).await
}

async fn continuous(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    let keys = scope::continuous_keys(options)?;
    let set = keys
        .iter()
        .map(|(key, value)| (key.to_string(), verbs::SET, Some(value.clone())));
    destination.alter(mirror, set.collect()).await?;
    if options.json {
        println!("{}", serde_json::json!({"mirror": mirror, "set": keys}));
    } else if options.own.value("continuous") == Some("on") {
        println!("Mirror {mirror} is verified continuously; --describe shows the last result");
    } else {
        println!("Mirror {mirror} is no longer verified continuously");
    }
    Ok(())
}

/// A partition without a result.
#[derive(Default)]
struct Open {
    reason: String,
    beginnings: u32,
}

/// The state of one command.
struct Run<'a> {
    destination: &'a Destination,
    scope: &'a VerifyMirrorRequest,
    open: BTreeMap<Key, Open>,
    results: Vec<VerifiedPartition>,
    /// When a broker last worked for this command.
    last_step: Instant,
    progress: Progress,
}

/// Gives one result for each row. A partition whose leader goes is begun again at the next one.
async fn compare(
    destination: &Destination,
    scope: &VerifyMirrorRequest,
    mut rows: Vec<PartitionRow>,
) -> Result<Verified, CliError> {
    let (mirror, begun) = (scope.mirror_name.as_str(), Instant::now());
    let any = destination.cluster.any().await.map_err(CliError::failed)?;
    if any.versions().range(VerifyMirrorRequest::KEY).is_none() {
        return Err(CliError::failed(
            "The cluster cannot verify: it is no Tarn, or an older release",
        ));
    }
    if rows.is_empty() {
        return Err(CliError::Failed(format!(
            "Mirror {mirror} has no topics to verify"
        )));
    }
    let mut run = Run {
        destination,
        scope,
        open: rows.iter().map(|row| (key(row), Open::default())).collect(),
        results: Vec::new(),
        last_step: begun,
        progress: Progress::new("offsets"),
    };
    let timeout = Duration::from_millis(scope.timeout_ms as u64);
    loop {
        run.attempt(&rows).await?;
        if run.open.is_empty() || run.last_step.elapsed() >= timeout {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        // Without fresh leaders the old ones are asked again.
        if let Ok(description) = destination.describe(Some(mirror)).await {
            rows = description.rows;
        }
    }
    let left = run
        .open
        .into_iter()
        .map(|((topic, partition_index), open)| VerifiedPartition {
            topic,
            partition_index,
            error_code: ErrorCode::LEADER_NOT_AVAILABLE.0,
            error_message: Some(open.reason.into()),
            ..Default::default()
        });
    run.results.extend(left);
    Ok(Verified::new(run.results, begun.elapsed()))
}

fn key(row: &PartitionRow) -> Key {
    (row.topic.as_str().into(), row.partition)
}

type Steps = JoinSet<(NodeId, Result<VerifyMirrorResponse, CliError>)>;

impl Run<'_> {
    /// One pass at each leader, all at the same time.
    async fn attempt(&mut self, rows: &[PartitionRow]) -> Result<(), CliError> {
        let led = self.by_leader(rows);
        let mut steps = Steps::new();
        for (leader, keys) in &led {
            let topics = keys.chunk_by(|a, b| a.0 == b.0).map(|keys| VerifyTopic {
                name: keys[0].0.clone(),
                partitions: keys.iter().map(|key| key.1).collect(),
                ..Default::default()
            });
            let mut request = self.scope.clone();
            request.topics = topics.collect();
            self.ask(&mut steps, *leader, request);
        }
        let mut offsets = BTreeMap::new();
        while let Some(step) = steps.join_next().await {
            let (leader, step) = step.map_err(CliError::failed)?;
            let step = match step {
                Ok(step) => step,
                Err(error) => {
                    for key in &led[&leader] {
                        if let Some(open) = self.open.get_mut(key) {
                            open.reason = error.to_string();
                            open.beginnings += u32::from(offsets.contains_key(&leader));
                        }
                    }
                    continue;
                }
            };
            if !step.pass_id.is_zero() {
                let mut request = self.scope.clone();
                request.pass_id = step.pass_id;
                self.ask(&mut steps, leader, request);
                self.last_step = Instant::now();
            }
            offsets.insert(
                leader,
                [step.offsets_done, step.offsets_total, step.bytes_fetched],
            );
            let sum = |at: usize| {
                offsets
                    .values()
                    .fold(0u64, |sum, it| sum.saturating_add_signed(it[at]))
            };
            self.progress.of(sum(1)).set(sum(0));
            self.progress
                .say(format!("({})", indicatif::DecimalBytes(sum(2))));
            step.partitions
                .into_iter()
                .for_each(|result| self.take(result));
        }
        Ok(())
    }

    fn by_leader(&mut self, rows: &[PartitionRow]) -> BTreeMap<NodeId, Vec<Key>> {
        let mut led: BTreeMap<NodeId, Vec<Key>> = BTreeMap::new();
        for row in rows {
            let open = self.open.get_mut(&key(row));
            let Some(open) = open.filter(|it| it.beginnings < BEGINNINGS_MAX) else {
                continue;
            };
            let reason = row.error_message.as_deref();
            open.reason = reason.unwrap_or("no leader has compared it").into();
            if let Some(leader) = row.leader.known() {
                led.entry(leader).or_default().push(key(row));
            }
        }
        led.values_mut()
            .for_each(|keys| keys.truncate(PASS_PARTITIONS_MAX));
        led
    }

    fn ask(&self, steps: &mut Steps, leader: NodeId, request: VerifyMirrorRequest) {
        let cluster = self.destination.cluster.clone();
        steps.spawn(async move {
            match cluster.broker(leader).await {
                Ok(handle) => (leader, call_own_on(&handle, &request).await),
                Err(error) => (leader, Err(CliError::failed(error))),
            }
        });
    }

    fn take(&mut self, result: VerifiedPartition) {
        let key = (result.topic.clone(), result.partition_index);
        let Some(open) = self.open.get_mut(&key) else {
            return;
        };
        if result.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0 {
            open.reason = result.error_message.unwrap_or_default().into();
            open.beginnings += u32::from(result.start_offset >= 0);
        } else {
            self.open.remove(&key);
            self.results.push(result);
        }
    }
}
