//! Decides how many connections a pool has, from samples of their use. Pure.

use std::time::Duration;

/// The width of a new pool.
const START_MIN: usize = 16;
const START_MAX: usize = 32;
/// A read of known size starts with one connection for so many bytes.
const READ_BYTES_PER_CONNECTION: u64 = 1 << 20;
/// A fetcher starts with so many for each partition that is behind.
const CONNECTIONS_PER_PARTITION: u64 = 2;
const GROWTH_FACTOR: usize = 2;
const GROWTH_MAX: usize = 32;
/// A pool is saturated if its connections are busy for this share of the time.
const SATURATED_FROM: f64 = 0.75;
/// The share by which twice the connections, or more, must raise the rate.
const GAIN_MIN: f64 = 0.15;
/// A change is reverted after this many consecutive samples without the expected rate.
const MISSES_MAX: u32 = 2;
/// Connections wait for a link, a disk or the broker's threads if responses begin so much later
/// than a round trip on average. The broker's other clients may then wait as long.
const QUEUED_FROM: Duration = Duration::from_millis(15);
/// A pool whose responses wait this long tries fewer connections before it tries more.
const OVERLOADED_FROM: Duration = Duration::from_millis(50);
/// Such a pool closes one in so many connections at a time, while it keeps this share of its rate.
const TRIMMED_EVERY: usize = 4;
const TRIMMED_RATE_SHARE_MIN: f64 = 0.9;
/// The pause before the next attempt to grow. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// The first pauses end early if the rate falls to this share of the wider pool's. On a lossy link,
/// new connections are fast until their first loss, which hides the gain.
const COLLAPSE_SHARE: f64 = 0.8;
const COLLAPSE_RETRY_MAX: Duration = Duration::from_secs(40);
/// Connections that were not needed for this long are closed.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// One connection in so many is kept for live partitions. The pool can still be saturated.
const RESERVED_EVERY: usize = 8;

/// How many of the open connections a backlog leaves idle beside a live partition.
pub(super) fn reserved_for_live(open: usize) -> usize {
    open / RESERVED_EVERY
}

/// Why a pool does not grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolLimit {
    /// It has the configured maximum.
    Configured,
    /// The broker did not accept more connections.
    Rejected,
    /// The broker throttles its responses.
    Quota,
    /// More connections did not raise the rate.
    NoGain,
}

/// The use of a pool over some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) elapsed: Duration,
    /// Record bytes received, without those that were discarded.
    pub(super) bytes: u64,
    /// The sum of the times for which each connection had a request.
    pub(super) busy: Duration,
    /// The most connections that were busy at once.
    pub(super) peak: usize,
    pub(super) responses: u32,
    /// The sum of the times by which they began later than a round trip.
    pub(super) queued: Duration,
    pub(super) is_throttled: bool,
    /// There were full requests for all connections, so producers did not limit the rate.
    pub(super) has_backlog: bool,
    /// Much was discarded, so a higher maximum is no remedy for a low rate.
    pub(super) is_wasteful: bool,
}

impl Sample {
    fn is_queued_for(&self, time: Duration) -> bool {
        self.has_backlog && self.queued / self.responses.max(1) >= time
    }
}

/// The pool before it was last trimmed.
#[derive(Clone, Copy, Debug)]
struct Wider {
    connections: usize,
    /// The average before the consecutive steps, since one sample may be high by chance.
    bytes_per_second: f64,
    misses: u32,
}

/// The pool before it last grew.
#[derive(Clone, Copy, Debug)]
struct Narrower {
    connections: usize,
    bytes_per_second: f64,
    misses: u32,
}

#[derive(Debug)]
pub(super) struct Width {
    pub(super) connections: usize,
    pub(super) limit: Option<PoolLimit>,
    narrower: Option<Narrower>,
    wider: Option<Wider>,
    /// Fewer connections have lowered the rate since the pool last grew.
    needs_all: bool,
    /// How much longer the pool must not grow, and why.
    hold: Option<(Duration, PoolLimit)>,
    retry: Duration,
    /// The rate before growth was last reverted.
    wider_bytes_per_second: f64,
    /// The highest [`Sample::peak`] during `peak_elapsed`.
    peak: usize,
    peak_elapsed: Duration,
}

