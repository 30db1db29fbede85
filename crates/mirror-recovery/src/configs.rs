//! The config differences that a failover would expose to applications. The readiness check, a
//! promote and the failover preview all report them from here.

mod local;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::retention::has_local_retention;
use tarn_mirror_control::refresh::ask::within;
use tarn_mirror_model::config::comparison::{
    Difference, Effect, EffectiveConfigs, broker_synonyms, compare_broker, compare_defaults,
    compare_topic, topic_defaults,
};
use tarn_mirror_model::findings::{Finding, FindingKind};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError};
use tarn_security::acl::Operation::Describe;
use tarn_security::acl::{Resource, Rights};
use tarn_wire::Str;

use self::local::LocalConfigs;

/// Maximum number of findings about configs in one response.
const FINDINGS_MAX: usize = 1_000;

/// One difference between the source and this cluster.
pub(crate) struct ConfigDifference {
    /// `None` for a broker config.
    pub topic: Option<Str>,
    /// If this is the default of a topic config, the broker config that sets it.
    pub default_from: Option<&'static str>,
    pub difference: Difference,
    /// The operator has accepted it, or it is a difference between the defaults of two releases.
    pub is_expected: bool,
}

impl ConfigDifference {
    /// Whether retention is, or may be, shorter on this cluster.
    pub(crate) fn shortens_retention(&self) -> bool {
        let effect = self.difference.effect;
        !self.is_expected && matches!(effect, Effect::DeletesByTime | Effect::DeletesBySize)
    }

    /// Whether a failover is known to remove copied records that the source keeps. `expiring` are
    /// the topics that have records beyond their local retention.
    pub(crate) fn loses_records(&self, expiring: &BTreeSet<Str>) -> bool {
        let is_expiring = self.topic.as_ref().is_some_and(|t| expiring.contains(t));
        let is_compacted =
            self.topic.is_some() && !self.is_expected && self.difference.effect == Effect::Compacts;
        self.difference.is_known() && (is_compacted || self.shortens_retention() && is_expiring)
    }

    pub(crate) fn text(&self) -> String {
        let sentence = self.difference.display("the source", "the destination");
        match (&self.topic, self.default_from) {
            (Some(topic), _) => format!("Topic {topic}: {sentence}"),
            (None, Some(name)) => format!("New topics (broker config {name}): {sentence}"),
            (None, None) => format!("The broker config {sentence}"),
        }
    }

    /// Differences that neither remove data nor reject requests are left to the readiness check.
    fn finding(&self, expiring: &BTreeSet<Str>) -> Option<Finding> {
        use Effect::{DropsTombstonesEarlier, RejectsClients, RejectsWrites, RenamesUsers};
        let effect = self.difference.effect;
        let is_harmful = matches!(
            effect,
            DropsTombstonesEarlier | RejectsClients | RejectsWrites | RenamesUsers
        );
        let matters = effect.removes_records() || is_harmful && self.difference.is_known();
        (matters && !self.is_expected).then(|| Finding {
            topic: self.topic.clone(),
            blocking: self.loses_records(expiring),
            ..Finding::warning(FindingKind::Configs, self.text())
        })
    }
}

/// The result of comparing one mirror's topics and the brokers.
#[derive(Default)]
pub(crate) struct Comparison {
    pub differences: Vec<ConfigDifference>,
}

impl Comparison {
    /// The blocking findings come first.
    pub(crate) fn findings(&self, rights: &Rights, expiring: &BTreeSet<Str>) -> Vec<Finding> {
        let shows_brokers = rights.may(Describe, Resource::CLUSTER);
        let differences = self.differences.iter();
        let visible = differences.filter(|found| found.topic.is_some() || shows_brokers);
        let mut findings = Vec::from_iter(visible.filter_map(|found| found.finding(expiring)));
        findings.sort_by_key(|finding| !finding.blocking);
        findings.truncate(FINDINGS_MAX);
        findings
    }
}

/// Why the source's configs are not current.
#[derive(Default)]
pub(crate) struct ReadErrors {
    pub topics: Option<SourceError>,
    pub broker: Option<SourceError>,
}

/// The source's configs as last read, which remain useful after the source is lost.
#[derive(Clone, Default)]
struct SourceConfigs {
    /// Topics with equal configs share them.
    topics: BTreeMap<Str, Arc<EffectiveConfigs>>,
    broker: EffectiveConfigs,
    /// What a new topic gets. If the broker does not report it, the topics that inherit it do.
    topic_defaults: EffectiveConfigs,
}

/// Reads the configs of sources, and compares them with the current ones of this cluster.
pub(crate) struct ConfigComparer {
    broker: Arc<Broker>,
    static_configs: OnceLock<EffectiveConfigs>,
    sources: Mutex<BTreeMap<Str, SourceConfigs>>,
}

impl ConfigComparer {
    pub(crate) fn new(broker: Arc<Broker>) -> ConfigComparer {
        ConfigComparer {
            broker,
            static_configs: OnceLock::new(),
            sources: Mutex::default(),
        }
    }

    /// Provides the values with which this broker was started.
    pub(crate) fn set_static_configs(&self, configs: EffectiveConfigs) {
        self.static_configs.get_or_init(|| configs);
    }

