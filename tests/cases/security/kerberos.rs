//! GSSAPI with a real KDC: mirrors of a Kafka that requires it, and its clients after a failover.

mod faults;
mod lost_site;
mod rules;

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::kafka::Kafka;
use tarn_tests::kdc::{Kdc, REALM};
use tarn_tests::ports::placements;
use tarn_tests::process::{self, Output, Scratch};
use tarn_tests::raw::RawClient;
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::wait;

use super::AUTHORIZER;
use super::acls::{call, create_topic, grant};
use super::sources::{configure, write};
use crate::clients::command_of;
use crate::fixture::assert_same_bytes;

const LIMIT: Duration = Duration::from_secs(90);
const HOUR: Duration = Duration::from_secs(3600);
const LISTENER: &str = "KERBEROS";
const SERVICE: &str = "kafka/localhost";
const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";
const JAAS_KEY: &str = "listener.name.kerberos.gssapi.sasl.jaas.config";

/// A KDC with the brokers' principal and these clients.
fn kdc_with(lifetime: Duration, clients: &[&str]) -> Option<Kdc> {
    let kdc = Kdc::start(lifetime)?;
    for principal in [SERVICE].iter().chain(clients) {
        kdc.add(principal);
    }
    Some(kdc)
}

/// A broker with a listener for GSSAPI, which is the default mechanism.
fn broker(kdc: &Kdc) -> Settings {
    Settings::default()
        .listener(LISTENER, "SASL_PLAINTEXT")
        .set(JAAS_KEY, kdc.jaas(SERVICE))
        .set("sasl.kerberos.service.name", "kafka")
}

/// As many client files do, it relies on the default of `sasl.mechanism`.
fn client(kdc: &Kdc, principal: &str, broker: &Settings) -> Settings {
    Settings::default()
        .set("bootstrap.servers", broker.bootstrap(LISTENER))
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.kerberos.service.name", "kafka")
        .set("sasl.jaas.config", kdc.jaas(principal))
        .set("sasl.login.read.timeout.ms", 30_000)
}

/// Its mirrors may use the KDC's keytabs.
fn launch(kdc: &Kdc, settings: &Settings, variables: &[(&str, String)]) -> Tarn {
    let mut launcher = vec!["env".to_owned()];
    for (name, value) in kdc.environment().iter().chain(variables) {
        launcher.push(format!("{name}={value}"));
    }
    launch_under(kdc, settings, &launcher)
}

fn launch_under(kdc: &Kdc, settings: &Settings, launcher: &[String]) -> Tarn {
    let (scratch, placement) = (Scratch::new("tarn"), placements(1).remove(0));
    let allowed = kdc.dir().display();
    let settings = settings
        .clone()
        .set("config.providers.remote.allowed.paths", allowed);
    tarn::write_config(scratch.path(), &placement, &settings.pairs());
    tarn::run_under(scratch.path(), launcher);
    Tarn::launch_in(scratch, &placement)
}

fn start(kdc: &Kdc, settings: &Settings) -> Tarn {
    let mut tarn = launch(kdc, settings, &[]);
    tarn.await_ready();
    tarn
}

fn file_of(kdc: &Kdc, settings: &Settings) -> String {
    let path = kdc.dir().join("client.properties");
    fs::write(&path, with_settings(String::new(), &settings.pairs())).unwrap();
    path.display().to_string()
}

/// Runs `tarn mirror` with these arguments.
fn tool(kdc: &Kdc, bootstrap: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(tarn::program());
    command.args(["mirror", "-b", bootstrap]).args(arguments);
    command.envs(kdc.environment());
    process::run(command, LIMIT).unwrap()
}

fn create_mirror(tarn: &Tarn, name: &str, settings: &Settings) {
    let output = configure(tarn, "--create", name, settings);
    assert_eq!(output.code, 0, "{output:?}");
}

