//! How each cluster has been used since a failover: what was written to the partitions that this
//! broker leads, and what the polls of the source have found. The verdict depends on both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_client::PartitionKey;
use tarn_log::{LogError, PartitionLog};
use tarn_metadata::Image;
use tarn_metadata::failback::{Cutover, FailbackState};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::usage::SourceState;
use tarn_mirror_source::seam::{LogEndsByPartition, Reachability, Source, TopicAnswer};
use tarn_wire::messages::DescribeMirrorLossResponse;
use tarn_wire::{ApiKey, Str};
use tokio::time::timeout;

use super::known::{FAILED_BACK, SETTLED};
use super::markers::with_only_markers;
use super::{Led, Losses, Tracked, led, log_of, split_brain};
use crate::failback::has_returned;

/// How long one broker of the source may take to respond to a poll.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(4);
/// How long the search for missing topics may take. It waits for the brokers that are silent.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long a request waits for the source's current ends. A status waits two seconds in all.
const ENDS_WAIT_MAX: Duration = Duration::from_secs(1);
/// A source that has not responded to the polls of this period is awaited again.
const SIGHTING_VALID_MS: i64 = 30_000;
/// How long a request for the usage keeps the polls going, however old the failover is.
const REQUEST_VALID_MS: i64 = 600_000;
/// The size of one read of a local log. A batch that is larger is no marker.
const READ_BYTES: u64 = 4 << 10;
/// What follows the markers of this many reads counts as records.
const READS_MAX: usize = 256;

/// The result of the latest poll that got a response about a partition.
#[derive(Clone, Copy)]
pub(super) struct Sighting {
    /// Identifies the failover.
    change_offset: i64,
    at_ms: i64,
    state: SourceState,
}

/// Where the mirrored part of a log ends, and how many offsets are skipped after it.
#[derive(Clone, Copy)]
struct Failover {
    offset: i64,
    gap: i32,
}

/// Concludes a poll of one mirror. The source has returned the ends of the `settled` partitions.
pub(super) async fn observe(losses: &Losses, polled: &[Led], settled: &BTreeSet<MirrorPartition>) {
    let mirror = polled.first().map(|first| &first.partition.mirror);
    let Some(source) = mirror.and_then(|mirror| losses.refresher.source(mirror)) else {
        return;
    };
    let (present, others): (Vec<&Led>, Vec<&Led>) = polled
        .iter()
        .partition(|led| settled.contains(&led.partition));
    if !present.is_empty()
        && let Ok(Ok(versions)) = timeout(RESPONSE_WAIT_MAX, source.api_versions()).await
    {
        let state = match versions.has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS) {
            true => SourceState::Tarn,
            false => SourceState::Kafka,
        };
        note(losses, &present, state);
    }
    if let Ok(lacking) = timeout(SEARCH_WAIT_MAX, lacking(losses, &*source, others)).await {
        note(losses, &lacking, SourceState::LacksTopic);
    }
}

/// Whether a verdict has recently asked about the partition, and so may be waiting for its source.
pub(super) fn is_requested(losses: &Losses, partition: &MirrorPartition, now_ms: i64) -> bool {
    let all = losses.partitions.lock();
    let requested_ms = all.get(partition).and_then(|it| it.usage_requested_ms);
    requested_ms.is_some_and(|at_ms| now_ms - at_ms < REQUEST_VALID_MS)
}

fn note(losses: &Losses, partitions: &[&Led], state: SourceState) {
    let at_ms = losses.broker.now_ms();
    let mut all = losses.partitions.lock();
    for led in partitions {
        if let Some(tracked) = all.get_mut(&led.partition) {
            tracked.sighting = Some(Sighting {
                change_offset: led.member.change_offset,
                at_ms,
                state,
            });
        }
    }
}