    pub(crate) fn forget_deleted_mirrors(&self, image: &Image) {
        let mut sources = self.sources.lock();
        sources.retain(|mirror, _| image.mirror(mirror).is_some());
    }

    /// Reads the configs of `topics` and of a broker within `wait`.
    pub(crate) async fn read_source(
        &self,
        mirror: &Str,
        source: &dyn Source,
        topics: &BTreeSet<Str>,
        wait: Duration,
    ) -> ReadErrors {
        let (wait_ms, names) = (wait.as_millis() as u64, topics.iter().cloned().collect());
        let (described, broker) = tokio::join!(
            within(wait_ms, source.topic_configs(names)),
            within(wait_ms, source.broker_configs()),
        );
        let errors = ReadErrors {
            topics: described.as_ref().err().cloned(),
            broker: broker.as_ref().err().cloned(),
        };
        let (mut distinct, mut read) = (BTreeSet::new(), Vec::new());
        let mut inherited = BTreeMap::new();
        for topic in described.unwrap_or_default() {
            let Ok(entries) = topic.entries else { continue };
            inherited.extend(entries.inherited.iter().cloned());
            let entries = entries.inherited.iter().chain(&entries.own);
            let entries = entries.map(|(name, value)| (name.as_str(), value.as_str()));
            let configs = Arc::new(EffectiveConfigs::from_iter(entries));
            distinct.insert(configs.clone());
            read.extend(
                distinct
                    .get(&configs)
                    .map(|shared| (topic.name, shared.clone())),
            );
        }
        let (image, mut sources) = (self.broker.image(), self.sources.lock());
        let known = sources.entry(mirror.detach()).or_default();
        known.topics.extend(read);
        known.topics.retain(|topic, _| is_active(&image, topic));
        if let Ok(broker) = broker {
            known.broker = broker;
        }
        for (name, value) in &inherited {
            known.topic_defaults.set(name, value);
        }
        for (name, value) in topic_defaults(&known.broker) {
            known.topic_defaults.set(name, &value);
        }
        errors
    }

    /// Compares with the source's configs as last read.
    pub(crate) async fn compare(&self, mirror: &Str, topics: &BTreeSet<Str>) -> Comparison {
        let source = self.sources.lock().get(mirror).cloned().unwrap_or_default();
        let static_configs = self.static_configs.get().cloned().unwrap_or_default();
        let (broker, mirror, topics) = (self.broker.clone(), mirror.clone(), topics.clone());
        blocking(move || {
            let local = LocalConfigs::new(&broker, &mirror);
            let accepted = local.config.check_settings().ignored_names;
            let mut comparison = Comparison::default();
            for topic in topics.iter().filter(|topic| is_active(&local.image, topic)) {
                comparison.add_topic(&local, topic, &source, &accepted);
            }
            comparison.add_defaults(&source.topic_defaults, &local.topic_defaults, &accepted);
            let here = local.of_broker(static_configs);
            for difference in compare_broker(&source.broker, &here) {
                comparison.differences.push(ConfigDifference {
                    topic: None,
                    default_from: None,
                    is_expected: accepted.iter().any(|name| name == difference.name),
                    difference,
                });
            }
            comparison
        })
        .await
    }
}

impl Comparison {
    fn add_topic(
        &mut self,
        local: &LocalConfigs,
        topic: &Str,
        source: &SourceConfigs,
        accepted: &[String],
    ) {
        let here = local.of_topic(topic);
        let at_source = source.topics.get(topic);
        let differences = match at_source {
            Some(at_source) => compare_topic(at_source, &here),
            None => {
                let mut possible = compare_topic(&local.following_source(topic, &here), &here);
                possible.retain(|difference| difference.effect.removes_records());
                possible
            }
        };
        let has_local_retention = has_local_retention(&local.image, &local.config, topic);
        for difference in differences {
            let mut found = ConfigDifference {
                topic: Some(topic.clone()),
                default_from: None,
                is_expected: accepted.iter().any(|name| name == difference.name)
                    || at_source.is_some_and(|configs| configs.has_older_default(difference.name)),
                difference,
            };
            found.is_expected |= has_local_retention && found.shortens_retention();
            self.differences.push(found);
        }
    }

    fn add_defaults(
        &mut self,
        at_source: &EffectiveConfigs,
        here: &EffectiveConfigs,
        accepted: &[String],
    ) {
        for difference in compare_defaults(at_source, here) {
            let synonyms = broker_synonyms(difference.name);
            let is_accepted = |name: &String| {
                name == difference.name || synonyms.iter().any(|synonym| name == synonym.name)
            };
            self.differences.push(ConfigDifference {
                topic: None,
                default_from: synonyms.first().map(|synonym| synonym.name),
                is_expected: accepted.iter().any(is_accepted)
                    || at_source.has_older_default(difference.name),
                difference,
            });
        }
    }
}

/// Whether a failover would move the topic.
pub(crate) fn is_active(image: &Image, topic: &str) -> bool {
    let member = image.membership(topic);
    member.is_some_and(|member| member.desired != DesiredState::Stopped && !member.is_wanted())
}
