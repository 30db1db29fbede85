//! The check and the final sync of a promote: topics, configs, ACLs and group offsets are brought
//! up to date, and what still differs is reported. The mirror's coordinator runs both.
//! A dry run gets the same report without the sync.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_consistency::offsets::promotion::{self, Purpose};
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::commands::rejoin::has_rejoined;
use tarn_mirror_control::commands::{carried_configs, synced_keys};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::refresh::ask::within;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::exclusions::is_tiering_config;
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::promotion::PromoteAction;
use tarn_mirror_source::seam::SourceError;
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;
use tarn_wire::messages::PromoteMirrorTopicsResponse;

use super::{Promotions, unanswered};
use crate::configs::ConfigDifference;
use crate::readiness::failover_finding;

/// Time limit of the refresh and the ACL sync. With the groups it stays below the tool's timeout.
const SETTINGS_MS_MAX: u64 = 30_000;
/// How long the source has to report its configs.
const CONFIGS_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of findings in a response.
const FINDINGS_MAX: usize = 2_000;

impl Promotions {
    pub(super) async fn check(
        &self,
        rights: &Rights,
        run: &PromoteTopics,
        action: PromoteAction,
    ) -> Result<PromoteMirrorTopicsResponse, MirrorError> {
        let mirror = &run.mirror;
        let mut response = PromoteMirrorTopicsResponse::default();
        if !self.store.is_name_coordinator(mirror) {
            let node = self.store.name_coordinator(&self.broker.image(), mirror);
            let node = node.filter(|it| *it != self.broker.id());
            response.coordinator_id = node
                .ok_or_else(|| unavailable("the mirror has no coordinator"))?
                .0;
            return Ok(response);
        }
        let mut findings = match action {
            PromoteAction::Validate => {
                // The records of the decision are not stored.
                run.begin(&self.broker.image())?;
                let settings = within(SETTINGS_MS_MAX, self.settings_findings(run, true)).await;
                settings.map_err(unanswered)?
            }
            _ => self.renew_and_sync(run).await?,
        };
        findings.extend(self.config_findings(rights, run).await?);
        let mut notices = self.readiness.notices(mirror);
        let mut others = self
            .readiness
            .describer
            .ask_others(std::slice::from_ref(mirror))
            .await;
        if !others.all_responded() {
            return Err(unavailable(
                "a broker that leads partitions of the mirror does not respond",
            ));
        }
        others.take_notices(mirror, &mut notices);
        findings.extend(notices.iter().filter_map(failover_finding));
        findings.extend(self.readiness.access_findings(rights, run.topics.iter()));
        findings.extend(self.group_findings(rights, run, action).await?);
        // The tool decides whether its patterns select a topic that is not in the mirror.
        findings.retain(|it| {
            it.kind == FindingKind::Join
                || it.topic.as_ref().is_none_or(|it| run.topics.contains(it))
        });
        if !rights.may(Describe, Resource::CLUSTER) {
            for finding in findings.iter_mut().filter(|it| it.kind == FindingKind::Acl) {
                finding.text = "An ACL differs; showing it needs DESCRIBE on the cluster".into();
            }
        }
        findings.sort_by_key(|it| !it.blocking);
        response.findings = findings
            .into_iter()
            .take(FINDINGS_MAX)
            .map(Into::into)
            .collect();
        Ok(response)
    }

    async fn group_findings(
        &self,
        rights: &Rights,
        run: &PromoteTopics,
        action: PromoteAction,
    ) -> Result<Vec<Finding>, MirrorError> {
        let purpose = match action {
            PromoteAction::Validate => Purpose::Preview,
            PromoteAction::FinalSync => Purpose::FinalSync,
            _ => Purpose::Check,
        };
        let synced = promotion::run(&self.groups, rights, run, purpose).await?;
        let mut findings = Vec::from_iter(synced.into_iter().map(Finding::from));
        // Producers wait during the final sync, so it does not ask the source again.
        if purpose != Purpose::FinalSync {
            let (mirror, topics) = (&run.mirror, &run.topics);
            let source = self.running_source(mirror).map_err(unanswered)?;
            let divided = self.checks.divided_groups(mirror, &*source, topics, rights);
            findings.extend(divided.await.map_err(unanswered)?);
        }
        Ok(findings)
    }

    async fn renew_and_sync(&self, run: &PromoteTopics) -> Result<Vec<Finding>, MirrorError> {
        // Only the running promotion may overwrite offsets and ACLs.
        self.promotion_step(
            tarn_mirror_control::durable::STORE_PROMOTION,
            run,
            PromoteTopics::renew,
        )
        .await?;
        let settings = within(SETTINGS_MS_MAX, self.sync_settings(run)).await;
        settings.map_err(unanswered)
    }

