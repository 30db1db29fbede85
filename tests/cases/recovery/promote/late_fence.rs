//! `failover --fence`: what is fenced when the source returns, what never is, and what follows when
//! another program deletes the ACLs of a fence.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::link::{Condition, Link};
use tarn_tests::network::Network;
use tarn_tests::ports::{free_port, on_loopback};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{jars, wait};

use super::scene::*;
use crate::kafka_failback::stages::decline_cutover;
use crate::subcommands::{json, shell, text};

const UP: Condition = Condition::Up(Duration::ZERO);
/// The causes of notices.
const PENDING: &str = "fence-pending";
const SET: &str = "fence";
const IMPOSSIBLE: &str = "fence-impossible";
const VANISHED: &str = "fence-vanished";
const FOREIGN: &str = "fence-foreign";

/// The settings of a source with an authorizer, and the link through which mirrors reach it.
struct SourceLink {
    settings: Settings,
    link: Link,
    port: u16,
}

impl SourceLink {
    fn new() -> SourceLink {
        let [port, front] = [free_port(), free_port()];
        let settings = Settings::default().with("", RIGHTS);
        SourceLink {
            settings: settings.listener_at("MIRROR", "PLAINTEXT", port, front),
            link: Link::start(front, port),
            port,
        }
    }
}

/// Fails over, and checks the state and the reason of every fence, and the exit code.
#[track_caller]
fn request(tarn: &Tarn, arguments: &str, state: &str, reason: &str) {
    let output = shell(
        tarn,
        &format!("tarn mirror failover {arguments} --fence --json"),
    );
    let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    for fence in report["fences"].as_array().expect(&output.stdout) {
        let found = fence["reason"].as_str().unwrap_or_default();
        assert!(
            fence["state"] == state && found.contains(reason),
            "{output:?}"
        );
    }
    assert_eq!(output.code, i32::from(state == "impossible"), "{output:?}");
}

/// Waits until the status has these notices: topic, cause and a part of the text.
fn await_notices(tarn: &Tarn, expected: &[(&str, &str, &str)]) {
    wait::until(LIMIT, &format!("{expected:?}"), || {
        let output = shell(tarn, "tarn mirror status m --json");
        let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let mut found = BTreeMap::new();
        for notice in status["mirrors"][0]["notices"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let field = |name: &str| notice[name].as_str().unwrap();
            found.insert((field("item"), field("cause")), field("text"));
        }
        let has_all = expected.iter().all(|&(topic, cause, words)| {
            found
                .get(&(topic, cause))
                .is_some_and(|text| text.contains(words))
        });
        has_all.then_some(()).ok_or(format!("{found:?}"))
    });
}

/// Matches the ACLs that deny WRITE to one principal, or to any.
fn denials_filter(topic: &str, principal: Option<&str>) -> Value {
    json!({
        "ResourceTypeFilter": TOPIC,
        "ResourceNameFilter": topic,
        "PatternTypeFilter": 3,
        "PrincipalFilter": principal,
        "HostFilter": null,
        "PermissionType": DENY_WRITE.0,
        "Operation": DENY_WRITE.1,
    })
}

/// As an operator does with `kafka-acls.sh`.
pub(super) fn delete_denials(port: u16, topic: &str) {
    delete_denials_of(port, topic, None);
    await_acls(port, topic, 1);
}

fn delete_denials_of(port: u16, topic: &str, principal: Option<&str>) {
    let filter = denials_filter(topic, principal);
    let mut client = RawClient::connect(port).unwrap();
    client
        .call_json("DeleteAcls", 2, &json!({"Filters": [filter]}))
        .unwrap();
}

/// Deletes the ACLs of Tarn's own principal, as Strimzi's User Operator does up to 0.47.
fn delete_mark(port: u16, topic: &str) {
    let filter = denials_filter(topic, None);
    let mut client = RawClient::connect(port).unwrap();
    let listed = client.call_json("DescribeAcls", 2, &filter).unwrap();
    let denials = listed["Resources"][0]["Acls"].as_array().unwrap();
    let mark = denials
        .iter()
        .filter_map(|acl| acl["Principal"].as_str())
        .find(|principal| *principal != "User:*");
    delete_denials_of(port, topic, Some(mark.unwrap()));
    await_acls(port, topic, 2);
}

