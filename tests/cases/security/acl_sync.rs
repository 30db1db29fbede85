//! A mirror copies the ACLs of a real Kafka, and touches no others.

use std::time::Duration;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use serde_json::json;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::with_settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{jars, wait};

use super::{AUTHORIZER, sasl};

const LIMIT: Duration = Duration::from_secs(60);
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const CLUSTER: i8 = 4;
const CLUSTER_MIRROR: i8 = 8;
const ALL: i8 = 2;
const ALLOW: i8 = 3;

fn allow(port: u16, resource_type: i8, name: &'static str) {
    let acl = AclCreation::default()
        .with_resource_type(resource_type)
        .with_resource_name(name.into())
        .with_principal("User:alice".into())
        .with_host("*".into())
        .with_operation(ALL)
        .with_permission_type(ALLOW);
    let request = CreateAclsRequest::default().with_creations(vec![acl]);
    let answer = RawClient::connect(port).unwrap().call(2, &request).unwrap();
    assert_eq!(answer.results[0].error_code, 0);
}

fn delete_all(port: u16) {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let request = DeleteAclsRequest::default().with_filters(vec![filter]);
    let answer = RawClient::connect(port).unwrap().call(2, &request).unwrap();
    assert_eq!(answer.filter_results[0].error_code, 0);
}

/// Waits until exactly these resources have ACLs.
pub(super) fn await_acls(tarn: &Tarn, names: &[&str]) {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let mut client = RawClient::connect(tarn.port()).unwrap();
    wait::until(LIMIT, &format!("ACLs of {names:?}"), || {
        let resources = client.call(2, &request).unwrap().resources;
        let mut found: Vec<&str> = resources.iter().map(|r| &*r.resource_name).collect();
        found.sort_unstable();
        (found == names).then_some(()).ok_or(format!("{found:?}"))
    });
}

/// Every secured source has cluster ACLs, so only `status --full` lists them.
fn await_cluster_acl_notice(tarn: &Tarn, mirror: &str) {
    let words = ["kafka-cluster", "add a rule for its resource type"];
    wait::until(LIMIT, "the notice about the cluster ACL", || {
        let said = tarn.subcommand_ok(&format!("status {mirror} --full"));
        let is_it = |line: &str| words.iter().all(|word| line.contains(word));
        said.lines().any(is_it).then_some(()).ok_or(said)
    });
    let said = tarn.mirrors(&["--describe", "--mirror", mirror]);
    assert!(!said.stderr.contains("kafka-cluster"), "{said:?}");
}

#[test]
fn acls_follow_the_source_except_for_those_of_a_moved_topic() {
    let rights = [
        ("authorizer.class.name", AUTHORIZER),
        ("super.users", "User:ANONYMOUS"),
    ];
    let source = Kafka::start_with(jars::KAFKA_CURRENT, &rights);
    let settings = sasl::settings().with("", rights);
    let mut tarn = Tarn::start_with(&settings.pairs());
    for topic in ["first", "moved", "orders", "unasked"] {
        source.cluster().create_topic(topic, 1, json!({}));
    }
    for topic in ["both", "moved", "orders"] {
        allow(source.port(), TOPIC, topic);
    }
    allow(source.port(), GROUP, "readers");
    allow(source.port(), CLUSTER, "kafka-cluster");
    allow(tarn.port(), TOPIC, "local");
    let mirror = |name, from: &Kafka, topics, keys: &[(&str, &str)]| {
        let keys = [keys, &[("mirror.metadata.refresh.interval.ms", "300")]].concat();
        tarn.create_mirror(name, &from.bootstrap(), &keys);
        tarn.add_topics(name, topics);
    };
    let off = [("mirror.acl.sync.enable", "false")];
    mirror("unasked", &source, "unasked", &off);
    mirror(
        "groups",
        &source,
        "first|moved",
        &[("mirror.acls.include", "GROUP;read.*")],
    );
    await_acls(&tarn, &["local", "readers"]);

    mirror("all", &source, "orders", &[]);
    await_acls(&tarn, &["both", "local", "moved", "orders", "readers"]);
    await_cluster_acl_notice(&tarn, "all");

    // The right to describe a mirror is no right to read ACLs.
    allow(tarn.port(), CLUSTER_MIRROR, "all");
    let (login, file) = (
        sasl::client_keys("PLAIN", sasl::PASSWORD),
        tarn.dir().join("alice"),
    );
    std::fs::write(&file, with_settings(String::new(), &login.pairs())).unwrap();
    let describe = ["--describe", "--command-config", file.to_str().unwrap()];
    let address = settings.bootstrap(sasl::LISTENER);
    let said = Tarn::mirrors_at(&address, tarn.dir(), &describe);
    assert!(said.stdout.contains("orders"), "{said:?}");
    let status = format!("status --full --command-config {}", file.display());
    let listed = tarn_tests::tarn::run_mirror(&address, &status);
    assert_eq!(listed.code, 0, "{listed:?}");
    let printed = format!("{said:?}{listed:?}");
    assert!(!printed.contains("kafka-cluster"), "{printed}");

    let open = crate::fixture::unique("open");
    Kafka::shared().cluster().create_topic(&open, 1, json!({}));
    mirror("open", Kafka::shared(), &open, &[]);
    // A promote waits for a refresh, and reports whatever the sync has found.
    let line = "tarn mirror promote open --all --quiet-period 100ms --force --yes --json";
    let promoted = crate::subcommands::shell(&tarn, line);
    assert_eq!(promoted.code, 0, "{promoted:?}");
    let history = tarn.subcommand_ok("history open --kind refresh --full");
    let printed = format!("{promoted:?}{history}");
    assert!(!printed.contains("ACLs are not synced") && !printed.contains("ACLs: the source"));

    // An operator keeps one ACL, and the user of a topic that has failed over keeps two others.
    allow(tarn.port(), TOPIC, "both");
    tarn.mirrors_ok(&["--remove", "--mirror", "groups", "--topic", "moved"]);
    tarn.kill();
    delete_all(source.port());
    tarn.restart();
    await_acls(&tarn, &["both", "local", "moved", "readers"]);
    tarn.check_healthy();
}
