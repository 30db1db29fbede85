//! The order of the local half of a step. Pure: `local.rs` runs the stages.
//!
//! Offsets are read before the scan shows that their partitions are still mirrored, so a write
//! cannot replace a commit from after a failover. They are written after the point is stored, so
//! they are never ahead of the point that the next coordinator finds.
//!
//! Guards M-13.

/// One piece of I/O, or of bookkeeping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Asks the controller whether a consistent failover was committed.
    ConfirmMetadata,
    /// Reads the groups of this cluster.
    ReadOffsets,
    /// Reads the bounds and markers of the copied logs, and advances the point.
    Scan,
    StorePoint,
    /// Hands the offsets of the kept transactions to the barrier.
    OfferKept,
    WriteOffsets,
    /// Nothing is synced now. The next poll offers every offset again.
    DropOffsets,
    UpdateHolds,
}

/// Why a step ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    CheckpointUnread,
    FailoverUndecided,
    PointUnstored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Run(Stage),
    Stop(Obstacle),
    Done,
}

/// The result of [`Stage::StorePoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    NotTried,
    Succeeded,
    Failed,
    /// It failed, but without transactions no point is below the ends of the logs.
    Unnecessary,
}

/// Whether the offsets of this cluster take part in the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offsets {
    /// None waits.
    Idle,
    /// Some wait, but no topic or no group is synced.
    Unsynced,
    Needed,
    Read,
}

/// What the loop knows after a stage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    /// The checkpoint of the previous coordinator is awaited.
    pub is_restoring: bool,
    /// A consistent failover was requested, and its outcome is not known.
    pub is_undecided: bool,
    pub offsets: Offsets,
    pub store: Store,
}

/// What follows the stage that is `done`, or begins the step.
pub(super) fn next(done: Option<Stage>, facts: Facts) -> Next {
    use Next::{Done, Run, Stop};
    match done {
        None if facts.is_restoring => Stop(Obstacle::CheckpointUnread),
        None if facts.is_undecided => Run(Stage::ConfirmMetadata),
        // Offsets must not pass a point at which the topics may have failed over.
        Some(Stage::ConfirmMetadata) if facts.is_undecided => Stop(Obstacle::FailoverUndecided),
        None | Some(Stage::ConfirmMetadata) => match facts.offsets {
            Offsets::Needed => Run(Stage::ReadOffsets),
            _ => Run(Stage::Scan),
        },
        Some(Stage::ReadOffsets) => Run(Stage::Scan),
        Some(Stage::Scan) => Run(Stage::StorePoint),
        Some(Stage::StorePoint) => match facts.store {
            Store::Succeeded | Store::Unnecessary => Run(Stage::OfferKept),
            Store::NotTried | Store::Failed => Stop(Obstacle::PointUnstored),
        },
        Some(Stage::OfferKept) => match facts.offsets {
            Offsets::Read => Run(Stage::WriteOffsets),
            Offsets::Unsynced => Run(Stage::DropOffsets),
            // Offsets that were offered only now are left to the next step.
            Offsets::Idle | Offsets::Needed => Run(Stage::UpdateHolds),
        },
        Some(Stage::WriteOffsets | Stage::DropOffsets) => Run(Stage::UpdateHolds),
        Some(Stage::UpdateHolds) => Done,
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::*;
    use super::*;

    /// What the I/O of a step will find.
    #[derive(Clone, Copy, Debug)]
    struct World {
        start: Facts,
        controller_responds: bool,
        store: Store,
    }

    fn run(world: World) -> (Vec<Stage>, Next) {
        let (mut facts, mut stages) = (world.start, Vec::new());
        loop {
            let stage = match next(stages.last().copied(), facts) {
                Next::Run(stage) => stage,
                end => return (stages, end),
            };
            assert!(!stages.contains(&stage), "{stage:?} repeats in {world:?}");
            match stage {
                ConfirmMetadata => facts.is_undecided = !world.controller_responds,
                ReadOffsets => facts.offsets = Offsets::Read,
                StorePoint => facts.store = world.store,
                _ => {}
            }
            stages.push(stage);
        }
    }

    fn worlds() -> Vec<World> {
        let mut worlds = Vec::new();
        for bits in 0..8 {
            for offsets in [Offsets::Idle, Offsets::Unsynced, Offsets::Needed] {
                for store in [Store::Succeeded, Store::Failed, Store::Unnecessary] {
                    let start = Facts {
                        is_restoring: bits & 1 != 0,
                        is_undecided: bits & 2 != 0,
                        offsets,
                        store: Store::NotTried,
                    };
                    worlds.push(World {
                        start,
                        controller_responds: bits & 4 != 0,
                        store,
                    });
                }
            }
        }
        worlds
    }

    #[test]
    fn offsets_are_written_only_after_the_point_is_stored() {
        for world in worlds() {
            let (mut stages, end) = run(world);
            let may_write = !world.start.is_restoring
                && (!world.start.is_undecided || world.controller_responds)
                && world.store != Store::Failed
                && world.start.offsets == Offsets::Needed;
            assert_eq!(stages.contains(&WriteOffsets), may_write, "{world:?}");
            if may_write {
                assert_eq!(stages[0] == ConfirmMetadata, world.start.is_undecided);
                stages.retain(|stage| *stage != ConfirmMetadata);
                let order = [
                    ReadOffsets,
                    Scan,
                    StorePoint,
                    OfferKept,
                    WriteOffsets,
                    UpdateHolds,
                ];
                assert_eq!((stages, end), (order.to_vec(), Next::Done));
            }
        }
    }

    #[test]
    fn a_step_that_stops_keeps_its_holds_and_its_waiting_offsets() {
        let mut obstacles = Vec::new();
        for world in worlds() {
            if let (stages, Next::Stop(obstacle)) = run(world) {
                assert!(!stages.contains(&UpdateHolds) && !stages.contains(&DropOffsets));
                assert_eq!(stages.contains(&Scan), obstacle == Obstacle::PointUnstored);
                obstacles.push(obstacle);
            }
        }
        use Obstacle::*;
        for obstacle in [CheckpointUnread, FailoverUndecided, PointUnstored] {
            assert!(obstacles.contains(&obstacle), "{obstacle:?}");
        }
    }
}
