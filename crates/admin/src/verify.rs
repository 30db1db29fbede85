//! Has the leaders compare their partitions with the source, step by step. The caller needs no
//! credentials for the source, and sees no record.

mod coverage;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::verify::{ALL_PPM, PASS_PARTITIONS_MAX};
use tarn_mirror_model::words::count;
use tarn_types::{NodeId, now_ms};
use tarn_wire::messages::verify_mirror_request::VerifyTopic;
use tarn_wire::messages::verify_mirror_response::VerifiedPartition;
use tarn_wire::messages::{VerifyMirrorRequest, VerifyMirrorResponse};
use tarn_wire::{ErrorCode, Str};
use tokio::task::JoinSet;

use crate::client::{Admin, call_own_on};
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::events::Progress;
use crate::retry::POLL;
use crate::topics::Topics;
use crate::verify_report::VerifyReport;

/// What each broker reads from the source by default.
const BYTES_PER_SECOND_DEFAULT: i64 = 100_000_000;
/// Offsets at the end of each partition that [`tails`] compares.
const TAIL_OFFSETS: i64 = 1_000;
/// Pause before partitions are taken to their new leaders.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long [`Admin::await_first_records`] waits.
const FIRST_RECORDS_WAIT: Duration = Duration::from_secs(5);
/// How often the comparison of one partition is begun.
const BEGINNINGS_MAX: u32 = 5;

/// Topic and partition.
type Key = (Str, i32);

/// Where the comparison of each partition begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerifyStart {
    /// At this offset.
    Offset(i64),
    /// This many offsets before the end.
    Tail(i64),
    /// At this time, in epoch ms.
    Time(i64),
}

/// What to compare, and how fast. The default compares everything.
#[derive(Debug, Clone, Default)]
pub struct VerifyOptions {
    /// `None` for the log start offset.
    pub from: Option<VerifyStart>,
    /// The share to compare, in millionths.
    pub sample_ppm: Option<i32>,
    /// What each broker reads from the source; -1 for no limit.
    pub bytes_per_second: Option<i64>,
    /// How long a partition without progress is retried.
    pub timeout: Option<Duration>,
    /// Allow for compaction whatever `cleanup.policy` says.
    pub compacted: bool,
}

impl VerifyOptions {
    /// The request that begins a pass, without topics.
    fn request(&self, mirror: &str) -> VerifyMirrorRequest {
        let mut request = VerifyMirrorRequest {
            mirror_name: mirror.into(),
            sample_ppm: self.sample_ppm.unwrap_or(ALL_PPM),
            bytes_per_second: self.bytes_per_second.unwrap_or(BYTES_PER_SECOND_DEFAULT),
            compacted: self.compacted,
            ..Default::default()
        };
        if let Some(timeout) = self.timeout {
            request.timeout_ms = timeout.as_millis().try_into().unwrap_or(i32::MAX);
        }
        match self.from {
            Some(VerifyStart::Offset(offset)) => request.from_offset = offset,
            Some(VerifyStart::Tail(offsets)) => request.tail_offsets = offsets,
            Some(VerifyStart::Time(ms)) => request.from_timestamp_ms = ms,
            None => {}
        }
        request
    }
}

/// Whether a partition is about to get its first records.
fn is_starting(row: &PartitionRow) -> bool {
    let is_copied = row
        .desired_state
        .is_none_or(|state| state == MirrorState::Mirroring);
    let is_empty = row.destination_offset <= row.tarn.log_start_offset.unwrap_or(0);
    is_copied && is_empty && row.lag != 0 && row.error_message.is_none()
}

