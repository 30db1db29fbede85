//! What a check learns from the source. A request that fails leaves the result of an earlier
//! check in place, so that the report is still useful after the source is lost.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tarn_client::{HostPort, Versions};
use tarn_metadata::TRANSACTION_VERSION;
use tarn_metadata::acl::Acl;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::refresh::ask::within;
use tarn_mirror_model::remedy::allow;
use tarn_mirror_model::words::span;
use tarn_mirror_source::seam::groups::{GroupQuery, SourceGroup};
use tarn_mirror_source::seam::{ScramMechanisms, Source, SourceError};
use tarn_security::acl::{Operation, Resource};
use tarn_types::NodeId;
use tarn_wire::{Str, Uuid};
use tokio::time::Instant;

use super::report::{Item, Remedy, Report};

/// How long the source has for its first response. Without one, it is asked nothing else.
const FIRST_RESPONSE_MAX: Duration = Duration::from_secs(3);

/// The latest response to one request.
pub(super) struct Known<T> {
    /// With its time, in epoch ms.
    last: Option<(Arc<T>, i64)>,
    /// Why the latest request failed.
    pub error: Option<SourceError>,
}

impl<T> Default for Known<T> {
    fn default() -> Self {
        let (last, error) = (None, None);
        Known { last, error }
    }
}

impl<T> Clone for Known<T> {
    fn clone(&self) -> Self {
        let (last, error) = (self.last.clone(), self.error.clone());
        Known { last, error }
    }
}

impl<T> Known<T> {
    fn update(&mut self, response: Result<T, SourceError>, now_ms: i64) {
        self.error = response.as_ref().err().cloned();
        if let Ok(value) = response {
            self.last = Some((Arc::new(value), now_ms));
        }
    }

    /// The last value, however old.
    pub(super) fn last(&self) -> Option<&T> {
        self.last.as_ref().map(|it| &*it.0)
    }

    /// The last value. Unless it is current, `item` is unknown at best.
    pub(super) fn for_item(&self, report: &mut Report, item: Item, now_ms: i64) -> Option<&T> {
        let Some(error) = &self.error else {
            return self.last();
        };
        let grant = report
            .principal()
            .map(|own| allow(own, Operation::Describe, Resource::CLUSTER));
        let problem = match error {
            SourceError::Denied(_) => item.unknown(
                "The mirror lacks a permission at the source",
                "Grant the mirror's principal DESCRIBE on the source cluster, or add this item to \
                 mirror.check.ignore.items.",
                Remedy::ConfigureSource,
            ),
            _ => item.unknown(
                "The source did not report its current state",
                "Check again when the source responds.",
                Remedy::RestoreSource,
            ),
        };
        let problem = match (error, &grant) {
            (SourceError::Denied(_), Some(acl)) => problem.with(Remedy::GrantAtSource(acl)),
            _ => problem,
        };
        let age = self.last.as_ref().map(|it| span((now_ms - it.1).max(0)));
        let age = age.map(|age| format!("; using its state of {age} ago"));
        report.add(problem, &[], format!("{error}{}", age.unwrap_or_default()));
        self.last()
    }
}

#[derive(Default)]
pub(super) struct TopicShape {
    pub partitions: usize,
    pub replicas: usize,
}

/// Each topic, except for internal ones and copies from this cluster.
pub(super) type SourceTopics = BTreeMap<Str, TopicShape>;

/// The state of one mirror's source.
#[derive(Clone, Default)]
pub(super) struct Survey {
    pub broker_ids: Known<BTreeSet<NodeId>>,
    pub addresses: Known<Vec<HostPort>>,
    pub api_versions: Known<Versions>,
    pub topics: Known<SourceTopics>,
    /// The topics for which each group has offsets.
    pub groups: Known<BTreeMap<Str, BTreeSet<Str>>>,
    /// Empty if the source has no authorizer.
    pub acls: Known<Vec<Acl>>,
    pub lacks_authorizer: bool,
    /// Whether the mirror has ALTER on the cluster. Requested only if it is configured to fence.
    pub may_alter: Known<Option<bool>>,
    pub scram_users: Known<ScramMechanisms>,
    /// Requested only if this cluster has an authorizer, or has transactions disabled.
    pub transactional_ids: Known<BTreeSet<Str>>,
}

fn or_default<T: Default>(response: Result<T, SourceError>) -> Result<T, SourceError> {
    match response {
        Err(SourceError::Unsupported(_)) => Ok(T::default()),
        response => response,
    }
}

