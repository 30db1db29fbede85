//! How long the loop pauses between two steps. Pure.

use std::time::Duration;

/// The pause while there is work. An offset is synced after one to four of them.
const STEP_PAUSE: Duration = Duration::from_millis(200);
/// The same while nothing happens, and while the source does not respond.
const IDLE_PAUSE: Duration = Duration::from_millis(600);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// A large mirror pauses longer, so that the steps take a few percent of a core.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);
const PAUSE_PER_CHECKPOINT_BYTE: Duration = Duration::from_nanos(500);

/// What the last step has found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The source had new commits.
    pub is_source_busy: bool,
    pub is_source_down: bool,
    /// A response of the source or a scan stopped before the end of a log.
    pub has_backlog: bool,
}

/// What the next step would do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Load {
    Nothing,
    /// Only look for new commits at the source.
    Watching,
    Working {
        partitions: usize,
        /// Transactions in flight and offsets.
        entries: usize,
        checkpoint_bytes: usize,
    },
}

impl Pace {
    /// `None`: there is nothing to do until the next poll or change.
    pub(super) fn pause(self, load: Load) -> Option<Duration> {
        if self.has_backlog {
            return Some(Duration::ZERO);
        }
        let pause = match load {
            Load::Nothing => return None,
            Load::Watching => IDLE_PAUSE,
            Load::Working {
                partitions,
                entries,
                checkpoint_bytes,
            } => {
                let by_size = PAUSE_PER_PARTITION * partitions as u32
                    + PAUSE_PER_ENTRY * entries as u32
                    + PAUSE_PER_CHECKPOINT_BYTE * checkpoint_bytes as u32;
                by_size.max(STEP_PAUSE)
            }
        };
        if self.is_source_down {
            Some(pause.max(FAILURE_PAUSE))
        } else {
            Some(pause)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_mirror_and_ends_with_a_backlog() {
        let working = |partitions| Load::Working {
            partitions,
            entries: 0,
            checkpoint_bytes: 0,
        };
        let loads = [Load::Nothing, Load::Watching, working(10), working(20_000)];
        let millis = |pace: Pace| loads.map(|load| pace.pause(load).map(|pause| pause.as_millis()));
        let mut pace = Pace::default();
        assert_eq!(millis(pace), [None, Some(600), Some(200), Some(2_000)]);
        pace.is_source_down = true;
        assert_eq!(millis(pace), [None, Some(1_000), Some(1_000), Some(2_000)]);
        pace.has_backlog = true;
        assert_eq!(millis(pace), [Some(0); 4]);
    }
}
