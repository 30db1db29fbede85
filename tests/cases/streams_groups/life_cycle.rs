//! A streams group through restarts, timeouts, topic changes, mirroring and Kafka's tool.

use serde_json::json;
use tarn_tests::tarn::Tarn;
use tarn_tests::{tools, wait};

use super::SETTINGS;
use super::member::{Member, call, create_topic, describe, offset, settle, statuses, topology};
use crate::fixture::SOON;
use crate::security::acls::{self, error};

const UNKNOWN_MEMBER_ID: i64 = 25;
const GROUP_ID_NOT_FOUND: i64 = 69;

/// Group `g` with one member, which has committed offsets.
fn running(tarn: &Tarn) -> Member {
    create_topic(tarn.port(), "g-in", 2);
    let mut member = Member::new(tarn.port(), "g", "a");
    settle(&mut [&mut member]);
    assert_eq!([0, 1].map(|it| member.commit(9, member.epoch, it)), [0, 0]);
    member
}

fn configure(port: u16, key: &str, value: &str) {
    let resource = json!({"ResourceType": 32, "ResourceName": "g",
        "Configs": [{"Name": key, "Value": value}]});
    let response = call(
        port,
        "IncrementalAlterConfigs",
        1,
        &json!({"Resources": [resource]}),
    );
    assert_eq!(error(&response), 0, "{response}");
}

fn await_members(member: &mut Member, count: usize) {
    wait::until(SOON, "a member is removed", || {
        member.beat(json!({}));
        let group = describe(member.port, "g");
        let members = group["Members"].as_array().unwrap();
        (members.len() == count)
            .then_some(())
            .ok_or(group.to_string())
    });
}

#[test]
fn a_group_survives_a_restart_and_follows_timeouts_configs_and_topics() {
    let mut tarn = Tarn::start_with(&SETTINGS);
    let (port, mut a) = (tarn.port(), running(&tarn));
    let mut b = Member::new(port, "g", "b");
    b.beat(json!({}));
    a.beat(json!({}));
    let revoking = describe(port, "g");
    tarn.kill();
    tarn.restart();
    assert_eq!(describe(port, "g"), revoking);
    b.beat(json!({}));
    assert_eq!(b.active, json!([]), "a has not confirmed its revocation");
    settle(&mut [&mut a, &mut b]);
    assert_eq!((a.partitions("1").len(), b.partitions("1").len()), (1, 1));
    assert_ne!(a.standby, json!([]));
    configure(port, "streams.num.standby.replicas", "0");
    wait::until(SOON, "the standby tasks are revoked", || {
        settle(&mut [&mut a, &mut b]);
        (a.standby == json!([]))
            .then_some(())
            .ok_or(a.standby.to_string())
    });

    b.beat(json!({"MemberEpoch": -1}));
    a.beat(json!({"RebalanceTimeoutMs": 500}));
    settle(&mut [&mut a]);
    let mut c = Member::new(port, "g", "c");
    c.beat(json!({}));
    a.send(json!({}));
    await_members(&mut c, 1);
    assert_eq!(error(&a.send(json!({}))), UNKNOWN_MEMBER_ID);
    settle(&mut [&mut c]);
    assert_eq!(c.partitions("0"), [0, 1]);

    tarn.cluster()
        .call("create_partitions", json!({"topic": "g-in", "count": 3}));
    wait::until(SOON, "the internal topics are too small", || {
        let response = c.beat(json!({}));
        (statuses(&response) == [2] && c.active == json!([]))
            .then_some(())
            .ok_or(response.to_string())
    });
    configure(port, "streams.session.timeout.ms", "1000");
    wait::until(SOON, "the broker has the config", || {
        let request = json!({"Resources": [{"ResourceType": 32, "ResourceName": "g",
            "ConfigurationKeys": ["streams.session.timeout.ms"]}]});
        let response = call(port, "DescribeConfigs", 4, &request);
        (response["Results"][0]["Configs"][0]["Value"] == "1000")
            .then_some(())
            .ok_or(response.to_string())
    });
    c.beat(json!({}));
    wait::until(SOON, "the session expires", || {
        let group = describe(port, "g");
        (group["GroupState"] == "Empty")
            .then_some(())
            .ok_or(group.to_string())
    });
    assert_eq!(offset(port, "g", "g-in"), 7);
    tarn.check_healthy();
}

