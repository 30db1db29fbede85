//! Decides from which age or size on a retention limit explains a deletion. Pure.
//!
//! A mirror can follow a deletion long after the source has made it: after a pause, a hold or a
//! failback. So the limit from before a raise still explains what the source had deleted by then.

use tarn_mirror_model::undo::reaches;

use super::MEMORY_MS;

/// For how long a deletion waits for the size of the source's log.
const SIZE_WAIT_MS_MAX: i64 = 60_000;

/// The source's last response about a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fetched {
    pub at_ms: i64,
    pub start_offset: i64,
}

/// The state of a replica at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub now_ms: i64,
    pub start_offset: i64,
    pub is_leader: bool,
    /// The log start follows that of the source.
    pub is_mirrored: bool,
    pub fetched: Option<Fetched>,
    /// The size of the log, with the last known lag.
    pub bytes: f64,
    pub is_lag_current: bool,
}

#[derive(Clone, Copy, Debug)]
struct Raise {
    former: i64,
    seen_ms: i64,
    /// The former limit has deleted nothing from this offset on. `None` until that is known.
    end_offset: Option<i64>,
}

impl Raise {
    fn find_end_offset(self, sample: &Sample) -> Option<i64> {
        let is_old = sample.now_ms - self.seen_ms > MEMORY_MS;
        match sample.fetched {
            // A failback can still bring the deletions that the source has made meanwhile.
            _ if !sample.is_mirrored => None,
            Some(fetched) if fetched.at_ms > self.seen_ms => {
                Some(fetched.start_offset.max(sample.start_offset))
            }
            // A follower gets no response from the source.
            _ if !sample.is_leader && is_old => Some(sample.start_offset),
            _ => None,
        }
    }

    fn covers(self, sample: &Sample) -> bool {
        match sample.is_mirrored {
            true => self.end_offset.is_none_or(|end| sample.start_offset <= end),
            false => sample.now_ms == self.seen_ms,
        }
    }
}

/// The highest recent value of a limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Highest {
    value: Option<i64>,
    pub seen_ms: i64,
    raise: Option<Raise>,
}

impl Highest {
    /// A negative `limit` means none.
    pub(super) fn update(&mut self, limit: i64, sample: &Sample) {
        let value = if limit < 0 { i64::MAX } else { limit };
        let highest = self.value.unwrap_or(value);
        if value > highest {
            let unfinished = self.raise.filter(|raise| {
                let end_offset = raise.end_offset;
                end_offset.is_none_or(|end| sample.start_offset < end)
            });
            self.raise = Some(Raise {
                former: unfinished.map_or(highest, |raise| raise.former.min(highest)),
                seen_ms: sample.now_ms,
                end_offset: None,
            });
        }
        if value >= highest || sample.now_ms - self.seen_ms > MEMORY_MS {
            self.value = Some(value);
            self.seen_ms = sample.now_ms;
        }
        if let Some(raise) = &mut self.raise
            && raise.end_offset.is_none()
        {
            raise.end_offset = raise.find_end_offset(sample);
        }
    }

    /// Whether it is still unknown how far the limit from before a raise has deleted.
    pub(super) fn has_open_raise(self) -> bool {
        self.raise.is_some_and(|raise| raise.end_offset.is_none())
    }

    /// The lowest limit that can have moved the log start to that of `sample`.
    pub(super) fn limit(self, sample: &Sample) -> Option<i64> {
        let value = self.value.unwrap_or(i64::MAX);
        let raise = self.raise.filter(|raise| raise.covers(sample));
        let lowest = raise.map_or(value, |raise| raise.former.min(value));
        (lowest < i64::MAX).then_some(lowest)
    }

    /// Takes the limit that a replica was opened with. If a recent restore point has a lower one,
    /// the limit was raised before the replica could follow the source's last deletions.
    pub(super) fn begin(&mut self, limit: i64, in_point: Option<i64>, sample: &Sample) {
        let is_lower = |former: &i64| *former >= 0 && (limit < 0 || *former < limit);
        if let Some(former) = in_point.filter(is_lower) {
            self.update(former, sample);
        }
        self.update(limit, sample);
    }
}

/// Whether `retention.bytes` explains a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BySize {
    Explained,
    Unexplained,
    /// The source may have more than is known here, so a later sample decides.
    Unknown,
}

