//! Moves the time up to which the archive expires. That limit is in the metadata, so a clock that
//! jumps ahead expires nothing on any broker, even after a restart.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_controller::Controller;
use tarn_metadata::Image;
use tarn_metadata::archive::ArchiveChange;
use tarn_mirror_model::task::Task;
use tarn_replica::ReplicaManager;
use tarn_types::now_ms;

use crate::grace::Grace;
use crate::remote;
use crate::schedule::Periods;
use crate::service::Service;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The limit moves in steps of this size, and is one or two steps ahead of the clock.
const STEP_MS: i64 = 60_000;

/// The time of day without its recent jumps ahead.
#[derive(Debug)]
struct DelayedClock {
    started_at: Instant,
    /// The monotonic time minus the time of day.
    offset_ms: Grace,
}

impl DelayedClock {
    /// `known_ms` is the last time of day that was trusted.
    fn new(known_ms: i64, now: Instant) -> DelayedClock {
        DelayedClock {
            started_at: now,
            offset_ms: Grace::new(-known_ms),
        }
    }

    /// The time that applies `now`, when the time of day is `now_ms`.
    fn follow(&mut self, now_ms: i64, now: Instant, period: Duration) -> i64 {
        let elapsed_ms = now.duration_since(self.started_at).as_millis() as i64;
        elapsed_ms - self.offset_ms.follow(elapsed_ms - now_ms, now, period)
    }
}

/// A broker's part in moving the limit.
#[derive(Debug, Default)]
pub struct ExpiryLimit {
    /// `None` unless this broker is responsible.
    clock: Option<DelayedClock>,
}

impl ExpiryLimit {
    /// Moves the limit, if this is the active broker with the lowest ID. Call it every second.
    pub async fn advance(
        &mut self,
        controller: &Controller,
        replicas: &ReplicaManager,
        now_ms: i64,
    ) {
        let image = controller.image();
        let is_responsible = !image.stored_retentions().is_empty()
            && image.active_brokers().next() == Some(replicas.node_id());
        if !is_responsible {
            self.clock = None;
            return;
        }
        let now = Instant::now();
        let known_ms = image.expiry_ms(now_ms);
        let clock = self
            .clock
            .get_or_insert_with(|| DelayedClock::new(known_ms, now));
        let limit_ms = clock.follow(now_ms, now, Periods::of(replicas).grace) + 2 * STEP_MS;
        let stored_ms = image.expiry_limit_ms();
        if stored_ms.is_some_and(|stored_ms| (limit_ms - stored_ms).abs() < STEP_MS) {
            return;
        }
        let decide = move |image: &Image| {
            let has_window = !image.stored_retentions().is_empty();
            Vec::from_iter(has_window.then_some(ArchiveChange::ExpiryLimit(limit_ms)))
        };
        if let Err(error) = remote::commit(controller, decide).await {
            tracing::debug!(%error, "cannot move the limit of the archive's expiry; retrying");
        }
    }
}

/// The task of a broker without mirroring. Otherwise its local archive moves the limit.
pub(crate) async fn run(service: Arc<Service>, task: Task) {
    let mut limit = ExpiryLimit::default();
    loop {
        limit
            .advance(&service.controller, &service.replicas, now_ms())
            .await;
        task.idle(tokio::time::sleep(CHECK_EVERY)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(100);

    #[test]
    fn a_clock_that_jumps_ahead_is_followed_only_after_the_grace_period() {
        // The second, the time of day, and the time that applies.
        let table = [
            (0, 70_000, 10_000),
            (99, 169_000, 109_000),
            (100, 170_000, 170_000),
            (101, 9_171_000, 171_000),
            (105, 175_000, 175_000),
            (300, 370_000, 370_000),
            (301, 1_000, 1_000),
        ];
        let start = Instant::now();
        let mut clock = DelayedClock::new(10_000, start);
        for (second, now_ms, expected) in table {
            let now = start + Duration::from_secs(second);
            assert_eq!(clock.follow(now_ms, now, PERIOD), expected, "{second}");
        }
    }
}
