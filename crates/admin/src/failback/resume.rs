//! Adds verified topics to their mirror again, which truncates what Tarn accepted.
//!
//! The checkpoints are marked first and deleted last, so a later run knows that the consent to
//! truncate may still be set, and which records were verified.

use std::collections::BTreeMap;

use tarn_mirror_model::state::MirrorState;

use super::brokers::{Brokers, Key, Result, label};
use super::checkpoint::{self, Checkpoint};
use crate::action::{Action, TopicChange};
use crate::client::{Admin, ConfigChange};
use crate::describe::PartitionRow;
use crate::error::AdminError;
use crate::events::Cancellation;
use crate::topics::Topics;
use crate::truncated::Truncation;

const CONSENT: &str = "mirror.allow.full.truncation";

pub(super) struct Resume<'a> {
    pub(super) admin: &'a Admin,
    pub(super) tarn: &'a Brokers,
    pub(super) mirror: &'a str,
}

impl Resume<'_> {
    /// `verified` has the checkpoints of the topics, which must be stored as resuming.
    pub(super) async fn run(
        &self,
        verified: &BTreeMap<Key, Checkpoint>,
        cancellation: &Cancellation,
    ) -> Result<()> {
        let mut names = Vec::from_iter(verified.keys().map(|it| it.0.to_string()));
        names.dedup();
        let add = self.tarn.retrying(|| self.add(&names, verified));
        let added = cancellation.unless_aborted(add).await;
        let withdrawn = cancellation.unless_abandoned(self.withdraw_consent()).await;
        if withdrawn.is_err() {
            self.admin.events.warn(format!(
                "{CONSENT} may still be set on mirror {}. Run the command again",
                self.mirror
            ));
        }
        added.and(withdrawn)?;
        let finish = async {
            let late = self.tarn.retrying(|| self.late(&names, verified)).await?;
            late.iter().for_each(|it| self.admin.events.warn(it));
            let keys = Vec::from_iter(verified.keys().cloned());
            let group = checkpoint::group_of(self.mirror);
            self.tarn.delete_offsets(&group, &keys).await?;
            Ok(late)
        };
        match cancellation.unless_aborted(finish).await?.len() {
            0 => Ok(()),
            count => Err(AdminError::Differs(format!(
                "Mirroring has resumed, but {count} partition(s) were written to on Tarn after the \
                 verification. Kafka does not have these records. Export them with: tarn mirror \
                 truncated export {}",
                self.mirror
            ))),
        }
    }

    pub(super) async fn withdraw_consent(&self) -> Result<()> {
        let unset = || vec![ConfigChange::Unset(CONSENT.into())];
        let alter = || self.admin.alter_config(self.mirror, unset(), false);
        self.tarn.retrying(alter).await
    }

    async fn add(&self, names: &[String], verified: &BTreeMap<Key, Checkpoint>) -> Result<()> {
        let (admin, topics) = (self.admin, Topics::Names(names.to_vec()));
        let rows = admin.partitions_of(self.mirror, &topics).await?;
        let is_done = |it: &PartitionRow| it.state == MirrorState::Mirroring;
        if rows.iter().all(is_done) {
            return Ok(());
        }
        let consent = ConfigChange::Set(CONSENT.into(), "true".into());
        admin
            .alter_config(self.mirror, vec![consent], false)
            .await?;
        let writable = rows.iter().filter(|it| it.is_removed());
        let mut writable = Vec::from_iter(writable.map(|it| it.topic.clone()));
        writable.dedup();
        self.check_truncation(&writable, verified).await?;
        let change = TopicChange::new(self.mirror, Action::Add, topics);
        let plan = admin.plan(change).await?;
        plan.expected.outcome(Action::Add)?;
        let report = admin.apply(&plan, Some(self.tarn.retry_limit)).await;
        report.outcome(Action::Add)
    }

    /// Fails if the brokers would truncate a record that was not verified, or could not save one.
    /// A partition without a preview is left to the check that the add makes itself.
    async fn check_truncation(
        &self,
        topics: &[String],
        verified: &BTreeMap<Key, Checkpoint>,
    ) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let preview = self.admin.preview_truncation(self.mirror, topics).await?;
        for it in preview.partitions {
            let key = (it.topic.into(), it.partition);
            let copied = verified
                .get(&key)
                .map_or(0..0, |it| it.start..it.next.offset);
            let is_unverified = it.records > Some(0)
                && (it.first_offset < Some(copied.start) || it.end_offset > Some(copied.end));
            let reason = it.obstacle.or_else(|| {
                is_unverified.then(|| "that would truncate records that were not copied".into())
            });
            if let Some(reason) = reason {
                return Err(AdminError::NotReached(format!(
                    "Mirroring of {} was not resumed, and it stays writable: {reason}",
                    label(&key)
                )));
            }
        }
        Ok(())
    }

    /// A line for each truncation that saved records beyond the verified ones.
    async fn late(
        &self,
        names: &[String],
        verified: &BTreeMap<Key, Checkpoint>,
    ) -> Result<Vec<String>> {
        let topics = Topics::Names(names.to_vec());
        let saved = self.admin.truncations(Some(self.mirror), &topics, &[]);
        let saved = saved.await?;
        saved.outcome().map_err(AdminError::into_retriable)?;
        let line = |it: &Truncation| {
            let key = (it.topic.as_str().into(), it.partition);
            let state = verified.get(&key)?;
            let (first, last) = (state.next.offset, it.end_offset - 1);
            (it.time_ms >= state.failed_over_at_ms && first <= last).then(|| {
                let (partition, id) = (label(&key), &it.id);
                format!("{partition}: offsets {first} to {last} are only in truncation {id}")
            })
        };
        Ok(saved.truncations.iter().filter_map(line).collect())
    }
}
