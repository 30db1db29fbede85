//! Compares Tarn with Kafka 3.9 in each request version that Kafka 4.0 removed.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;
use tarn_wire::ApiKey;

use super::{checked_features, requests};
use crate::clients::{command_of, outcomes};
use crate::fixture::{SOON, all_codecs, headers_and_nulls, three_transactions};

const SETTINGS: &[(&str, &str)] = &[
    (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ),
    ("allow.everyone.if.no.acl.found", "true"),
    ("log.retention.ms", "-1"),
    ("message.max.bytes", "1048588"),
];
const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// Both brokers have the same bytes in these topics.
const MIRRORED: [&str; 5] = [
    requests::TOPIC,
    "codecs",
    "append-time",
    "zstd",
    "transactions",
];
/// The APIs of Kafka 3.9 that Tarn does not have in any version.
const MISSING: &str = "AlterReplicaLogDirs, CreateDelegationToken, RenewDelegationToken, \
                       ExpireDelegationToken, DescribeDelegationToken";

#[test]
fn legacy_versions_get_the_responses_of_kafka_3_9() {
    let Some(client) = command_of("message-sets") else {
        return;
    };
    let kafka = Kafka::start_with("3.9.1", SETTINGS);
    let mut tarn = Tarn::start_with(SETTINGS);
    fill(&kafka.cluster());
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    tarn.add_topics("m", &MIRRORED.join("|"));
    for topic in MIRRORED {
        tarn.await_caught_up(&kafka.cluster(), topic, 1, SOON);
    }
    let features = checked_features(&tarn);
    assert!(features.ends_with(&format!(": {MISSING}\"]")), "{features}");

    let versions = legacy_versions(&kafka, &tarn);
    check_topic_configs(&kafka, &tarn);
    let readable = format!("{},unconverted,to-zstd", MIRRORED.join(","));
    let observe = |cluster: Cluster, port| {
        create_own_topics(&cluster);
        let mut steps = outcomes(&client, &cluster.bootstrap, &readable);
        steps.extend(responses(port, &versions));
        steps.extend(timestamp_limits(&cluster));
        steps
    };
    // Tarn is first, so that its mirror cannot copy the ACLs and offsets that the requests create.
    let actual = observe(tarn.cluster(), tarn.port());
    let expected = observe(kafka.cluster(), kafka.port());
    assert_eq!(actual.len(), expected.len());
    assert!(actual.len() > 500, "only {} steps", actual.len());
    let mut differences = Vec::new();
    for ((step, of_kafka), (_, of_tarn)) in expected.iter().zip(&actual) {
        if of_kafka != of_tarn {
            differences.push(format!("{step}\n  Kafka: {of_kafka}\n  Tarn:  {of_tarn}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    tarn.check_healthy();
}

#[test]
fn describe_configs_v0_marks_the_defaults() {
    let tarn = Tarn::start();
    tarn.cluster()
        .create_topic("t", 1, json!({"retention.ms": "-1"}));
    let mut client = RawClient::connect(tarn.port()).unwrap();
    for (key, is_default) in [("retention.ms", 0), ("preallocate", 1)] {
        let resource = json!({"ResourceType": 2, "ResourceName": "t", "ConfigurationKeys": [key]});
        let request = json!({"Resources": [resource]});
        let response = client.call_json("DescribeConfigs", 0, &request).unwrap();
        assert_eq!(
            response["Results"][0]["Configs"][0]["IsDefault"],
            is_default
        );
    }
}

/// Tarn accepts every topic config of Kafka 3.9, with the value that Kafka reports.
fn check_topic_configs(kafka: &Kafka, tarn: &Tarn) {
    let resource = json!({"ResourceType": 2, "ResourceName": "codecs", "ConfigurationKeys": null});
    let mut client = RawClient::connect(kafka.port()).unwrap();
    let request = json!({"Resources": [resource]});
    let response = client.call_json("DescribeConfigs", 1, &request).unwrap();
    let mut configs = json!({});
    for config in response["Results"][0]["Configs"].as_array().unwrap() {
        configs[config["Name"].as_str().unwrap()] = config["Value"].clone();
    }
    assert!(configs[DIFFERENCE].is_string(), "{response}");
    for cluster in [kafka.cluster(), tarn.cluster()] {
        cluster.create_topic("every-config", 1, configs.clone());
    }
}

/// Which timestamps a topic accepts, with the older limit alone and with a newer one.
fn timestamp_limits(cluster: &Cluster) -> Vec<(String, String)> {
    const HOUR_MS: i64 = 3_600_000;
    let mut steps = Vec::new();
    for (topic, newer) in [
        ("limited", None),
        ("limited-before", Some(("before", HOUR_MS))),
        ("limited-after", Some(("after", 9 * HOUR_MS))),
        ("unlimited-after", Some(("after", i64::MAX))),
    ] {
        let mut configs = json!({DIFFERENCE: (3 * HOUR_MS).to_string()});
        if let Some((direction, ms)) = newer {
            configs[format!("message.timestamp.{direction}.max.ms")] = ms.to_string().into();
        }
        cluster.create_topic(topic, 1, configs);
        let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let accepted = [-4, -2, 2, 4].map(|hours| {
            let records = json!([{"value": "v", "timestamp": now_ms + hours * HOUR_MS}]);
            let fields = json!({"topic": topic, "records": records});
            cluster.try_call("produce", fields).is_ok()
        });
        assert!(accepted[2] && !accepted[0], "{topic}: {accepted:?}");
        steps.push((topic.to_owned(), format!("{accepted:?}")));
    }
    steps
}

fn fill(source: &Cluster) {
    source.create_topic(requests::TOPIC, 1, json!({"retention.ms": "-1"}));
    source.create_topic(
        "append-time",
        1,
        json!({"message.timestamp.type": "LogAppendTime"}),
    );
    for topic in ["codecs", "zstd", "transactions"] {
        source.create_topic(topic, 1, json!({}));
    }
    headers_and_nulls(source, requests::TOPIC);
    all_codecs(source, "codecs", &["none", "gzip", "snappy", "lz4"]);
    all_codecs(source, "append-time", &["none", "gzip"]);
    all_codecs(source, "zstd", &["zstd", "none"]);
    three_transactions(source, "transactions", "legacy-writer");
}

fn create_own_topics(cluster: &Cluster) {
    for (topic, configs) in [
        (requests::SPARE_TOPIC, json!({})),
        (requests::DENIED_TOPIC, json!({})),
        (
            "unconverted",
            json!({"message.downconversion.enable": "false"}),
        ),
        ("to-plain", json!({})),
        ("to-gzip", json!({"compression.type": "gzip"})),
        ("to-zstd", json!({"compression.type": "zstd"})),
        (
            "to-uncompressed",
            json!({"compression.type": "uncompressed"}),
        ),
        ("to-compacted", json!({"cleanup.policy": "compact"})),
        (
            "to-append-time",
            json!({"message.timestamp.type": "LogAppendTime"}),
        ),
        ("to-small", json!({"max.message.bytes": "1000"})),
    ] {
        cluster.create_topic(topic, 1, configs);
        assert_eq!(cluster.end_offset(topic, 0), 0);
    }
}

/// The versions that Kafka 3.9 advertises and Kafka 4 does not. Tarn must advertise all of 3.9's.
fn legacy_versions(kafka: &Kafka, tarn: &Tarn) -> Vec<(&'static str, i16)> {
    let of_kafka_4 = raw::api_versions(Kafka::shared().port()).unwrap();
    let of_tarn = raw::api_versions(tarn.port()).unwrap();
    let mut legacy = Vec::new();
    let mut missing = Vec::new();
    for (key, (min, max)) in raw::api_versions(kafka.port()).unwrap() {
        let name = ApiKey(key).name();
        let Some(&(own_min, own_max)) = of_tarn.get(&key) else {
            missing.push(name);
            continue;
        };
        assert!(own_min <= min && max <= own_max, "{name} v{min} to v{max}");
        let (current_min, _) = of_kafka_4[&key];
        legacy.extend((min..current_min).map(|version| (name, version)));
    }
    assert_eq!(missing.join(", "), MISSING);
    legacy
}

fn responses(port: u16, versions: &[(&str, i16)]) -> Vec<(String, String)> {
    let mut client = RawClient::connect(port).unwrap();
    let mut call =
        |api: &str, version, request: &Value| client.call_json(api, version, request).unwrap();
    // Version 0 must neither show nor delete the prefixed ACL.
    for pattern_type in [requests::PREFIXED, requests::LITERAL] {
        call("CreateAcls", 1, &requests::create_acl(pattern_type));
    }
    wait::until(SOON, "the ACLs and the coordinator are loaded", || {
        call("FindCoordinator", 0, &json!({"Key": requests::GROUP}));
        let offsets = call("OffsetFetch", 2, &requests::offset_fetch());
        let acls = call("DescribeAcls", 1, &requests::of("DescribeAcls", 1)[0]);
        let is_loaded = offsets["ErrorCode"] == 0 && acls["Resources"][0].is_object();
        is_loaded.then_some(()).ok_or(format!("{offsets} {acls}"))
    });
    let mut steps = Vec::new();
    // Kafka 4 still advertises Produce v2. OffsetFetch v1 reads what OffsetCommit v1 has written.
    for &(api, version) in versions.iter().chain(&[("Produce", 2), ("OffsetFetch", 1)]) {
        for request in requests::of(api, version) {
            let mut response = call(api, version, &request);
            remove_incomparable(&mut response);
            steps.push((format!("{api} v{version} {request}"), response.to_string()));
        }
    }
    steps
}

fn remove_incomparable(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_incomparable),
        Value::Object(fields) => {
            fields.remove("ErrorMessage");
            fields.remove("LogDir");
            // Kafka 3.9 never sets it.
            fields.remove("IsDefault");
            fields.values_mut().for_each(remove_incomparable);
        }
        _ => {}
    }
}