impl Width {
    fn new(needed: u64, max: usize) -> Width {
        let needed = usize::try_from(needed).unwrap_or(usize::MAX);
        Width {
            connections: needed.clamp(START_MIN, START_MAX).min(max),
            limit: None,
            narrower: None,
            wider: None,
            needs_all: false,
            hold: None,
            retry: RETRY_MIN,
            wider_bytes_per_second: 0.0,
            peak: 0,
            peak_elapsed: Duration::ZERO,
        }
    }

    /// Skips the first step of growth if many partitions have fallen behind at once.
    pub(super) fn for_partitions(partitions: u64, max: usize) -> Width {
        Width::new(partitions * CONNECTIONS_PER_PARTITION, max)
    }

    /// Skips that step if a read of this size is sure to need it.
    pub(super) fn for_read(bytes: u64, max: usize) -> Width {
        Width::new(bytes / READ_BYTES_PER_CONNECTION, max)
    }

    /// The broker is at a limit, so the pool keeps only so many connections.
    pub(super) fn rejected(&mut self, kept: usize) {
        self.shrink(kept, RETRY_MAX, PoolLimit::Rejected);
    }

    pub(super) fn sampled(&mut self, sample: Sample, max: usize) {
        let count_down =
            |(left, why): (Duration, _)| Some((left.checked_sub(sample.elapsed)?, why));
        self.hold = self.hold.and_then(count_down);
        self.peak = self.peak.max(sample.peak);
        self.peak_elapsed += sample.elapsed;
        let capacity = sample.elapsed.as_secs_f64() * self.connections as f64;
        if self.connections > max {
            self.shrink(max, Duration::ZERO, PoolLimit::Configured);
        } else if sample.is_throttled {
            // The pace of the reads leaves connections unused, which are closed after a while.
            self.limit = Some(PoolLimit::Quota);
        } else if sample.busy.as_secs_f64() >= capacity * SATURATED_FROM {
            self.saturated(sample, max);
        } else {
            self.limit = None;
            self.close_unused();
        }
    }

    fn saturated(&mut self, sample: Sample, max: usize) {
        let bytes_per_second = sample.bytes as f64 / sample.elapsed.as_secs_f64();
        self.peak = 0;
        self.peak_elapsed = Duration::ZERO;
        if let Some(wider) = self.wider.take() {
            return self.trimmed(wider, sample, bytes_per_second);
        }
        if let Some(narrower) = &mut self.narrower {
            let growth = (self.connections as f64 / narrower.connections as f64 - 1.0).min(1.0);
            if bytes_per_second <= narrower.bytes_per_second * (1.0 + GAIN_MIN * growth) {
                narrower.misses += u32::from(sample.has_backlog);
                if narrower.misses >= MISSES_MAX {
                    let connections = narrower.connections;
                    self.shrink(connections, self.retry, PoolLimit::NoGain);
                    self.wider_bytes_per_second = bytes_per_second;
                    self.retry = (self.retry * 2).min(RETRY_MAX);
                    self.trim(sample, bytes_per_second);
                }
                return;
            }
            narrower.misses = 0;
            self.limit = None;
        }
        let has_collapsed = bytes_per_second < self.wider_bytes_per_second * COLLAPSE_SHARE;
        if has_collapsed && self.retry <= COLLAPSE_RETRY_MAX {
            self.hold.take_if(|(_, why)| *why == PoolLimit::NoGain);
        }
        if let Some((_, why)) = self.hold {
            self.limit = Some(why);
        } else if !self.needs_all && sample.is_queued_for(OVERLOADED_FROM) {
            self.trim(sample, bytes_per_second);
        } else if self.connections == max {
            let needs_more = sample.has_backlog && !sample.is_wasteful;
            self.limit = needs_more.then_some(PoolLimit::Configured);
        } else if bytes_per_second > 0.0 {
            self.narrower = Some(Narrower {
                connections: self.connections,
                bytes_per_second,
                misses: 0,
            });
            let wider = (self.connections * GROWTH_FACTOR).min(self.connections + GROWTH_MAX);
            self.connections = wider.min(max);
            self.needs_all = false;
        }
    }

