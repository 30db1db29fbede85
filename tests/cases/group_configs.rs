//! Group configs beside Kafka, in snapshots, and in a cluster that was upgraded.

use serde_json::{Value, json};
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use crate::combined::upgrade::features;
use crate::combined::upgrade::fixtures::{SECOND, open};
use crate::fixture::SOON;

const GROUP: i8 = 32;
const DYNAMIC_GROUP_CONFIG: i8 = 8;

fn call(port: u16, api: &str, version: i16, fields: &Value) -> Value {
    let mut client = RawClient::connect(port).unwrap();
    client.call_json(api, version, fields).unwrap()
}

/// Sends `NAME=VALUE` as SET, `NAME+=VALUE` as APPEND and `NAME` as DELETE; returns the error code.
fn alter_with(port: u16, api: &str, group: &str, changes: &str, validate_only: bool) -> i64 {
    let change = |text: &str| match (text.split_once("+="), text.split_once('=')) {
        (Some((name, value)), _) => json!({"Name": name, "ConfigOperation": 2, "Value": value}),
        (_, Some((name, value))) => json!({"Name": name, "Value": value}),
        _ => json!({"Name": text, "ConfigOperation": 1, "Value": null}),
    };
    let configs: Value = changes.split_whitespace().map(change).collect();
    let resource = json!({"ResourceType": GROUP, "ResourceName": group, "Configs": configs});
    let fields = json!({"Resources": [resource], "ValidateOnly": validate_only});
    let response = call(port, api, 1, &fields);
    response["Responses"][0]["ErrorCode"].as_i64().unwrap()
}

/// IncrementalAlterConfigs, with changes as in `alter_with`.
pub(crate) fn alter(port: u16, group: &str, changes: &str) -> i64 {
    alter_with(port, "IncrementalAlterConfigs", group, changes, false)
}

/// All configs of a group, sorted by name.
fn describe(port: u16, group: &str) -> Vec<Value> {
    let resource = json!({"ResourceType": GROUP, "ResourceName": group, "ConfigurationKeys": null});
    let fields = json!({"Resources": [resource], "IncludeSynonyms": true});
    let response = call(port, "DescribeConfigs", 4, &fields);
    let mut configs = response["Results"][0]["Configs"]
        .as_array()
        .unwrap()
        .clone();
    configs.sort_by_key(|it| it["Name"].to_string());
    configs
}

/// The configs that are set for a group, as `NAME=VALUE` with spaces between them.
pub(crate) fn own(port: u16, group: &str) -> String {
    let mut configs = describe(port, group);
    configs.retain(|it| it["ConfigSource"] == DYNAMIC_GROUP_CONFIG);
    let text = |it: &Value| format!("{}={}", it["Name"], it["Value"]).replace('"', "");
    Vec::from_iter(configs.iter().map(text)).join(" ")
}

pub(crate) fn await_own(port: u16, group: &str, expected: &str) {
    wait::until(SOON, &format!("{group} has `{expected}`"), || {
        let found = own(port, group);
        (found == expected).then_some(()).ok_or(found)
    });
}

/// Changes that are applied to one group in this order, each with Kafka's error code.
const CHANGES: [(&str, i64); 22] = [
    (
        "consumer.session.timeout.ms=50000 consumer.heartbeat.interval.ms=7000",
        0,
    ),
    ("consumer.session.timeout.ms=60001", 40),
    ("consumer.heartbeat.interval.ms=4999", 40),
    ("consumer.assignment.interval.ms=15001", 40),
    ("consumer.session.timeout.ms=soon", 40),
    ("consumer.session.timeout.ms+=50000", 40),
    ("share.isolation.level=read_committed no.such.config=1", 40),
    ("no.such.config", 0),
    ("share.isolation.level=READ_COMMITTED", 40),
    ("share.auto.offset.reset=none", 40),
    ("share.auto.offset.reset=by_duration:-PT1H", 40),
    ("share.auto.offset.reset=by_duration:P1DT2H", 0),
    ("share.delivery.count.limit=11", 40),
    ("share.partition.max.record.locks=4001", 40),
    ("share.record.lock.duration.ms=14999", 40),
    ("share.renew.acknowledge.enable=false", 0),
    ("share.session.timeout.ms=5000", 40),
    ("share.session.timeout.ms=5001", 0),
    ("streams.num.standby.replicas=3", 40),
    (
        "streams.num.standby.replicas=2 streams.num.standby.replicas=1",
        42,
    ),
    ("streams.num.standby.replicas=2", 0),
    ("consumer.heartbeat.interval.ms", 0),
];

