//! The image as records: what a snapshot holds.
//!
//! Invariant: `Image::default().apply(image.to_records())` equals `image`. Features come first,
//! because readers of a snapshot need metadata.version before anything else; what refers to topics
//! comes after them.

use tarn_types::NodeId;
use tarn_wire::messages::{
    ConfigRecord, MirrorMembershipRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    TopicRecord, partition_record, register_broker_record,
};

use super::{
    BrokerImage, ConfigResource, Image, METADATA_VERSION, Membership, MirrorPartitionImage,
    PartitionImage, TopicImage,
};
use crate::quota::quota_record;
use crate::{Record, feature_records};

impl Image {
    /// Every resource that has configuration values.
    pub fn config_resources(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// The image as a sequence of records.
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = Vec::with_capacity(self.topics.len() * 2 + 64);
        self.feature_records(&mut records);
        records.extend(
            self.brokers
                .values()
                .map(|broker| broker_record(broker).into()),
        );
        records.extend(self.controllers.values().cloned().map(Record::from));
        for topic in self.topics.iter() {
            topic_records(topic, &mut records);
        }
        for (resource, values) in self.configs.iter() {
            records.extend(values.iter().map(|(name, value)| {
                let record = ConfigRecord {
                    resource_type: resource.kind.0,
                    resource_name: resource.name.clone(),
                    name: name.clone(),
                    value: Some(value.clone()),
                    ..ConfigRecord::default()
                };
                Record::from(record)
            }));
        }
        records.extend(
            self.memberships
                .values()
                .map(|membership| membership.to_record().into()),
        );
        self.other_records(&mut records);
        records
    }

    fn feature_records(&self, records: &mut Vec<Record>) {
        let mut features: Vec<_> = self.features.iter().collect();
        features.sort_by_key(|(name, _)| name.as_str() != METADATA_VERSION);
        for (name, level) in features {
            records.extend(feature_records(name, *level));
        }
    }

    fn other_records(&self, records: &mut Vec<Record>) {
        if self.producer_ids.next > 0 {
            records.push(
                ProducerIdsRecord {
                    broker_id: self.producer_ids.broker.0,
                    broker_epoch: self.producer_ids.broker_epoch,
                    next_producer_id: self.producer_ids.next,
                    ..ProducerIdsRecord::default()
                }
                .into(),
            );
        }
        records.extend(self.acls.iter().map(|(id, acl)| acl.to_record(id)));
        for (quota, value) in self.quotas.iter() {
            records.push(quota_record(quota, Some(*value), self.quota_origin(quota)));
        }
        records.extend(self.scram_users.to_records());
        records.extend(self.archives.changes().into_iter().map(Record::from));
    }
}

impl Membership {
    /// The record that says this.
    pub fn to_record(&self) -> MirrorMembershipRecord {
        MirrorMembershipRecord {
            topic_id: self.topic_id,
            topic_name: self.topic.clone(),
            mirror_name: Some(self.mirror.clone()),
            desired_state: self.desired.code(),
            source_topic_id: self.source_topic_id,
            stopped: self.stopped,
            change_offset: self.change_offset,
            offset_gap: self.offset_gap,
            ..MirrorMembershipRecord::default()
        }
    }
}

impl PartitionImage {
    /// The record that says this.
    pub fn to_record(&self, topic_id: tarn_wire::Uuid, partition: i32) -> PartitionRecord {
        let optional = |nodes: &[NodeId]| (!nodes.is_empty()).then(|| NodeId::numbers(nodes));
        let log_ends = self
            .log_ends
            .iter()
            .map(|log| partition_record::ReportedLogEnd {
                broker_id: log.broker.0,
                broker_epoch: log.broker_epoch,
                epoch: log.end.epoch.0,
                offset: log.end.offset,
                ..Default::default()
            });
        PartitionRecord {
            partition_id: partition,
            topic_id,
            replicas: NodeId::numbers(&self.replicas),
            isr: NodeId::numbers(&self.isr),
            log_ends: log_ends.collect(),
            removing_replicas: NodeId::numbers(&self.removing),
            adding_replicas: NodeId::numbers(&self.adding),
            leader: self.leader.0,
            leader_recovery_state: self.leader_recovery_state,
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            eligible_leader_replicas: optional(&self.eligible_leader_replicas),
            last_known_elr: optional(&self.last_known_elr),
            ..PartitionRecord::default()
        }
    }
}

fn topic_records(topic: &TopicImage, records: &mut Vec<Record>) {
    records.push(
        TopicRecord {
            name: topic.name.clone(),
            topic_id: topic.id,
            ..TopicRecord::default()
        }
        .into(),
    );
    for (index, partition) in (0..).zip(&topic.partitions) {
        records.push(partition.to_record(topic.id, index).into());
        if partition.mirror != MirrorPartitionImage::default() {
            records.push(partition.mirror.to_record(topic.id, index).into());
        }
    }
}

fn broker_record(broker: &BrokerImage) -> RegisterBrokerRecord {
    let endpoints = broker
        .endpoints
        .iter()
        .map(|e| register_broker_record::BrokerEndpoint {
            name: e.name.clone(),
            host: e.host.clone(),
            port: e.port,
            security_protocol: e.security_protocol,
            ..Default::default()
        });
    let features = broker
        .features
        .iter()
        .map(|f| register_broker_record::BrokerFeature {
            name: f.name.clone(),
            min_supported_version: f.min,
            max_supported_version: f.max,
            ..Default::default()
        });
    RegisterBrokerRecord {
        broker_id: broker.id.0,
        incarnation_id: broker.incarnation,
        broker_epoch: broker.epoch,
        end_points: endpoints.collect(),
        features: features.collect(),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: broker.log_dirs.clone(),
        ..RegisterBrokerRecord::default()
    }
}
