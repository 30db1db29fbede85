//! The pauses that keep work on all partitions linear in their number.
//!
//! A restart or a failover has more events the more partitions there are. If each event caused a
//! pass over all of them, the cost would be quadratic. With pauses that grow in the same way, the
//! number of passes stays the same.

use std::num::NonZeroUsize;
use std::time::Duration;

/// Passes over this many partitions are too cheap to be delayed.
const UNPACED_PARTITIONS: usize = 1_000;
const PASS_PAUSE_PER_PARTITION: Duration = Duration::from_micros(10);
const CHANGE_PAUSE_PER_PARTITION: Duration = Duration::from_micros(25);
/// Far below the timeouts of those who wait for the next pass or change.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A small failover shortens the pauses by at most this factor, because it may be stuck.
const FAILOVER_HASTE: usize = 10;

fn pause(partitions: usize, per_partition: Duration) -> Duration {
    let paced = partitions.saturating_sub(UNPACED_PARTITIONS);
    let paced = u32::try_from(paced).unwrap_or(u32::MAX);
    per_partition.saturating_mul(paced).min(PAUSE_MAX)
}

/// The number that stands for a broker's `partitions` in these pauses while some are `stopping` for
/// a failover. Applications wait for those, and a small failover has few events.
pub fn size(partitions: usize, stopping: Option<NonZeroUsize>) -> usize {
    match stopping {
        None => partitions,
        Some(stopping) => stopping.get().max(partitions / FAILOVER_HASTE),
    }
}

/// How long events are gathered after a pass over all of a broker's partitions.
pub fn after_pass(partitions: usize) -> Duration {
    pause(partitions, PASS_PAUSE_PER_PARTITION)
}

/// How long changes of the metadata are gathered after one was made. Each causes several passes on
/// every broker.
pub fn after_change(partitions: usize) -> Duration {
    pause(partitions, CHANGE_PAUSE_PER_PARTITION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_pauses_for_its_own_size() {
        for (partitions, stopping, pass_ms) in [
            (11_000, 0, 100),
            (11_000, 1_000, 1),
            (11_000, 10_000, 90),
            (20_000, 1, 10),
            (20_000, 20_000, 190),
        ] {
            let paced = size(partitions, NonZeroUsize::new(stopping));
            assert_eq!(after_pass(paced).as_millis(), pass_ms);
        }
    }

    #[test]
    fn only_a_large_broker_pauses_and_never_for_long() {
        for (partitions, pass_ms, change_ms) in [
            (0, 0, 0),
            (1_000, 0, 0),
            (2_000, 10, 25),
            (20_000, 190, 475),
            (usize::MAX, 1_000, 1_000),
        ] {
            assert_eq!(after_pass(partitions).as_millis(), pass_ms);
            assert_eq!(after_change(partitions).as_millis(), change_ms);
        }
    }
}