impl BySize {
    pub(super) fn of(retention_bytes: Highest, sample: &Sample, waited_ms: i64) -> BySize {
        let limit = retention_bytes.limit(sample);
        // An earlier response can lack the very writes that made the source delete.
        let noticed_ms = sample.now_ms - waited_ms;
        let has_later_response = sample.fetched.is_some_and(|it| it.at_ms >= noticed_ms);
        let knows_size = sample.is_lag_current && has_later_response;
        let awaits_lag = sample.is_mirrored && sample.is_leader && !knows_size;
        if limit.is_some_and(|limit| reaches(sample.bytes, limit)) {
            BySize::Explained
        } else if limit.is_some() && awaits_lag && waited_ms < SIZE_WAIT_MS_MAX {
            BySize::Unknown
        } else {
            BySize::Unexplained
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BySize::{Explained, Unexplained, Unknown};
    use super::*;

    /// A leader that has just fetched, and whose log starts at offset 0.
    fn mirrored(now_ms: i64, source_start: i64) -> Sample {
        Sample {
            now_ms,
            start_offset: 0,
            is_leader: true,
            is_mirrored: true,
            fetched: Some(Fetched {
                at_ms: now_ms,
                start_offset: source_start,
            }),
            bytes: 0.0,
            is_lag_current: true,
        }
    }

    #[test]
    fn a_former_limit_explains_only_what_the_source_had_deleted_before_the_raise() {
        // The source starts at offset 50 while it has these limits, one each second.
        for (limits, start_offset, bytes, expected) in [
            (&[100, 100][..], 50, 100.0, Explained),
            (&[100, 100], 50, 10.0, Unexplained),
            (&[100, 900, 900], 50, 100.0, Explained),
            (&[100, -1, -1], 50, 100.0, Explained),
            (&[100, 500, 500, 900, 900], 50, 100.0, Explained),
            // DeleteRecords, before and after the raise.
            (&[100, 900, 900], 50, 10.0, Unexplained),
            (&[100, 900, 900], 60, 100.0, Unexplained),
            // A lowered limit, also if it is restored or raised afterwards.
            (&[900, 100, 100], 50, 100.0, Unexplained),
            (&[900, 100, 900, 900], 50, 100.0, Unexplained),
            (&[900, 100, -1, -1], 50, 100.0, Unexplained),
        ] {
            let mut highest = Highest::default();
            for (second, limit) in (1..).zip(limits) {
                highest.update(*limit, &mirrored(second * 1_000, 50));
            }
            let sample = Sample {
                start_offset,
                bytes,
                ..mirrored(9_000, start_offset)
            };
            let result = BySize::of(highest, &sample, 0);
            assert_eq!(result, expected, "{limits:?} {sample:?}");
        }
    }

    #[test]
    fn a_restart_does_not_forget_a_raise() {
        for (in_point, limit, start_offset, expected) in [
            (Some(100), 900, 50, Explained),
            (Some(100), -1, 50, Explained),
            (Some(100), 900, 60, Unexplained),
            (Some(900), 900, 50, Unexplained),
            (Some(-1), 900, 50, Unexplained),
            (None, 900, 50, Unexplained),
        ] {
            let mut highest = Highest::default();
            highest.begin(limit, in_point, &mirrored(1_000, 50));
            highest.update(limit, &mirrored(2_000, 50));
            let sample = Sample {
                start_offset,
                bytes: 100.0,
                ..mirrored(3_000, start_offset)
            };
            let result = BySize::of(highest, &sample, 0);
            assert_eq!(result, expected, "{in_point:?} {limit} {start_offset}");
        }
    }

    #[test]
    fn a_raise_after_a_failover_explains_the_deletions_of_the_source_but_no_local_ones() {
        let local = |now_ms| Sample {
            is_mirrored: false,
            fetched: None,
            start_offset: 50,
            bytes: 100.0,
            ..mirrored(now_ms, 0)
        };
        let later_ms = 9 * MEMORY_MS;
        let resumed = Sample {
            start_offset: 70,
            bytes: 100.0,
            ..mirrored(later_ms + 1_000, 70)
        };
        let mut highest = Highest::default();
        highest.update(100, &local(1_000));
        for (sample, expected) in [
            (local(2_000), Explained),
            (local(3_000), Unexplained),
            (local(later_ms), Unexplained),
            (resumed, Explained),
        ] {
            highest.update(900, &sample);
            assert_eq!(BySize::of(highest, &sample, 0), expected, "{sample:?}");
        }
    }

    #[test]
    fn the_size_of_the_source_comes_from_a_response_after_the_deletion_was_noticed() {
        for (fetched_ms, waited_ms, expected) in [
            (8_900, 0, Unknown),
            (7_900, 1_000, Unknown),
            (8_900, 1_000, Unexplained),
        ] {
            let sample = Sample {
                now_ms: 9_000,
                ..mirrored(fetched_ms, 50)
            };
            let mut highest = Highest::default();
            highest.update(100, &sample);
            let result = BySize::of(highest, &sample, waited_ms);
            assert_eq!(result, expected, "{fetched_ms} {waited_ms}");
        }
    }

    #[test]
    fn a_deletion_at_a_size_limit_waits_for_the_lag_for_a_bounded_time() {
        for (limit, is_mirrored, bytes, waited_ms, expected) in [
            (100, true, 0.0, 0, Unknown),
            (100, true, 100.0, 0, Explained),
            (100, true, 0.0, SIZE_WAIT_MS_MAX, Unexplained),
            (-1, true, 0.0, 0, Unexplained),
            (100, false, 0.0, 0, Unexplained),
        ] {
            let sample = Sample {
                is_mirrored,
                bytes,
                is_lag_current: false,
                ..mirrored(1_000, 50)
            };
            let mut highest = Highest::default();
            highest.update(limit, &sample);
            let result = BySize::of(highest, &sample, waited_ms);
            assert_eq!(result, expected, "{limit} {waited_ms} {sample:?}");
        }
    }
}
