//! Runs `tests/console/scenario.js` in Chromium, against Kafka and three nodes with TLS, SCRAM and
//! ACLs. The consoles use HTTPS. Kafka needs SASL, and a second source is Tarn with TLS.

use serde_json::{Value, json};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::pki::{Authority, Store};
use tarn_tests::ports::{free_port, placements};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::{SCRAM_MODULE, set_scram_user};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::script::Browser;
use crate::security::AUTHORIZER;
use crate::security::acls::grant;

const PASSWORD: &str = r#"p"w\ ${file:x};"#;

fn start_nodes(authority: &Authority, ports: [u16; 3]) -> TarnCluster {
    let identity = authority.issue("node");
    let keystore = identity.keystore(Store::Inline);
    let mut nodes = TarnCluster::start_each(placements(3), |place, _| {
        let url = format!("https://127.0.0.1:{}", ports[place.id as usize - 1]);
        Settings::default()
            .listener("USERS", "SASL_SSL")
            .with("", keystore.clone())
            .with("", authority.truststore(Store::Pem))
            .set("sasl.enabled.mechanisms", "SCRAM-SHA-512")
            .set(
                "listener.name.users.scram-sha-512.sasl.jaas.config",
                format!("{SCRAM_MODULE} required;"),
            )
            .set("authorizer.class.name", AUTHORIZER)
            .set("super.users", "User:ANONYMOUS;User:ann;User:CN=node")
            .set("console.listener", url)
            .set("default.replication.factor", 3)
            .set("offsets.topic.num.partitions", 2)
            .set("transaction.state.log.num.partitions", 2)
            .set("mirror.state.topic.num.partitions", 3)
            .set("mirror.check.min.disk.free.percent", 0)
    });
    let port = nodes.node(1).port();
    for user in ["ann", "<b>viewer</b>", "nobody"] {
        set_scram_user(port, user, PASSWORD);
    }
    let describe = ["allow describe mirror *", "allow describe topic *"];
    grant(
        &mut RawClient::connect(port).unwrap(),
        "<b>viewer</b>",
        &describe,
    );
    nodes
}

#[test]
fn an_operator_fails_over_from_a_killed_kafka_and_back_in_a_browser() {
    let Some(browser) = Browser::install() else {
        return;
    };
    let (authority, ports) = (Authority::new("ca"), [(); 3].map(|()| free_port()));
    let source = Settings::default()
        .listener("USERS", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set(
            "listener.name.users.plain.sasl.jaas.config",
            "org.apache.kafka.common.security.plain.PlainLoginModule required \
             user_mirror=\"source-secret\";",
        );
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &source.pairs());
    let mut nodes = start_nodes(&authority, ports);
    let of_home = Settings::default()
        .listener("USERS", "SSL")
        .with("", authority.issue("home").keystore(Store::Inline))
        .set("mirror.check.min.disk.free.percent", 0)
        .set("mirror.state.topic.num.partitions", 1)
        .set("offsets.topic.num.partitions", 1);
    let mut home = Tarn::start_with(&of_home.pairs());
    let truststore = authority.truststore(Store::Inline).into_iter();
    let truststore = String::from_iter(truststore.map(|(key, value)| format!("{key}={value}\n")));
    let world = json!({
        "home": of_home.bootstrap("USERS"),
        "truststore": truststore,
        "plainAddress": nodes.node(2).bootstrap(),
        "consoles": ports.map(|port| format!("https://localhost:{port}/")),
        "source": source.bootstrap("USERS"),
        "password": PASSWORD,
    });
    browser.run("scenario.js", &world, |cluster, operation, fields| {
        match (cluster, operation) {
            ("kafka", "kill") => kafka.kill(),
            ("kafka", "restart") => kafka.restart(),
            ("tarn", "kill") => nodes.node(fields["node"].as_i64().unwrap() as i32).kill(),
            ("home", "kill") => home.kill(),
            ("home", "restart") => home.restart(),
            ("home", "run") => return json!(home.subcommand_ok(fields["line"].as_str().unwrap())),
            ("home", _) => return home.cluster().call(operation, fields),
            ("kafka", _) => return kafka.cluster().call(operation, fields),
            _ => return nodes.cluster().call(operation, fields),
        }
        Value::Null
    });
    for id in nodes.ids() {
        let log = nodes.node(id).process().output();
        assert!(
            !log.contains("${file:x}") && !log.contains("source-secret"),
            "{log}"
        );
    }
}
