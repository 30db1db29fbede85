//! How fast replicas are filled that are behind (KIP-73): which ones are throttled, and the rate
//! that all of them share on this broker, one as a leader and one as a follower. A replica that the
//! high watermark waits for is not throttled: producers wait with it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_types::NodeId;
use tokio::time::Instant;

/// What was not used is kept for so long: a follower that gets nothing asks again after half a
/// second.
const CREDIT_MAX: Duration = Duration::from_secs(1);

/// The longest time that is waited for what was counted, however low the rate is.
const DEBT_MAX: Duration = Duration::from_secs(60);

/// Who waits looks again after this time: the rate may have been raised.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A rate over time. Bytes are counted when they are known; what exceeds the rate is waited for
/// afterwards.
#[derive(Debug)]
pub(crate) struct Throttle {
    bytes_per_second: AtomicI64,
    /// When everything counted so far is paid for.
    paid_at: Mutex<Option<Instant>>,
}

impl Throttle {
    pub(crate) fn new() -> Throttle {
        Throttle {
            bytes_per_second: AtomicI64::new(i64::MAX),
            paid_at: Mutex::default(),
        }
    }

    /// A new rate holds for what was counted before, too.
    pub(crate) fn set_rate(&self, bytes_per_second: i64) {
        let rate = bytes_per_second.max(1);
        if self.bytes_per_second.swap(rate, Ordering::Relaxed) != rate {
            *self.paid_at.lock() = None;
        }
    }

    /// So much was sent or received.
    pub(crate) fn count(&self, bytes: u64, now: Instant) {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        if bytes == 0 || rate == i64::MAX {
            return;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / rate as f64).min(DEBT_MAX);
        let mut paid_at = self.paid_at.lock();
        let earliest = now.checked_sub(CREDIT_MAX).unwrap_or(now);
        let from = paid_at.map_or(earliest, |at| at.max(earliest));
        *paid_at = Some((from + cost).min(now + DEBT_MAX));
    }

    /// When to look again, while nothing more is due.
    pub(crate) fn wait_until(&self, now: Instant) -> Option<Instant> {
        let paid_at = self.paid_at.lock().filter(|&at| at > now)?;
        Some(paid_at.min(now + LOOK_AGAIN_AFTER))
    }
}

/// The throttled replicas of a topic on this broker, from `partition:broker` pairs or `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledReplicas {
    all: bool,
    partitions: Vec<i32>,
}

impl ThrottledReplicas {
    /// Those of the list that are on `node`.
    pub fn parse(list: &[String], node: NodeId) -> ThrottledReplicas {
        let here = |pair: &String| {
            let (partition, broker) = pair.split_once(':')?;
            (broker.parse() == Ok(node.0)).then(|| partition.parse().ok())?
        };
        ThrottledReplicas {
            all: list.iter().any(|entry| entry == "*"),
            partitions: list.iter().filter_map(here).collect(),
        }
    }

    /// Whether this partition is one of them.
    pub fn contains(&self, partition: i32) -> bool {
        self.all || self.partitions.contains(&partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_exceeds_the_rate_is_waited_for_and_unused_time_counts_for_a_second() {
        let throttle = Throttle::new();
        let now = Instant::now() + Duration::from_secs(100);
        throttle.count(1 << 40, now);
        assert_eq!(throttle.wait_until(now), None, "no rate is set");
        throttle.set_rate(1_000);
        throttle.count(1_000, now);
        assert_eq!(throttle.wait_until(now), None);
        throttle.count(2_000, now);
        let second = Duration::from_secs(1);
        assert_eq!(throttle.wait_until(now), Some(now + second));
        assert_eq!(throttle.wait_until(now + second), Some(now + 2 * second));
        assert_eq!(throttle.wait_until(now + 2 * second), None);
        throttle.count(1 << 40, now);
        assert_eq!(throttle.wait_until(now + DEBT_MAX), None);
        throttle.set_rate(2_000);
        assert_eq!(throttle.wait_until(now), None, "a new rate begins anew");
    }

    #[test]
    fn pairs_of_this_broker_and_the_star_throttle() {
        let parse = |text: &str| {
            let list: Vec<String> = text.split(',').map(str::to_owned).collect();
            ThrottledReplicas::parse(&list, NodeId(2))
        };
        let pairs = parse("0:1,1:2,3:2");
        let throttled: Vec<i32> = (0..5).filter(|&p| pairs.contains(p)).collect();
        assert_eq!(throttled, [1, 3]);
        assert!(parse("*").contains(7));
        assert!(!ThrottledReplicas::default().contains(0));
    }
}