#[test]
fn a_returning_kafka_is_fenced_only_where_the_failover_still_stands() {
    let source = SourceLink::new();
    let kafka = Kafka::start_with(jars::KAFKA_CURRENT, &source.settings.pairs());
    let unfenced = ["recreated", "cancelled", "orphan", "stays", "denied"];
    for topic in unfenced.into_iter().chain(["whole", "twice"]) {
        kafka.cluster().create_topic(topic, 1, json!({}));
        create_acl(kafka.port(), TOPIC, topic, ALLOW_ALL);
    }
    kafka.cluster().create_topic("open", 1, json!({}));
    let mut tarn = Tarn::start_with(&RIGHTS);
    let acl_sync = [("mirror.acl.sync.enable", "true")];
    for (mirror, configs, topics) in [
        ("m", &[][..], "whole|twice|recreated|cancelled|open|denied"),
        ("deleted", &[], "orphan"),
        ("acls", &acl_sync, "stays"),
    ] {
        tarn.create_mirror(mirror, &source.link.bootstrap(), configs);
        tarn.add_topics(mirror, topics);
    }
    await_acls(tarn.port(), "twice", 1);
    wait::until(LIMIT, "a consistent point", || {
        let output = shell(&tarn, "tarn mirror failover m whole --consistent --dry-run");
        let has_point = output.code == 0 && output.stdout.contains("The consistent point is");
        has_point.then_some(()).ok_or(output.stderr)
    });

    source.link.set(Condition::Closed);
    request(&tarn, "m whole --consistent --yes", "pending", "");
    text(&tarn, "failover m --all --yes");
    request(&tarn, "m denied --dry-run", "pending", "");
    request(
        &tarn,
        "m whole twice recreated cancelled open --yes",
        "pending",
        "",
    );
    assert_eq!(
        json(&tarn, "unfence m cancelled")["topics"],
        json!(["cancelled"])
    );
    request(&tarn, "deleted --all --yes", "pending", "");
    wait::until(LIMIT, "the mirror is deleted", || {
        let output = shell(&tarn, "tarn mirror delete deleted --yes");
        (output.code == 0).then_some(()).ok_or(output.stderr)
    });
    kafka
        .cluster()
        .call("delete_topic", json!({"topic": "recreated"}));
    kafka.cluster().create_topic("recreated", 1, json!({}));
    tarn.kill();
    tarn.restart();

    // The source's name leads to Tarn, which has the same topics, topic ids and ACLs.
    source.link.to(tarn.port());
    source.link.set(UP);
    await_notices(&tarn, &[("twice", PENDING, "is not the cluster")]);
    source.link.to(source.port);
    let outcomes = [
        ("whole", SET, ""),
        ("twice", SET, ""),
        ("recreated", IMPOSSIBLE, "recreated the topic"),
        ("open", IMPOSSIBLE, "has no ACL"),
    ];
    await_notices(&tarn, &outcomes);
    for topic in ["whole", "twice"] {
        assert_eq!(write(kafka.port(), topic), None);
    }
    create_acl(kafka.port(), TOPIC, "later", ALLOW_ALL);
    await_acls(tarn.port(), "later", 1);
    assert!(write(tarn.port(), "twice").is_some());

    a_lifted_fence_stays_lifted(&kafka, &tarn);
    both_principals_need_alter(&kafka, &tarn);
    for topic in unfenced.into_iter().chain(["whole", "twice"]) {
        assert_eq!(acls(kafka.port(), topic), 1, "{topic}");
    }
    tarn.check_healthy();
}

fn a_lifted_fence_stays_lifted(kafka: &Kafka, tarn: &Tarn) {
    delete_denials(kafka.port(), "whole");
    create_acl(kafka.port(), TOPIC, "open", ALLOW_ALL);
    let plan = json(tarn, "failover m open --fence --yes")["plan"].to_string();
    assert!(plan.contains("deny WRITE to all users"), "{plan}");
    await_notices(tarn, &[("open", SET, "")]);
    let plan = text(tarn, "add m open --dry-run");
    assert!(plan.contains("Delete ACL: the fence"), "{plan}");
    tarn.add_topics("m", "open");
    await_acls(kafka.port(), "open", 1);

    let rejected = shell(tarn, "tarn mirror failback m twice --yes");
    assert!(
        rejected.stderr.contains("tarn mirror unfence m twice"),
        "{rejected:?}"
    );
    let plan = json(tarn, "unfence m twice")["plan"].to_string();
    assert!(plan.contains("that Tarn has set on twice"), "{plan}");
    await_acls(kafka.port(), "twice", 1);
    decline_cutover(tarn, "failback m twice --quiet-period 100ms");
    request(tarn, "m twice --yes", "impossible", "failback");
}

