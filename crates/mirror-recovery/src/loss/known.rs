//! What is known of the source's end of one partition and of its last failover, how two such
//! records become one, and when one is worth a write. Pure. Not here: where they are kept.

use std::time::Duration;

use tarn_types::TimeMs;

/// −1 is "not known" in every field. Its schema says what they mean.
pub(super) use tarn_wire::messages::MirrorSourceEndValue as Known;

/// `Known::reported`: the history has nothing of the failover.
pub(super) const UNREPORTED: i8 = 0;
/// `Known::reported`: the history has its table.
pub(super) const REPORTED: i8 = 1;
/// `Known::reported`: the history has the source's later answer too, or will never have it.
pub(super) const SETTLED: i8 = 2;
/// `Known::reported`: the source has mirrored the topic back, so its log is expected to grow.
pub(super) const FAILED_BACK: i8 = 3;

/// Maximum number of partitions of one topic that are remembered as missing.
const MISSING_PARTITIONS_MAX: usize = 10_000;
/// An end that stays the same is stored again after this time, for the sake of its age.
const IDLE_WRITE_MS: i64 = 60_000;
/// A fetcher confirms the end of an idle partition at least this often, with default settings.
const CONFIRMED_EVERY_MS: i64 = 10_000;
/// An end that was not confirmed for this long may be the source's last word, and is stored.
const SILENT_MS: i64 = 15_000;
/// How far the clock of another broker may be ahead.
const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// The source's log ended at `source_end` at this time or later.
pub(super) fn observed(source_end: i64, TimeMs(source_end_at_ms): TimeMs) -> Known {
    Known {
        source_end,
        source_end_at_ms,
        ..Known::default()
    }
}

/// Takes from `other` what is newer. So a late write of a former leader needs no fence. The newer
/// end wins, not the higher one: a source can lose its tail. A time in the future would win for
/// ever, so every other time replaces it.
pub(super) fn merge(known: &mut Known, other: &Known, now_ms: i64) {
    let rank = |ms: i64| {
        if ms > now_ms.saturating_add(CLOCK_SKEW_MS_MAX) {
            0
        } else {
            ms
        }
    };
    let end = |it: &Known| (rank(it.source_end_at_ms), it.source_end);
    if end(other) > end(known) {
        (known.source_end, known.source_end_at_ms) = (other.source_end, other.source_end_at_ms);
        known.source_leader_epoch = other.source_leader_epoch;
    }
    if other.truncated_at_ms > known.truncated_at_ms {
        known.truncated_end = other.truncated_end;
        known.truncated_offsets = other.truncated_offsets;
        known.truncated_at_ms = other.truncated_at_ms;
    }
    if rank(other.copied_at_ms) > rank(known.copied_at_ms) {
        (known.copied_offset, known.copied_at_ms) = (other.copied_offset, other.copied_at_ms);
    }
    for new in &other.missing_partitions {
        let all = &mut known.missing_partitions;
        match all.binary_search_by_key(&new.partition_index, |it| it.partition_index) {
            Ok(at) if rank(new.source_end_at_ms) > rank(all[at].source_end_at_ms) => {
                all[at] = new.clone()
            }
            Err(at) if all.len() < MISSING_PARTITIONS_MAX => all.insert(at, new.clone()),
            _ => {}
        }
    }
    if other.change_offset > known.change_offset {
        known.change_offset = other.change_offset;
        known.failed_over_at_ms = other.failed_over_at_ms;
        known.last_mirror_offset = other.last_mirror_offset;
        known.spanning_transactions = other.spanning_transactions.clone();
        known.aborted_transactions = other.aborted_transactions;
        known.reported = other.reported;
    } else if other.change_offset == known.change_offset {
        // Another run of the same stop: the first one saw the most.
        let times = [known.failed_over_at_ms, other.failed_over_at_ms];
        known.failed_over_at_ms = times.into_iter().filter(|ms| *ms >= 0).min().unwrap_or(-1);
        if other.spanning_transactions.len() > known.spanning_transactions.len() {
            known.spanning_transactions = other.spanning_transactions.clone();
        }
        known.aborted_transactions = known.aborted_transactions.max(other.aborted_transactions);
        known.reported = known.reported.max(other.reported);
    }
}

