//! A client of Kafka or Tarn for partition 0 of each topic. It repeats what fails, up to a limit.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use serde_json::{Value, json};
use tarn_model::in_use::{Definition, Message, Side};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::{sasl, wait};

use crate::security::acls::{PASSWORD, error};

const LIMIT: Duration = Duration::from_secs(90);
/// The user who writes. A fence does not apply to the harness, which is a super user.
pub(super) const PRODUCER: &str = "shop";
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const TOPIC_RESOURCE: i8 = 2;
const ANY: i8 = 1;
const DELETE_CONFIG: i8 = 1;
const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// Longer than an incident, so that a member needs no heartbeats.
const SESSION_MS: i32 = 1_200_000;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const POLICY_VIOLATION: i16 = 44;

#[derive(Clone, Copy)]
pub(super) struct Broker {
    /// The listener without a login.
    pub(super) address: SocketAddr,
    /// The listener on which the producer logs in.
    pub(super) users_port: u16,
}

impl Broker {
    fn request(self, api: &str, version: i16, fields: &Value) -> Result<Value> {
        let response = RawClient::connect_to(self.address)?.call_json(api, version, fields)?;
        ensure!(error(&response) == 0, "{api}: {response}");
        Ok(response)
    }

    fn list_offset(self, topic: &str, timestamp: i64) -> Result<i64> {
        let topics = json!([{"Name": topic, "Partitions": [{"Timestamp": timestamp}]}]);
        let fields = json!({"ReplicaId": -1, "Topics": topics});
        let response = self.request("ListOffsets", 3, &fields)?;
        let offset = &response["Topics"][0]["Partitions"][0]["Offset"];
        offset.as_i64().context("no offset")
    }

    /// The users who have an ACL, without the prefix `User:`.
    pub(super) fn acl_users(self) -> Result<BTreeSet<String>> {
        let filter = json!({"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY,
            "Operation": ANY, "PermissionType": ANY});
        let response = self.request("DescribeAcls", 1, &filter)?;
        let mut users = BTreeSet::new();
        for resource in response["Resources"].as_array().context("no resources")? {
            for acl in resource["Acls"].as_array().context("no ACLs")? {
                let principal = acl["Principal"].as_str().context("no principal")?;
                users.insert(principal.trim_start_matches("User:").to_owned());
            }
        }
        Ok(users)
    }
}

/// What a `read_committed` consumer sees.
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) end: i64,
    /// With their offsets.
    pub(super) records: Vec<(i64, Message)>,
}

impl Log {
    /// The numbers that a consumer reads from `position` on. If the position is out of range, the
    /// consumer starts with the earliest record.
    pub(super) fn numbers_from(&self, position: i64) -> Vec<u64> {
        let is_reset = position > self.end;
        let mut numbers = Vec::new();
        for (offset, message) in &self.records {
            if is_reset || *offset >= position {
                numbers.extend(message.number);
            }
        }
        numbers
    }
}

/// The only member of a group.
pub(super) struct Member {
    id: Value,
    generation: Value,
}

pub(super) struct Site {
    pub(super) side: Side,
    /// Their ids count from 1.
    pub(super) brokers: Vec<Broker>,
}

impl Site {
    pub(super) fn bootstrap(&self) -> String {
        let addresses = self.brokers.iter().map(|broker| broker.address.to_string());
        Vec::from_iter(addresses).join(",")
    }

