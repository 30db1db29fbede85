//! The second half of a step: scans the copied logs, stores the point, and writes offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_metadata::DesiredState;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_source::seam::groups::{SourceGroup, SourceGroups};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_mirror_bounds_request::{PartitionHold, RequestedScan};
use tarn_wire::{Str, Uuid};

use super::Cycle;
use crate::groups::bounds::{self, Extras};
use crate::groups::checkpoint::{self, CHECKPOINT_BYTES_MAX};
use crate::groups::coordinators::GroupsHere;
use crate::groups::round::{BothSides, Summary};
use crate::groups::status::{HeldGroup, NoPoint, SyncStatus};
use crate::tracker::Tracker;

/// How long a group without an offset here waits before it gets the log start.
const FIRST_OFFSET_PATIENCE: Duration = Duration::from_secs(2);
/// Shorter waits are part of every copy, and are not reported.
const HELD_MIN: Duration = Duration::from_secs(5);
/// Producers that a history event names.
const TORN_NAMED_MAX: usize = 10;

impl Cycle<'_> {
    /// `polled` is what remains of a poll after its offsets were offered.
    pub(super) async fn step_locally(&mut self, polled: Option<SourceGroups>) -> Summary {
        let (mut summary, is_poll) = (Summary::default(), polled.is_some());
        let mut source = polled.unwrap_or_default();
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
        if (is_poll || has_groups || !self.barrier.is_empty())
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
        self.update_holds();
        self.report_torn();
        self.offer_kept();
        match here {
            Some(here) => self.write_offsets(source, here, &mut summary).await,
            // Nothing is synced now, and the next poll offers everything again.
            None => self.barrier.clear(),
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
        let extras = Extras {
            scans: scans.map(scan).collect(),
            // Holds of an earlier coordinator stay until this one has its own.
            holds: (sends_holds && !self.holds.is_empty() || self.is_lifting_holds)
                .then(|| holds.collect()),
        };
        let ids = Vec::from_iter(self.view.active.values().copied());
        let (sync, mirror) = (self.round.sync, self.round.mirror);
        let (bounds, scans) = bounds::with_extras(sync, mirror, &ids, extras, problems).await;
        (self.bounds, self.has_unsent_holds, self.is_lifting_holds) = (bounds, false, false);
        let (now_ms, wait_ms) = (
            sync.broker.now_ms(),
            self.view.config.transaction_wait_max_ms(),
        );
        let is_source_up = !self.is_source_down && !self.view.active.is_empty();
        let Some(tracker) = self.tracker_mut().filter(|it| it.is_started()) else {
            return;
        };
        tracker.scanned(&scans);
        let restart = tracker.advance(now_ms);
        let restart = restart.or_else(|| is_source_up.then(|| tracker.expire(wait_ms, now_ms))?);
        self.has_unscanned = scans.iter().any(|it| it.next_offset < it.end_offset);
        self.has_backlog |= self.has_unscanned;
        if let Some(reason) = restart {
            self.round
                .record(format!("transaction tracking restarts: {reason}"));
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
            self.round
                .record("transaction tracking restarts: it has reached its size limit".into());
            self.start_over();
        }
        self.is_unstored |= self.tracker_mut().is_some_and(Tracker::take_moved);
        if !self.is_unstored && !is_due {
            return Ok(());
        }
        let follower = self.follower.as_ref().filter(|it| it.tracker.is_started());
        let encoded = follower.map(|it| checkpoint::encode(&self.source_cluster_id(), it));
        let encoded = encoded.filter(|it| it.len() <= CHECKPOINT_BYTES_MAX);
        let encoded: Bytes = encoded.unwrap_or_default();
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

    fn update_holds(&mut self) {
        let holds = self.tracker().map(Tracker::holds).unwrap_or_default();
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
        let mut tracker = self.follower.as_mut().map(|it| &mut it.tracker);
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
        let held = self.barrier.held().values();
        summary.offsets_held_back += held.filter(|it| it.1.elapsed() >= HELD_MIN).count();
    }

    /// Records the transactions that a plain failover has torn, once they are known.
    fn report_torn(&mut self) {
        let Some(tracker) = self.tracker() else {
            return;
        };
        let (stopped, is_drained) = tracker.stopped_topics();
        let (torn, unmatched) = match stopped.iter().any(|it| !self.reported.contains(*it)) {
            true if !is_drained => return,
            true => tracker.torn(&|it| stopped.contains(it) && !self.reported.contains(it)),
            false => Default::default(),
        };
        if unmatched > 0 && self.view.active.is_empty() && self.may_read_source() {
            return;
        }
        if !torn.is_empty() {
            let named = torn.iter().take(TORN_NAMED_MAX).map(|it| {
                let missing = tracker.name_of(it.missing_in[0]);
                format!("producer {} lacks {missing}", it.producer.id)
            });
            let text = format!(
                "the failover has torn {} transaction(s): {}",
                torn.len(),
                Vec::from_iter(named).join(", ")
            );
            let event = Event::of_mirror(self.round.mirror, EventKind::Failover, text);
            self.round.sync.history.record(event.warning());
        }
        self.reported = stopped.into_iter().map(String::from).collect();
    }

    /// Why `selected` topics have no point, if they have none.
    pub(super) fn check(&self, selected: &impl Fn(&str) -> bool) -> Result<&Tracker, NoPoint> {
        use crate::tracker::point::Unproven::{CatchingUp, Loading, Restarted};
        self.obstacle().map_or(Ok(()), Err)?;
        let restoring = || NoPoint::NotEstablished("the last checkpoint is being read".into());
        let tracker = self.tracker().ok_or_else(restoring)?;
        tracker.check(selected).map_err(|why| match why {
            Loading if self.is_source_down => {
                NoPoint::NotEstablished("the source is unreachable".into())
            }
            Loading | CatchingUp(_) | Restarted(..) => NoPoint::NotEstablished(why.to_string()),
            _ => NoPoint::Unproven(why.to_string()),
        })?;
        Ok(tracker)
    }

    /// Why the copy of a topic is behind.
    fn lag_reason(&self, topic: &str) -> &'static str {
        let Some(member) = self.view.image.membership(topic) else {
            return "has transactions that are still being matched";
        };
        let at = |partition| TopicIdPartition::new(member.topic_id, partition);
        let mut logs = self.bounds.range(at(0)..=at(i32::MAX)).map(|it| it.1);
        match member.desired {
            DesiredState::Paused => "is paused",
            DesiredState::Stopped => "has failed over",
            _ if logs.clone().any(|it| !it.mirroring) => "is not MIRRORING",
            _ if logs.any(|it| (0..it.high_watermark).contains(&it.stable_offset)) => {
                "has an open transaction"
            }
            _ => "is not completely copied",
        }
    }

    pub(super) fn publish(&self) {
        let (tracker, now_ms) = (self.tracker(), self.round.broker.now_ms());
        let ago = |ms: i64| Duration::from_millis(ms.max(0).unsigned_abs());
        let held = self.barrier.held().iter();
        let mut held = BTreeMap::from_iter(held.map(|(id, it)| (&**id, (&*it.0, it.1.elapsed()))));
        for tracker in tracker.iter().filter(|_| !self.view.active.is_empty()) {
            for (group, (log, since_ms)) in tracker.blocked_groups() {
                held.insert(group, (tracker.topic_of(log), ago(now_ms - since_ms)));
            }
        }
        held.retain(|group, it| it.1 >= HELD_MIN && self.view.selection.rejects(group).is_none());
        let mut reasons = BTreeMap::new();
        let held_groups = held.into_iter().map(|(group, (topic, held_for))| {
            let reason = reasons
                .entry(topic)
                .or_insert_with(|| self.lag_reason(topic));
            HeldGroup {
                group: group.into(),
                topic: topic.into(),
                reason: format!("topic {topic} {reason}"),
                held_for,
            }
        });
        let tied = tracker.into_iter().flat_map(Tracker::tied_topics);
        let mut tied_topics = Vec::from_iter(tied.map(|it| BTreeSet::from_iter(it.map(Str::from))));
        let is_mirrored = |it: &Str| self.view.active.contains_key(it);
        let has_transactions = tracker.is_some_and(Tracker::has_markers)
            || tied_topics.iter().flatten().any(is_mirrored)
            || (self.bounds.values()).any(|it| (0..it.high_watermark).contains(&it.stable_offset));
        tied_topics.retain(|it| it.len() > 1);
        self.shared.lock().status = Some(SyncStatus {
            point: self.check(&|_| true).map(|it| ago(it.waited_ms(now_ms))),
            has_transactions,
            tied_topics,
            held_groups: held_groups.collect(),
        });
    }
}
