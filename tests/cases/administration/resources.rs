//! Users, ACLs, topics and groups: the same commands give the same results on Tarn and on Kafka.

use std::fs;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::json;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Scratch;
use tarn_tests::sasl::SCRAM_MODULE;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, wait};

use super::transcript::Transcript;
use super::{LIMIT, Shell, column, create_topic};

fn secured() -> Settings {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let module = format!("{SCRAM_MODULE} required;");
    Settings::default()
        .listener("SASL", "SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512")
        .set("listener.name.sasl.scram-sha-256.sasl.jaas.config", &module)
        .set("listener.name.sasl.scram-sha-512.sasl.jaas.config", &module)
        .set("authorizer.class.name", authorizer)
        .set("share.coordinator.state.topic.num.partitions", "1")
        .set("super.users", "User:ANONYMOUS")
}

#[test]
fn users_acls_topics_and_groups_of_tarn() {
    let (settings, scratch) = (secured(), Scratch::new("administration"));
    let tarn = Tarn::start_with(&settings.pairs());
    let shell = Shell::new(tarn.bootstrap(), scratch.path());
    users(&shell, &settings.bootstrap("SASL"));
    acls(&shell, tarn.port(), &settings.bootstrap("SASL"));
    topics_and_groups(&shell, tarn.port());
    transcripts(&shell, &settings).play("tarn-only");
}

#[test]
fn users_and_acls_of_kafka() {
    let (settings, scratch) = (secured(), Scratch::new("administration"));
    let kafka = Kafka::start_with(KAFKA_CURRENT, &settings.pairs());
    let shell = Shell::new(kafka.bootstrap(), scratch.path());
    users(&shell, &settings.bootstrap("SASL"));
    acls(&shell, kafka.port(), &settings.bootstrap("SASL"));
    transcripts(&shell, &settings).play("kafka-only");
}

#[test]
fn topics_and_groups_of_kafka() {
    let (kafka, scratch) = (Kafka::shared(), Scratch::new("administration"));
    topics_and_groups(&Shell::new(kafka.bootstrap(), scratch.path()), kafka.port());
}

fn transcripts(shell: &Shell, settings: &Settings) -> Transcript {
    let mut transcript = Transcript::new();
    transcript
        .include(shell.bootstrap.parse().unwrap())
        .set("CLUSTER", &shell.bootstrap)
        .set("SASL", settings.bootstrap("SASL"));
    transcript
        .play("resources")
        .play("share-group")
        .play("access");
    transcript
}

fn users(shell: &Shell, sasl: &str) {
    let names = || column(&shell.json("tarn user list")["users"], "user");
    let login = |user: &str, password: &str| {
        format!("printf '%s\\n' '{password}' | tarn user login {user} -b {sasl}")
    };
    shell.ok("echo first-secret | tarn user create alice --dry-run");
    shell.fails("tarn user create alice", "usage");
    assert_eq!(names(), json!([]));
    let created = shell.json("echo first-secret | tarn user create alice");
    assert_eq!(created["created"], json!(["alice"]));
    let printed =
        shell.ok("export P=new-secret; tarn user create alice --password-env P --verbose");
    assert!(printed.contains("existing: alice") && !printed.contains("new-secret"));
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let line = format!("{} --mechanism {mechanism}", login("alice", "new-secret"));
        shell.until(&line, |it| it["mechanism"] == mechanism);
    }
    shell.fails(&login("alice", "first-secret"), "rejected");

    let file = shell.dir.join("users.txt");
    for bad in [
        "carol,secret=",
        "carol= secret",
        "carol=\"secret\"",
        "bob=secret",
    ] {
        fs::write(&file, format!("bob=secret\n{bad}\n")).unwrap();
        let error = shell.fails("tarn user import users.txt", "usage");
        assert!(
            error.contains("users.txt:2:") && !error.contains("secret"),
            "{error}"
        );
    }
    assert_eq!(names(), json!(["alice"]));
    let odd = r#"a=b\n"c, ${env:HOME} #"#;
    fs::write(
        &file,
        format!("\u{feff}# Users\r\nbob={odd}\r\n\r\ncarol=c"),
    )
    .unwrap();
    let imported = shell.json("tarn user import users.txt --mechanism SCRAM-SHA-512");
    assert_eq!(imported["created"], json!(["bob", "carol"]));
    shell.until(&login("bob", odd), |it| it["user"] == "bob");

    shell.fails("tarn user delete bob", "notConfirmed");
    shell.fails("tarn user delete bob typo --yes", "notFound");
    assert_eq!(names(), json!(["alice", "bob", "carol"]));
    shell.ok("tarn user delete bob carol --yes");
    let alice = json!({"user": "alice", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]});
    assert_eq!(shell.json("tarn user list")["users"], json!([alice]));
}

