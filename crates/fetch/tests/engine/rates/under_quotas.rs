//! Live partitions beside a backlog under quotas of the source's brokers. The nodes know nothing of
//! each other.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::mirror::Partition;
use super::quota::Rule;
use super::site::{Limits, Setup, Site, Topic, in_virtual_time};
use super::source::{Broker, Log};
use super::{FAST_LINK, Random, START};

const LAG_MAX: Duration = Duration::from_secs(2);

const OTHER_CONSUMER_READS_FOR: Duration = Duration::from_secs(12);

/// `TARN_RATES_SEEDS` is the number of seeds of a longer run.
fn seeds() -> Range<u64> {
    let count = std::env::var("TARN_RATES_SEEDS").map_or(12, |it| it.parse().unwrap());
    0..count
}

/// One broker.
#[derive(Clone, Copy, Debug)]
struct Load {
    rule: Rule,
    /// The part of the quota that is written to live partitions.
    live_share: f64,
    live: Topic,
    backlog: Topic,
}

#[derive(Clone, Debug)]
struct Case {
    seed: u64,
    setup: Setup,
    loads: Vec<Load>,
    /// Another consumer of each quota begins this long before the backlog.
    other_consumer: Option<Duration>,
    /// The time that the backlog gets after that consumer's bytes have left the window.
    recovery: Duration,
    measured: Duration,
}

/// What one broker has served once the start was over.
#[derive(Debug)]
struct Outcome {
    lag: Duration,
    /// The longest lag during the start.
    first_lag: Duration,
    backlog_bytes: u64,
    /// The bytes of the backlog, as a part of what live partitions leave of the quota.
    used: f64,
    requests_per_second: f64,
}

impl Case {
    fn drawn(seed: u64) -> Case {
        let mut random = Random(seed);
        let setup = Setup::drawn(&mut random);
        let samples = random.pick(&[2, 5, 11, 11, 11, 20]);
        // In a window of one second, the bytes of one more fetch are a tenth of the quota.
        let most = if samples == 2 { 0.5 } else { 0.66 };
        let load = |_| Load {
            rule: Rule {
                bytes_per_second: random.pick(&[5e6, 5e6, 7e6, 12e6]),
                samples,
                keeps_samples_longer: !seed.is_multiple_of(3),
                requests_per_second: None,
            },
            live_share: random.pick(&[0.0, 0.05, 0.2, 0.4, most, most]),
            live: Topic::drawn(&mut random, &[1, 1, 3, 20]),
            backlog: Topic::drawn(&mut random, &[1, 6, 48]),
        };
        Case {
            seed,
            setup,
            loads: (0..setup.brokers).map(load).collect(),
            other_consumer: None,
            // The longest pause, and the time until the pace is lifted.
            recovery: Duration::from_secs(22),
            // Long enough for the backlogs to meet their quota several times.
            measured: Duration::from_secs(60),
        }
    }

    fn window(&self) -> Duration {
        Duration::from_secs(self.loads[0].rule.samples.into())
    }

    fn logs(&self) -> Vec<Log> {
        let (mut random, mut logs) = (Random(!self.seed), Vec::new());
        let nodes = Vec::from_iter(0..self.setup.nodes);
        for (broker, load) in self.loads.iter().enumerate() {
            let rate = load.rule.bytes_per_second;
            let live = (load.live_share > 0.0).then(|| load.live.live(rate * load.live_share));
            // Kafka sends only whole batches that fit into what is free in its window.
            let free = rate * (1.0 - load.live_share).max(0.3) * f64::from(load.rule.samples - 1);
            let backlog = Topic {
                batch_bytes: load.backlog.batch_bytes.min(free as usize / 8),
                ..load.backlog
            };
            let backlog = backlog.backlog(rate * 1_000.0);
            for log in live.into_iter().flatten().chain(backlog) {
                let node = random.pick(&nodes);
                logs.push(Log {
                    broker,
                    node,
                    ..log
                });
            }
        }
        logs
    }

