//! Decisions: from a closure to records in the log, and back to the caller when they are committed.
//!
//! Decisions that queued up while the disk was busy share one batch and one sync (group commit). In
//! a quorum of several a group then waits until a majority has it; the next ones are decided
//! meanwhile, on the image with all decisions so far.

use std::time::Duration;

use tarn_log::LogError;
use tarn_metadata::{Delta, Image, Record};
use tarn_raft::Event;
use tarn_types::{NodeId, TimeMs, now_ms};
use tarn_wire::Uuid;
use tracing::{error, warn};

use super::queue::{Turn, Waiting};
use super::standing::PendingGroup;
use super::{EventLoop, Standing};
use crate::journal::{Batches, EncodedDecision};
use crate::{ControllerError, Ctx};

/// Decisions that share one sync at most.
pub(super) const GROUP_DECISIONS_MAX: usize = 1_024;
/// Bytes that share one sync at most.
const GROUP_BYTES_MAX: usize = 32 << 20;
/// Decisions that may wait for a majority.
const PENDING_DECISIONS_MAX: usize = 16_384;
/// How often a sync is tried again that failed for want of a descriptor …
const SHORT_TRIES_MAX: usize = 300;
/// … and the pause before each.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// Records one decision may write.
pub(super) const DECISION_RECORDS_MAX: usize = 1_000_000;

/// Decisions of one group, on their way to disk.
#[derive(Default)]
pub(super) struct Group {
    batches: Batches,
    accepted: Vec<(Vec<Record>, i64)>,
    delta: Delta,
    waiting: Vec<Waiting>,
    /// The image before the group.
    before: Image,
}

impl Group {
    /// An empty group on top of this image.
    pub(super) fn on(before: &Image) -> Group {
        Group {
            before: before.clone(),
            ..Group::default()
        }
    }
}

impl EventLoop {
    /// Decides as much as is queued, then writes it all with one sync.
    pub(super) fn decide_group(&mut self) -> Result<(), ControllerError> {
        let Standing::Leading(leading) = &self.standing else {
            return Ok(());
        };
        let waiting = leading.waiting();
        if waiting >= PENDING_DECISIONS_MAX {
            if let Some(first) = self.queue.pop_front() {
                let error = ControllerError::NoMajority { waiting };
                first.decision.finish(Err(error));
            }
            return Ok(());
        }
        let mut group = Group::on(&leading.image);
        while self.turn.is_none()
            && group.waiting.len() < GROUP_DECISIONS_MAX
            && group.batches.bytes() < GROUP_BYTES_MAX
            && let Some(waiting) = self.queue.pop_front()
        {
            self.decide(waiting, &mut group);
        }
        self.commit(group)?;
        self.snapshot_if_due();
        Ok(())
    }

    /// What a caller hears whose decision would have to be made elsewhere.
    pub(super) fn not_leader(&self) -> ControllerError {
        let leader = self.core.leader().filter(|id| *id != self.settings.me());
        ControllerError::NotLeader {
            epoch: self.core.epoch(),
            leader: leader.unwrap_or(NodeId::NONE),
        }
    }

    fn decide(&mut self, mut waiting: Waiting, group: &mut Group) {
        let Standing::Leading(leading) = &self.standing else {
            return self.queue.push_front(waiting);
        };
        let now = now_ms();
        let next_offset = self.journal.end_offset() + group.batches.offsets();
        let mut ctx = Ctx::new(TimeMs(now), next_offset, self.rules.clone(), Uuid::random);
        let name = waiting.decision.name();
        let mut records = waiting.decision.decide(&leading.image, &mut ctx);
        records.extend(leading.image.abandon_first_uploads(&records, now));
        if waiting.decision.needs_turn() {
            self.turn = waiting.decision.sender().map(Turn::of);
        }
        if records.is_empty() {
            group.waiting.push(waiting);
            return;
        }
        match self.accept(name, records, group) {
            Ok(last_offset) => {
                waiting.last_offset = Some(last_offset);
                group.waiting.push(waiting);
            }
            Err(error) => {
                warn!(decision = name, %error, "metadata change rejected");
                waiting.decision.finish(Err(error));
            }
        }
    }

