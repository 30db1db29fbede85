//! The brokers of one cluster, and the requests with which the barrier reads their state.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use crate::raw::RawClient;

const METADATA_VERSION: i16 = 12;
const LATEST_OFFSET: i64 = -1;

/// All brokers of a cluster, by id.
pub(super) struct Brokers(BTreeMap<i32, SocketAddr>);

impl Brokers {
    pub(super) fn ids(&self) -> impl Iterator<Item = i32> {
        self.0.keys().copied()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.0.values().copied()
    }

    pub(super) fn any(&self) -> SocketAddr {
        self.addresses().next().expect("a cluster has a broker")
    }

    pub(super) fn address(&self, id: i32) -> Result<SocketAddr> {
        let address = self.0.get(&id).copied();
        address.with_context(|| format!("there is no broker {id}"))
    }

    pub(super) fn high_watermark(
        &self,
        topic: &MetadataResponseTopic,
        partition: i32,
    ) -> Result<i64> {
        let name = name_of(topic);
        let mut partitions = topic.partitions.iter();
        let described = partitions.find(|it| it.partition_index == partition);
        let described = described.with_context(|| format!("{name}-{partition} is unknown"))?;
        let leader = self.address(described.leader_id.0)?;
        let wanted = json!({"PartitionIndex": partition, "Timestamp": LATEST_OFFSET});
        let request = json!({"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [wanted]}]});
        let response = call(leader, "ListOffsets", 5, &request)?;
        let listed = &response["Topics"][0]["Partitions"][0];
        ensure!(listed["ErrorCode"] == 0, "ListOffsets: {response}");
        Ok(number(&listed["Offset"]))
    }
}

/// What one broker reports, in an order that is the same on every broker.
#[derive(Debug, PartialEq)]
pub(super) struct Metadata {
    /// The advertised port of each broker that is not fenced.
    ports: BTreeMap<i32, i32>,
    pub(super) topics: BTreeMap<String, MetadataResponseTopic>,
}

impl Metadata {
    pub(super) fn read(address: SocketAddr) -> Result<Metadata> {
        let all_topics = MetadataRequest::default().with_topics(None);
        let response = RawClient::connect_to(address)?.call(METADATA_VERSION, &all_topics)?;
        let brokers = response.brokers.iter();
        let ports = brokers.map(|it| (it.node_id.0, it.port)).collect();
        let mut topics = BTreeMap::new();
        for mut topic in response.topics {
            topic.partitions.sort_by_key(|it| it.partition_index);
            topics.insert(name_of(&topic).to_owned(), topic);
        }
        Ok(Metadata { ports, topics })
    }

    /// Returns `None` if a broker or a replica is not among the `running` brokers. Fails while a
    /// running broker is fenced.
    pub(super) fn complete_brokers(&self, running: &[SocketAddr]) -> Result<Option<Brokers>> {
        let mut brokers = BTreeMap::new();
        for (&id, &port) in &self.ports {
            let Some(&address) = running.iter().find(|it| i32::from(it.port()) == port) else {
                return Ok(None);
            };
            brokers.insert(id, address);
        }
        ensure!(
            brokers.len() == running.len(),
            "of {running:?}, only {brokers:?} are registered and not fenced"
        );
        let partitions = self.topics.values().flat_map(|topic| &topic.partitions);
        let mut replicas = partitions.flat_map(|partition| &partition.replica_nodes);
        let is_complete = replicas.all(|id| brokers.contains_key(&id.0));
        Ok(is_complete.then_some(Brokers(brokers)))
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_ref().map_or("", |name| name.0.as_str())
}

pub(super) fn cluster_id(address: SocketAddr) -> Result<String> {
    let no_topics = MetadataRequest::default().with_topics(Some(Vec::new()));
    let response = RawClient::connect_to(address)?.call(METADATA_VERSION, &no_topics)?;
    let id = response.cluster_id.context("it reports no cluster id")?;
    Ok(id.to_string())
}

/// Connects under the name of Tarn's tools, and returns the API keys that they are offered. Under
/// another name, a mirror request would change the revision that the broker assumes for others.
fn connect(address: SocketAddr) -> Result<(RawClient, Vec<i16>)> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("tarn"))
        .with_client_software_version(StrBytes::from_static_str("1"));
    let mut client = RawClient::connect_to(address)?;
    let response = client.call(3, &request)?;
    let keys = response.api_keys.iter().map(|api| api.api_key).collect();
    Ok((client, keys))
}

pub(super) fn supports(address: SocketAddr, api_key: i16) -> Result<bool> {
    let (_, keys) = connect(address)?;
    Ok(keys.contains(&api_key))
}

/// Fails if the response has a top-level error.
pub(super) fn call(address: SocketAddr, api: &str, version: i16, fields: &Value) -> Result<Value> {
    let (mut client, _) = connect(address)?;
    let response = client.call_json(api, version, fields)?;
    let error_code = response["ErrorCode"].as_i64().unwrap_or(0);
    ensure!(error_code == 0, "{api} at {address}: {response}");
    Ok(response)
}

/// The elements of a list. A tagged field is absent if its list is empty.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().expect("the schema has a string here")
}

pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().expect("the schema has a number here")
}
