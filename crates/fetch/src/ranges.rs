//! Reads partitions of one broker over all connections of a pool, and delivers each in order.
//!
//! A large backlog is split into ranges, and small ones share a request. The reader handles no
//! error: anything unusual ends the read of that partition, and its user continues with ordinary
//! fetches.

#[cfg(test)]
mod link_tests;
mod memory;
mod order;
mod plan;
mod request;
mod waste;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_client::REMOTE_READS_MAX;
use tarn_types::LeaderEpoch;
use tarn_wire::fetch_stream::FetchPartitionStart;
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use crate::live::LAG_MAX;
use crate::pool::ConnectionPool;
use crate::{CatchUpOrder, Throttle};
use memory::{Account, BUDGET, Reservation};
use order::{Candidate, Turn, Writes};
use plan::{Density, Discontinuous, Plan, Wanted};
use request::{Exchange, Part};
use waste::RangeSize;

const REQUEST_PARTITIONS_MAX: usize = 500;
/// Large batches can make a range of a live partition so many times as large as a full request.
const LIVE_ENLARGED_FACTOR: usize = 3;
/// How often a reader that waits for memory, a rate or a quota tries again.
const RETRY_EVERY: Duration = Duration::from_millis(25);
/// A read ends if it could not request anything for this long.
const STARVED_AFTER: Duration = Duration::from_secs(15);

/// Identifies a read for its user, and can slow it down.
pub trait RangeKey {
    /// Whether another range may be requested now.
    fn may_request(&self) -> bool {
        true
    }

    /// Counts bytes when they are requested, and any excess when it arrives.
    fn count(&self, _bytes: usize) {}

    /// The throttles that it shares with fetchers and other reads.
    fn throttles(&self) -> Vec<Arc<Throttle>> {
        Vec::new()
    }

    /// So many received bytes were of no use.
    fn discarded(&self, _bytes: usize) {}
}

impl RangeKey for usize {}

impl<K: RangeKey> RangeKey for Arc<K> {
    fn may_request(&self) -> bool {
        K::may_request(self)
    }

    fn count(&self, bytes: usize) {
        K::count(self, bytes);
    }

    fn throttles(&self) -> Vec<Arc<Throttle>> {
        K::throttles(self)
    }

    fn discarded(&self, bytes: usize) {
        K::discarded(self, bytes);
    }
}

/// What to read from one partition.
#[derive(Clone, Debug)]
pub struct RangeRead {
    /// The topic's name.
    pub topic: Str,
    /// Its ID at the broker, if known.
    pub topic_id: Option<Uuid>,
    /// The partition's number.
    pub partition: i32,
    /// The broker rejects the read in any other epoch, unless this is none.
    pub leader_epoch: LeaderEpoch,
    /// The offsets to read.
    pub offsets: Range<i64>,
    /// The leader epoch of the batch before them, or none.
    pub last_epoch: LeaderEpoch,
    /// The offsets below this one are known to be in the broker's remote storage.
    pub local_start: Option<i64>,
    /// The end moves with the broker's, and the read is complete when little is left.
    pub follows: bool,
    /// It lacks only recent records, as far as is known before the first response.
    pub is_live: bool,
    /// The broker was known to have the right log at this time. The read ends unless the pool has
    /// been open since.
    pub confirmed_at: Instant,
}

impl RangeRead {
    /// Reads fixed offsets of a topic, by its name. The pool must be open already.
    pub fn new(
        topic: Str,
        partition: i32,
        leader_epoch: LeaderEpoch,
        offsets: Range<i64>,
    ) -> RangeRead {
        RangeRead {
            topic,
            topic_id: None,
            partition,
            leader_epoch,
            offsets,
            last_epoch: LeaderEpoch::NONE,
            local_start: None,
            follows: false,
            is_live: false,
            confirmed_at: Instant::now(),
        }
    }
}

/// The settings of all requests of a reader.
#[derive(Clone, Copy, Debug)]
pub struct RangeOptions {
    /// Whether records end at the last stable offset.
    pub read_committed: bool,
    /// How long the broker may wait, such as for remote storage.
    pub wait_ms: i32,
    /// The largest response, unless its first batch is larger.
    pub response_bytes_max: i32,
    /// Which partitions go first if there are not enough connections for all.
    pub order: CatchUpOrder,
}

