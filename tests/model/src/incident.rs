//! Runs `tarn mirror` while a cluster is partly broken, and checks what each command claims.
//!
//! Cluster A has mirroring disabled and stands in for Apache Kafka. Cluster B mirrors it. A
//! [`Plan`] is generated from a seed or written as a script; both get the same checks.

mod advice;
mod audit;
mod backlogs;
mod claims;
mod commands;
mod consumers;
mod failures;
mod faults;
mod generator;
mod plan;
mod records;
mod resume;
mod returning_groups;
mod salvage;
mod salvage_notice;
mod script;
mod second_failover;
mod standby;
mod tables;
mod takeover;
mod tour;
mod undo_script;
mod world;

use std::path::Path;
use std::time::Duration;

pub use claims::Claim;
pub use faults::{Arrival, Faults, Interruption, KILLED, Link, TOOL, Unsynced};
pub use plan::{
    AfterKill, Audit, Command, Direction, Nodes, Partial, Plan, Resumption, Shape, Step, Story,
    Tour,
};
pub use script::{PRINTED_FILE, Printed, SCRIPT_FILE};

use crate::requests::Result;
use crate::state::Side;
use failures::BETWEEN_REGIONS;
use world::World;

/// Runs a plan, with all files below `dir`, and then repairs and compares both clusters.
///
/// # Errors
/// The first claim that does not hold. The text begins with the name of its [`Claim`].
pub fn run(plan: &Plan, host: &dyn Faults, dir: &Path) -> Result {
    let mut world = World::start(plan, host, dir)?;
    for step in plan.steps.iter().chain(&[Step::Heal]) {
        world.note(&format!("{step:?}"));
        apply(&mut world, *step)?;
        if matches!(
            step,
            Step::SalvageAfterFailback
                | Step::SalvageNotice
                | Step::KillReconciliation(_)
                | Step::ResumeAfterFailback(_)
                | Step::ReturnGroups
                | Step::Script
        ) {
            return Ok(());
        }
        world.check_nothing_is_truncated()?;
        world.check_standby(*step)?;
    }
    world.check_follower_offsets()
}

fn apply(world: &mut World<'_>, step: Step) -> Result {
    match step {
        Step::Write => world.write()?,
        Step::Fill(records) => world.fill(records)?,
        Step::Burst(batches) => world.burst(batches)?,
        Step::WriteToLeader => world.write_to_leader(),
        Step::WriteWithOneAck(seconds) => world.write_with_one_ack(seconds)?,
        Step::DropReplica => world.drop_replica()?,
        Step::Transact => world.transact(),
        Step::Commit => world.commit()?,
        Step::RecreateTopic => world.recreate_probe_topic()?,
        Step::CatchUp => world.catch_up()?,
        Step::WaitMs(ms) => world.wait(Duration::from_millis(ms))?,
        Step::SkipDays(days) => world.host.skip(Duration::from_hours(24 * days)),
        Step::SetClock(side, nodes, offset_ms) => world.set_clock(side, nodes, offset_ms),
        Step::Break(side, state) => world.enter(side, state)?,
        Step::Disconnect(source, destination, direction) => {
            world.disconnect(source, destination, direction);
        }
        Step::DistantCommands => world.set_command_links(Side::A, BETWEEN_REGIONS),
        Step::DistanceMs(ms) => world.set_distance(Duration::from_millis(ms)),
        Step::Crash(side, nodes, ms) => world.crash(side, nodes, Duration::from_millis(ms))?,
        Step::RollingRestart(side) => world.restart_in_turn(side)?,
        Step::PowerLoss(side, nodes, unsynced) => world.cut_power(side, nodes, unsynced)?,
        Step::RestoreLinksInMs(ms) => world.host.restore_links(Duration::from_millis(ms)),
        Step::Heal => world.heal()?,
        Step::Interrupt(how, request) => world.interruption = Some((how, request)),
        Step::CountOnly(api_key) => world.host.count_only(api_key),
        Step::StopBeforeTruncation => world.stop_before_truncation()?,
        Step::ExpectEqualOffsets => world.expect_equal_offsets()?,
        Step::Run(command) => world.run(command)?,
        Step::RejectAdd => world.expect_unreplicated_tail()?,
        Step::FailOverBlind => world.fail_over_blind()?,
        Step::Salvage => world.salvage()?,
        Step::SalvageAfterFailback => world.salvage_after_failback()?,
        Step::SalvageNotice => world.follow_salvage_notice()?,
        Step::KillReconciliation(after_kill) => world.kill_reconciliation(after_kill)?,
        Step::ResumeAfterFailback(resumption) => world.resume_after_failback(resumption)?,
        Step::ReturnGroups => world.return_groups()?,
        Step::Follow(story) => world.follow_advice(story)?,
        Step::Script => world.run_script()?,
        Step::Audit(audit) => world.audit(audit)?,
        Step::Tour(tour) => world.tour(tour)?,
        Step::ExpectStaleLeader(side) => world.expect_stale_leader(side)?,
    }
    Ok(())
}
