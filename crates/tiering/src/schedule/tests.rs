//! Each row changes one thing about a partition that is up to date.

use tarn_archive::Manifest;
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;

use super::UploadReason as Upload;
use super::*;

const NOW: i64 = 1_000 * HOUR_MS;
const INTERVAL: i64 = 10 * MINUTE_MS;
const CLOSED: ArchiveState = ArchiveState::Closed { since_ms: NOW - 1 };

struct Case {
    archive: PartitionArchive,
    policy: Policy,
    log: LogFacts,
    progress: Progress,
}

type Change = fn(&mut Case);

/// An archived and tiered log of offsets 10 to 100, which are on disk from 50 on.
fn case(change: Change) -> Case {
    let mut case = Case {
        archive: PartitionArchive::empty(TopicIdPartition::new(Uuid([1; 16]), 0)),
        policy: Policy::default(),
        log: LogFacts::default(),
        progress: Progress::default(),
    };
    case.archive.state = ArchiveState::Open;
    case.archive.window_ms = HOUR_MS;
    case.archive.contents.sequence = NOW - 5;
    case.archive.contents.captured_ms = NOW;
    case.archive.contents.start_offset = 10;
    case.archive.contents.end_offset = 100;
    case.archive.tier.offsets = 10..100;
    case.policy.window_ms = Some(HOUR_MS);
    case.policy.horizon_ms = Some(NOW - HOUR_MS);
    case.policy.is_tiered = true;
    case.log.start_offset = 10;
    case.log.local_start_offset = 50;
    case.log.high_watermark = 100;
    case.log.end_offset = 100;
    case.progress.waited_ms = INTERVAL;
    case.progress.is_compared = true;
    case.progress.verified_ms = Some(NOW);
    case.progress.audited_ms = Some(NOW);
    change(&mut case);
    case
}

