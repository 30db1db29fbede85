//! Serves the fetches of a follower. Its partitions stay watched between requests, so the work of a
//! request grows with the partitions that changed.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{
    FetchData, FetchParams, FetchRead, Limits, PARTITIONS_PER_TURN, ReplicaReader,
    goes_on_elsewhere, let_others_run,
};
use crate::in_sync::SessionClock;
use crate::partition::Partition;
use crate::purgatory::Waiter;
use crate::role::LeaderBounds;

/// A follower that waits for records is told of a higher high watermark or log start after this
/// time: records that come meanwhile bring it along.
const BOUNDS_NEWS_AFTER: Duration = Duration::from_millis(20);
/// The shortest such time for a mirror partition.
const MIRROR_BOUNDS_NEWS_AFTER: Duration = Duration::from_millis(100);
/// How long a mirror's next records may take after its pause of `mirror.fetch.linger.ms`.
const MIRROR_FETCH_TIME: Duration = Duration::from_millis(75);

/// Looking at all partitions again costs more with each one, so it then happens less often.
const LIFETIME_PER_PARTITION: Duration = Duration::from_millis(5);
const LIFETIME_MIN: Duration = Duration::from_millis(250);
const LIFETIME_MAX: Duration = Duration::from_secs(2);
/// How many lifetimes must fit in `replica.lag.time.max.ms`.
const LIFETIMES_PER_LAG_MAX: u32 = 10;
/// The longest time between two reads of all partitions while the metadata stays the same.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(30);

/// Waits for the mirror's next records, unless consumers are sent to followers.
fn mirror_bounds_news_after(linger: Duration, selects_by_rack: bool) -> Duration {
    match selects_by_rack {
        true => MIRROR_BOUNDS_NEWS_AFTER,
        false => MIRROR_BOUNDS_NEWS_AFTER.max(linger + MIRROR_FETCH_TIME),
    }
}

fn bounds_news_after(partition: &Partition) -> Duration {
    if !partition.is_guarded() {
        return BOUNDS_NEWS_AFTER;
    }
    mirror_bounds_news_after(
        partition.mirror_linger(),
        partition.shared().selects_by_rack,
    )
}

fn lifetime(partitions: usize, lag_max: Duration) -> Duration {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    let wanted = LIFETIME_PER_PARTITION * partitions;
    let allowed = lag_max / LIFETIMES_PER_LAG_MAX;
    wanted.min(allowed).clamp(LIFETIME_MIN, LIFETIME_MAX)
}

fn expiry(reads: &[FetchRead]) -> Instant {
    let lag_max = reads.first().map(|read| read.partition.shared().lag_max);
    Instant::now() + lifetime(reads.len(), lag_max.unwrap_or_default())
}

fn renew_every(partitions: usize) -> Duration {
    let partitions = u32::try_from(partitions).unwrap_or(u32::MAX);
    RENEW_EVERY_MAX.min(LIFETIME_PER_PARTITION * partitions)
}

fn metadata_changes(reads: &[FetchRead]) -> Option<u64> {
    let shared = reads.first()?.partition.shared();
    Some(shared.metadata_changes.load(Ordering::Acquire))
}

fn log_start(read: &FetchRead) -> i64 {
    read.partition.log().local_start_offset()
}

/// The partitions that one follower fetches. A request reads only those that signalled a change.
/// New metadata and moved log starts may not signal, so the caller must renew this when it has
/// expired. After an error or a divergence in a response, the caller must drop it.
#[derive(Debug)]
pub struct FollowerReads {
    replica: ReplicaReader,
    reads: Vec<FetchRead>,
    /// Has the indexes of the partitions that changed.
    waiter: Arc<Waiter>,
    /// The partitions that the next request reads even if they have not changed. May repeat some.
    due: Vec<u32>,
    /// How many at the start of `due` the last response has left out.
    left_out: usize,
    /// [`Entries::places`] between two requests, so that no request fills it for all partitions.
    places: Vec<Option<u32>>,
    /// The key of each partition's watch list entry.
    watch_keys: Vec<u32>,
    /// Keeps the follower in sync in the partitions that have not changed.
    clock: SessionClock,
    /// The log start of each partition at the last search for those that moved.
    log_starts: Vec<i64>,
    expires_at: Instant,
    /// When all partitions are read again at the latest.
    renew_at: Instant,
    /// The count of metadata changes when they were last read.
    metadata_changes: Option<u64>,
}

/// One partition of the response that is being built.
struct Entry {
    index: usize,
    data: FetchData,
    /// The partition has changed since `data` was read.
    is_stale: bool,
}

