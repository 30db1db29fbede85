//! Collects the facts of a check from the source, the other brokers and this one, concurrently.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_mirror_consistency::offsets::promotion::{self, GroupFinding, Purpose};
use tarn_mirror_control::commands::promotion::PromoteTopics;
use tarn_mirror_control::describe::{DescribedTopic, stored_until};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::config::check::CheckSettings;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::policy::FENCE;
use tarn_mirror_model::notice::Notice;
use tarn_mirror_model::task::{blocking, join_all};
use tarn_security::acl::Rights;
use tarn_types::NodeId;
use tarn_types::topics::MIRROR_HISTORY;
use tarn_wire::messages::CheckMirrorRequest;
use tarn_wire::messages::check_mirror_response::MirrorCheckItem;
use tarn_wire::{Str, Uuid};

use super::facts::{Facts, mirrored_topics};
use super::survey::Survey;
use super::{Checks, bucket, clients, local, verified};
use crate::configs::ReadErrors;
use crate::source_health::SourceHealth;

/// How long another broker or the controller has to respond.
const PEER_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long the verification results may take to load; the load continues afterwards.
const RESULTS_WAIT_MAX: Duration = Duration::from_secs(2);

async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, MirrorError>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {limit:?}")),
    }
}

impl Checks {
    pub(super) async fn gather(
        &self,
        mirror: &Str,
        rights: &Rights,
        settings: CheckSettings,
        source_wait: Duration,
    ) -> Result<Facts, MirrorError> {
        let (broker, groups) = (&self.broker, &self.readiness.groups);
        let source = self.readiness.refresher.source(mirror);
        let source = source.ok_or_else(|| unavailable("this broker has not loaded the mirror"))?;
        let mirrored = mirrored_topics(&broker.image(), mirror);
        let mut survey = self.last_survey(mirror).unwrap_or_default();
        let configs = &self.readiness.configs;
        let health = &self.readiness.losses.source_health;
        let at_source = async {
            survey.ping(broker, &*source, source_wait).await;
            let error = survey.broker_ids.error.as_ref().map(ToString::to_string);
            let is_reachable = error.is_none();
            let read_configs = async {
                if !is_reachable {
                    return ReadErrors::default();
                }
                let read = configs.read_source(mirror, &*source, &mirrored, source_wait);
                read.await
            };
            let findings = async {
                error.map_or(Ok(()), Err)?;
                within(source_wait, self.group_findings(mirror, rights, &mirrored)).await
            };
            let fences = broker.config(mirror).flag(FENCE);
            let updated = survey.update(broker, &*source, fences, source_wait);
            let probed = health.probe(mirror, source_wait * u32::from(is_reachable));
            let ((), (), findings, config_errors) =
                tokio::join!(updated, probed, findings, read_configs);
            (findings, config_errors)
        };
        let (of_source, (described, mut notices), brokers, quorum) = tokio::join!(
            at_source,
            self.describe(mirror),
            self.ask_brokers(mirror, &settings),
            within(PEER_WAIT_MAX, broker.latest_image()),
        );
        let (group_findings, config_errors) = of_source;
        notices.retain(|notice| !SourceHealth::reports(notice));
        notices.extend(health.notices(mirror));
        let ignored = Patterns::prepared(settings.ignored_names.clone()).await;
        Ok(Facts {
            comparison: configs.compare(mirror, &mirrored).await,
            broker: broker.clone(),
            node: self.node.get().cloned(),
            mirror: mirror.clone(),
            image: broker.image(),
            now_ms: broker.now_ms(),
            config: broker.config(mirror),
            settings,
            ignored: ignored.unwrap_or_default(),
            mirrored,
            survey,
            reachability: source.reachability(),
            config_errors,
            described,
            notices,
            group_findings,
            group_stats: groups.stats(mirror),
            sync_status: self.readiness.points.status(mirror),
            brokers,
            quorum_error: quorum.err(),
            is_coordinator: self.is_coordinator(mirror),
        })
    }

    fn last_survey(&self, mirror: &str) -> Option<Survey> {
        Some(self.mirrors.lock().get(mirror)?.survey.clone())
    }