/// The next batches of a partition. They count against the memory limit until this is dropped.
#[derive(Debug)]
pub struct Chunk {
    /// Whole batches. Their CRCs are not checked, and the first may begin below `offsets`.
    pub records: Bytes,
    /// From the end of the previous chunk to the end of the last batch.
    pub offsets: Range<i64>,
    /// The fields of their response, with the highest watermark of any response so far.
    pub start: FetchPartitionStart,
    /// The broker's high watermark was not above that one at this time.
    pub sent: Instant,
    _memory: Reservation,
}

/// Why a read has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeEnd {
    /// Its offsets were delivered.
    Complete,
    /// The pool was closed, or nothing could be requested for a long time.
    Unavailable,
    /// The broker returned this error for the partition.
    Rejected(ErrorCode),
    /// The broker returned no usable batch.
    NoRecords,
    /// The broker's log does not provably continue what was delivered.
    Discontinuous,
}

struct ActiveRead<K> {
    key: K,
    read: RangeRead,
    plan: Plan<(FetchPartitionStart, Reservation)>,
    /// When it was added, or last had a response with records.
    served_at: Instant,
    high_watermark: i64,
    /// It goes before backlogs, also those of other readers.
    is_live: bool,
    /// When the latest request with a response was sent.
    sent: Instant,
}

/// See the module.
pub struct RangeReader<K> {
    /// A change applies from the next request.
    pub options: RangeOptions,
    pool: ConnectionPool,
    memory: Account,
    remote_reads: Arc<Semaphore>,
    reads: BTreeMap<u64, ActiveRead<K>>,
    reads_added: u64,
    requests: JoinSet<Option<Exchange>>,
    requests_sent: u64,
    /// The reads that may have a chunk.
    arrived: BTreeSet<u64>,
    ended: VecDeque<(K, RangeEnd)>,
    /// Of the last chunk. It stands in for partitions that have had none.
    density: Density,
}

impl<K: RangeKey + Clone> RangeReader<K> {
    /// A reader without partitions. Several can share a pool.
    pub fn new(pool: ConnectionPool) -> RangeReader<K> {
        RangeReader {
            options: RangeOptions {
                read_committed: false,
                wait_ms: 1_000,
                response_bytes_max: i32::MAX,
                order: CatchUpOrder::RoundRobin,
            },
            pool,
            memory: Account::new(&BUDGET),
            remote_reads: Arc::new(Semaphore::new(REMOTE_READS_MAX)),
            reads: BTreeMap::new(),
            reads_added: 0,
            requests: JoinSet::new(),
            requests_sent: 0,
            arrived: BTreeSet::new(),
            ended: VecDeque::new(),
            density: Density::GUESS,
        }
    }

    /// Adds a read.
    pub fn add(&mut self, key: K, read: RangeRead) {
        let mut plan = Plan::new(read.offsets.clone(), read.last_epoch);
        plan.follows = read.follows;
        let active = ActiveRead {
            key,
            plan,
            served_at: Instant::now(),
            high_watermark: -1,
            is_live: read.is_live && self.options.order == CatchUpOrder::SmallLagFirst,
            sent: read.confirmed_at,
            read,
        };
        self.reads_added += 1;
        self.reads.insert(self.reads_added, active);
    }

    /// Drops the other reads, with all that was received for them.
    pub fn retain(&mut self, mut keep: impl FnMut(&K) -> bool) {
        self.reads.retain(|_, it| keep(&it.key));
        self.ended.retain(|(key, _)| keep(key));
    }

    /// Drops the reads that lose little by it. The broker would send too much of the others again.
    pub fn abandon_large_reads(&mut self) {
        let is_cheap = |_: &u64, it: &mut ActiveRead<K>| it.plan.is_cheap_to_abandon();
        for (_, active) in self.reads.extract_if(.., is_cheap) {
            active.key.discarded(active.plan.pending_bytes());
        }
    }