impl Admin {
    /// Gives topics that were just added a few seconds to get records that can be compared.
    pub async fn await_first_records(
        &self,
        mirror: &str,
        topics: &Topics,
    ) -> Result<(), AdminError> {
        let began = Instant::now();
        while began.elapsed() < FIRST_RECORDS_WAIT {
            let rows = self.describe(Some(mirror)).await?.rows;
            let starting = rows.iter().filter(|row| is_starting(row));
            if topics
                .select(starting.map(|row| row.topic.as_str()))
                .topics
                .is_empty()
            {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Compares topics with their source. See [`VerifyReport::outcome`] for differences.
    pub async fn verify(
        &self,
        mirror: &str,
        topics: &Topics,
        options: &VerifyOptions,
    ) -> Result<VerifyReport, AdminError> {
        let scope = options.request(mirror);
        let mut rows = self.describe_existing(mirror).await?.rows;
        let chosen = topics.choose(rows.iter().map(|row| row.topic.as_str()), &self.events)?;
        rows.retain(|row| chosen.contains(&row.topic));
        let failed = rows.iter().filter(|it| it.state == MirrorState::Failed);
        let failed = BTreeSet::from_iter(failed.map(|it| (it.topic.clone(), it.partition)));
        let chosen = Vec::from_iter(chosen);
        let comparison = compare(self, &scope, rows);
        let (report, recent_loss) = coverage::read_during(self, mirror, &chosen, comparison).await;
        let mut report = report?;
        report.reject_uncopied(&failed);
        if report.partitions.iter().any(|it| it.error_code == 0) {
            let loss = match recent_loss {
                Some(loss) => loss,
                None => self.current_loss(mirror, &chosen).await,
            };
            loss.notes.iter().for_each(|note| self.events.warn(note));
            if scope.from_offset > 0 || scope.from_timestamp_ms > now_ms() {
                report.reject_start_past_end();
            }
            if scope.from_timestamp_ms >= 0 {
                self.warn_of_earlier_timestamps(&report);
            }
            report.extend(coverage::not_copied(loss, topics));
        }
        Ok(report)
    }

    /// A search by time finds neither an idle partition's records, nor new records that have old
    /// timestamps or none.
    fn warn_of_earlier_timestamps(&self, report: &VerifyReport) {
        let is_left_out = |it: &&VerifiedPartition| {
            it.error_code == 0 && it.end_offset > 0 && it.start_offset >= it.end_offset
        };
        let left_out = report.partitions.iter().filter(is_left_out).count();
        if left_out > 0 {
            self.events.warn(format!(
                "Nothing was compared in {}, because no record has a timestamp at or after \
                 --from. If producers set old timestamps or none, use --from -N",
                count(left_out, "partition")
            ));
        }
    }
}

/// Compares the last offsets that were copied of these topics, also after their failover.
pub(crate) async fn tails(
    admin: &Admin,
    mirror: &str,
    topics: &[String],
) -> Result<VerifyReport, AdminError> {
    let scope = VerifyMirrorRequest {
        mirror_name: mirror.into(),
        tail_offsets: TAIL_OFFSETS,
        ..Default::default()
    };
    let topics = BTreeSet::from_iter(topics);
    let mut rows = admin.describe(Some(mirror)).await?.rows;
    rows.retain(|row| topics.contains(&row.topic));
    compare(admin, &scope, rows).await
}

/// A partition without a result.
#[derive(Default)]
struct Open {
    reason: String,
    beginnings: u32,
}

/// The state of one command.
struct Run<'a> {
    admin: &'a Admin,
    scope: &'a VerifyMirrorRequest,
    open: BTreeMap<Key, Open>,
    results: Vec<VerifiedPartition>,
    /// When a broker last worked for this command.
    last_step: Instant,
    progress: Progress,
}

/// Gives one result for each row. A partition whose leader goes is begun again at the next one.
async fn compare(
    admin: &Admin,
    scope: &VerifyMirrorRequest,
    mut rows: Vec<PartitionRow>,
) -> Result<VerifyReport, AdminError> {
    let (mirror, begun) = (scope.mirror_name.as_str(), Instant::now());
    if rows.is_empty() {
        return Err(AdminError::Precondition(format!(
            "Mirror {mirror} has no topics to verify"
        )));
    }
    let mut run = Run {
        admin,
        scope,
        open: rows.iter().map(|row| (key(row), Open::default())).collect(),
        results: Vec::new(),
        last_step: begun,
        progress: admin.events.progress("offsets"),
    };
    let timeout = Duration::from_millis(scope.timeout_ms as u64);
    loop {
        run.attempt(&rows).await?;
        if run.open.is_empty() || run.last_step.elapsed() >= timeout {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
        // Without fresh leaders the old ones are asked again.
        if let Ok(description) = admin.describe(Some(mirror)).await {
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
    Ok(VerifyReport::new(run.results, begun.elapsed()))
}

fn key(row: &PartitionRow) -> Key {
    (row.topic.as_str().into(), row.partition)
}

type Steps = JoinSet<(NodeId, Result<VerifyMirrorResponse, AdminError>)>;

impl Run<'_> {
    /// One pass at each leader, all at the same time.
    async fn attempt(&mut self, rows: &[PartitionRow]) -> Result<(), AdminError> {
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
            let (leader, step) = step.map_err(AdminError::failed)?;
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
            self.progress.detail(format!("({} MB)", sum(2) / 1_000_000));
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
        let cluster = self.admin.cluster.clone();
        steps.spawn(async move {
            match cluster.broker(leader).await {
                Ok(handle) => (leader, call_own_on(&handle, &request).await),
                Err(error) => (leader, Err(error.into())),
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
