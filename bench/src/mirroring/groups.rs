//! Requests to the coordinators of a single broker: offset commits, and a transactional id.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, OffsetCommitRequest,
    OffsetFetchRequest, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use super::wire::{Topic, topic_name};

const LOAD_LIMIT: Duration = Duration::from_secs(120);
const TRANSACTION_KEY: i8 = 1;

/// Commits `offset` for every partition of `topic`, once the group's coordinator is loaded.
pub(crate) fn commit(client: &mut RawClient, group: &str, topic: &Topic, offset: i64) {
    wait::until(LOAD_LIMIT, "the group coordinator is loaded", || {
        try_commit(client, group, topic, offset).map_err(|error| format!("{error:#}"))
    });
}

fn try_commit(client: &mut RawClient, group: &str, topic: &Topic, offset: i64) -> Result<()> {
    let group = StrBytes::from_string(group.to_owned());
    // The first of these requests creates the offsets topic.
    let find = FindCoordinatorRequest::default().with_key(group.clone());
    client.call(3, &find)?;
    let partitions = (0..topic.partitions).map(|index| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(offset)
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(&topic.name))
        .with_partitions(partitions.collect());
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(group))
        .with_topics(vec![topic]);
    let response = client.call(8, &request)?;
    let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
    let rejected = partitions.find(|it| it.error_code != 0);
    ensure!(rejected.is_none(), "the commit failed: {rejected:?}");
    Ok(())
}

/// The group's offset in the first partition of `topic`, or -1.
pub(crate) fn committed(client: &mut RawClient, group: &str, topic: &str) -> Result<i64> {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(topic))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_topics(Some(vec![topic]));
    let response = client.call(7, &request)?;
    let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
    let partition = partitions.next().with_context(|| format!("{response:?}"))?;
    Ok(partition.committed_offset)
}

/// Registers a transactional id, so that the broker has a `__transaction_state`.
pub(crate) fn register_transactional_id(client: &mut RawClient) {
    wait::until(LOAD_LIMIT, "the transaction coordinator is loaded", || {
        try_register(client).map_err(|error| format!("{error:#}"))
    });
}

fn try_register(client: &mut RawClient) -> Result<()> {
    let id = StrBytes::from_static_str("bench");
    let find = FindCoordinatorRequest::default()
        .with_key(id.clone())
        .with_key_type(TRANSACTION_KEY);
    client.call(3, &find)?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId(id)))
        .with_transaction_timeout_ms(60_000);
    let response = client.call(4, &request)?;
    ensure!(response.error_code == 0, "{response:?}");
    Ok(())
}
