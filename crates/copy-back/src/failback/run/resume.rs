//! Adds verified topics to their mirror again, which truncates what Tarn accepted. Kafka is not
//! changed. The caller has marked the checkpoints as resuming, and has verified again what will not
//! be saved.
//!
//! 1. Store the consent to truncate, and wait until the brokers have replayed it. A kill from here
//!    to step 3 leaves the consent. It applies only to the latest failover of these topics, and
//!    only for a day. After 15 minutes, the leaders save the verified records too.
//! 2. Check what would be truncated, and add the topics. After a kill, the brokers continue to
//!    truncate and to mirror the topics that were added.
//! 3. Remove the consent, also after an error. An error leaves it for the topics that were added,
//!    so that their leaders can finish.
//! 4. Delete the checkpoints. They are last, because they tell a later run that a consent may be
//!    left, and which records were verified.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::failback_state::checkpoint_group;
use tarn_admin::{
    Action, Admin, AdminError, Cancellation, ChangePlan, ConfigChange, PlannedTruncation,
    TopicChange, Topics,
};
use tarn_mirror_model::failback::{ConsentChange, FailbackAction};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::join_all;
use tarn_wire::Str;
use tarn_wire::messages::FailbackMirrorTopicsRequest;
use tarn_wire::messages::failback_mirror_topics_request::VerifiedOffsets;

use crate::failback::checkpoint::Checkpoint;
use crate::failback::run::fence::Fence;

/// Below format level 6, a run set this config as its consent. A killed run has left it set.
const CONSENT: &str = "mirror.allow.full.truncation";

/// The partitions whose mirroring resumes.
#[derive(Default)]
pub(crate) struct Resumed {
    /// They must be stored as resuming.
    pub(crate) checkpoints: BTreeMap<Key, Checkpoint>,
    /// Nothing more of them was copied, so they may have records beyond the checkpoint.
    pub(crate) left: BTreeSet<Key>,
    /// Their copied records were verified again, and are not saved.
    pub(crate) unsaved: BTreeSet<Key>,
    /// An interrupted run has added them, perhaps with `mirror.allow.full.truncation`.
    pub(crate) is_leftover: bool,
}

impl Resumed {
    pub(crate) fn topics(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.checkpoints.keys().map(|it| it.0.to_string()));
        names.dedup();
        names
    }

    /// A partition whose copied records are saved gets an empty range. It tells the leader where
    /// the uncopied records begin.
    fn verified_offsets(&self) -> Vec<VerifiedOffsets> {
        let mut verified = Vec::new();
        for (key, state) in &self.checkpoints {
            let first_offset = match self.unsaved.contains(key) {
                true => state.start,
                false => state.next.offset,
            };
            if state.start < state.next.offset && state.next.epoch >= 0 {
                verified.push(VerifiedOffsets {
                    topic_name: key.0.clone(),
                    partition_index: key.1,
                    first_offset,
                    end_offset: state.next.offset,
                    leader_epoch: state.next.epoch,
                    ..Default::default()
                });
            }
        }
        verified
    }

    /// Why a partition must not be truncated as its leader plans to. The consent is stored, so only
    /// a lack of room can stop the leader.
    fn objection(&self, key: &Key, planned: &PlannedTruncation) -> Option<&'static str> {
        let state = self.checkpoints.get(key);
        let copied = state.map_or(0..0, |it| it.start..it.next.offset);
        let is_below = planned.first_offset < Some(copied.start);
        let is_beyond = planned.end_offset > Some(copied.end) && !self.left.contains(key);
        if planned.records > Some(0) && (is_below || is_beyond) {
            Some("that would truncate records that were not copied. Run the command again")
        } else if planned.obstacle.is_some() {
            Some(
                "its leader has no room for the records that it must save. Raise \
                 mirror.cut.max.bytes or free disk space, and run the command again",
            )
        } else {
            None
        }
    }
}

pub(crate) struct Resume<'a> {
    pub(crate) admin: &'a Admin,
    /// Unsets the config. On the connections of `admin`, its withdrawal would wait
    /// behind an interrupted request that is still waiting for the source.
    pub(crate) consent: Admin,
    pub(crate) tarn: &'a Brokers,
    pub(crate) mirror: &'a str,
    pub(crate) fence: &'a Fence,
}