/// The offsets of the next three records that Kafka's console consumer reads in its group.
fn java_reads(kdc: &Kdc, broker: &Settings) -> String {
    let mut java = jars::java(KAFKA_CURRENT, 128, &Logging::write(kdc.dir(), "ERROR"));
    java.arg(format!("-Djava.security.krb5.conf={}", kdc.config()))
        .arg("org.apache.kafka.tools.consumer.ConsoleConsumer")
        .args(["--bootstrap-server", &broker.bootstrap(LISTENER)])
        .args([
            "--command-config",
            &file_of(kdc, &client(kdc, "app-Shop", broker)),
        ])
        .args("--topic orders --group shop --from-beginning --max-messages 3".split(' '))
        .args(["--formatter-property", "print.offset=true"]);
    let output = process::run(java, LIMIT).unwrap();
    let offsets = output
        .stdout
        .lines()
        .filter_map(|it| it.strip_prefix("Offset:"));
    let offsets = Vec::from_iter(offsets.filter_map(|it| it.split('\t').next()));
    assert!(!offsets.is_empty(), "{output:?}");
    offsets.join(" ")
}

/// The offset of the record that sarama produces; `None` if Go is not installed.
fn sarama_writes(handshake: &str, kdc: &Kdc, broker: &Settings) -> Option<i64> {
    let mut command = Command::new(&command_of("sarama")?[0]);
    command.args(["kerberos", &broker.bootstrap(LISTENER), &kdc.config()]);
    command.args([
        &kdc.keytab("app-Shop"),
        "app-Shop",
        REALM,
        "orders",
        handshake,
    ]);
    let output = process::run(command, LIMIT).unwrap();
    assert_eq!(output.code, 0, "{handshake}: {output:?}");
    Some(output.stdout.trim().parse().unwrap())
}

/// The item `configs` of the readiness check.
fn checked_configs(kdc: &Kdc, tarn: &Tarn) -> Value {
    wait::until(LIMIT, "the source's configs are known", || {
        let output = tool(kdc, &tarn.bootstrap(), &["check", "orders", "--json"]);
        let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let mut items = report["items"].as_array().into_iter().flatten();
        let item = items.find(|it| it["id"] == "configs" && it["status"] != "unknown");
        let is_compared = |it: &&Value| !it["summary"].to_string().contains("not compared");
        item.filter(is_compared).cloned().ok_or(output.stdout)
    })
}

fn await_group_offset(tarn: &Tarn, offset: i64) {
    let request =
        json!({"GroupId": "shop", "Topics": [{"Name": "orders", "PartitionIndexes": [0]}]});
    wait::until(LIMIT, "the group's offset is synced", || {
        let mut client = RawClient::connect(tarn.port()).unwrap();
        let response = call(&mut client, "OffsetFetch", 5, request.clone());
        let is_synced = response["Topics"][0]["Partitions"][0]["CommittedOffset"] == offset;
        is_synced.then_some(()).ok_or(response.to_string())
    });
}

/// Each mirror may read only its own topic. `shop` is a user name that only the rules produce.
fn prepare_source(kafka: &Kafka) {
    let mut admin = RawClient::connect(kafka.port()).unwrap();
    let shop = ["allow all topic orders", "allow read group shop"];
    grant(&mut admin, "shop", &shop);
    for topic in ["orders", "invoices"] {
        let acls = [
            format!("allow all topic {topic}"),
            "allow describe group *".to_owned(),
            "allow describe cluster".to_owned(),
            "allow describe_configs cluster".to_owned(),
        ];
        grant(&mut admin, &format!("mirror-{topic}"), &acls);
    }
    // The broker has applied the ACLs when it knows a later topic.
    for topic in ["orders", "invoices"] {
        create_topic(&mut admin, topic);
        kafka.cluster().produce_many(topic, 1, 6, 10, json!({}));
    }
}