/// The partitions of a response, in the order in which they changed.
struct Entries {
    list: Vec<Entry>,
    /// By partition, its place in `list`.
    places: Vec<Option<u32>>,
    changed: Vec<u32>,
}

impl Entries {
    fn add_changed(&mut self) {
        let new_min = self.changed.len().saturating_sub(self.list.len());
        self.list.reserve(new_min);
        for index in self.changed.drain(..) {
            let index = index as usize;
            let place = *self.places[index].get_or_insert(self.list.len() as u32);
            match self.list.get_mut(place as usize) {
                Some(entry) => entry.is_stale = true,
                None => self.list.push(Entry {
                    index,
                    data: FetchData::default(),
                    is_stale: true,
                }),
            }
        }
    }

    fn take_from(&mut self, waiter: &Waiter) {
        waiter.take(&mut self.changed);
        self.add_changed();
    }
}

impl FollowerReads {
    /// All partitions count as changed, so the first response has them all, in this order.
    pub fn new(replica: ReplicaReader, reads: Vec<FetchRead>) -> Self {
        let waiter = Waiter::new(reads.len());
        let watch = |(index, read): (u32, &FetchRead)| {
            read.partition.follower_watchers().register(&waiter, index)
        };
        FollowerReads {
            replica,
            clock: SessionClock::new(Instant::now()),
            log_starts: reads.iter().map(log_start).collect(),
            expires_at: expiry(&reads),
            renew_at: Instant::now() + renew_every(reads.len()),
            metadata_changes: metadata_changes(&reads),
            due: (0..reads.len() as u32).collect(),
            left_out: 0,
            places: Vec::new(),
            watch_keys: (0..).zip(&reads).map(watch).collect(),
            reads,
            waiter,
        }
    }

    /// Whether [`Self::renew`] or [`Self::renew_moved_starts`] is due.
    pub fn is_expired(&self) -> bool {
        Instant::now() >= self.expires_at
    }

    /// Whether only [`Self::renew`] will do. New metadata may let the follower join an ISR.
    pub fn needs_full_renewal(&self) -> bool {
        Instant::now() >= self.renew_at || metadata_changes(&self.reads) != self.metadata_changes
    }

    /// Makes the next request read the partitions whose log start has moved.
    pub fn renew_moved_starts(&mut self) {
        for (index, read) in self.reads.iter().enumerate() {
            let start = log_start(read);
            if std::mem::replace(&mut self.log_starts[index], start) != start {
                self.due.push(index as u32);
            }
        }
        self.expires_at = expiry(&self.reads);
    }

    /// Makes the next request read all partitions. Those that the last response left out stay
    /// first. Those that it served stay last, so that their acknowledgements are noted first.
    pub fn renew(&mut self) {
        let mut is_served = vec![false; self.reads.len()];
        for &index in &self.due[self.left_out..] {
            is_served[index as usize] = true;
        }
        let idle = (0..self.reads.len() as u32).filter(|&index| !is_served[index as usize]);
        let served = self.due.split_off(self.left_out);
        self.due.extend(idle);
        self.due.extend(served);
        self.renew_at = Instant::now() + renew_every(self.reads.len());
        self.metadata_changes = metadata_changes(&self.reads);
        self.expires_at = expiry(&self.reads);
    }

    /// The partition with this index.
    pub fn partition(&self, index: usize) -> &Arc<Partition> {
        &self.reads[index].partition
    }

    /// Who fetches.
    pub fn replica(&self) -> ReplicaReader {
        self.replica
    }

    /// Changes the offsets, epochs or limit of one partition.
    pub fn update(&mut self, index: usize, change: impl FnOnce(&mut FetchRead)) {
        change(&mut self.reads[index]);
        self.due.push(index as u32);
    }

    /// Serves one request as [`super::fetch`] does, but returns only the partitions that changed,
    /// with their indexes. `stop` ends the wait. If the future is dropped, so must `self` be.
    pub async fn fetch(
        &mut self,
        params: &FetchParams,
        stop: impl Future<Output = ()>,
    ) -> Vec<(usize, FetchData)> {
        let received = Instant::now();
        let mut entries = Entries {
            list: Vec::new(),
            places: std::mem::take(&mut self.places),
            changed: std::mem::take(&mut self.due),
        };
        self.left_out = 0;
        entries.places.resize(self.reads.len(), None);
        entries.add_changed();
        entries.take_from(&self.waiter);
        // Before the reads, which report a truncation that comes in between. From the end, where
        // the partitions that moved last are: producers wait for those.
        for turn in entries.list.rchunks(PARTITIONS_PER_TURN) {
            self.note_fetches(turn);
            let_others_run(turn.len() - 1).await;
        }
        self.clock.advance(received);
        entries.take_from(&self.waiter);

        let wait = Duration::from_millis(u64::try_from(params.max_wait_ms).unwrap_or(0));
        let mut deadline = Instant::now() + wait;
        let mut stop = pin!(stop);
        while !self.read(params, &mut entries.list, &mut deadline).await {
            tokio::select! {
                biased;
                () = self.waiter.moved(&mut entries.changed) => entries.add_changed(),
                () = sleep_until(deadline) => break,
                () = &mut stop => break,
            }
        }
        self.respond(entries)
    }