fn both_principals_need_alter(kafka: &Kafka, tarn: &Tarn) {
    let deny_alter = |port| {
        create_acl(port, CLUSTER, "kafka-cluster", ALLOW_ALL);
        create_acl(port, CLUSTER, "kafka-cluster", DENY_ALTER);
    };
    // This ends the ACL sync.
    text(tarn, "failover acls --all --yes");
    deny_alter(kafka.port());
    // The exit code depends on how soon the source responds.
    shell(tarn, "tarn mirror failover m denied --fence --yes");
    await_notices(tarn, &[("denied", IMPOSSIBLE, "the mirror's principal")]);
    deny_alter(tarn.port());
    request(tarn, "m open --yes", "impossible", "ALTER");
    assert!(write(tarn.port(), "open").is_some());
}

#[test]
fn a_fence_is_known_after_another_program_has_deleted_its_acls() {
    let kafka = Kafka::start_with(jars::KAFKA_CURRENT, &RIGHTS);
    let port = kafka.port();
    for topic in ["unmarked", "promoted", "vanished", "foreign", "stays"] {
        kafka.cluster().create_topic(topic, 1, json!({}));
        create_acl(port, TOPIC, topic, ALLOW_ALL);
    }
    let mut tarn = Tarn::start_with(&RIGHTS);
    let refresh = ("mirror.metadata.refresh.interval.ms", "500");
    let no_acl_sync = ("mirror.acl.sync.enable", "false");
    tarn.create_mirror("m", &kafka.bootstrap(), &[refresh, no_acl_sync]);
    tarn.add_topics("m", "unmarked|promoted|vanished|foreign");
    text(&tarn, "promote m promoted --quiet-period 100ms --yes");
    create_acl(port, TOPIC, "foreign", DENY_WRITE);
    text(&tarn, "failover m unmarked vanished foreign --fence --yes");
    await_notices(&tarn, &[("unmarked", SET, ""), ("vanished", SET, "")]);

    delete_mark(port, "unmarked");
    delete_mark(port, "promoted");
    tarn.kill();
    tarn.restart();
    delete_denials(port, "vanished");
    let outcomes = [
        ("unmarked", SET, ""),
        ("promoted", SET, ""),
        ("vanished", VANISHED, ""),
        ("foreign", FOREIGN, ""),
    ];
    await_notices(&tarn, &outcomes);
    wait::until(LIMIT, "the history has the vanished fence", || {
        let history = shell(&tarn, "tarn mirror history m --kind failover --json").stdout;
        let is_reported = history.contains("has vanished");
        is_reported.then_some(()).ok_or(history)
    });
    assert!(write(port, "vanished").is_some());

    no_denial_of_a_moved_topic_is_synced(&kafka, &tarn);
    unfence_lifts_only_own_denials(&kafka, &tarn);
    tarn.check_healthy();
}

fn no_denial_of_a_moved_topic_is_synced(kafka: &Kafka, tarn: &Tarn) {
    create_acl(kafka.port(), TOPIC, "stays", DENY_WRITE);
    tarn.create_mirror("acls", &kafka.bootstrap(), &[]);
    tarn.add_topics("acls", "stays");
    // The sync creates denials first, and the operator's own denial is an ordinary ACL.
    await_acls(tarn.port(), "stays", 2);
    for topic in ["unmarked", "promoted", "foreign"] {
        assert_eq!(acls(tarn.port(), topic), 0);
        assert!(write(tarn.port(), topic).is_some());
    }
}

fn unfence_lifts_only_own_denials(kafka: &Kafka, tarn: &Tarn) {
    let port = kafka.port();
    let rejected = shell(tarn, "tarn mirror failback m unmarked --yes");
    assert!(
        rejected.stderr.contains("tarn mirror unfence m unmarked"),
        "{rejected:?}"
    );
    // This denial replaces a fence that has vanished, so it is the operator's.
    create_acl(port, TOPIC, "vanished", DENY_WRITE);
    await_notices(tarn, &[("vanished", FOREIGN, "")]);
    let output = shell(tarn, "tarn mirror unfence m --all --json");
    let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
    assert_eq!(report["topics"], json!(["promoted", "unmarked"]));
    assert_eq!(report["stillDenied"], json!(["foreign", "vanished"]));
    let lift = report["phases"][0]["text"].as_str().unwrap_or_default();
    assert!(lift.contains("denies all writes to 2 topics"), "{report}");
    assert!(
        format!("{output:?}").contains("does not lift them"),
        "{output:?}"
    );
    for topic in ["unmarked", "promoted"] {
        await_acls(port, topic, 1);
    }
    text(tarn, "failback m unmarked --quiet-period 100ms --yes");
    for topic in ["foreign", "vanished"] {
        assert_eq!(write(port, topic), None);
    }
}