    /// Takes the records of one decision into the group, all or none; gives the offset of the last.
    pub(super) fn accept(
        &mut self,
        name: &'static str,
        records: Vec<Record>,
        group: &mut Group,
    ) -> Result<i64, ControllerError> {
        if records.len() > DECISION_RECORDS_MAX {
            return Err(ControllerError::TooManyRecords {
                name,
                records: records.len(),
                max: DECISION_RECORDS_MAX,
            });
        }
        let encoded = EncodedDecision::new(name, &records)?;
        let last_offset =
            self.journal.end_offset() + group.batches.offsets() + encoded.offsets() - 1;
        let epoch = self.core.epoch();
        let not_leader = self.not_leader();
        let Standing::Leading(leading) = &mut self.standing else {
            return Err(not_leader);
        };
        let image = &mut leading.image;
        if let Err(error) = image.apply_in_place(&records, last_offset, epoch, &mut group.delta) {
            // Part of the records may be in: start over from what was there before this group, and
            // what the group accepted.
            *image = group.before.clone();
            group.delta = Delta::default();
            for (records, offset) in &group.accepted {
                image.apply_in_place(records, *offset, epoch, &mut group.delta)?;
            }
            return Err(error.into());
        }
        group.batches.add(encoded);
        group.accepted.push((records, last_offset));
        Ok(last_offset)
    }

    /// Writes a group and lets it wait for its commit, which in a quorum of one is there at once.
    pub(super) fn commit(&mut self, group: Group) -> Result<(), ControllerError> {
        let end_before = self.journal.end_offset();
        let mut records = group.accepted.iter().flat_map(|(records, _)| records);
        // One full disk must not block a quorum of several. Its leader uses the reserved space as a
        // follower does, and halts when that is gone, so that another voter takes over.
        let has_successor = self.core.voters().len() > 1;
        self.may_use_ballast = has_successor || !records.any(creates);
        let written = self.write_all(&group.batches);
        let short = matches!(&written, Err(ControllerError::Log(error)) if error.is_shortage());
        let short =
            short && !(has_successor && written.as_ref().is_err_and(ControllerError::is_no_space));
        match written {
            Ok(()) => {
                self.bytes_since_snapshot += group.batches.bytes() as u64;
                self.records_since_snapshot += group.batches.offsets() as u64;
                let has_records = group.batches.offsets() > 0;
                let end_offset = self.journal.end_offset();
                if let Standing::Leading(leading) = &mut self.standing {
                    leading.pending.push_back(PendingGroup {
                        end_offset,
                        change: has_records.then(|| (leading.image.clone(), group.delta)),
                        waiting: group.waiting,
                    });
                }
                self.follow_commits()
            }
            Err(error) if short && self.journal.end_offset() == end_before => {
                // Nothing was kept: once there is space again (or a descriptor), decisions go on
                // from what was there before.
                error!(%error, "failed to write to the metadata log");
                if let Standing::Leading(leading) = &mut self.standing {
                    leading.image = group.before;
                }
                let waiting = group.waiting.into_iter();
                waiting.for_each(|waiting| waiting.decision.finish(Err(error.clone())));
                Ok(())
            }
            Err(error) => {
                for waiting in group.waiting {
                    let halted = ControllerError::Halted(error.to_string().into());
                    waiting.decision.finish(Err(halted));
                }
                Err(error)
            }
        }
    }

    pub(super) fn write_all(&mut self, batches: &Batches) -> Result<(), ControllerError> {
        batches
            .build(now_ms())?
            .into_iter()
            .try_for_each(|batch| self.write(batch))
    }

    /// Appends one batch, tells the core, which lets others fetch it, and syncs it.
    fn write(&mut self, batch: Vec<u8>) -> Result<(), ControllerError> {
        let epoch = self.core.epoch();
        let end_offset = self.with_room(self.may_use_ballast, |this| {
            this.journal.append(batch.clone(), epoch, now_ms())
        })?;
        self.step(Event::Appended { end_offset })?;
        self.answer_held_fetches()?;
        let end_offset = self.sync()?;
        self.step(Event::Durable { end_offset })
    }

    /// Syncs what was appended. It cannot be taken back any more, so a shortage of descriptors is
    /// waited for.
    pub(super) fn sync(&mut self) -> Result<i64, ControllerError> {
        for _ in 0..SHORT_TRIES_MAX {
            match self.with_room(true, |this| this.journal.sync()) {
                Err(ControllerError::Log(error @ LogError::Shortage { .. })) => {
                    warn!(%error, "cannot sync the metadata log; retrying");
                    std::thread::sleep(SHORT_PAUSE);
                }
                done => return done,
            }
        }
        self.journal.sync()
    }

    /// Does what needs space on the disk, if need be with the space kept back.
    pub(super) fn with_room<T>(
        &mut self,
        allowed: bool,
        mut work: impl FnMut(&mut Self) -> Result<T, ControllerError>,
    ) -> Result<T, ControllerError> {
        loop {
            match work(self) {
                Err(error) if allowed && error.is_no_space() && self.journal.ballast.release() => {}
                done => return done,
            }
        }
    }
}

/// Whether a record makes something new, which a full disk may refuse.
fn creates(record: &Record) -> bool {
    matches!(
        record,
        Record::Topic(_) | Record::Partition(_) | Record::ProducerIds(_)
    )
}
