//! Sources that withhold topic configs, or have configs that Tarn does not.

use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use bytes::Bytes;
use kafka_protocol::messages::DescribeConfigsResponse;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use serde_json::{Value, json};
use tarn_tests::link::{framed, read_frame};
use tarn_tests::ports::free_port;
use tarn_tests::raw::{self, RawClient};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::assert_output;
use crate::fixture::SOON;
use crate::subcommands::shell;

/// What the source does at DescribeConfigs.
#[derive(Clone, Copy, Debug)]
enum Behavior {
    Denies,
    ReturnsNothing,
    Disconnects,
    AddsVendorConfig,
    /// As Redpanda by default.
    KeepsTombstones,
    /// Its topic has `remote.storage.enable=true`.
    IsTiered,
}

/// A source with the topic `t` of ten records, behind a proxy.
struct Source {
    node: Tarn,
    bootstrap: String,
    behavior: Arc<Mutex<Behavior>>,
}

impl Source {
    fn start(behavior: Behavior, configs: &[(&str, &str)]) -> Source {
        let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, front) = (free_port(), proxy.local_addr().unwrap().port());
        let settings = Settings::default().listener_at("FRONT", "PLAINTEXT", port, front);
        let source = Source {
            node: Tarn::start_with(&settings.pairs()),
            bootstrap: settings.bootstrap("FRONT"),
            behavior: Arc::new(Mutex::new(behavior)),
        };
        let behavior = source.behavior.clone();
        thread::spawn(move || {
            for client in proxy.incoming().flatten() {
                let behavior = behavior.clone();
                thread::spawn(move || relay(client, port, &behavior));
            }
        });
        create_with_records(&source.node, "t", configs);
        source
    }

    fn mirrored_to(&self, tarn: Tarn, configs: &[(&str, &str)]) -> Tarn {
        tarn.create_mirror("m", &self.bootstrap, configs);
        tarn.add_topics("m", "t");
        await_value("the copy", 10, || offset(&tarn, "t", LATEST));
        tarn
    }
}

fn relay(mut client: TcpStream, port: u16, behavior: &Mutex<Behavior>) -> io::Result<()> {
    const DESCRIBE_CONFIGS_V4: [u8; 4] = [0, 32, 0, 4];
    let mut server = TcpStream::connect(("127.0.0.1", port))?;
    loop {
        let request = read_frame(&mut client)?;
        server.write_all(&framed(&request))?;
        let mut frame = read_frame(&mut server)?;
        if request.starts_with(&DESCRIBE_CONFIGS_V4) {
            let mut body = Bytes::from(frame.split_off(5));
            let mut response = DescribeConfigsResponse::decode(&mut body, 4).unwrap();
            let result = &mut response.results[0];
            match *behavior.lock().unwrap() {
                Behavior::Denies => (result.error_code, result.configs) = (29, Vec::new()),
                Behavior::ReturnsNothing => result.configs.clear(),
                Behavior::Disconnects => return Ok(()),
                Behavior::AddsVendorConfig => result.configs.push(
                    DescribeConfigsResourceResult::default()
                        .with_name("confluent.value.schema.validation".into())
                        .with_value(Some("true".into()))
                        .with_config_source(1),
                ),
                Behavior::KeepsTombstones => report(result, "delete.retention.ms", "-1"),
                Behavior::IsTiered => report(result, "remote.storage.enable", "true"),
            }
            response.encode(&mut frame, 4).unwrap();
        }
        client.write_all(&framed(&frame))?;
    }
}

fn report(result: &mut DescribeConfigsResult, name: &str, value: &'static str) {
    for config in result.configs.iter_mut().filter(|it| *it.name == *name) {
        config.value = Some(value.into());
    }
}

fn call(node: &Tarn, api: &str, version: i16, fields: Value) -> Value {
    let mut client = RawClient::connect(node.port()).unwrap();
    client.call_json(api, version, &fields).unwrap()
}

fn await_value(what: &str, expected: impl Into<Value>, probe: impl Fn() -> Value) {
    let expected = expected.into();
    wait::until(SOON, &format!("{what}: {expected}"), || match probe() {
        found if found == expected => Ok(()),
        found => Err(found.to_string()),
    });
}

fn create_with_records(node: &Tarn, name: &str, configs: &[(&str, &str)]) {
    let configs: Value = configs
        .iter()
        .map(|(k, v)| json!({"Name": k, "Value": v}))
        .collect();
    let topic = json!({"Name": name, "NumPartitions": 1, "ReplicationFactor": 1,
        "Configs": configs});
    let request = json!({"Topics": [topic], "timeoutMs": 30_000});
    let created = call(node, "CreateTopics", 7, request);
    assert_eq!(created["Topics"][0]["ErrorCode"], 0, "{created}");
    await_value("a leader", 0, || offset(node, name, LATEST));
    let batch = raw::batch(raw::PLAIN, &["v"; 10]);
    let mut client = RawClient::connect(node.port()).unwrap();
    client.append(name, 0, batch, 1, 9).unwrap();
}

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

fn offset(node: &Tarn, topic: &str, at: i64) -> Value {
    let topic = json!({"Name": topic, "Partitions": [{"Timestamp": at}]});
    let listed = call(
        node,
        "ListOffsets",
        6,
        json!({"ReplicaId": -1, "Topics": [topic]}),
    );
    listed["Topics"][0]["Partitions"][0]["Offset"].clone()
}

/// The configs that are set on `t`.
fn configs(node: &Tarn) -> Value {
    let resource = json!({"ResourceType": 2, "ResourceName": "t"});
    let described = call(node, "DescribeConfigs", 4, json!({"Resources": [resource]}));
    let all = described["Results"][0]["Configs"]
        .as_array()
        .unwrap()
        .iter();
    all.filter(|it| it["ConfigSource"] == 1)
        .map(|it| (it["Name"].as_str().unwrap(), it["Value"].clone()))
        .collect()
}

