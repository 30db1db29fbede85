//! The requests of the differential: for each API one or several, for all its versions. Where one
//! would change something it only validates, or is wrong in a way that shows after the rights.

use serde_json::{Value, json};
use tarn_tests::raw::{self, Writer};

use super::{acl, acls_of};

/// A topic, group and transactional id for which most principals have a right.
pub(super) const OPEN: &str = "open-one";
/// Share groups that use both topics: an empty one, and one with a member.
pub(super) const SHARE_GROUP: &str = "open-share";
pub(super) const BUSY_SHARE_GROUP: &str = "open-share-busy";

/// A resource as one request names it.
pub(super) struct Target {
    /// Its name, for the APIs that know no ids.
    pub(super) plain: &'static str,
    /// Name and id, or null, for those that have both fields.
    pub(super) name: Value,
    pub(super) id: Value,
}

/// Requests with a word that tells them apart.
pub(super) type Variants = Vec<(&'static str, Value)>;

/// First version of an API that has topic ids, and whether it has names beside them.
pub(super) fn ids_from(api: &str) -> Option<(i16, bool)> {
    match api {
        "Produce" | "Fetch" => Some((13, false)),
        "ShareFetch" | "ShareAcknowledge" => Some((1, false)),
        "OffsetCommit" | "OffsetFetch" => Some((10, false)),
        // The field is there from 10 on, but no Kafka looks up ids before 12.
        "Metadata" => Some((12, true)),
        "DeleteTopics" => Some((6, true)),
        _ => None,
    }
}

fn one(request: Value) -> Variants {
    vec![("-", request)]
}

/// Requests that name resources. No target means "all", or an empty list.
#[rustfmt::skip]
pub(super) fn naming(api: &str, targets: &[Target]) -> Option<Variants> {
    let each = |item: &dyn Fn(&Target) -> Value| match targets {
        [] => Value::Null,
        _ => targets.iter().map(item).collect(),
    };
    let names = each(&|t| json!(t.plain));
    let first = targets.first().map_or(OPEN, |t| t.plain);
    let of_groups = |request: &dyn Fn(&str) -> Value| {
        vec![("open-group", request(OPEN)), ("same-group", request(first))]
    };
    let of_configs = |request: &dyn Fn(Value) -> Value| {
        let named = |kind: i8| each(&|t| json!({"ResourceType": kind, "ResourceName": t.plain}));
        let mut all = vec![("topic", request(named(2))), ("group", request(named(32)))];
        if targets.is_empty() {
            let own = |kind: i8| request(json!([{"ResourceType": kind, "ResourceName": "1"}]));
            all = vec![("broker", own(4)), ("logger", own(8)), ("metrics", own(16))];
        }
        all
    };
    Some(match api {
        "Produce" if targets.is_empty() => Vec::new(),
        "Produce" => {
            let with = |id: Option<&str>, writer| {
                let records = json!([{"Records": raw::batch(writer, &["v"])[..]}]);
                json!({"TransactionalId": id, "Acks": 1, "TimeoutMs": 20_000, "TopicData":
                    each(&|t| json!({"Name": t.name, "TopicId": t.id, "PartitionData": records}))})
            };
            let known = Writer { producer_id: 7_777, epoch: 0, sequence: 0, transactional: false };
            let within = Writer { transactional: true, ..known };
            vec![("plain", with(None, raw::PLAIN)), ("idempotent", with(None, known)),
                ("transaction-without-id", with(None, within))]
        }
        "Fetch" => {
            let with = |replica: i32, epoch: i32| json!({"ReplicaId": replica,
                "ReplicaState": {"ReplicaId": replica}, "SessionEpoch": epoch, "ClusterId": "other",
                "Topics": each(&|t| json!({"Topic": t.name, "TopicId": t.id,
                    "Partitions": [{"PartitionMaxBytes": 1_000}]}))});
            vec![("consumer", with(-1, -1)), ("session", with(-1, 0)), ("follower", with(7, -1))]
        }
        "ListOffsets" => {
            let with = |replica: i32| json!({"ReplicaId": replica, "TimeoutMs": 20_000,
                "Topics": each(&|t| json!({"Name": t.plain, "Partitions": [{"Timestamp": -2}]}))});
            vec![("consumer", with(-1)), ("follower", with(7))]
        }
        "Metadata" => {
            let with = |create: bool| json!({"AllowAutoTopicCreation": create,
                "IncludeClusterAuthorizedOperations": true,
                "IncludeTopicAuthorizedOperations": true,
                "Topics": each(&|t| json!({"Name": t.name, "TopicId": t.id}))});
            vec![("look", with(false)), ("create", with(true))]
        }
        "OffsetCommit" => of_groups(&|group| json!({"GroupId": group,
            // A group that is absent has to stay so.
            "GenerationIdOrMemberEpoch": if group.ends_with("absent") { 5 } else { -1 },
            "Topics": each(&|t| json!({"Name": t.name, "TopicId": t.id, "Partitions": [{}]}))})),
        "OffsetFetch" => of_groups(&|group| json!({"GroupId": group,
            "Topics": each(&|t| json!({"Name": t.name, "PartitionIndexes": [0]})),
            "Groups": [{"GroupId": group, "Topics":
                each(&|t| json!({"Name": t.name, "TopicId": t.id, "PartitionIndexes": [0]}))}]})),
        "OffsetDelete" => of_groups(&|group| json!({"GroupId": group,
            "Topics": each(&|t| json!({"Name": t.plain, "Partitions": [{}]}))})),
        "ShareFetch" | "ShareAcknowledge" => of_groups(&|group| of_share(api, group, targets)),
        "FindCoordinator" => {
            let with = |kind: i8| json!({"KeyType": kind, "Key": first, "CoordinatorKeys": names});
            vec![("group", with(0)), ("transaction", with(1))]
        }
        "JoinGroup" => one(json!({"GroupId": first, "MemberId": "m", "SessionTimeoutMs": 10_000,
            "ProtocolType": "consumer", "Protocols": [{"Name": "range"}]})),
        "Heartbeat" => one(json!({"GroupId": first, "MemberId": "m"})),
        "ConsumerGroupHeartbeat" => of_groups(&|group| json!({"GroupId": group, "MemberId": "m",
            "MemberEpoch": 5, "SubscribedTopicNames": names})),
        "ConsumerGroupDescribe" => one(json!({"GroupIds": names})),
        "SyncGroup" => one(json!({"GroupId": first, "MemberId": "m", "ProtocolType": "consumer",
            "ProtocolName": "range"})),
        "LeaveGroup" => one(json!({"GroupId": first, "MemberId": "m",
            "Members": [{"MemberId": "m"}]})),
        "DescribeGroups" => one(json!({"Groups": names, "IncludeAuthorizedOperations": true})),
        "DeleteGroups" => one(json!({"GroupsNames": names})),
        // Only a joining member may send a topology.
        "StreamsGroupHeartbeat" => of_groups(&|group| json!({"GroupId": group, "MemberId": "m",
            "MemberEpoch": 1, "Topology": {"Subtopologies": [{"SourceTopics": names}]}})),
        "StreamsGroupDescribe" => one(json!({"GroupIds": names})),
        "CreateTopics" => one(json!({"validateOnly": true, "Topics":
            each(&|t| json!({"Name": t.plain, "NumPartitions": 1, "ReplicationFactor": 1}))})),
        "DeleteTopics" => one(json!({"TimeoutMs": 20_000, "TopicNames": names,
            "Topics": each(&|t| json!({"Name": t.name, "TopicId": t.id}))})),
        "CreatePartitions" => one(json!({"ValidateOnly": true, "TimeoutMs": 20_000,
            "Topics": each(&|t| json!({"Name": t.plain, "Count": 2}))})),
        "DeleteRecords" => one(json!({"TimeoutMs": 20_000,
            "Topics": each(&|t| json!({"Name": t.plain, "Partitions": [{}]}))})),
        "InitProducerId" if targets.is_empty() => one(json!({})),
        "InitProducerId" => vec![("transaction", json!({"TransactionalId": first}))],
        "OffsetForLeaderEpoch" => one(json!({
            "Topics": each(&|t| json!({"Topic": t.plain, "Partitions": [{}]}))})),
        "DescribeConfigs" => of_configs(&|named| json!({"Resources": named})),
        "AlterConfigs" | "IncrementalAlterConfigs" => {
            of_configs(&|named| json!({"Resources": named, "ValidateOnly": true}))
        }
        "DescribeLogDirs" => one(json!({
            "Topics": each(&|t| json!({"Topic": t.plain, "Partitions": [0]}))})),
        "ElectLeaders" => one(json!({
            "TopicPartitions": each(&|t| json!({"Topic": t.plain, "Partitions": [0]}))})),
        "AlterPartitionReassignments" => one(json!({
            "Topics": each(&|t| json!({"Name": t.plain, "Partitions": [{}]}))})),
        "ListPartitionReassignments" | "DescribeProducers" => one(json!({
            "Topics": each(&|t| json!({"Name": t.plain, "PartitionIndexes": [0]}))})),
        "DescribeTopicPartitions" => one(json!({"Topics": each(&|t| json!({"Name": t.plain}))})),
        _ => return of_transactions(api, targets),
    })
}

/// The second request of a share session. It asks for no records, and its acknowledgement is of
/// records that nobody holds.
#[rustfmt::skip]
fn of_share(api: &str, group: &str, targets: &[Target]) -> Value {
    let partitions = json!([{"AcknowledgementBatches": [{"AcknowledgeTypes": [1]}]}]);
    let topics = targets.iter().map(|t| json!({"TopicId": t.id, "Partitions": partitions}));
    json!({"GroupId": group, "MemberId": api, "ShareSessionEpoch": 1,
        "Topics": Value::from_iter(topics)})
}

/// Their producer id belongs to no transactional id, so they change nothing.
#[rustfmt::skip]
fn of_transactions(api: &str, targets: &[Target]) -> Option<Variants> {
    const PRODUCER: i64 = 7_777;
    let each = |item: &dyn Fn(&str) -> Value| -> Value {
        targets.iter().map(|t| item(t.plain)).collect()
    };
    let first = targets.first().map_or(OPEN, |t| t.plain);
    let of_ids = |request: &dyn Fn(&str) -> Value| {
        vec![("open-id", request(OPEN)), ("same-id", request(first))]
    };
    Some(match api {
        "AddPartitionsToTxn" | "TxnOffsetCommit" | "WriteTxnMarkers" if targets.is_empty() => {
            Vec::new()
        }
        "AddPartitionsToTxn" => of_ids(&|id| {
            let topics = each(&|name| json!({"Name": name, "Partitions": [0]}));
            json!({"V3AndBelowTransactionalId": id, "V3AndBelowProducerId": PRODUCER,
                "V3AndBelowTopics": topics, "Transactions":
                    [{"TransactionalId": id, "ProducerId": PRODUCER, "Topics": topics}]})
        }),
        "AddOffsetsToTxn" => {
            of_ids(&|id| json!({"TransactionalId": id, "ProducerId": PRODUCER, "GroupId": first}))
        }
        "EndTxn" => one(json!({"TransactionalId": first, "ProducerId": PRODUCER})),
        "TxnOffsetCommit" => {
            let with = |id: &str, group: &str| json!({"TransactionalId": id, "GroupId": group,
                "ProducerId": PRODUCER,
                "Topics": each(&|name| json!({"Name": name, "Partitions": [{}]}))});
            vec![("open", with(OPEN, OPEN)), ("same-id", with(first, OPEN)),
                ("same-group", with(OPEN, first))]
        }
        "WriteTxnMarkers" => one(json!({"Markers": [{"ProducerId": PRODUCER,
            "Topics": each(&|name| json!({"Name": name, "PartitionIndexes": [9]}))}]})),
        "DescribeTransactions" => one(json!({"TransactionalIds": each(&|name| json!(name))})),
        _ => return of_share_groups(api, targets),
    })
}

/// They name a member or a partition that does not exist, or a group of another type.
#[rustfmt::skip]
fn of_share_groups(api: &str, targets: &[Target]) -> Option<Variants> {
    let each = |item: &dyn Fn(&str) -> Value| -> Value {
        targets.iter().map(|t| item(t.plain)).collect()
    };
    let first = targets.first().map_or(OPEN, |t| t.plain);
    let of_groups = |request: &dyn Fn(&str) -> Value| {
        vec![("share-group", request(SHARE_GROUP)), ("same-group", request(first))]
    };
    Some(match api {
        "ShareGroupHeartbeat" => of_groups(&|group| json!({"GroupId": group, "MemberId": "m",
            "MemberEpoch": 1, "SubscribedTopicNames": each(&|name| json!(name))})),
        "ShareGroupDescribe" => of_groups(&|group| json!({"GroupIds": [group, BUSY_SHARE_GROUP],
            "IncludeAuthorizedOperations": true})),
        "DescribeShareGroupOffsets" => of_groups(&|group| json!({"Groups": [{"GroupId": group,
            "Topics": (!targets.is_empty())
                .then(|| each(&|name| json!({"TopicName": name, "Partitions": [0]})))}]})),
        "AlterShareGroupOffsets" => of_groups(&|group| json!({"GroupId": group, "Topics":
            each(&|name| json!({"TopicName": name, "Partitions": [{"PartitionIndex": 9}]}))})),
        "DeleteShareGroupOffsets" => of_groups(&|group| json!({"GroupId": group,
            "Topics": each(&|name| json!({"TopicName": name}))})),
        _ => return None,
    })
}

/// Requests that name no topic and no group.
///
/// # Panics
/// For an API that nobody has thought of here.
#[rustfmt::skip]
pub(super) fn others(api: &str) -> Variants {
    match api {
        "ApiVersions" => one(json!({"ClientSoftwareName": "t", "ClientSoftwareVersion": "1"})),
        "ListGroups" | "DescribeClientQuotas" | "ListTransactions" => one(json!({})),
        "AlterClientQuotas" => one(json!({"ValidateOnly": true, "Entries": [{
            "Entity": [{"EntityType": "user", "EntityName": "nobody"}],
            "Ops": [{"Key": "producer_byte_rate", "Value": 1}]}]})),
        "DescribeUserScramCredentials" => one(json!({"Users": [{"Name": "nobody"}]})),
        "AlterUserScramCredentials" => one(json!({"Deletions": [{"Name": "n", "Mechanism": 1}]})),
        "InitializeShareGroupState" | "ReadShareGroupState" | "WriteShareGroupState"
        | "DeleteShareGroupState" | "ReadShareGroupStateSummary" => one(json!({"GroupId": OPEN,
            "Topics": [{"TopicId": raw::id_text([9; 16]), "Partitions": [{"Partition": -1}]}]})),
        "ListConfigResources" => one(json!({"ResourceTypes": [2]})),
        "DescribeAcls" => {
            let with = |pattern: i8, name: &str, operation: i8| json!({"ResourceTypeFilter": 2,
                "PatternTypeFilter": pattern, "ResourceNameFilter": name, "Operation": operation,
                "PermissionType": 3});
            vec![("user", acls_of("deny")), ("any", with(1, "open", 1)),
                ("match", with(2, OPEN, 1)), ("literal", with(3, "*", 1)),
                ("prefixed", with(4, OPEN, 1)), ("operation", with(2, OPEN, 3))]
        }
        "CreateAcls" => {
            let with = |field: &str, value: Value| {
                let mut acl = acl("wildcard", "allow all topic *");
                acl[field] = value;
                json!({"Creations": [acl]})
            };
            vec![("again", with("Host", json!("*"))), ("no-name", with("ResourceName", json!(""))),
                ("cluster-name", with("ResourceType", json!(4))),
                ("no-type", with("Principal", json!("alice")))]
        }
        "DeleteAcls" => one(json!({"Filters": [acls_of("nobody")]})),
        "DescribeCluster" => {
            let with = |kind: i8| json!({"IncludeClusterAuthorizedOperations": true,
                "EndpointType": kind});
            vec![("brokers", with(1)), ("controllers", with(2))]
        }
        "DescribeQuorum" => one(json!({
            "Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]})),
        "UpdateFeatures" => one(json!({
            "FeatureUpdates": [{"Feature": "none", "MaxVersionLevel": 1}]})),
        "UnregisterBroker" | "BrokerHeartbeat" => one(json!({"BrokerId": 77})),
        "AddRaftVoter" => one(json!({"ClusterId": "other", "TimeoutMs": 20_000})),
        "Vote" | "BeginQuorumEpoch" | "EndQuorumEpoch" | "FetchSnapshot" | "BrokerRegistration"
        | "RemoveRaftVoter" | "UpdateRaftVoter" => one(json!({"ClusterId": "other"})),
        _ => panic!("{api} is served, and the differential has no request for it"),
    }
}
