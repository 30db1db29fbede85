//! What applications do in a transcript. Each acts on partition 0.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterShareGroupOffsetsRequest, DeleteRecordsRequest,
};
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use super::{LIMIT, text};

/// Writes one batch for each `[KEY=]VALUE[;HEADER[=VALUE]]`. The value `*N` stands for N bytes.
pub(super) fn produce(address: &str, topic: &str, records: &[&str]) {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("batch.num.messages", "1")
        .set("max.in.flight", "1")
        .create()
        .unwrap();
    for record in records {
        let mut parts = record.split(';');
        let content = parts.next().unwrap();
        let (key, value) = content.split_once('=').unzip();
        let value = value.unwrap_or(content);
        let value = match value.strip_prefix('*') {
            Some(size) => "x".repeat(size.parse().unwrap()),
            None => value.to_owned(),
        };
        let headers = parts.fold(OwnedHeaders::new(), |headers, header| {
            let (key, value) = header.split_once('=').unzip();
            headers.insert(Header {
                key: key.unwrap_or(header),
                value,
            })
        });
        let mut record = BaseRecord::to(topic)
            .partition(0)
            .payload(&value)
            .headers(headers);
        record.key = key;
        producer.send(record).map_err(|(error, _)| error).unwrap();
        // A retry must not reorder them.
        producer.flush(LIMIT).unwrap();
    }
}

/// Writes one record as `payer`. `end` is `commit`, `abort`, or `backdate`, which commits a record
/// with an old timestamp.
pub(super) fn transaction(address: &str, topic: &str, end: &str) {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("transactional.id", "payer")
        .create()
        .unwrap();
    producer.init_transactions(LIMIT).unwrap();
    producer.begin_transaction().unwrap();
    let mut record = BaseRecord::<str, str>::to(topic).partition(0).payload(end);
    record.timestamp =
        (end == "backdate").then(|| jiff::Timestamp::now().as_millisecond() - 3_600_000);
    producer.send(record).map_err(|(error, _)| error).unwrap();
    producer.flush(LIMIT).unwrap();
    match end {
        "abort" => producer.abort_transaction(LIMIT).unwrap(),
        _ => producer.commit_transaction(LIMIT).unwrap(),
    }
}

fn connect(address: &str) -> RawClient {
    RawClient::connect_to(address.parse().unwrap()).unwrap()
}

/// Deletes all records.
pub(super) fn delete_records(leader: &str, topic: &str) {
    let topic = DeleteRecordsTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(-1)]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(30_000);
    let response = connect(leader).call(1, &request).unwrap();
    assert_eq!(
        response.topics[0].partitions[0].error_code, 0,
        "{response:?}"
    );
}

/// Starts a move to a single broker.
pub(super) fn assign(address: &str, topic: &str, broker: &str) {
    let replicas = vec![broker.parse::<i32>().unwrap().into()];
    let topic = ReassignableTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![
            ReassignablePartition::default().with_replicas(Some(replicas)),
        ]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = connect(address).call(0, &request).unwrap();
    assert_eq!(
        response.responses[0].partitions[0].error_code, 0,
        "{response:?}"
    );
}

/// Creates a share group that starts at offset 0.
pub(super) fn share(coordinator: &str, topic: &str, group: &str) {
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(text(topic).into())
        .with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()]);
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(text(group).into())
        .with_topics(vec![topic]);
    wait::until(LIMIT, "the coordinators have loaded", || {
        let response = connect(coordinator).call(0, &request).unwrap();
        let is_set =
            response.error_code == 0 && response.responses[0].partitions[0].error_code == 0;
        is_set.then_some(()).ok_or(format!("{response:?}"))
    });
}
