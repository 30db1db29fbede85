//! A schema registry whose topic was behind the records that refer to its schemas.
//!
//! The registry is Apicurio, used through its Confluent-compatible API.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process, Scratch};
use tarn_tests::tarn::Tarn;
use tarn_tests::{librdkafka, wait};

use super::connect::assert_warns;
use super::standby::GAP_CONFIG;
use super::{LIMIT, SETTINGS};
use crate::clients::command_of;
use crate::subcommands::text;

const SCHEMAS: &str = "_schemas";
const API: &str = "/apis/ccompat/v7";
/// Above every ID that the registry can have given out on the source.
const PLACEHOLDER_ID: u32 = 100_000;

struct Registry {
    port: u16,
    process: Process,
}

/// Gets `path`, or posts `body` to it. Returns `None` if the registry does not know the path.
/// It uses curl, because Apicurio can close an HTTP/1.0 connection before it sends the response.
fn call(port: u16, path: &str, body: Option<&Value>) -> Result<Option<Value>, String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--noproxy", "*"]);
    curl.args(["--write-out", "\n%{http_code}"]);
    if let Some(body) = body {
        curl.args(["--header", "Content-Type: application/json"]);
        curl.args(["--data", &body.to_string()]);
    }
    curl.arg(format!("http://127.0.0.1:{port}{path}"));
    let output = process::run(curl, LIMIT).unwrap();
    match output.stdout.rsplit_once('\n') {
        Some((text, "200")) => Ok(Some(serde_json::from_str(text).unwrap())),
        Some((_, "404")) => Ok(None),
        _ => Err(format!("{path}: {output:?}")),
    }
}

impl Registry {
    fn start(words: &[String], bootstrap: &str, dir: &Path, name: &str) -> Registry {
        let port = free_port();
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .env("APICURIO_STORAGE_KIND", "kafkasql")
            .env("APICURIO_KAFKASQL_BOOTSTRAP_SERVERS", bootstrap)
            .env("APICURIO_KAFKASQL_TOPIC", SCHEMAS)
            .env("APICURIO_IMPORT_WORK_DIR", dir)
            .env("APICURIO_STORAGE_SNAPSHOT_LOCATION", dir)
            .env("QUARKUS_HTTP_HOST", "127.0.0.1")
            .env("QUARKUS_HTTP_PORT", port.to_string())
            .env("QUARKUS_MANAGEMENT_HOST", "127.0.0.1")
            .env("QUARKUS_MANAGEMENT_PORT", free_port().to_string())
            .env("QUARKUS_OTEL_SDK_DISABLED", "true");
        let mut process = Process::spawn(name, command, &dir.join(format!("{name}.log"))).unwrap();
        wait::until(LIMIT, "the registry has read its topic", || {
            process.check_running().unwrap();
            let has_read = process.output().contains("KafkaSQL storage bootstrapped");
            has_read.then_some(()).ok_or(process.tail(5))?;
            call(port, &format!("{API}/subjects"), None)?.ok_or("no subjects".to_owned())
        });
        Registry { port, process }
    }

    /// Registers a record of this name under a subject of the same name. Returns its ID.
    fn register(&self, name: &str) -> u32 {
        let fields = json!([{"name": "amount", "type": "int"}]);
        let schema = json!({"type": "record", "name": name, "fields": fields});
        let path = format!("{API}/subjects/{name}/versions");
        let body = json!({"schema": schema.to_string()});
        let answer = call(self.port, &path, Some(&body)).unwrap();
        answer.unwrap()["id"].as_u64().unwrap() as u32
    }

    /// The name of the record that has this ID.
    fn resolve(&self, id: u32) -> Option<String> {
        let answer = call(self.port, &format!("{API}/schemas/ids/{id}"), None).unwrap()?;
        let schema = answer["schema"].as_str().unwrap();
        let schema: Value = serde_json::from_str(schema).unwrap();
        Some(schema["name"].as_str().unwrap().to_owned())
    }

