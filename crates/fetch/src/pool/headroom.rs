//! Limits the connections that backlogs use while live partitions share the link. Pure.
//!
//! On a full link, every connection is slow and loses packets. Idle connections alone therefore do
//! not keep a live partition current: the backlogs must also stop filling the link. A lag
//! rises only after packets are lost, so the earlier sign is the link's queue, which delays the
//! first byte of every response.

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
/// On a full link, they give way at one part in so many of that lag.
const FULL_LAG_SHARE: u32 = 2;
/// The link is full if responses begin later than a round trip by this share of it on average, and
/// by at least this time.
const QUEUED_SHARE: f64 = 0.4;
const QUEUED_MIN: Duration = Duration::from_millis(15);
/// A slow broker looks like a full link, so the limit still grows once in so many such periods.
const FULL_PERIODS_PER_GROWTH: u32 = 8;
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
    /// The longest lag in this period.
    lag: Duration,
    /// The longest lag in the period before, if it was above the maximum.
    earlier_excessive_lag: Option<Duration>,
    /// The responses of this period, and the sum of the waits for their first bytes.
    responses: u32,
    waited: Duration,
    /// In the last period, the link was full and the limit was reached.
    pub(super) is_crowded: bool,
    /// Counts the periods with a full link until the limit grows.
    full_periods: u32,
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
            lag: Duration::ZERO,
            earlier_excessive_lag: None,
            responses: 0,
            waited: Duration::ZERO,
            is_crowded: false,
            full_periods: 0,
        }
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        now - self.live_at > LIVE_FOR
    }

    /// A live partition has received records of about this age.
    pub(super) fn observe(&mut self, lag: Duration, now: Instant) {
        self.live_at = now;
        self.lag = self.lag.max(lag);
    }

    /// A response to any range has begun so long after its request.
    pub(super) fn observe_wait(&mut self, wait: Duration) {
        self.responses = self.responses.saturating_add(1);
        self.waited = self.waited.saturating_add(wait);
    }

    /// Whether a backlog may send a request while so many connections are busy.
    pub(super) fn admits(&mut self, busy: usize, round_trip: Duration, now: Instant) -> bool {
        if now - self.period_began >= PERIOD {
            self.period_began = now;
            self.adjust(busy, round_trip);
        }
        self.was_reached |= busy >= self.connections;
        busy < self.connections
    }

    /// Whether the responses of the period that ends have waited in a queue.
    fn take_is_full(&mut self, round_trip: Duration) -> bool {
        let responses = std::mem::take(&mut self.responses);
        let average = std::mem::take(&mut self.waited) / responses.max(1);
        let queued = average.saturating_sub(round_trip);
        queued >= QUEUED_MIN && queued.div_duration_f64(round_trip) >= QUEUED_SHARE
    }

    fn adjust(&mut self, busy: usize, round_trip: Duration) {
        let was_reached = std::mem::take(&mut self.was_reached);
        let is_full = self.take_is_full(round_trip);
        self.is_crowded = is_full && was_reached;
        let mut lag_max = LAG_MAX.max(round_trip.saturating_mul(LAG_MAX_ROUND_TRIPS));
        if is_full {
            lag_max /= FULL_LAG_SHARE;
        }
        let lag = Some(std::mem::take(&mut self.lag)).filter(|&it| it > lag_max);
        let earlier_lag = std::mem::replace(&mut self.earlier_excessive_lag, lag);
        match lag {
            // A lag that falls needs no further help.
            Some(_) if lag < earlier_lag => {}
            Some(_) => {
                let used = self.connections.min(busy.max(CONNECTIONS_START));
                self.connections = (used - used.div_ceil(YIELDED_SHARE)).max(CONNECTIONS_MIN);
                self.has_yielded = true;
                self.full_periods = 0;
            }
            None if !was_reached || earlier_lag.is_some() => {}
            None if is_full => {
                self.full_periods = (self.full_periods + 1) % FULL_PERIODS_PER_GROWTH;
                self.connections += usize::from(self.full_periods == 0);
            }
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
        connections_on_link(usize::MAX, lags_ms)
    }

    /// The same on a link that is full with so many connections.
    fn connections_on_link(full_from: usize, lags_ms: &[u64]) -> Vec<usize> {
        let mut now = Instant::now();
        let mut headroom = Headroom::new(0, now);
        let mut busy = 0;
        let mut connections = Vec::new();
        for &lag_ms in lags_ms {
            headroom.admits(busy, ROUND_TRIP, now);
            busy = 0;
            while headroom.admits(busy, ROUND_TRIP, now) {
                busy += 1;
            }
            connections.push(busy);
            headroom.observe(Duration::from_millis(lag_ms), now);
            let wait_ms = if busy >= full_from { 110 } else { 85 };
            headroom.observe_wait(Duration::from_millis(wait_ms));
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
    fn on_a_full_link_a_backlog_hardly_grows_and_gives_way_sooner() {
        let connections = connections_on_link(10, &[300; 11]);
        assert_eq!(connections, [8, 10, 10, 10, 10, 10, 10, 10, 10, 11, 11]);
        let lags_ms = [300, 600, 300, 600, 300, 300];
        assert_eq!(connections_on_link(7, &lags_ms), [8, 8, 5, 5, 6, 7]);
        assert_eq!(connections_with(&lags_ms), [8, 10, 12, 15, 18, 22]);
    }

    #[test]
    fn only_a_backlog_that_waits_on_a_full_link_crowds_it() {
        for (busy, wait_ms, expected) in [(8, 110, true), (1, 110, false), (8, 85, false)] {
            let now = Instant::now();
            let mut headroom = Headroom::new(0, now);
            headroom.admits(busy, ROUND_TRIP, now);
            headroom.observe_wait(Duration::from_millis(wait_ms));
            headroom.admits(busy, ROUND_TRIP, now + PERIOD);
            assert_eq!(headroom.is_crowded, expected, "{busy} {wait_ms}");
        }
    }

    #[test]
    fn the_limit_ends_when_no_partition_is_live() {
        let now = Instant::now();
        let mut headroom = Headroom::new(0, now);
        headroom.observe(Duration::ZERO, now + LIVE_FOR);
        assert!(!headroom.has_expired(now + LIVE_FOR * 2));
        assert!(headroom.has_expired(now + LIVE_FOR * 3));
    }
}
