//! Configs that decide what survives a failover: what the check, a promote and the preview report,
//! and what then happens.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use tarn_mirror_model::config::classification::ConfigClass;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::PLAIN_MODULE;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::remedies::login;
use super::{ANY_DISK, NO_GAP, Tool};
use crate::fixture::{open_transactional, unique};
use crate::security::acls::{call, call_until, grant, guarded};

const DAY_MS: i64 = 86_400_000;
const NO_VERIFY: (&str, &str) = ("mirror.check.ignore.items", "verify,topics");
const SMALL: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("log.retention.check.interval.ms", "100"),
];

/// Creates a topic with ten records that are `days` old.
fn create_aged(cluster: &Cluster, topic: &str, configs: Value, days: i64) {
    cluster.create_topic(topic, 1, configs);
    let timestamp = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - days * DAY_MS;
    let record = |key| json!({"key": format!("k{key}"), "value": "v", "timestamp": timestamp});
    cluster.produce(topic, (0..10).map(record).collect(), json!({}));
}

fn mirror(source: &Cluster, bootstrap: &str, topics: &[&str], configs: &[(&str, &str)]) -> Tarn {
    let tarn = Tarn::start_with(&SMALL);
    tarn.create_mirror(
        "m",
        bootstrap,
        &[configs, &[ANY_DISK, NO_GAP, NO_VERIFY]].concat(),
    );
    for topic in topics {
        tarn.add_topics("m", topic);
        tarn.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    }
    tarn
}

fn set_config(tarn: &Tarn, resource: (i8, &str), name: &str, value: &str) {
    let request = json!({"Resources": [{"ResourceType": resource.0, "ResourceName": resource.1,
        "Configs": [{"Name": name, "Value": value}]}]});
    let mut admin = RawClient::connect(tarn.port()).unwrap();
    call_until(&mut admin, 0, "IncrementalAlterConfigs", 1, request);
}

/// Waits until the command has this exit code and prints all `texts`.
#[track_caller]
fn expect_output(tool: &Tool, line: &str, code: i32, texts: &[&str]) -> String {
    wait::until(SETTLE_LIMIT, &format!("{line}: {texts:?}"), || {
        let output = tool.run(line);
        let printed = format!("{}{}", output.stdout, output.stderr);
        let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
        if output.code == code && texts.iter().all(|text| printed.contains(text)) {
            Ok(printed)
        } else {
            Err(format!("{output:?}"))
        }
    })
}

#[test]
fn records_that_local_retention_would_delete_are_named_before_the_failover() {
    let mut source = Tarn::start_with(&SMALL);
    let at_source = source.cluster();
    create_aged(
        &at_source,
        "table",
        json!({"cleanup.policy": "compact"}),
        30,
    );
    create_aged(&at_source, "old", json!({"retention.ms": "-1"}), 30);
    create_aged(&at_source, "young", json!({"retention.ms": "-1"}), 1);
    // The check would reject every promote, and these must reach the guard of their own topic.
    let excluded = [
        ("mirror.topic.properties.exclude", ".*"),
        ("mirror.promote.require.check", "false"),
    ];
    let topics = ["table", "old", "young"];
    let mut tarn = mirror(&at_source, &source.bootstrap(), &topics, &excluded);
    let tool = Tool(tarn.bootstrap());
    let expiring = |topic| format!("{topic}: after the failover, retention will delete up to 10 ");
    let [table, old, young] = topics.map(expiring);
    let policy = "table: cleanup.policy is compact on the source and delete on the destination";
    let details = [policy, &table, &old].map(|text| ("configs", text));
    let report = tool.expect_details("configs=fail", &details);
    let summary = report.item("configs")["summary"].to_string();
    assert!(summary.contains("after a failover: 2."), "{summary}");

    let promote = |topic| format!("promote m {topic} --quiet-period 200ms --no-fence --yes");
    for mode in ["--dry-run --timeout 20s", ""] {
        let rejected = tool.run(format!("{} {mode}", promote("old")).trim_end());
        assert!(
            rejected.code == 1 && rejected.stderr.contains("retention.ms is -1"),
            "{rejected:?}"
        );
    }
    tool.ok("promote m old --dry-run --force");
    tool.ok("promote m young --dry-run");
    let dry_run = "failover m --all --full --dry-run";
    let preview = expect_output(&tool, dry_run, 0, &[policy, &table, &old]);
    assert!(!preview.contains(&young), "{preview}");
    // Nothing is deleted at once, so the difference is only a warning.
    let promoted = tool.run(&promote("young"));
    assert!(
        promoted.code == 0 && promoted.stderr.contains("retention.ms is -1"),
        "{promoted:?}"
    );
    tool.set("mirror.check.ignore.names=young,retention.ms,cleanup.policy");
    tool.expect("");
    tool.set("mirror.check.ignore.names=young");

    // Neither the source nor the memory of its configs is needed.
    source.kill();
    tarn.stop();
    tarn.restart();
    let unknown = "old: retention.ms is unknown on the source";
    expect_output(&tool, dry_run, 0, &[unknown, &table, &old]);
    set_config(&tarn, (2, "old"), "retention.ms", "-1");
    wait::until(SETTLE_LIMIT, "the remedy is recognized", || {
        let preview = expect_output(&tool, dry_run, 0, &[&table]);
        if preview.contains("Topic old:") {
            Err(preview)
        } else {
            Ok(())
        }
    });
    tool.ok("failover m --all --yes");
    wait::until(SETTLE_LIMIT, "retention deletes the table", || {
        let starts = topics.map(|topic| tarn.cluster().start_offset(topic, 0));
        (starts == [10, 0, 0])
            .then_some(())
            .ok_or(format!("{starts:?}"))
    });
    tarn.check_healthy();
}