fn acls(shell: &Shell, port: u16, sasl: &str) {
    let client = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={SCRAM_MODULE} required username=\"alice\" password=\"new-secret\";"
    );
    fs::write(shell.dir.join("alice.properties"), client).unwrap();
    let alice = Shell {
        config: "alice.properties",
        ..Shell::new(sasl.into(), &shell.dir)
    };
    let visible = || column(&alice.json("tarn topic list")["topics"], "topic");
    create_topic(shell, port, "eu-orders", &[&[1]]);
    let grant = "--principal User:alice --operation read,describe-configs --topic eu- --prefixed";
    shell.ok(&format!("tarn acl create {grant} --dry-run"));
    assert_eq!(visible(), json!([]));
    for (mistake, hint) in [
        ("User:alice --topic a,b", "Repeat --topic"),
        ("User:alice --topic 'a*'", "--prefixed"),
        ("User:alice --topic a --host kafka-1", "IP address"),
        ("user:alice --topic a", "User:NAME"),
    ] {
        let line = format!("tarn acl create --deny --operation read --principal {mistake}");
        assert!(shell.fails(&line, "usage").contains(hint), "{line}");
    }

    // A drain must not pass over a topic that it cannot see.
    shell.ok("tarn acl create --principal User:alice --operation describe --cluster");
    let error = alice.fails("tarn cluster drain 1 --yes", "rejected");
    assert!(error.contains("Cannot describe topic eu-orders"), "{error}");

    shell.ok(&format!("tarn acl create {grant}"));
    assert_eq!(
        shell.json(&format!("tarn acl create {grant}"))["acls"],
        json!([])
    );
    assert_eq!(visible(), json!(["eu-orders"]));
    let covering = || {
        column(
            &shell.json("tarn acl list --topic eu-orders")["acls"],
            "operation",
        )
    };
    assert_eq!(covering(), json!(["READ", "DESCRIBE_CONFIGS"]));
    alice.fails("tarn topic delete eu-orders --yes", "incomplete");

    shell.fails(&format!("tarn acl delete {grant} --deny --yes"), "notFound");
    shell.fails(&format!("tarn acl delete {grant}"), "notConfirmed");
    assert_eq!(visible(), json!(["eu-orders"]));
    shell.ok(&format!("tarn acl delete {grant} --yes"));
    assert_eq!((covering(), visible()), (json!([]), json!([])));
    let left = shell.json("tarn acl list --principal User:alice");
    assert_eq!(column(&left["acls"], "resourceType"), json!(["CLUSTER"]));
}

fn topics_and_groups(shell: &Shell, port: u16) {
    const TOPIC: &str = "administered";
    create_topic(shell, port, TOPIC, &[&[1], &[1]]);
    let produce = |values: &[&[u8]]| {
        let settings = [("compression.type", "zstd"), ("enable.idempotence", "true")];
        let results = librdkafka::produce(&shell.bootstrap, TOPIC, 1, values, &settings).unwrap();
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    };
    produce(&[b"first", b"\x1b[2J\n\xff\\ \xc3\xa9", &[b'x'; 5000]]);
    let described = shell.json("tarn topic describe administered");
    assert_eq!(column(&described["partitions"], "end"), json!([0, 3]));
    let records = &shell.json("tarn topic tail administered -n 2")["records"];
    let escaped = r"\u{1b}[2J\n\xff\\ é";
    assert_eq!(column(records, "value"), json!([escaped, "x".repeat(1024)]));
    assert_eq!(column(records, "truncated"), json!([false, true]));
    let printed = shell.ok("tarn topic tail administered");
    assert!(
        printed.lines().count() == 4 && printed.contains(escaped),
        "{printed}"
    );
    shell.fails("tarn topic tail administered --partition 2", "notFound");

    librdkafka::subscribe(&shell.bootstrap, "administrators", TOPIC, 3, LIMIT).unwrap();
    produce(&[b"unread"]);
    let group = shell.until("tarn group describe administrators", |it| {
        it["state"] == "Empty"
    });
    let position = json!({"topic": TOPIC, "partition": 1, "offset": 3, "end": 4, "lag": 1});
    assert_eq!(group["offsets"], json!([position]));
    refuses_a_group_with_a_member(shell, TOPIC);
    shell.fails("tarn group delete administrators", "notConfirmed");
    shell.ok("tarn group delete administrators --yes");
    let is_listed = |groups| {
        column(groups, "group")
            .as_array()
            .unwrap()
            .contains(&json!("administrators"))
    };
    assert!(!is_listed(&shell.json("tarn group list")["groups"]));

    shell.fails("tarn topic delete --yes", "usage");
    shell.fails("tarn topic delete administered typo --yes", "notFound");
    shell.fails(
        "tarn topic delete administered __consumer_offsets --yes",
        "usage",
    );
    shell.ok("tarn topic delete administered --dry-run");
    let deleted = shell.json("tarn topic delete --regex 'administere.' --yes");
    assert_eq!(deleted["topics"], json!([TOPIC]));
    shell.fails("tarn topic list administered", "notFound");
}

fn refuses_a_group_with_a_member(shell: &Shell, topic: &str) {
    let member: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &shell.bootstrap)
        .set("group.id", "administered-live")
        .set("group.protocol", "consumer")
        .set("client.id", "reader")
        .create()
        .unwrap();
    member.subscribe(&[topic]).unwrap();
    wait::until(LIMIT, "the member has partitions", || {
        drop(member.poll(std::time::Duration::from_millis(50)));
        let count = member.assignment().unwrap().count();
        (count > 0).then_some(()).ok_or_else(String::new)
    });
    let group = shell.json("tarn group describe administered-live");
    assert_eq!(group["type"], "consumer");
    assert_eq!(column(&group["members"], "client"), json!(["reader"]));
    shell.fails(
        "tarn group delete administrators administered-live --yes",
        "rejected",
    );
}
