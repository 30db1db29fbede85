//! The second half of a step: scans the copied logs, stores the point, and writes offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::Uuid;
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;
use tokio::time::Instant;

use super::Cycle;
use super::report::HELD_MIN;
use super::stages::{self, Facts, Next, Obstacle, Offsets, Stage, Store};
use crate::consistent::checkpoint::{self, CHECKPOINT_BYTES_MAX};
use crate::consistent::follower::Internal;
use crate::consistent::tracker::point::Hold;
use crate::consistent::tracker::{REMEMBERED_MAX, Tracker};
use crate::offsets::bounds::{self, Bounds, Extras};
use crate::offsets::coordinators::GroupsHere;
use crate::offsets::plan;
use crate::offsets::round::{BothSides, Summary};

pub(super) const CHECKPOINT_UNREAD: &str = "the last checkpoint has not been read yet";

/// How long a group without an offset here waits before it gets the log start.
const FIRST_OFFSET_PATIENCE: Duration = Duration::from_secs(2);
/// How long a tracker that cannot be established is kept for the report of torn transactions.
const DEADLOCK_PATIENCE: Duration = Duration::from_secs(5);
/// The history events that one step writes about hanging transactions.
const HANGING_RECORDED_MAX: usize = 10;

/// What the stages of one step pass on.
struct Step {
    is_poll: bool,
    is_complete_poll: bool,
    /// What remains of a poll after its offsets were offered.
    source: SourceGroups,
    here: Option<GroupsHere>,
    /// The bounds of a scan that has left partitions out. Older bounds justify no write.
    selected_bounds: Option<Bounds>,
    store: Store,
    summary: Summary,
}

impl Step {
    fn new(polled: Option<SourceGroups>) -> Step {
        let is_poll = polled.is_some();
        let mut source = polled.unwrap_or_default();
        let summary = Summary {
            problems: std::mem::take(&mut source.problems),
            ..Summary::default()
        };
        Step {
            is_poll,
            is_complete_poll: is_poll && summary.problems.is_empty(),
            source,
            here: None,
            selected_bounds: None,
            store: Store::NotTried,
            summary,
        }
    }
}

