//! Counters that any thread raises without a lock or an allocation. Not here: their names, and how
//! they are shown (the server's metrics).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// One relaxed atomic addition.
    #[inline]
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Relaxed);
    }

    /// The sum so far.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// Upper bounds of the buckets of a [`DurationHistogram`]; one more bucket has the rest.
const BOUNDS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    2_500_000, 10_000_000, 30_000_000,
];

/// How long something took each time. The histogram of `prometheus-client` takes a lock.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    buckets: [Counter; BOUNDS_US.len() + 1],
    sum_us: Counter,
}

impl DurationHistogram {
    /// Two relaxed atomic additions.
    #[inline]
    pub fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.buckets[BOUNDS_US.partition_point(|bound| *bound < us)].add(1);
        self.sum_us.add(us);
    }

    /// Upper bound in seconds and count of each bucket, not cumulative. The last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bounds = BOUNDS_US.iter().map(|us| *us as f64 / 1e6);
        let counts = self.buckets.iter().map(Counter::get);
        bounds.chain([f64::INFINITY]).zip(counts).collect()
    }

    /// How many durations were observed.
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(Counter::get).sum()
    }

    /// All of them together.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket_and_the_last_one_has_the_rest() {
        let histogram = DurationHistogram::default();
        for us in [0, 100, 101, 60_000_000] {
            histogram.observe(Duration::from_micros(us));
        }
        let mut buckets = histogram.buckets();
        buckets.retain(|(_, count)| *count > 0);
        assert_eq!(buckets, [(0.0001, 2), (0.00025, 1), (f64::INFINITY, 1)]);
        assert_eq!(histogram.count(), 4);
        assert_eq!(histogram.sum(), Duration::from_micros(60_000_201));
    }
}