#[track_caller]
fn check<T: PartialEq + std::fmt::Debug>(
    decide: impl Fn(&Situation<'_>) -> T,
    table: &[(Change, T)],
) {
    for (row, (change, expected)) in table.iter().enumerate() {
        let case = case(*change);
        let situation = Situation {
            archive: &case.archive,
            policy: case.policy,
            log: case.log,
            progress: case.progress,
            periods: Periods::new(INTERVAL),
            now_ms: NOW,
        };
        assert_eq!(decide(&situation), *expected, "row {row}");
    }
}

fn append(case: &mut Case) {
    case.log.high_watermark = 110;
    case.log.end_offset = 110;
    case.progress.waited_ms = 0;
}

fn elect_with_older_metadata(case: &mut Case) {
    case.archive.tier.offsets.end = 40;
    case.log.start_offset = 50;
    case.progress = Progress::default();
}

fn close(case: &mut Case) {
    case.archive.state = CLOSED;
    case.archive.tier.offsets.end = 0;
    case.policy.window_ms = None;
    case.policy.is_tiered = false;
}

#[test]
#[rustfmt::skip]
fn every_upload_has_a_reason() {
    check(|situation| situation.upload_reason(), &[
        (|_| {}, None),
        (append, None),
        (|c| { append(c); c.progress.waited_ms = INTERVAL }, Some(Upload::Interval)),
        (|c| { append(c); c.log.backlog_bytes = BACKLOG_BYTES }, Some(Upload::Backlog)),
        (|c| { append(c); c.log.is_disk_low = true }, Some(Upload::Backlog)),
        (|c| { append(c); c.log.wants_eviction = true }, Some(Upload::LocalRetention)),
        (|c| c.archive.state = ArchiveState::Empty, Some(Upload::First)),
        (|c| c.archive.is_stale = true, Some(Upload::Recreated)),
        (|c| c.log.start_offset = 20, Some(Upload::Interval)),
        (|c| c.log.has_new_removals = true, Some(Upload::Interval)),
        (|c| c.log.end_offset = 30, Some(Upload::Interval)),
        (|c| { c.log.end_offset = 30; c.log.awaits_truncation = true }, None),
        (|c| c.policy.window_ms = None, Some(Upload::Interval)),
        (|c| c.policy.purge.erased_ms = NOW - 1, Some(Upload::Purge)),
        (|c| c.policy.purge.erased_ms = NOW + 1, None),
        (|c| { c.policy.purge.expired_ms = 5; c.progress.purged_ms = 5 }, None),
        (|c| c.progress.needs_repair = true, Some(Upload::Repair)),
        (|c| c.policy.replaced_ms = NOW, Some(Upload::Repair)),
        (|c| c.policy.recovered_ms = NOW, Some(Upload::Repair)),
        (|c| { c.log.start_offset = 20; c.archive.claimed_ms = NOW }, None),
        (elect_with_older_metadata, Some(Upload::Repair)),
        (|c| c.log.has_expired_objects = true, Some(Upload::Expiry)),
        (|c| c.archive.contents.oldest_removal_ms = Some(NOW - HOUR_MS), None),
        (|c| c.archive.contents.oldest_removal_ms = Some(5), Some(Upload::Expiry)),
        (|c| { close(c); c.log.start_offset = 20 }, None),
    ]);
}

/// Nothing is uploaded yet, and the log's only segment has nothing but deleted records.
fn delete_before_first_upload(case: &mut Case) {
    case.archive = PartitionArchive::empty(case.archive.key);
    case.log.start_offset = 100;
    case.log.local_start_offset = 100;
    case.log.backlog_bytes = 2_000;
}

#[test]
#[rustfmt::skip]
fn records_that_are_deleted_before_the_first_upload_are_uploaded_for_their_points() {
    check(|situation| situation.upload_reason(), &[
        (delete_before_first_upload, Some(Upload::First)),
        // The log began at this offset.
        (|c| { delete_before_first_upload(c); c.log.backlog_bytes = 0 }, None),
        // Its first records are not committed yet.
        (|c| { delete_before_first_upload(c); c.log.end_offset = 110 }, None),
        // It is only tiered.
        (|c| { delete_before_first_upload(c); c.policy.horizon_ms = None }, None),
    ]);
}

#[test]
#[rustfmt::skip]
fn every_audit_has_a_reason() {
    check(|situation| situation.audit_reason(), &[
        (|_| {}, None),
        (|c| c.progress = Progress::default(), Some(AuditReason::Interval)),
        (|c| c.progress.audited_ms = Some(NOW - 6 * HOUR_MS), Some(AuditReason::Interval)),
        (|c| c.progress.garbage_ms = Some(NOW - HOUR_MS + 1), None),
        (|c| c.progress.garbage_ms = Some(NOW - HOUR_MS), Some(AuditReason::Garbage(0))),
        (|c| c.policy.purge.erased_ms = 5, None),
        (|c| c.progress.purged_ms = 5, Some(AuditReason::Purge(5))),
        (|c| { c.progress.garbage_ms = Some(5); c.progress.needs_repair = true }, None),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_segment_leaves_the_disk_only_while_its_objects_are_known_to_be_good() {
    check(|situation| situation.may_evict(), &[
        (|_| {}, true),
        (|c| c.progress.is_compared = false, false),
        (|c| c.progress.needs_repair = true, false),
        (|c| c.progress.verified_ms = None, false),
        (|c| c.progress.verified_ms = Some(NOW - MINUTE_MS), false),
        (|c| c.progress.verified_ms = Some(NOW + HOUR_MS), false),
        (|c| c.policy.replaced_ms = NOW, false),
    ]);
    check(|situation| situation.verifies(), &[
        (append, false),
        (|c| c.log.start_offset = 20, true),
        (|c| c.log.has_new_removals = true, true),
        (|c| { c.log.wants_eviction = true; c.progress.verified_ms = Some(5) }, true),
    ]);
}

#[test]
#[rustfmt::skip]
fn older_metadata_is_not_taken_for_a_deletion() {
    check(|situation| situation.new_start(), &[
        (|_| {}, None),
        (|c| c.log.start_offset = 20, Some(20)),
        (elect_with_older_metadata, None),
        (|c| { elect_with_older_metadata(c); c.progress.verified_ms = Some(NOW) }, Some(50)),
    ]);
}

#[test]
#[rustfmt::skip]
fn only_a_manifest_from_before_a_recovery_can_have_been_forgotten() {
    fn recover_without_record(case: &mut Case) {
        case.archive = PartitionArchive::empty(case.archive.key);
        case.policy.recovered_ms = NOW;
    }
    let decide = |situation: &Situation<'_>| {
        situation.policy.forgotten_sequences(situation.archive).contains(&(NOW - 2))
    };
    check(decide, &[
        (|_| {}, false),
        (|c| c.policy.recovered_ms = NOW, true),
        (|c| c.policy.recovered_ms = NOW - 2, false),
        (|c| { c.policy.recovered_ms = NOW; c.archive.contents.sequence = NOW - 2 }, false),
        (recover_without_record, true),
        (|c| { recover_without_record(c); c.policy.purge.erased_ms = NOW - 1 }, false),
    ]);
}

#[test]
#[rustfmt::skip]
fn an_older_manifest_is_no_predecessor_after_a_takeover() {
    fn replace(case: &mut Case) {
        case.archive.contents.sequence = NOW - 1;
        case.policy.replaced_ms = NOW;
    }
    let decide = |situation: &Situation<'_>| {
        situation.policy.is_predecessor(situation.archive, NOW - 2)
    };
    check(decide, &[
        (replace, true),
        (|c| { replace(c); c.archive.contents.sequence = NOW - 3 }, false),
        (|c| { replace(c); c.policy.recovered_ms = NOW - HOUR_MS }, true),
        (|c| { replace(c); c.policy.recovered_ms = NOW }, false),
        (|c| { replace(c); c.policy.recovered_ms = NOW + 1 }, false),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_leader_and_the_other_brokers_take_turns() {
    let decide = |situation: &Situation<'_>| {
        let is_free = may_claim(situation.archive, &situation.policy, situation.periods, NOW);
        [!situation.is_claimed(), is_free]
    };
    check(decide, &[
        (|_| {}, [true, true]),
        (|c| c.archive.claimed_ms = NOW, [false, false]),
        (|c| c.archive.claimed_ms = NOW - MINUTE_MS, [true, false]),
        (|c| c.archive.claimed_ms = NOW - 2 * MINUTE_MS, [true, true]),
        (|c| c.policy.replaced_ms = NOW, [true, false]),
        (|c| c.policy.recovered_ms = NOW, [true, false]),
        (|c| c.policy.purge.erased_ms = NOW, [true, false]),
    ]);
}

/// For a removal of the offsets 20 to 30 from just before the last upload.
fn releases(situation: &Situation<'_>, kind: &str, has_backfilled: bool) -> bool {
    let name = format!("{}.{kind}.20.30.1.0", NOW - CLOCK_SKEW_MS);
    let holder = Holder {
        log_start_offset: situation.log.start_offset,
        has_backfilled,
        replaced_ms: situation.policy.replaced_ms,
    };
    is_released(
        situation.archive,
        holder,
        &Removal::parse(&"m".into(), &name).unwrap(),
    )
}

#[test]
#[rustfmt::skip]
fn a_removal_is_released_only_by_a_later_upload_to_an_intact_bucket() {
    check(|situation| releases(situation, "deleted", true), &[
        (|c| c.archive.unverified = 5..9, true),
        (|c| c.archive.lost_objects = 1, false),
    ]);
    check(|situation| releases(situation, "deleted", false), &[
        (|_| {}, true),
        (|c| c.archive.unverified = 5..9, false),
        (|c| c.policy.replaced_ms = NOW, false),
        (|c| c.archive.is_stale = true, false),
        (|c| c.log.start_offset = 30, false),
        (|c| c.archive.tier.offsets.start = 30, false),
        (|c| { c.log.start_offset = 30; c.archive.contents.start_offset = 30 }, true),
        (close, false),
        (|c| { close(c); c.archive.contents.start_offset = 30 }, true),
        (|c| c.archive = c.archive.truncate(20), false),
    ]);
    check(|situation| releases(situation, "compacted", false), &[
        (|c| c.archive.unverified = 5..9, false),
        (|_| {}, true),
        (|c| c.archive.contents.captured_ms = NOW - 1, false),
        (|c| c.archive.window_ms = 0, false),
        (|c| c.archive.state = ArchiveState::Empty, false),
    ]);
}

#[test]
#[rustfmt::skip]
fn objects_are_given_up_only_when_nothing_needs_them() {
    use Disposal::*;
    // At once, after the deletion delay, and while a drill reads them.
    let decide = |situation: &Situation<'_>| {
        [(false, 0), (false, HOUR_MS), (true, HOUR_MS)].map(|(is_borrowed, idle_ms)| {
            disposal(situation.archive, &situation.policy, is_borrowed, idle_ms, situation.periods)
        })
    };
    check(decide, &[
        (|_| {}, [Close, Close, Close]),
        (close, [Keep, Keep, Keep]),
        (|c| { close(c); c.policy.horizon_ms = None }, [Keep, Clear, Keep]),
        (|c| { c.archive.state = CLOSED; c.policy.horizon_ms = None }, [Keep, Keep, Keep]),
        (|c| { close(c); c.policy.purge.erased_ms = NOW }, [Clear, Clear, Keep]),
        (|c| { close(c); c.policy.purge.erased_ms = NOW - HOUR_MS }, [Trim, Trim, Keep]),
        (|c| { close(c); c.policy = Policy { recovered_ms: NOW, ..Policy::default() } },
            [Trim, Trim, Keep]),
        (|c| { close(c); c.policy.purge.expired_ms = 5 }, [Trim, Trim, Keep]),
        (|c| { close(c); c.archive.contents.oldest_removal_ms = Some(5) }, [Trim, Trim, Keep]),
        (|c| { close(c); c.archive.state = ArchiveState::Empty }, [Delete, Delete, Keep]),
    ]);
}

#[test]
fn retention_deletes_only_a_prefix_of_whole_objects() {
    let objects = [(0, 100), (10, 300), (20, 100)].map(|(start, timestamp)| {
        let mut object = Manifest::of_lost(start..start + 10, &[], timestamp)
            .current
            .remove(0);
        object.bytes = 50;
        object
    });
    let table = [
        (100, 49, None),
        (200, 0, Some(10)),
        (0, 100, Some(20)),
        (200, 99, Some(10)),
        (200, 100, Some(30)),
    ];
    for (oldest_ms, excess, expected) in table {
        assert_eq!(retention_end(&objects, oldest_ms, excess), expected);
    }
}