pub(super) fn is_worth_storing(known: &Known, stored: &Known, now_ms: i64) -> bool {
    let facts = |it: &Known| {
        (
            it.source_end,
            it.copied_offset,
            it.truncated_at_ms,
            it.change_offset,
            it.reported,
            Vec::from_iter(it.missing_partitions.iter().map(|it| it.source_end)),
        )
    };
    let newer_ms = known
        .source_end_at_ms
        .saturating_sub(stored.source_end_at_ms);
    facts(known) != facts(stored)
        || newer_ms >= IDLE_WRITE_MS
        || (newer_ms > 0 && now_ms.saturating_sub(known.source_end_at_ms) >= SILENT_MS)
}

/// How long it takes until an idle partition is worth storing again.
pub(super) fn until_idle_write(stored: &Known, now_ms: i64) -> Duration {
    let age_ms = now_ms.saturating_sub(stored.source_end_at_ms).max(0);
    let left_ms = IDLE_WRITE_MS + CONFIRMED_EVERY_MS - age_ms;
    Duration::from_millis(u64::try_from(left_ms).unwrap_or(0))
}

/// The time after which everything was written that a log with this end lacks; −1 = not known. A
/// new leader may have less than the one that made the record.
pub(super) fn complete_until_ms(known: &Known, local_end: i64) -> i64 {
    if (0..=local_end).contains(&known.source_end) {
        known.source_end_at_ms
    } else if (0..=local_end).contains(&known.copied_offset) {
        known.copied_at_ms
    } else {
        -1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(a: &Known, b: &Known) -> Known {
        let (mut one, mut other) = (a.clone(), b.clone());
        merge(&mut one, b, 1_000);
        merge(&mut other, a, 1_000);
        assert_eq!(one, other);
        one
    }

    #[test]
    fn the_newer_end_wins_in_any_order_but_not_from_the_future() {
        let newer = observed(70, TimeMs(900));
        for other in [
            Known::default(),
            observed(80, TimeMs(800)),
            observed(90, TimeMs(i64::MAX)),
        ] {
            assert_eq!(merged(&newer, &other), newer);
        }
    }

    #[test]
    fn a_second_run_of_a_stop_changes_nothing_and_a_later_failover_everything() {
        let stop = |change_offset, failed_over_at_ms, aborted_transactions, reported| Known {
            change_offset,
            failed_over_at_ms,
            aborted_transactions,
            spanning_transactions: (0..aborted_transactions)
                .map(|_| Default::default())
                .collect(),
            reported,
            ..Known::default()
        };
        let (first, later) = (stop(5, 100, 2, REPORTED), stop(9, 300, 0, UNREPORTED));
        assert_eq!(merged(&first, &stop(5, 200, -1, UNREPORTED)), first);
        assert_eq!(merged(&first, &stop(5, -1, -1, UNREPORTED)), first);
        assert_eq!(merged(&first, &later), later);
    }

    #[test]
    fn an_idle_partition_is_stored_once_a_minute_and_once_when_its_source_is_silent() {
        let stored = observed(7, TimeMs(0));
        let is_due =
            |end, at_ms, now_ms| is_worth_storing(&observed(end, TimeMs(at_ms)), &stored, now_ms);
        assert!(is_due(8, 1, 1) && !is_due(7, 59_000, 60_000) && is_due(7, 60_000, 60_000));
        assert!(is_due(7, 1, 1 + SILENT_MS) && !is_due(7, 0, 1_000_000));
    }

    #[test]
    fn one_round_is_enough_for_each_write_of_an_idle_partition() {
        let stored = observed(7, TimeMs(100_000));
        let wait_ms = |now_ms| until_idle_write(&stored, now_ms).as_millis() as i64;
        let now_ms = 105_000 + wait_ms(105_000);
        let confirmed = observed(7, TimeMs(now_ms - CONFIRMED_EVERY_MS));
        assert!(is_worth_storing(&confirmed, &stored, now_ms));
        assert_eq!([now_ms, i64::MAX, 0].map(wait_ms), [0, 0, 70_000]);
    }

    #[test]
    fn a_shorter_log_does_not_inherit_the_time_of_a_longer_one() {
        let known = Known {
            copied_offset: 50,
            copied_at_ms: 400,
            ..observed(70, TimeMs(900))
        };
        assert_eq!(
            [70, 50, 49, -1].map(|end| complete_until_ms(&known, end)),
            [900, 400, -1, -1]
        );
    }
}
