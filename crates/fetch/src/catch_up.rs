//! The order in which the partitions of one fetcher catch up. Pure.
//!
//! A broker serves the partitions of a session in turn, so a partition with one new record would
//! wait behind a megabyte of each that is far behind. Here those that are behind wait in a queue
//! outside of the session, and only as many are admitted as keep the responses full. An admitted
//! partition stays until it got records. Partitions that have caught up are always asked for, and
//! live ones have a window of their own.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::live::LIVE_LAG_MAX;

/// For so many bytes in the chosen order, one goes to the partition that has waited longest.
const ORDERED_PER_OLDEST: i64 = 3;

/// From this size, the records of a partition in a response may be a backlog.
const BACKLOG_BYTES_MIN: u64 = 128 << 10;

/// Which of the partitions that are behind are served first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUpOrder {
    /// Those with the fewest bytes to go.
    #[default]
    SmallLagFirst,
    /// Those with the most.
    LargeLagFirst,
    /// All are asked for, and the broker serves them in turn.
    RoundRobin,
}

/// What a response did for a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// Offsets that could be fetched at once and are not here yet.
    pub offsets_left: u64,
    /// Offsets that were appended.
    pub offsets: u64,
    /// Their batches.
    pub batches: u64,
    /// Their size.
    pub bytes: u64,
}

/// How much is admitted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// Bytes of live partitions.
    pub(crate) live_bytes: i64,
    /// Bytes of the others. With 0, all of them wait.
    pub(crate) bytes: i64,
    /// Most bytes of one of those in a response.
    pub(crate) partition_bytes: i64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Backlog {
    offsets: u64,
    bytes_per_offset: Option<f64>,
    /// The average batch of its last records.
    batch_bytes: i64,
    /// Estimated when it joined the queue.
    bytes: i64,
    /// Its number in the queue while it waits.
    ticket: Option<u64>,
    /// Its last records had [`BACKLOG_BYTES_MIN`].
    was_large: bool,
    /// It is live until then, even if it gets no more records.
    live_until: Option<Instant>,
}

/// See the module. Partitions are indices into the fetcher's assignment.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    pub(crate) order: CatchUpOrder,
    /// When the window was last filled.
    filled_at: Option<Instant>,
    backlogs: Vec<Backlog>,
    /// Found behind by the last response; they join the queue before the next Fetch.
    behind: Vec<usize>,
    by_bytes: BTreeSet<(i64, usize)>,
    by_ticket: BTreeSet<(u64, usize)>,
    tickets: u64,
    admitted: BTreeSet<usize>,
    /// Of the last records; stands in for partitions that have had none.
    bytes_per_offset: f64,
    /// The largest average batch that any partition has had.
    batch_bytes_max: i64,
    /// Positive = it is the turn of the partition that has waited longest.
    owed_to_oldest: i64,
    /// How often the window is doubled, because estimates were too high.
    doublings: u32,
}

impl CatchUp {
    pub(crate) fn new(partitions: usize) -> CatchUp {
        CatchUp {
            backlogs: vec![Backlog::default(); partitions],
            ..CatchUp::default()
        }
    }

    /// Whether no Fetch has been prepared yet, so that any partition may have a backlog.
    pub(crate) fn is_new(&self) -> bool {
        self.filled_at.is_none()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.by_ticket.is_empty()
    }

    pub(crate) fn is_waiting(&self, index: usize) -> bool {
        self.backlogs[index].ticket.is_some()
    }

    pub(crate) fn is_admitted(&self, index: usize) -> bool {
        self.admitted.contains(&index)
    }

    pub(crate) fn is_live(&self, index: usize) -> bool {
        self.backlogs[index].live_until > self.filled_at
    }

    /// Takes the lag of a partition, and returns it if the partition is live.
    pub(crate) fn lags(
        &mut self,
        index: usize,
        lag: Option<Duration>,
        now: Instant,
    ) -> Option<Duration> {
        let is_preferred = self.order == CatchUpOrder::SmallLagFirst;
        let lag = lag.filter(|&it| is_preferred && it < LIVE_LAG_MAX);
        self.backlogs[index].live_until = lag.map(|it| now + LIVE_LAG_MAX.saturating_sub(it));
        lag
    }

    /// Partitions that are behind and requested, and have had no records since.
    pub(crate) fn admitted(&self) -> impl Iterator<Item = usize> {
        self.admitted.iter().copied()
    }

    /// All partitions that are known to be behind.
    pub(crate) fn all_behind(&self) -> impl Iterator<Item = usize> {
        let waiting = self.by_ticket.iter().map(|it| it.1);
        self.newly_behind().chain(self.admitted()).chain(waiting)
    }

    fn newly_behind(&self) -> impl Iterator<Item = usize> {
        let behind = self.behind.iter().copied();
        behind.filter(|&index| self.backlogs[index].offsets > 0)
    }

    /// Whether records are known to wait at the broker.
    pub(crate) fn is_behind(&self) -> bool {
        self.all_behind().next().is_some()
    }