#[test]
fn a_mirrored_group_keeps_its_offsets_and_internal_topics() {
    let (mut source, mut tarn) = (Tarn::start_with(&SETTINGS), Tarn::start_with(&SETTINGS));
    let mut survivor = running(&source);
    source.cluster().produce_many("g-in", 2, 20, 10, json!({}));
    tarn.create_mirror(
        "m",
        &source.bootstrap(),
        &[("mirror.groups.sync.interval.ms", "250")],
    );
    tarn.add_topics("m", ".*");
    let topics = ["g-in", "g-r-repartition", "g-s-changelog"];
    for topic in topics {
        tarn.await_caught_up(&source.cluster(), topic, 2, SOON);
    }
    let (ids, mut member) = (
        topics.map(|it| source.cluster().topic_id(it)),
        Member::new(tarn.port(), "g", "a"),
    );
    wait::until(SOON, "the offset is synced", || {
        let offset = offset(tarn.port(), "g", "g-in");
        (offset == 7).then_some(()).ok_or(offset.to_string())
    });
    // Kafka returns GROUP_ID_NOT_FOUND here, which is fatal for the client.
    survivor.port = tarn.port();
    for group in ["g", "never-synced"] {
        let response = survivor.send(json!({"GroupId": group}));
        assert_eq!(error(&response), UNKNOWN_MEMBER_ID);
        // A Streams thread whose producer is fenced leaves before it rejoins.
        let response = survivor.send(json!({"GroupId": group, "MemberEpoch": -1}));
        assert_eq!(error(&response), UNKNOWN_MEMBER_ID);
        assert_eq!(error(&describe(tarn.port(), group)), GROUP_ID_NOT_FOUND);
    }
    source.kill();
    tarn.mirrors_ok(&["--remove", "--mirror", "m", "--topic", ".*"]);
    tarn.await_state("m", "STOPPED", SOON, |_| true);

    assert_eq!(statuses(&member.beat(json!({}))), [0; 0]);
    assert_eq!(member.partitions("1"), [0, 1]);
    tarn.kill();
    tarn.restart();
    assert_eq!(describe(tarn.port(), "g")["GroupState"], "Stable");
    assert_eq!(offset(tarn.port(), "g", "g-in"), 7);
    assert_eq!(topics.map(|it| tarn.cluster().topic_id(it)), ids);
    tarn.check_healthy();
}