    fn run(&self) -> Vec<Outcome> {
        let outcomes = in_virtual_time(self.copy());
        println!("{outcomes:.2?} of {self:?}");
        outcomes
    }

    async fn copy(&self) -> Vec<Outcome> {
        let rules = self.loads.iter().map(|it| it.rule);
        let limits = Limits {
            link: FAST_LINK * rules.clone().map(|it| it.bytes_per_second).sum::<f64>(),
            throttle: None,
            quotas: rules.map(Some).collect(),
        };
        let mut site = Site::start(self.setup, limits, &self.logs()).await;
        sleep(self.window()).await;
        // Nothing tells of a quota before a burst has filled its window.
        let mut start = START.max(self.window() + LAG_MAX * 2);
        if let Some(lead) = self.other_consumer {
            for broker in &site.brokers {
                tokio::spawn(consume(broker.clone()));
            }
            sleep(lead).await;
            start = OTHER_CONSUMER_READS_FOR - lead + self.window() + self.recovery;
        }
        site.add_backlog();
        sleep(start).await;
        let brokers = 0..self.loads.len();
        let before = Vec::from_iter(brokers.clone().map(|it| Counts::take(&site, it)));
        sleep(self.measured).await;
        let outcome = |broker: usize| {
            let (before, after) = (&before[broker], Counts::take(&site, broker));
            let Load {
                rule, live_share, ..
            } = self.loads[broker];
            let seconds = self.measured.as_secs_f64();
            let free = rule.bytes_per_second * (1.0 - live_share) * seconds;
            let backlog_bytes = after.backlog_bytes - before.backlog_bytes;
            Outcome {
                lag: after.longest_lag,
                first_lag: before.longest_lag,
                backlog_bytes,
                used: backlog_bytes as f64 / free,
                requests_per_second: f64::from(after.requests - before.requests) / seconds,
            }
        };
        brokers.map(outcome).collect()
    }

    fn assert_live_goes_first(&self) -> Vec<Outcome> {
        let outcomes = self.run();
        for (outcome, load) in outcomes.iter().zip(&self.loads) {
            if load.live_share < 1.0 {
                assert!(outcome.lag <= LAG_MAX, "{outcome:?} of {self:?}");
                assert!(outcome.used >= 0.5, "{outcome:?} of {self:?}");
            }
        }
        outcomes
    }
}

/// Of one broker.
struct Counts {
    /// Since the last counts were taken.
    longest_lag: Duration,
    backlog_bytes: u64,
    requests: u32,
}

impl Counts {
    fn take(site: &Site, broker: usize) -> Counts {
        let is_led = |it: &&Arc<Partition>| it.log.broker == broker;
        let lags = site.live.iter().filter(is_led);
        let backlog = site.backlog.iter().filter(is_led);
        Counts {
            longest_lag: lags
                .map(|it| it.take_longest_lag())
                .max()
                .unwrap_or_default(),
            backlog_bytes: backlog.map(|it| it.progress.lock().bytes).sum(),
            requests: site.brokers[broker].quota.as_ref().unwrap().lock().requests,
        }
    }
}

/// Reads as fast as the quota allows.
async fn consume(broker: Arc<Broker>) {
    let until = Instant::now() + OTHER_CONSUMER_READS_FOR;
    while Instant::now() < until {
        let throttle_time = broker.quota.as_ref().unwrap().lock().throttle_time(1 << 20);
        sleep(throttle_time.unwrap_or(Duration::from_millis(10))).await;
    }
}

#[test]
fn a_backlog_gets_what_live_partitions_leave_of_a_quota() {
    for seed in seeds() {
        let case = Case::drawn(seed);
        for outcome in case.assert_live_goes_first() {
            let is_within_window = outcome.first_lag <= case.window() + LAG_MAX;
            assert!(is_within_window, "{outcome:?} of {case:?}");
        }
    }
}

#[test]
fn a_backlog_goes_on_beside_live_partitions_that_need_the_whole_quota() {
    for seed in seeds().step_by(4) {
        let mut case = Case::drawn(seed);
        case.measured = Duration::from_secs(300);
        for load in &mut case.loads {
            load.live_share = 1.0;
        }
        for outcome in case.run() {
            assert!(outcome.backlog_bytes > 0, "{outcome:?} of {case:?}");
        }
    }
}