    /// Whether `served` is many records that can be taken more slowly: they are the first such, or
    /// the partition is copied at least twice as fast as it is written. Precedes [`Self::served`].
    pub(crate) fn is_backlog(&self, index: usize, served: Served) -> bool {
        let before = &self.backlogs[index];
        let gained = before.offsets.saturating_sub(served.offsets_left);
        served.bytes >= BACKLOG_BYTES_MIN && (!before.was_large || gained > served.offsets / 2)
    }

    /// A response spoke of the partition.
    pub(crate) fn served(&mut self, index: usize, served: Served) {
        self.backlogs[index].offsets = served.offsets_left;
        if served.offsets > 0 {
            self.backlogs[index].was_large = served.bytes >= BACKLOG_BYTES_MIN;
            self.bytes_per_offset = served.bytes as f64 / served.offsets as f64;
            self.backlogs[index].bytes_per_offset = Some(self.bytes_per_offset);
        }
        if let Some(average) = served.bytes.checked_div(served.batches) {
            let average = i64::try_from(average).unwrap_or(i64::MAX);
            self.backlogs[index].batch_bytes = average;
            self.batch_bytes_max = self.batch_bytes_max.max(average);
        }
        if served.offsets > 0 || served.offsets_left == 0 {
            self.release(index);
        }
        if served.offsets_left > 0 && !self.admitted.contains(&index) {
            self.behind.push(index);
        }
    }

    /// Another reader takes the partition for a while.
    pub(crate) fn hand_over(&mut self, index: usize) {
        self.served(index, Served::default());
    }

    /// The partition neither waits nor takes room in the window until a response finds it behind.
    pub(crate) fn release(&mut self, index: usize) {
        self.admitted.remove(&index);
        let backlog = &mut self.backlogs[index];
        if let Some(ticket) = backlog.ticket.take() {
            self.by_ticket.remove(&(ticket, index));
            self.by_bytes.remove(&(backlog.bytes, index));
        }
    }

    /// A response is complete. The order must never leave the line idle.
    pub(crate) fn answered(&mut self, was_full: bool) {
        self.doublings = if !was_full && self.has_waiting() {
            self.doublings.saturating_add(1)
        } else {
            self.doublings.saturating_sub(1)
        };
    }

    /// Fills the window, and adds those that it admits or takes back to `touched`.
    pub(crate) fn admit(&mut self, window: Window, now: Instant, touched: &mut Vec<usize>) {
        self.filled_at = Some(now);
        for index in std::mem::take(&mut self.behind) {
            if self.backlogs[index].offsets > 0 {
                self.enqueue(index);
            }
        }
        let (live, others): (Vec<_>, Vec<_>) = self.admitted().partition(|&it| self.is_live(it));
        let taken = live.iter().map(|&it| self.backlogs[it].bytes);
        self.admit_live(taken.fold(window.live_bytes, i64::saturating_sub), touched);
        if window.bytes == 0 {
            for index in others {
                self.enqueue(index);
                touched.push(index);
            }
            return;
        }
        let most = window.partition_bytes.max(1);
        let cost = |backlog: &Backlog| backlog.bytes.clamp(1, most);
        let mut room = match self.order {
            CatchUpOrder::RoundRobin => i64::MAX,
            _ => window
                .bytes
                .saturating_mul(2i64.saturating_pow(self.doublings)),
        };
        room -= others.iter().map(|&i| cost(&self.backlogs[i])).sum::<i64>();
        // The window may have been a far larger one.
        let turn_max = most.max(self.batch_bytes_max);
        let owed_min = -ORDERED_PER_OLDEST * turn_max;
        self.owed_to_oldest = self.owed_to_oldest.clamp(owed_min, turn_max);
        while room > 0 {
            let (next, weight) = match self.order {
                _ if self.owed_to_oldest > 0 => {
                    (self.by_ticket.first().map(|it| it.1), -ORDERED_PER_OLDEST)
                }
                CatchUpOrder::LargeLagFirst => (self.by_bytes.last().map(|it| it.1), 1),
                _ => (self.by_bytes.first().map(|it| it.1), 1),
            };
            let Some(index) = next else { return };
            let bytes = cost(&self.backlogs[index]);
            // A turn brings a whole batch, however small the window is.
            self.owed_to_oldest += weight * bytes.max(self.backlogs[index].batch_bytes);
            room -= bytes;
            self.release(index);
            self.admitted.insert(index);
            touched.push(index);
        }
    }

    /// Those that lack little go first.
    fn admit_live(&mut self, mut room: i64, touched: &mut Vec<usize>) {
        let waiting = self.by_bytes.iter().copied();
        for (bytes, index) in Vec::from_iter(waiting.filter(|it| self.is_live(it.1))) {
            if room <= 0 {
                return;
            }
            room -= bytes;
            self.release(index);
            self.admitted.insert(index);
            touched.push(index);
        }
    }