#[test]
fn compaction_that_only_the_destination_has_fails_the_check() {
    let source = Tarn::start_with(&SMALL);
    create_aged(&source.cluster(), "t", json!({}), 0);
    let tarn = mirror(&source.cluster(), &source.bootstrap(), &["t"], &[]);
    let tool = Tool(tarn.bootstrap());
    tool.expect("");
    set_config(&tarn, (2, "t"), "cleanup.policy", "compact");
    tool.expect_details("configs=fail", &[("configs", "only the latest record")]);
    tool.follow("set-topic-config", "configs");
    tool.expect("");
    tool.ok("failover m --all --yes");
    // A compacted topic rejects a record without a key.
    tarn.cluster()
        .produce("t", json!([{"value": "v"}]), json!({}));
    assert_eq!(tarn.cluster().consume("t", 0, false).len(), 11);
}

fn commit_transaction(source: &Cluster, name: &str) {
    open_transactional(source, name);
    source.call("txn_begin", json!({"name": name}));
    source.call(
        "produce",
        json!({"topic": "t", "name": name, "count": 2, "size": 9}),
    );
    source.call("txn_commit", json!({"name": name}));
    source.call("producer_close", json!({"name": name}));
}

#[test]
fn a_configured_failover_that_cannot_work_fails_the_check() {
    let source = Tarn::start_with(&SMALL);
    create_aged(&source.cluster(), "t", json!({}), 0);
    let untracked = [("mirror.transactions.tracking.enable", "false")];
    let tarn = mirror(&source.cluster(), &source.bootstrap(), &[], &untracked);
    let tool = Tool(tarn.bootstrap());
    tool.ok("add m t --no-wait");
    let verified = tool.run("verify m").stdout;
    assert!(
        !verified.contains("no difference in 1 partition; 0 batches"),
        "{verified}"
    );
    tool.expect("");
    tool.set("mirror.failover.consistent=true");
    tool.set("mirror.failover.fence=true");
    tool.expect("fences=fail");
    commit_transaction(&source.cluster(), &unique("untracked"));
    let report = tool.expect("consistent-point=fail fences=fail");
    assert!(report.item("fences").to_string().contains("no authorizer"));
    assert_ne!(tool.run("failover m --all --yes").code, 0);
    tool.follow("track-transactions", "consistent-point");
    tool.expect("fences=fail");
    tool.ok("failover m --all --fence=false --yes");
    assert_eq!(tarn.cluster().consume("t", 0, true).len(), 12);
}

#[test]
fn a_consistent_failover_needs_room_for_what_it_truncates() {
    let (source, name) = (Tarn::start_with(&SMALL), &unique("room"));
    let at_source = source.cluster();
    create_aged(&at_source, "t", json!({}), 0);
    let no_room = [("mirror.cut.max.bytes", "1")];
    let tarn = mirror(&at_source, &source.bootstrap(), &["t"], &no_room);
    let tool = Tool(tarn.bootstrap());
    tool.expect("");
    commit_transaction(&at_source, name);
    let remedy = "raise mirror.cut.max.bytes";
    tool.expect_details("consistent-point=fail", &[("consistent-point", remedy)]);
    expect_output(
        &tool,
        "failover m --all --consistent --dry-run",
        0,
        &[remedy],
    );
    tool.set("mirror.cut.max.bytes=0");
    tool.expect("");
}