#[test]
fn small_batches_stay_current_under_a_quota_of_two_megabytes() {
    for seed in seeds().step_by(2) {
        let mut case = Case::drawn(seed);
        for load in &mut case.loads {
            (load.rule.bytes_per_second, load.rule.samples) = (2e6, 11);
            (load.live.batch_bytes, load.backlog.batch_bytes) = (16_000, 16_000);
            load.live_share = 0.66;
        }
        case.assert_live_goes_first();
    }
}

#[test]
fn a_quota_of_one_broker_stops_no_backlog_on_another() {
    for seed in seeds().step_by(3) {
        let mut case = Case::drawn(seed);
        let overloaded = Load {
            live_share: 1.1,
            ..case.loads[0]
        };
        case.loads.push(overloaded);
        case.setup.brokers += 1;
        case.assert_live_goes_first();
    }
}

#[test]
fn a_backlog_goes_on_soon_after_another_consumer_has_used_up_the_quota() {
    for seed in seeds().step_by(2) {
        let mut case = Case::drawn(seed);
        case.other_consumer = Some(Duration::from_secs(Random(seed).pick(&[0, 1, 5, 11])));
        for load in &mut case.loads {
            // What they lack afterwards is not free.
            load.live_share = load.live_share.min(0.2);
        }
        case.assert_live_goes_first();
    }
}

#[test]
fn a_backlog_that_got_little_beside_another_consumer_goes_on_within_two_windows() {
    for seed in seeds().step_by(3) {
        let mut case = Case::drawn(seed);
        case.other_consumer = Some(Duration::from_secs(Random(seed).pick(&[2, 5, 8])));
        (case.recovery, case.measured) = (Duration::from_secs(11), Duration::from_secs(22));
        for load in &mut case.loads {
            (load.rule.samples, load.live_share) = (11, 0.02);
        }
        case.assert_live_goes_first();
    }
}

#[test]
fn few_fetches_keep_live_partitions_current_under_a_quota_on_request_time() {
    for seed in seeds().step_by(2) {
        let mut case = Case::drawn(seed);
        // Each fetcher must poll twice in a second.
        let fetchers = (case.setup.nodes as i32 * case.setup.fetchers).max(4);
        let allowed = Random(seed).pick(&[5.0, 12.0]) * f64::from(fetchers);
        for load in &mut case.loads {
            load.rule.requests_per_second = Some(allowed);
            load.rule.samples = load.rule.samples.min(11);
            load.live_share = load.live_share.min(0.2);
        }
        for (outcome, load) in case.run().iter().zip(&case.loads) {
            let left = 1.0 - load.live_share;
            let free = left - outcome.requests_per_second / allowed;
            assert!(outcome.lag <= LAG_MAX, "{outcome:?} of {case:?}");
            assert!(outcome.used * left >= free / 2.0, "{outcome:?} of {case:?}");
            assert!(free > 0.25, "{outcome:?} of {case:?}");
        }
    }
}

#[test]
fn under_a_low_quota_the_lag_of_live_partitions_does_not_grow() {
    for seed in seeds().step_by(2) {
        let mut case = Case::drawn(seed);
        for load in &mut case.loads {
            let rate = Random(seed).pick(&[200e3, 350e3, 500e3]) * case.setup.nodes as f64;
            load.rule.bytes_per_second = rate;
            load.rule.samples = load.rule.samples.max(11);
            // Kafka never sends a batch that exceeds what is left of its window.
            let room = rate * f64::from(load.rule.samples - 1) / 8.0;
            load.live.batch_bytes = load.live.batch_bytes.min(room as usize);
        }
        for outcome in case.run() {
            assert!(outcome.lag.as_secs() < 25, "{outcome:?} of {case:?}");
            assert!(outcome.used > 0.0, "{outcome:?} of {case:?}");
        }
    }
}
