//! The second half of a step: scans the copied logs, stores the point, and writes offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::messages::read_mirror_bounds_response::ScannedLog;
use tokio::time::Instant;

use super::Cycle;
use super::report::HELD_MIN;
use crate::groups::bounds::{self, Extras};
use crate::groups::checkpoint::{self, CHECKPOINT_BYTES_MAX};
use crate::groups::coordinators::GroupsHere;
use crate::groups::follower::Internal;
use crate::groups::plan;
use crate::groups::round::{BothSides, Summary};
use crate::tracker::Tracker;
use crate::tracker::point::Hold;

/// How long a group without an offset here waits before it gets the log start.
const FIRST_OFFSET_PATIENCE: Duration = Duration::from_secs(2);
/// How long a tracker that cannot be established is kept for the report of torn transactions.
const DEADLOCK_PATIENCE: Duration = Duration::from_secs(5);
/// The history events that one step writes about hanging transactions.
const HANGING_RECORDED_MAX: usize = 10;

impl Cycle<'_> {
    /// `polled` is what remains of a poll after its offsets were offered.
    pub(super) async fn step_locally(&mut self, polled: Option<SourceGroups>) -> Summary {
        let (mut summary, is_poll) = (Summary::default(), polled.is_some());
        let mut source = polled.unwrap_or_default();
        let is_complete_poll = is_poll && source.problems.is_empty();
        summary.problems.append(&mut source.problems);
        if self.restoring.is_some() {
            return Summary::failed("the last checkpoint has not been read yet".into());
        }
        if self.is_undecided {
            // Offsets must not pass a point at which the topics may have failed over.
            let latest = self.round.broker.latest_image().await;
            self.is_undecided = latest.is_err() || self.update_view().await.is_err();
            if self.is_undecided {
                return Summary::failed("the controller is not available".into());
            }
        }
        let has_groups = self.tracker().is_some_and(Tracker::has_groups);
        let ids = Vec::from_iter(self.view.mirroring.values().copied());
        let mut here = None;
        if (is_poll || has_groups || !self.barrier.is_empty() || self.has_unsent_holds)
            && !ids.is_empty()
            && self.view.selection.selects_any()
        {
            here = Some(self.round.coordinators.read(&ids).await);
        }
        self.scan(is_poll, &mut summary.problems).await;
        if let Err(problem) = self.store_point(is_poll).await {
            summary.problems.insert(problem);
            // Without transactions, no point is below the ends of the logs.
            if self.tracker().is_none_or(Tracker::has_markers) {
                return summary;
            }
        }
        self.report_torn();
        self.offer_kept();
        match here {
            Some(here) => self.write_offsets(source, here, &mut summary).await,
            // Nothing is synced now, and the next poll offers everything again.
            None if is_poll || !self.barrier.is_empty() => {
                self.barrier.clear();
                self.retained.clear();
            }
            None => {}
        }
        self.update_holds();
        if is_complete_poll && !self.knows_all_holds {
            (self.knows_all_holds, self.has_unsent_holds) = (true, true);
        }
        if !is_poll {
            self.shared.lock().offsets_written += summary.offsets_written;
        }
        summary
    }

    /// Reads the bounds and the new markers of all copied logs, and advances the point.
    pub(super) async fn scan(&mut self, renews_holds: bool, problems: &mut BTreeSet<String>) {
        let scans = self.tracker().into_iter().flat_map(Tracker::scans);
        let scan = |(id, partition, from_offset, leader_epoch)| RequestedScan {
            topic_id: Uuid(id),
            partition,
            from_offset,
            leader_epoch,
            ..Default::default()
        };
        let holds = self.holds.iter().map(|it| PartitionHold {
            topic_id: Uuid(it.topic_id),
            partition: it.partition,
            compact_below: it.compact_below,
            delete_below: it.delete_below,
            ..Default::default()
        });
        let sends_holds = self.has_unsent_holds || renews_holds;
        // The holds of an earlier coordinator stay until this one knows its own. Even an empty list
        // is then sent, which also ends those from before a topic's last failover.
        let has_own_holds = self.knows_all_holds || !self.holds.is_empty();
        let extras = Extras {
            scans: scans.map(scan).collect(),
            holds: (sends_holds && has_own_holds || self.is_lifting_holds).then(|| holds.collect()),
        };
        let ids = Vec::from_iter(self.outputs.values().map(|it| it.0));
        let (sync, mirror) = (self.round.sync, self.round.mirror);
        let mut failures = BTreeSet::new();
        let (bounds, scans) = bounds::with_extras(sync, mirror, &ids, extras, &mut failures).await;
        self.bounds = bounds;
        if failures.is_empty() {
            (self.has_unsent_holds, self.is_lifting_holds) = (false, false);
        }
        problems.append(&mut failures);
        self.advance(&scans);
    }

    fn advance(&mut self, scans: &[ScannedLog]) {
        let (now_ms, limit) = (self.round.broker.now_ms(), self.wait_max());
        let is_source_up = !self.is_source_down && !self.view.active.is_empty();
        self.apply_boundary();
        let Some(tracker) = self.tracker_mut().filter(|it| it.is_started()) else {
            return;
        };
        tracker.scanned(scans);
        let hanging = is_source_up.then(|| tracker.limit_open(limit, now_ms));
        let restart = tracker.advance(now_ms);
        let restart = restart.or_else(|| is_source_up.then(|| tracker.expire(limit, now_ms))?);
        let cause = tracker.restart_cause().map(|wait| format!(" ({wait})"));
        let is_stuck = is_source_up && tracker.is_stuck();
        let is_deadlocked = is_source_up && tracker.awaits_failed_over_topic();
        let since = self.deadlocked_since.unwrap_or_else(Instant::now);
        self.deadlocked_since = is_deadlocked.then_some(since);
        self.has_unscanned = scans.iter().any(|it| it.next_offset < it.end_offset);
        self.has_backlog |= self.has_unscanned;
        for wait in hanging.into_iter().flatten().take(HANGING_RECORDED_MAX) {
            self.round.record(format!(
                "the transaction of producer {} in {}-{} has been open for longer than \
                 mirror.transactions.max.wait.ms, and is no longer waited for",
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
        let now_ms = self.round.broker.now_ms();
        if is_due
            && self
                .follower
                .as_mut()
                .is_some_and(|it| !it.tracker.tidy(now_ms))
        {
            self.give_up_for_size();
        }
        self.is_unstored |= self.tracker_mut().is_some_and(Tracker::take_moved);
        if !self.is_unstored && !is_due {
            return Ok(());
        }
        let follower = self.follower.as_ref().filter(|it| it.tracker.is_started());
        let encoded = follower.map(|it| checkpoint::encode(&self.source_cluster_id(), it));
        let mut encoded: Bytes = encoded.unwrap_or_default();
        if encoded.len() > CHECKPOINT_BYTES_MAX {
            self.give_up_for_size();
            encoded.clear();
        }
        if encoded != self.checkpoint {
            let key = (self.round.mirror, self.term_offset);
            let stored = self
                .round
                .sync
                .checkpoints
                .exchange(key, Some(encoded.clone()));
            stored
                .await
                .map_err(|e| format!("cannot store the consistent point: {e}"))?;
        }
        (self.checkpoint, self.is_unstored) = (encoded, false);
        Ok(())
    }

    fn wait_max(&self) -> Duration {
        Duration::from_millis(self.view.config.transaction_wait_max_ms().unsigned_abs())
    }

    fn give_up_for_size(&mut self) {
        let why = "the source has too many transactional offsets";
        self.round
            .record(format!("transaction tracking stops for an hour: {why}"));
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
                match self.barrier.waits_since(id, key) {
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
        let mut retained = self.retained.clone();
        let mut holds = self.tracker().map(Tracker::holds).unwrap_or_default();
        for hold in &mut holds {
            let offset =
                retained.remove(&TopicIdPartition::new(Uuid(hold.topic_id), hold.partition));
            hold.delete_below = hold.delete_below.min(offset.unwrap_or(i64::MAX));
        }
        holds.extend(retained.into_iter().map(|(key, delete_below)| Hold {
            topic_id: key.topic_id.0,
            partition: key.partition,
            compact_below: i64::MAX,
            delete_below,
        }));
        if holds != self.holds {
            (self.has_unsent_holds, self.is_lifting_holds) = (true, holds.is_empty());
            self.holds = holds;
        }
    }

    async fn write_offsets(
        &mut self,
        mut source: SourceGroups,
        here: GroupsHere,
        summary: &mut Summary,
    ) {
        summary.problems.extend(here.problems.iter().cloned());
        self.offsets_here = here.groups.values().map(|it| it.offsets.len()).sum();
        let tracker = self.follower.as_mut().map(|it| &mut it.tracker);
        let mut tracker = tracker.filter(|it| it.frontier_ms().is_none());
        for (key, log) in &self.bounds {
            let topic = self.view.image.topic_by_id(&key.topic_id);
            let Some((topic, stable)) = topic.zip(bounds::stable_offset(log)) else {
                continue;
            };
            let copied = tracker
                .as_mut()
                .map(|it| it.copied_to(&topic.name, key.partition, stable));
            self.barrier.copied(*key, copied.unwrap_or(stable));
        }
        let released = self
            .barrier
            .release(&self.view.rules, &here, FIRST_OFFSET_PATIENCE);
        self.retained = self.inputs_to_retain(&here);
        for (group, offsets) in released {
            source.groups.insert(group, SourceGroup::Offsets(offsets));
        }
        source.types = self.types.clone();
        let sides = BothSides {
            selection: self.view.selection.clone(),
            source: Arc::new(source),
            here,
        };
        let (image, bounds) = (&self.view.image, &self.bounds);
        self.round.write(image, &sides, bounds, summary).await;
        // The next step retains less.
        self.has_unsent_holds |= summary.offsets_written > 0 && !self.retained.is_empty();
        let held = self.barrier.held().values();
        summary.offsets_held_back += held.filter(|it| it.1.elapsed() >= HELD_MIN).count();
    }
}
