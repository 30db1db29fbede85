//! Adds verified topics to their mirror again, which truncates what Tarn accepted. Kafka is not
//! changed. The caller has marked the checkpoints as resuming.
//!
//! 1. Set `mirror.allow.full.truncation`, and wait until the brokers have replayed it. **A kill
//!    from here to step 3 leaves the config set. It applies to every topic of the mirror** until
//!    the next run removes it.
//! 2. Check that only verified records would be truncated, and add the topics. After a kill, the
//!    brokers continue to truncate and to mirror the topics that were added.
//! 3. Remove the config, also after an error.
//! 4. Report the records that were written to Tarn after the verification. Tarn has saved them with
//!    the truncation. After a kill, the next run reports them.
//! 5. Delete the checkpoints. They are last, because they tell a later run that the config may be
//!    set, and which records were verified.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::failback_state::checkpoint_group;
use tarn_admin::{Action, Admin, AdminError, Cancellation, ConfigChange, TopicChange, Topics};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::subject;

use super::checkpoint::Checkpoint;

const CONSENT: &str = "mirror.allow.full.truncation";

/// What to know after mirroring has resumed.
pub const INCOMPLETE_STANDBY: &str = "\
Tarn has truncated what was written to it since the failover. The standby is incomplete until it
has copied those records again from Kafka; tarn mirror status and tarn mirror check show that.";

pub(super) struct Resume<'a> {
    pub(super) admin: &'a Admin,
    /// Sets and unsets the consent. On the connections of `admin`, its withdrawal would wait
    /// behind an interrupted request that is still waiting for the source.
    pub(super) consent: Admin,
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
        let added = self.add_with_consent(&names, verified, cancellation).await;
        let withdrawn = cancellation.unless_abandoned(self.withdraw_consent()).await;
        if withdrawn.is_err() {
            self.admin.events().warn(format!(
                "{CONSENT} may still be set on mirror {}. Run the command again",
                self.mirror
            ));
        }
        added.and(withdrawn)?;
        let finish = async {
            let late = self.tarn.retrying(|| self.late(&names, verified)).await?;
            late.iter().for_each(|it| self.admin.events().warn(it));
            let keys = Vec::from_iter(verified.keys().cloned());
            let group = checkpoint_group(self.mirror);
            self.tarn.delete_offsets(&group, &keys).await?;
            Ok(late)
        };
        match cancellation.unless_aborted(finish).await?.len() {
            0 => Ok(()),
            count => Err(AdminError::Differs(format!(
                "Mirroring has resumed, but {} written to on Tarn after the verification. Kafka \
                 does not have these records. Export them with: {}",
                subject(count, "partition", ["was", "were"]),
                Command::mirror(Subcommand::ExportTruncated, self.mirror)
            ))),
        }
    }

    pub(super) async fn withdraw_consent(&self) -> Result<()> {
        self.alter(ConfigChange::Unset(CONSENT.into())).await
    }

    async fn alter(&self, change: ConfigChange) -> Result<()> {
        let alter = || (self.consent).alter_config(self.mirror, vec![change.clone()], false);
        self.tarn.retrying(alter).await
    }

    async fn add_with_consent(
        &self,
        names: &[String],
        verified: &BTreeMap<Key, Checkpoint>,
        cancellation: &Cancellation,
    ) -> Result<()> {
        let topics = Topics::Names(names.to_vec());
        let rows = self
            .tarn
            .retrying(|| self.admin.partitions_of(self.mirror, &topics));
        let rows = cancellation.unless_aborted(rows).await?;
        // An interrupted run has added the topics, and their truncation is complete.
        if rows.iter().all(|it| it.state == MirrorState::Mirroring) {
            return Ok(());
        }
        // An abort waits for the response, or the withdrawal could overtake this request.
        let consent = self.alter(ConfigChange::Set(CONSENT.into(), "true".into()));
        cancellation.unless_abandoned(consent).await?;
        let add = async {
            self.tarn.retrying(|| self.check_consent()).await?;
            self.tarn.retrying(|| self.add(names, verified)).await
        };
        cancellation.unless_aborted(add).await
    }

    /// Fails while a broker has not replayed the consent. One that is down replays it before it
    /// leads a partition again.
    async fn check_consent(&self) -> Result<()> {
        for broker in self.admin.brokers().await? {
            let value = self.admin.mirror_config_at(broker, self.mirror, CONSENT);
            if value
                .await
                .is_ok_and(|value| value.as_deref() != Some("true"))
            {
                let text = format!("broker {broker} has not replayed {CONSENT}");
                return Err(AdminError::Retriable(text));
            }
        }
        Ok(())
    }

    async fn add(&self, names: &[String], verified: &BTreeMap<Key, Checkpoint>) -> Result<()> {
        let (admin, topics) = (self.admin, Topics::Names(names.to_vec()));
        let rows = admin.partitions_of(self.mirror, &topics).await?;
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
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for it in saved.truncations.iter().filter(|file| !file.salvaged) {
            let key = (it.topic.as_str().into(), it.partition);
            if verified
                .get(&key)
                .is_some_and(|state| it.time_ms >= state.failed_over_at_ms)
            {
                found.entry(key).or_default().push(it);
            }
        }
        // A broker that is down matters only if it may have truncated one of the partitions.
        let mut unseen = verified.iter().filter(|it| !found.contains_key(it.0));
        match saved.outcome() {
            Err(error) if unseen.clone().any(|it| it.1.records > 0) => {
                return Err(error.into_retriable());
            }
            Err(error) if unseen.next().is_some() => self.admin.events().warn(format!(
                "{error}. If it led a partition during this command, run {} when it is back",
                Command::mirror(Subcommand::ListTruncated, self.mirror)
            )),
            _ => {}
        }
        let mut lines = Vec::new();
        for (key, truncations) in found {
            let (partition, first) = (label(&key), verified[&key].next.offset);
            for it in truncations.into_iter().filter(|it| first < it.end_offset) {
                let (last, id) = (it.end_offset - 1, &it.id);
                lines.push(format!(
                    "{partition}: offsets {first} to {last} are only in truncation {id}"
                ));
            }
        }
        Ok(lines)
    }
}
