//! The step of a refresh that makes topic configs follow the source.

use std::sync::Arc;

use tarn_client::text_cut;
use tarn_metadata::Image;
use tarn_wire::Str;

use super::Refresher;
use super::ask::{self, NAMES_PER_REQUEST_MAX};
use super::problems::{Found, ProblemKind};
use crate::commands::{ConfigChanges, Decision, Planner, sync_configs};
use crate::config::MirrorConfig;
use crate::config::patterns::Patterns;
use crate::durable;
use crate::seam::{Source, SourceEntries, SourceError};

/// Most excluded keys that describe names.
const EXCLUDED_KEYS_MAX: usize = 100;

impl Refresher {
    /// Makes topic configs follow the source; notes each key that cannot.
    pub(super) async fn sync_configs(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        topics: &[Str],
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let excluded = config
            .excluded_properties()
            .map_err(|e| SourceError::Other(e.to_string()))?;
        let here = ask::inherited_configs(&self.tools.replicas);
        for names in topics.chunks(NAMES_PER_REQUEST_MAX) {
            let mut changes = Vec::new();
            for topic in source.topic_configs(names.to_vec()).await? {
                match topic.entries {
                    Ok(entries) => {
                        note_excluded(found, &topic.name, &entries, &excluded);
                        let usable = ask::usable_configs(&entries, &excluded, &here);
                        if !usable.skipped.is_empty() {
                            let text = format!("not set here: {}", usable.skipped.join("; "));
                            found.note(ProblemKind::Configs, &topic.name, &text);
                        }
                        changes.push(ConfigChanges {
                            topic: topic.name.detach(),
                            wanted: usable.own,
                            carried: usable.carried,
                        });
                    }
                    Err(reason) => {
                        let text = format!(
                            "the source does not tell the topic's configs ({reason}); what is set \
                             here stays as it is, and retention after failover may differ"
                        );
                        found.note(ProblemKind::Configs, &topic.name, &text);
                    }
                }
            }
            // Most refreshes change nothing; then nothing is put before the controller.
            let image = self.tools.metadata.image();
            changes.retain(|c| !sync_configs(&image, mirror, c).is_empty());
            if changes.is_empty() {
                continue;
            }
            let m = mirror.clone();
            let decide = move |image: &Image, _: &mut dyn Planner| {
                let records = changes.iter().flat_map(|c| sync_configs(image, &m, c));
                Ok(Decision::without_topics(records.collect()))
            };
            self.decide(durable::SYNC_CONFIGS, mirror, decide)
                .await
                .map_err(|e| SourceError::Other(e.to_string()))?;
        }
        Ok(())
    }
}

/// Notes each key that is set on a topic at the source and excluded here, once for all topics.
fn note_excluded(found: &mut Found, topic: &str, entries: &SourceEntries, excluded: &Patterns) {
    for (key, _) in entries.own.iter().filter(|(key, _)| excluded.matches(key)) {
        if found.unused.len() < EXCLUDED_KEYS_MAX {
            found.unused.entry(text_cut(key).into()).or_insert_with(|| {
                format!(
                    "set at the source (on {topic}, for one) and not here: it is in \
                         mirror.topic.properties.exclude"
                )
            });
        }
    }
}
