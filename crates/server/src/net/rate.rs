//! A limit on events a second, as a pure function of time. Not here: what is counted, and waiting.

use std::time::{Duration, Instant};

/// After a quiet time, the events of this long may happen at once.
const BURST: Duration = Duration::from_secs(1);

/// The events so far.
#[derive(Debug, Default)]
pub(super) struct Rate {
    /// When they would have ended at the allowed rate.
    used_until: Option<Instant>,
}

impl Rate {
    /// Counts an event; gives how long it has to wait. A limit of 0 is one of 1, as in Kafka,
    /// where no wait is longer than a second.
    pub(super) fn delay(&mut self, per_second_max: u32, now: Instant) -> Duration {
        let begins = self.used_until.map_or(now, |until| until.max(now));
        let until = begins + Duration::from_secs(1) / per_second_max.max(1);
        self.used_until = Some(until);
        until.saturating_duration_since(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_events_of_a_second_pass_at_once_and_a_quiet_time_saves_no_more() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        for now in [start, start + Duration::from_secs(60)] {
            let delays = [(); 6].map(|()| rate.delay(4, now).as_millis());
            assert_eq!(delays, [0, 0, 0, 0, 250, 500]);
        }
    }
}