impl Survey {
    /// The first request of a check.
    pub(super) async fn ping(&mut self, broker: &Broker, source: &dyn Source, wait: Duration) {
        let wait_ms = wait.min(FIRST_RESPONSE_MAX).as_millis() as u64;
        let response = within(wait_ms, source.broker_ids()).await;
        self.broker_ids.update(response, broker.now_ms());
    }

    /// The other requests, all within `wait`.
    pub(super) async fn update(
        &mut self,
        broker: &Broker,
        source: &dyn Source,
        fences: bool,
        wait: Duration,
    ) {
        if let Some(error) = &self.broker_ids.error {
            let errors = [
                &mut self.api_versions.error,
                &mut self.addresses.error,
                &mut self.topics.error,
                &mut self.groups.error,
                &mut self.acls.error,
                &mut self.may_alter.error,
                &mut self.scram_users.error,
                &mut self.transactional_ids.error,
            ];
            return errors.into_iter().for_each(|it| *it = Some(error.clone()));
        }
        let (wait_ms, deadline) = (wait.as_millis() as u64, Instant::now() + wait);
        let topics_and_groups = async {
            let topics = within(wait_ms, topics(broker, source)).await;
            let groups = match &topics {
                Ok(topics) => groups(source, topics, deadline).await,
                Err(error) => Err(error.clone()),
            };
            (topics, groups)
        };
        let transactional_ids = async {
            if broker.settings.has_authorizer || broker.image().feature(TRANSACTION_VERSION) == 0 {
                within(wait_ms, source.transactional_ids()).await
            } else {
                Ok(BTreeSet::new())
            }
        };
        let may_alter = async {
            if fences {
                within(wait_ms, source.may_alter()).await
            } else {
                Ok(None)
            }
        };
        let ((topics, groups), acls, may_alter, users, ids, versions, addresses) = tokio::join!(
            topics_and_groups,
            within(wait_ms, source.acls()),
            may_alter,
            within(wait_ms, source.scram_users()),
            transactional_ids,
            within(wait_ms, source.api_versions()),
            within(wait_ms, source.broker_addresses()),
        );
        let now_ms = broker.now_ms();
        self.api_versions.update(versions, now_ms);
        self.addresses.update(addresses, now_ms);
        self.topics.update(topics, now_ms);
        self.groups.update(groups, now_ms);
        self.may_alter.update(or_default(may_alter), now_ms);
        match &acls {
            Ok(_) | Err(SourceError::Denied(_)) => self.lacks_authorizer = false,
            Err(SourceError::Unsupported(_)) => self.lacks_authorizer = true,
            Err(_) => {}
        }
        let acls = or_default(acls).map(|it| it.valid);
        self.acls.update(acls, now_ms);
        self.scram_users.update(or_default(users), now_ms);
        self.transactional_ids.update(ids, now_ms);
    }
}

pub(super) async fn topics(
    broker: &Broker,
    source: &dyn Source,
) -> Result<SourceTopics, SourceError> {
    let reverse = source.mirrors_from(broker.settings.cluster_id.clone());
    let (all, reverse) = tokio::join!(source.all_topics(), reverse);
    let all = all?.into_iter().map(|topic| {
        let shape = TopicShape {
            partitions: topic.partitions.len(),
            replicas: topic.replication_factor,
        };
        (topic.name, shape)
    });
    let mut partitions = BTreeMap::from_iter(all);
    for mirror in reverse.unwrap_or_default() {
        for topic in &mirror.active_topics {
            partitions.remove(topic);
        }
    }
    Ok(partitions)
}

pub(super) async fn groups(
    source: &dyn Source,
    topics: &SourceTopics,
    deadline: Instant,
) -> Result<BTreeMap<Str, BTreeSet<Str>>, SourceError> {
    // The query identifies topics by local ids, which topics that are not mirrored lack.
    let ids = (0..).map(|index| Uuid::from_halves(0, index));
    let names: HashMap<Uuid, &Str> = ids.zip(topics.keys()).collect();
    let query = GroupQuery {
        selects: Arc::new(|_| true),
        topics: names.iter().map(|it| ((*it.1).clone(), *it.0)).collect(),
        expected: Vec::new(),
        deadline,
    };
    let mut found = source.groups(query).await;
    if let Some(problem) = found.problems.pop_first() {
        return Err(SourceError::Other(problem));
    }
    let groups = found.groups.into_iter().filter_map(|(id, group)| {
        let SourceGroup::Offsets(offsets) = group else {
            return None;
        };
        let topics = offsets.keys().filter_map(|it| names.get(&it.topic_id));
        Some((id, topics.map(|it| (*it).clone()).collect()))
    });
    Ok(groups.collect())
}
