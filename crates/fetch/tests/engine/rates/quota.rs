//! A quota of one Kafka broker: the sum of some samples, which must stay below a rate.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const SAMPLE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub(super) bytes_per_second: f64,
    /// `quota.window.num`.
    pub(super) samples: u32,
    /// Recent releases keep a sample for a window after its end, and not after its start.
    pub(super) keeps_samples_longer: bool,
    /// A quota on request time allows so many empty responses in a second. The time to send bytes
    /// counts too.
    pub(super) requests_per_second: Option<f64>,
}

pub(super) struct Quota {
    rule: Rule,
    samples: VecDeque<(Instant, f64)>,
    pub(super) requests: u32,
}

impl Quota {
    pub(super) fn new(rule: Rule) -> Quota {
        Quota {
            rule,
            samples: VecDeque::new(),
            requests: 0,
        }
    }

    /// Counts a response, unless it is withheld for the returned time.
    pub(super) fn throttle_time(&mut self, bytes: usize) -> Option<Duration> {
        self.requests += 1;
        let seconds = bytes as f64 / self.rule.bytes_per_second;
        let throttle_time = match self.rule.requests_per_second {
            // The time of a withheld response counts, and that for sending is not known yet.
            Some(rate) => {
                self.record(1.0 / rate);
                self.excess(0.0).map(|time| time.min(SAMPLE))
            }
            None => {
                self.record(0.0);
                self.excess(seconds)
            }
        };
        if throttle_time.is_none() {
            self.record(seconds);
        }
        throttle_time
    }

    /// Counts a request that is no Fetch.
    pub(super) fn throttle_time_of_request(&mut self) -> Option<Duration> {
        self.rule.requests_per_second?;
        self.throttle_time(0)
    }

    /// Amounts are in seconds of the quota.
    fn record(&mut self, amount: f64) {
        let samples = &mut self.samples;
        let kept = self.rule.samples + u32::from(self.rule.keeps_samples_longer);
        samples.retain(|it| it.0.elapsed() < SAMPLE * kept);
        match samples.back_mut() {
            Some((start, sum)) if start.elapsed() < SAMPLE => *sum += amount,
            _ => samples.push_back((Instant::now(), amount)),
        }
    }

    fn excess(&self, more: f64) -> Option<Duration> {
        let elapsed = self.samples[0].0.elapsed().as_secs_f64();
        let window = elapsed.max(f64::from(self.rule.samples - 1) + elapsed.fract());
        let excess = more + self.samples.iter().map(|it| it.1).sum::<f64>() - window;
        (excess >= 0.001).then(|| Duration::from_secs_f64(excess))
    }
}