    /// Repeats `attempt` until it succeeds. `what` continues a sentence that names the cluster.
    pub(super) fn until<T>(&self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> T {
        wait::until(LIMIT, &format!("{:?} {what}", self.side), || {
            attempt().map_err(|failure| format!("{failure:#}"))
        })
    }

    /// Sends a request that any broker handles.
    pub(super) fn request(&self, api: &str, version: i16, fields: &Value) -> Value {
        self.until(&format!("accepts {api} {fields}"), || {
            self.brokers[0].request(api, version, fields)
        })
    }

    fn broker(&self, id: &Value) -> Result<Broker> {
        let index = id.as_u64().and_then(|id| id.checked_sub(1));
        let broker = index.and_then(|index| self.brokers.get(index as usize));
        broker.copied().with_context(|| format!("no broker {id}"))
    }

    fn find_leader(&self, topic: &str, creates_topic: bool) -> Result<Broker> {
        let fields = json!({"Topics": [{"Name": topic}], "AllowAutoTopicCreation": creates_topic});
        let response = self.brokers[0].request("Metadata", 12, &fields)?;
        let partitions = response["Topics"][0]["Partitions"].as_array();
        let mut partitions = partitions.into_iter().flatten();
        let first = partitions.find(|partition| partition["PartitionIndex"] == 0);
        self.broker(&first.context("no partition 0")?["LeaderId"])
    }

    fn coordinator(&self, kind: i8, key: &str) -> Result<Broker> {
        let fields = json!({"Key": key, "KeyType": kind});
        let response = self.brokers[0].request("FindCoordinator", 2, &fields)?;
        self.broker(&response["NodeId"])
    }

    pub(super) fn has_topic(&self, topic: &str) -> bool {
        let response = self.request("Metadata", 12, &json!({"Topics": null}));
        let mut topics = response["Topics"].as_array().into_iter().flatten();
        topics.any(|listed| listed["Name"] == topic)
    }

    /// Creates a topic with a replica on each broker.
    pub(super) fn create_topic(&self, topic: &str, partitions: usize, configs: &[(&str, String)]) {
        self.create_replicated(topic, partitions, self.brokers.len(), configs);
    }

    pub(super) fn create_replicated(
        &self,
        topic: &str,
        partitions: usize,
        replicas: usize,
        configs: &[(&str, String)],
    ) {
        let created = json!({"Name": topic, "NumPartitions": partitions,
            "ReplicationFactor": replicas, "Configs": config_entries(configs)});
        self.request("CreateTopics", 7, &json!({"Topics": [created]}));
        self.end_offset(topic);
    }

    /// Creates a topic whose only replica is on the broker `id`.
    pub(super) fn create_topic_on(&self, topic: &str, id: usize, configs: &[(&str, String)]) {
        let created = json!({"Name": topic, "NumPartitions": -1, "ReplicationFactor": -1,
            "Assignments": [{"BrokerIds": [id]}], "Configs": config_entries(configs)});
        self.request("CreateTopics", 7, &json!({"Topics": [created]}));
        self.end_offset(topic);
    }

    pub(super) fn delete_topic(&self, topic: &str) {
        let fields = json!({"TopicNames": [topic], "TimeoutMs": REQUEST_TIMEOUT_MS});
        self.request("DeleteTopics", 5, &fields);
        self.until(&format!("deletes {topic}"), || {
            ensure!(!self.has_topic(topic), "it still lists the topic");
            Ok(())
        });
    }

    pub(super) fn delete_records_below(&self, topic: &str, offset: i64) {
        let topics = json!([{"Name": topic, "Partitions": [{"Offset": offset}]}]);
        let fields = json!({"Topics": topics, "TimeoutMs": REQUEST_TIMEOUT_MS});
        self.until(&format!("deletes records of {topic}"), || {
            let leader = self.find_leader(topic, false)?;
            leader.request("DeleteRecords", 1, &fields)
        });
    }

    /// Returns `None` if there is no such topic.
    pub(super) fn definition(&self, topic: &str) -> Option<Definition> {
        if !self.has_topic(topic) {
            return None;
        }
        let described = json!({"ResourceType": TOPIC_RESOURCE, "ResourceName": topic,
            "ConfigurationKeys": null});
        let response = self.request("DescribeConfigs", 2, &json!({"Resources": [described]}));
        let mut definition = Definition::new();
        for config in response["Results"][0]["Configs"]
            .as_array()
            .expect("the configs")
        {
            let name = config["Name"].as_str().expect("the name of a config");
            let value = config["Value"].as_str().unwrap_or_default();
            definition.insert(name.to_owned(), value.to_owned());
        }
        let fields = json!({"Topics": [{"Name": topic}], "AllowAutoTopicCreation": false});
        let response = self.request("Metadata", 12, &fields);
        let partitions = &response["Topics"][0]["Partitions"];
        let replicas = &partitions[0]["ReplicaNodes"];
        for (name, list) in [("partitions", partitions), ("replicas", replicas)] {
            let count = list.as_array().expect(name).len();
            definition.insert(name.to_owned(), count.to_string());
        }
        Some(definition)
    }

    /// Returns when every broker shows the value.
    pub(super) fn set_topic_config(&self, topic: &str, name: &str, value: &str) {
        self.alter_topic_config(topic, &json!({"Name": name, "Value": value}), value);
    }

    /// Returns when every broker shows its default.
    pub(super) fn unset_topic_config(&self, topic: &str, name: &str, default: &str) {
        let change = json!({"Name": name, "ConfigOperation": DELETE_CONFIG, "Value": null});
        self.alter_topic_config(topic, &change, default);
    }

    fn alter_topic_config(&self, topic: &str, change: &Value, value: &str) {
        let altered = json!({"ResourceType": TOPIC_RESOURCE, "ResourceName": topic,
            "Configs": [change]});
        let fields = json!({"Resources": [altered]});
        self.request("IncrementalAlterConfigs", 1, &fields);
        let name = change["Name"].as_str().expect("the name of a config");
        self.await_topic_config(topic, name, value);
    }

    pub(super) fn await_topic_config(&self, topic: &str, name: &str, value: &str) {
        let described = json!({"ResourceType": TOPIC_RESOURCE, "ResourceName": topic,
            "ConfigurationKeys": [name]});
        let fields = json!({"Resources": [described]});
        for broker in &self.brokers {
            self.until(&format!("shows the new {name} of {topic}"), || {
                let response = broker.request("DescribeConfigs", 2, &fields)?;
                let shown = &response["Results"][0]["Configs"][0]["Value"];
                ensure!(*shown == value, "it is {shown}");
                Ok(())
            });
        }
    }

    pub(super) fn await_acls_of(&self, user: &str) {
        for broker in &self.brokers {
            self.until(&format!("has the ACLs of {user}"), || {
                let users = broker.acl_users()?;
                ensure!(users.contains(user), "it has those of {users:?}");
                Ok(())
            });
        }
    }

    /// Does what a transactional producer does when it starts.
    pub(super) fn register_transactional_id(&self, id: &str) {
        let fields = json!({"TransactionalId": id, "TransactionTimeoutMs": 60_000});
        self.until("registers a transactional id", || {
            let coordinator = self.coordinator(TRANSACTION, id)?;
            coordinator.request("InitProducerId", 4, &fields)
        });
    }

    /// Returns false if the producer is denied. Like a real one, it creates a missing topic.
    fn produce(&self, topic: &str, batch: &Bytes) -> Result<bool> {
        let mut client = RawClient::connect(self.find_leader(topic, true)?.users_port)?;
        sasl::plain(&mut client, PRODUCER, PASSWORD)?;
        let name = raw::Topic::Name(topic.to_owned());
        let response = raw::produce(&mut client, &name, 0, batch.clone(), -1, 9)?;
        let produced = response.context("no response")?;
        if [TOPIC_AUTHORIZATION_FAILED, POLICY_VIOLATION].contains(&produced.code) {
            return Ok(false);
        }
        ensure!(produced.code == 0, "{produced:?}");
        Ok(true)
    }

    pub(super) fn append(&self, topic: &str, messages: &[Message]) {
        let batch = batch_of(messages);
        self.until(&format!("accepts a write to {topic}"), || {
            ensure!(self.produce(topic, &batch)?, "the producer is denied");
            Ok(())
        });
    }

    /// Returns whether the records were acknowledged.
    pub(super) fn append_unless_fenced(&self, topic: &str, messages: &[Message]) -> bool {
        let batch = batch_of(messages);
        self.until(&format!("accepts or denies a write to {topic}"), || {
            self.produce(topic, &batch)
        })
    }

    pub(super) fn try_start_offset(&self, topic: &str) -> Result<i64> {
        self.find_leader(topic, false)?.list_offset(topic, EARLIEST)
    }

    pub(super) fn try_end_offset(&self, topic: &str) -> Result<i64> {
        self.find_leader(topic, false)?.list_offset(topic, LATEST)
    }

    pub(super) fn end_offset(&self, topic: &str) -> i64 {
        self.until(&format!("serves {topic}"), || self.try_end_offset(topic))
    }

    /// Fails while a transaction is open in the topic.
    pub(super) fn try_log(&self, topic: &str) -> Result<Log> {
        let leader = self.find_leader(topic, false)?;
        let start = leader.list_offset(topic, EARLIEST)?;
        let mut client = RawClient::connect_to(leader.address)?;
        let name = raw::Topic::Name(topic.to_owned());
        let mut offset = start;
        let mut records = Vec::new();
        loop {
            let data = raw::fetch_once(&mut client, &name, 0, offset, 1 << 20, true, 0)?;
            ensure!(data.error_code == 0, "error {}", data.error_code);
            let end = data.high_watermark;
            ensure!(data.last_stable_offset == end, "a transaction is open");
            let next = raw::decode(&data, offset, true, &mut records)?;
            if next >= end {
                let records = Vec::from_iter(records.iter().map(stored_message));
                return Ok(Log {
                    start,
                    end,
                    records,
                });
            }
            ensure!(next > offset, "there is no batch at {offset}");
            offset = next;
        }
    }

    pub(super) fn log(&self, topic: &str) -> Log {
        self.until(&format!("serves all of {topic}"), || self.try_log(topic))
    }

    /// Returns -1 if the group has no offset. Fails while a transaction has an offset pending.
    pub(super) fn try_committed(&self, group: &str, topic: &str) -> Result<i64> {
        let topics = json!([{"Name": topic, "PartitionIndexes": [0]}]);
        let fields = json!({"GroupId": group, "Topics": topics, "RequireStable": true});
        let coordinator = self.coordinator(GROUP, group)?;
        let response = coordinator.request("OffsetFetch", 7, &fields)?;
        let offset = &response["Topics"][0]["Partitions"][0]["CommittedOffset"];
        offset.as_i64().context("no offset")
    }

    pub(super) fn committed(&self, group: &str, topic: &str) -> i64 {
        self.until(&format!("returns the offset of {group}"), || {
            self.try_committed(group, topic)
        })
    }

    /// Gives an empty group a member, so that nobody else can commit its offsets.
    pub(super) fn join(&self, group: &str) -> Member {
        // Version 0, no topics, and no user data.
        let subscription = [0, 0, 0, 0, 0, 0, 255, 255, 255, 255];
        let fields = json!({"GroupId": group, "SessionTimeoutMs": SESSION_MS,
            "RebalanceTimeoutMs": SESSION_MS, "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": subscription}]});
        let mut joined = self.until(&format!("lets a member join {group}"), || {
            let coordinator = self.coordinator(GROUP, group)?;
            coordinator.request("JoinGroup", 3, &fields)
        });
        let member = Member {
            id: joined["MemberId"].take(),
            generation: joined["GenerationId"].take(),
        };
        let fields = json!({"GroupId": group, "MemberId": member.id,
            "GenerationId": member.generation});
        self.until(&format!("completes the rebalance of {group}"), || {
            let coordinator = self.coordinator(GROUP, group)?;
            coordinator.request("SyncGroup", 2, &fields)
        });
        member
    }

    pub(super) fn leave(&self, group: &str, member: &Member) {
        let fields = json!({"GroupId": group, "MemberId": member.id});
        self.until(&format!("lets a member leave {group}"), || {
            let coordinator = self.coordinator(GROUP, group)?;
            coordinator.request("LeaveGroup", 1, &fields)
        });
    }

    pub(super) fn commit(&self, group: &str, member: Option<&Member>, topic: &str, offset: i64) {
        let topics = json!([{"Name": topic, "Partitions": [{"CommittedOffset": offset}]}]);
        let mut fields = json!({"GroupId": group, "Topics": topics});
        if let Some(member) = member {
            fields["MemberId"] = member.id.clone();
            fields["GenerationIdOrMemberEpoch"] = member.generation.clone();
        }
        self.until(&format!("accepts a commit of {group}"), || {
            let coordinator = self.coordinator(GROUP, group)?;
            coordinator.request("OffsetCommit", 8, &fields)
        });
    }
}

