//! Plans what a failback does besides copying records: topics that were created on Tarn, configs
//! and ACLs. Each difference needs a choice of the operator, which makes it a change on Kafka
//! or leaves it behind.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_admin::brokers::{Brokers, Result, label};
use tarn_admin::failback_choices::ChoiceKind;
use tarn_admin::failback_marks::StoredOption;
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, Topics};
use tarn_client::MetadataTopics;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::comparison::Effect;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::copy::target;
use crate::failback::checks::choices;
use crate::failback::context::Context;
use crate::failback::report::rows::{StateItem, StateKind};
use crate::failback::run::acls::{self, AclComparison, AclDifferences};
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::{Course, Partition};
use crate::failback::survey::partitions::Known;

/// A record that Kafka's retention deletes within this time counts as removed by the failback.
const RETENTION_MARGIN_MS: i64 = 86_400_000;

const LOWER_RETENTION: &str = "Tarn's lower value can delete records that groups have not read";

impl Context<'_> {
    fn leave(&mut self, kind: StateKind, name: &str, detail: String) {
        let item = StateItem::new(kind, name, detail);
        self.report.left_behind.push(item);
    }

    /// Records differences that are removed or left as the operator has `chosen`.
    fn differ(&mut self, kind: ChoiceKind, chosen: Option<bool>, mut items: Vec<StateItem>) {
        match chosen {
            Some(true) => self.report.changes.extend(items),
            Some(false) => self.report.left_behind.extend(items),
            None => {
                // An earlier run has had the choice, and the applications may use Kafka since.
                if kind == ChoiceKind::NewTopics || !self.has_finished_before() {
                    let choice = choices::of_differences(kind, &items);
                    self.open_differences.extend(choice);
                }
                self.report.left_behind.append(&mut items);
            }
        }
    }

    fn has_finished_before(&self) -> bool {
        let is_finished = |it: &String| self.fence.candidate(it).phase == FailbackPhase::Finished;
        self.report.topics.iter().all(is_finished)
    }

    /// Adds the selected topics that are in no mirror to the failback, or names them.
    pub(crate) async fn plan_new_topics(
        &mut self,
        kafka: &Brokers,
        selection: &Topics,
    ) -> Result<()> {
        let local = selection.select(self.fence.unmirrored_topics()).topics;
        if local.is_empty() {
            return Ok(());
        }
        let list = || async { Ok(kafka.cluster.metadata(&MetadataTopics::All).await?.topics) };
        let on_kafka = kafka.retrying(list).await?.into_iter();
        let on_kafka = BTreeSet::from_iter(on_kafka.filter_map(|topic| topic.name));
        let created = self
            .tarn
            .retrying(|| self.admin.new_topics(&self.mirror.mirror));
        let created = created.await?;
        let copies = self.options.has(StoredOption::CopyNewTopics);
        let mut undecided = Vec::new();
        for name in local {
            let exists = on_kafka.contains(name.as_str());
            let candidate = self.fence.candidate(&name);
            let has_begun = candidate.phase != FailbackPhase::NotBegun;
            // The other topics were on Tarn before the failover, or have no records.
            let is_due = matches!(selection, Topics::Names(_)) || created.contains(&name);
            let detail = match (exists, has_begun) {
                (true, false) => "Kafka has another topic of that name",
                (true, true) => "an earlier run has copied it",
                (false, _) => "it exists only on Tarn",
            };
            if copies && (is_due || has_begun || candidate.is_new) {
                self.report.new_topics.push(name);
            } else if is_due {
                undecided.push(StateItem::new(StateKind::Topic, &name, detail.into()));
                self.left_topics.push(name);
            } else if !self.fence.is_cut_over(&name) {
                self.leave(StateKind::Topic, &name, detail.into());
            }
        }
        self.differ(
            ChoiceKind::NewTopics,
            self.options.copy_new_topics,
            undecided,
        );
        Ok(())
    }

    pub(crate) async fn plan_configs(&mut self, kafka: &Brokers, known: &Known) -> Result<()> {
        let mut settable = Vec::new();
        for (name, topic) in &known.topics {
            for difference in &topic.differences {
                let detail = match difference.lowers_retention {
                    true => format!("{}; {LOWER_RETENTION}", difference.sentence),
                    false => difference.sentence.clone(),
                };
                match difference.settable {
                    Some(_) => settable.push(StateItem::new(StateKind::Config, name, detail)),
                    None => self.leave(StateKind::Config, name, detail),
                }
            }
        }
        self.differ(ChoiceKind::Configs, self.options.copy_configs, settable);
        if self.options.copies_configs() {
            target::set_configs(kafka, &known.topics, true).await?;
        }
        Ok(())
    }

    /// Returns the changes to make.
    pub(crate) async fn plan_acls(
        &mut self,
        kafka: &Brokers,
        config: &MirrorConfig,
    ) -> Result<AclDifferences> {
        let topics = BTreeSet::from_iter(self.report.topics.iter().map(Str::from));
        let is_given = self.options.has(StoredOption::CopyAcls);
        let found = match acls::compare(&self.tarn, kafka, config, &topics).await? {
            AclComparison::Compared(found) => found,
            AclComparison::NotCompared(reason) if is_given => {
                let message = format!("--copy-acls cannot compare the ACLs: {reason}");
                return Err(AdminError::Precondition(message));
            }
            AclComparison::NotCompared(reason) => {
                let detail = format!("the ACLs were not compared: {reason}");
                self.leave(StateKind::Acl, "*", detail);
                return Ok(AclDifferences::default());
            }
        };
        let mut items = Vec::new();
        for (side, acls) in [
            ("Tarn", &found.only_on_tarn),
            ("Kafka", &found.only_on_kafka),
        ] {
            for acl in acls {
                let detail = format!("only {side} has {acl}");
                items.push(StateItem::new(StateKind::Acl, &acl.resource_name, detail));
            }
        }
        self.differ(ChoiceKind::Acls, self.options.copy_acls, items);
        if !is_given || found.is_empty() {
            return Ok(AclDifferences::default());
        }
        found.check_permission(kafka).await?;
        Ok(found)
    }
}

