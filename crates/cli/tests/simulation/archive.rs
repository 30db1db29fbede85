//! The archive and tiering over a simulated bucket: generated plans and scripted cases.

mod durability;
mod wrong_inputs;

use std::fs;
use std::path::Path;

use parking_lot::Mutex;
use tarn_model::archive::Branch::*;
use tarn_model::archive::BucketFault::*;
use tarn_model::archive::Mode::*;
use tarn_model::archive::Origin::*;
use tarn_model::archive::Step::*;
use tarn_model::archive::{Arrivals, Branch, Mistake, Plan, Return, Step};
use tarn_model::incident::Interruption;

use crate::s3::DENIED;
use crate::{child, run_selected, steps_of};

/// The number of seeds in a default run.
const SEEDS: u64 = 9;
/// A run of this many seeds must reach every branch.
const COVERING_SEEDS: usize = 300;
const WEEK_MS: i64 = 168 * Plan::WINDOW_MS;

#[test]
fn generated_archives_keep_every_claim() {
    if let Some(file) = std::env::var_os("TARN_CLUSTER_PLAN") {
        let plan = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        return println!("{}", steps_of(|dir| child::archive(&plan, dir)));
    }
    let logs = Mutex::new(Vec::new());
    run_selected(0..SEEDS, |seed, dir| {
        let mut plan = Plan::generate(seed);
        plan.configs.extend(std::env::var("TARN_CLUSTER_CONFIG"));
        child::archive(&plan, dir)?;
        logs.lock()
            .push(fs::read_to_string(dir.join("steps.log")).unwrap());
        Ok(())
    });
    let logs = logs.into_inner();
    for branch in Branch::ALL {
        let count = logs.iter().filter(|steps| branch.is_in(steps)).count();
        println!("{count:5} seeds reached {branch:?}");
        assert!(
            count > 0 || logs.len() < COVERING_SEEDS,
            "no seed reached {branch:?}"
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_requests() {
    let steps = [
        BreakBucket(ThrottledPercent(40)),
        Write(5),
        Mark,
        Upload,
        Read,
    ];
    let plan = Plan::script(TieredArchive, steps);
    let requests = Mutex::new(Vec::new());
    let run = |dir: &Path| {
        child::archive(&plan, dir)?;
        requests
            .lock()
            .push(fs::read_to_string(dir.join("bucket.log")).unwrap());
        Ok(())
    };
    assert_eq!(steps_of(run), steps_of(run));
    let requests = requests.into_inner();
    assert_eq!(requests[0], requests[1]);
}

/// The plan passes and reaches these branches. No restore or purge needs a second run.
fn check(plan: Plan, branches: &[Branch]) {
    let steps = steps_of(|dir| child::archive(&plan, dir));
    for branch in branches.iter().chain(&[RestoreRepeated, PurgeDelayed]) {
        assert_eq!(
            branch.is_in(&steps),
            branches.contains(branch),
            "{branch:?}\n{steps}"
        );
    }
}

/// Each node leads a partition.
fn check_on_three_nodes(plan: Plan, branches: &[Branch]) {
    check(
        Plan {
            nodes: 3,
            partitions: 3,
            ..plan
        },
        branches,
    );
}

fn expect(line: &str, code: i32, text: &str) -> Step {
    Expect(line.into(), code, text.into())
}

#[test]
fn a_topic_is_tiered_without_mirroring() {
    let steps = [
        Write(5),
        Write(5),
        Upload,
        Read,
        DeletePercent(100),
        ExpectNoGarbage,
    ];
    check(Plan::script(TieredWithoutMirror, steps), &[RemoteRead]);
}

#[test]
fn old_metadata_loses_no_remote_record() {
    let steps = [
        Write(5),
        Mark,
        FailOver,
        RecoverQuorum,
        Restore(Destination, 0),
        Upload,
        ExpectNoGarbage,
    ];
    check_on_three_nodes(
        Plan::script(TieredArchive, steps),
        &[MetadataRolledBack, RemoteRead],
    );
}

#[test]
fn uploads_continue_after_a_purge_of_a_tiered_topic() {
    let steps = [
        Write(100),
        Mark,
        Upload,
        DeletePercent(10),
        Purge,
        Restore(Destination, 0),
        Upload,
        ExpectNoGarbage,
    ];
    check(
        Plan::script(TieredArchive, steps),
        &[PurgedTier, PointPurged, RemoteRead],
    );
}

#[test]
fn an_emptied_bucket_is_reported_and_filled_again() {
    let steps = [
        Write(5),
        Upload,
        EmptyBucket,
        expect("check m --strict", 4, "replace-bucket"),
        ReplaceBucket,
        Upload,
        Mark,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn deleted_records_stay_on_disk_while_the_bucket_is_in_doubt() {
    let steps = [
        Write(5),
        Upload,
        EmptyBucket,
        Write(1),
        Mark,
        DeletePercent(80),
        WaitMs(5_000),
        Restore(Destination, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_mistyped_window_erases_no_point() {
    for (mode, origin) in [(LocalArchive, Destination), (BucketArchive, BucketAlone)] {
        let steps = [
            Write(5),
            Mark,
            DeletePercent(100),
            Upload,
            SetWindowMs(7),
            WaitMs(5_000),
            SetWindowMs(WEEK_MS),
            Restore(origin, 0),
        ];
        check(Plan::script(mode, steps), &[RestoredDeleted]);
    }
}

#[test]
fn a_window_that_is_extended_after_a_failover_keeps_the_objects() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        Upload,
        FailOver,
        WaitMs(2_000),
        SetWindowMs(WEEK_MS),
        SkipHours(48),
        WaitMs(3_000),
        SkipHours(48),
        WaitMs(3_000),
        Restore(Destination, 0),
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn searches_in_a_silent_bucket_delay_no_local_request() {
    let steps = [
        Write(5),
        Upload,
        BreakBucket(Silent),
        CrashAll,
        SearchByTime,
        FailOver,
    ];
    check(Plan::script(Tiered, steps), &[RequestIgnored]);
}

#[test]
fn one_search_by_time_reads_all_tiered_partitions_at_once() {
    let steps = [
        Write(5),
        Upload,
        WaitMs(3_000),
        BreakBucket(Silent),
        CrashAll,
        SearchAllByTime,
    ];
    let mut plan = Plan::script(Tiered, steps);
    plan.partitions = 3;
    check(plan, &[RequestIgnored]);
}

#[test]
fn a_restore_from_the_bucket_alone_says_that_it_is_not_tiered() {
    let line = "restore m t --to 0s --dry-run";
    let steps = [
        Write(5),
        Mark,
        Upload,
        ExpectFromBucket(line.into(), "do not inherit the mirror's tiering".into()),
    ];
    check(Plan::script(TieredArchive, steps), &[]);
}

#[test]
fn unreadable_data_objects_fail_the_check() {
    let steps = [
        Write(5),
        Upload,
        BreakBucket(DeniesDownloads),
        expect("check m --json", 4, "cannot read the data objects"),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn an_idle_mirror_keeps_a_point_in_the_bucket_after_a_failover() {
    let steps = [
        Write(5),
        Upload,
        WaitMs(2_000),
        SkipHours(2),
        Mark,
        FailOver,
        WaitMs(5_000),
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn a_throttled_restore_keeps_what_it_has_downloaded() {
    let steps = [
        Write(400),
        Upload,
        Write(60),
        Upload,
        Mark,
        Upload,
        BreakBucket(ThrottledAfterDownloads(1)),
        Restore(BucketAlone, 0),
        ExpectSingleDownloads,
    ];
    check(Plan::script(BucketArchive, steps), &[RequestThrottled]);
}

#[test]
fn a_manifest_that_is_replicated_before_its_objects_hides_no_point() {
    let steps = [
        Write(5),
        Mark,
        Upload,
        Replicate(Arrivals::All),
        Write(50),
        Upload,
        Replicate(Arrivals::Manifests),
        Restore(BucketCopy, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[ManifestArrivedFirst]);
}

#[test]
fn denied_writes_are_logged_without_a_mirror() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Write(5),
        ExpectLog(DENIED.into()),
        Upload,
    ];
    check(Plan::script(TieredWithoutMirror, steps), &[WriteDenied]);
}

#[test]
fn denied_writes_fail_the_check() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Write(5),
        expect("check m --strict", 4, DENIED),
        Upload,
    ];
    check(Plan::script(BucketArchive, steps), &[WriteDenied]);
}

#[test]
fn a_corrupted_upload_is_repeated() {
    let steps = [
        Upload,
        BreakBucket(CorruptsWrites),
        Write(50),
        WaitMs(2_000),
        Write(5),
        WaitMs(2_000),
        Upload,
        Read,
    ];
    check(Plan::script(Tiered, steps), &[WriteCorrupted, RemoteRead]);
}

#[test]
fn the_bucket_gets_the_points_that_its_uploader_has_missed() {
    let steps = [
        Upload,
        BreakBucket(DeniesWrites),
        Stop(1),
        Write(5),
        Mark,
        Write(5),
        StartNodes,
        Upload,
        Restore(BucketAlone, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredMissedPoint]);
}

#[test]
fn a_replica_that_missed_a_point_does_not_restore_it_compacted() {
    let steps = [
        EnableCompaction,
        Write(20),
        Stop(1),
        Write(20),
        Mark,
        Write(20),
        Write(1),
        WaitMs(4_000),
        StartNodes,
        Restore(Destination, 0),
    ];
    check_on_three_nodes(Plan::script(LocalArchive, steps), &[RestoredCompacted]);
}

#[test]
fn a_truncation_of_remote_records_keeps_their_points() {
    let steps = [
        Write(5),
        FailOver,
        Write(5),
        Mark,
        Upload,
        MirrorAgain(Return::Truncate),
        Upload,
        Restore(BucketAlone, 0),
    ];
    check(
        Plan::script(TieredArchive, steps),
        &[TierTruncated, RestoredTruncated],
    );
}

#[test]
fn a_leader_that_missed_a_truncation_keeps_the_remote_records() {
    let steps = [
        Write(5),
        FailOver,
        Write(5),
        Upload,
        MirrorAgain(Return::TruncateAndCrash),
        Upload,
        Read,
    ];
    check_on_three_nodes(Plan::script(Tiered, steps), &[TruncationMissed, RemoteRead]);
}

#[test]
fn a_leader_that_missed_a_deletion_keeps_the_uploaded_points() {
    let steps = [
        Write(5),
        Stop(1),
        Write(5),
        Upload,
        BreakBucket(DeniesWrites),
        Mark,
        DeletePercent(100),
        StartNodes,
        Upload,
        WaitMs(2_000),
        Restore(Destination, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredDeleted]);
}

#[test]
fn a_leader_with_a_new_disk_keeps_the_points_of_a_compacted_log() {
    let steps = [
        EnableCompaction,
        Write(20),
        Upload,
        WaitMs(2_000),
        Mark,
        BreakBucket(DeniesWrites),
        Write(20),
        Write(1),
        WaitMs(2_000),
        LoseDisk(1),
        Upload,
        WaitMs(2_000),
        Restore(Destination, 0),
    ];
    check_on_three_nodes(Plan::script(BucketArchive, steps), &[RestoredCompacted]);
}

/// The cleaner keeps the last batch of a producer until the producer has expired.
#[test]
fn a_restored_table_keeps_its_start_offset() {
    let steps = [
        EnableCompaction,
        Write(1),
        SkipHours(30),
        CrashAll,
        Write(40),
        Write(1),
        WaitMs(2_000),
        Mark,
        Upload,
        Restore(Destination, 0),
        Restore(BucketAlone, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

#[test]
fn a_point_from_before_a_change_to_compaction_keeps_every_record() {
    let steps = [
        Write(20),
        Mark,
        FailOver,
        Mark,
        EnableCompaction,
        Write(1),
        WaitMs(2_000),
        ExpectReleased,
        RestoreAll(Destination),
    ];
    check(Plan::script(BucketArchive, steps), &[]);
}

/// The failback truncates a compacted log, which then awaits a repair until the failover.
#[test]
fn objects_from_before_a_repair_block_no_later_point() {
    let steps = [
        EnableCompaction,
        Write(20),
        FailOver,
        Write(20),
        Write(1),
        WaitMs(1_000),
        MirrorAgain(Return::FailBack),
        FailOver,
        Mark,
        Upload,
        Restore(BucketAlone, 0),
    ];
    let mut plan = Plan::script(BucketArchive, steps);
    plan.configs.push("archive.upload.interval.ms=3000".into());
    check(plan, &[]);
}

#[test]
fn a_topic_that_is_deleted_during_its_first_upload_leaves_no_object() {
    let steps = [
        Upload,
        BreakBucket(DeniesManifests),
        DeleteUploadingTopic,
        ExpectNoGarbage,
    ];
    check(Plan::script(TieredWithoutMirror, steps), &[WriteDenied]);
}

/// The other nodes have the first mark from their former replicas, but not the second.
#[test]
fn a_drain_keeps_the_points_of_the_only_replica() {
    let steps = [
        Write(5),
        Mark,
        MoveToNewBroker,
        Write(5),
        Mark,
        DeletePercent(100),
        Drain,
        RestoreAll(Destination),
    ];
    check_on_three_nodes(Plan::script(LocalArchive, steps), &[RestoredDrained]);
}

#[test]
fn a_transaction_that_a_restore_aborts_has_replaced_no_value() {
    let steps = [
        EnableCompaction,
        Write(20),
        Transact { commits: true },
        WaitMs(2_000),
        ExpectReleased,
        Restore(Destination, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[RestoredCompacted]);
}

/// The pause delays the repair, and the skipped hours leave no better point.
#[test]
fn a_point_that_awaited_a_repair_keeps_its_values() {
    let steps = [
        EnableCompaction,
        Write(20),
        FailOver,
        Write(20),
        Write(1),
        WaitMs(1_000),
        MirrorAgain(Return::FailBack),
        expect("pause m t", 0, ""),
        SkipHours(2),
        Mark,
        expect("resume m t", 0, ""),
        Write(20),
        Write(1),
        WaitMs(7_000),
        Restore(Destination, 0),
    ];
    check(Plan::script(BucketArchive, steps), &[RestoredCompacted]);
}

#[test]
fn a_deletion_from_a_replaced_topic_blocks_no_undo() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(50),
        expect("status m", 0, "tarn mirror undo m t --since"),
        UndoMistake(Mistake::RecreatedTopic, Interruption::Kill, 0),
        expect("undo m t --yes", 0, ""),
    ];
    check(Plan::script(LocalArchive, steps), &[]);
}

#[test]
fn a_topic_that_was_emptied_and_then_deleted_returns_with_its_records() {
    let steps = [
        Write(5),
        Mark,
        DeletePercent(100),
        UndoMistake(Mistake::DeletedTopic, Interruption::Kill, 0),
    ];
    check(Plan::script(LocalArchive, steps), &[]);
}

/// The mark equals a point from before the cleaner ran, whose objects the purge removes.
#[test]
fn a_purge_leaves_the_later_points_in_the_bucket() {
    let steps = [
        EnableCompaction,
        Write(20),
        Write(1),
        WaitMs(6_000),
        Mark,
        Upload,
        PurgeBefore(0),
        Upload,
        Restore(BucketAlone, 0),
    ];
    let mut plan = Plan::script(BucketArchive, steps);
    plan.configs.push("log.cleaner.backoff.ms=5000".into());
    check(plan, &[]);
}

#[test]
fn a_purge_leaves_the_later_points_of_an_idle_mirror_in_the_bucket() {
    let steps = [
        Write(5),
        WaitMs(3_000),
        Mark,
        Upload,
        PurgeBefore(0),
        Upload,
        LoseDisk(2),
        LoseDisk(3),
        LoseDisk(1),
        Restore(Destination, 0),
    ];
    let mut plan = Plan::script(BucketArchive, steps);
    plan.nodes = 3;
    check(plan, &[]);
}

#[test]
fn the_survivor_of_a_quorum_reports_and_repairs_a_truncated_table() {
    let steps = [
        EnableCompaction,
        Write(20),
        Write(1),
        FailOver,
        Write(20),
        Write(1),
        WaitMs(2_000),
        MirrorAgain(Return::Truncate),
        RecoverQuorum,
    ];
    let mut plan = Plan::script(BucketArchive, steps);
    plan.nodes = 3;
    plan.partitions = 3;
    plan.configs.push("archive.upload.interval.ms=300".into());
    check(plan, &[]);
}

/// Runs a generated plan whose timing matters. It must still have this step.
fn check_seed(seed: u64, step: &str) {
    let plan = Plan::generate(seed);
    let steps = steps_of(|dir| child::archive(&plan, dir));
    assert!(steps.contains(step), "{steps}");
}

#[test]
fn points_reach_the_bucket_in_order_after_a_long_outage() {
    check_seed(1_121, "BreakBucket(CorruptsWrites)");
}

#[test]
fn a_replica_that_returns_keeps_the_objects_from_its_absence() {
    check_seed(1_152, "MoveToNewBroker");
}

#[test]
fn compaction_after_a_download_brings_back_no_deleted_key() {
    check_seed(711, "EnableCompaction");
}

/// The log is empty at the mark, so its released segments could pass for offsets that it skipped.
/// They are released while the undo runs. Later, a replica that has restarted its log becomes the
/// leader, and its first upload lets the others delete the segment that its manifest needs.
#[test]
fn an_undo_takes_released_records_from_the_bucket() {
    check_seed(918, "Undo(Kill, 24)");
}
