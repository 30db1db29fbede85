//! Plans what a failback does besides copying records: topics that were created on Tarn, configs
//! and ACLs. Each difference becomes a change on Kafka if the operator has consented, and is
//! named as left behind otherwise.

use std::collections::BTreeSet;
use std::sync::Arc;

use tarn_admin::brokers::{Brokers, Result, label};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, Topics};
use tarn_client::MetadataTopics;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::comparison::Effect;
use tarn_types::now_ms;
use tarn_wire::Str;

use crate::copy::target;
use crate::failback::context::Context;
use crate::failback::report::rows::{StateItem, StateKind};
use crate::failback::run::acls::{self, AclComparison, AclDifferences};
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::Partition;
use crate::failback::survey::partitions::Known;

/// A record that Kafka's retention deletes within this time counts as removed by the failback.
const RETENTION_MARGIN_MS: i64 = 86_400_000;

const KEEP_RETENTION: &str =
    "keep Kafka's value, because a lower one can delete records that groups have not read";

impl Context<'_> {
    fn leave(&mut self, kind: StateKind, name: &str, detail: String) {
        let item = StateItem::new(kind, name, detail);
        self.report.left_behind.push(item);
    }

    /// Records a difference that `flag` makes the failback remove.
    fn differ(&mut self, kind: StateKind, name: &str, detail: &str, consent: Consent) {
        if consent.is_given {
            let item = StateItem::new(kind, name, detail.to_owned());
            self.report.changes.push(item);
        } else {
            self.leave(kind, name, format!("{detail}; {}", consent.hint));
        }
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
        let is_named = matches!(selection, Topics::Names(_));
        for name in local {
            let phase = self.fence.candidate(&name).phase;
            let exists = on_kafka.contains(name.as_str());
            let detail = if exists && phase == FailbackPhase::NotBegun && !is_named {
                "it is in no mirror, and Kafka has another topic of that name; if that one is \
                 empty, select the topic by name and add --copy-new-topics"
            } else if self.options.copy_new_topics {
                self.report.new_topics.push(name);
                continue;
            } else if exists {
                "an earlier run has copied it, and it is in no mirror; --copy-new-topics copies \
                 its later records"
            } else {
                "it exists only on Tarn; --copy-new-topics copies it"
            };
            self.leave(StateKind::Topic, &name, detail.into());
        }
        Ok(())
    }

    pub(crate) async fn plan_configs(&mut self, kafka: &Brokers, known: &Known) -> Result<()> {
        let is_given = self.options.copy_configs;
        for (name, topic) in &known.topics {
            for difference in &topic.differences {
                let sentence = &difference.sentence;
                let hint = match difference.lowers_retention {
                    true => KEEP_RETENTION,
                    false => "--copy-configs sets Tarn's value",
                };
                let consent = Consent { is_given, hint };
                match difference.settable {
                    Some(_) => self.differ(StateKind::Config, name, sentence, consent),
                    None => self.leave(StateKind::Config, name, sentence.clone()),
                }
            }
        }
        if is_given {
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
        let found = match acls::compare(&self.tarn, kafka, config, &topics).await? {
            AclComparison::Compared(found) => found,
            AclComparison::NotCompared(reason) if self.options.copy_acls => {
                let message = format!("--copy-acls cannot compare the ACLs: {reason}");
                return Err(AdminError::Precondition(message));
            }
            AclComparison::NotCompared(reason) => {
                let detail = format!("the ACLs were not compared: {reason}");
                self.leave(StateKind::Acl, "*", detail);
                return Ok(AclDifferences::default());
            }
        };
        let is_given = self.options.copy_acls;
        for acl in &found.only_on_tarn {
            let detail = format!("only Tarn has {acl}");
            let hint = "--copy-acls creates it on Kafka";
            let consent = Consent { is_given, hint };
            self.differ(StateKind::Acl, &acl.resource_name, &detail, consent);
        }
        for acl in &found.only_on_kafka {
            let detail = format!("only Kafka has {acl}");
            let hint = "Kafka keeps it, and the mirror will copy it to Tarn, unless --copy-acls \
                        deletes it";
            let consent = Consent { is_given, hint };
            self.differ(StateKind::Acl, &acl.resource_name, &detail, consent);
        }
        if !is_given || found.is_empty() {
            return Ok(AclDifferences::default());
        }
        found.check_permission(kafka).await?;
        Ok(found)
    }
}

#[derive(Clone, Copy)]
struct Consent {
    is_given: bool,
    /// How to give it.
    hint: &'static str,
}

/// Fails if Kafka would soon remove records that are about to be copied, or whose originals are
/// about to be truncated, although Tarn would keep them.
pub(crate) async fn check_removal(lanes: &Lanes, known: &Arc<Known>, resumes: bool) -> Result<()> {
    let check = lanes.each(|lane| {
        let known = known.clone();
        async move {
            let partitions = Vec::from_iter(&lane.partitions);
            check_partitions(partitions, &lane.tarn, &known, resumes).await
        }
    });
    check.await.map(drop)
}

/// As [`check_removal`], also for partitions that Kafka does not have yet.
pub(crate) async fn check_partitions(
    mut at_risk: Vec<&Partition>,
    tarn: &Brokers,
    known: &Known,
    resumes: bool,
) -> Result<()> {
    at_risk.retain(|partition| {
        !known.topics[&partition.key.0].removals.is_empty() && (resumes || partition.is_behind())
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
