//! Live partitions beside a backlog under each kind of limit, with inputs from a seeded generator.

mod mirror;
mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_fetch::{FetchedPartition, FetcherKey, FetcherManager, Throttle};
use tarn_types::NodeId;
use tokio::time::{Instant, sleep};

use mirror::{Mirror, Partition};
use source::{Log, Source};

const SEEDS: u64 = 16;
/// The rate of a link that is not the limit, as a multiple of the limit.
const FAST_LINK: f64 = 20.0;
/// The backlog is added when live partitions have filled a quota's window.
const LIVE_ALONE: Duration = Duration::from_secs(12);
/// In this time a backlog fills a quota's window, and its burst leaves the window again.
const START: Duration = Duration::from_secs(18);

const DOWNTIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    Link,
    Throttle,
    Quota,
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

/// The partitions of one kind, and the average size of their batches.
#[derive(Clone, Copy, Debug)]
struct Topic {
    partitions: u32,
    batch_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    limit: Limit,
    bytes_per_second: f64,
    /// The part of the limit that is written to live partitions.
    live_share: f64,
    live: Topic,
    backlog: Topic,
    is_uneven: bool,
    /// The time in which the limit would carry the backlog and the live records.
    seconds: f64,
    fetchers: i32,
    round_trip_ms: u64,
    linger_ms: u64,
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
        let is_uneven = random.pick(&[false, true]);
        let largest = if is_uneven { 770_000 } else { 1_000_000 };
        let mut topic = |partitions: &[u32]| Topic {
            partitions: random.pick(partitions),
            batch_bytes: random.pick(&[16_000, 50_000, 200_000, 550_000, largest]),
        };
        Case {
            live: topic(&[1, 1, 3, 20]),
            backlog: topic(&[1, 4, 48]),
            limit,
            bytes_per_second: random.pick(&[5e6, 5e6, 7e6, 12e6]),
            live_share: random.pick(&[0.05, 0.2, 0.4, 0.66, 0.66]),
            is_uneven,
            // Long enough for other reads to try the quota a second time.
            seconds: if limit == Limit::Quota { 75.0 } else { 25.0 },
            fetchers: random.pick(&[1, 2, 2, 4]),
            round_trip_ms: random.pick(&[0, 4, 30, 70]),
            linger_ms: random.pick(&[0, 25, 250]),
            restarts: false,
        }
    }

    fn left_bytes_per_second(&self) -> f64 {
        self.bytes_per_second * (1.0 - self.live_share).max(0.02)
    }

    /// The live partitions, which take turns, and then the backlog.
    fn logs(&self) -> Vec<Log> {
        let Case { live, backlog, .. } = *self;
        let seconds = live.batch_bytes as f64 / self.bytes_per_second / self.live_share;
        let apart = Duration::from_secs_f64(seconds);
        let live = (1..=live.partitions).map(|turn| Log {
            batch_bytes: live.batch_bytes,
            is_uneven: self.is_uneven,
            old_batches: 0,
            writes: Some((Instant::now() + apart * turn, apart * live.partitions)),
        });
        let batches = self.left_bytes_per_second() * self.seconds / backlog.batch_bytes as f64;
        let backlog = (0..backlog.partitions).map(|number| Log {
            batch_bytes: backlog.batch_bytes,
            is_uneven: self.is_uneven,
            old_batches: ((batches as u32 + number) / backlog.partitions).into(),
            writes: None,
        });
        live.chain(backlog).collect()
    }

    fn run(self) -> Outcome {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        let outcome = runtime.block_on(self.copy());
        println!("{outcome:.2?} of {self:?}");
        outcome
    }

    async fn copy(self) -> Outcome {
        let (logs, rate) = (self.logs(), self.bytes_per_second);
        let all = (0..)
            .zip(&logs)
            .map(|(number, log)| Partition::new(number, *log));
        let all = Vec::from_iter(all);
        let (live, backlog) = all.split_at(self.live.partitions as usize);
        let under = |limit| (self.limit == limit).then_some(rate);
        let link = under(Limit::Link).unwrap_or(rate * FAST_LINK);
        let round_trip = Duration::from_millis(self.round_trip_ms);
        let mirror = Arc::new(Mirror {
            source: Source::start(logs, round_trip, link, under(Limit::Quota)).await,
            linger: Duration::from_millis(self.linger_ms),
            throttle: under(Limit::Throttle).map(|it| Throttle::new(it as i64, Instant::now())),
            shared_rate: Arc::default(),
        });
        let mut fetchers = FetcherManager::default();
        // A mirror that keeps up uses one fetcher.
        fetchers.assign(&mirror, placed(live, 1));
        sleep(LIVE_ALONE).await;
        if self.restarts {
            fetchers.shutdown().await;
            sleep(DOWNTIME).await;
            live.iter().for_each(|it| it.forget_lag());
        }
        fetchers.assign(&mirror, placed(&all, self.fetchers));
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

fn placed(all: &[Arc<Partition>], fetchers: i32) -> BTreeMap<FetcherKey, Vec<Arc<Partition>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for partition in all {
        let key = FetcherKey {
            broker: NodeId(1),
            index: partition.partition() % fetchers,
        };
        groups.entry(key).or_default().push(partition.clone());
    }
    groups
}

fn assert_live_goes_first(limit: Limit) {
    for case in (0..SEEDS).map(|seed| Case::drawn(limit, seed)) {
        let outcome = case.run();
        // Nothing tells of a quota before its window is full.
        let first_lag_max = if limit == Limit::Quota { 3.5 } else { 2.0 };
        assert!(outcome.first_lag.as_secs_f64() <= first_lag_max, "{case:?}");
        assert!(outcome.lag.as_secs_f64() <= 2.0, "{case:?}");
        // This mirror reads no ranges, so a distant link is idle for a round trip of each request.
        let total_min = if case.round_trip_ms < 10 { 0.8 } else { 0.5 };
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
fn a_backlog_gets_what_live_partitions_leave_of_a_quota() {
    assert_live_goes_first(Limit::Quota);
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
        let limit = [Limit::Link, Limit::Throttle, Limit::Quota][seed as usize % 3];
        let mut case = Case {
            bytes_per_second: Random(seed).pick(&[200e3, 500e3, 1e6]),
            seconds: 200.0,
            ..Case::drawn(limit, seed)
        };
        if limit == Limit::Quota {
            // Kafka never sends a batch that exceeds what live partitions leave of its window.
            let largest = (case.left_bytes_per_second() * 8.0) as usize;
            case.backlog.batch_bytes = case.backlog.batch_bytes.min(largest);
        }
        let outcome = case.run();
        assert!(
            outcome.first_lag.max(outcome.lag).as_secs() < 25,
            "{outcome:?}"
        );
    }
}

#[test]
fn a_backlog_ends_beside_live_partitions_that_need_the_whole_rate() {
    for limit in [Limit::Link, Limit::Throttle, Limit::Quota] {
        let case = Case {
            bytes_per_second: 2e6,
            live_share: 1.0,
            seconds: 200.0,
            ..Case::drawn(limit, 0)
        };
        case.run();
    }
}
