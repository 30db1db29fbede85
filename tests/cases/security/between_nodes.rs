//! Three nodes change from plain text to TLS and SASL between them, restart by restart, as
//! docs/security.md describes it. Clients and a mirror go on meanwhile.

use std::fs;
use std::net::TcpStream;

use kafka_protocol::messages::UpdateFeaturesRequest;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::load::{Load, Plan, assert_sound};
use tarn_tests::pki::{Authority, Store};
use tarn_tests::ports::{Placement, free_port};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::sources::{PLAIN, SCRAM, jaas, set_password, write};
use crate::share_consumers::clients::share_a_transaction;

const TOPIC: &str = "rolling";
const PARTITIONS: i32 = 3;

/// What one node gets in each of the three rounds. `ports` are those of the new listeners of every
/// node, for brokers and for controllers.
fn rounds(node: &Placement, ports: &[(u16, u16)], protocol: &str, ca: &Authority) -> [Settings; 3] {
    let (brokers, quorum) = ports[node.id as usize - 1];
    let plain = format!("{PLAIN} username=\"node\" password=\"quorum\" user_node=\"quorum\";");
    let logins = [
        ("brokers.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        (
            "brokers.scram-sha-512.sasl.jaas.config",
            &jaas(SCRAM, "node", "brokers"),
        ),
        ("quorum.sasl.enabled.mechanisms", "PLAIN"),
        ("quorum.plain.sasl.jaas.config", &plain),
    ];
    let open = Settings::default()
        .listener_at("BROKERS", protocol, brokers, brokers)
        .listener_at("QUORUM", protocol, quorum, quorum)
        .set("controller.listener.names", "CONTROLLER,QUORUM")
        .with("", ca.issue("node").keystore(Store::Inline))
        .with("", ca.truststore(Store::Inline));
    let open = match protocol {
        "SSL" => open.set("ssl.client.auth", "required"),
        _ => open.with("listener.name.", logins),
    };
    let voters = (1..)
        .zip(ports)
        .map(|(id, (_, port))| format!("{id}@localhost:{port}"));
    let switch = Settings::default()
        .set("inter.broker.listener.name", "BROKERS")
        .set("controller.listener.names", "QUORUM,CONTROLLER")
        .set(
            "controller.quorum.voters",
            voters.collect::<Vec<_>>().join(","),
        )
        .set("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512")
        .set("sasl.mechanism.controller.protocol", "PLAIN");
    let close = Settings::default()
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{}", node.port))
        .set(
            "listeners+",
            format!("BROKERS://127.0.0.1:{brokers},QUORUM://127.0.0.1:{quorum}"),
        )
        .set("controller.listener.names", "QUORUM")
        .set("authorizer.class.name", super::AUTHORIZER)
        .set("super.users", "User:node;User:CN=node")
        .set("allow.everyone.if.no.acl.found", true);
    [open, switch, close]
}

/// Leaves the cluster to the super users: from now on no request between nodes passes without a
/// name. Topics, groups and mirrors have no ACL, and stay open to all.
fn reserve_the_cluster(port: u16) {
    use kafka_protocol::messages::{CreateAclsRequest, create_acls_request::AclCreation};
    let (cluster, literal, all, deny) = (4, 3, 2, 2);
    let acl = AclCreation::default()
        .with_resource_type(cluster)
        .with_resource_name("kafka-cluster".into())
        .with_resource_pattern_type(literal)
        .with_principal("User:ANONYMOUS".into())
        .with_host("*".into())
        .with_operation(all)
        .with_permission_type(deny);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    let answer = RawClient::connect(port).unwrap().call(2, &request).unwrap();
    assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
}

fn restart_with(cluster: &mut TarnCluster, id: i32, settings: &Settings) {
    let node = cluster.node(id);
    let file = node.dir().join("server.properties");
    let text = with_settings(fs::read_to_string(&file).unwrap(), &settings.pairs());
    fs::write(file, text).unwrap();
    node.stop();
    node.restart();
}

fn roll(mut cluster: TarnCluster, protocol: &str) -> TarnCluster {
    let (source, authority) = (Tarn::start(), Authority::new("nodes"));
    source
        .cluster()
        .create_topic("copied", PARTITIONS, json!({}));
    cluster.node(1).create_mirror("m", &source.bootstrap(), &[]);
    cluster.node(1).add_topics("m", "copied");
    let topic = json!({"topic": TOPIC, "partitions": PARTITIONS, "rf": 3});
    cluster.cluster().call("create_topic", topic);
    set_password(cluster.node(1).port(), "node", "brokers");
    let load = Load::start(Plan::of(cluster.bootstrap(), TOPIC, PARTITIONS));
    let ports: Vec<_> = cluster.ids().map(|_| (free_port(), free_port())).collect();
    for round in 0..3 {
        for id in cluster.ids() {
            let settings = rounds(&cluster.placement(id), &ports, protocol, &authority);
            restart_with(&mut cluster, id, &settings[round]);
            if (round, id) == (2, 1) {
                reserve_the_cluster(cluster.node(id).port());
            }
            (0..PARTITIONS).for_each(|partition| write(source.port(), "copied", partition));
            cluster.await_in_sync(TOPIC);
            load.await_reads(50, SETTLE_LIMIT);
        }
    }
    println!("{} records were acknowledged", load.acknowledged());
    assert_sound(&load.stop());
    let first = cluster.node(1);
    assert!(TcpStream::connect(first.controller_address()).is_err());
    first.await_caught_up(&source.cluster(), "copied", PARTITIONS, SETTLE_LIMIT);
    // Leaders store the states of a failover at coordinators on other brokers.
    cluster.mirrors_ok(&["--remove", "--mirror", "m", "--all-topics", "--wait"]);
    for topic in [TOPIC, "copied"] {
        cluster.assert_same_bytes(topic, PARTITIONS);
    }
    cluster.check_healthy();
    cluster
}

const FEW_PARTITIONS: &[(&str, &str)] = &[
    ("offsets.topic.num.partitions", "3"),
    ("mirror.state.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
];

#[test]
fn a_static_quorum_changes_to_tls_and_sasl_and_refuses_no_client() {
    let mut cluster = roll(TarnCluster::start(FEW_PARTITIONS), "SASL_SSL");
    share_a_transaction(&mut cluster);
    let key = "listener.name.brokers.scram-sha-512.sasl.jaas.config";
    let wrong = Settings::default().set(key, jaas(SCRAM, "node", "wrong"));
    let told_before = cluster.node(3).process().output().len();
    restart_with(&mut cluster, 3, &wrong);
    wait::until(SETTLE_LIMIT, "a node with a wrong password says so", || {
        let log = cluster.node(3).process().output();
        log[told_before..]
            .contains("replica fetch failed")
            .then_some(())
            .ok_or(log)
    });
}

#[test]
fn a_dynamic_quorum_changes_to_certificates_and_refuses_no_client() {
    let mut cluster = TarnCluster::start(FEW_PARTITIONS);
    let feature = FeatureUpdateKey::default()
        .with_feature("kraft.version".into())
        .with_max_version_level(1);
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![feature]);
    wait::until(SETTLE_LIMIT, "the log names the voters", || {
        let mut client = RawClient::connect(cluster.node(1).port()).unwrap();
        let answer = client.call(2, &request).unwrap();
        (answer.error_code == 0)
            .then_some(())
            .ok_or(format!("{answer:?}"))
    });
    roll(cluster, "SSL");
}