    /// The check of a promote, which writes nothing.
    async fn group_findings(
        &self,
        mirror: &Str,
        rights: &Rights,
        topics: &BTreeSet<Str>,
    ) -> Result<Vec<GroupFinding>, MirrorError> {
        let run = PromoteTopics {
            mirror: mirror.clone(),
            id: Uuid::ZERO,
            topics: topics.clone(),
            lease_ms: 0,
        };
        promotion::run(&self.readiness.groups, rights, &run, Purpose::Readiness).await
    }

    /// The partitions and notices of all brokers, as describe reports them.
    async fn describe(&self, mirror: &Str) -> (Vec<DescribedTopic>, Vec<Notice>) {
        let (describer, losses) = (&self.readiness.describer, &self.readiness.losses);
        let mut topics = describer
            .topics(mirror, stored_until(), &|shown, of, progress| {
                losses.complete(shown, of, progress);
            })
            .await;
        let mut notices = self.readiness.notices(mirror);
        let mut others = describer.ask_others(std::slice::from_ref(mirror)).await;
        others
            .complete(describer, mirror, &mut topics, stored_until())
            .await;
        others.take_notices(mirror, &mut notices);
        (topics, notices)
    }

    pub(super) async fn ask_brokers(
        &self,
        mirror: &Str,
        settings: &CheckSettings,
    ) -> BTreeMap<NodeId, Result<Vec<MirrorCheckItem>, String>> {
        let ask = |node| async move { (node, self.ask_broker(node, mirror, settings).await) };
        let asked = Vec::from_iter(self.broker.image().active_brokers().map(ask));
        join_all(asked).await.into_iter().collect()
    }

    pub(super) async fn ask_broker(
        &self,
        node: NodeId,
        mirror: &Str,
        settings: &CheckSettings,
    ) -> Result<Vec<MirrorCheckItem>, String> {
        let request = CheckMirrorRequest {
            mirror_name: mirror.clone(),
            max_verify_age_ms: settings.verify_age_ms_max,
            local_only: true,
            ..Default::default()
        };
        let items = async {
            match node == self.broker.id() {
                true => Ok(self.local_items(mirror, settings).await),
                false => Ok(self.broker.call(node, &request).await?.items),
            }
        };
        within(PEER_WAIT_MAX, items).await
    }

    /// One item for each finding about this broker.
    pub(super) async fn local_items(
        &self,
        mirror: &Str,
        settings: &CheckSettings,
    ) -> Vec<MirrorCheckItem> {
        let (id, now_ms, image) = (self.broker.id(), self.broker.now_ms(), self.broker.image());
        let node = self.node.get().cloned();
        let of_node = blocking(move || node.map(|it| (it.log_dirs(), it.certificates()))).await;
        let (dirs, listeners) = of_node.unwrap_or_default();
        let mut items = local::disks(id, dirs, settings);
        items.extend(local::unexported(&self.readiness.life, mirror));
        if let Some(node) = self.node.get() {
            items.extend(clients::local(
                &self.broker.settings,
                mirror,
                &node.client_listeners(),
            ));
        }
        let (broker, name) = (self.broker.clone(), mirror.clone());
        items.push(blocking(move || local::transactions(&broker, &name)).await);
        let (readiness, name) = (self.readiness.clone(), mirror.clone());
        items
            .extend(blocking(move || local::logs(&readiness.broker, &readiness.life, &name)).await);
        let source = self.readiness.refresher.source(mirror);
        let client = source.and_then(|it| it.certificate_expires_at_secs());
        let listeners = listeners.into_iter();
        let certificates = listeners
            .map(|(name, at)| (format!("listener {name} on broker {id}"), at))
            .chain(client.map(|at| (format!("the mirror on broker {id}"), at)));
        items.extend(certificates.map(|it| local::certificate(it, settings, now_ms)));
        let results = async {
            image
                .partition(MIRROR_HISTORY, 0)
                .filter(|it| it.leader == id)?;
            let read = self.results.read(image.clone());
            within(RESULTS_WAIT_MAX, read).await.ok()
        };
        let probe = bucket::probe(&self.broker, &self.readiness.archive, mirror);
        let (results, probed) = tokio::join!(results, probe);
        items.extend(probed);
        if let Some(results) = results {
            let is_continuous = self.broker.config(mirror).verify_schedule().is_some();
            let configs = (settings, is_continuous);
            items.extend(verified::check(&image, mirror, &results, configs, now_ms));
        }
        items
    }
}