/// Those of the `partitions` whose topic is known to be gone. They never get a final report.
async fn lacking<'a>(
    losses: &Losses,
    source: &dyn Source,
    mut partitions: Vec<&'a Led>,
) -> Vec<&'a Led> {
    let Some(first) = partitions.first() else {
        return partitions;
    };
    let expected_id = losses
        .broker
        .config(&first.partition.mirror)
        .source_cluster_id();
    let Ok(Ok(cluster)) = timeout(RESPONSE_WAIT_MAX, source.cluster()).await else {
        return Vec::new();
    };
    let ids = expected_id.zip(cluster.cluster_id);
    if ids.is_some_and(|(expected, found)| expected != found) {
        return partitions;
    }
    let mut names = Vec::from_iter(partitions.iter().map(|led| led.partition.topic.clone()));
    names.dedup();
    let responses = source.topics(names.clone()).await.unwrap_or_default();
    let responses = BTreeMap::from_iter(names.into_iter().zip(responses));
    partitions.retain(|led| match responses.get(&led.partition.topic) {
        Some(TopicAnswer::Absent) => true,
        Some(TopicAnswer::Present(topic)) => {
            let mirrored_id = led.member.source_topic_id;
            !mirrored_id.is_zero() && topic.id.is_some_and(|id| id != mirrored_id)
        }
        Some(TopicAnswer::Unknown(_)) | None => false,
    });
    partitions
}

/// The offsets from the first record after the failover to the end of the log. The failover's
/// markers and its gap precede that record. Blocks on disk.
fn written_offsets(log: &PartitionLog, failover: Failover) -> Result<i64, LogError> {
    let end = log.log_end_offset();
    let mut next = failover.offset;
    if next < log.local_start_offset() {
        // Whatever was deleted or uploaded counts as records, except for the gap.
        let gap_end = next.saturating_add(failover.gap.into());
        let first = if gap_end <= end { gap_end } else { next };
        return Ok(end - first);
    }
    for _ in 0..READS_MAX {
        if next >= end {
            return Ok(0);
        }
        let Some(slice) = log.read(next, READ_BYTES, end, false)? else {
            break;
        };
        let bytes = slice.read()?;
        for batch in tarn_records::batches(&bytes).map_while(Result::ok) {
            if batch.header.has_data() {
                return Ok(end - next);
            }
            next = batch.header.next_offset();
        }
    }
    Ok((end - next).max(0))
}

/// What the polls say about the source of one partition.
struct Polls<'a> {
    image: &'a Image,
    now_ms: i64,
    is_source_down: bool,
}

impl Polls<'_> {
    fn state(&self, led: &Led, tracked: &Tracked, written_offsets: i64) -> SourceState {
        let known = &tracked.known;
        if !led.has_failed_over(known) {
            return SourceState::Awaited;
        }
        let was_added_later = known.reported == SETTLED && known.source_end < 0;
        if was_added_later || has_returned(self.image, &led.partition.mirror, &led.partition.topic)
        {
            return SourceState::NotPolled;
        }
        if known.reported == FAILED_BACK {
            return SourceState::MirrorsBack;
        }
        let sighting = tracked.sighting.filter(|sighting| {
            sighting.change_offset == led.member.change_offset
                && self.now_ms - sighting.at_ms < SIGHTING_VALID_MS
        });
        // If only the source has more records, its second response shows whether it is in use.
        let is_undecided = written_offsets == 0
            && known.source_end > known.last_mirror_offset
            && tracked
                .examined
                .is_none_or(|examined| examined.change_offset != known.change_offset);
        match sighting.map(|sighting| sighting.state) {
            // Another cluster at the source's address does not make the source reachable.
            Some(SourceState::LacksTopic) => SourceState::LacksTopic,
            Some(state) if !self.is_source_down && !is_undecided => state,
            _ => SourceState::Awaited,
        }
    }
}

fn key_of(led: &Led) -> PartitionKey {
    (led.partition.topic.clone(), led.partition.partition)
}

