//! Limits the connections that backlogs use while live partitions share the link. Pure.
//!
//! On a full link, every connection is slow and loses packets. Idle connections alone therefore do
//! not keep a live partition current: the backlogs must also stop filling the link.

use std::time::Duration;

use tokio::time::Instant;

/// The limit ends so long after the last response for a live partition.
const LIVE_FOR: Duration = Duration::from_secs(5);
const CONNECTIONS_START: usize = 8;
const CONNECTIONS_MIN: usize = 2;
/// The limit changes at most once in this time.
const PERIOD: Duration = Duration::from_millis(500);
/// Backlogs give way at this lag, or at so many round trips if that is longer.
const LAG_MAX: Duration = Duration::from_secs(1);
const LAG_MAX_ROUND_TRIPS: u32 = 12;
/// Until the backlogs first give way, the limit grows by one part in so many, and then by one.
const GROWTH_SHARE: usize = 4;
/// They give up one part in so many.
const YIELDED_SHARE: usize = 3;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Headroom {
    /// Backlogs wait while so many connections are busy.
    connections: usize,
    has_yielded: bool,
    live_at: Instant,
    period_began: Instant,
    /// The limit has delayed a request in this period.
    was_reached: bool,
    /// The longest lag above the maximum in this period, and in the one before.
    excessive_lag: Option<Duration>,
    earlier_excessive_lag: Option<Duration>,
}

impl Headroom {
    /// Requests that are in flight already may be repeated until a lag is excessive.
    pub(super) fn new(busy: usize, now: Instant) -> Headroom {
        Headroom {
            connections: busy.max(CONNECTIONS_START),
            has_yielded: false,
            live_at: now,
            period_began: now,
            was_reached: false,
            excessive_lag: None,
            earlier_excessive_lag: None,
        }
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        now - self.live_at > LIVE_FOR
    }

    /// A live partition has received records of about this age.
    pub(super) fn observe(&mut self, lag: Duration, round_trip: Duration, now: Instant) {
        self.live_at = now;
        if lag > LAG_MAX.max(round_trip.saturating_mul(LAG_MAX_ROUND_TRIPS)) {
            self.excessive_lag = self.excessive_lag.max(Some(lag));
        }
    }

    /// Whether a backlog may send a request while so many connections are busy.
    pub(super) fn admits(&mut self, busy: usize, now: Instant) -> bool {
        if now - self.period_began >= PERIOD {
            self.period_began = now;
            self.adjust(busy);
        }
        self.was_reached |= busy >= self.connections;
        busy < self.connections
    }

    fn adjust(&mut self, busy: usize) {
        let was_reached = std::mem::take(&mut self.was_reached);
        let lag = self.excessive_lag.take();
        let earlier_lag = std::mem::replace(&mut self.earlier_excessive_lag, lag);
        match lag {
            // A lag that falls needs no further help.
            Some(_) if lag < earlier_lag => {}
            Some(_) => {
                let used = self.connections.min(busy.max(CONNECTIONS_START));
                self.connections = (used - used.div_ceil(YIELDED_SHARE)).max(CONNECTIONS_MIN);
                self.has_yielded = true;
            }
            None if !was_reached || earlier_lag.is_some() => {}
            None if self.has_yielded => self.connections += 1,
            None => self.connections += self.connections / GROWTH_SHARE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(70);

    /// The connections that a backlog gets in successive periods, if it takes all that it may.
    fn connections_with(lags_ms: &[u64]) -> Vec<usize> {
        let mut now = Instant::now();
        let mut headroom = Headroom::new(0, now);
        let mut busy = 0;
        let mut connections = Vec::new();
        for &lag_ms in lags_ms {
            headroom.admits(busy, now);
            busy = 0;
            while headroom.admits(busy, now) {
                busy += 1;
            }
            connections.push(busy);
            headroom.observe(Duration::from_millis(lag_ms), ROUND_TRIP, now);
            now += PERIOD;
        }
        connections
    }

    #[test]
    fn a_backlog_grows_until_a_live_partition_lags_and_then_gives_way() {
        assert_eq!(connections_with(&[300; 6]), [8, 10, 12, 15, 18, 22]);
        let lags_ms = [300, 300, 1_200, 1_500, 1_100, 400, 400, 400, 400];
        assert_eq!(connections_with(&lags_ms), [8, 10, 12, 8, 5, 5, 5, 6, 7]);
        assert_eq!(connections_with(&[2_000; 6]), [8, 5, 3, 2, 2, 2]);
    }

    #[test]
    fn the_limit_ends_when_no_partition_is_live() {
        let now = Instant::now();
        let mut headroom = Headroom::new(0, now);
        headroom.observe(Duration::ZERO, ROUND_TRIP, now + LIVE_FOR);
        assert!(!headroom.has_expired(now + LIVE_FOR * 2));
        assert!(headroom.has_expired(now + LIVE_FOR * 3));
    }
}
