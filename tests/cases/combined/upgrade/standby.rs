//! A killed standby whose source is lost, with the kinds of state that format 3 added.

use std::fs::File;

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::process::Scratch;
use tarn_tests::raw::{self, Topic};
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::fixtures::{
    self, FIFTH, FOURTH, SEVENTH, SIXTH, THIRD, fill, keep_history, open, start_former,
};
use super::subcommands::{Tool, ask_for_plain_failovers};
use super::{OLDEST_FORMAT, format_level, former_program};
use crate::fixture::{leave_open, open_transactional, three_transactions};
use crate::quotas::{self, connect};
use crate::security::acls::call_until;

const SETTINGS: [(&str, &str); 4] = [
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    // A checkpoint would empty the journal.
    ("log.flush.offset.checkpoint.interval.ms", "3600000"),
];
const MIRRORED: [&str; 5] = ["credit", "debit", "failed-over", "table", "truncated"];
const LOCAL: [&str; 2] = ["journaled", "ledger"];
const CONSISTENT: &str = "failover bank credit debit --consistent";
const QUERIES: [&str; 7] = [
    "list",
    "status bank",
    // The lag is as old as the archive.
    "check bank --max-rpo 36500d",
    "history bank --kind command,failover",
    "truncated list bank",
    "failover bank credit debit --dry-run",
    "failover bank credit debit --consistent --dry-run",
];

fn request(node: &Tarn, api: &str, version: i16, fields: Value) -> Value {
    call_until(&mut connect(node.port(), "admin"), 0, api, version, fields)
}

fn records(node: &Tarn, topic: &str, committed: bool) -> Vec<String> {
    let topic = Topic::Name(topic.into());
    wait::until(SETTLE_LIMIT, "the partition is readable", || {
        raw::consume(node.port(), &topic, 0, committed).map_err(|error| error.to_string())
    })
}

/// What clients read.
fn content(node: &Tarn) -> Value {
    let mut content = json!({});
    for topic in MIRRORED.into_iter().chain(LOCAL) {
        content["committed"][topic] = records(node, topic, true).into();
    }
    content["uncommitted"]["ledger"] = records(node, "ledger", false).into();
    let saved = node.subcommand_ok("truncated export");
    let offset = |line| serde_json::from_str::<Value>(line).unwrap()["offset"].take();
    content["savedOffsets"] = saved.lines().map(offset).collect();
    let groups = request(node, "ListGroups", 5, json!({}));
    for group in groups["Groups"].as_array().unwrap() {
        content["groupTypes"][group["GroupId"].as_str().unwrap()] = group["GroupType"].clone();
    }
    content["offsets"] = node.cluster().call("all_group_offsets", json!({}))["offsets"].take();
    let group = json!({"ResourceType": 32, "ResourceName": "sharers",
        "ConfigurationKeys": ["share.auto.offset.reset"]});
    let mut configs = request(node, "DescribeConfigs", 4, json!({"Resources": [group]}));
    content["groupConfig"] = configs["Results"][0]["Configs"][0]["Value"].take();
    content["quotas"] = json!(quotas::describe(node.port(), json!({})).unwrap());
    content
}

/// The stored address of the source may belong to another process by now.
fn without_source() -> Vec<(&'static str, &'static str)> {
    let allowed = ("mirror.source.allowed.addresses", "127.0.0.1:1");
    [&SETTINGS[..], &[allowed]].concat()
}

#[test]
fn a_killed_standby_of_the_third_release_keeps_its_state_and_fails_over_consistently() {
    let mut recorded = fixtures::read_json(THIRD, "standby");
    // That release left the truncation out of the preview's loss. Its result had the right figures.
    let result = recorded["changes"][0]["stdout"]["loss"].clone();
    let preview = &mut recorded["queries"][QUERIES.len() - 1]["stdout"]["loss"];
    for figure in [
        "/lostAtLeast",
        "/partitions/1/localEnd",
        "/partitions/1/lost",
    ] {
        *preview.pointer_mut(figure).unwrap() = result.pointer(figure).unwrap().clone();
    }
    fail_over(THIRD, &recorded);
}

#[test]
fn a_killed_standby_of_the_fourth_release_keeps_its_state_and_fails_over_consistently() {
    fail_over(FOURTH, &fixtures::read_json(FOURTH, "standby"));
}