/// Fails if Kafka would soon remove records that are about to be copied, or whose originals are
/// about to be truncated, although Tarn would keep them.
pub(crate) async fn check_removal(lanes: &Lanes, known: &Arc<Known>) -> Result<()> {
    let check = lanes.each(|lane| {
        let known = known.clone();
        async move {
            let partitions = Vec::from_iter(&lane.partitions);
            check_partitions(partitions, &lane.tarn, &known).await
        }
    });
    check.await.map(drop)
}

/// As [`check_removal`], also for partitions that Kafka does not have yet.
pub(crate) async fn check_partitions(
    mut at_risk: Vec<&Partition>,
    tarn: &Brokers,
    known: &Known,
) -> Result<()> {
    at_risk.retain(|partition| {
        let topic = &known.topics[&partition.key.0];
        let is_at_stake = !topic.is_new || partition.is_behind();
        !topic.removals.is_empty() && is_at_stake && partition.course != Course::KeepKafkas
    });
    let timestamps = overlap(
        at_risk
            .iter()
            .map(|partition| partition.oldest_new_timestamp(tarn)),
    );
    let timestamps = timestamps.await?;
    for (partition, oldest_ms) in at_risk.into_iter().zip(timestamps) {
        let topic = &known.topics[&partition.key.0];
        let Some(oldest_ms) = oldest_ms else {
            continue;
        };
        // Kafka dates a segment without timestamps by the time of its last write.
        let age_ms = match partition.rules.keeps_timestamps && oldest_ms >= 0 {
            true => now_ms().saturating_sub(oldest_ms),
            false => 0,
        };
        let is_due = |limit_ms: i64| limit_ms < age_ms.saturating_add(RETENTION_MARGIN_MS);
        let removal = topic.removals.iter().find(|removal| match removal.effect {
            Effect::DeletesByTime => topic.kafka_retention_ms.is_none_or(is_due),
            // `displacement.rs` measures the sizes.
            Effect::CompactsEarlier | Effect::DeletesBySize => false,
            _ => true,
        });
        if let Some(removal) = removal {
            return Err(AdminError::Precondition(format!(
                "Kafka would remove the copied records of {}: {}. Change that config on Kafka. \
                 --accept-removal skips this check, and the records can then be lost",
                label(&partition.key),
                removal.display("Tarn", "Kafka")
            )));
        }
    }
    Ok(())
}
