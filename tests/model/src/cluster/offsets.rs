//! The requests for logs whose start offset moves.

use std::net::TcpStream;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, FetchRequest, ListOffsetsRequest};

use super::admin::name;
use super::client::{Client, Connection, check};
use crate::requests::Log;

const LIST_OFFSETS_VERSION: i16 = 6;
/// The first version with which a consumer may fetch from a follower.
const FETCH_VERSION: i16 = 11;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

fn list_offsets(topic: &str, partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic])
}

impl Connection<'_> {
    fn offset(&mut self, topic: &str, partition: i32, timestamp: i64) -> Result<i64> {
        let response = self.call(
            LIST_OFFSETS_VERSION,
            &list_offsets(topic, partition, timestamp),
        )?;
        let found = &response.topics[0].partitions[0];
        check(found.error_code).map(|()| found.offset)
    }

    /// The log start offset and the high watermark in the response to a Fetch.
    fn fetched_offsets(&mut self, topic: &str, partition: i32, offset: i64) -> Result<Range<i64>> {
        let partition = FetchPartition::default()
            .with_partition(partition)
            .with_fetch_offset(offset);
        let topic = FetchTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let response = self.call(FETCH_VERSION, &request)?;
        let found = &response.responses[0].partitions[0];
        check(found.error_code).map(|()| found.log_start_offset..found.high_watermark)
    }
}

impl Client<'_> {
    fn leader(&self, topic: &str, partition: usize) -> Result<Connection<'_>> {
        let partitions = self.partitions(topic)?;
        self.connect(
            partitions
                .get(partition)
                .context("no such partition")?
                .leader_id
                .0,
        )
    }

    pub(super) fn offsets(&self, topic: &str) -> Result<Vec<Range<i64>>> {
        let mut offsets = Vec::new();
        for partition in self.partitions(topic)? {
            let mut leader = self.connect(partition.leader_id.0)?;
            let start = leader.offset(topic, partition.partition_index, EARLIEST)?;
            let end = leader.offset(topic, partition.partition_index, LATEST)?;
            offsets.push(start..end);
        }
        Ok(offsets)
    }

    pub(super) fn check_follower_offsets(&self, topic: &str) -> Result<()> {
        let partitions = self.partitions(topic)?;
        for (partition, expected) in partitions.iter().zip(self.offsets(topic)?) {
            let index = partition.partition_index;
            for id in &partition.isr_nodes {
                let mut replica = self.connect(id.0)?;
                let found = replica.fetched_offsets(topic, index, expected.start)?;
                ensure!(
                    found == expected,
                    "{id:?} has {found:?} of {topic}-{index}, and its leader {expected:?}"
                );
            }
        }
        Ok(())
    }

    pub(super) fn consume_retained(&self, topic: &str) -> Result<Vec<Log>> {
        let offsets = self.offsets(topic)?;
        let logs = self.consume_from(topic, |partition| offsets[partition].start)?;
        for (log, offsets) in logs.iter().zip(&offsets) {
            ensure!(
                log.end >= offsets.end,
                "no records at offset {} of {offsets:?}",
                log.end
            );
        }
        Ok(logs)
    }

    pub(super) fn search(&self, topic: &str, timestamp: i64) -> Result<i64> {
        self.leader(topic, 0)?.offset(topic, 0, timestamp)
    }

    pub(super) fn begin_search(&self, topic: &str, timestamp: i64) -> Result<TcpStream> {
        let mut leader = self.leader(topic, 0)?;
        leader.send(LIST_OFFSETS_VERSION, &list_offsets(topic, 0, timestamp))?;
        Ok(leader.stream)
    }

    pub(super) fn begin_searches(&self, topic: &str, partitions: usize) -> Result<TcpStream> {
        let mut request = list_offsets(topic, 0, 0);
        for index in 1..partitions as i32 {
            let partition = ListOffsetsPartition::default()
                .with_partition_index(index)
                .with_timestamp(0);
            request.topics[0].partitions.push(partition);
        }
        let mut leader = self.leader(topic, 0)?;
        leader.send(LIST_OFFSETS_VERSION, &request)?;
        Ok(leader.stream)
    }

    pub(super) fn delete_records(&self, topic: &str, partition: usize, offset: i64) -> Result<()> {
        let wanted = DeleteRecordsPartition::default()
            .with_partition_index(partition as i32)
            .with_offset(offset);
        let wanted = DeleteRecordsTopic::default()
            .with_name(name(topic))
            .with_partitions(vec![wanted]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(3000);
        let response = self.leader(topic, partition)?.call(2, &request)?;
        check(response.topics[0].partitions[0].error_code)
    }
}