    /// Tries whether fewer connections reach this rate too, if they wait for each other.
    fn trim(&mut self, sample: Sample, bytes_per_second: f64) {
        self.needs_all = self.connections < TRIMMED_EVERY;
        if sample.is_queued_for(QUEUED_FROM) && !self.needs_all {
            self.wider = Some(Wider {
                connections: self.connections,
                bytes_per_second,
                misses: 0,
            });
            self.connections -= self.connections / TRIMMED_EVERY;
        }
    }

    fn trimmed(&mut self, mut wider: Wider, sample: Sample, bytes_per_second: f64) {
        wider.misses += 1;
        if bytes_per_second >= wider.bytes_per_second * TRIMMED_RATE_SHARE_MIN {
            self.shrink(self.connections, self.retry, PoolLimit::NoGain);
            self.trim(sample, wider.bytes_per_second.midpoint(bytes_per_second));
        } else if wider.misses < MISSES_MAX {
            self.wider = Some(wider);
        } else {
            self.connections = wider.connections;
            self.needs_all = true;
        }
    }

    fn close_unused(&mut self) {
        if self.peak_elapsed < UNUSED_MAX {
            return;
        }
        self.connections = self.connections.min(self.peak);
        self.narrower = None;
        self.wider = None;
        self.retry = RETRY_MIN;
        self.peak = 0;
        self.peak_elapsed = Duration::ZERO;
    }

