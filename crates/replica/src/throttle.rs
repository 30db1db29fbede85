//! How fast replicas are filled that are behind (KIP-73): which ones are throttled, and the rate
//! that all of them share on this broker, one as a leader and one as a follower. A replica that the
//! high watermark waits for is not throttled: producers wait with it.

use std::time::Duration;

use parking_lot::Mutex;
use tarn_client::RateLimiter;
use tarn_types::NodeId;
use tokio::time::Instant;

/// What was not used is kept for so long: a follower that gets nothing asks again after half a
/// second.
const CREDIT_MAX: Duration = Duration::from_secs(1);

/// The longest time that is waited for what was counted, however low the rate is.
const DEBT_MAX: Duration = Duration::from_secs(60);

/// Who waits looks again after this time: the rate may have been raised.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A replication quota of this broker; `None` while it is unlimited.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<Option<RateLimiter>>);

impl Throttle {
    /// `i64::MAX` is unlimited. Changing the rate forgives the debt of the old one.
    pub(crate) fn set_rate(&self, bytes_per_second: i64) {
        let rate = (bytes_per_second != i64::MAX).then_some(bytes_per_second.max(1) as f64);
        let mut limiter = self.0.lock();
        if limiter.as_ref().map(RateLimiter::rate) != rate {
            *limiter = rate.map(|rate| {
                RateLimiter::full(rate, CREDIT_MAX, Instant::now()).with_throttle_time_max(DEBT_MAX)
            });
        }
    }

    /// Records bytes that were sent or received.
    pub(crate) fn count(&self, bytes: u64, now: Instant) {
        if let Some(limiter) = self.0.lock().as_mut() {
            limiter.record(bytes, now);
        }
    }

    /// When to check again, if the quota is exceeded.
    pub(crate) fn wait_until(&self, now: Instant) -> Option<Instant> {
        let wait = self.0.lock().as_ref()?.throttle_time(now);
        (!wait.is_zero()).then(|| now + wait.min(LOOK_AGAIN_AFTER))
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
        let throttle = Throttle::default();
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
