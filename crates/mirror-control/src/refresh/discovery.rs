//! The step of a refresh that applies the patterns: topics of the source that match them join,
//! members that an exclusion matches are failed over. No topic joins once the standby has taken
//! over, because a read-only mirror topic would take a name that the applications may need.

use std::sync::Arc;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::config::patterns::{Patterns, exactly};
use tarn_mirror_model::config::{MirrorConfig, TOPICS_EXCLUDE};
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError, SourceTopic};
use tarn_wire::{STRING_BYTES_MAX, Str, Uuid};

use super::problems::Found;
use super::{Refresher, ask};
use crate::commands::standby::has_taken_over;
use crate::commands::{AddTopic, AddTopics, Decision, Planner, TopicAtSource, add_topics};
use crate::durable;
use crate::error::MirrorError;
use crate::replicas::may_have_data;

/// Why a topic must not join by pattern while the exclude list has no room for its name.
/// Concurrent deletions each find room for themselves, so the list can lack a deleted topic.
fn lack_of_room(config: &MirrorConfig, topic: &str) -> Option<MirrorError> {
    let bytes = config.get(TOPICS_EXCLUDE)?.len() + ",".len() + exactly(topic).len();
    (bytes > STRING_BYTES_MAX).then(|| {
        MirrorError::InvalidConfig(format!(
            "Topic '{topic}' may have been deleted here on purpose, but {TOPICS_EXCLUDE} cannot \
             grow beyond {STRING_BYTES_MAX} bytes to record that. Replace names in that list with \
             patterns, and add the topic to it unless you want it copied"
        ))
    })
}

impl Refresher {
    /// Patterns: source topics that match join, members that a written exclusion matches are failed
    /// over.
    pub(super) async fn discover(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        config: &MirrorConfig,
        image: &Image,
        applied: &Image,
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let (include, exclude) = config
            .topic_patterns()
            .map_err(|e| SourceError::Other(e.to_string()))?;
        if config.get(TOPICS_EXCLUDE).is_some() {
            self.stop_excluded(mirror, (config, image), &exclude).await;
        }
        if include.is_empty() {
            return Ok(());
        }
        let all = source.all_topics().await?;
        let mut fresh = ask::select(all, &include, &exclude).await;
        fresh.retain(|t| image.membership(&t.name).is_none());
        // A topic that has just been deleted here may be about to be excluded.
        let is_just_deleted = |topic: &SourceTopic| applied.membership(&topic.name).is_some();
        if fresh.iter().any(is_just_deleted) {
            fresh.retain(|topic| !is_just_deleted(topic));
            self.refresh_soon(mirror);
        }
        if fresh.is_empty() {
            return Ok(());
        }
        if !has_taken_over(image, mirror) {
            self.join(mirror, source, (config, image), &fresh, found)
                .await?;
        }
        // A failover can also end during the join, which then reports nothing.
        let latest = self.broker.image();
        if has_taken_over(image, mirror) || has_taken_over(&latest, mirror) {
            fresh.retain(|t| latest.membership(&t.name).is_none());
            self.keep_unjoined(mirror, &fresh, found);
        }
        Ok(())
    }

    /// Keeps the notices of the topics that could not join before the failover, for its reports.
    fn keep_unjoined(&self, mirror: &str, fresh: &[SourceTopic], found: &mut Found) {
        let problems = self.status(mirror).problems;
        for topic in fresh {
            if let Some(problem) = problems.get(Cause::Unjoined, &topic.name) {
                found.note(Cause::Unjoined, &topic.name, &problem.text);
            }
        }
    }

    /// Adds discovered topics; each that cannot join says why in describe.
    async fn join(
        &self,
        mirror: &Str,
        source: &Arc<dyn Source>,
        (config, image): (&MirrorConfig, &Image),
        fresh: &[SourceTopic],
        found: &mut Found,
    ) -> Result<(), SourceError> {
        let (at_source, loops) = ask::joining(&self.broker, source, config, fresh).await?;
        let topic = |(name, at_source): (Str, TopicAtSource)| {
            let looped = loops.get(&name).cloned().map(MirrorError::Loop);
            let refused = looped.or_else(|| lack_of_room(config, &name));
            let has_local_data = may_have_data(&self.broker, image, &name);
            AddTopic {
                name,
                source: Some(at_source),
                fresh_id: Uuid::random(),
                has_local_data,
                refused,
                ..Default::default()
            }
        };
        let mut request = AddTopics {
            mirror: mirror.clone(),
            topics: at_source.into_iter().map(topic).collect(),
            ..Default::default()
        };
        self.protect_new_topics(mirror, source, &mut request.topics)
            .await;
        self.truncations.reject_unsafe(&mut request).await;
        let decide = move |image: &Image, planner: &mut dyn Planner| {
            if has_taken_over(image, &request.mirror) {
                return Ok(Decision::default());
            }
            add_topics(image, planner, &request)
        };
        match self.decide(durable::DISCOVER_TOPICS, mirror, decide).await {
            Ok(results) => {
                for result in results {
                    match result.error {
                        None => self.record(mirror, &result.name, "discovered by pattern"),
                        Some(error @ MirrorError::InconsistentTopicId(_)) => {
                            let text =
                                format!("{error}. Save its records, then run tarn topic delete");
                            found.note(Cause::Unjoined, &result.name, &text);
                        }
                        Some(error) => {
                            let text = error.to_string();
                            found.note(Cause::Unjoined, &result.name, &text);
                        }
                    }
                }
            }
            Err(error) => return Err(SourceError::Other(error.to_string())),
        }
        Ok(())
    }

    async fn stop_excluded(
        &self,
        mirror: &Str,
        (config, image): (&MirrorConfig, &Image),
        exclude: &Arc<Patterns>,
    ) {
        let mut topics: Vec<Str> = image
            .members_of(mirror)
            .filter(|(_, m)| m.desired == DesiredState::Mirroring)
            .map(|(topic, _)| topic.clone())
            .collect();
        let (exclude, config) = (exclude.clone(), config.clone());
        let topics = blocking(move || {
            topics.retain(|topic| exclude.matches(topic));
            if !topics.is_empty() {
                let chosen = config.failover_patterns().unwrap_or_default();
                topics.retain(|topic| chosen.matches(topic));
            }
            topics
        })
        .await;
        if !topics.is_empty() {
            self.fail_over(mirror, &topics, durable::STOP_EXCLUDED)
                .await;
        }
    }
}
