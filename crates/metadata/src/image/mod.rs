//! The image: everything the cluster knows about itself at one offset of the metadata log.
//!
//! Owns the data and its look-ups. How records change it is in `apply.rs`, how it becomes records
//! again in `snapshot.rs`, the parts are in the other files of this folder.

mod acls;
mod apply;
mod archive;
mod cluster;
mod membership;
mod mirror_partition;
mod replicas;
mod scram;
mod snapshot;
mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tarn_types::NodeId;
use tarn_wire::messages::RegisterControllerRecord;
use tarn_wire::{Str, Uuid};

use crate::quota::QuotaOrigin;

pub use acls::{Acls, PatternAcls};
pub use cluster::{BrokerEndpoint, BrokerFeature, BrokerImage, ProducerIds};
pub use membership::{DesiredState, Membership};
pub use mirror_partition::{
    ConsistentPoint, Failover, MirrorPartitionImage, OffsetGap, StaleReplicas,
};
pub use replicas::{LogEnd, ReplicaCondition, ReplicaReport, ReportedLogEnd};
pub use scram::{ScramCredential, ScramUsers};
pub use topic::{PartitionImage, TopicImage, Topics};

/// Name of Kafka's metadata feature.
pub const METADATA_VERSION: &str = "metadata.version";
/// Name of the mirror feature.
pub const MIRROR_VERSION: &str = "mirror.version";
/// The only key of a [`ResourceType::SOURCE_TOPIC`]. DescribeConfigs returns its value as a config
/// of the topic, to a caller who asks for it by name.
pub const SOURCE_DEFINITION: &str = "mirror.source.definition";

/// The kind of thing a configuration belongs to; the numbers are those of the wire and of
/// ConfigRecord.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ResourceType(pub i8);

impl ResourceType {
    /// A topic.
    pub const TOPIC: Self = Self(2);
    /// A broker, or with an empty name all brokers.
    pub const BROKER: Self = Self(4);
    /// Log levels of a broker.
    pub const BROKER_LOGGER: Self = Self(8);
    /// A client metrics subscription.
    pub const CLIENT_METRICS: Self = Self(16);
    /// A group.
    pub const GROUP: Self = Self(32);
    /// A mirror definition.
    pub const MIRROR: Self = Self(64);
    /// The open standby listeners of a mirror, since format 5. No request reads or alters it.
    pub const STANDBY: Self = Self(65);
    /// The source's own definition of a mirror topic, since format 6. It has the name of the topic
    /// and is removed with it. No request alters it.
    pub const SOURCE_TOPIC: Self = Self(66);
}

/// What a configuration belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConfigResource {
    /// Kind.
    pub kind: ResourceType,
    /// Name; empty for the cluster-wide broker default.
    pub name: Str,
}

impl ConfigResource {
    /// A resource.
    pub fn new(kind: ResourceType, name: impl Into<Str>) -> Self {
        Self {
            kind,
            name: name.into(),
        }
    }

    /// A topic.
    pub fn topic(name: impl Into<Str>) -> Self {
        Self::new(ResourceType::TOPIC, name)
    }

    /// A group.
    pub fn group(name: impl Into<Str>) -> Self {
        Self::new(ResourceType::GROUP, name)
    }

    /// A mirror.
    pub fn mirror(name: impl Into<Str>) -> Self {
        Self::new(ResourceType::MIRROR, name)
    }
}

/// Keys and values of one resource, sorted by key.
pub type Configs = BTreeMap<Str, Str>;

/// One quota: of which entity, which key. Entity parts as (type, name), a missing name meaning the
/// default.
pub type QuotaKey = (Vec<(Str, Option<Str>)>, Str);

/// Everything the cluster knows about itself at one offset. Cloning copies pointers only.
#[derive(Clone, Default, PartialEq)]
pub struct Image {
    /// Offset of the last record in here; meaningful once `epoch` > 0.
    offset: i64,
    /// Quorum epoch of that record; 0 for the empty image.
    epoch: i32,
    topics: Arc<Topics>,
    configs: Arc<BTreeMap<ConfigResource, Arc<Configs>>>,
    brokers: Arc<BTreeMap<NodeId, Arc<BrokerImage>>>,
    controllers: Arc<BTreeMap<NodeId, RegisterControllerRecord>>,
    features: Arc<BTreeMap<Str, i16>>,
    memberships: Arc<BTreeMap<Str, Arc<Membership>>>,
    producer_ids: ProducerIds,
    acls: Arc<Acls>,
    quotas: Arc<BTreeMap<QuotaKey, f64>>,
    /// The keys of `quotas` that are not copies.
    local_quotas: Arc<BTreeSet<QuotaKey>>,
    scram_users: Arc<ScramUsers>,
    archives: Arc<archive::Archives>,
}