    /// The differences that remain after the sync.
    async fn config_findings(
        &self,
        rights: &Rights,
        run: &PromoteTopics,
    ) -> Result<Vec<Finding>, MirrorError> {
        let (mirror, configs) = (&run.mirror, &self.readiness.configs);
        let source = self.running_source(mirror).map_err(unanswered)?;
        let read = configs.read_source(mirror, &*source, &run.topics, CONFIGS_WAIT);
        let unread = read.await.topics.map(|error| {
            let text = format!("The source did not report its current topic configs: {error}");
            Finding::warning(FindingKind::Configs, text)
        });
        let comparison = configs.compare(mirror, &run.topics).await;
        let mut findings = Vec::new();
        let mut differences = comparison.differences.iter();
        if differences.any(ConfigDifference::shortens_retention) {
            findings = self.checks.expiring_records(mirror).await?;
        }
        let expiring = findings.iter().filter_map(|finding| finding.topic.clone());
        let expiring = BTreeSet::from_iter(expiring);
        findings.extend(comparison.findings(rights, &expiring));
        findings.extend(unread);
        Ok(findings)
    }

    async fn sync_settings(&self, run: &PromoteTopics) -> Result<Vec<Finding>, SourceError> {
        let mirror = &run.mirror;
        let mut findings = self.refresh_failures(mirror).await?;
        if !findings.is_empty() {
            // One failure may be due to an election.
            findings = self.refresh_failures(mirror).await?;
        }
        findings.extend(self.settings_findings(run, false).await?);
        Ok(findings)
    }

    /// Compares the local configs, and syncs the ACLs unless this is a preview.
    async fn settings_findings(
        &self,
        run: &PromoteTopics,
        is_preview: bool,
    ) -> Result<Vec<Finding>, SourceError> {
        let (mirror, source) = (&run.mirror, self.running_source(&run.mirror)?);
        let image = self.broker.image();
        let rejoined: BTreeSet<&Str> = run
            .topics
            .iter()
            .filter(|it| has_rejoined(&image, mirror, it))
            .collect();
        let reverse = match rejoined.is_empty() {
            true => Vec::new(),
            false => {
                source
                    .mirrors_from(self.broker.settings.cluster_id.clone())
                    .await?
            }
        };
        let mut findings = self.local_configs(&image, mirror, rejoined, !reverse.is_empty());
        findings.extend(
            self.refresher
                .final_acl_sync(mirror, &source, &run.topics, reverse, is_preview)
                .await?,
        );
        Ok(findings)
    }

    async fn refresh_failures(&self, mirror: &str) -> Result<Vec<Finding>, SourceError> {
        self.refresher.refresh_now(mirror).await;
        let status = self.refresher.status(mirror);
        if let Some(failure) = status.error {
            return Err(SourceError::Other(failure.text));
        }
        // The others are collected from all brokers.
        let notices = status.problems.notices();
        let own = notices.filter(|notice| notice.cause.rule().failover.is_none());
        Ok(own.filter_map(|notice| notice.finding()).collect())
    }

    /// Configs that topics kept when they rejoined and that the source does not set. The sync
    /// leaves them, because removing a retention config can delete records.
    fn local_configs(
        &self,
        image: &Image,
        mirror: &str,
        topics: BTreeSet<&Str>,
        blocking: bool,
    ) -> Vec<Finding> {
        let config = MirrorConfig::of(image, mirror, &self.broker.settings);
        let excluded = config.excluded_properties().unwrap_or_default();
        let mut findings = Vec::new();
        for topic in topics {
            let (synced, carried) = (
                synced_keys(image, mirror, topic),
                carried_configs(image, mirror, topic),
            );
            let is_local = |key: &&Str| {
                !(key.starts_with("mirror.")
                    || is_tiering_config(key)
                    || excluded.matches(key)
                    || carried.contains_key(*key)
                    || synced.iter().any(|it| it == key.as_str()))
            };
            let keys = image
                .topic_configs(topic)
                .into_iter()
                .flat_map(|it| it.keys());
            findings.extend(keys.filter(is_local).map(|key| {
                let text = format!(
                    "Topic {topic} sets {key} only on the destination. Delete the config, or set \
                     it at the source too"
                );
                Finding {
                    blocking,
                    ..Finding::warning(FindingKind::Configs, text).about(topic)
                }
            }));
        }
        findings
    }
}