#[test]
fn clients_of_a_kerberos_kafka_continue_after_a_failover() {
    let clients = ["mirror-orders", "mirror-invoices", "app-Shop"];
    let Some(kdc) = kdc_with(HOUR, &clients) else {
        return;
    };
    let secured = || {
        broker(&kdc)
            .set("authorizer.class.name", AUTHORIZER)
            .set("super.users", "User:ANONYMOUS")
    };
    let rules = "RULE:[1:$1@$0](app-.*@TARN.TEST)s/app-(.*)@.*/$1/L, DEFAULT";
    let source = secured().set(RULES_KEY, rules);
    let source = source.set("-Djava.security.krb5.conf", kdc.config());
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &source.pairs());
    prepare_source(&kafka);
    let destination = secured();
    let mut tarn = start(&kdc, &destination);
    for topic in ["orders", "invoices"] {
        let settings = client(&kdc, &format!("mirror-{topic}"), &source);
        create_mirror(
            &tarn,
            topic,
            &settings.set("mirror.acl.sync.enable", topic == "orders"),
        );
    }
    for (mirror, other) in [("orders", "invoices"), ("invoices", "orders")] {
        let added = tarn.mirrors(&["--add", "--mirror", mirror, "--topic", other]);
        assert_ne!(added.code, 0, "{mirror} sees {other}: {added:?}");
    }
    for topic in ["orders", "invoices"] {
        tarn.add_topics(topic, topic);
    }
    assert_eq!(java_reads(&kdc, &source), "0 1 2");
    let Some(written) = sarama_writes("v1", &kdc, &source) else {
        return;
    };
    assert_eq!(written, 6);
    write(kafka.port(), "invoices", 0);

    let item = checked_configs(&kdc, &tarn);
    assert!(
        item["status"] == "fail" && item["details"].to_string().contains(RULES_KEY),
        "{item}"
    );
    tarn.stop();
    let (file, key) = (
        tarn.dir().join("server.properties"),
        format!("listener.name.kerberos.{RULES_KEY}"),
    );
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, with_settings(text, &[(&key, rules)])).unwrap();
    tarn.restart();
    let item = checked_configs(&kdc, &tarn);
    assert!(!item.to_string().contains(RULES_KEY), "{item}");

    for topic in ["orders", "invoices"] {
        tarn.await_caught_up(&kafka.cluster(), topic, 1, LIMIT);
        assert_same_bytes(&kafka, &tarn, topic, 0);
    }
    await_group_offset(&tarn, 3);
    super::acl_sync::await_acls(&tarn, &["*", "invoices", "orders", "shop"]);
    kafka.cluster().call("forget", json!({}));
    kafka.kill();
    tarn.mirrors_ok(&[
        "--remove", "--mirror", "orders", "--topic", "orders", "--wait",
    ]);

    assert_eq!(java_reads(&kdc, &destination), "3 4 5");
    let first = sarama_writes("v1", &kdc, &destination).unwrap();
    assert!(first > written, "{first}");
    // Earlier versions of sarama always send their ticket without a SASL handshake.
    assert_eq!(sarama_writes("none", &kdc, &destination), Some(first + 1));
    tarn.check_healthy();
}

#[test]
fn a_mirror_outlasts_its_tickets_and_new_keys() {
    let Some(kdc) = kdc_with(Duration::from_secs(4), &["mirror"]) else {
        return;
    };
    let settings = broker(&kdc).set("connections.max.reauth.ms", 2000);
    let (mut source, mut tarn) = (start(&kdc, &settings), start(&kdc, &Settings::default()));
    create_topic(&mut RawClient::connect(source.port()).unwrap(), "t");
    create_mirror(&tarn, "m", &client(&kdc, "mirror", &settings));
    tarn.add_topics("m", "t");
    let copies_with_a_new_ticket = |source: &Tarn| {
        let before = kdc.tickets_of("mirror");
        wait::until(LIMIT, "a new ticket", || {
            let issued = kdc.tickets_of("mirror");
            (issued > before).then_some(()).ok_or(issued.to_string())
        });
        write(source.port(), "t", 0);
        tarn.await_caught_up(&source.cluster(), "t", 1, LIMIT);
    };
    // A ticket is renewed after half of its lifetime.
    for _ in 0..3 {
        copies_with_a_new_ticket(&source);
    }
    kdc.rotate("mirror");
    kdc.rotate(SERVICE);
    for _ in 0..3 {
        copies_with_a_new_ticket(&source);
    }
    source.stop();
    source.restart();
    copies_with_a_new_ticket(&source);
    tarn.check_healthy();
}