    fn shrink(&mut self, connections: usize, hold: Duration, why: PoolLimit) {
        self.connections = connections;
        self.narrower = None;
        self.wider = None;
        self.hold = Some((hold, why));
        self.limit = Some(why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One second in which `busy` connections carry one byte each, and `link` bytes at most.
    fn sample(busy: usize, link: usize) -> Sample {
        Sample {
            elapsed: SECOND,
            bytes: busy.min(link) as u64,
            busy: SECOND * busy as u32,
            peak: busy,
            responses: 1,
            queued: Duration::ZERO,
            is_throttled: false,
            has_backlog: true,
            is_wasteful: false,
        }
    }

    /// The width after each second with work for `needed` connections.
    fn run(
        width: &mut Width,
        seconds: usize,
        needed: usize,
        link: usize,
        max: usize,
    ) -> Vec<usize> {
        let step = |_| {
            width.sampled(sample(width.connections.min(needed), link), max);
            width.connections
        };
        (0..seconds).map(step).collect()
    }

    #[test]
    fn a_pool_grows_while_it_is_saturated_and_that_helps() {
        use PoolLimit::*;
        for (needed, link, max, widths, limit) in [
            (999, 999, 64, [32, 64, 64, 64], Some(Configured)),
            (999, 999, 9, [9, 9, 9, 9], Some(Configured)),
            (999, 999, 3, [3, 3, 3, 3], Some(Configured)),
            (999, 30, 64, [32, 64, 64, 32], Some(NoGain)),
            (999, 2, 64, [32, 32, 16, 16], Some(NoGain)),
            (999, 0, 64, [16; 4], None),
            (12, 999, 64, [32, 32, 32, 32], None),
            (3, 999, 64, [16; 4], None),
        ] {
            let mut width = Width::new(0, max);
            let found = run(&mut width, 4, needed, link, max);
            assert_eq!(found, widths, "{needed} {link} {max}");
            assert_eq!(width.limit, limit, "{needed} {link} {max}");
        }
    }

    #[test]
    fn a_wide_pool_follows_the_need_the_link_and_the_config() {
        for (needed, link, max, seconds, expected) in [
            (0, 999, 64, 9, 64),
            (0, 999, 64, 10, 0),
            (5, 999, 64, 10, 5),
            (999, 20, 64, 2, 32),
            (999, 999, 4, 1, 4),
            (999, 999, 0, 1, 0),
        ] {
            let mut width = Width::new(0, 64);
            run(&mut width, 3, 999, 999, 64);
            run(&mut width, seconds, needed, link, max);
            assert_eq!(width.connections, expected, "{needed} {link} {max}");
        }
    }

    #[test]
    fn a_pool_that_keeps_up_with_the_producers_stays_as_it_is() {
        let mut width = Width::new(0, 64);
        run(&mut width, 1, 999, 999, 64);
        let following = Sample {
            has_backlog: false,
            ..sample(32, 8)
        };
        (0..60).for_each(|_| width.sampled(following, 64));
        assert_eq!((width.connections, width.limit), (32, None));
    }

    #[test]
    fn the_maximum_is_not_the_limit_of_a_pool_that_discards_much() {
        let mut width = Width::new(0, 16);
        for (is_wasteful, limit) in [(false, Some(PoolLimit::Configured)), (true, None)] {
            let sample = Sample {
                is_wasteful,
                ..sample(16, 999)
            };
            width.sampled(sample, 16);
            assert_eq!(width.limit, limit);
        }
    }

    #[test]
    fn a_pool_grows_again_at_once_if_shrinking_has_lowered_the_rate() {
        let mut width = Width::new(0, 64);
        assert_eq!(run(&mut width, 5, 999, 30, 64), [32, 64, 64, 32, 32]);
        assert_eq!(run(&mut width, 1, 999, 15, 64), [64]);
        assert_eq!(run(&mut width, 5, 999, 30, 64), [64; 5]);
    }

    #[test]
    fn a_saturated_link_is_probed_less_and_less_often() {
        let widths = run(&mut Width::new(0, 64), 3_600, 999, 2, 64);
        let probes = widths.windows(2).filter(|it| it[1] > it[0]).count();
        assert!((10..20).contains(&probes), "{probes}");
    }

    /// The widths during ten minutes at a disk that so many connections saturate. Others wait.
    fn widths_at_a_disk(enough: usize, round_trip: Duration, latency: Duration) -> Vec<usize> {
        let mut width = Width::for_partitions(48, 64);
        let step = |_| {
            let waiting = width.connections.saturating_sub(enough);
            let queued = latency + round_trip * waiting as u32 / enough as u32;
            let sample = sample(width.connections, enough);
            width.sampled(Sample { queued, ..sample }, 64);
            width.connections
        };
        (0..600).map(step).collect()
    }

    #[test]
    fn a_pool_keeps_few_more_connections_than_a_slow_disk_serves() {
        for enough in 3..=30 {
            for round_trip in [70, 100, 200].map(Duration::from_millis) {
                let widths = widths_at_a_disk(enough, round_trip, Duration::ZERO);
                let connections: usize = widths.iter().sum();
                let served: usize = widths.iter().map(|&it| it.min(enough)).sum();
                let case = format!("{enough} {round_trip:?}: {widths:?}");
                assert!(connections * 100 <= enough * widths.len() * 140, "{case}");
                assert!(served * 100 >= enough * widths.len() * 89, "{case}");
            }
        }
    }

    #[test]
    fn a_pool_grows_although_each_response_is_late_as_from_remote_storage() {
        let widths = widths_at_a_disk(999, SECOND, SECOND);
        assert_eq!(widths[..7], [24, 24, 32, 64, 48, 48, 64]);
        assert!(widths[7..].iter().all(|&it| it == 64));
    }

    #[test]
    fn a_rejection_limits_the_connections_for_minutes() {
        let mut width = Width::new(0, 64);
        width.rejected(3);
        assert_eq!(run(&mut width, 300, 999, 999, 64), [3; 300]);
        assert_eq!(width.limit, Some(PoolLimit::Rejected));
        assert_eq!(run(&mut width, 1, 999, 999, 64), [6]);
    }

    #[test]
    fn a_pool_does_not_grow_while_it_is_throttled() {
        let mut width = Width::new(0, 64);
        let throttled = Sample {
            is_throttled: true,
            ..sample(16, 16)
        };
        for _ in 0..12 {
            width.sampled(throttled, 64);
        }
        assert_eq!(width.connections, START_MIN);
        assert_eq!(width.limit, Some(PoolLimit::Quota));
    }

    #[test]
    fn many_partitions_start_with_more_connections() {
        for (partitions, max, expected) in [(1, 64, 16), (12, 64, 24), (999, 64, 32), (999, 8, 8)] {
            assert_eq!(Width::for_partitions(partitions, max).connections, expected);
        }
    }

    #[test]
    fn a_read_of_known_size_starts_with_the_connections_that_it_can_use() {
        for (mebibytes, max, expected) in [(4, 64, 16), (24, 64, 24), (900, 200, 32), (900, 8, 8)] {
            assert_eq!(Width::for_read(mebibytes << 20, max).connections, expected);
        }
    }
}