    /// The next chunk of any read, or its end. `None` if no read is left. Cancel safe.
    pub async fn next(&mut self) -> Option<(K, Result<Chunk, RangeEnd>)> {
        let pool = self.pool.clone();
        loop {
            let changed = pool.changed();
            let mut should_dispatch = self.arrived.is_empty() && self.ended.is_empty();
            while let Some(joined) = self.requests.try_join_next() {
                self.receive(joined);
                should_dispatch = true;
            }
            if should_dispatch {
                self.dispatch();
            }
            if let Some((key, end)) = self.ended.pop_front() {
                return Some((key, Err(end)));
            }
            if !self.arrived.is_empty() {
                match self.pop() {
                    Some((key, chunk)) => return Some((key, Ok(chunk))),
                    None => continue,
                }
            }
            if self.reads.is_empty() {
                // They end within their timeout. Aborting them would close their connections.
                self.requests.detach_all();
                return None;
            }
            tokio::select! {
                biased;
                Some(joined) = self.requests.join_next() => self.receive(joined),
                () = changed => {}
                () = tokio::time::sleep(RETRY_EVERY) => {}
            }
        }
    }

    fn end(&mut self, id: u64, end: RangeEnd) {
        self.ended
            .extend(self.reads.remove(&id).map(|it| (it.key, end)));
    }

    fn pop(&mut self) -> Option<(K, Chunk)> {
        while let Some(id) = self.arrived.pop_first() {
            let Some(active) = self.reads.get_mut(&id) else {
                continue;
            };
            let popped = active.plan.pop();
            let discarded = active.plan.waste.take_discarded();
            self.pool
                .discarded(discarded, active.plan.waste.is_uneven());
            active.key.discarded(discarded);
            match popped {
                Ok(None) => {}
                Err(Discontinuous) => self.end(id, RangeEnd::Discontinuous),
                Ok(Some(next)) => {
                    self.arrived.insert(id);
                    self.density = active.plan.density.unwrap_or(self.density);
                    let (mut start, memory) = next.tag;
                    start.high_watermark = active.high_watermark;
                    let chunk = Chunk {
                        records: next.records,
                        offsets: next.offsets,
                        start,
                        sent: active.sent,
                        _memory: memory,
                    };
                    return Some((active.key.clone(), chunk));
                }
            }
        }
        None
    }

    fn receive(&mut self, joined: Result<Option<Exchange>, JoinError>) {
        // Closing the pool ends all reads.
        let Ok(Some(exchange)) = joined.inspect_err(|_| self.pool.close()) else {
            return;
        };
        for (position, part) in exchange.parts.into_iter().enumerate() {
            let id = part.id;
            let Some(active) = self.reads.get_mut(&id) else {
                continue;
            };
            if exchange.is_throttled && part.records.is_empty() {
                active.plan.cancel(&part.wanted);
                continue;
            }
            let is_next = part.wanted.is_next;
            let received = active.receive(part, exchange.sent, self.options.read_committed);
            let is_preferred = self.options.order == CatchUpOrder::SmallLagFirst;
            let lag = active.writes().live_lag().filter(|_| is_preferred);
            active.is_live = lag.is_some();
            if let Some(lag) = lag {
                let lag = lag + exchange.sent.elapsed();
                self.pool.observe_live(lag);
                active.report_lateness(lag);
            }
            match received {
                Ok(()) => self.arrived.extend([id]),
                // Only the first partition of a request is sure to get a batch.
                Err(RangeEnd::NoRecords) if position > 0 => {}
                Err(RangeEnd::NoRecords) if !is_next => active.plan.back_off(),
                Err(end) => self.end(id, end),
            }
        }
    }