#[test]
fn every_config_of_kafka_is_classified_and_raised_limits_are_reported() {
    let raised = [
        ("log.retention.hours", "720"),
        ("transaction.max.timeout.ms", "3600000"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &raised);
    let source = kafka.cluster();
    create_aged(&source, "t", json!({}), 10);
    assert_classified(&kafka);

    let ahead = "message.timestamp.after.max.ms";
    source.create_topic("ahead", 1, json!({ahead: "86400000"}));
    let tarn = mirror(&source, &kafka.bootstrap(), &["t", "ahead"], &[]);
    let tool = Tool(tarn.bootstrap());
    let timeout = "transaction.max.timeout.ms is 3600000 on the source and 900000";
    let timestamp = format!("ahead: {ahead} is 86400000 on the source and 3600000");
    let default = "New topics (broker config log.retention.ms): retention.ms is 2592000000";
    let details = [timeout, &timestamp, default].map(|text| ("configs", text));
    tool.expect_details("configs=fail", &details);
    expect_output(
        &tool,
        "failover m --all --dry-run",
        0,
        &[timeout, &timestamp],
    );
    tool.set(&format!("mirror.topic.properties.include={ahead}"));
    tool.expect_details("configs=fail", &[("configs", timeout)]);
    tool.set("mirror.check.ignore.names=transaction.max.timeout.ms");
    tool.expect_details("configs=warn", &[("configs", default)]);
    tool.follow("set-broker-config", "configs");
    tool.expect("");

    wait::until(SETTLE_LIMIT, "no topic config is left to remove", || {
        let shown = tarn.cluster().call("topic_config", json!({"topic": "t"}));
        assert_eq!(shown["configs"]["retention.ms"], "2592000000");
        let is_default = shown["sources"]["retention.ms"] != "DYNAMIC_TOPIC_CONFIG";
        is_default.then_some(()).ok_or(shown.to_string())
    });
    tool.ok("failover m --all --yes");
    assert_eq!(tarn.cluster().start_offset("t", 0), 0);
    let later = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 + DAY_MS / 2;
    let record = json!([{"value": "v", "timestamp": later}]);
    tarn.cluster().produce("ahead", record, json!({}));
}

#[test]
fn a_topic_that_is_created_after_a_switchover_gets_the_defaults_of_kafka() {
    let raised = [
        ("log.retention.hours", "-1"),
        ("message.max.bytes", "5000000"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &raised);
    let source = kafka.cluster();
    // No mirrored topic inherits either default.
    let own = json!({"retention.ms": "86400000", "max.message.bytes": "1000"});
    create_aged(&source, "t", own, 0);
    let tarn = mirror(&source, &kafka.bootstrap(), &["t"], &[]);
    let tool = Tool(tarn.bootstrap());
    let defaults = [
        "New topics (broker config log.retention.ms): retention.ms is -1",
        "New topics (broker config message.max.bytes): max.message.bytes is 5000000",
    ];
    tool.expect_details("configs=fail", &defaults.map(|text| ("configs", text)));
    let promote = "promote m --all --quiet-period 200ms --yes";
    expect_output(&tool, promote, 4, &defaults);
    tool.follow("set-broker-config", "configs");
    tool.expect("");
    tool.ok(promote);

    let cluster = tarn.cluster();
    create_aged(&cluster, "ledger", json!({}), 10);
    cluster.produce("ledger", json!([{"size": 3_000_000}]), json!({}));
    let shown = cluster.call("topic_config", json!({"topic": "ledger"}));
    assert_eq!(shown["configs"]["retention.ms"], "-1");
    assert_eq!(cluster.consume("ledger", 0, false).len(), 11);
}

#[test]
fn hidden_broker_configs_fail_the_strict_check_but_stop_no_switchover() {
    let settings = guarded(&["mirror"]).with("", SMALL);
    let source = Tarn::start_with(&settings.pairs());
    create_aged(&source.cluster(), "t", json!({}), 0);
    let acls = [
        "allow all topic *",
        "allow all group *",
        "allow describe cluster",
    ];
    grant(
        &mut RawClient::connect(source.port()).unwrap(),
        "mirror",
        &acls,
    );
    let login = login("PLAIN", PLAIN_MODULE, "mirror");
    let mut configs = Vec::from_iter(login.iter().map(|(key, value)| (*key, value.as_str())));
    configs.push(("mirror.acl.sync.enable", "false"));
    let tarn = mirror(
        &source.cluster(),
        &settings.bootstrap("USERS"),
        &["t"],
        &configs,
    );
    let tool = Tool(tarn.bootstrap());
    let report = tool.expect("configs=warn");
    assert_eq!(
        report.item("configs")["remedies"][0]["kind"],
        "grant-at-source"
    );
    assert_eq!(tool.run("check m --strict").code, 4);
    tool.set("mirror.check.ignore.names=broker-configs");
    expect_output(&tool, "check m --strict", 0, &[]);
    tool.ok("config m --unset mirror.check.ignore.names --yes");
    tool.expect("configs=warn");
    tool.ok("promote m --all --quiet-period 200ms --no-fence --yes");
}

fn assert_classified(kafka: &Kafka) {
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    let mut check =
        |kind: i8, resource: &str, count_min, class: fn(&str) -> Option<ConfigClass>| {
            let request = json!({"Resources": [{"ResourceType": kind, "ResourceName": resource}]});
            let response = call(&mut admin, "DescribeConfigs", 4, request);
            let configs = response["Results"][0]["Configs"].as_array().unwrap();
            assert!(configs.len() >= count_min, "{response}");
            let names = configs
                .iter()
                .map(|config| config["Name"].as_str().unwrap());
            let unclassified = Vec::from_iter(names.filter(|name| class(name).is_none()));
            assert_eq!(unclassified, [""; 0]);
            assert_eq!(class("new.config.ms"), None);
        };
    check(4, "1", 300, ConfigClass::of_broker_config);
    check(2, "t", 30, ConfigClass::of_topic_config);
    check(32, "g", 15, ConfigClass::of_group_config);
}