/// Without the values of configurations and the SCRAM users: they hold secrets.
impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let keys = self.configs.iter().map(|(of, set)| (of, set.keys()));
        f.debug_struct("Image")
            .field("offset", &self.offset)
            .field("epoch", &self.epoch)
            .field("topics", &self.topics)
            .field("brokers", &self.brokers)
            .field("controllers", &self.controllers)
            .field("features", &self.features)
            .field("memberships", &self.memberships)
            .field("producer_ids", &self.producer_ids)
            .field("archives", &self.archives)
            .field("acls", &self.acls)
            .field("quotas", &self.quotas)
            .field("local_quotas", &self.local_quotas)
            .field("configs", &keys.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

impl Image {
    /// Offset of the last record applied; −1 for the empty image.
    pub fn offset(&self) -> i64 {
        if self.epoch == 0 { -1 } else { self.offset }
    }

    /// Quorum epoch of the last record applied; 0 for the empty image.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Whether anything but the offset and the limit of the archive's expiry, which moves every
    /// minute, may differ from `earlier`. Equal images that were built separately count as changed.
    pub fn has_changed_since(&self, earlier: &Image) -> bool {
        let Image {
            offset: _,
            epoch: _,
            topics,
            configs,
            brokers,
            controllers,
            features,
            memberships,
            producer_ids,
            acls,
            quotas,
            local_quotas,
            scram_users,
            archives,
        } = earlier;
        let is_same = Arc::ptr_eq(topics, &self.topics)
            && Arc::ptr_eq(configs, &self.configs)
            && Arc::ptr_eq(brokers, &self.brokers)
            && Arc::ptr_eq(controllers, &self.controllers)
            && Arc::ptr_eq(features, &self.features)
            && Arc::ptr_eq(memberships, &self.memberships)
            && *producer_ids == self.producer_ids
            && Arc::ptr_eq(acls, &self.acls)
            && Arc::ptr_eq(quotas, &self.quotas)
            && Arc::ptr_eq(local_quotas, &self.local_quotas)
            && Arc::ptr_eq(scram_users, &self.scram_users)
            && archives.is_same_except_expiry(&self.archives);
        !is_same
    }

    /// All topics.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// A topic by name.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.by_name(name)
    }

    /// A topic by id.
    pub fn topic_by_id(&self, id: &Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.by_id(id)
    }

    /// A partition by topic name.
    pub fn partition(&self, topic: &str, partition: i32) -> Option<&Arc<PartitionImage>> {
        self.topic(topic)?.partition(partition)
    }

    /// A partition by topic id.
    pub fn partition_by_id(&self, id: &Uuid, partition: i32) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(id)?.partition(partition)
    }

    /// The set values of a resource; `None` if it has none.
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Arc<Configs>> {
        self.configs.get(resource)
    }

    /// One set value of a resource.
    pub fn config(&self, resource: &ConfigResource, key: &str) -> Option<&Str> {
        self.configs.get(resource)?.get(key)
    }

    /// The set values of a topic.
    pub fn topic_configs(&self, topic: &str) -> Option<&Arc<Configs>> {
        self.configs.get(&ConfigResource::topic(topic))
    }

    /// The source's own definition of a mirror topic, in its stored form.
    pub fn source_definition(&self, topic: &str) -> Option<&Str> {
        let resource = ConfigResource::new(ResourceType::SOURCE_TOPIC, topic);
        self.config(&resource, SOURCE_DEFINITION)
    }

    /// Every resource of one kind that has values, sorted by name.
    pub fn configured(&self, kind: ResourceType) -> impl Iterator<Item = (&Str, &Arc<Configs>)> {
        let from = ConfigResource {
            kind,
            name: Str::EMPTY,
        };
        self.configs
            .range(from..)
            .take_while(move |(resource, _)| resource.kind == kind)
            .map(|(resource, configs)| (&resource.name, configs))
    }

    /// The definition of a mirror; a mirror exists exactly if it has at least one key.
    pub fn mirror(&self, name: &str) -> Option<&Arc<Configs>> {
        self.configs.get(&ConfigResource::mirror(name))
    }

    /// All mirrors with their definitions, sorted by name.
    pub fn mirrors(&self) -> impl Iterator<Item = (&Str, &Arc<Configs>)> {
        self.configured(ResourceType::MIRROR)
    }

    /// The mirror membership of a topic, whether it exists yet or is only wanted.
    pub fn membership(&self, topic: &str) -> Option<&Arc<Membership>> {
        self.memberships.get(topic)
    }

    /// All memberships by topic name.
    pub fn memberships(&self) -> &BTreeMap<Str, Arc<Membership>> {
        &self.memberships
    }

    /// The memberships of one mirror, by topic name.
    pub fn members_of<'a>(
        &'a self,
        mirror: &'a str,
    ) -> impl Iterator<Item = (&'a Str, &'a Arc<Membership>)> {
        self.memberships
            .iter()
            .filter(move |(_, membership)| membership.mirror == *mirror)
    }

    /// A broker.
    pub fn broker(&self, id: NodeId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// All registered brokers by id.
    pub fn brokers(&self) -> &BTreeMap<NodeId, Arc<BrokerImage>> {
        &self.brokers
    }

    /// Ids of the brokers that may lead partitions, ascending.
    pub fn active_brokers(&self) -> impl Iterator<Item = NodeId> {
        self.brokers
            .values()
            .filter(|broker| broker.is_active())
            .map(|broker| broker.id)
    }

    /// Finalized level of a feature; 0 if it was never set.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether nodes may store and send what `format` introduced. A running broker has at least
    /// [`crate::FORMAT_OLDEST`], but the quorum and a replay can have any level.
    pub fn allows_format(&self, format: i16) -> bool {
        self.feature(crate::FORMAT_VERSION) >= format
    }

    /// All finalized features with a level above 0.
    pub fn features(&self) -> &BTreeMap<Str, i16> {
        &self.features
    }

    /// The producer id counter.
    pub fn producer_ids(&self) -> ProducerIds {
        self.producer_ids
    }

    /// All ACLs.
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// Client quotas.
    pub fn quotas(&self) -> &BTreeMap<QuotaKey, f64> {
        &self.quotas
    }

    /// Who set a quota. One that does not exist counts as copied.
    pub fn quota_origin(&self, quota: &QuotaKey) -> QuotaOrigin {
        match self.local_quotas.contains(quota) {
            true => QuotaOrigin::Local,
            false => QuotaOrigin::Copied,
        }
    }

    /// Who can log in with SCRAM. No delta tells of them: each login reads the newest image.
    pub fn scram_users(&self) -> &ScramUsers {
        &self.scram_users
    }
}
