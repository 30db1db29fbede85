//! Rates that fetchers share: when a fetcher may send its next Fetch, and for how many bytes. Pure
//! but for a lock. Which rates apply to a partition is for the policy to say.
//!
//! A broker sends at least one whole batch, so bytes are counted when they come and waited for
//! afterwards. No debt is forgiven: a rate far below the size of a batch holds, too. A fetcher
//! waits only for what was counted before it began to wait, so no other fetcher can starve it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::RateLimiter;
use tokio::time::Instant;

use crate::SharedRate;

/// Unused capacity accumulates for this long, which makes up for round trips.
const BURST: Duration = Duration::from_secs(1);
/// The fetchers of a throttle together ask for the rate of so many seconds at a time.
const SLICE_SECONDS: f64 = 0.25;
/// A fetcher that waits for a rate checks again after this time.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// A throttle counts as reached for so long after a fetcher had to wait for it.
const REACHED_FOR: Duration = Duration::from_secs(3);
/// Kafka cuts the last batch of a response, and the cut part is sent in vain. Where fewer batches
/// than this would fit, a Fetch asks for one byte, which brings exactly one whole batch.
pub(crate) const BATCHES_MIN: u16 = 16;
/// A response that may begin with a batch that is here already has room for so many batches.
pub(crate) const OVERLAP_BATCHES_MIN: u16 = 4;

/// A rate. Another rate is another throttle, so the debt of a high rate never meets a low one.
#[derive(Debug)]
pub struct Throttle {
    bytes_per_second: i64,
    account: Mutex<Account>,
    pub(crate) shared: SharedRate,
}

#[derive(Debug)]
struct Account {
    /// All bytes that came.
    counted: u64,
    limiter: RateLimiter,
    fetchers: u32,
    waited_at: Option<Instant>,
}

impl Throttle {
    /// Of at least one byte per second, without credit.
    pub fn new(bytes_per_second: i64, now: Instant) -> Arc<Throttle> {
        let bytes_per_second = bytes_per_second.max(1);
        Arc::new(Throttle {
            bytes_per_second,
            account: Mutex::new(Account {
                counted: 0,
                limiter: RateLimiter::empty(bytes_per_second as f64, BURST, now),
                fetchers: 0,
                waited_at: None,
            }),
            shared: SharedRate::default(),
        })
    }

    /// The rate.
    pub fn bytes_per_second(&self) -> i64 {
        self.bytes_per_second
    }

    /// Counts bytes against the rate.
    pub fn count(&self, bytes: u64, now: Instant) {
        let mut account = self.account.lock();
        account.counted += bytes;
        account.limiter.record(bytes, now);
    }

    /// Whether all counted bytes are within the rate. If not, the caller waits.
    pub fn admits(&self, now: Instant) -> bool {
        let mut account = self.account.lock();
        let admits = account.limiter.available(now) >= 0.0;
        if !admits {
            account.waited_at = Some(now);
        }
        admits
    }

    /// Whether fetchers have to wait for it at present.
    pub fn is_reached(&self, now: Instant) -> bool {
        let waited_at = self.account.lock().waited_at;
        waited_at.is_some_and(|at| now < at + REACHED_FOR)
    }
}

/// One fetcher's use of a throttle.
#[derive(Debug)]
struct Share {
    throttle: Arc<Throttle>,
    /// What had been counted when the fetcher began to wait.
    waits_for: Option<u64>,
}

impl Share {
    fn new(throttle: &Arc<Throttle>) -> Share {
        throttle.account.lock().fetchers += 1;
        Share {
            throttle: throttle.clone(),
            waits_for: None,
        }
    }

    fn wait(&mut self, now: Instant) -> Option<Duration> {
        let mut account = self.throttle.account.lock();
        let later = account.counted - *self.waits_for.get_or_insert(account.counted);
        let debt = -account.limiter.available(now) - later as f64;
        (debt >= 1.0).then(|| {
            account.waited_at = Some(now);
            Duration::from_secs_f64((debt / account.limiter.rate()).min(WAIT_MAX.as_secs_f64()))
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.throttle.account.lock().fetchers -= 1;
    }
}

/// What the size of a throttled Fetch depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// Records are known to wait at the broker.
    pub(crate) is_behind: bool,
    /// A partition may be asked for from a batch that is here already.
    pub(crate) may_overlap: bool,
}

/// The throttles of one fetcher. Each counts its own partitions; the fetcher waits for all of them.
#[derive(Debug, Default)]
pub(crate) struct Throttling {
    /// Empty = no partition has a throttle.
    by_index: Vec<Vec<Arc<Throttle>>>,
    shares: Vec<Share>,
    /// About the size of the largest recent batches.
    batch_bytes: u32,
}

impl Throttling {
    /// Takes the throttles of each partition. A wait for a throttle that stays goes on.
    pub(crate) fn configure(&mut self, by_index: Vec<Vec<Arc<Throttle>>>) {
        let all = by_index.iter().flatten();
        let mut new: HashMap<_, _> = all.map(|it| (Arc::as_ptr(it), it)).collect();
        self.shares
            .retain(|share| new.remove(&Arc::as_ptr(&share.throttle)).is_some());
        self.shares.extend(new.into_values().map(Share::new));
        self.by_index = by_index;
    }

