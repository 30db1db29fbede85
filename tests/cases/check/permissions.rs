//! Each request that Kafka allows is either allowed on Tarn, or the check reports its cause.

use std::fs;

use rcgen::DnType;
use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::{Authority, Identity, Store};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::nodes::SMALL;
use super::{ANY_DISK, NO_GAP, Tool};
use crate::security::AUTHORIZER;
use crate::security::acls::{call, call_until, error, grant};

const RULES_KEY: &str = "ssl.principal.mapping.rules";
const RULES: &str = "RULE:^.*CN=([^,]+).*$/$1/L,DEFAULT";
const TOPIC_DENIED: i64 = 29;
const GROUP_DENIED: i64 = 30;
const CLUSTER_DENIED: i64 = 31;
const ID_DENIED: i64 = 53;

fn secured(authority: &Authority) -> Settings {
    Settings::default()
        .listener("TLS", "SSL")
        .with("", authority.issue("broker").keystore(Store::Inline))
        .with("", authority.truststore(Store::Inline))
        .set("ssl.client.auth", "required")
        .set("authorizer.class.name", AUTHORIZER)
        .set("super.users", "User:ANONYMOUS")
        .with("", SMALL)
}

/// The application's requests: on its topic, the cluster (two), its group and its transactional id.
fn requests() -> [(&'static str, i16, Value); 5] {
    let topic = json!({"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1});
    let broker = json!({"ResourceType": 4, "ResourceName": "1"});
    let offsets = json!([{"Name": "orders", "PartitionIndexes": [0]}]);
    let id = json!({"TransactionalId": "shop-1", "TransactionTimeoutMs": 60_000, "ProducerId": -1});
    [
        ("Metadata", 9, json!({"Topics": [{"Name": "orders"}]})),
        ("DescribeConfigs", 4, json!({"Resources": [broker]})),
        (
            "CreateTopics",
            7,
            json!({"Topics": [topic], "validateOnly": true, "timeoutMs": 20_000}),
        ),
        (
            "OffsetFetch",
            5,
            json!({"GroupId": "billing", "Topics": offsets}),
        ),
        ("InitProducerId", 1, id),
    ]
}

/// Waits until the requests get these error codes.
#[track_caller]
fn expect_codes(port: u16, authority: &Authority, shop: &Identity, expected: [i64; 5]) {
    let mut client = RawClient::connect_tls(port, &authority.client_config(Some(shop))).unwrap();
    wait::until(SETTLE_LIMIT, &format!("the codes {expected:?}"), || {
        let find = json!({"Key": "shop-1", "KeyType": 1});
        call(&mut client, "FindCoordinator", 3, find);
        let send = |(api, version, fields)| error(&call(&mut client, api, version, fields));
        let codes = requests().map(send);
        (codes == expected)
            .then_some(())
            .ok_or(format!("{codes:?}"))
    });
}

/// The group and the transactional id have no ACL. Only `shop` needs its ACLs on the cluster.
fn prepare(kafka: &Kafka) {
    let source = kafka.cluster();
    source.create_topic("orders", 1, json!({"cleanup.policy": "compact,compact"}));
    source.produce("orders", json!([{"key": "k", "value": "v"}]), json!({}));
    let offset = json!({"group": "billing", "topic": "orders", "offset": 1});
    source.call("commit_offset", offset);
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    for (user, operations) in [
        ("shop", "describe_configs create idempotent_write"),
        ("broker", "action describe"),
        ("mirror", "alter describe describe_configs"),
    ] {
        let on_cluster = operations
            .split(' ')
            .map(|it| format!("allow {it} cluster"));
        grant(&mut admin, user, &Vec::from_iter(on_cluster));
        grant(&mut admin, user, &["allow all topic orders"]);
    }
}

#[test]
fn a_strict_check_passes_only_once_the_requests_that_kafka_allows_are_allowed() {
    let authority = Authority::new("ca");
    let shop = authority.issue_with("Shop", |own| {
        let name = &mut own.distinguished_name;
        name.push(DnType::OrganizationalUnitName, "Apps");
    });
    let of_kafka = secured(&authority)
        .set(RULES_KEY, RULES)
        .set("allow.everyone.if.no.acl.found", true);
    let kafka = Kafka::start_with("3.9.1", &of_kafka.pairs());
    prepare(&kafka);
    expect_codes(of_kafka.port("TLS"), &authority, &shop, [0; 5]);

    let of_tarn = secured(&authority);
    let mut tarn = Tarn::start_with(&of_tarn.pairs());
    let on_tarn = |codes| expect_codes(of_tarn.port("TLS"), &authority, &shop, codes);
    let configs = [
        ANY_DISK,
        NO_GAP,
        ("mirror.acl.sync.enable", "true"),
        ("mirror.verify.continuous", "true"),
    ];
    tarn.create_mirror("m", &kafka.bootstrap(), &configs);
    tarn.add_topics("m", "orders");
    let tool = Tool(tarn.bootstrap());
    tool.expect_details("acls=fail configs=fail", &[("configs", RULES_KEY)]);
    on_tarn([
        TOPIC_DENIED,
        CLUSTER_DENIED,
        TOPIC_DENIED,
        GROUP_DENIED,
        ID_DENIED,
    ]);

    tarn.stop();
    let file = tarn.dir().join("server.properties");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, with_settings(text, &[(RULES_KEY, RULES)])).unwrap();
    tarn.restart();
    on_tarn([0, CLUSTER_DENIED, TOPIC_DENIED, GROUP_DENIED, ID_DENIED]);
    let summary = tool.expect("acls=fail").item("acls")["summary"].to_string();
    assert!(summary.contains("only the source grants: 2."), "{summary}");

    tool.follow("create-acl", "acls");
    on_tarn([0, 0, 0, GROUP_DENIED, ID_DENIED]);
    tool.expect_details("acls=warn", &[("acls", "billing"), ("acls", "shop-1")]);
    assert_eq!(tool.run("check m --strict").code, 4);

    let mut admin = RawClient::connect(tarn.port()).unwrap();
    grant(&mut admin, "shop", &["allow read group billing"]);
    grant(&mut admin, "shop", &["allow write transaction shop-*"]);
    on_tarn([0; 5]);
    tool.expect("");
    tool.ok("check m --strict");
    let shown = tarn
        .cluster()
        .call("topic_config", json!({"topic": "orders"}));
    assert_eq!(shown["configs"]["cleanup.policy"], "compact");

    users_that_rely_on_others(&kafka, &tool);
    let cluster_acls = json!({"ResourceTypeFilter": 4, "PatternTypeFilter": 1, "Operation": 1,
        "PermissionType": 1, "PrincipalFilter": "User:ksql"});
    let created = call_until(&mut admin, 0, "DescribeAcls", 3, cluster_acls);
    let acls = created["Resources"][0]["Acls"].as_array().unwrap();
    assert_eq!(acls.len(), 3, "ALL on the cluster was granted: {created}");
    tarn.check_healthy();
}

/// `ksql` has its topic only through `User:*`, and ALL on the cluster.
fn users_that_rely_on_others(kafka: &Kafka, tool: &Tool) {
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    grant(&mut admin, "*", &["allow read topic orders"]);
    grant(&mut admin, "ksql", &["allow all cluster"]);
    tool.expect_details("acls=fail", &[("acls", "User:ksql")]);
    tool.follow("create-acl", "acls");
    tool.expect("");
}
