//! The check on three nodes, and on a cluster that an earlier release created.

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::ports::{free_port, placements};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{http, wait};

use super::{ANY_DISK, NO_GAP, Tool};
use crate::combined::upgrade::fixtures::{SECOND, open};
use crate::fixture::three_transactions;
use crate::security::acls::{call_until, create_topic};

pub(super) const SMALL: [(&str, &str); 3] = [
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("mirror.state.topic.num.partitions", "3"),
];

/// Waits until exactly one of the brokers has the sample, and returns that broker's id.
fn await_sample(ports: &[u16], sample: &str) -> i32 {
    wait::until(SETTLE_LIMIT, sample, || {
        let has = |port: &u16| {
            let scrape = http::get(*port, "/metrics");
            scrape.is_ok_and(|it| {
                it.body
                    .lines()
                    .any(|line| line.trim_end_matches(".0") == sample)
            })
        };
        let ids = (1..).zip(ports).filter(|it| has(it.1)).map(|it| it.0);
        match Vec::from_iter(ids)[..] {
            [id] => Ok(id),
            ref ids => Err(format!("brokers {ids:?} have it")),
        }
    })
}

#[test]
fn the_check_and_its_metric_survive_the_loss_of_the_coordinator() {
    let ports = [(); 3].map(|()| free_port());
    let small = Settings::default().with("", SMALL);
    let mut sources = TarnCluster::start_as("black-box-cluster-src0", placements(3), |_, _| {
        small.clone()
    });
    let source = sources.node(1);
    let topic = json!({"Topics": [{"Name": "t", "NumPartitions": 3, "ReplicationFactor": 3}]});
    let mut at_source = RawClient::connect_to(source.address()).unwrap();
    call_until(&mut at_source, 0, "CreateTopics", 7, topic);
    let mut nodes = TarnCluster::start_each(placements(3), |place, _| {
        let url = format!("http://127.0.0.1:{}", ports[place.id as usize - 1]);
        Settings::default()
            .set("metrics.listener", url)
            .with("", SMALL)
    });
    let configs = [
        ANY_DISK,
        NO_GAP,
        ("mirror.check.interval.ms", "1000"),
        ("mirror.verify.continuous", "true"),
        ("mirror.verify.interval.ms", "1000"),
    ];
    nodes
        .node(1)
        .create_mirror("m", &source.bootstrap(), &configs);
    let tools = [1, 2, 3].map(|id| Tool(nodes.node(id).bootstrap()));
    tools[0].ok("add m t --replication-factor 1");
    // No command has run a check yet.
    let coordinator = await_sample(&ports, r#"tarn_mirror_ready{mirror="m"} 1"#);
    tools[0].follow("add-replicas", "replication");
    tools.iter().for_each(|tool| drop(tool.expect("")));
    let [survivor, other] = [coordinator % 3 + 1, (coordinator + 1) % 3 + 1];
    let tool = &tools[survivor as usize - 1];
    tool.set("mirror.verify.continuous=false");

    nodes.node(coordinator).kill();
    assert!(tool.check("").faults().contains_key("brokers"));
    let down = format!("Broker {coordinator} is fenced");
    let details = [("brokers", &*down), ("replication", "t-0 has 2 of 3")];
    tool.expect_details("brokers=warn replication=warn", &details);
    let sample = r#"tarn_mirror_check_status{mirror="m",item="replication",status="warn"} 1"#;
    await_sample(&ports, sample);
    let min_isr = json!({"Resources": [{"ResourceType": 2, "ResourceName": "t",
        "Configs": [{"Name": "min.insync.replicas", "Value": "3"}]}]});
    let mut admin = RawClient::connect_to(nodes.node(survivor).address()).unwrap();
    call_until(&mut admin, 0, "IncrementalAlterConfigs", 1, min_isr);
    tool.expect("brokers=warn replication=fail");
    await_sample(&ports, r#"tarn_mirror_ready{mirror="m"} 0"#);

    nodes.node(other).kill();
    wait::until(SETTLE_LIMIT, "the quorum is reported", || {
        let brokers = tool.check("").item("brokers").clone();
        let is_reported = brokers["status"] == "fail" && brokers.to_string().contains("quorum");
        is_reported.then_some(()).ok_or(brokers.to_string())
    });
    nodes.node(survivor).kill();
    (1..=3).for_each(|id| nodes.node(id).launch_again());
    nodes.await_whole();
    // The verification from before the restart still counts.
    tool.expect("");

    tool.ok("failover m --all --yes");
    let report = tool.expect("partitions=fail");
    assert!(report.has("partitions", "t has failed over"));
    for port in ports {
        let scrape = http::get(port, "/metrics").unwrap().body;
        assert!(!scrape.contains("tarn_mirror_ready{"), "{scrape}");
    }
    nodes.check_healthy();
}

#[test]
fn features_that_the_source_uses_must_be_enabled_after_an_upgrade() {
    let (source, mut tarn) = (Tarn::start_with(&SMALL), open(SECOND, "source", &[]));
    let (tool, mut client) = (
        Tool(tarn.bootstrap()),
        RawClient::connect(source.port()).unwrap(),
    );
    create_topic(&mut client, "used");
    tarn.create_mirror("m", &source.bootstrap(), &[ANY_DISK, NO_GAP]);
    tarn.add_topics("m", "used");
    tool.ok("verify m");
    tool.expect("");

    let find = |key: &str, kind: i8| json!({"Key": key, "KeyType": kind});
    call_until(&mut client, 0, "FindCoordinator", 3, find("app", 1));
    let init = json!({"TransactionalId": "app", "TransactionTimeoutMs": 60_000});
    call_until(&mut client, 0, "InitProducerId", 4, init);
    call_until(&mut client, 0, "FindCoordinator", 3, find("g", 0));
    let join = json!({"GroupId": "g", "MemberId": "member", "RebalanceTimeoutMs": 60_000,
        "SubscribedTopicNames": ["used"], "TopicPartitions": []});
    let epoch =
        call_until(&mut client, 0, "ConsumerGroupHeartbeat", 1, join)["MemberEpoch"].clone();
    let commit = json!({"GroupId": "g", "MemberId": "member", "GenerationIdOrMemberEpoch": epoch,
        "Topics": [{"Name": "used", "Partitions": [{"CommittedOffset": 0}]}]});
    call_until(&mut client, 0, "OffsetCommit", 9, commit);
    let details = [
        ("features", "transactional ids"),
        ("features", "group.version=1"),
    ];
    tool.expect_details("features=fail", &details);

    tool.follow("enable-feature", "features");
    tool.expect("");
    tarn.cluster().create_topic("own", 1, json!({}));
    three_transactions(&tarn.cluster(), "own", "enabled-features");
    undo_a_deletion(&source, &tarn);
    tarn.check_healthy();
}

fn undo_a_deletion(source: &Tarn, tarn: &Tarn) {
    let tool = Tool(tarn.bootstrap());
    // A synced group that may have read the records would reject the undo.
    tool.ok("config m --set mirror.groups.exclude=g --yes");
    let mut client = RawClient::connect(source.port()).unwrap();
    source.cluster().produce_many("used", 1, 10, 100, json!({}));
    tarn.await_caught_up(&source.cluster(), "used", 1, SETTLE_LIMIT);
    call_until(
        &mut client,
        0,
        "DeleteTopics",
        5,
        json!({"TopicNames": ["used"]}),
    );
    wait::until(SETTLE_LIMIT, "the failed partition is reported", || {
        let report = tool.check("");
        let is_reported = report.has("partitions", "used-0 is FAILED");
        let status = is_reported.then(|| report.item("partitions")["status"].clone());
        status
            .map(|it| assert_eq!(it, "fail"))
            .ok_or(report.0.to_string())
    });
    tool.follow("undo", "partitions");
    // The remedy is only a preview, so the undo itself still has the whole topic to return.
    let undo = tool.ok("undo m used --yes");
    assert!(undo.contains("Returned 10 records"), "{undo}");
    assert_eq!(source.cluster().consume("used", 0, true).len(), 10);
}

fn mirror_one_topic(source: &Tarn, tarn: &Tarn) -> Tool {
    source.cluster().create_topic("t", 1, json!({}));
    tarn.create_mirror("m", &source.bootstrap(), &[ANY_DISK, NO_GAP]);
    tarn.add_topics("m", "t");
    let tool = Tool(tarn.bootstrap());
    tool.ok("verify m");
    tool
}

#[test]
fn internal_topics_that_clients_create_later_need_enough_brokers() {
    let source = Tarn::start_with(&SMALL);
    let tarn = Tarn::start_with(&[
        ("transaction.state.log.replication.factor", "3"),
        ("share.coordinator.state.topic.replication.factor", "2"),
    ]);
    let tool = mirror_one_topic(&source, &tarn);
    let details = [
        ("replication", "__transaction_state needs 3 brokers"),
        ("replication", "__share_group_state needs 2 brokers"),
    ];
    tool.expect_details("replication=warn", &details);
    three_transactions(&source.cluster(), "t", "internal-topics");
    tool.expect_details("replication=fail", &details);

    let tarn = Tarn::start_with(&[("offsets.topic.replication.factor", "3")]);
    tarn.create_mirror("m", &source.bootstrap(), &[ANY_DISK, NO_GAP]);
    tarn.add_topics("m", "t");
    let report = Tool(tarn.bootstrap()).check("");
    assert_eq!(report.item("replication")["status"], "fail");
    assert!(report.has("replication", "__consumer_offsets needs 3 brokers"));
}