impl Losses {
    /// Completes the rows of the partitions that have failed over.
    pub(crate) async fn add_usage(&self, mirror: &Str, table: &mut DescribeMirrorLossResponse) {
        let image = self.broker.image();
        let stopped = led(self, &image, |member| {
            member.stopped && member.mirror == *mirror
        });
        let (written, source_ends) = tokio::join!(
            self.written(&stopped),
            self.current_source_ends(&image, mirror, &stopped),
        );
        let growth = self.growth_since_reverts(mirror, &stopped, &source_ends);
        let growth = growth.await;
        let reachability = self.refresher.source(mirror).map(|it| it.reachability());
        let polls = Polls {
            image: &image,
            now_ms: self.broker.now_ms(),
            is_source_down: matches!(reachability, Some(Reachability::Unreachable { .. })),
        };
        let stopped = BTreeMap::from_iter(stopped.iter().map(|led| (key_of(led), led)));
        for topic in &mut table.topics {
            for row in &mut topic.partitions {
                let key = (topic.name.clone(), row.partition_index);
                row.source_state = SourceState::Awaited as i8;
                let Some(led) = stopped.get(&key) else {
                    continue;
                };
                row.written_offsets = written.get(&key).copied().unwrap_or(-1);
                row.current_source_end = source_ends.get(&key).copied().unwrap_or(-1);
                row.can_displace = log_of(self, &led.partition).is_none_or(|log| {
                    let config = log.config();
                    config.compact || config.retention_bytes >= 0
                });
                if let Some(tracked) = self.partitions.lock().get_mut(&led.partition) {
                    tracked.usage_requested_ms = Some(polls.now_ms);
                    let state = polls.state(led, tracked, row.written_offsets);
                    row.source_state = state as i8;
                    if matches!(state, SourceState::Kafka | SourceState::Tarn) {
                        row.source_growth = split_brain::offsets(tracked);
                    } else if let Some(offsets) = growth.get(&key) {
                        row.source_growth = *offsets;
                    }
                }
            }
        }
    }

    /// What the source has accepted since a failover has reverted a cutover. As after any failover,
    /// only the growth after its first response counts, and markers do not.
    async fn growth_since_reverts(
        &self,
        mirror: &str,
        stopped: &[Led],
        ends: &LogEndsByPartition,
    ) -> BTreeMap<PartitionKey, i64> {
        let image = self.broker.image();
        let mut ranges = BTreeMap::new();
        for led in stopped {
            let state = FailbackState::of(&image, mirror, &led.partition.topic);
            if let Some(&end) = ends.get(&key_of(led)).filter(|_| state.is_reverted())
                && let Some(tracked) = self.partitions.lock().get_mut(&led.partition)
            {
                tracked.reverted_end.take_if(|it| it.0 != state.since_ms);
                let (_, first) = *tracked.reverted_end.get_or_insert((state.since_ms, end));
                ranges.extend((first < end).then(|| (key_of(led), first..end)));
            }
        }
        let source = self.refresher.source(mirror);
        let Some(source) = source.filter(|_| !ranges.is_empty()) else {
            return BTreeMap::new();
        };
        let search = timeout(ENDS_WAIT_MAX, with_only_markers(&*source, ranges.clone()));
        for key in search.await.unwrap_or_default() {
            ranges.remove(&key);
        }
        BTreeMap::from_iter(ranges.into_iter().map(|(key, it)| (key, it.end - it.start)))
    }

    /// A partition whose log or failover cannot be read is omitted.
    async fn written(&self, stopped: &[Led]) -> BTreeMap<PartitionKey, i64> {
        let mut logs = Vec::new();
        for led in stopped {
            let known = self.known(&led.partition);
            let log = log_of(self, &led.partition).filter(|_| led.has_failed_over(&known));
            let failover = Failover {
                offset: known.last_mirror_offset.max(0),
                gap: led.member.offset_gap,
            };
            logs.extend(log.map(|log| (key_of(led), log, failover)));
        }
        blocking(move || {
            let mut written = BTreeMap::new();
            for (key, log, failover) in logs {
                if let Ok(offsets) = written_offsets(&log, failover) {
                    written.insert(key, offsets);
                }
            }
            written
        })
        .await
    }

    /// The source's ends of the topics that have had a cutover. The polls have ended by then, so
    /// only these show whether the source responds.
    async fn current_source_ends(
        &self,
        image: &Image,
        mirror: &str,
        stopped: &[Led],
    ) -> LogEndsByPartition {
        let mut names = Vec::from_iter(stopped.iter().map(|led| &led.partition.topic));
        names.dedup();
        names.retain(|topic| FailbackState::of(image, mirror, topic).cutover != Cutover::NotDone);
        let topics = Vec::from_iter(names.into_iter().map(|topic| (topic.clone(), None)));
        let source = self.refresher.source(mirror);
        let Some(source) = source.filter(|_| !topics.is_empty()) else {
            return LogEndsByPartition::new();
        };
        let ends = source.log_ends(topics, ENDS_WAIT_MAX).await;
        ends.unwrap_or_default()
    }
}
