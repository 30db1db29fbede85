//! Reads what is left of the internal topics in parallel ranges, if the broker is distant.
//!
//! A range only saves requests. The follower takes a chunk only at its own position, and learns of
//! errors and of the end of a partition only from its own Fetch.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tarn_fetch::{Chunk, RangeEnd, RangeKey, RangeRead, RangeReader};
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::seam::DataPlane;
use tarn_mirror_source::source::PARALLEL_BYTES_MIN;
use tarn_types::NodeId;
use tarn_wire::Str;
use tokio::time::{Instant, timeout, timeout_at};

use super::Internal;
use crate::consistent::source_logs::SourceLogs;

/// How long a step waits for a pool to open. It goes on opening afterwards.
const OPEN_WAIT: Duration = Duration::from_secs(2);
/// A step takes chunks for this long, and up to this size.
const RECEIVE_WAIT: Duration = Duration::from_millis(250);
const RECEIVE_BYTES_MAX: usize = 16 << 20;
/// No read begins for this long after one was given up, which discards what was read ahead.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// A partition of an internal topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub topic: Internal,
    pub index: i32,
}

impl RangeKey for Partition {}

/// What one response has brought for a partition.
pub(super) struct Advance {
    pub partition: Partition,
    pub bytes: usize,
    /// From the position before the response to the one after it.
    pub offsets: Range<i64>,
    pub high_watermark: i64,
}

/// How much is left to read. Pure.
#[derive(Debug, Default)]
struct Estimate {
    unread: BTreeMap<Partition, Range<i64>>,
    /// Of the latest responses only, because the oldest segments are compacted.
    bytes_per_offset: f64,
    /// When a backlog was found, and the bytes that were read since.
    progress: Option<(Instant, u64)>,
}

impl Estimate {
    fn advance(&mut self, advances: &[Advance], now: Instant) {
        let mut bytes = 0;
        let mut offsets = 0.0;
        for advance in advances {
            let unread = advance.offsets.end..advance.high_watermark;
            if unread.is_empty() {
                self.unread.remove(&advance.partition);
            } else {
                self.unread.insert(advance.partition, unread);
            }
            bytes += advance.bytes as u64;
            offsets += advance.offsets.end.abs_diff(advance.offsets.start) as f64;
        }
        if offsets > 0.0 {
            self.bytes_per_offset = bytes as f64 / offsets;
        }
        self.progress = match self.progress {
            _ if self.unread.is_empty() => None,
            Some((since, read)) => Some((since, read + bytes)),
            None => Some((now, 0)),
        };
    }

    fn bytes<'a>(&self, unread: impl Iterator<Item = &'a Range<i64>>) -> u64 {
        let offsets: f64 = unread.map(|it| it.end.abs_diff(it.start) as f64).sum();
        (offsets * self.bytes_per_offset) as u64
    }

    fn describe(&self, now: Instant) -> Option<String> {
        let left = self.bytes(self.unread.values());
        let (since, read) = self.progress?;
        if left < PARALLEL_BYTES_MIN || read == 0 {
            return None;
        }
        let seconds = ((now - since).as_secs_f64() * left as f64 / read as f64).ceil();
        let megabytes = left / 1_000_000;
        Some(format!("about {megabytes} MB and {seconds} s remain"))
    }
}

/// The reads of one follower. They continue between its steps.
pub(in crate::consistent) struct Backlogs {
    data: Arc<dyn DataPlane>,
    mirror: Str,
    estimate: Estimate,
    readers: VecDeque<RangeReader<Partition>>,
    reading: BTreeSet<Partition>,
    /// These outlast an interrupted step, because the next chunks are useless without them.
    received: Vec<(Partition, Chunk)>,
    paused_until: Option<Instant>,
}

impl Backlogs {
    pub(in crate::consistent) fn new(data: Arc<dyn DataPlane>, mirror: Str) -> Backlogs {
        Backlogs {
            data,
            mirror,
            estimate: Estimate::default(),
            readers: VecDeque::new(),
            reading: BTreeSet::new(),
            received: Vec::new(),
            paused_until: None,
        }
    }

    /// Ends all reads, and frees their memory.
    pub(in crate::consistent) fn clear(&mut self) {
        self.estimate = Estimate::default();
        self.received.clear();
        self.readers.clear();
        self.reading.clear();
    }

    /// The size and duration of what is left, if that is much.
    pub(in crate::consistent) fn describe(&self) -> Option<String> {
        self.estimate.describe(Instant::now())
    }

    pub(super) fn is_reading(&self) -> bool {
        !self.reading.is_empty() || !self.received.is_empty()
    }

    pub(super) fn has(&self, partition: Partition) -> bool {
        self.reading.contains(&partition) || self.received.iter().any(|it| it.0 == partition)
    }

    pub(super) fn advance(&mut self, advances: &[Advance]) {
        self.estimate.advance(advances, Instant::now());
    }