    /// Apicurio's own serializers can use this ID instead.
    fn global_id(&self, name: &str) -> u64 {
        let path = format!("/apis/registry/v3/groups/default/artifacts/{name}/versions/1");
        let version = call(self.port, &path, None).unwrap().unwrap();
        version["globalId"].as_u64().unwrap()
    }

    /// Moves both ID sequences ahead, with the sample script.
    fn import_placeholder(&self) {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut script = Command::new(repository.join("config/apicurio/reserve-ids.sh"));
        script.arg(format!("http://127.0.0.1:{}", self.port));
        script.arg(PLACEHOLDER_ID.to_string());
        let output = process::run(script, LIMIT).unwrap();
        assert_eq!(output.code, 0, "{output:?}");
    }
}

/// Writes a record in Confluent's format: a zero, the schema's ID, and the Avro data.
fn produce(bootstrap: &str, id: u32) {
    let value = [&[0][..], &id.to_be_bytes(), &[2]].concat();
    let sent = librdkafka::produce(bootstrap, "orders", 0, &[&value], &[]).unwrap();
    assert!(matches!(sent[..], [Ok(_)]), "{sent:?}");
}

fn ids_in_records(bootstrap: &str) -> Vec<u32> {
    let mut ids = Vec::new();
    librdkafka::read_partition(bootstrap, "orders", 0, true, LIMIT, |it| {
        let value = rdkafka::Message::payload(it).unwrap();
        ids.push(u32::from_be_bytes(value[1..5].try_into().unwrap()));
    })
    .unwrap();
    ids
}

#[test]
#[ignore = "a soak test"]
fn a_placeholder_keeps_a_lost_schema_id_from_being_reused() {
    let Some(words) = command_of("apicurio") else {
        return;
    };
    let scratch = Scratch::new("registry");
    let dir = scratch.path();
    let mut kafka = Kafka::start_with(KAFKA_CURRENT, &SETTINGS);
    let there = kafka.cluster();
    there.create_topic("orders", 1, json!({}));
    let mut registry = Registry::start(&words, &there.bootstrap, dir, "on-kafka");
    let kept = registry.register("Customer");
    produce(&there.bootstrap, kept);
    let mut tarn = Tarn::start_with(&SETTINGS);
    tarn.create_mirror("m", &there.bootstrap, &[GAP_CONFIG]);
    text(&tarn, &format!("add m {SCHEMAS} orders"));
    tarn.await_caught_up(&there, SCHEMAS, 1, LIMIT);

    text(&tarn, &format!("pause m {SCHEMAS}"));
    tarn.await_state("m", "PAUSED", LIMIT, |it| it["topic"] == SCHEMAS);
    let lost = registry.register("Order");
    produce(&there.bootstrap, lost);
    tarn.await_caught_up(&there, "orders", 1, LIMIT);
    registry.process.kill();
    kafka.kill();
    let reports = ["--dry-run", "--yes"].map(|it| text(&tarn, &format!("failover m --all {it}")));

    let mut registry = Registry::start(&words, &tarn.bootstrap(), dir, "on-tarn");
    assert_eq!(ids_in_records(&tarn.bootstrap()), [kept, lost]);
    assert_eq!(registry.resolve(kept).as_deref(), Some("Customer"));
    assert_eq!(registry.resolve(lost), None);
    registry.import_placeholder();
    assert_eq!(registry.register("Refund"), PLACEHOLDER_ID + 1);
    assert_eq!(registry.global_id("Refund"), u64::from(PLACEHOLDER_ID + 1));
    // The sequences are rebuilt from the topic.
    registry.process.kill();
    let registry = Registry::start(&words, &tarn.bootstrap(), dir, "restarted");
    assert_eq!(registry.register("Invoice"), PLACEHOLDER_ID + 2);
    assert_eq!(registry.resolve(lost), None);
    for report in reports {
        assert_warns(&report, [SCHEMAS, "schema ID"]);
    }
    tarn.check_healthy();
}
