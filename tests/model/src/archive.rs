//! Runs the archive and tiering over a failing bucket, and compares restores with earlier states.
//!
//! Cluster A stands in for Apache Kafka, B mirrors it, and C has only the bucket. A [`Plan`] is
//! generated from a seed or written as a script; both get the same checks.

mod backups;
mod bucket;
mod claims;
mod commands;
mod failures;
mod generator;
mod history;
mod plan;
mod records;
mod restores;
mod undo;
mod uploads;
mod world;

use std::path::Path;
use std::time::Duration;

pub use bucket::{Access, BUCKET_PORT, Bucket, BucketFault, Object, Reaction, Store};
pub use claims::Branch;
pub use plan::{Arrivals, Mistake, Mode, Origin, Plan, Return, Step};
pub(crate) use world::time_argument;

use crate::incident::Faults;
use crate::requests::{Outage, Result};
use world::World;

/// Runs a plan, with all files below `dir`. The host must serve `bucket` on [`BUCKET_PORT`].
///
/// # Errors
/// The first claim that does not hold. The text begins with its name.
pub fn run(plan: &Plan, host: &dyn Faults, bucket: &Bucket, dir: &Path) -> Result {
    let mut world = World::start(plan, host, bucket, dir)?;
    for step in &plan.steps {
        world.note(&format!("{step:?}"));
        let result = apply(&mut world, step);
        world.log_bucket()?;
        result?;
    }
    world.check_single_writer()
}

fn apply(world: &mut World<'_>, step: &Step) -> Result {
    match *step {
        Step::Write(records) => world.write(records)?,
        Step::Transact { commits } => world.transact(commits)?,
        Step::DeletePercent(percent) => world.delete_records(percent)?,
        Step::LowerRetention => world.lower_retention()?,
        Step::EnableCompaction => world.enable_compaction()?,
        Step::Read => world.read()?,
        Step::SearchByTime => world.search_by_time()?,
        Step::SearchAllByTime => world.search_all_by_time()?,
        Step::DeleteUploadingTopic => world.delete_uploading_topic()?,
        Step::WaitMs(ms) => world.host.sleep(Duration::from_millis(ms)),
        Step::SkipHours(hours) => world.host.skip(Duration::from_hours(hours)),
        Step::JumpHours(hours) => world.jump_clock(Duration::from_hours(hours)),
        Step::Mark => world.mark()?,
        Step::Restore(origin, mark) => world.restore_mark(origin, mark)?,
        Step::RestoreAll(origin) => world.restore_all(origin)?,
        Step::RestoreAnyTime => world.restore_any_time()?,
        Step::SetWindowMs(ms) => world.set_window(ms)?,
        Step::SetBrokerConfig(ref config) => world.set_broker_config(config)?,
        Step::Purge => world.purge(None)?,
        Step::PurgeBefore(mark) => world.purge(Some(mark))?,
        Step::BeginDrill => world.begin_drill()?,
        Step::EndDrill => world.end_drill()?,
        Step::Verify => world.verify()?,
        Step::FailOver => world.make_writable("failover")?,
        Step::FailOverConsistently => world.make_writable("failover --consistent")?,
        Step::Promote => world.make_writable("promote --no-fence --quiet-period 200ms")?,
        Step::MirrorAgain(how) => world.mirror_again(how)?,
        Step::Undo(how, request) => world.undo_deletion((how, request))?,
        Step::UndoMistake(mistake, how, request) => world.undo_mistake(mistake, (how, request))?,
        Step::MoveToNewBroker => world.move_to_new_broker()?,
        Step::Drain => world.drain()?,
        Step::Kill(node) => world.take_down(node, Outage::Kill)?,
        Step::Stop(node) => world.take_down(node, Outage::Stop)?,
        Step::LoseDisk(node) => world.lose_disk(node)?,
        Step::StartNodes => world.start_nodes()?,
        Step::CrashAll => world.crash_all()?,
        Step::RecoverQuorum => world.recover_quorum()?,
        Step::SaveMetadata => world.save_metadata()?,
        Step::RollBackMetadata => world.roll_back_metadata()?,
        Step::DisableMirroring => world.disable_mirroring()?,
        Step::BackUpNode => world.back_up_node()?,
        Step::StartBackup => world.start_backup()?,
        Step::StartOriginal => world.start_original()?,
        Step::BreakBucket(fault) => world.bucket.lock().set_fault(Some(fault)),
        Step::RepairBucket => world.repair_bucket(),
        Step::EmptyBucket => world.empty_bucket(),
        Step::RollBackBucket => world.roll_back_bucket(),
        Step::LoseObjects => world.lose_objects(),
        Step::ReplaceBucket => world.complete("replace-bucket --yes")?,
        Step::Replicate(arrivals) => world.replicate(arrivals),
        Step::Upload => world.upload()?,
        Step::ExpectNoGarbage => world.expect_no_garbage()?,
        Step::ExpectSingleDownloads => world.expect_single_downloads()?,
        Step::ExpectListed(mark, is_listed) => world.expect_listed(mark, is_listed)?,
        Step::ExpectReleased => world.expect_released()?,
        Step::ExpectLog(ref text) => world.expect_log(text)?,
        Step::Expect(ref line, code, ref text) => world.expect(line, code, text)?,
        Step::ExpectFromBucket(ref line, ref text) => world.expect_from_bucket(line, text)?,
    }
    Ok(())
}