#[test]
fn internal_topics_are_created_with_the_permissions_of_the_caller() {
    let settings = acls::guarded(&["app"]).with("", SETTINGS);
    let mut tarn = Tarn::start_with(&settings.pairs());
    create_topic(tarn.port(), "g-in", 2);
    Member::new(tarn.port(), "g", "a");
    let mut admin = tarn_tests::raw::RawClient::connect(tarn.port()).unwrap();
    let mut app = acls::log_in(settings.port("USERS"), "app");
    let join = json!({"GroupId": "g", "MemberId": "a", "RebalanceTimeoutMs": 60_000,
        "Topology": topology("g"), "ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []});
    let mut heartbeat =
        |code| acls::call_until(&mut app, code, "StreamsGroupHeartbeat", 0, join.clone());
    heartbeat(30);
    acls::grant(
        &mut admin,
        "app",
        &["allow read group g", "allow read topic g-in"],
    );
    heartbeat(29);
    acls::grant(
        &mut admin,
        "app",
        &[
            "allow create topic g-r-repartition",
            "allow describe topic g-*",
        ],
    );
    let status = heartbeat(0)["Status"].to_string();
    assert!(status.contains("g-s-changelog (not authorized"), "{status}");
    let metadata = call(
        tarn.port(),
        "Metadata",
        12,
        &json!({"AllowAutoTopicCreation": false, "Topics": [{"Name": "g-r-repartition"}]}),
    );
    assert_eq!(error(&metadata), 3);
    acls::grant(&mut admin, "app", &["allow create topic g-s-changelog"]);
    wait::until(SOON, "the topics are created", || {
        let response = heartbeat(0);
        statuses(&response)
            .is_empty()
            .then_some(())
            .ok_or(response.to_string())
    });
    let request = json!({"GroupIds": ["g"]});
    acls::call_until(&mut app, 0, "StreamsGroupDescribe", 0, request.clone());
    acls::grant(&mut admin, "app", &["deny describe topic g-s-changelog"]);
    let hidden = acls::call_until(&mut app, 29, "StreamsGroupDescribe", 0, request);
    assert!(!hidden.to_string().contains("g-"), "{hidden}");
    tarn.check_healthy();
}

#[test]
fn kafka_streams_groups_manages_a_group() {
    let mut tarn = Tarn::start_with(&SETTINGS);
    let (port, mut member) = (tarn.port(), running(&tarn));
    tarn.cluster().produce_many("g-in", 2, 20, 10, json!({}));
    let run = |arguments: &str, expected: &str| {
        let arguments = format!("--bootstrap-server 127.0.0.1:{port} {arguments}");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let output = tools::run(
            "org.apache.kafka.tools.streams.StreamsGroupCommand",
            &arguments,
        );
        let words = output
            .stdout
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        assert!(output.code == 0 && words.contains(expected), "{output:?}");
    };
    run("--list --state", "g Stable");
    run("--describe --group g", "g g-in 0 3 ");
    run(
        "--describe --group g --members",
        "ACTIVE: 0:[0,1]; 1:[0,1];",
    );
    let log = tarn.partition_dir("__consumer_offsets", 1);
    let dump = tools::dump_log(&log, &["--offsets-decoder"]);
    for record_type in [17, 19, 20, 21, 22, 23] {
        assert!(
            dump.contains(&format!(r#""type":"{record_type}""#)),
            "{dump}"
        );
    }
    assert!(
        dump.contains("assignmentEpochs") && !dump.contains("Error"),
        "{dump}"
    );
    member.beat(json!({"MemberEpoch": -1}));
    run(
        "--reset-offsets --group g --input-topic g-in --to-offset 2 --execute",
        "g g-in 0 2",
    );
    assert_eq!(offset(port, "g", "g-in"), 2);
    run(
        "--delete-offsets --group g --input-topic g-in",
        "Successful",
    );
    assert_eq!(offset(port, "g", "g-in"), -1);
    run(
        "--delete --group g --delete-all-internal-topics",
        "successful",
    );
    assert_eq!(error(&describe(port, "g")), GROUP_ID_NOT_FOUND);
    let topics = call(port, "Metadata", 12, &json!({"Topics": null})).to_string();
    assert!(
        topics.contains("g-in") && !topics.contains("g-s-changelog"),
        "{topics}"
    );
    tarn.check_healthy();
}

#[test]
fn an_empty_group_without_offsets_expires_with_its_topology() {
    let settings = [
        &SETTINGS[..],
        &[("offsets.retention.check.interval.ms", "200")],
    ]
    .concat();
    let mut tarn = Tarn::start_with(&settings);
    let mut member = Member::new(tarn.port(), "g", "a");
    member.beat(json!({}));
    member.beat(json!({"MemberEpoch": -1}));
    wait::until(SOON, "the group expires", || {
        let group = describe(tarn.port(), "g");
        (error(&group) == GROUP_ID_NOT_FOUND)
            .then_some(())
            .ok_or(group.to_string())
    });
    tarn.kill();
    tarn.restart();
    Member::new(tarn.port(), "g", "a").beat(json!({"Topology": topology("other")}));
    tarn.check_healthy();
}

#[test]
fn a_disabled_protocol_is_reported_to_every_caller() {
    let settings = acls::guarded(&["app"]).set("group.coordinator.rebalance.protocols", "classic");
    let mut tarn = Tarn::start_with(&settings.pairs());
    let admin = tarn_tests::raw::RawClient::connect(tarn.port()).unwrap();
    for mut client in [admin, acls::log_in(settings.port("USERS"), "app")] {
        for (api, request) in [
            ("StreamsGroupHeartbeat", json!({"GroupId": "g"})),
            ("StreamsGroupDescribe", json!({"GroupIds": ["g"]})),
        ] {
            let response = acls::call(&mut client, api, 0, request);
            assert_eq!(error(&response), 35);
            assert!(response.to_string().contains("are disabled"), "{response}");
        }
    }
    tarn.check_healthy();
}