fn config_entries(configs: &[(&str, String)]) -> Value {
    let mut entries = Vec::new();
    for (name, value) in configs {
        entries.push(json!({"Name": name, "Value": value}));
    }
    Value::Array(entries)
}

/// The number in a record's value.
pub(super) fn parse_number(value: &str) -> u64 {
    let number = value.trim_end().parse().ok();
    number.unwrap_or_else(|| panic!("no application has written {value:?}"))
}

fn stored_message(record: &Record) -> (i64, Message) {
    let key = record.key.as_deref().map(String::from_utf8_lossy);
    let value = record.value.as_deref().map(String::from_utf8_lossy);
    let message = Message {
        key: key.map(String::from),
        number: value.as_deref().map(parse_number),
        timestamp_ms: record.timestamp,
        bytes: value.as_deref().map_or(0, str::len),
    };
    (record.offset, message)
}

/// One batch of a producer without an id.
fn batch_of(messages: &[Message]) -> Bytes {
    let mut records = Vec::new();
    for (index, message) in (0_i32..).zip(messages) {
        let width = message.bytes;
        let value = message.number.map(|number| format!("{number:<width$}"));
        records.push(Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: raw::PLAIN.producer_id,
            producer_epoch: raw::PLAIN.epoch,
            timestamp_type: TimestampType::Creation,
            offset: i64::from(index),
            sequence: raw::PLAIN.sequence + index,
            timestamp: message.timestamp_ms,
            key: message.key.clone().map(Bytes::from),
            value: value.map(Bytes::from),
            headers: Default::default(),
        });
    }
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = BytesMut::new();
    RecordBatchEncoder::encode(&mut batch, records.iter(), &options).expect("a batch");
    batch.freeze()
}
