//! What the loop reports: torn transactions, held groups, and whether there is a point.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_metadata::DesiredState;
use tarn_mirror_control::history::{Event, EventKind};
use tarn_mirror_model::words;
use tarn_types::TopicIdPartition;
use tarn_types::topics::is_internal;
use tarn_wire::Str;

use super::Cycle;
use crate::consistent::status::{HeldGroup, NoPoint, SyncStatus};
use crate::consistent::tracker::Tracker;
use crate::consistent::tracker::point::Unproven::{CatchingUp, Loading, Restarted, Skipped};

/// Shorter waits are part of every copy, and are not reported.
pub(super) const HELD_MIN: Duration = Duration::from_secs(5);
/// Producers that a history event names.
const TORN_NAMED_MAX: usize = 10;

fn ago(ms: i64) -> Duration {
    Duration::from_millis(ms.max(0).unsigned_abs())
}

impl Cycle<'_> {
    /// Records the transactions that a plain failover has torn, once they are known.
    pub(super) fn report_torn(&mut self) {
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
                "the failover has torn {}: {}",
                words::count(torn.len(), "transaction"),
                Vec::from_iter(named).join(", ")
            );
            let event = Event::of_mirror(self.round.mirror, EventKind::Failover, text);
            self.round.sync.history.record(event.warning());
        }
        self.reported = stopped.into_iter().map(String::from).collect();
    }

    /// Why `selected` topics have no point, if they have none.
    pub(super) fn check(&self, selected: &impl Fn(&str) -> bool) -> Result<&Tracker, NoPoint> {
        self.obstacle().map_or(Ok(()), Err)?;
        let restoring = || NoPoint::NotEstablished("the last checkpoint is being read".into());
        let tracker = self.tracker().ok_or_else(restoring)?;
        tracker.check(selected).map_err(|why| match why {
            // A source that was only slow still has its estimate.
            Loading if self.pace.is_source_down && self.backlogs.describe().is_none() => {
                NoPoint::NotEstablished("the source is unreachable".into())
            }
            Loading => NoPoint::NotEstablished(match self.backlogs.describe() {
                Some(left) => format!("{why}: {left}"),
                None => why.to_string(),
            }),
            CatchingUp(_) | Skipped(_) | Restarted(..) => NoPoint::NotEstablished(why.to_string()),
            _ => NoPoint::Unproven(why.to_string()),
        })?;
        self.check_partners(tracker, selected)?;
        Ok(tracker)
    }

    /// Why the copy of a topic is behind.
    pub(super) fn lag_reason(&self, topic: &str) -> &'static str {
        let Some(member) = self.view.image.membership(topic) else {
            return match is_internal(topic) {
                true => "has transactions that are still being matched",
                false => "has not joined the mirror yet",
            };
        };
        let at = |partition| TopicIdPartition::new(member.topic_id, partition);
        let mut logs = self.bounds.range(at(0)..=at(i32::MAX)).map(|it| it.1);
        // The last scan can have seen a failover that the view does not have yet.
        let latest = self.round.broker.image();
        let desired = latest.membership(topic).map(|member| member.desired);
        let is_stopping = desired == Some(DesiredState::Stopped);
        match member.desired {
            DesiredState::Paused => "is paused",
            DesiredState::Stopped => "has failed over",
            _ if !is_stopping && logs.clone().any(|it| !it.mirroring) => "is not MIRRORING",
            _ if logs.any(|it| (0..it.high_watermark).contains(&it.stable_offset)) => {
                "has an open transaction"
            }
            _ => "is not completely copied",
        }
    }

    pub(super) fn publish_adoption(&self) {
        let is_adopting = !self.adopting.running.is_empty()
            || self.adopting.is_unread()
            || self.stored.is_restoring();
        self.shared.lock().adoption = Some((is_adopting, self.view.image.offset()));
    }

    /// The groups that have been held back for at least `held_min`.
    pub(super) fn held_groups(&self, held_min: Duration) -> Vec<HeldGroup> {
        let (tracker, now_ms) = (self.tracker(), self.round.broker.now_ms());
        let mut causes = BTreeMap::new();
        let mut held = BTreeMap::from_iter(self.offsets.barrier.held().iter().map(
            |(id, (topic, since))| {
                let cause = || tracker.and_then(|it| it.cause_for(topic)).unwrap_or(topic);
                (
                    &**id,
                    (*causes.entry(topic).or_insert_with(cause), since.elapsed()),
                )
            },
        ));
        for tracker in tracker.iter().filter(|_| !self.view.active.is_empty()) {
            for (group, (log, since_ms)) in tracker.blocked_groups() {
                held.insert(group, (tracker.topic_of(log), ago(now_ms - since_ms)));
            }
        }
        held.retain(|group, it| it.1 >= held_min && self.view.selection.rejects(group).is_none());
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
        held_groups.collect()
    }

    pub(super) fn publish(&self) {
        self.publish_adoption();
        let tracker = self.tracker();
        let now_ms = self.round.broker.now_ms();
        let tied = tracker.into_iter().flat_map(Tracker::tied_topics);
        let mut tied_topics = Vec::from_iter(tied.map(|it| BTreeSet::from_iter(it.map(Str::from))));
        let is_mirrored = |it: &Str| self.view.active.contains_key(it);
        let has_transactions = tracker.is_some_and(Tracker::has_markers)
            || tied_topics.iter().flatten().any(is_mirrored)
            || self.has_open_transaction;
        tied_topics.retain(|it| it.len() > 1);
        self.shared.lock().status = Some(SyncStatus {
            point: self.check_readiness().map(|it| ago(it.waited_ms(now_ms))),
            oldest_wait: tracker.and_then(Tracker::oldest_wait),
            hanging: tracker.map(Tracker::hanging).unwrap_or_default(),
            has_transactions,
            tied_topics,
            flink_jobs: self.flink_jobs.clone(),
            held_groups: self.held_groups(HELD_MIN),
        });
    }
}
