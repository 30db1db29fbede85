//! Kafka's admin requests, as sequences need them.

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{self as m, BrokerId, GroupId, TopicName};

use super::client::{Client, Connection, check};
use crate::requests::{Configs, Offset, Settings, TOPIC};

const CONFIG: &str = "segment.bytes";
const GROUP: &str = "g";
const MEMBER: &str = "member";
const READER: &str = "User:reader-";
const TOPIC_RESOURCE: i8 = 2;
const TOPIC_CONFIG_SOURCE: i8 = 1;
const SET: i8 = 0;
const DELETE: i8 = 1;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;

fn topic() -> TopicName {
    name(TOPIC)
}

pub(super) fn name(topic: &str) -> TopicName {
    TopicName(topic.to_owned().into())
}

/// An offset of the group in [`Settings`].
pub(super) fn offset_of_group(offset: i64) -> Offset {
    Offset {
        group: GROUP.into(),
        topic: TOPIC.into(),
        offset,
        metadata: String::new(),
    }
}

fn heartbeat(group: &str) -> m::ConsumerGroupHeartbeatRequest {
    m::ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(group.to_owned().into()))
        .with_member_id(MEMBER.into())
}

fn first_heartbeat(group: &str, topic: &str) -> m::ConsumerGroupHeartbeatRequest {
    heartbeat(group)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![name(topic)]))
        .with_topic_partitions(Some(Vec::new()))
}

/// `done` is the error of a request that has already taken effect.
fn check_or(code: i16, done: ResponseError) -> Result<()> {
    if code == done.code() {
        Ok(())
    } else {
        check(code)
    }
}

