//! Kafka or Tarn as the applications of one seed reach it. Both have a single broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tarn_tests::driver::{Driver, DriverError};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::wait;

use super::names::{Group, Names};
use super::plan::Defaults;
use super::snapshot::{Acl, Config, Log, Partition, Record, Snapshot, TopicState};

pub(super) const LIMIT: Duration = Duration::from_secs(90);
/// The topic configs that snapshots contain.
const CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const SET_ON_TOPIC: i8 = 1;
const ANY: i8 = 1;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;
const EARLIEST: i64 = -2;

pub(super) struct Cluster<'a> {
    pub(super) label: &'static str,
    pub(super) port: u16,
    pub(super) names: Names,
    pub(super) driver: &'a Driver,
}

pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn has_error(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            fields.get("ErrorCode").is_some_and(|code| *code != 0) || fields.values().any(has_error)
        }
        other => items(other).iter().any(has_error),
    }
}

fn request(client: &mut RawClient, api: &str, version: i16, fields: &Value) -> Result<Value> {
    let response = client.call_json(api, version, fields)?;
    ensure!(!has_error(&response), "{api}: {response}");
    Ok(response)
}

impl Cluster<'_> {
    /// Runs a command of the Java driver.
    pub(super) fn try_call(&self, op: &str, mut fields: Value) -> Result<Value, DriverError> {
        fields["op"] = op.into();
        fields["b"] = format!("127.0.0.1:{}", self.port).into();
        self.driver.call(fields)
    }

    pub(super) fn call(&self, op: &str, fields: Value) -> Value {
        let response = self.try_call(op, fields.clone());
        response.unwrap_or_else(|error| panic!("{} rejects {op} {fields}: {error}", self.label))
    }

    /// Repeats `attempt` until it succeeds. A broker applies changes after it has confirmed them.
    fn until<T>(&self, what: &str, mut attempt: impl FnMut(&mut RawClient) -> Result<T>) -> T {
        let mut client = RawClient::connect(self.port).expect(self.label);
        wait::until(LIMIT, &format!("{} {what}", self.label), || {
            attempt(&mut client).map_err(|error| format!("{error:#}"))
        })
    }

    pub(super) fn request(&self, api: &str, version: i16, fields: Value) -> Value {
        self.until("responds", |client| request(client, api, version, &fields))
    }

    pub(super) fn topics(&self) -> Vec<String> {
        let topics = self.until("lists its topics", |client| self.metadata(client));
        Vec::from_iter(topics.into_keys())
    }

    pub(super) fn delete_topics(&self, topics: &[String]) {
        if topics.is_empty() {
            return;
        }
        let fields = json!({"TopicNames": topics, "TimeoutMs": 60_000});
        self.request("DeleteTopics", 3, fields);
        self.until("deletes topics", |client| {
            let listed = self.metadata(client)?;
            ensure!(!topics.iter().any(|topic| listed.contains_key(topic)));
            Ok(())
        });
    }

    /// Alters the broker configs of Kafka.
    pub(super) fn set_defaults(&self, defaults: &Defaults) {
        let configs = defaults.configs();
        let entries = configs
            .iter()
            .map(|(name, value)| json!({"Name": name, "Value": value}));
        let resource = json!({"ResourceType": BROKER_RESOURCE, "ResourceName": "",
            "Configs": Value::from_iter(entries)});
        self.request(
            "IncrementalAlterConfigs",
            1,
            json!({"Resources": [resource]}),
        );
        self.until("applies its defaults", |client| {
            let keys = configs.each_ref().map(|(name, _)| *name);
            let found = read_configs(client, BROKER_RESOURCE, "1", &keys)?;
            ensure!(
                configs
                    .iter()
                    .all(|(name, value)| found[*name].value == *value)
            );
            Ok(())
        });
    }

    pub(super) fn set_acl(&self, acl: &Acl, is_granted: bool) {
        if is_granted {
            let creation = json!({"ResourceType": TOPIC_RESOURCE, "ResourceName": acl.topic,
                "ResourcePatternType": LITERAL, "Principal": acl.principal, "Host": "*",
                "Operation": READ, "PermissionType": ALLOW});
            self.request("CreateAcls", 1, json!({"Creations": [creation]}));
        } else {
            let filter = json!({"ResourceTypeFilter": TOPIC_RESOURCE,
                "ResourceNameFilter": acl.topic, "PatternTypeFilter": LITERAL,
                "PrincipalFilter": acl.principal, "Operation": ANY, "PermissionType": ANY});
            self.request("DeleteAcls", 1, json!({"Filters": [filter]}));
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        self.until("can be read", |client| self.read(client, None))
    }

    /// Reads these topics, or all, until they have no open transaction and `is_done` agrees.
    pub(super) fn await_state(
        &self,
        what: &str,
        topics: Option<&[String]>,
        mut is_done: impl FnMut(&Snapshot) -> bool,
    ) -> Snapshot {
        self.until(what, |client| {
            let snapshot = self.read(client, topics)?;
            for (partition, log) in snapshot.logs() {
                ensure!(log.stable == log.end, "{partition} has an open transaction");
            }
            ensure!(is_done(&snapshot), "{snapshot:?}");
            Ok(snapshot)
        })
    }

    /// Waits for the markers of the last transactions, which are written after their commits.
    pub(super) fn settled(&self, topics: Option<&[String]>) -> Snapshot {
        self.await_state("ends its transactions", topics, |_| true)
    }

    fn metadata(&self, client: &mut RawClient) -> Result<BTreeMap<String, Value>> {
        let response = request(client, "Metadata", 12, &json!({"Topics": null}))?;
        let topics = items(&response["Topics"]).iter();
        let mut topics = BTreeMap::from_iter(topics.map(|row| (text(&row["Name"]), row.clone())));
        topics.retain(|name, _| name.starts_with(&self.names.prefix));
        Ok(topics)
    }

    /// Reads the offsets first, so that the logs have the output of everything before them.
    fn read(&self, client: &mut RawClient, only: Option<&[String]>) -> Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        for group in Group::ALL.map(|group| self.names.group(group)) {
            let offsets = read_offsets(client, &group)?;
            snapshot.offsets.insert(group, offsets);
        }
        for (name, metadata) in self.metadata(client)? {
            if only.is_some_and(|topics| !topics.contains(&name)) {
                continue;
            }
            let partitions = 0..items(&metadata["Partitions"]).len() as i32;
            let logs = partitions.map(|partition| read_log(client, &name, partition));
            let state = TopicState {
                id: text(&metadata["TopicId"]),
                logs: logs.collect::<Result<_>>()?,
                configs: read_configs(client, TOPIC_RESOURCE, &name, &CONFIGS)?,
            };
            snapshot.topics.insert(name, state);
        }
        snapshot.acls = read_acls(client)?;
        (snapshot.acls).retain(|acl| acl.topic.starts_with(&self.names.prefix));
        Ok(snapshot)
    }
}

