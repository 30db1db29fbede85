//! The offsets and configs of consumer, streams and share groups follow the source.

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::client::Groups;
use super::members::Protocol::{Consumer, Share, Streams};
use super::members::{await_start_offset, consume, set_start_offset, start_offset};
use super::{LIMIT, NO_ROUNDS, await_row, change};
use crate::group_configs::{alter, await_own, own};

/// Members stay without heartbeats, and the internal topics start quickly.
const SETTINGS: [(&str, &str); 8] = [
    ("group.consumer.session.timeout.ms", "1800000"),
    ("group.consumer.max.session.timeout.ms", "1800000"),
    ("group.streams.session.timeout.ms", "1800000"),
    ("group.streams.max.session.timeout.ms", "1800000"),
    ("group.share.session.timeout.ms", "1800000"),
    ("group.share.max.session.timeout.ms", "1800000"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("offsets.topic.num.partitions", "3"),
];
const COMMITTED: &str = "share.isolation.level=read_committed";

/// Waits until the notices about `item` contain `text`; an empty text means that there is none.
fn await_notice(tarn: &Tarn, item: &str, text: &str) {
    wait::until(LIMIT, &format!("{item}: {text}"), || {
        let all = tarn.notices();
        let mut parts = all.iter().filter_map(|notice| notice.split_once(": "));
        let found = parts.find(|(subject, _)| subject.contains(item));
        let found = found.map_or(text.is_empty(), |it| {
            !text.is_empty() && it.1.contains(text)
        });
        found.then_some(()).ok_or(all.join("\n"))
    });
}

/// Denies everybody DESCRIBE_CONFIGS on a resource, and allows the rest.
fn deny_describe_configs(port: u16, resource_type: i8, name: &str) {
    let acls = [(3, 2), (2, 10)].map(|(permission, operation)| {
        json!({"ResourceType": resource_type, "ResourceName": name, "ResourcePatternType": 3,
            "Principal": "User:*", "Host": "*", "Operation": operation,
            "PermissionType": permission})
    });
    let mut client = RawClient::connect(port).unwrap();
    let response = client
        .call_json("CreateAcls", 2, &json!({"Creations": acls}))
        .unwrap();
    assert_eq!(crate::security::acls::error(&response), 0);
}

fn offsets_follow_into_empty_groups_of_any_type(there: &mut Groups, here: &mut Groups) {
    for (group, source, local) in [("a", Consumer, Streams), ("b", Streams, Consumer)] {
        local.join(here, group);
        source.join(there, group);
        source.leave(there, group);
        there.commit(group, 10);
        here.sync("m");
        assert_eq!(here.offset(group), -1);
        local.leave(here, group);
        here.await_offset(group, 10);
    }
}

fn start_offsets_follow(tarn: &Tarn, there: &mut Groups, here: &mut Groups) {
    for (source, local) in [(40, 40), (20, 20), (130, 100)] {
        set_start_offset(there, "shared", source);
        await_start_offset(here, "shared", local);
    }
    await_row(tarn, "m shared t 0 130 100 30 -");
    assert_eq!(here.sync("m")["OffsetsWritten"], 0);
    let described = tarn.subcommand_ok("status --groups --json");
    assert_eq!(described.matches("shareGroup").count(), 1, "{described}");

    Share.join(here, "shared");
    set_start_offset(there, "shared", 30);
    await_row(tarn, "m shared t 0 30 100 0 it has members here");
    Share.leave(here, "shared");
    await_start_offset(here, "shared", 30);

    here.commit("plain-here", 1);
    set_start_offset(there, "plain-here", 5);
    set_start_offset(here, "share-here", 1);
    there.commit("share-here", 5);
    for group in ["plain-here", "share-here"] {
        let why = "it is a share group on only one of the clusters";
        await_row(tarn, &format!("m {group} t 0 5 - 0 {why}"));
    }
    here.sync("m");
    assert_eq!(
        (here.offset("plain-here"), start_offset(here, "share-here")),
        (1, 1)
    );
    let delete = json!({"GroupsNames": ["plain-here"]});
    here.call("plain-here", ("DeleteGroups", 1), delete);
    await_start_offset(here, "plain-here", 5);
}

/// Kafka has no start offset until the first acknowledgement, even if members hold records.
fn an_unknown_start_offset_is_the_log_start(there: &mut Groups, here: &mut Groups) {
    Share.join(there, "holding");
    await_start_offset(here, "holding", 0);
    assert_eq!(start_offset(there, "holding"), -1);
    Share.leave(there, "holding");
    set_start_offset(there, "holding", 70);
    await_start_offset(here, "holding", 70);
}

fn configs_follow(kafka: &Kafka, tarn: &Tarn) {
    let (there, here) = (kafka.port(), tarn.port());
    let limit = "share.delivery.count.limit";
    assert_eq!(alter(here, "local", &format!("{limit}=9")), 0);
    for group in ["excluded", "local", "not-created-yet"] {
        assert_eq!(alter(there, group, &format!("{limit}=3")), 0);
    }
    await_own(here, "not-created-yet", &format!("{limit}=3"));
    await_notice(tarn, limit, "this cluster has its own value");
    assert_eq!(
        [own(here, "excluded"), own(here, "local")],
        [String::new(), format!("{limit}=9")]
    );

    // Only the source's broker configs allow this duration.
    let duration = "share.record.lock.duration.ms";
    assert_eq!(
        alter(there, "shared", &format!("{COMMITTED} {duration}=1000")),
        0
    );
    await_notice(tarn, duration, "not copied for 1 group:");
    await_own(here, "shared", COMMITTED);
    assert_eq!(alter(there, "shared", duration), 0);
    await_notice(tarn, duration, "");

    const GROUP: i8 = 3;
    const CLUSTER: i8 = 4;
    deny_describe_configs(there, CLUSTER, "kafka-cluster");
    deny_describe_configs(there, GROUP, "not-created-yet");
    await_notice(tarn, "group configs", "lacks DESCRIBE_CONFIGS");
    let timeout = "consumer.session.timeout.ms";
    assert_eq!(alter(there, "a", &format!("{timeout}=50000")), 0);
    await_own(here, "a", &format!("{timeout}=50000"));
    assert_eq!(alter(there, "a", timeout), 0);
    await_own(here, "a", "");
    assert_eq!(own(here, "not-created-yet"), format!("{limit}=3"));
}

fn a_drill_has_twins_of_share_groups(tarn: &Tarn, here: &mut Groups) {
    tarn.subcommand_ok("drill create m");
    assert_eq!(own(tarn.port(), "drill.shared"), COMMITTED);
    let topic_id = tarn.cluster().topic_id("drill.t");
    assert_eq!(consume(tarn.port(), "drill.shared", &topic_id), (30, 99));
    assert_eq!(start_offset(here, "shared"), 30);
    tarn.subcommand_ok("drill delete m --yes");
    assert_eq!(own(tarn.port(), "drill.shared"), "");
    let groups = here
        .call("shared", ("ListGroups", 5), json!({}))
        .to_string();
    assert!(!groups.contains("drill."), "{groups}");
}

#[test]
fn groups_of_every_type_follow_kafka_until_the_failover() {
    let own_settings = [
        ("authorizer.class.name", crate::security::AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
        ("group.share.min.record.lock.duration.ms", "1000"),
    ];
    let kafka = Kafka::start_with(KAFKA_CURRENT, &[&SETTINGS[..], &own_settings].concat());
    let mut tarn = Tarn::start_with(&SETTINGS);
    kafka.cluster().create_topic("t", 1, json!({}));
    kafka.cluster().produce_many("t", 1, 100, 10, json!({}));
    let mirror = [
        ("mirror.groups.exclude", "excluded"),
        ("mirror.groups.final.sync.timeout.ms", "60000"),
    ];
    tarn.create_mirror("m", &kafka.bootstrap(), &mirror);
    tarn.add_topics("m", "t");
    tarn.await_caught_up(&kafka.cluster(), "t", 1, LIMIT);
    let [mut there, mut here] = [kafka.port(), tarn.port()].map(|it| Groups::at(it, "t"));
    offsets_follow_into_empty_groups_of_any_type(&mut there, &mut here);
    start_offsets_follow(&tarn, &mut there, &mut here);
    an_unknown_start_offset_is_the_log_start(&mut there, &mut here);
    configs_follow(&kafka, &tarn);
    a_drill_has_twins_of_share_groups(&tarn, &mut here);

    let no_rounds = format!("{}={}", NO_ROUNDS.0, NO_ROUNDS.1);
    tarn.mirrors_ok(&["--alter", "--mirror", "m", "--add-config", &no_rounds]);
    here.sync("m");
    set_start_offset(&mut there, "shared", 60);
    change(&tarn, "--remove", "m", "t");
    assert_eq!(start_offset(&mut here, "shared"), 60);
    assert_eq!(alter(kafka.port(), "shared", "share.isolation.level"), 0);
    Share.join(&mut here, "shared");
    assert_eq!(
        consume(tarn.port(), "shared", &tarn.cluster().topic_id("t")),
        (60, 99)
    );
    Share.leave(&mut here, "shared");
    here.sync("m");
    await_row(&tarn, "m shared t 0 60 100 - the topic is failed over");
    wait::stays(std::time::Duration::from_secs(2), "two refreshes", || {
        let found = own(tarn.port(), "shared");
        (found == COMMITTED).then_some(()).ok_or(found)
    });
    tarn.check_healthy();
}

#[test]
fn share_groups_and_configs_return_from_three_nodes_in_a_failback() {
    let (mut a, mut b) = (Tarn::start_with(&SETTINGS), TarnCluster::start(&SETTINGS));
    let [mut at_a, mut at_b] = [a.port(), b.node(2).port()].map(|it| Groups::at(it, "t"));
    a.cluster().create_topic("t", 1, json!({}));
    a.cluster().produce_many("t", 1, 100, 10, json!({}));
    let topic_id = a.cluster().topic_id("t");
    let moved = ["moved-1", "moved-2", "moved-3", "moved-4"];
    for group in moved {
        set_start_offset(&mut at_a, group, 50);
    }
    assert_eq!(alter(a.port(), moved[0], COMMITTED), 0);
    b.node(1).create_mirror("out", &a.bootstrap(), &[]);
    b.node(1).add_topics("out", "t");
    for group in moved {
        await_start_offset(&mut at_b, group, 50);
    }
    await_own(b.node(3).port(), moved[0], COMMITTED);
    change(b.node(1), "--remove", "out", "t");

    // The old side goes on for a while, and its groups consume what will be truncated.
    a.cluster().produce_many("t", 1, 50, 10, json!({}));
    for (group, offset) in [
        (moved[0], 150),
        ("stayed", 140),
        ("slow", 60),
        ("active", 90),
    ] {
        set_start_offset(&mut at_a, group, offset);
    }
    Share.join(&mut at_a, "active");
    assert_eq!(consume(a.port(), "active", &topic_id), (90, 149));
    b.cluster().produce_many("t", 1, 100, 10, json!({}));
    set_start_offset(&mut at_b, moved[0], 120);
    let uncommitted = "share.isolation.level=read_uncommitted";
    assert_eq!(alter(b.node(1).port(), moved[0], uncommitted), 0);

    a.create_mirror("back", &b.bootstrap(), &[]);
    a.add_topics("back", "t");
    a.await_caught_up(&b.cluster(), "t", 1, LIMIT);
    at_a.sync("back");
    let offsets = [moved[0], moved[1], "stayed", "slow"].map(|it| start_offset(&mut at_a, it));
    assert_eq!(offsets, [120, 50, 100, 60]);
    await_own(a.port(), moved[0], uncommitted);
    assert_eq!(consume(a.port(), "active", &topic_id).0, 100);

    set_start_offset(&mut at_b, moved[1], 200);
    a.subcommand_ok("promote back --all --no-fence --quiet-period 300ms --yes");
    assert_eq!(start_offset(&mut at_a, moved[1]), 200);
    a.check_healthy();
    b.check_healthy();
}

#[test]
fn source_groups_of_a_disabled_protocol_are_reported() {
    let source = Tarn::start_with(&SETTINGS);
    let tarn = Tarn::start_with(&[("group.coordinator.rebalance.protocols", "classic,consumer")]);
    let set_level = |level: i16| {
        let update =
            json!({"Feature": "share.version", "MaxVersionLevel": level, "UpgradeType": 2});
        let fields = json!({"timeoutMs": 60_000, "FeatureUpdates": [update]});
        let mut client = RawClient::connect(tarn.port()).unwrap();
        assert_eq!(
            client.call_json("UpdateFeatures", 1, &fields).unwrap()["ErrorCode"],
            0
        );
    };
    set_level(0);
    source.cluster().create_topic("t", 1, json!({}));
    source.cluster().produce_many("t", 1, 10, 10, json!({}));
    let [mut there, mut here] = [&source, &tarn].map(|it| Groups::at(it.port(), "t"));
    for (group, protocol) in [("consumer", Consumer), ("streams", Streams)] {
        protocol.join(&mut there, group);
        protocol.leave(&mut there, group);
        there.commit(group, 5);
    }
    set_start_offset(&mut there, "shared", 5);
    tarn.create_mirror("m", &source.bootstrap(), &[]);
    tarn.add_topics("m", "t");
    here.await_offset("streams", 5);
    await_notice(
        &tarn,
        "streams protocol",
        "group.coordinator.rebalance.protocols",
    );
    await_notice(&tarn, "share protocol", "--feature share.version=1");
    await_notice(&tarn, "consumer protocol", "");
    await_row(
        &tarn,
        "m shared t 0 5 - 0 it is a share group, and share.version is 0 here",
    );
    let preview = tarn.mirrors(&["--remove", "--mirror", "m", "--topic", "t", "--dry-run"]);
    let printed = preview.stdout + &preview.stderr;
    assert!(printed.contains("1 share group,"), "{printed}");
    set_level(1);
    await_start_offset(&mut here, "shared", 5);
    await_notice(&tarn, "share protocol", "");
}
