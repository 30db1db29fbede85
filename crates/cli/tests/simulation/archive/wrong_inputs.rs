//! Scripts in which one wrong input, or a second writer, could destroy the archive.

use super::*;

const SECOND_WRITER: &str = "another cluster writes to this archive";

fn set_max_bytes(bytes: i64) -> Step {
    SetBrokerConfig(format!("archive.local.max.bytes={bytes}"))
}

/// The grace period is 10.8 seconds.
#[test]
fn a_mistyped_disk_bound_erases_no_point_if_it_is_corrected() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        Mark,
        set_max_bytes(5),
        expect("status m --json", 0, "max.bytes=5 will discard"),
        WaitMs(4_000),
        set_max_bytes(500_000_000_000),
        WaitMs(8_000),
        Restore(Destination, 0),
        set_max_bytes(5),
        ExpectListed(0, false),
    ];
    check(Plan::script(LocalArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_clock_that_jumps_ahead_erases_no_point_even_across_a_restart() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        JumpHours(10_000),
        expect("status m --json", 0, "the clock has jumped ahead"),
        WaitMs(4_000),
        CrashAll,
        WaitMs(4_000),
        Restore(Destination, 0),
        Restore(BucketAlone, 0),
    ];
    let mut plan = Plan::script(BucketArchive, steps);
    // The grace period is then longer than the script.
    plan.configs.push("archive.upload.interval.ms=1000".into());
    check(plan, &[RestoredDeleted]);
}

#[test]
fn the_objects_of_a_deleted_mirror_expire_on_a_broker_without_mirroring() {
    let steps = [
        Write(5),
        Upload,
        DeletePercent(100),
        Upload,
        FailOver,
        expect("delete m --yes", 0, ""),
        WaitMs(2_000),
        DisableMirroring,
        ExpectNoGarbage,
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn a_started_backup_changes_nothing_in_the_bucket_of_the_original() {
    let steps = [
        Write(5),
        Upload,
        BackUpNode,
        Write(5),
        Mark,
        Upload,
        StartBackup,
        expect("status m --json", 0, SECOND_WRITER),
        expect("check m --json", 4, SECOND_WRITER),
        StartOriginal,
        Read,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(TieredArchive, steps), &[RemoteRead]);
}

#[test]
fn a_backup_takes_over_the_archive_of_a_lost_original_with_its_points() {
    let steps = [
        Write(5),
        Upload,
        BackUpNode,
        Write(5),
        Mark,
        Upload,
        StartBackup,
        ReplaceBucket,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn a_bucket_that_is_restored_from_an_older_copy_keeps_its_records_and_points() {
    let steps = [
        Write(5),
        Mark,
        Upload,
        Replicate(Arrivals::All),
        Write(5),
        Upload,
        Upload,
        WaitMs(1_000),
        RollBackBucket,
        ReplaceBucket,
        ExpectLog("the bucket has lost objects".into()),
        // Several times the deletion delay.
        WaitMs(8_000),
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(TieredArchive, steps), &[]);
}
