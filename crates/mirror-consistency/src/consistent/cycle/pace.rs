//! How long the loop pauses between two steps. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The pause while there is work. An offset is synced after one to four of them.
const STEP_PAUSE: Duration = Duration::from_millis(200);
/// The same while nothing happens, and while the source does not respond.
const IDLE_PAUSE: Duration = Duration::from_millis(600);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// A large mirror pauses longer, by its size and by what the last step has done.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(5);
const PAUSE_PER_SCANNED_PARTITION: Duration = Duration::from_micros(15);
const PAUSE_PER_ENTRY: Duration = Duration::from_micros(10);
const PAUSE_PER_CHECKPOINT_BYTE: Duration = Duration::from_nanos(500);
/// The source is left alone for this time for each partition that it has listed. That limits its
/// load, whatever the size of the mirror.
const LISTING_PAUSE_PER_PARTITION: Duration = Duration::from_micros(100);
/// Until this time has passed, a step scans only the partitions that it depends on.
const FULL_SCAN_PAUSE_PER_PARTITION: Duration = Duration::from_micros(200);
const FULL_SCAN_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A single failover sends fewer requests than this. More of them come from a caller that polls.
const UNREAD_REQUESTS_MAX: u32 = 4;

/// Why a step runs. Only the timer's steps leave out what can wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occasion {
    Timer,
    Poll,
    /// A request, or a change of the mirror.
    Event,
}

/// What the last step has found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The source had new commits.
    pub is_source_busy: bool,
    pub is_source_down: bool,
    /// The point requests since a read of the source last ran to its end.
    pub unread_requests: u32,
    /// A response of the source or a scan stopped before the end of a log.
    pub has_backlog: bool,
    /// Offsets were waiting after the source was read.
    pub had_offsets: bool,
    /// When offsets may have the source list all partitions again.
    listing_due: Option<Instant>,
    /// The partitions that it has scanned, and the size of the checkpoint if it has encoded one.
    pub scanned: usize,
    pub encoded_bytes: usize,
    /// The partitions that the source has listed only for transactions.
    pub listed: usize,
    full_scan_due: Option<Instant>,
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
        /// The partitions that the source may have to list in every step.
        tracked: usize,
    },
}

impl Pace {
    pub(super) fn step_begins(&mut self) {
        self.scanned = 0;
        self.encoded_bytes = 0;
        self.listed = 0;
    }

    pub(super) fn metadata_changed(&mut self) {
        self.full_scan_due = None;
    }

    pub(super) fn is_full_scan_due(self, now: Instant) -> bool {
        self.full_scan_due.is_none_or(|due| now >= due)
    }

    pub(super) fn scanned_all(&mut self, partitions: usize, now: Instant) {
        let pause = FULL_SCAN_PAUSE_MIN.max(FULL_SCAN_PAUSE_PER_PARTITION * partitions as u32);
        self.full_scan_due = Some(now + pause);
    }

    pub(super) fn may_list_all(self, now: Instant) -> bool {
        self.listing_due.is_none_or(|due| now >= due)
    }

    pub(super) fn lists_all(&mut self, partitions: usize, now: Instant) {
        let pause = IDLE_PAUSE.max(LISTING_PAUSE_PER_PARTITION * partitions as u32);
        self.listing_due = Some(now + pause);
    }

    /// An offset that turns out to need the listing gets it in the next step.
    pub(super) fn listing_was_skipped(&mut self) {
        self.listing_due = None;
    }

    /// Whether requests keep interrupting the reads of the source.
    pub(super) fn is_starved(self) -> bool {
        self.unread_requests > UNREAD_REQUESTS_MAX
    }

    /// When the timer's next step runs. Repeated requests that have not read the source must not
    /// postpone it, because only that step finds out that the source is back.
    pub(super) fn due(self, previous: Option<Instant>, load: Load) -> Option<Instant> {
        let next = Instant::now() + self.pause(load)?;
        let kept = previous.filter(|_| self.unread_requests > 1);
        Some(kept.map_or(next, |kept| kept.min(next)))
    }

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
                tracked,
            } => {
                let by_size = PAUSE_PER_PARTITION * partitions as u32
                    + PAUSE_PER_SCANNED_PARTITION * self.scanned as u32
                    + PAUSE_PER_ENTRY * entries as u32
                    + PAUSE_PER_CHECKPOINT_BYTE * self.encoded_bytes as u32;
                let for_source = LISTING_PAUSE_PER_PARTITION * tracked as u32;
                by_size.max(for_source).max(STEP_PAUSE)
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
    fn repeated_requests_that_skip_the_source_do_not_postpone_the_timer() {
        let previous = Some(Instant::now());
        for (unread_requests, is_kept) in [(0, false), (1, false), (2, true), (9, true)] {
            let pace = Pace {
                is_source_down: true,
                unread_requests,
                ..Pace::default()
            };
            assert_eq!(pace.due(previous, Load::Watching) == previous, is_kept);
            assert!(pace.due(None, Load::Watching).is_some());
            assert_eq!(pace.due(previous, Load::Nothing), None);
        }
    }

    #[test]
    fn continuous_commits_list_all_partitions_in_every_third_step_at_most() {
        for (partitions, expected) in [(100, 20), (6_000, 20), (20_000, 6), (100_000, 2)] {
            let start = Instant::now();
            let mut pace = Pace::default();
            let mut listings = 0;
            for step in 0..60 {
                let now = start + STEP_PAUSE * step;
                if pace.may_list_all(now) {
                    pace.lists_all(partitions, now);
                    listings += 1;
                }
            }
            assert_eq!(listings, expected, "{partitions}");
        }
    }

    #[test]
    fn a_mirror_of_any_size_has_selective_scans_between_its_full_ones() {
        for (partitions, seconds) in [(1, 1), (20_000, 4)] {
            let start = Instant::now();
            let due = start + Duration::from_secs(seconds);
            let mut pace = Pace::default();
            pace.scanned_all(partitions, start);
            assert!(!pace.is_full_scan_due(due - STEP_PAUSE) && pace.is_full_scan_due(due));
            pace.metadata_changed();
            assert!(pace.is_full_scan_due(start));
        }
    }

    #[test]
    fn transactions_in_many_partitions_list_them_less_often() {
        for (tracked, millis) in [(100, 200), (20_000, 2_000)] {
            let load = Load::Working {
                partitions: 20_000,
                entries: 0,
                tracked,
            };
            assert_eq!(Pace::default().pause(load).unwrap().as_millis(), millis);
        }
    }

    #[test]
    fn the_pause_grows_with_the_mirror_and_ends_with_a_backlog() {
        let working = |partitions| Load::Working {
            partitions,
            entries: 0,
            tracked: 0,
        };
        let loads = [Load::Nothing, Load::Watching, working(10), working(20_000)];
        let millis = |pace: Pace| loads.map(|load| pace.pause(load).map(|pause| pause.as_millis()));
        let mut pace = Pace::default();
        assert_eq!(millis(pace), [None, Some(600), Some(200), Some(200)]);
        pace.scanned = 20_000;
        assert_eq!(millis(pace)[3], Some(400));
        pace.encoded_bytes = 3_200_000;
        assert_eq!(millis(pace)[3], Some(2_000));
        pace.step_begins();
        pace.is_source_down = true;
        assert_eq!(millis(pace), [None, Some(1_000), Some(1_000), Some(1_000)]);
        pace.has_backlog = true;
        assert_eq!(millis(pace), [Some(0); 4]);
    }
}