fn read_offsets(client: &mut RawClient, group: &str) -> Result<BTreeMap<Partition, i64>> {
    request(client, "FindCoordinator", 2, &json!({"Key": group}))?;
    let fields = json!({"GroupId": group, "Topics": null, "RequireStable": true});
    let response = request(client, "OffsetFetch", 7, &fields)?;
    let mut offsets = BTreeMap::new();
    for topic in items(&response["Topics"]) {
        for row in items(&topic["Partitions"]) {
            let partition = Partition {
                topic: text(&topic["Name"]),
                index: row["PartitionIndex"].as_u64().expect("a partition") as usize,
            };
            offsets.insert(
                partition,
                row["CommittedOffset"].as_i64().expect("an offset"),
            );
        }
    }
    Ok(offsets)
}

fn read_configs(
    client: &mut RawClient,
    kind: i8,
    name: &str,
    keys: &[&str],
) -> Result<BTreeMap<String, Config>> {
    let resource = json!({"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys});
    let response = request(
        client,
        "DescribeConfigs",
        2,
        &json!({"Resources": [resource]}),
    )?;
    let configs = items(&response["Results"][0]["Configs"]).iter();
    Ok(configs
        .map(|row| (text(&row["Name"]), config_of(row)))
        .collect())
}

fn config_of(row: &Value) -> Config {
    Config {
        value: text(&row["Value"]),
        is_set_on_topic: row["ConfigSource"] == SET_ON_TOPIC,
    }
}

fn read_acls(client: &mut RawClient) -> Result<BTreeSet<Acl>> {
    let filter = json!({"ResourceTypeFilter": TOPIC_RESOURCE, "PatternTypeFilter": ANY,
        "Operation": ANY, "PermissionType": ANY});
    let response = request(client, "DescribeAcls", 1, &filter)?;
    let mut acls = BTreeSet::new();
    for resource in items(&response["Resources"]) {
        acls.extend(items(&resource["Acls"]).iter().map(|acl| Acl {
            topic: text(&resource["ResourceName"]),
            principal: text(&acl["Principal"]),
        }));
    }
    Ok(acls)
}

fn read_log(client: &mut RawClient, topic: &str, partition: i32) -> Result<Log> {
    let wanted = json!({"PartitionIndex": partition, "Timestamp": EARLIEST});
    let fields = json!({"ReplicaId": -1, "Topics": [{"Name": topic, "Partitions": [wanted]}]});
    let response = request(client, "ListOffsets", 3, &fields)?;
    let start = response["Topics"][0]["Partitions"][0]["Offset"]
        .as_i64()
        .expect("an offset");
    let (name, mut offset, mut records) = (raw::Topic::Name(topic.into()), start, Vec::new());
    loop {
        let data = raw::fetch_once(client, &name, partition, offset, 1 << 20, true, 0)?;
        ensure!(
            data.error_code == 0,
            "{topic}-{partition}: error {}",
            data.error_code
        );
        let next = raw::decode(&data, offset, true, &mut records)?;
        if next >= data.last_stable_offset {
            return Ok(Log {
                start,
                stable: data.last_stable_offset,
                end: data.high_watermark,
                records: records.into_iter().map(record_of).collect(),
            });
        }
        ensure!(
            next > offset,
            "{topic}-{partition} has no batch at {offset}"
        );
        offset = next;
    }
}

fn record_of(record: kafka_protocol::records::Record) -> Record {
    let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
    Record {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(text).unwrap_or_default(),
        value: record.value.map(text),
    }
}