#[test]
fn a_killed_standby_of_the_fifth_release_keeps_its_state_and_fails_over_consistently() {
    fail_over(FIFTH, &fixtures::read_json(FIFTH, "standby"));
}

#[test]
fn a_killed_standby_of_the_sixth_release_keeps_its_state_and_fails_over_consistently() {
    fail_over(SIXTH, &fixtures::read_json(SIXTH, "standby"));
}

#[test]
fn a_killed_standby_of_the_seventh_release_keeps_its_state_and_fails_over_consistently() {
    fail_over(SEVENTH, &fixtures::read_json(SEVENTH, "standby"));
}

fn fail_over(release: &str, recorded: &Value) {
    let mut node = open(release, "standby", &without_source());
    fn tool<'a>(node: &'a Tarn, recorded: &Value) -> Tool<'a> {
        Tool {
            program: program(),
            node,
            source: recorded["source"].as_str().unwrap().to_owned(),
        }
    }
    let mut queries = recorded["queries"].clone();
    ask_for_plain_failovers(&mut queries);
    let check = |node: &Tarn| {
        let tool = tool(node, recorded);
        tool.await_queries(&queries);
        assert_eq!(content(node), recorded["content"]);
        assert_eq!(format_level(node), OLDEST_FORMAT);
    };
    check(&node);
    node.kill();
    node.restart();
    check(&node);

    // Only a coordinator that knows the open transaction aborts it for the next producer.
    let cluster = node.cluster();
    open_transactional(&cluster, "open");
    cluster.call("producer_close", json!({"name": "open"}));
    wait::until(SETTLE_LIMIT, "the open transaction is aborted", || {
        let stable = cluster.call("offset", json!({"topic": "ledger", "committed": true}));
        let is_stable = stable["offset"] == cluster.end_offset("ledger", 0);
        is_stable.then_some(()).ok_or(stable.to_string())
    });
    let tool = tool(&node, recorded);
    tool.check_changes(&recorded["changes"]);
    assert_eq!(content(&node), recorded["contentAfterChanges"]);
    node.check_healthy();
}

fn transfer(source: &Cluster) {
    source.call("txn_begin", json!({"name": "transfers"}));
    for topic in ["debit", "credit"] {
        let records = json!({"topic": topic, "name": "transfers", "count": 1, "size": 8});
        source.call("produce", records);
    }
    source.call("txn_commit", json!({"name": "transfers"}));
}

/// Waits until a consistent failover would truncate so many offsets.
fn await_point(tool: &Tool<'_>, truncated: i64) {
    wait::until(SETTLE_LIMIT, "the consistent point", || {
        let output = tool.run(&format!("{CONSISTENT} --dry-run"));
        let report: Value = serde_json::from_str(&output.stdout).unwrap();
        let is_there = output.code == 0 && report["consistency"]["truncatedOffsets"] == truncated;
        is_there.then_some(()).ok_or(output.stdout)
    });
}

/// Leaves the mirror with a debit whose credit was not copied.
fn populate_mirror(source: &Cluster, tool: &Tool<'_>) {
    let (node, cluster) = (tool.node, tool.node.cluster());
    for topic in ["credit", "debit"] {
        source.create_topic(topic, 1, json!({"retention.ms": "-1"}));
    }
    for topic in ["failed-over", "truncated"] {
        fill(source, topic);
    }
    let compacted = json!({"cleanup.policy": "compact", "max.compaction.lag.ms": "1",
        "delete.retention.ms": "3000000000000"});
    source.create_topic("table", 1, compacted);
    let changes = json!([{"key": "kept", "value": "old"}, {"key": "deleted", "value": "old"},
        {"key": "kept", "value": "new"}, {"key": "deleted", "value": null}]);
    source.produce("table", changes, json!({}));
    // The cleaner keeps the last batch as it is.
    source.produce_many("table", 1, 1, 8, json!({}));
    tool.json(&format!("create bank --source {}", tool.source));
    tool.json("add bank --all");
    let await_copy = |topic| node.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    MIRRORED.into_iter().for_each(await_copy);
    wait::until(SETTLE_LIMIT, "the mirror topic is compacted", || {
        let left = records(node, "table", true);
        (left.len() == 3).then_some(()).ok_or(format!("{left:?}"))
    });

    tool.json("failover bank failed-over truncated --yes");
    for topic in ["failed-over", "truncated"] {
        cluster.produce_many(topic, 1, 2, 8, json!({}));
    }
    tool.json("config bank --set mirror.allow.full.truncation=true");
    tool.json("add bank truncated --yes");
    tool.json("config bank --unset mirror.allow.full.truncation");

    open_transactional(source, "transfers");
    transfer(source);
    wait::until(SETTLE_LIMIT, "the first transfer is copied", || {
        let ends = ["credit", "debit"].map(|topic| cluster.end_offset(topic, 0));
        (ends == [2, 2]).then_some(()).ok_or(format!("{ends:?}"))
    });
    await_point(tool, 0);
    tool.json("pause bank credit");
    transfer(source);
    await_point(tool, 1);
    source.call("producer_close", json!({"name": "transfers"}));
    keep_history(node);
}