    pub(crate) fn is_on(&self) -> bool {
        !self.shares.is_empty()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Throttle> {
        self.shares.iter().map(|it| &*it.throttle)
    }

    /// The lowest rate.
    pub(crate) fn bytes_per_second(&self) -> i32 {
        let rates = self.all().map(|it| it.bytes_per_second.try_into());
        rates.flatten().min().unwrap_or(i32::MAX)
    }

    /// So many bytes of records come for a partition, whether or not they are kept.
    pub(crate) fn count(&self, index: usize, bytes: u32, now: Instant) {
        for throttle in self.by_index.get(index).into_iter().flatten() {
            throttle.count(bytes.into(), now);
        }
    }

    /// So many bytes of one partition brought so many new batches.
    pub(crate) fn measure(&mut self, bytes: u32, batches: u64) {
        let batches = u32::try_from(batches).unwrap_or(u32::MAX);
        self.batch_bytes = self.batch_bytes.max(bytes / batches.max(1));
    }

    /// How long to wait before asking this again; `None` = the next Fetch goes out.
    pub(crate) fn wait(&mut self, now: Instant) -> Option<Duration> {
        let wait = self.shares.iter_mut().filter_map(|it| it.wait(now)).max();
        if wait.is_none() {
            self.shares.iter_mut().for_each(|it| it.waits_for = None);
            self.batch_bytes -= self.batch_bytes / 8;
        }
        wait
    }

    /// Most bytes of the next response.
    pub(crate) fn bytes_max(&self, demand: Demand, now: Instant) -> i32 {
        let (mut bytes, mut is_used_up) = (f64::from(i32::MAX), false);
        for share in &self.shares {
            let account = share.throttle.account.lock();
            let (rate, available) = (account.limiter.rate(), account.limiter.available(now));
            let slice = rate * SLICE_SECONDS / f64::from(account.fetchers);
            // Every idle fetcher sees the same credit; together they would overdraw it.
            let credit = if demand.is_behind { available } else { 0.0 };
            bytes = bytes.min(slice.max(credit));
            is_used_up |= available < rate * BURST.as_secs_f64() / 2.0;
        }
        let batches = |count: u16| f64::from(self.batch_bytes) * f64::from(count);
        if demand.may_overlap {
            bytes = bytes.max(batches(OVERLAP_BATCHES_MIN));
        } else if is_used_up && bytes < batches(BATCHES_MIN) {
            bytes = 1.0;
        }
        (bytes as i32).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEHIND: Demand = Demand {
        is_behind: true,
        may_overlap: false,
    };

    fn fetcher(throttle: &Arc<Throttle>) -> Throttling {
        let mut throttling = Throttling::default();
        throttling.configure(vec![vec![throttle.clone()]]);
        throttling
    }

    /// The part of the rate that each of some fetchers keeps, from a broker that cuts batches.
    fn kept(rate: u32, batch: u32, fetchers: usize, round_trip_ms: u64) -> Vec<f64> {
        let begun = Instant::now();
        let seconds = (200 * batch / rate).max(200);
        let throttle = Throttle::new(rate.into(), begun);
        let mut all: Vec<_> = (0..fetchers)
            .map(|_| (begun, fetcher(&throttle), 0, 0.0))
            .collect();
        loop {
            let (at, one, coming, kept) = all.iter_mut().min_by_key(|it| it.0).expect("one");
            if *at > begun + Duration::from_secs(seconds.into()) {
                return all.iter().map(|it| it.3).collect();
            }
            let bytes: u32 = std::mem::take(coming);
            one.count(0, bytes, *at);
            one.measure(bytes, (bytes / batch).into());
            *kept += f64::from(bytes / batch * batch) / f64::from(rate) / f64::from(seconds);
            let wait = one.wait(*at);
            if wait.is_none() {
                *coming = one.bytes_max(BEHIND, *at).unsigned_abs().max(batch);
            }
            *at += wait.unwrap_or(Duration::from_millis(round_trip_ms));
        }
    }

    #[test]
    fn the_rate_is_met_and_shared_whatever_the_batches_and_the_distance() {
        for case @ (rate, batch, fetchers, round_trip_ms) in [
            (1_000, 1_000_000, 2, 1),
            (100_000, 16_000, 1, 1),
            (1_000_000, 16_000, 1, 150),
            (50_000_000, 16_000, 8, 100),
            (5_000_000, 900_000, 4, 1),
        ] {
            let each = kept(rate, batch, fetchers, round_trip_ms);
            let sum: f64 = each.iter().sum();
            assert!((0.94..1.02).contains(&sum), "{case:?}: {each:?}");
            let is_fair = each.iter().all(|part| part * fetchers as f64 > 0.7);
            assert!(is_fair, "{case:?}: {each:?}");
        }
    }

    #[test]
    fn an_idle_hour_earns_one_second_and_a_new_connection_inherits_the_debt() {
        let throttle = Throttle::new(1_000, Instant::now());
        let now = Instant::now() + Duration::from_secs(3_600);
        assert_eq!(fetcher(&throttle).bytes_max(BEHIND, now), 1_000);
        assert!(!throttle.is_reached(now));
        fetcher(&throttle).count(0, 100_000, now);
        let mut next = fetcher(&throttle);
        assert_eq!(next.wait(now), Some(WAIT_MAX));
        assert!(throttle.is_reached(now) && !throttle.is_reached(now + REACHED_FOR));
        next.configure(Vec::new());
        assert_eq!(next.wait(now), None);
        assert_eq!(next.bytes_max(BEHIND, now), i32::MAX);
    }

    #[test]
    fn a_response_that_repeats_a_batch_has_room_for_more() {
        let now = Instant::now();
        let mut one = fetcher(&Throttle::new(10, now));
        one.measure(5_000, 0);
        assert_eq!(one.bytes_max(BEHIND, now), 1);
        let overlapping = Demand {
            may_overlap: true,
            ..BEHIND
        };
        assert_eq!(one.bytes_max(overlapping, now), 20_000);
    }
}
