//! Sends one request to add, fail over, pause or resume topics.

use tarn_wire::{Str, messages as m};

use crate::action::{Action, TopicChange};
use crate::client::Admin;
use crate::error::AdminError;
use crate::patterns::comma_list;
use crate::topic_results::{TopicResult, topic_results};
use crate::topics::Topics;

/// The config with the patterns whose matches join the mirror at every refresh.
const INCLUDE_KEY: &str = "mirror.topics.include";

impl Admin {
    /// Returns a result for each topic that the change matches. Does not wait for the new state.
    pub async fn change_topics(
        &self,
        change: &TopicChange,
    ) -> Result<Vec<TopicResult>, AdminError> {
        match change.action {
            Action::Recover => self.recover(change).await,
            _ => self.change_by_patterns(change).await,
        }
    }

    /// Fails if one of the change's patterns matches nothing.
    pub async fn check_patterns(&self, change: &TopicChange) -> Result<(), AdminError> {
        let names: Vec<String> = if change.action == Action::Add {
            let dry_run = TopicChange {
                dry_run: true,
                exclude: Vec::new(),
                store_patterns: false,
                ..change.clone()
            };
            let results = self.change_topics(&dry_run).await?;
            results.into_iter().map(|it| it.topic).collect()
        } else {
            let rows = self.describe(Some(&change.mirror)).await?.rows;
            rows.into_iter().map(|it| it.topic).collect()
        };
        // Without any name the request itself fails, with a more precise error.
        if names.is_empty() {
            return Ok(());
        }
        change
            .topics
            .select(names.iter().map(String::as_str))
            .check()
    }

    /// Resumes the topics that have a FAILED partition and should be mirrored, which retries them.
    async fn recover(&self, change: &TopicChange) -> Result<Vec<TopicResult>, AdminError> {
        let mirror = change.mirror.as_str();
        self.list(Some(mirror)).await?;
        let rows = self.describe(Some(mirror)).await?.rows;
        let selection = change
            .topics
            .select(rows.iter().map(|it| it.topic.as_str()));
        selection.check()?;
        let failed = rows.into_iter().filter(|row| {
            let is_mirrored = row
                .desired_state
                .is_none_or(|it| it == change.action.target_state());
            row.is_failed() && is_mirrored && selection.topics.contains(&row.topic)
        });
        let mut topics: Vec<String> = failed.map(|row| row.topic).collect();
        topics.dedup();
        if change.dry_run || topics.is_empty() {
            return Ok(topics
                .into_iter()
                .map(|topic| TopicResult { topic, error: None })
                .collect());
        }
        let named = |topic: String| m::resume_mirror_topics_request::MirrorTopic {
            topic_name: topic.into(),
            ..Default::default()
        };
        let request = m::ResumeMirrorTopicsRequest {
            mirror_name: mirror.into(),
            topics: topics.into_iter().map(named).collect(),
            ..Default::default()
        };
        topic_results!(mirror, self.call(&request).await?)
    }

    /// The April 2026 requests with Tarn's tagged fields: the broker resolves the patterns.
    async fn change_by_patterns(
        &self,
        change: &TopicChange,
    ) -> Result<Vec<TopicResult>, AdminError> {
        let list = |patterns: &[String]| patterns.iter().map(Str::from).collect();
        let (mirror, validate_only) = (change.mirror.as_str(), change.dry_run);
        macro_rules! send {
            ($request:ident { $($field:ident: $value:expr),* $(,)? }) => {{
                let request = m::$request {
                    mirror_name: mirror.into(),
                    validate_only,
                    $($field: $value,)*
                    ..Default::default()
                };
                topic_results!(mirror, self.call(&request).await?)
            }};
            ($request:ident) => {
                send!($request {
                    patterns: list(&change.topics.patterns()),
                    all_topics: change.topics == Topics::All,
                })
            };
        }
        match change.action {
            Action::Add => send!(AddTopicsToMirrorRequest {
                patterns: list(&change.patterns()),
                exclude_patterns: list(&change.exclude),
                replication_factor: change.replication_factor.unwrap_or(-1),
                store_patterns: change.store_patterns,
            }),
            Action::Failover => send!(RemoveTopicsFromMirrorRequest {
                patterns: list(&change.topics.patterns()),
                all_topics: change.topics == Topics::All,
                offset_gap: change.offset_gap.unwrap_or(-1),
                is_plain: true,
            }),
            Action::Pause => send!(PauseMirrorTopicsRequest),
            Action::Resume | Action::Recover => send!(ResumeMirrorTopicsRequest),
        }
    }

    /// Removes the patterns of a failover from those stored with the mirror, or its topics would
    /// join again at the next refresh. The topics have failed over already, so an error is only a
    /// warning. Returns the patterns that were stored; a dry run does only that.
    pub async fn remove_stored_patterns(
        &self,
        mirror: &str,
        topics: &Topics,
        dry_run: bool,
    ) -> Vec<String> {
        let mut removed = topics.patterns();
        if removed.is_empty() {
            return removed;
        }
        // ALTER permits reading this one config, but not the others.
        let include = self.mirror_config_value(mirror, INCLUDE_KEY).await;
        let include = include.unwrap_or_else(|e| {
            self.events.warn(format!(
                "Could not read {INCLUDE_KEY} of mirror {mirror}, so its patterns were not \
                 removed: {e}"
            ));
            None
        });
        let included = comma_list(&include.unwrap_or_default());
        removed.retain(|it| included.contains(it));
        if removed.is_empty() || dry_run {
            return removed;
        }
        if let Err(e) = self.remove_from_include(mirror, &removed).await {
            self.events.warn(format!(
                "Could not remove the pattern from {INCLUDE_KEY} of mirror {mirror}, so new \
                 topics that match it will be mirrored: {e}"
            ));
        }
        removed
    }

    /// Unlike an alter, this stop needs only the permissions that stored the pattern.
    async fn remove_from_include(
        &self,
        mirror: &str,
        patterns: &[String],
    ) -> Result<(), AdminError> {
        let stop = m::StopMirrorTopicsRequest {
            mirror_name: mirror.into(),
            patterns: patterns.iter().map(Str::from).collect(),
            ..Default::default()
        };
        let response = self.call(&stop).await?;
        self.check(response.error_code, response.error_message.as_ref())
    }
}
