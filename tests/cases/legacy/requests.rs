//! The requests of the differential test, except for those with records. Each list is sent in every
//! legacy version of its API, and the APIs follow in the order of their keys.

use serde_json::{Value, json};

/// A topic with six records and `retention.ms=-1`.
pub(super) const TOPIC: &str = "nulls";
pub(super) const GROUP: &str = "legacy";
/// A topic whose ACLs allow only another user.
pub(super) const DENIED_TOPIC: &str = "denied";
/// A topic that may be deleted.
pub(super) const SPARE_TOPIC: &str = "spare";

pub(super) fn of(api: &str, version: i16) -> Vec<Value> {
    let for_each_topic =
        |request: &dyn Fn(&str) -> Value| [TOPIC, DENIED_TOPIC, "unknown"].map(request).to_vec();
    let filter = json!({"ResourceTypeFilter": 2, "Operation": 1, "PermissionType": 1});
    match api {
        "Produce" => {
            let produce = |topic| {
                let partitions = json!([{"Records": []}]);
                json!({"Acks": 1, "TopicData": [{"Name": topic, "PartitionData": partitions}]})
            };
            vec![produce(DENIED_TOPIC), produce("unknown")]
        }
        "Fetch" => for_each_topic(
            &|topic| json!({"Topics": [{"Topic": topic, "Partitions": [{"FetchOffset": 6}]}]}),
        ),
        "ListOffsets" => list_offsets(),
        "OffsetCommit" => for_each_topic(&|topic| {
            let partition = json!({"CommittedOffset": 3, "CommittedMetadata": "note"});
            json!({"GroupId": GROUP, "Topics": [{"Name": topic, "Partitions": [partition]}]})
        }),
        "OffsetFetch" => vec![offset_fetch()],
        "CreateTopics" => {
            let create = |name: &str| {
                let configs = json!([{"Name": "message.format.version", "Value": "2.8"}]);
                json!({"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1,
                    "Configs": configs}]})
            };
            vec![
                create(&format!("new-{version}")),
                create(TOPIC),
                create("bad name"),
            ]
        }
        "DeleteTopics" => {
            let delete = |name| json!({"TopicNames": [name], "TimeoutMs": 30_000});
            vec![delete(SPARE_TOPIC), delete("unknown")]
        }
        "OffsetForLeaderEpoch" => {
            for_each_topic(&|topic| json!({"Topics": [{"Topic": topic, "Partitions": [{}]}]}))
        }
        "WriteTxnMarkers" => {
            let topics = json!([{"Name": "unknown", "PartitionIndexes": [0]}]);
            vec![json!({"Markers": [{"ProducerId": 7, "Topics": topics}]})]
        }
        "DescribeAcls" => vec![filter],
        "CreateAcls" => vec![create_acl(LITERAL)],
        "DeleteAcls" => vec![json!({"Filters": [filter]})],
        "DescribeConfigs" => {
            let describe = |topic, key| {
                json!({"Resources": [{"ResourceType": 2, "ResourceName": topic,
                    "ConfigurationKeys": [key]}]})
            };
            vec![
                describe(TOPIC, "retention.ms"),
                describe(TOPIC, "preallocate"),
                describe(TOPIC, "message.downconversion.enable"),
                describe("unconverted", "message.downconversion.enable"),
                describe("unknown", "retention.ms"),
            ]
        }
        "DescribeLogDirs" => vec![json!({"Topics": [{"Topic": TOPIC, "Partitions": [0]}]})],
        _ => panic!("no requests for {api} v{version}"),
    }
}

pub(super) const LITERAL: i8 = 3;
pub(super) const PREFIXED: i8 = 4;

pub(super) fn create_acl(pattern_type: i8) -> Value {
    json!({"Creations": [{"ResourceType": 2, "ResourceName": DENIED_TOPIC,
        "ResourcePatternType": pattern_type, "Principal": "User:reader", "Host": "*",
        "Operation": 3, "PermissionType": 3}]})
}

pub(super) fn offset_fetch() -> Value {
    json!({"GroupId": GROUP, "Topics": [{"Name": TOPIC, "PartitionIndexes": [0]}]})
}

fn list_offsets() -> Vec<Value> {
    let mut requests = Vec::new();
    for topic in [TOPIC, SPARE_TOPIC, DENIED_TOPIC, "unknown"] {
        for timestamp in [-1, -2, 0, i64::MAX] {
            for count in [0, 1, 10] {
                let partition = json!({"Timestamp": timestamp, "MaxNumOffsets": count});
                let topics = json!([{"Name": topic, "Partitions": [partition]}]);
                requests.push(json!({"ReplicaId": -1, "Topics": topics}));
            }
        }
    }
    requests
}