impl Cycle<'_> {
    /// Runs the stages in their order.
    pub(super) async fn step_locally(&mut self, polled: Option<SourceGroups>) -> Summary {
        let mut step = Step::new(polled);
        let mut done = None;
        let problem = loop {
            match stages::next(done, self.facts(&step)) {
                Next::Run(stage) => {
                    self.run_stage(stage, &mut step).await;
                    done = Some(stage);
                }
                Next::Done | Next::Stop(Obstacle::PointUnstored) => return step.summary,
                Next::Stop(Obstacle::CheckpointUnread) => break CHECKPOINT_UNREAD,
                Next::Stop(Obstacle::FailoverUndecided) => break "the controller is not available",
            }
        };
        Summary::failed(problem.into())
    }

    fn facts(&self, step: &Step) -> Facts {
        let has_waiting = step.is_poll || !self.offsets.barrier.is_empty();
        let is_synced = !self.view.mirroring.is_empty() && self.view.selection.selects_any();
        let has_groups = self.tracker().is_some_and(Tracker::has_groups);
        let offsets = if step.here.is_some() {
            Offsets::Read
        } else if is_synced && (has_waiting || has_groups || self.holds.are_due()) {
            Offsets::Needed
        } else if has_waiting {
            Offsets::Unsynced
        } else {
            Offsets::Idle
        };
        Facts {
            is_restoring: self.stored.is_restoring(),
            is_undecided: self.is_undecided,
            offsets,
            store: step.store,
        }
    }

    async fn run_stage(&mut self, stage: Stage, step: &mut Step) {
        match stage {
            Stage::ConfirmMetadata => {
                let latest = self.round.broker.latest_image().await;
                self.is_undecided = latest.is_err() || self.update_view().await.is_err();
            }
            Stage::ReadOffsets => {
                let ids = Vec::from_iter(self.view.mirroring.values().copied());
                step.here = Some(self.round.coordinators.read(&ids).await);
            }
            Stage::Scan => {
                let selection = self.selection_to_scan(step);
                let problems = &mut step.summary.problems;
                self.scan_selected(selection.clone(), step.is_poll, problems)
                    .await;
                step.selected_bounds = selection.map(|keys| self.bounds_of(keys));
            }
            Stage::StorePoint => {
                step.store = Store::Succeeded;
                if let Err(problem) = self.store_point(step.is_poll).await {
                    step.summary.problems.insert(problem);
                    step.store = if self.tracker().is_none_or(Tracker::has_markers) {
                        Store::Failed
                    } else {
                        Store::Unnecessary
                    };
                }
            }
            Stage::OfferKept => {
                self.report_torn();
                self.offer_kept();
            }
            Stage::WriteOffsets => {
                if let Some(here) = step.here.take() {
                    let source = std::mem::take(&mut step.source);
                    let bounds = step.selected_bounds.take();
                    self.write_offsets(source, here, bounds, &mut step.summary)
                        .await;
                }
            }
            Stage::DropOffsets => {
                self.offsets.barrier.clear();
                self.holds.retain_inputs(BTreeMap::new());
            }
            Stage::UpdateHolds => {
                self.update_holds();
                if step.is_complete_poll {
                    self.holds.complete_poll_processed();
                }
            }
        }
    }

    /// The partitions that an offset or a transaction of this step depends on. `None` selects all.
    fn selection_to_scan(&mut self, step: &Step) -> Option<BTreeSet<TopicIdPartition>> {
        // A copy can have got a new leader while the source was read.
        let is_view_outdated = self.round.broker.image().offset() != self.view.image.offset();
        if step.is_poll || is_view_outdated || self.pace.is_full_scan_due(Instant::now()) {
            return None;
        }
        let mut selection = BTreeSet::new();
        if let Some(tracker) = self.tracker() {
            for (id, partition) in tracker.partitions_in_use()? {
                selection.insert(TopicIdPartition::new(Uuid(id), partition));
            }
        }
        self.offsets.barrier.pass_unchanged();
        selection.extend(self.offsets.barrier.partitions_in_use());
        for group in step.here.iter().flat_map(|it| it.groups.values()) {
            let held_back = group
                .offsets
                .iter()
                .filter(|it| it.offset < it.source_offset);
            selection.extend(held_back.map(plan::key));
        }
        Some(selection)
    }

    fn bounds_of(&self, keys: BTreeSet<TopicIdPartition>) -> Bounds {
        let bounds = |key: TopicIdPartition| Some((key, self.bounds.get(&key)?.clone()));
        keys.into_iter().filter_map(bounds).collect()
    }

    /// Reads the bounds and the new markers of all copied logs, and advances the point. Returns
    /// whether a log has more markers.
    pub(super) async fn scan(
        &mut self,
        renews_holds: bool,
        problems: &mut BTreeSet<String>,
    ) -> bool {
        self.scan_selected(None, renews_holds, problems).await
    }

    /// The partitions outside of a `selection` keep their earlier bounds.
    async fn scan_selected(
        &mut self,
        selection: Option<BTreeSet<TopicIdPartition>>,
        renews_holds: bool,
        problems: &mut BTreeSet<String>,
    ) -> bool {
        let scans = self.tracker().into_iter().flat_map(Tracker::scans);
        let scan = |(id, partition, from_offset, leader_epoch)| RequestedScan {
            topic_id: Uuid(id),
            partition,
            from_offset,
            leader_epoch,
            ..Default::default()
        };
        let hold = |hold: &Hold| PartitionHold {
            topic_id: Uuid(hold.topic_id),
            partition: hold.partition,
            compact_below: hold.compact_below,
            delete_below: hold.delete_below,
            ..Default::default()
        };
        let holds = self.holds.to_send(renews_holds);
        let mut scans = Vec::from_iter(scans.map(scan));
        if let Some(selection) = &selection {
            scans
                .retain(|it| selection.contains(&TopicIdPartition::new(it.topic_id, it.partition)));
        }
        let extras = Extras {
            scans,
            selection: selection.clone(),
            holds: holds.map(|holds| holds.iter().map(hold).collect()),
            is_for_archive: false,
        };
        let ids = Vec::from_iter(self.offsets.outputs.values().map(|it| it.0));
        let (sync, mirror) = (self.round.sync, self.round.mirror);
        let mut failures = BTreeSet::new();
        let (bounds, scans) = bounds::with_extras(sync, mirror, &ids, extras, &mut failures).await;
        self.pace.scanned = bounds.len();
        // Only the partitions that this scan finds to be copies are remembered again.
        if let Some(selection) = selection {
            for key in &selection {
                self.offsets.barrier.remember_copy(*key, None);
            }
            self.bounds.retain(|key, _| !selection.contains(key));
            self.bounds.extend(bounds);
        } else {
            self.offsets.barrier.forget_copies();
            self.bounds = bounds;
            self.pace.scanned_all(self.view.partitions, Instant::now());
        }
        self.has_open_transaction =
            (self.bounds.values()).any(|it| (0..it.high_watermark).contains(&it.stable_offset));
        if failures.is_empty() {
            self.holds.delivered();
        }
        problems.append(&mut failures);
        let has_more = self.tracker().is_some_and(Tracker::is_started)
            && scans.iter().any(|scan| scan.next_offset < scan.end_offset);
        self.pace.has_backlog |= has_more;
        self.advance(&scans);
        self.adopting.is_due = true;
        has_more
    }

    fn advance(&mut self, scans: &[ScannedLog]) {
        let (now_ms, limit) = (self.round.broker.now_ms(), self.wait_max());
        let timeout_max = self.timeout_max;
        let is_source_up = !self.pace.is_source_down && !self.view.active.is_empty();
        self.apply_boundary();
        let Some(tracker) = self.tracker_mut().filter(|it| it.is_started()) else {
            return;
        };
        tracker.scanned(scans);
        let hanging = is_source_up.then(|| tracker.limit_open(limit, timeout_max, now_ms));
        let restart = tracker.advance(now_ms);
        let restart = restart.or_else(|| is_source_up.then(|| tracker.expire(limit, now_ms))?);
        let cause = tracker.restart_cause().map(|wait| format!(" ({wait})"));
        let is_stuck = is_source_up && tracker.is_stuck();
        let is_deadlocked = is_source_up && tracker.awaits_failed_over_topic();
        let since = self.deadlocked_since.unwrap_or_else(Instant::now);
        self.deadlocked_since = is_deadlocked.then_some(since);
        for wait in hanging.into_iter().flatten().take(HANGING_RECORDED_MAX) {
            self.round.record(format!(
                "the transaction of producer {} in {}-{} has been open for longer than \
                 mirror.transactions.max.wait.ms or than the source allows, and is no longer \
                 waited for",
                wait.producer_id, wait.topic, wait.partition
            ));
        }
        if let Some(reason) = restart {
            let cause = cause.unwrap_or_default();
            self.round
                .record(format!("transaction tracking restarts: {reason}{cause}"));
        } else if is_stuck {
            self.follow_again("too many transactions wait for a partition that has no point");
        } else if is_deadlocked && since.elapsed() > DEADLOCK_PATIENCE {
            self.follow_again("a failover has torn a transaction before there was a point");
        }
    }

    /// Stores the checkpoint if the point has moved, or if `is_due` and anything has changed.
    pub(super) async fn store_point(&mut self, is_due: bool) -> Result<(), String> {
        if is_due && self.follower.as_mut().is_some_and(|it| !it.tracker.tidy()) {
            self.give_up_for_size();
        }
        if self.tracker_mut().is_some_and(Tracker::take_moved) {
            self.stored.point_moved();
        }
        if self.stored.is_current() && !is_due {
            return Ok(());
        }
        let encoded = self.encode_checkpoint();
        if encoded != *self.stored.bytes() {
            let key = (self.round.mirror, self.term_offset);
            let stored = self.checkpoints.exchange(key, Some(encoded.clone()));
            stored
                .await
                .map_err(|e| format!("cannot store the consistent point: {e}"))?;
        }
        self.stored.set(encoded);
        self.store_commits(is_due).await;
        Ok(())
    }

    /// Empty if there is nothing to store, or if tracking has stopped because there is too much.
    fn encode_checkpoint(&mut self) -> Bytes {
        let source = self.source_cluster_id();
        let encoded = match self.follower.as_mut().filter(|it| it.tracker.is_started()) {
            Some(follower) => checkpoint::encode_within_limit(&source, follower),
            None => Some(Bytes::new()),
        };
        self.pace.encoded_bytes = encoded.as_ref().map_or(CHECKPOINT_BYTES_MAX, Bytes::len);
        encoded.unwrap_or_else(|| {
            self.give_up_for_size();
            Bytes::new()
        })
    }

    fn wait_max(&self) -> Duration {
        Duration::from_millis(self.view.config.transaction_wait_max_ms().unsigned_abs())
    }

    fn give_up_for_size(&mut self) {
        let why = "the source has too many transactional offsets";
        self.round.record(format!(
            "transaction tracking stops for an hour: {why} for the limit of {REMEMBERED_MAX} \
             entries or {CHECKPOINT_BYTES_MAX} bytes"
        ));
        let topic = if self.tracker().is_some() {
            Internal::State
        } else {
            Internal::Offsets
        };
        self.suspend(topic, why);
    }

    /// For each input with an offset that waits, the offset in force. Kafka Streams deletes from a
    /// repartition topic right after a commit, so those are retained before one is seen.
    fn inputs_to_retain(&self, here: &GroupsHere) -> BTreeMap<TopicIdPartition, i64> {
        let limit = self.wait_max();
        let (mut waiting, mut furthest) = (BTreeMap::new(), BTreeMap::new());
        let synced = here
            .groups
            .iter()
            .filter(|(id, group)| !group.has_members && self.view.selection.rejects(id).is_none());
        for (id, group) in synced {
            for stored in group.offsets.iter().filter(|it| it.mirrored) {
                let (key, offset) = (plan::key(stored), stored.offset.max(stored.source_offset));
                let topic = self.view.image.topic_by_id(&key.topic_id);
                match self.offsets.barrier.waits_since(id, key) {
                    Some(since) if since.elapsed() > limit => {}
                    Some(_) => {
                        let lowest = waiting.entry(key).or_insert(offset);
                        *lowest = offset.min(*lowest);
                    }
                    None if topic.is_some_and(|it| it.name.ends_with("-repartition")) => {
                        let highest = furthest.entry(key).or_insert(offset);
                        *highest = offset.max(*highest);
                    }
                    None => {}
                }
            }
        }
        furthest.append(&mut waiting);
        furthest
    }

    pub(super) fn update_holds(&mut self) {
        let holds = self.tracker().map(Tracker::holds);
        self.holds.update(holds.unwrap_or_default());
    }

    async fn write_offsets(
        &mut self,
        mut source: SourceGroups,
        here: GroupsHere,
        selected_bounds: Option<Bounds>,
        summary: &mut Summary,
    ) {
        summary.problems.extend(here.problems.iter().cloned());
        self.offsets.count_here = here.groups.values().map(|it| it.offsets.len()).sum();
        let mut tracker = self.follower.as_mut().map(|it| &mut it.tracker);
        for (key, log) in selected_bounds.as_ref().unwrap_or(&self.bounds) {
            let topic = self.view.image.topic_by_id(&key.topic_id);
            let Some((topic, stable)) = topic.zip(bounds::stable_offset(log)) else {
                continue;
            };
            let copied = tracker
                .as_mut()
                .map(|it| it.copied_to(&topic.name, key.partition, stable));
            let copied = copied.unwrap_or(stable);
            self.offsets.barrier.copied(*key, copied);
            let copy = (copied, LeaderEpoch(log.last_epoch));
            self.offsets.barrier.remember_copy(*key, Some(copy));
        }
        let mut released =
            self.offsets
                .barrier
                .release(&self.view.rules, &here, FIRST_OFFSET_PATIENCE);
        let topics = &self.view.mirroring;
        self.round.check_rewinds(&mut released, &here, topics).await;
        self.holds.retain_inputs(self.inputs_to_retain(&here));
        for (group, offsets) in released {
            source.groups.insert(group, SourceGroup::Offsets(offsets));
        }
        source.types = self.offsets.types.clone();
        let sides = BothSides {
            selection: self.view.selection.clone(),
            source: Arc::new(source),
            here,
        };
        let image = &self.view.image;
        let bounds = selected_bounds.as_ref().unwrap_or(&self.bounds);
        self.round.write(image, &sides, bounds, summary).await;
        if summary.offsets_written > 0 {
            self.holds.offsets_written();
        }
        let held = self.offsets.barrier.held().values();
        summary.offsets_held_back += held.filter(|it| it.1.elapsed() >= HELD_MIN).count();
    }
}