/// Transactions, a group of each type, a group config and a quota.
fn populate_local(node: &Tarn) {
    let cluster = node.cluster();
    cluster.create_topic("ledger", 1, json!({"retention.ms": "-1"}));
    three_transactions(&cluster, "ledger", "ended");
    leave_open(&cluster, "ledger", "open", 2);
    for (group, offset) in [("classic", 1), ("consumers", 2), ("streams", 3)] {
        let offset = json!({"group": group, "topic": "ledger", "offset": offset});
        cluster.call("commit_offset", offset);
    }
    let consumer = json!({"GroupId": "consumers", "MemberId": "m", "RebalanceTimeoutMs": 60_000,
        "SubscribedTopicRegex": "led.*", "TopicPartitions": []});
    request(node, "ConsumerGroupHeartbeat", 1, consumer);
    let topology = json!({"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": ["ledger"]}]});
    let instance = json!({"GroupId": "streams", "MemberId": "m", "RebalanceTimeoutMs": 60_000,
        "ProcessId": "p", "Topology": topology,
        "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []});
    request(node, "StreamsGroupHeartbeat", 0, instance);
    let start = json!({"TopicName": "ledger", "Partitions": [{"StartOffset": 4}]});
    let start = json!({"GroupId": "sharers", "Topics": [start]});
    request(node, "AlterShareGroupOffsets", 0, start);
    let config = json!({"ResourceType": 32, "ResourceName": "sharers",
        "Configs": [{"Name": "share.auto.offset.reset", "Value": "earliest"}]});
    request(
        node,
        "IncrementalAlterConfigs",
        1,
        json!({"Resources": [config]}),
    );
    quotas::set(node.port(), "client-id=slow", quotas::PRODUCE, 1000.0);
}

#[test]
#[ignore = "rewrites the standby of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let no_cleaner = [&SETTINGS[..], &[("log.cleaner.enable", "false")]].concat();
    let mut source = start_former(Scratch::new("source"), &no_cleaner);
    let cleaner = [&SETTINGS[..], &[("log.cleaner.backoff.ms", "100")]].concat();
    let mut node = start_former(Scratch::new("standby"), &cleaner);
    let address = source.bootstrap();
    fn tool<'a>(node: &'a Tarn, source: &str) -> Tool<'a> {
        Tool {
            program: former_program(),
            node,
            source: source.to_owned(),
        }
    }
    populate_mirror(&source.cluster(), &tool(&node, &address));
    populate_local(&node);
    source.kill();
    if format_level(&node) >= 5 {
        // The fence stays pending, because the source is lost.
        tool(&node, &address).json("failover bank table --fence --yes");
    }
    fill(&node.cluster(), "journaled");
    node.kill();
    // As after a power loss: only the journal has these records.
    let segment = node.partition_dir("journaled", 0);
    File::create(segment.join("00000000000000000000.log")).unwrap();
    fixtures::archive(&release, "standby", node.dir());

    let node = start_former(fixtures::unpack(&release, "standby"), &without_source());
    let tool = tool(&node, &address);
    await_point(&tool, 1);
    assert_eq!(records(&node, "journaled", true).len(), 4);
    let recorded = json!({
        "source": address,
        "content": content(&node),
        "queries": tool.record(&QUERIES),
        "changes": tool.record(&[&format!("{CONSISTENT} --yes")]),
        "contentAfterChanges": content(&node),
    });
    fixtures::write_json(&release, "standby", &recorded);
}
