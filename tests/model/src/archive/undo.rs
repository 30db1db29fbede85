//! The steps that run `tarn mirror undo`. What was lost must return once and in order, also if the
//! command is interrupted and repeated.

use super::claims::{Branch, Claim, require};
use super::history::{Partition, State, is_same_content};
use super::plan::Mistake;
use super::world::{TOPIC_CONFIGS, World, time_argument};
use crate::incident::Interruption;
use crate::ledger::Ledger;
use crate::requests::{Admin, MIRROR, Result, TOPIC};

/// How the first run is interrupted, and at which request.
type Interrupt = (Interruption, usize);

/// The records of each partition of `after`, followed by those that were deleted since `before`.
fn with_deleted(before: &State, after: &State) -> Vec<Ledger> {
    let mut ledgers = Vec::new();
    for (old, new) in before.partitions.iter().zip(&after.partitions) {
        let deleted = new.written.below(new.start).starting_at(old.start);
        let records = new.live().0.into_values().chain(deleted.0.into_values());
        ledgers.push(Ledger((0..).zip(records).collect()));
    }
    ledgers
}

impl World<'_> {
    /// Runs the undo, checks the writable topic, and makes its new records the current state.
    fn undo(&mut self, options: &str, interrupt: Interrupt, expected: &[Ledger]) -> Result {
        let mut state = self.next_state();
        let line = format!("undo {MIRROR} {TOPIC} --yes {options}");
        let line = line.trim_end();
        let end_offsets = || {
            let offsets = self.writable().offsets(TOPIC).unwrap_or_default();
            offsets.iter().map(|offsets| offsets.end).sum::<i64>()
        };
        let before = end_offsets();
        self.host.interrupt(Some(interrupt));
        let code = self.destination.mirror(line)?.code;
        let requests = self.host.interrupt(None);
        self.note(&format!("  it exits with {code} after {requests} requests"));
        self.reach_if(code != 0 && end_offsets() > before, Branch::UndoResumed);
        self.complete(line)?;
        let logs = self.consume(self.writable(), TOPIC)?;
        for (index, expected) in expected.iter().enumerate() {
            let found = Partition::of(&logs[index]).written;
            let detail = format!("the undo left {found:?} instead of {expected:?}");
            let partition = &mut state.partitions[index];
            // The source can still have what the destination has deleted while it was writable.
            let found = found.starting_at(partition.start);
            let is_equal = is_same_content(&found, expected, state.is_compacted);
            require(is_equal, Claim::Records.violated(detail))?;
            partition.written.0.extend(found.0);
        }
        self.states.push(state);
        Ok(())
    }

    pub(super) fn undo_deletion(&mut self, interrupt: Interrupt) -> Result {
        self.repair()?;
        self.catch_up()?;
        let mark = self.marks.last().ok_or("there is no mark")?;
        let options = format!("--since {}", time_argument(mark.time_ms));
        let expected = with_deleted(&mark.state, self.state());
        self.undo(&options, interrupt, &expected)?;
        self.catch_up().map(drop)
    }

    pub(super) fn undo_mistake(&mut self, mistake: Mistake, interrupt: Interrupt) -> Result {
        self.repair()?;
        self.catch_up()?;
        let needs_tier = !self.plan.mode.has_archive() && self.has_remote_records();
        self.reach_if(needs_tier, Branch::UndoneFromTier);
        match mistake {
            Mistake::DeletionWhilePaused => self.undo_while_paused(interrupt)?,
            Mistake::DeletedTopic | Mistake::RecreatedTopic => {
                let expected = self.lose_topic(mistake == Mistake::RecreatedTopic)?;
                self.undo(&self.since_last_mark(), interrupt, &expected)?;
            }
        }
        self.read()
    }

    /// Without a time, an undo would also return the earlier deletions that the status reports.
    fn since_last_mark(&self) -> String {
        let since = self.marks.last().map(|mark| time_argument(mark.time_ms));
        since.map_or(String::new(), |time| format!("--since {time}"))
    }

    fn undo_while_paused(&mut self, interrupt: Interrupt) -> Result {
        self.complete(&format!("pause {MIRROR} {TOPIC}"))?;
        let state = self.send_deletion(50)?;
        let expected = with_deleted(self.state(), &state);
        self.states.push(state);
        self.undo(&self.since_last_mark(), interrupt, &expected)?;
        self.complete(&format!("resume {MIRROR} {TOPIC}"))
    }

    /// Deletes the topic at the source, and waits until the mirror has noticed that. Returns the
    /// records that it has had since the last mark.
    fn lose_topic(&mut self, recreates: bool) -> Result<Vec<Ledger>> {
        // The undo deletes the mirror topic, and what that has not uploaded stays only on disk.
        self.upload()?;
        let mut state = self.next_state();
        let earlier = self.marks.last().map_or(&state, |mark| &mark.state);
        let mut records = Vec::new();
        for (then, now) in earlier.partitions.iter().zip(&state.partitions) {
            records.push(now.written.starting_at(then.start));
        }
        state.partitions.fill(Partition::default());
        self.states.push(state);
        self.available("delete the topic", || self.source.delete_topic(TOPIC))?;
        if recreates {
            let create = Admin::CreateTopic(TOPIC.into(), self.plan.partitions, TOPIC_CONFIGS);
            self.available("create the topic", || self.source.admin(&create))?;
        }
        self.eventually(Claim::Report, "notice the deletion", || {
            self.destination.check_state(MIRROR, TOPIC, "FAILED")
        })?;
        Ok(records)
    }
}