/// The items of the notices of one kind, which are about the only topic or about a config.
fn notices(node: &Tarn, kind: &str) -> Value {
    let all = match kind {
        "unused" => crate::subcommands::json(node, "status m")["mirrors"][0]["notices"].take(),
        _ => node.describe("m")[0]["notices"].take(),
    };
    let all = all.as_array().unwrap().iter();
    all.filter(|it| it["kind"] == kind)
        .map(|it| it["item"].clone())
        .collect()
}

#[test]
fn a_failover_deletes_nothing_while_the_retention_of_the_source_is_unknown() {
    for behavior in [
        Behavior::Denies,
        Behavior::ReturnsNothing,
        Behavior::Disconnects,
    ] {
        let mut source = Source::start(behavior, &[("retention.ms", "-1")]);
        let eager = [
            ("log.retention.ms", "1"),
            ("log.retention.bytes", "1"),
            ("log.retention.check.interval.ms", "100"),
            ("log.initial.task.delay.ms", "0"),
        ];
        let mut tarn = source.mirrored_to(Tarn::start_with(&eager), &[]);
        source.node.kill();
        tarn.stop();
        tarn.restart();
        assert_eq!(notices(&tarn, "retention"), json!(["t"]), "{behavior:?}");
        tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", "t", "--wait"]);
        // Proves that retention has run since the failover.
        create_with_records(&tarn, "witness", &[]);
        await_value("retention", 10, || offset(&tarn, "witness", EARLIEST));
        assert_eq!(offset(&tarn, "t", EARLIEST), 0, "{behavior:?}");
        tarn.check_healthy();
    }
}

#[test]
fn retention_is_unlimited_exactly_while_it_is_unknown_and_other_configs_stay() {
    let set = [("retention.ms", "3600000"), ("segment.ms", "60000")];
    let source = Source::start(Behavior::AddsVendorConfig, &set);
    let tarn = source.mirrored_to(Tarn::start(), &[]);
    let unlimited = json!({"retention.ms": "-1", "retention.bytes": "-1",
        "cleanup.policy": "delete", "segment.ms": "60000"});
    for (behavior, expected, named) in [
        (Behavior::ReturnsNothing, unlimited.clone(), json!(["t"])),
        (Behavior::AddsVendorConfig, Value::from_iter(set), json!([])),
        (Behavior::Denies, unlimited, json!(["t"])),
    ] {
        *source.behavior.lock().unwrap() = behavior;
        await_value("configs", expected, || configs(&tarn));
        for kind in ["retention", "configs"] {
            await_value(kind, named.clone(), || notices(&tarn, kind));
        }
    }
    let exclude = "mirror.topic.properties.exclude=retention.ms";
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", exclude]);
    await_value("retention", json!([]), || notices(&tarn, "retention"));
    assert_eq!(configs(&tarn)["retention.ms"], Value::Null);
}

#[test]
fn vendor_and_tiering_configs_are_no_problem_and_an_exclusion_keeps_the_defaults() {
    let set = [
        ("flush.ms", "5000"),
        ("local.retention.ms", "1000"),
        ("min.insync.replicas", "1"),
        ("remote.storage.enable", "false"),
        ("unclean.leader.election.enable", "true"),
    ];
    let source = Source::start(Behavior::AddsVendorConfig, &set);
    let tarn = source.mirrored_to(
        Tarn::start(),
        &[
            ("mirror.topic.properties.exclude", "flush.*"),
            ("mirror.min.isr.sync.enable", "false"),
        ],
    );
    let mut unused = vec!["confluent.value.schema.validation"];
    unused.extend(set.map(|(key, _)| key));
    await_value("unused", unused, || notices(&tarn, "unused"));
    assert_eq!(
        (notices(&tarn, "configs"), configs(&tarn)),
        (json!([]), json!({}))
    );
    let include = |key| {
        let config = format!("mirror.topic.properties.include={key}");
        tarn.mirrors(&["--alter", "--mirror", "m", "--add-config", &config])
    };
    assert_output(&include("min.isr"), 1, &["not a topic config"]);
    assert_output(&include("min.insync.replicas"), 0, &[]);
    await_value("configs", json!({"min.insync.replicas": "1"}), || {
        configs(&tarn)
    });
}

#[test]
fn a_table_keeps_the_tombstones_that_its_source_keeps_for_ever() {
    let source = Source::start(Behavior::KeepsTombstones, &[]);
    let compact = json!({"topic": "t", "set": {"cleanup.policy": "compact"}});
    source.node.cluster().call("alter_topic", compact);
    let decided = [
        ("mirror.failover.offset.gap", "0"),
        ("mirror.check.ignore.items", "verify,disk"),
    ];
    let tarn = source.mirrored_to(Tarn::start(), &decided);
    let script = "tarn mirror check m --strict --wait 60s &&
        tarn mirror promote m t --quiet-period 100ms --yes";
    let output = shell(&tarn, script);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(configs(&tarn)["delete.retention.ms"], i64::MAX.to_string());
}

#[test]
fn a_setup_does_not_take_the_local_segments_of_a_tiered_topic_for_its_size() {
    let (source, tarn) = (Source::start(Behavior::IsTiered, &[]), Tarn::start());
    let setup = format!("tarn mirror setup m --source {}", source.bootstrap);
    let phrases = ["Disk needed: unknown", "are or may be tiered: t\n"];
    let output = shell(&tarn, &setup);
    let has_all = phrases.iter().all(|it| output.stdout.contains(it));
    assert!(output.code == 5 && has_all, "{output:?}");
}