    fn note_fetches(&self, entries: &[Entry]) {
        let reads = entries.iter().rev().map(|entry| &self.reads[entry.index]);
        Partition::note_fetches(self.replica, &self.clock, reads);
    }

    /// Reads the stale entries, and returns whether the response is due. Brings `deadline` forward
    /// if the follower has new bounds to learn.
    async fn read(&self, params: &FetchParams, list: &mut [Entry], deadline: &mut Instant) -> bool {
        let min_bytes = u64::try_from(params.min_bytes).unwrap_or(0);
        let mut limits = Limits::new(params);
        let (mut bytes, mut is_urgent, now) = (0, self.reads.is_empty(), Instant::now());
        for (at, entry) in list.iter_mut().enumerate() {
            // Records are read again, because the limits are shared.
            if !std::mem::take(&mut entry.is_stale) && entry.data.is_empty() {
                continue;
            }
            let_others_run(at).await;
            let read = &self.reads[entry.index];
            entry.data = limits.read(params, read);
            bytes += entry.data.len();
            is_urgent |= entry.data.is_urgent();
            if is_urgent || bytes >= min_bytes {
                continue;
            }
            is_urgent = goes_on_elsewhere(params.reader, &entry.data, read);
            let news_at = now + bounds_news_after(&read.partition);
            if news_at < *deadline && read.partition.has_news_for(self.replica.id) {
                *deadline = news_at;
            }
        }
        is_urgent || bytes >= min_bytes || now >= *deadline
    }

    /// Records what the follower is told, and which partitions its next request must read again.
    fn respond(&mut self, entries: Entries) -> Vec<(usize, FetchData)> {
        let list = entries.list;
        self.places = entries.places;
        self.due = entries.changed;
        self.due.clear();
        for Entry { index, data, .. } in &list {
            self.places[*index] = None;
            let read = &self.reads[*index];
            read.partition.count_sent(self.replica.id, data.len());
            // A truncation or an ISR change during the wait makes the leader forget the log end.
            let mut is_forgotten = false;
            if data.error.is_none() {
                let bounds = LeaderBounds {
                    high_watermark: data.high_watermark,
                    log_start: data.log_start_offset,
                };
                is_forgotten = !read.partition.told(self.replica.id, bounds);
            }
            let is_behind = read.fetch_offset < read.partition.log().log_end_offset();
            if data.is_empty() && (is_behind || is_forgotten || data.is_urgent()) {
                self.due.push(*index as u32);
            }
        }
        self.left_out = self.due.len();
        // After those that the limits left out, so that none starves.
        for entry in list.iter().filter(|entry| !entry.data.is_empty()) {
            self.due.push(entry.index as u32);
        }
        list.into_iter().map(|it| (it.index, it.data)).collect()
    }
}

impl Drop for FollowerReads {
    fn drop(&mut self) {
        for (read, key) in self.reads.iter().zip(&self.watch_keys) {
            read.partition.follower_watchers().remove(*key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_high_watermark_waits_for_the_linger_unless_consumers_read_from_followers() {
        for (linger_ms, selects_by_rack, expected_ms) in [
            (0, false, 100),
            (25, false, 100),
            (250, false, 325),
            (250, true, 100),
        ] {
            let found = mirror_bounds_news_after(Duration::from_millis(linger_ms), selects_by_rack);
            assert_eq!(found, Duration::from_millis(expected_ms));
        }
    }

    #[test]
    fn only_a_large_session_skips_full_renewals() {
        assert_eq!(renew_every(400), LIFETIME_MAX);
        assert_eq!(renew_every(2_000), Duration::from_secs(10));
        assert_eq!(renew_every(usize::MAX), RENEW_EVERY_MAX);
    }

    #[test]
    fn many_partitions_are_read_again_less_often_unless_the_lag_limit_is_short() {
        for (partitions, lag_max_s, expected_ms) in [
            (0, 0, 250),
            (50, 30, 250),
            (300, 30, 1_500),
            (usize::MAX, 30, 2_000),
            (10_000, 5, 500),
            (10_000, 1, 250),
        ] {
            let found = lifetime(partitions, Duration::from_secs(lag_max_s));
            assert_eq!(found, Duration::from_millis(expected_ms));
        }
    }
}
