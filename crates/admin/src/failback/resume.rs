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
use crate::error::AdminError;
use crate::events::Cancellation;
use crate::topics::Topics;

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
        let add = self.tarn.retrying(|| self.add(&names));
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

    async fn add(&self, names: &[String]) -> Result<()> {
        let (admin, topics) = (self.admin, Topics::Names(names.to_vec()));
        let rows = admin.partitions_of(self.mirror, &topics).await?;
        let is_done = |it: &crate::PartitionRow| it.state == MirrorState::Mirroring;
        if rows.iter().all(is_done) {
            return Ok(());
        }
        let consent = ConfigChange::Set(CONSENT.into(), "true".into());
        admin
            .alter_config(self.mirror, vec![consent], false)
            .await?;
        let change = TopicChange::new(self.mirror, Action::Add, topics);
        let plan = admin.plan(change).await?;
        plan.expected.outcome(Action::Add)?;
        let report = admin.apply(&plan, Some(self.tarn.retry_limit)).await;
        report.outcome(Action::Add)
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
        let line = |it: &crate::Truncation| {
            let key = (it.topic.as_str().into(), it.partition);
            let state = verified.get(&key)?;
            let (first, last) = (state.next.offset, it.end_offset - 1);
            (it.time_ms >= state.failed_over_at_ms && first <= last).then(|| {
                format!(
                    "{}: offsets {first} to {last} were not copied; they are saved in truncation {}",
                    label(&key),
                    it.id
                )
            })
        };
        Ok(saved.truncations.iter().filter_map(line).collect())
    }
}