#[test]
fn a_new_coordinator_fences_a_tarn_source_unless_that_has_taken_the_topic_back() {
    let source = SourceLink::new();
    let primary = Tarn::start_with(&source.settings.pairs());
    for topic in ["fenced", "following", "returned"] {
        primary.cluster().create_topic(topic, 1, json!({}));
        create_acl(primary.port(), TOPIC, topic, ALLOW_ALL);
    }
    let mut cluster = TarnCluster::start(&[("mirror.topic.num.partitions", "1")]);
    let bootstrap = cluster.bootstrap();
    cluster
        .node(1)
        .create_mirror("m", &source.link.bootstrap(), &[]);
    cluster.node(1).add_topics("m", "fenced|following|returned");
    source.link.set(Condition::Silent);
    request(cluster.node(1), "m --all --yes", "pending", "");

    cluster
        .cluster()
        .produce_many("returned", 1, 1, 10, json!({}));
    primary.create_mirror("m", &bootstrap, &[]);
    primary.add_topics("m", "following|returned");
    primary.await_caught_up(&cluster.cluster(), "returned", 1, LIMIT);
    shell(&primary, "tarn mirror failover m returned --fence --yes");
    await_notices(&primary, &[("returned", IMPOSSIBLE, "no authorizer")]);

    cluster.await_in_sync("__mirror_state");
    let coordinator = cluster.leader("__mirror_state", 0);
    cluster.node(coordinator).kill();
    source.link.set(UP);
    let outcomes = [
        ("fenced", SET, ""),
        ("following", IMPOSSIBLE, "failback"),
        ("returned", IMPOSSIBLE, "failback"),
    ];
    await_notices(cluster.node(coordinator % 3 + 1), &outcomes);
    assert_eq!(
        outcomes.map(|(topic, ..)| acls(primary.port(), topic)),
        [3, 1, 1]
    );
    assert_eq!(write(primary.port(), "fenced"), None);
    cluster.restart(coordinator);
    primary.add_topics("m", "fenced");
    await_acls(primary.port(), "fenced", 1);
}

/// Prints the time from the source's return to its first rejected write.
/// `TARN_TEST_OUTAGE_SECONDS` lists the lengths of the outages with dropped packets.
#[test]
#[ignore = "a benchmark"]
fn time_to_fence_a_returning_source() {
    let outages = std::env::var("TARN_TEST_OUTAGE_SECONDS").unwrap_or("5,30,150".into());
    let network = Network::make(1).expect("network namespaces");
    let mut kafka = Kafka::start_measured_in(&network.namespace(1), network.address(1), &RIGHTS);
    let port = free_port();
    let _link = Link::between(on_loopback(port), kafka.address());
    let tarn = Tarn::start();
    tarn.create_mirror("m", &kafka.bootstrap(), &[]);
    let outages = outages
        .split(',')
        .map(|seconds| Some(seconds.parse::<u64>().unwrap()));
    for (round, outage_seconds) in outages.chain([None]).enumerate() {
        let topic = format!("t{round}");
        kafka.cluster().create_topic(&topic, 1, json!({}));
        create_acl(port, TOPIC, &topic, ALLOW_ALL);
        tarn.add_topics("m", &topic);
        match outage_seconds {
            Some(_) => network.cut(0, 1),
            None => kafka.kill(),
        }
        request(&tarn, &format!("m {topic} --yes"), "pending", "");
        let outage = if let Some(seconds) = outage_seconds {
            std::thread::sleep(Duration::from_secs(seconds));
            network.heal();
            format!("{seconds} s of dropped packets")
        } else {
            kafka.restart();
            "a restart".to_owned()
        };
        let returned = Instant::now();
        await_acls(port, &topic, 3);
        assert_eq!(write(port, &topic), None);
        println!("fenced {:.1?} after {outage}", returned.elapsed());
    }
}