fn config_tool(bootstrap: &str, arguments: &str) -> String {
    let arguments = format!("--bootstrap-server {bootstrap} --entity-type groups {arguments}");
    let output = tools::run(
        "kafka.admin.ConfigCommand",
        &Vec::from_iter(arguments.split(' ')),
    );
    assert_eq!(output.code, 0, "{output:?}");
    output.stdout
}

#[test]
fn they_are_validated_described_and_listed_as_by_kafka() {
    let settings = [
        ("group.share.min.session.timeout.ms", "1000"),
        ("group.streams.num.standby.replicas", "1"),
        ("metadata.log.max.record.bytes.between.snapshots", "1000"),
    ];
    let kafka = Kafka::start_with(tarn_tests::jars::KAFKA_CURRENT, &settings);
    let mut tarn = Tarn::start_with(&settings);
    let stored = "consumer.session.timeout.ms=50000 share.auto.offset.reset=by_duration:P1DT2H \
        share.renew.acknowledge.enable=false share.session.timeout.ms=5001 \
        streams.num.standby.replicas=2";
    for (name, port) in [("Kafka", kafka.port()), ("Tarn", tarn.port())] {
        for (changes, code) in CHANGES {
            assert_eq!(alter(port, "g", changes), code, "{name}: {changes}");
        }
        let level = "share.isolation.level=read_committed";
        assert_eq!(alter(port, "", level), 42, "{name}");
        assert_eq!(
            alter_with(port, "IncrementalAlterConfigs", "g", level, true),
            0
        );
        assert_eq!(alter(port, "replaced", "share.delivery.count.limit=3"), 0);
        assert_eq!(
            alter_with(port, "AlterConfigs", "replaced", level, false),
            0
        );
        await_own(port, "replaced", level);
        await_own(port, "g", stored);
        wait::until(SOON, "both groups are listed", || {
            let listed = call(
                port,
                "ListConfigResources",
                1,
                &json!({"ResourceTypes": [GROUP]}),
            );
            let listed = listed["ConfigResources"].as_array().unwrap().iter();
            let mut names = Vec::from_iter(listed.map(|it| it["ResourceName"].to_string()));
            names.sort();
            (names == ["\"g\"", "\"replaced\""])
                .then_some(())
                .ok_or(names.concat())
        });
    }
    tarn.stop();
    tarn.restart();
    for group in ["g", "replaced", "without-configs"] {
        assert_eq!(describe(tarn.port(), group), describe(kafka.port(), group));
    }
    let sorted = |bootstrap: String| {
        let output = config_tool(&bootstrap, "--describe");
        let mut lines = Vec::from_iter(output.lines().map(str::to_owned));
        lines.sort();
        lines
    };
    assert_eq!(sorted(tarn.bootstrap()), sorted(kafka.bootstrap()));
    let change = "--entity-name replaced --alter --delete-config share.isolation.level \
        --add-config share.delivery.count.limit=4";
    config_tool(&tarn.bootstrap(), change);
    await_own(tarn.port(), "replaced", "share.delivery.count.limit=4");
    tarn.check_healthy();
}

#[test]
fn an_upgraded_cluster_has_them_and_gets_the_group_features_on_request() {
    let mut tarn = open(SECOND, "source", &[]);
    let set = || alter(tarn.port(), "g", "share.auto.offset.reset=earliest");
    let names = ["group.version", "share.version", "streams.version"];
    let enable = |name| features(&tarn, &format!("upgrade --feature {name}=1"));
    assert_eq!(set(), 0);
    let levels = |node: &Tarn| {
        let described = features(node, "describe").stdout;
        names.map(|name| {
            described
                .lines()
                .find(|it| it.contains(name))
                .unwrap()
                .ends_with('1')
        })
    };
    assert_eq!(levels(&tarn), [false; 3]);
    assert_eq!(names.map(|name| enable(name).code), [0; 3]);
    assert_eq!(
        (levels(&tarn), levels(&Tarn::start())),
        ([true; 3], [true; 3])
    );
    tarn.check_healthy();
}