    fn enqueue(&mut self, index: usize) {
        self.release(index);
        self.tickets += 1;
        let backlog = &mut self.backlogs[index];
        let each = backlog.bytes_per_offset.unwrap_or(self.bytes_per_offset);
        backlog.bytes = (backlog.offsets as f64 * each) as i64;
        backlog.ticket = Some(self.tickets);
        self.by_bytes.insert((backlog.bytes, index));
        self.by_ticket.insert((self.tickets, index));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sustained_load_is_no_backlog() {
        let mut catch_up = CatchUp::new(1);
        // Each response has 100 offsets.
        for (bytes, offsets_left, expected) in [
            (1_000, 0, false),
            (1 << 20, 500, true),
            (1 << 20, 440, true),
            (1 << 20, 400, false),
            (1 << 20, 900, false),
            (1 << 20, 0, true),
            (1 << 20, 0, false),
        ] {
            let served = Served {
                offsets_left,
                offsets: 100,
                batches: 1,
                bytes,
            };
            assert_eq!(catch_up.is_backlog(0, served), expected, "{served:?}");
            catch_up.served(0, served);
        }
    }

    const ONE: Window = Window {
        live_bytes: 1_000,
        bytes: 100,
        partition_bytes: 100,
    };

    fn left(offsets_left: u64) -> Served {
        Served {
            offsets_left,
            offsets: 1,
            batches: 1,
            bytes: 100,
        }
    }

    fn behind(order: CatchUpOrder, lags: &[u64]) -> CatchUp {
        let mut queue = CatchUp::new(lags.len());
        queue.order = order;
        for (index, &lag) in lags.iter().enumerate() {
            queue.served(index, left(lag));
        }
        queue
    }

    fn admit(queue: &mut CatchUp) -> Vec<usize> {
        let mut admitted = Vec::new();
        queue.admit(ONE, Instant::now(), &mut admitted);
        admitted
    }

    #[test]
    fn the_first_in_order_gets_three_parts_and_nobody_starves_although_it_never_catches_up() {
        let lags = [500, 5, 9_000];
        for (order, expected) in [
            (CatchUpOrder::SmallLagFirst, [10, 60, 10]),
            (CatchUpOrder::LargeLagFirst, [10, 10, 60]),
            (CatchUpOrder::RoundRobin, [80, 80, 80]),
        ] {
            let (mut queue, mut turns) = (behind(order, &lags), [0; 3]);
            for _ in 0..80 {
                for index in admit(&mut queue) {
                    turns[index] += 1;
                    queue.served(index, left(lags[index]));
                }
                queue.answered(true);
            }
            assert_eq!(turns, expected, "{order:?}");
        }
    }

    #[test]
    fn the_parts_are_bytes_also_if_each_request_brings_one_batch() {
        let (lags, batch_bytes) = ([500, 500], [16_000, 900_000]);
        let one_batch = Window {
            bytes: 1,
            partition_bytes: 1,
            ..ONE
        };
        let mut queue = CatchUp::new(2);
        let mut copied = [0; 2];
        let mut admitted = vec![0, 1];
        for _ in 0..5_000 {
            for index in admitted.drain(..) {
                let bytes = batch_bytes[index];
                let served = Served {
                    bytes,
                    ..left(lags[index])
                };
                queue.served(index, served);
                copied[index] += bytes;
            }
            queue.admit(one_batch, Instant::now(), &mut admitted);
        }
        let parts = copied[0] as f64 / copied[1] as f64;
        assert!((2.8..3.2).contains(&parts), "{copied:?}");
    }

    #[test]
    fn a_closed_window_admits_only_live_partitions_and_those_only_up_to_a_lag() {
        let mut queue = behind(CatchUpOrder::SmallLagFirst, &[500, 20, 30]);
        assert_eq!(admit(&mut queue), [1]);
        let (now, closed) = (Instant::now(), Window { bytes: 0, ..ONE });
        queue.lags(2, Some(LIVE_LAG_MAX / 2), now);
        for (at, expected) in [(now, vec![2]), (now + LIVE_LAG_MAX / 2, vec![])] {
            queue.admit(closed, at, &mut Vec::new());
            assert_eq!(Vec::from_iter(queue.admitted()), expected);
        }
    }

    #[test]
    fn a_live_partition_is_in_every_request_and_leaves_the_window_to_backlogs() {
        let mut queue = behind(CatchUpOrder::SmallLagFirst, &[500, 2, 9_000]);
        queue.lags(1, Some(Duration::ZERO), Instant::now());
        for turn in 1..20 {
            let admitted = admit(&mut queue);
            assert!(admitted.len() == 2 && admitted[0] == 1, "{admitted:?}");
            queue.served(1, left(2));
            queue.served(admitted[1], left(500 - turn));
        }
    }

    #[test]
    fn partitions_that_bring_nothing_hold_up_nobody() {
        let mut queue = behind(CatchUpOrder::SmallLagFirst, &[7; 1_000]);
        assert_eq!(admit(&mut queue), [0]);
        assert!(admit(&mut queue).is_empty(), "it stays until it is served");
        for _ in 0..10 {
            queue.answered(false);
            admit(&mut queue);
        }
        assert!(!queue.has_waiting());
    }
}
