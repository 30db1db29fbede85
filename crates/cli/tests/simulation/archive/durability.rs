//! Scripts in which the last copy of some records could be deleted.

use super::*;

#[test]
fn a_follower_uploads_the_deleted_records_that_its_leader_has_missed() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Stop(1),
        Write(5),
        Mark,
        Write(5),
        DeletePercent(100),
        Write(1),
        StartNodes,
        Upload,
        ExpectReleased,
        Restore(BucketAlone, 0),
        expect(
            "restore m t --since 50m --dry-run --json",
            0,
            "\"startOffset\": 0",
        ),
        ExpectNoGarbage,
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_follower_uploads_the_table_that_its_leader_has_missed() {
    let steps = [
        EnableCompaction,
        Write(20),
        Upload,
        BreakBucket(DeniesWrites),
        Stop(1),
        Write(20),
        Mark,
        Write(20),
        Write(1),
        WaitMs(4_000),
        StartNodes,
        Upload,
        WaitMs(2_000),
        Restore(Destination, 0),
        Restore(BucketAlone, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredCompacted]);
}

#[test]
fn a_former_replica_uploads_what_its_successor_never_had() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Write(5),
        Mark,
        DeletePercent(100),
        MoveToNewBroker,
        RepairBucket,
        Write(1),
        WaitMs(15_000),
        Drain,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_skipped_point_is_uploaded_when_its_last_holder_returns() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Stop(1),
        Write(5),
        Mark,
        DeletePercent(100),
        Write(1),
        LoseDisk(2),
        Stop(3),
        Upload,
        StartNodes,
        ExpectReleased,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn metadata_from_before_the_first_upload_loses_no_remote_record() {
    let steps = [
        Mark,
        SaveMetadata,
        Write(5),
        Mark,
        Upload,
        RollBackMetadata,
        Upload,
        WaitMs(5_000),
        Read,
        Restore(BucketAlone, 1),
    ];
    check_on_three_nodes(Plan::script(TieredArchive, steps), &[RemoteRead]);
}

fn set_tiering(is_enabled: bool) -> Step {
    let line = format!("config m --set mirror.remote.storage.enable={is_enabled}");
    expect(&line, 0, "")
}

#[test]
fn metadata_from_before_the_first_tier_loses_no_remote_record() {
    let steps = [
        set_tiering(false),
        Write(5),
        Mark,
        SaveMetadata,
        set_tiering(true),
        Upload,
        RollBackMetadata,
        WaitMs(5_000),
        Read,
    ];
    check_on_three_nodes(Plan::script(TieredArchive, steps), &[RemoteRead]);
}

/// After the crash a backfill is pending, so local retention moves segments to the local archive.
#[test]
fn older_metadata_does_not_take_local_retention_for_a_deletion() {
    let steps = [
        set_tiering(false),
        Write(5),
        Mark,
        SaveMetadata,
        Write(5),
        CrashAll,
        WaitMs(200),
        set_tiering(true),
        Upload,
        RollBackMetadata,
        WaitMs(5_000),
        Read,
    ];
    check_on_three_nodes(Plan::script(TieredArchive, steps), &[RemoteRead]);
}

#[test]
fn a_mirror_repeats_a_deletion_that_older_metadata_has_undone() {
    let steps = [
        Write(5),
        Mark,
        SaveMetadata,
        Write(5),
        Mark,
        Upload,
        BreakBucket(DeniesWrites),
        DeletePercent(50),
        RollBackMetadata,
        RepairBucket,
        WaitMs(5_000),
        Read,
        Upload,
        RestoreAll(BucketAlone),
        ExpectNoGarbage,
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn older_metadata_loses_no_point_whose_records_have_left_the_disks() {
    let steps = [
        Mark,
        SaveMetadata,
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        ExpectReleased,
        RollBackMetadata,
        Upload,
        WaitMs(5_000),
        Restore(Destination, 1),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_tiered_log_keeps_deleted_segments_until_their_objects_are_listed() {
    let steps = [
        Write(5),
        Write(5),
        Mark,
        LoseObjects,
        DeletePercent(50),
        WaitMs(3_000),
        Restore(Destination, 0),
        ExpectReleased,
        Restore(BucketAlone, 0),
    ];
    let mut plan = Plan::script(TieredArchive, steps);
    plan.configs.push("log.local.retention.bytes=-1".into());
    check(plan, &[RestoredDeleted]);
}

#[test]
fn the_points_of_a_deleted_mirror_outlast_a_later_deletion() {
    let steps = [
        Write(5),
        Mark,
        FailOver,
        expect("delete m --yes", 0, ""),
        Write(1),
        DeletePercent(100),
        CrashAll,
        Restore(Destination, 0),
        SkipHours(2),
        ExpectReleased,
    ];
    check(Plan::script(LocalArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_mirror_with_a_shorter_window_keeps_the_objects_of_its_predecessor() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        ExpectReleased,
        FailOver,
        expect("delete m --yes", 0, ""),
        expect("create short --source 127.0.0.1:9000", 0, ""),
        expect(
            "config short --set mirror.archive.point.interval.ms=1000",
            0,
            "",
        ),
        expect("config short --set mirror.archive.retention.ms=1000", 0, ""),
        expect("add short t --yes", 0, ""),
        WaitMs(10_000),
        Restore(Destination, 0),
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_drill_has_no_remote_record_that_was_just_deleted() {
    let steps = [
        Write(50),
        Upload,
        DeletePercent(20),
        BeginDrill,
        DeletePercent(20),
        BeginDrill,
        DeletePercent(20),
        BeginDrill,
        EndDrill,
        Read,
    ];
    check(Plan::script(Tiered, steps), &[RemoteRead]);
}

#[test]
fn a_replaced_bucket_lists_only_the_points_that_have_their_records() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        ExpectReleased,
        Mark,
        ExpectListed(0, true),
        EmptyBucket,
        ReplaceBucket,
        Upload,
        ExpectListed(0, false),
        ExpectListed(1, true),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn a_switchover_does_not_need_the_bucket() {
    let steps = [
        Write(5),
        Upload,
        BreakBucket(Silent),
        CrashAll,
        Write(1),
        Promote,
        Write(1),
        Read,
    ];
    check(
        Plan::script(TieredArchive, steps),
        &[RequestIgnored, RemoteRead],
    );
}

#[test]
fn a_purge_that_waits_for_a_drill_erases_no_later_point() {
    let steps = [
        Write(5),
        Upload,
        BeginDrill,
        SetWindowMs(WEEK_MS),
        expect("purge m t --yes --timeout 2s", 2, "drill"),
        SkipHours(1),
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        ExpectReleased,
        CrashAll,
        Upload,
        Restore(Destination, 0),
    ];
    check(Plan::script(TieredArchive, steps), &[RestoredDeleted]);
}