    /// Ends the reads that are over, and sends a request on each idle connection.
    fn dispatch(&mut self) {
        let open_since = self.pool.open_since();
        let remaining = |it: &ActiveRead<K>| it.plan.remaining_bytes(self.density);
        let backlog = self
            .reads
            .values()
            .map(remaining)
            .fold(0, usize::saturating_add);
        let live = self.reads.values().filter(|it| it.is_live);
        let live_backlog = live.map(remaining).fold(0, usize::saturating_add);
        // Leaves room for the margin of a range.
        let configured = self.options.response_bytes_max.unsigned_abs() as usize / 8 * 7;
        let bytes = self.pool.request_bytes(backlog).min(configured);
        let full_bytes = self.pool.full_request_bytes().min(configured);
        let size = RangeSize {
            bytes,
            full_bytes,
            bytes_max: self.pool.enlarged_request_bytes().min(configured),
            is_live: false,
        };
        let live_size = RangeSize {
            bytes: self.pool.request_bytes(live_backlog).min(configured),
            full_bytes,
            bytes_max: (full_bytes * LIVE_ENLARGED_FACTOR).min(configured),
            is_live: true,
        };
        let is_crowded = self.pool.is_crowded();
        let now = Instant::now();
        self.reads.retain(|id, active| {
            // After a lost packet, a fetcher's one connection would take long to catch up.
            let stays = is_crowded && active.is_live;
            let end = active.end(open_since, backlog < bytes && !stays, now);
            // What has arrived is delivered first, unless the broker may have changed.
            let end = end.filter(|&it| it != RangeEnd::Complete || !self.arrived.contains(id));
            self.ended.extend(end.map(|end| (active.key.clone(), end)));
            end.is_none()
        });
        while self.pool.has_idle() {
            let parts = self.next_parts(size, live_size);
            let open_since = open_since.filter(|_| !parts.is_empty());
            let Some(leased) = open_since.and_then(|since| self.pool.take(since)) else {
                return;
            };
            for part in &parts {
                if let Some(active) = self.reads.get_mut(&part.id) {
                    active.plan.requested(&part.wanted);
                    let bytes = part.wanted.counted_bytes();
                    active.count(bytes);
                    let rate = &self.pool.shared_rate;
                    rate.count_range(bytes as u64, active.is_live, now);
                }
            }
            self.requests_sent += 1;
            let request = request::fetch(self.pool.clone(), leased, parts, self.options);
            self.requests.spawn(request);
        }
    }

    /// The ranges of the next request. Those that are needed soonest go first. A live partition
    /// would wait for the whole response, so it shares no request with a backlog.
    fn next_parts(&self, size: RangeSize, live_size: RangeSize) -> Vec<Part> {
        let turn = Turn::new(self.options.order, self.requests_sent);
        let serves_backlogs = (turn.is_for_oldest || self.pool.has_idle_for_backlogs())
            && self.pool.shared_rate.admits_range(Instant::now());
        let mut candidates: Vec<(u64, &ActiveRead<K>, Wanted)> = Vec::new();
        for (&id, active) in &self.reads {
            let wanted = if active.is_live {
                active.plan.wanted(live_size, self.density)
            } else {
                let wanted = active.plan.wanted(size, self.density);
                wanted.filter(|_| serves_backlogs)
            };
            candidates.extend(wanted.map(|wanted| (id, active, wanted)));
        }
        candidates.sort_by_key(|(_, active, wanted)| {
            let candidate = Candidate {
                is_live: active.is_live,
                depth: wanted.depth,
                remaining_bytes: active.plan.remaining_bytes(self.density),
            };
            (turn.rank(&candidate), active.served_at)
        });
        let mut parts = Vec::new();
        let mut named = BTreeSet::new();
        let mut total = 0;
        let mut is_for_live = None;
        for (id, active, wanted) in candidates {
            if is_for_live.is_some_and(|it| it != active.is_live) {
                continue;
            }
            let room = if active.is_live { live_size } else { size };
            let is_full =
                total + wanted.bytes > room.bytes || parts.len() == REQUEST_PARTITIONS_MAX;
            if is_full && !parts.is_empty() {
                break;
            }
            let is_remote = Some(wanted.offsets.start) < active.read.local_start;
            let remote_read = is_remote.then(|| self.remote_reads.clone().try_acquire_owned());
            if active.may_request()
                && let Ok(remote_read) = remote_read.transpose()
                && let Some(memory) = self.memory.reserve(wanted.bytes, wanted.is_next)
                && named.insert((&*active.read.topic, active.read.partition))
            {
                total += wanted.bytes;
                is_for_live = Some(active.is_live);
                parts.push(Part {
                    id,
                    read: active.read.clone(),
                    wanted,
                    memory,
                    remote_read,
                    start: None,
                    records: Vec::new(),
                    has_diverged: false,
                });
            }
        }
        parts
    }
}

impl<K: RangeKey> ActiveRead<K> {
    fn may_request(&self) -> bool {
        let now = Instant::now();
        let admits = |it: &Arc<Throttle>| it.admits(now) && (self.is_live || it.shared.admits(now));
        self.key.may_request() && self.key.throttles().iter().all(admits)
    }

