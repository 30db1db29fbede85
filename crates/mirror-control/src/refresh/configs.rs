//! The step of a refresh that makes topic configs follow the source.

use std::sync::Arc;

use tarn_client::text_cut;
use tarn_metadata::Image;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::exclusions::{Exclusions, MinIsrSync};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_source::seam::{Source, SourceError, SourceTopicConfigs};
use tarn_wire::Str;

use super::Refresher;
use super::ask::{self, InheritedConfigs, NAMES_PER_REQUEST_MAX};
use super::definitions;
use super::plan::RefreshPlan;
use super::problems::Found;
use crate::commands::{ConfigChanges, Decision, Planner, sync_configs, synced_keys};
use crate::durable;

/// Most excluded keys that describe names.
const EXCLUDED_KEYS_MAX: usize = 100;

impl Refresher {
    /// Makes topic configs and the stored definitions follow the source; notes each key that
    /// cannot.
    pub(super) async fn sync_configs(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        plan: &RefreshPlan,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let excluded = Exclusions::of(config).map_err(|e| SourceError::Other(e.to_string()))?;
        let here = ask::inherited_configs(&self.broker.replicas, &excluded);
        let needs_spare = excluded.min_isr() == MinIsrSync::WithSpareReplica;
        for names in plan.healthy.chunks(NAMES_PER_REQUEST_MAX) {
            let described = match source.topic_configs(names.to_vec()).await {
                Err(error @ (SourceError::Unsupported(_) | SourceError::Denied(_))) => {
                    let unreadable = |name: &Str| SourceTopicConfigs {
                        name: name.clone(),
                        entries: Err(error.to_string()),
                    };
                    names.iter().map(unreadable).collect()
                }
                // A source that is going down must leave the last known configs in place.
                described => described?,
            };
            let image = self.broker.image();
            let mut changes = Vec::new();
            for topic in &described {
                let synced = synced_keys(&image, mirror, &topic.name);
                let exclusion = |key: &str| excluded.reason(key, &synced);
                let replicas = needs_spare.then(|| fewest_replicas(&image, &topic.name));
                changes.push(changes_of(topic, exclusion, &here, replicas, found));
            }
            // Most refreshes change nothing; then nothing is put before the controller.
            changes.retain(|c| !sync_configs(&image, mirror, c).is_empty());
            let now_ms = self.broker.now_ms();
            let defined = definitions::changed(&image, mirror, &plan.layouts, &described, now_ms);
            let defined = definitions::confirmed(source, defined).await;
            if changes.is_empty() && defined.is_empty() {
                continue;
            }
            let m = mirror.clone();
            let decide = move |image: &Image, _: &mut dyn Planner| {
                let records = changes.iter().flat_map(|c| sync_configs(image, &m, c));
                let stored = defined.iter().filter_map(|it| it.to_record(image, &m));
                Ok(Decision::without_topics(records.chain(stored).collect()))
            };
            self.decide(durable::SYNC_CONFIGS, mirror, decide)
                .await
                .map_err(|e| SourceError::Other(e.to_string()))?;
        }
        Ok(())
    }
}

/// The lowest replication factor of a topic's partitions, both before and after a reassignment.
fn fewest_replicas(image: &Image, topic: &str) -> usize {
    let partitions = image.topic(topic).into_iter();
    let partitions = partitions.flat_map(|topic| topic.partitions.iter());
    let counts = partitions.map(|partition| {
        let moving = partition.adding.len().max(partition.removing.len());
        partition.replicas.len().saturating_sub(moving)
    });
    counts.min().unwrap_or(0)
}

/// The configs to set on one topic, which keeps one of its `replicas` to spare if they are given.
/// Notes those that are not copied; an excluded key is noted once for all topics.
fn changes_of(
    topic: &SourceTopicConfigs,
    exclusion: impl Fn(&str) -> Option<&'static str>,
    here: &InheritedConfigs,
    replicas: Option<usize>,
    found: &mut Found,
) -> ConfigChanges {
    let (name, entries) = (&topic.name, topic.entries.as_ref());
    for (key, _) in entries.iter().flat_map(|entries| &entries.own) {
        if let Some(reason) = exclusion(key).filter(|_| found.unused.len() < EXCLUDED_KEYS_MAX) {
            let text =
                || format!("set at the source (for example on {name}) but not synced: {reason}");
            found
                .unused
                .entry(text_cut(key).into())
                .or_insert_with(text);
        }
    }
    if entries.is_ok_and(|entries| entries.has_old_format) {
        let text = "its message.format.version at the source is older than 0.11, and records in \
                    that format cannot be mirrored";
        found.note(Cause::OldFormat, name, text);
    }
    let mut usable = ask::usable_configs(entries.ok(), |key| exclusion(key).is_some(), here);
    if let Some(replicas) = replicas {
        usable.leave_spare_replica(replicas, here);
    }
    if let Err(reason) = entries {
        let text = format!("the topic's configs cannot be read at the source ({reason})");
        found.note(Cause::TopicConfigs, name, &text);
    } else if !usable.skipped.is_empty() {
        let text = format!(
            "not synced: {}; to accept this, add these configs to mirror.topic.properties.exclude",
            usable.skipped.join("; ")
        );
        found.note(Cause::TopicConfigs, name, &text);
    }
    ConfigChanges {
        topic: name.detach(),
        wanted: usable.own,
        carried: usable.carried,
        unreadable: usable.unreadable,
    }
}