impl Client<'_> {
    pub(super) fn create_topic(
        &self,
        topic: &str,
        partitions: usize,
        configs: &[(&'static str, &'static str)],
    ) -> Result<()> {
        let configs = configs.iter().map(|&(name, value)| {
            m::create_topics_request::CreatableTopicConfig::default()
                .with_name(name.into())
                .with_value(Some(value.into()))
        });
        let topic = m::create_topics_request::CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(partitions as i32)
            .with_replication_factor(-1)
            .with_configs(configs.collect());
        let response = self.call(
            5,
            &m::CreateTopicsRequest::default().with_topics(vec![topic]),
        )?;
        check_or(
            response.topics[0].error_code,
            ResponseError::TopicAlreadyExists,
        )
    }

    /// Requests the metadata of a topic as a producer does, which can create the topic.
    pub(super) fn request_topic(&self, topic: &str) -> Result<()> {
        let topic =
            m::metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = m::MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true);
        check(self.call(9, &request)?.topics[0].error_code)
    }

    pub(super) fn delete_topic(&self, topic: &str) -> Result<()> {
        let request = m::DeleteTopicsRequest::default()
            .with_topic_names(vec![name(topic)])
            .with_timeout_ms(5000);
        let code = self.call(5, &request)?.responses[0].error_code;
        check_or(code, ResponseError::UnknownTopicOrPartition)
    }

    pub(super) fn grow(&self, count: usize) -> Result<()> {
        let topic = m::create_partitions_request::CreatePartitionsTopic::default()
            .with_name(topic())
            .with_count(count as i32)
            .with_assignments(None);
        let request = m::CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(5000);
        check_or(
            self.call(2, &request)?.results[0].error_code,
            ResponseError::InvalidPartitions,
        )
    }

    pub(super) fn reassign(&self, brokers: &[i32]) -> Result<()> {
        use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
        let replicas = Vec::from_iter(brokers.iter().copied().map(BrokerId));
        let partitions = self.partitions(TOPIC)?.into_iter().map(|it| {
            ReassignablePartition::default()
                .with_partition_index(it.partition_index)
                .with_replicas(Some(replicas.clone()))
        });
        let topic = ReassignableTopic::default()
            .with_name(topic())
            .with_partitions(partitions.collect());
        let request = m::AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        let response = self.call(0, &request)?;
        check(response.error_code)?;
        response.responses[0]
            .partitions
            .iter()
            .try_for_each(|it| check(it.error_code))?;
        for it in self.partitions(TOPIC)? {
            ensure!(
                it.replica_nodes == replicas && it.isr_nodes.len() == replicas.len(),
                "{it:?}"
            );
        }
        Ok(())
    }

    /// Partitions whose preferred leader is not in sync keep their leader.
    pub(super) fn elect(&self) -> Result<()> {
        let request = m::ElectLeadersRequest::default().with_topic_partitions(None);
        check(self.call(2, &request)?.error_code)
    }

    /// The number of replicas of the first partition.
    pub(super) fn replication_factor(&self) -> Result<usize> {
        let partitions = self.partitions(TOPIC)?;
        Ok(partitions.first().map_or(0, |it| it.replica_nodes.len()))
    }

    pub(super) fn topic_config(&self, key: &'static str) -> Result<Option<String>> {
        let resource = m::describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(TOPIC.into())
            .with_configuration_keys(Some(vec![key.into()]));
        let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]);
        let described = self.call(4, &request)?.results.remove(0);
        check_or(described.error_code, ResponseError::UnknownTopicOrPartition)?;
        let config = described
            .configs
            .iter()
            .find(|it| it.config_source == TOPIC_CONFIG_SOURCE);
        Ok(config
            .and_then(|config| config.value.as_deref())
            .map(Into::into))
    }

    /// `None` if there is no such topic.
    pub(super) fn effective_configs(&self, topic: &str) -> Result<Option<Configs>> {
        let resource = m::describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(topic.to_owned().into())
            .with_configuration_keys(None);
        let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]);
        let described = self.call(4, &request)?.results.remove(0);
        if described.error_code == ResponseError::UnknownTopicOrPartition.code() {
            return Ok(None);
        }
        check(described.error_code)?;
        let mut configs = Configs::new();
        for config in &described.configs {
            let value = config.value.as_deref().unwrap_or_default();
            configs.insert(config.name.to_string(), value.to_owned());
        }
        let partitions = self.partitions(topic)?;
        let replicas = Vec::from_iter(partitions.iter().map(|it| it.replica_nodes.len()));
        configs.insert("replicas".into(), format!("{replicas:?}"));
        Ok(Some(configs))
    }

    pub(super) fn set_config(&self, value: i64) -> Result<()> {
        self.set_topic_config(TOPIC, CONFIG, Some(value.to_string().as_str()))
    }

    /// Without a `value`, the topic inherits the config.
    pub(super) fn set_topic_config(
        &self,
        topic: &str,
        key: &str,
        value: Option<&str>,
    ) -> Result<()> {
        let config = m::incremental_alter_configs_request::AlterableConfig::default()
            .with_name(key.to_owned().into())
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.map(|value| value.to_owned().into()));
        let resource = m::incremental_alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(topic.to_owned().into())
            .with_configs(vec![config]);
        let request = m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        check(self.call(1, &request)?.responses[0].error_code)
    }

    pub(super) fn limit_consumer(&self, client_id: &'static str, byte_rate: f64) -> Result<()> {
        use m::alter_client_quotas_request::{EntityData, EntryData, OpData};
        let entity = EntityData::default()
            .with_entity_type("client-id".into())
            .with_entity_name(Some(client_id.into()));
        let quota = OpData::default()
            .with_key("consumer_byte_rate".into())
            .with_value(byte_rate);
        let entry = EntryData::default()
            .with_entity(vec![entity])
            .with_ops(vec![quota]);
        let request = m::AlterClientQuotasRequest::default().with_entries(vec![entry]);
        check(self.call(1, &request)?.entries[0].error_code)
    }

    pub(super) fn grant(&self, topic: &str, user: usize) -> Result<()> {
        let acl = m::create_acls_request::AclCreation::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(topic.to_owned().into())
            .with_resource_pattern_type(LITERAL)
            .with_principal(format!("{READER}{user}").into())
            .with_host("*".into())
            .with_operation(READ)
            .with_permission_type(ALLOW);
        let request = m::CreateAclsRequest::default().with_creations(vec![acl]);
        check(self.call(2, &request)?.results[0].error_code)
    }

    pub(super) fn revoke(&self, user: usize) -> Result<()> {
        let filter = m::delete_acls_request::DeleteAclsFilter::default()
            .with_resource_type_filter(TOPIC_RESOURCE)
            .with_resource_name_filter(Some(TOPIC.into()))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(Some(format!("{READER}{user}").into()))
            .with_host_filter(None)
            .with_operation(READ)
            .with_permission_type(ALLOW);
        let request = m::DeleteAclsRequest::default().with_filters(vec![filter]);
        check(self.call(2, &request)?.filter_results[0].error_code)
    }

    /// Returns the epoch of the new member.
    fn join(&self, coordinator: &mut Connection<'_>) -> Result<i32> {
        let joined = coordinator.call(1, &first_heartbeat(GROUP, TOPIC))?;
        check(joined.error_code)?;
        let topics = joined.assignment.iter().flat_map(|it| &it.topic_partitions);
        let assigned = topics.flat_map(|it| &it.partitions).count();
        ensure!(assigned == self.partitions(TOPIC)?.len(), "{joined:?}");
        Ok(joined.member_epoch)
    }

    pub(super) fn add_member(&self) -> Result<()> {
        self.join(&mut self.coordinator(GROUP, 0)?).map(drop)
    }

    pub(super) fn join_group(&self, group: &str, topic: &str) -> Result<()> {
        let request = first_heartbeat(group, topic);
        check(self.coordinator(group, 0)?.call(1, &request)?.error_code)
    }

    pub(super) fn leave_group(&self, group: &str) -> Result<()> {
        let request = heartbeat(group).with_member_epoch(-1);
        let code = self.coordinator(group, 0)?.call(1, &request)?.error_code;
        check_or(code, ResponseError::UnknownMemberId)
    }

    pub(super) fn delete_group(&self, group: &str) -> Result<()> {
        let names = vec![GroupId(group.to_owned().into())];
        let request = m::DeleteGroupsRequest::default().with_groups_names(names);
        let response = self.coordinator(group, 0)?.call(2, &request)?;
        check(response.results[0].error_code)
    }

    pub(super) fn commit_as_member(&self, offset: i64) -> Result<()> {
        let mut coordinator = self.coordinator(GROUP, 0)?;
        let member_epoch = self.join(&mut coordinator)?;
        self.commit(&offset_of_group(offset), Some(member_epoch))?;
        let left = coordinator.call(1, &heartbeat(GROUP).with_member_epoch(-1))?;
        check(left.error_code)
    }

    pub(super) fn commit(&self, offset: &Offset, member_epoch: Option<i32>) -> Result<()> {
        use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_offset(offset.offset)
            .with_committed_metadata(Some(offset.metadata.clone().into()));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(&offset.topic))
            .with_partitions(vec![partition]);
        let request = m::OffsetCommitRequest::default()
            .with_group_id(GroupId(offset.group.clone().into()))
            .with_member_id(member_epoch.map_or("", |_| MEMBER).into())
            .with_generation_id_or_member_epoch(member_epoch.unwrap_or(-1))
            .with_topics(vec![topic]);
        let response = self.coordinator(&offset.group, 0)?.call(9, &request)?;
        check(response.topics[0].partitions[0].error_code)
    }

    pub(super) fn settings(&self) -> Result<Settings> {
        let request = m::OffsetFetchRequest::default()
            .with_group_id(GroupId(GROUP.into()))
            .with_topics(None);
        let offsets = self.coordinator(GROUP, 0)?.call(7, &request)?;
        check(offsets.error_code)?;

        let config = self.topic_config(CONFIG)?;
        let request = m::DescribeAclsRequest::default()
            .with_resource_type_filter(TOPIC_RESOURCE)
            .with_resource_name_filter(Some(TOPIC.into()))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(READ)
            .with_permission_type(ALLOW);
        let response = self.call(2, &request)?;
        check(response.error_code)?;
        let acls = response.resources.iter().flat_map(|it| &it.acls);
        Ok(Settings {
            config: config.and_then(|it| it.parse().ok()),
            readers: acls
                .filter_map(|it| it.principal.strip_prefix(READER)?.parse().ok())
                .collect(),
            offset: offsets
                .topics
                .first()
                .map(|it| it.partitions[0].committed_offset),
        })
    }
}