    fn count(&self, bytes: usize) {
        let now = Instant::now();
        self.key.count(bytes);
        for throttle in self.key.throttles() {
            throttle.count(bytes as u64, now);
            throttle.shared.count_range(bytes as u64, self.is_live, now);
        }
    }

    /// Makes the backlogs under its throttles wait if this live partition is late.
    fn report_lateness(&self, lag: Duration) {
        let now = Instant::now();
        for throttle in self.key.throttles() {
            if lag >= LAG_MAX && throttle.is_reached(now) {
                throttle.shared.yield_for(LAG_MAX, now);
            }
        }
    }

    fn writes(&self) -> Writes {
        let remaining = &self.plan.remaining;
        Writes {
            elapsed: self.read.confirmed_at.elapsed(),
            written: remaining.end.saturating_sub(self.read.offsets.end),
            missing: remaining.end.saturating_sub(remaining.start),
        }
    }

    fn end(&self, open_since: Option<Instant>, may_return: bool, now: Instant) -> Option<RangeEnd> {
        let has_begun = self.plan.density.is_some();
        if self.plan.is_complete() {
            Some(RangeEnd::Complete)
        } else if open_since.is_none_or(|since| since > self.read.confirmed_at) {
            Some(RangeEnd::Unavailable)
        } else if self.plan.has_requests() {
            None
        } else if self.read.follows && has_begun && may_return {
            Some(RangeEnd::Complete)
        } else {
            (now - self.served_at > STARVED_AFTER).then_some(RangeEnd::Unavailable)
        }
    }

    fn receive(&mut self, part: Part, sent: Instant, read_committed: bool) -> Result<(), RangeEnd> {
        self.count(
            part.records
                .len()
                .saturating_sub(part.wanted.counted_bytes()),
        );
        let Some(start) = part.start else {
            self.plan.cancel(&part.wanted);
            return Err(RangeEnd::NoRecords);
        };
        if start.error_code != 0 {
            return Err(RangeEnd::Rejected(ErrorCode(start.error_code)));
        }
        if part.has_diverged {
            return Err(RangeEnd::Discontinuous);
        }
        self.sent = self.sent.max(sent);
        self.high_watermark = self.high_watermark.max(start.high_watermark);
        if self.read.follows {
            let end = match read_committed {
                true => start.last_stable_offset,
                false => start.high_watermark,
            };
            self.plan.remaining.end = self.plan.remaining.end.max(end);
        }
        let records = Bytes::from(part.records);
        let tag = (start, part.memory);
        if !self.plan.received(&part.wanted, &records, tag) && !part.wanted.offsets.is_empty() {
            return Err(RangeEnd::NoRecords);
        }
        self.served_at = Instant::now();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tarn_client::Connection;
    use tokio::time::advance;

    use super::*;

    #[derive(Clone)]
    struct Throttled(Arc<Throttle>);

    impl RangeKey for Throttled {
        fn throttles(&self) -> Vec<Arc<Throttle>> {
            vec![self.0.clone()]
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_leaves_its_throttle_to_a_live_partition_that_is_late() {
        for (lag, backlog_continues) in [(LAG_MAX / 2, true), (LAG_MAX * 12, false)] {
            let pool = ConnectionPool::new(4, None, || Box::pin(async { None::<Connection> }));
            let mut reader = RangeReader::new(pool);
            reader.options.order = CatchUpOrder::SmallLagFirst;
            let key = Throttled(Throttle::new(1_000_000, Instant::now()));
            for is_live in [true, false] {
                let read = RangeRead::new("t".into(), 0, LeaderEpoch(0), 0..100);
                reader.add(key.clone(), RangeRead { is_live, ..read });
            }
            let live = &reader.reads[&1];
            let backlog = &reader.reads[&2];
            backlog.count(100_000);
            assert!(!live.may_request(), "the throttle is in debt");
            live.report_lateness(lag);
            advance(LAG_MAX / 2).await;
            assert!(live.may_request());
            assert_eq!(backlog.may_request(), backlog_continues);
            advance(LAG_MAX).await;
            assert!(backlog.may_request());
        }
    }
}
