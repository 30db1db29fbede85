//! Client quotas: what the cases share. They assert reported throttle times and lower bounds on
//! elapsed time only, so that a busy machine cannot fail them.

mod as_kafka;
mod cluster;
mod connections;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tarn_tests::http;
use tarn_tests::raw::{self, RawClient};

use crate::security::acls::{self, call, error};

pub(crate) const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
const REQUEST: &str = "request_percentage";
const MUTATION: &str = "controller_mutation_rate";
const CONNECTION: &str = "connection_creation_rate";

pub(crate) fn connect(port: u16, client_id: &'static str) -> RawClient {
    RawClient::connect(port).unwrap().named(client_id)
}

/// An entry of AlterClientQuotas. The entity reads `user=alice client-id`, where a type without a
/// name is the default. A value of `None` removes the quota.
pub(crate) fn entry(entity: &str, ops: &[(&str, Option<f64>)]) -> Value {
    let parts = entity.split_whitespace().map(|part| {
        let (kind, name) = part.split_once('=').unzip();
        json!({"EntityType": kind.unwrap_or(part), "EntityName": name})
    });
    let ops = ops
        .iter()
        .map(|(key, value)| json!({"Key": key, "Value": value, "Remove": value.is_none()}));
    json!({"Entity": Value::from_iter(parts), "Ops": Value::from_iter(ops)})
}

/// Returns the error code.
pub(crate) fn alter(port: u16, entity: &str, key: &str, value: Option<f64>) -> i64 {
    let request = json!({"Entries": [entry(entity, &[(key, value)])]});
    let mut admin = connect(port, "admin");
    error(&call(&mut admin, "AlterClientQuotas", 1, request))
}

pub(crate) fn set(port: u16, entity: &str, key: &str, value: f64) {
    assert_eq!(alter(port, entity, key, Some(value)), 0, "{entity} {key}");
}

/// The entity of a response's entry, as [`entry`] takes it, with sorted parts.
fn entity_of(entry: &Value) -> String {
    let parts = entry["Entity"].as_array().unwrap().iter().map(|part| {
        let kind = part["EntityType"].as_str().unwrap();
        let name = part["EntityName"].as_str();
        name.map_or(kind.to_owned(), |name| format!("{kind}={name}"))
    });
    Vec::from_iter(BTreeSet::from_iter(parts)).join(" ")
}

/// `ENTITY KEY VALUE` of each quota that matches the filter, or the error code.
pub(crate) fn describe(port: u16, filter: Value) -> Result<BTreeSet<String>, i64> {
    let mut admin = connect(port, "admin");
    let response = call(&mut admin, "DescribeClientQuotas", 1, filter);
    if error(&response) != 0 {
        return Err(error(&response));
    }
    let mut lines = BTreeSet::new();
    for entry in response["Entries"].as_array().unwrap() {
        for value in entry["Values"].as_array().unwrap() {
            let (key, value) = (value["Key"].as_str().unwrap(), value["Value"].as_f64());
            lines.insert(format!("{} {key} {}", entity_of(entry), value.unwrap()));
        }
    }
    Ok(lines)
}

fn throttle_ms(response: &Value) -> i64 {
    response["ThrottleTimeMs"].as_i64().unwrap()
}

fn batch(bytes: usize) -> bytes::Bytes {
    raw::batch(raw::PLAIN, &[&"x".repeat(bytes)])
}

/// Writes one record of this size to topic `t`, and returns the throttle time.
pub(crate) fn produce(client: &mut RawClient, bytes: usize) -> i64 {
    let response = call(client, "Produce", 9, acls::produce("t", &batch(bytes)));
    assert_eq!(error(&response), 0, "{response}");
    throttle_ms(&response)
}

/// Fetches topic `t` from its start, with this session id and epoch.
fn fetch(client: &mut RawClient, (id, epoch): (i64, i32)) -> Value {
    let request = json!({"SessionId": id, "SessionEpoch": epoch, "MinBytes": 1,
        "Topics": [{"Topic": "t", "Partitions": [{"PartitionMaxBytes": 1 << 20}]}]});
    let response = call(client, "Fetch", 12, request);
    assert_eq!(error(&response), 0, "{response}");
    response
}

pub(crate) fn metric(port: u16, series: &str) -> f64 {
    let scrape = http::get(port, "/metrics").unwrap().body;
    let of_line = |line: &str| line.strip_prefix(series)?.trim().parse().ok();
    let found = scrape.lines().find_map(of_line);
    found.unwrap_or_else(|| panic!("{series} is not in {scrape}"))
}

fn throttled(metrics_port: u16, key: &str) -> f64 {
    let series = format!("tarn_quota_throttled_total{{quota=\"{key}\"}}");
    metric(metrics_port, &series)
}
