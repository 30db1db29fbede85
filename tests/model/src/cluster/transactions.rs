//! The requests of a transactional producer, in both protocol versions.

use anyhow::Result;
use kafka_protocol::messages::{self as m, GroupId, TransactionalId};

use super::admin::name;
use super::client::{Client, check};
use crate::requests::{Batch, Offset, Producer, Protocol, Transaction};

const TRANSACTION_KEY: i8 = 1;

pub(super) fn id_of(transaction: &Transaction) -> TransactionalId {
    TransactionalId(format!("id-{}", transaction.id).into())
}

fn version(transaction: &Transaction) -> i16 {
    match transaction.protocol {
        Protocol::V1 => 3,
        Protocol::V2 => 5,
    }
}

impl Client<'_> {
    pub(super) fn init_transactions(&self, transaction: &Transaction) -> Result<Producer> {
        let id = id_of(transaction);
        let request = m::InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(transaction.timeout_ms());
        let response = self.coordinator(&id, TRANSACTION_KEY)?.call(4, &request)?;
        check(response.error_code)?;
        Ok(Producer {
            id: response.producer_id.0,
            epoch: response.producer_epoch,
            sequence: 0,
        })
    }

    /// In V2 the Produce request does this.
    pub(super) fn add_partition(
        &self,
        transaction: &Transaction,
        producer: Producer,
        batch: &Batch,
    ) -> Result<()> {
        let id = id_of(transaction);
        let topic = m::add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(name(&batch.topic))
            .with_partitions(vec![batch.partition as i32]);
        let request = m::AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(producer.id.into())
            .with_v3_and_below_producer_epoch(producer.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let response = self.coordinator(&id, TRANSACTION_KEY)?.call(3, &request)?;
        let topic = &response.results_by_topic_v3_and_below[0];
        check(topic.results_by_partition[0].partition_error_code)
    }

    pub(super) fn commit_in_transaction(
        &self,
        transaction: &Transaction,
        producer: Producer,
        offset: &Offset,
    ) -> Result<()> {
        use m::txn_offset_commit_request::{
            TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        };
        let id = id_of(transaction);
        let group = GroupId(offset.group.clone().into());
        if transaction.protocol == Protocol::V1 {
            let request = m::AddOffsetsToTxnRequest::default()
                .with_transactional_id(id.clone())
                .with_producer_id(producer.id.into())
                .with_producer_epoch(producer.epoch)
                .with_group_id(group.clone());
            let mut coordinator = self.coordinator(&id, TRANSACTION_KEY)?;
            check(coordinator.call(3, &request)?.error_code)?;
        }
        let partition = TxnOffsetCommitRequestPartition::default()
            .with_committed_offset(offset.offset)
            .with_committed_metadata(Some(offset.metadata.clone().into()));
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name(&offset.topic))
            .with_partitions(vec![partition]);
        let request = m::TxnOffsetCommitRequest::default()
            .with_transactional_id(id)
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_group_id(group)
            .with_topics(vec![topic]);
        let mut coordinator = self.coordinator(&offset.group, 0)?;
        let response = coordinator.call(version(transaction), &request)?;
        check(response.topics[0].partitions[0].error_code)
    }

    pub(super) fn end_transaction(
        &self,
        transaction: &Transaction,
        producer: Producer,
        commit: bool,
    ) -> Result<()> {
        let id = id_of(transaction);
        let request = m::EndTxnRequest::default()
            .with_transactional_id(id.clone())
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch)
            .with_committed(commit);
        let mut coordinator = self.coordinator(&id, TRANSACTION_KEY)?;
        check(coordinator.call(version(transaction), &request)?.error_code)
    }

    /// It fails while a commit is pending.
    pub(super) fn stable_offset(&self, group: &str, topic: &str) -> Result<Offset> {
        let wanted = m::offset_fetch_request::OffsetFetchRequestTopic::default()
            .with_name(name(topic))
            .with_partition_indexes(vec![0]);
        let request = m::OffsetFetchRequest::default()
            .with_group_id(GroupId(group.to_owned().into()))
            .with_topics(Some(vec![wanted]))
            .with_require_stable(true);
        let response = self.coordinator(group, 0)?.call(7, &request)?;
        check(response.error_code)?;
        let partition = &response.topics[0].partitions[0];
        check(partition.error_code)?;
        Ok(Offset {
            group: group.into(),
            topic: topic.into(),
            offset: partition.committed_offset,
            metadata: partition.metadata.as_deref().unwrap_or("").into(),
        })
    }
}