    /// Leaves a partition to the follower's own Fetch.
    pub(super) fn give_up(&mut self, partition: Partition) {
        self.paused_until = Some(Instant::now() + FAILURE_PAUSE);
        self.reading.remove(&partition);
        for reader in &mut self.readers {
            reader.retain(|it| *it != partition);
        }
    }

    /// Starts to read from each broker that is distant and has much left.
    pub(super) async fn start(&mut self, logs: &SourceLogs) {
        // Ranges could fill the link that a throttle protects.
        if self.data.is_throttled(&self.mirror) {
            self.readers.clear();
            self.reading.clear();
            return;
        }
        if self.paused_until > Some(Instant::now()) {
            return;
        }
        let mut led: BTreeMap<NodeId, BTreeMap<Partition, Range<i64>>> = BTreeMap::new();
        for (partition, unread) in &self.estimate.unread {
            if !self.has(*partition)
                && let Some(leader) = logs.leader(&partition.topic.name(), partition.index)
            {
                let of_leader = led.entry(leader).or_default();
                of_leader.insert(*partition, unread.clone());
            }
        }
        let mut opening = Vec::new();
        for (leader, unread) in led {
            let bytes = self.estimate.bytes(unread.values());
            if bytes < PARALLEL_BYTES_MIN {
                continue;
            }
            let Some(pool) = self.data.pool(&self.mirror, leader) else {
                continue;
            };
            opening.push(async move {
                let is_open = timeout(OPEN_WAIT, pool.open(bytes)).await.ok()?;
                if !is_open {
                    return None;
                }
                let broker = logs.broker(leader).await?;
                let mut reader = RangeReader::new(pool);
                let mut partitions = Vec::new();
                for (partition, offsets) in unread {
                    let topic = partition.topic.name();
                    let epoch = broker.leader_epoch(&topic, partition.index);
                    let read = RangeRead::new(topic, partition.index, epoch, offsets);
                    reader.add(partition, read);
                    partitions.push(partition);
                }
                Some((reader, partitions))
            });
        }
        let opened = join_all(opening).await;
        for (reader, partitions) in opened.into_iter().flatten() {
            self.readers.push_back(reader);
            self.reading.extend(partitions);
        }
    }

    /// The received chunks, in the order of each partition.
    pub(super) fn take_received(&mut self) -> Vec<(Partition, Chunk)> {
        std::mem::take(&mut self.received)
    }

    /// Receives the chunks for one step. Cancel safe.
    pub(super) async fn receive(&mut self) {
        let deadline = Instant::now() + RECEIVE_WAIT;
        let mut bytes: usize = self.received.iter().map(|it| it.1.records.len()).sum();
        while !self.reading.is_empty() && bytes < RECEIVE_BYTES_MAX {
            let Ok(next) = timeout_at(deadline, next_of_any(&mut self.readers)).await else {
                break;
            };
            match next {
                Some((partition, Ok(chunk))) => {
                    bytes += chunk.records.len();
                    self.received.push((partition, chunk));
                }
                Some((partition, Err(RangeEnd::Complete))) => _ = self.reading.remove(&partition),
                Some((partition, Err(_))) => self.give_up(partition),
                None => self.reading.clear(),
            }
        }
    }
}

/// `None` once no reader has a read left. Cancel safe.
async fn next_of_any(
    readers: &mut VecDeque<RangeReader<Partition>>,
) -> Option<(Partition, Result<Chunk, RangeEnd>)> {
    while !readers.is_empty() {
        // A reader sends requests only while it is polled, so each goes first in turn.
        readers.rotate_left(1);
        let mut waits = Vec::new();
        for reader in readers.iter_mut() {
            waits.push(Box::pin(reader.next()));
        }
        let (next, index, _) = select_all(waits).await;
        if next.is_some() {
            return next;
        }
        readers.remove(index);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance(index: i32, bytes: usize, offsets: Range<i64>, high_watermark: i64) -> Advance {
        let topic = Internal::Offsets;
        Advance {
            partition: Partition { topic, index },
            bytes,
            offsets,
            high_watermark,
        }
    }

    #[test]
    fn a_backlog_is_estimated_from_the_latest_responses() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut estimate = Estimate::default();
        // A compacted segment, and a partition that did not fit in the response.
        let first = [
            advance(0, 1_000, 0..9_000_000, 9_500_000),
            advance(1, 0, 0..0, 320_000),
        ];
        estimate.advance(&first, at(0));
        assert_eq!(estimate.describe(at(0)), None);
        estimate.advance(&[advance(1, 2_000_000, 0..20_000, 320_000)], at(1));
        let text = estimate.describe(at(1));
        assert_eq!(text.as_deref(), Some("about 80 MB and 40 s remain"));
        let rest = [
            advance(0, 50_000_000, 9_000_000..9_500_000, 9_500_000),
            advance(1, 30_000_000, 20_000..320_000, 320_000),
        ];
        estimate.advance(&rest, at(2));
        assert!(estimate.unread.is_empty() && estimate.progress.is_none());
    }
}
