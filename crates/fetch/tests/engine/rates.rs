//! Live partitions beside a backlog under each kind of limit, with inputs from a seeded generator.

mod mirror;
mod quota;
mod site;
mod source;
mod under_quotas;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use mirror::Partition;
use site::{Limits, Setup, Site, Topic, in_virtual_time};
use source::Log;

const SEEDS: u64 = 16;
/// The rate of a link that is not the limit, as a multiple of the limit.
const FAST_LINK: f64 = 20.0;
const LIVE_ALONE: Duration = Duration::from_secs(12);
/// Live partitions are current again so long after a backlog has been added.
const START: Duration = Duration::from_secs(15);

const DOWNTIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    Link,
    Throttle,
}

struct Random(u64);

impl Random {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        choices[(mixed >> 33) as usize % choices.len()]
    }
}

#[derive(Clone, Copy, Debug)]
struct Case {
    limit: Limit,
    bytes_per_second: f64,
    /// The part of the limit that is written to live partitions.
    live_share: f64,
    live: Topic,
    backlog: Topic,
    /// The time in which the limit would carry the backlog and the live records.
    seconds: f64,
    setup: Setup,
    /// The mirror restarts when the backlog is added.
    restarts: bool,
}

#[derive(Debug)]
struct Outcome {
    /// The longest lag of a live partition during [`START`], and after it.
    first_lag: Duration,
    lag: Duration,
    /// The backlog's rate, as a part of what live partitions leave.
    used: f64,
}

impl Case {
    fn drawn(limit: Limit, seed: u64) -> Case {
        let mut random = Random(seed * 3 + limit as u64);
        Case {
            live: Topic::drawn(&mut random, &[1, 1, 3, 20]),
            backlog: Topic::drawn(&mut random, &[1, 4, 48]),
            limit,
            bytes_per_second: random.pick(&[5e6, 5e6, 7e6, 12e6]),
            live_share: random.pick(&[0.05, 0.2, 0.4, 0.66, 0.66]),
            seconds: 25.0,
            // Each node has its own throttle, and only a late partition tells of a full link.
            setup: Setup {
                nodes: 1,
                ..Setup::drawn(&mut random)
            },
            restarts: false,
        }
    }

    fn left_bytes_per_second(&self) -> f64 {
        self.bytes_per_second * (1.0 - self.live_share).max(0.02)
    }

    fn logs(&self) -> Vec<Log> {
        let live = self.live.live(self.bytes_per_second * self.live_share);
        let backlog = self
            .backlog
            .backlog(self.left_bytes_per_second() * self.seconds);
        let brokers = (0..self.setup.brokers).cycle();
        let placed = |(log, broker)| Log { broker, ..log };
        live.chain(backlog).zip(brokers).map(placed).collect()
    }

    fn run(self) -> Outcome {
        let outcome = in_virtual_time(self.copy());
        println!("{outcome:.2?} of {self:?}");
        outcome
    }

    async fn copy(self) -> Outcome {
        let rate = self.bytes_per_second;
        let under = |limit| (self.limit == limit).then_some(rate);
        let limits = Limits {
            link: under(Limit::Link).unwrap_or(rate * FAST_LINK),
            throttle: under(Limit::Throttle),
            quotas: vec![None; self.setup.brokers],
        };
        let mut site = Site::start(self.setup, limits, &self.logs()).await;
        sleep(LIVE_ALONE).await;
        if self.restarts {
            site.stop().await;
            sleep(DOWNTIME).await;
            site.live.iter().for_each(|it| it.forget_lag());
        }
        site.add_backlog();
        let Site { live, backlog, .. } = &site;
        let began = Instant::now();
        let take_lag = || live.iter().map(|it| it.take_longest_lag()).max().unwrap();
        let mut first_lag = None;
        let is_copied = |it: &Arc<Partition>| it.progress.lock().end == it.log.end();
        while !backlog.iter().all(is_copied) {
            let seconds = began.elapsed().as_secs_f64();
            assert!(
                seconds < 4.0 * self.seconds,
                "the backlog starves: {self:?}"
            );
            sleep(Duration::from_millis(100)).await;
            if began.elapsed() >= START {
                first_lag.get_or_insert_with(take_lag);
            }
        }
        Outcome {
            first_lag: first_lag.unwrap_or_else(take_lag),
            lag: take_lag(),
            used: self.seconds / began.elapsed().as_secs_f64(),
        }
    }
}

fn assert_live_goes_first(limit: Limit) {
    for case in (0..SEEDS).map(|seed| Case::drawn(limit, seed)) {
        let outcome = case.run();
        assert!(outcome.first_lag.as_secs_f64() <= 2.0, "{case:?}");
        assert!(outcome.lag.as_secs_f64() <= 2.0, "{case:?}");
        // This mirror reads no ranges, so a distant link is idle for a round trip of each request.
        let total_min = if case.setup.round_trip_ms < 10 {
            0.8
        } else {
            0.5
        };
        let total = case.live_share + outcome.used * (1.0 - case.live_share);
        // A throttle has the credit of a second, and the last response can overdraw it.
        assert!((total_min..1.1).contains(&total), "{case:?}");
    }
}

#[test]
fn a_backlog_gets_what_live_partitions_leave_of_a_link() {
    assert_live_goes_first(Limit::Link);
}

#[test]
fn a_backlog_gets_what_live_partitions_leave_of_a_throttle() {
    assert_live_goes_first(Limit::Throttle);
}

#[test]
fn live_partitions_go_first_again_after_a_restart() {
    for seed in 0..SEEDS {
        let limit = [Limit::Link, Limit::Throttle][seed as usize % 2];
        let case = Case {
            restarts: true,
            seconds: 40.0,
            ..Case::drawn(limit, seed)
        };
        assert!(case.run().lag.as_secs_f64() <= 2.0, "{case:?}");
    }
}

#[test]
fn under_a_low_limit_the_lag_of_live_partitions_does_not_grow() {
    for seed in 0..SEEDS {
        let limit = [Limit::Link, Limit::Throttle][seed as usize % 2];
        let case = Case {
            bytes_per_second: Random(seed).pick(&[200e3, 500e3, 1e6]),
            seconds: 200.0,
            ..Case::drawn(limit, seed)
        };
        let outcome = case.run();
        assert!(
            outcome.first_lag.max(outcome.lag).as_secs() < 25,
            "{outcome:?}"
        );
    }
}

#[test]
fn a_backlog_ends_beside_live_partitions_that_need_the_whole_rate() {
    for limit in [Limit::Link, Limit::Throttle] {
        let case = Case {
            bytes_per_second: 2e6,
            live_share: 1.0,
            seconds: 200.0,
            ..Case::drawn(limit, 0)
        };
        case.run();
    }
}