impl Resume<'_> {
    pub(crate) async fn run(&self, resumed: &Resumed, cancellation: &Cancellation) -> Result<()> {
        let added = self.add_with_consent(resumed, cancellation).await;
        let change = match added {
            Ok(()) => ConsentChange::End,
            Err(_) => ConsentChange::Withdraw,
        };
        let withdrawal = self.remove_consent(resumed, change);
        let withdrawn = cancellation.unless_abandoned(withdrawal).await;
        if withdrawn.is_err() {
            self.admin.events().warn(format!(
                "The consent to truncate these topics may still be set on mirror {}. Run the \
                 command again",
                self.mirror
            ));
        }
        added.and(withdrawn)?;
        let keys = Vec::from_iter(resumed.checkpoints.keys().cloned());
        let group = checkpoint_group(self.mirror);
        let delete = self.tarn.delete_offsets(&group, &keys);
        cancellation.unless_aborted(delete).await
    }

    async fn remove_consent(&self, resumed: &Resumed, change: ConsentChange) -> Result<()> {
        self.change_consent(resumed, change, Vec::new()).await?;
        if resumed.is_leftover {
            self.unset_config().await?;
        }
        Ok(())
    }

    pub(crate) async fn unset_config(&self) -> Result<()> {
        let changes = || vec![ConfigChange::Unset(CONSENT.into())];
        let alter = || self.consent.alter_config(self.mirror, changes(), false);
        self.tarn.retrying(alter).await
    }

    async fn change_consent(
        &self,
        resumed: &Resumed,
        change: ConsentChange,
        verified: Vec<VerifiedOffsets>,
    ) -> Result<()> {
        let topics = Vec::from_iter(resumed.topics().into_iter().map(Str::from));
        self.fence.consent(change, &topics, verified).await
    }

    async fn add_with_consent(&self, resumed: &Resumed, cancellation: &Cancellation) -> Result<()> {
        let topics = Topics::Names(resumed.topics());
        let rows = self
            .tarn
            .retrying(|| self.admin.partitions_of(self.mirror, &topics));
        let rows = cancellation.unless_aborted(rows).await?;
        // An interrupted run has added the topics, and their truncation is complete.
        if rows.iter().all(|it| it.state == MirrorState::Mirroring) {
            return Ok(());
        }
        // An abort waits for the response, or the withdrawal could overtake this request.
        let consent = self.change_consent(resumed, ConsentChange::Give, resumed.verified_offsets());
        cancellation.unless_abandoned(consent).await?;
        let replayed = self.tarn.retrying(|| self.await_metadata());
        cancellation.unless_aborted(replayed).await?;
        self.tarn.retrying(|| self.add(resumed, cancellation)).await
    }

    /// A broker responds to a describe only when it has replayed all committed metadata. One that
    /// does not respond replays the consent before the add.
    async fn await_metadata(&self) -> Result<()> {
        let request = FailbackMirrorTopicsRequest {
            mirror_name: self.mirror.into(),
            action: FailbackAction::Describe as i8,
            ..Default::default()
        };
        let mut calls = Vec::new();
        for broker in self.admin.brokers().await? {
            calls.push(self.admin.call_own_at(broker, &request));
        }
        join_all(calls).await;
        Ok(())
    }

    async fn add(&self, resumed: &Resumed, cancellation: &Cancellation) -> Result<()> {
        let plan = cancellation.unless_aborted(self.plan_add(resumed)).await?;
        let add = async {
            let report = self.admin.apply(&plan, Some(self.tarn.retry_limit)).await;
            report.outcome(Action::Add)
        };
        // The controller puts the add and the withdrawal in an order, and both orders are safe.
        cancellation.unless_aborted(add).await
    }

    async fn plan_add(&self, resumed: &Resumed) -> Result<ChangePlan> {
        let (admin, topics) = (self.admin, Topics::Names(resumed.topics()));
        let rows = admin.partitions_of(self.mirror, &topics).await?;
        let writable = rows.iter().filter(|it| it.is_removed());
        let mut writable = Vec::from_iter(writable.map(|it| it.topic.clone()));
        writable.dedup();
        self.check_truncation(&writable, resumed).await?;
        let change = TopicChange::new(self.mirror, Action::Add, topics);
        let plan = admin.plan(change).await?;
        plan.expected.outcome(Action::Add)?;
        Ok(plan)
    }

    /// Fails if the brokers would truncate a record that must be copied first, or could not save
    /// one. A partition without a preview is left to the check that the add makes itself.
    async fn check_truncation(&self, topics: &[String], resumed: &Resumed) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let preview = self.admin.preview_truncation(self.mirror, topics).await?;
        for planned in preview.partitions {
            let key = (Str::from(&planned.topic), planned.partition);
            if let Some(reason) = resumed.objection(&key, &planned) {
                return Err(AdminError::NotReached(format!(
                    "Mirroring of {} was not resumed: {reason}",
                    label(&key)
                )));
            }
        }
        Ok(())
    }
}
