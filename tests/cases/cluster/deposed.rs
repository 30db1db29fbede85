//! A source broker that is cut off from its cluster, and keeps responding with what it last knew.

use std::time::Duration;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, GroupId, OffsetCommitRequest, TopicName,
};
use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::kafka_cluster::KafkaHosts;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, run_mirror};
use tarn_tests::wait;

const TOPICS: [&str; 2] = ["t", "promoted"];
/// One for each partition of `__consumer_offsets`, so broker 1 coordinates one of them.
const GROUPS: [&str; 3] = ["a", "b", "c"];
const RETENTION_MS: &str = "987654321";
/// Even with consent to truncate and to act on a deletion at once, neither happens.
const MIRROR: [(&str, &str); 8] = [
    ("mirror.allow.full.truncation", "true"),
    ("mirror.source.topic.deletion.policy", "stop"),
    ("mirror.source.topic.deletion.after.ms", "0"),
    ("mirror.metadata.refresh.interval.ms", "500"),
    ("mirror.groups.outputs", ".*;"),
    ("mirror.socket.timeout.ms", "2000"),
    ("request.timeout.ms", "3000"),
    ("socket.connection.setup.timeout.ms", "2000"),
];

/// The exit code and the output of `tarn mirror LINE`.
fn run(tarn: &Tarn, line: &str) -> (i32, String) {
    let output = run_mirror(&tarn.bootstrap(), line);
    (output.code, output.stdout + &output.stderr)
}

/// Changes what broker 1 cannot learn. The Java client could send these requests to that broker.
fn change_behind_its_back(hosts: &KafkaHosts) {
    let mut clients = [2, 3].map(|id| RawClient::connect_to(hosts.address(id)).unwrap());
    // If broker 1 was the controller, the first forwarded request goes there and must time out.
    clients[0].set_read_limit(SETTLE_LIMIT * 2).unwrap();
    let topic = CreatableTopic::default()
        .with_name(TopicName("late".into()))
        .with_num_partitions(1)
        .with_replication_factor(2);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    assert_eq!(
        clients[0].call(5, &request).unwrap().topics[0].error_code,
        0
    );
    let config = AlterableConfig::default()
        .with_name("retention.ms".into())
        .with_value(Some(RETENTION_MS.into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name("t".into())
        .with_configs(vec![config]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(
        clients[0].call(1, &request).unwrap().responses[0].error_code,
        0
    );
    for group in GROUPS {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(90);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName("t".into()))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(group.into()))
            .with_topics(vec![topic]);
        wait::until(SETTLE_LIMIT, "a coordinator accepts the commit", || {
            let responses = clients
                .each_mut()
                .map(|client| client.call(7, &request).unwrap());
            let codes = responses.map(|response| response.topics[0].partitions[0].error_code);
            codes.contains(&0).then_some(()).ok_or(format!("{codes:?}"))
        });
    }
}

/// Whether Tarn has everything that the source accepted without broker 1.
fn is_whole(tarn: &Tarn) -> Result<(), String> {
    let cluster = tarn.cluster();
    let offset = |group| {
        let fields = json!({"group": group, "topic": "t", "partition": 0});
        cluster.call("group_offset", fields)["offset"].clone()
    };
    let configs = cluster.call("topic_config", json!({"topic": "t"}));
    let is_mirrored = |row: &Value| row["topic"] == "late" && row["state"] == "MIRRORING";
    let found = json!([
        cluster.end_offset("t", 0),
        GROUPS.map(offset),
        configs.to_string().contains(RETENTION_MS),
        tarn.describe("m").iter().any(is_mirrored),
    ]);
    let expected = json!([101, [90, 90, 90], true, true]);
    (found == expected).then_some(()).ok_or(found.to_string())
}

fn assert_stays_whole(tarn: &Tarn, status: &str) {
    wait::until(SETTLE_LIMIT, status, || {
        is_whole(tarn)?;
        let (_, text) = run(tarn, "status m");
        text.contains(status).then_some(()).ok_or(text)
    });
    wait::stays(Duration::from_secs(3), "the copy", || is_whole(tarn));
}

#[test]
fn a_deposed_leader_takes_nothing_back() {
    let Some(hosts) = KafkaHosts::start(&[("offsets.topic.num.partitions", "3")]) else {
        return;
    };
    for topic in TOPICS {
        hosts.create_topic(topic, &[&[1, 2, 3]], json!({}));
        hosts.produce(1, topic, 0, 1, -1);
    }
    for group in GROUPS {
        let fields = json!({"group": group, "topic": "t", "partition": 0, "offset": 1});
        hosts.kafka.cluster().call("commit_offset", fields);
    }
    let mut tarn = Tarn::start();
    // Every start and every command begins with the deposed broker.
    let bootstrap = hosts.address(1).to_string();
    tarn.create_mirror("m", &bootstrap, &MIRROR);
    tarn.add_topics("m", "t");
    // Only the promote makes this mirror look for a new leader.
    let rarely = [("mirror.metadata.refresh.interval.ms", "3600000")];
    tarn.create_mirror("unaware", &bootstrap, &rarely);
    tarn.add_topics("unaware", "promoted");
    for topic in TOPICS {
        let successor = hosts.depose(1, topic, 0);
        hosts.produce(successor, topic, 0, 100, -1);
    }
    change_behind_its_back(&hosts);
    let (code, text) = run(
        &tarn,
        "promote unaware --all --quiet-period 1s --timeout 60s --yes",
    );
    assert_eq!(code, 0, "{text}");
    assert_eq!(tarn.cluster().end_offset("promoted", 0), 101);

    tarn.add_topics("m", "late");
    wait::until(SETTLE_LIMIT, "the mirror catches up", || is_whole(&tarn));
    tarn.stop();
    tarn.restart();
    assert_stays_whole(&tarn, "up to date");

    hosts.hide(2);
    hosts.hide(3);
    assert_stays_whole(&tarn, "outdated metadata");
    tarn.kill();
    tarn.restart();
    assert_stays_whole(&tarn, "outdated metadata");
    let (code, text) = run(&tarn, "failover m t --yes");
    assert_eq!(code, 0, "{text}");
    assert_eq!(is_whole(&tarn), Ok(()));
    let (_, text) = run(&tarn, "truncated list --json");
    assert!(!text.contains("firstOffset"), "{text}");
    let (code, text) = run(&tarn, "failback m t --dry-run --timeout 1s");
    assert!(code != 0 && text.contains("outdated metadata"), "{text}");
}
