//! Clients in wide use at every secured protocol, with every mechanism: each creates a topic,
//! produces, and reads in a group. Only `alice` has rights, so each has to prove that name.
//!
//! The programs are the files named `secured` in `tests/clients`. Their arguments: `secured`, a
//! folder with the files of [`credentials`], and any number of `TOPIC/ADDRESS/PROTOCOL/MECHANISM`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tarn_tests::oauth::{AUDIENCE, ISSUER, IdentityProvider};
use tarn_tests::pki::{Authority, PASSWORD, Store};
use tarn_tests::process::{self, Scratch};
use tarn_tests::sasl;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::Tarn;

use super::AUTHORIZER;
use crate::clients::command_of;

const RUN_LIMIT: Duration = Duration::from_secs(420);
const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const WITH_SASL: [&str; 2] = ["SASL_PLAINTEXT", "SASL_SSL"];

fn credentials(authority: &Authority, provider: &IdentityProvider) -> Scratch {
    let (folder, alice) = (Scratch::new("credentials"), authority.issue("alice"));
    for (name, file) in [
        ("ca.pem", authority.certificate_file()),
        ("alice.pem", alice.certificate_file()),
        ("alice.key", alice.key_file()),
        ("alice.p12", alice.keystore_file(Store::Pkcs12)),
        ("trust.jks", (&authority.truststore(Store::Jks)[1].1).into()),
    ] {
        fs::copy(file, folder.path().join(name)).unwrap();
    }
    fs::write(folder.path().join("password"), PASSWORD).unwrap();
    fs::write(folder.path().join("token"), provider.token("alice")).unwrap();
    folder
}

fn listeners(authority: &Authority, provider: &IdentityProvider) -> Settings {
    let users = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required \
         user_alice=\"{PASSWORD}\";"
    );
    let mut settings = Settings::default().listener("SSL", "SSL");
    for name in WITH_SASL {
        let key = format!("listener.name.{name}.plain.sasl.jaas.config").to_lowercase();
        settings = settings.listener(name, name).set(&key, &users);
    }
    settings
        .with("", authority.issue("broker").keystore(Store::Inline))
        .with("", authority.truststore(Store::Inline))
        .set("listener.name.ssl.ssl.client.auth", "required")
        .set("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/")
        .set("sasl.enabled.mechanisms", MECHANISMS.join(","))
        .set("sasl.oauthbearer.jwks.endpoint.url", provider.jwks_url())
        .set("sasl.oauthbearer.allowed.urls", provider.jwks_url())
        .set("sasl.oauthbearer.expected.issuer", ISSUER)
        .set("sasl.oauthbearer.expected.audience", AUDIENCE)
}

/// A broker at which `alice` may do everything, and nobody else anything.
fn broker(settings: &Settings) -> Tarn {
    let mut tarn = Tarn::start_with(&settings.pairs());
    sasl::set_scram_user(tarn.port(), "alice", PASSWORD);
    tarn.stop();
    let file = tarn.dir().join("server.properties");
    let rights = format!("authorizer.class.name={AUTHORIZER}\nsuper.users=User:alice\n");
    fs::write(&file, fs::read_to_string(&file).unwrap() + &rights).unwrap();
    tarn.restart();
    tarn
}

/// `program` takes the place of the last word of the client's command.
fn in_every_way(client: &str, program: &str) {
    let Some(mut words) = command_of(client) else {
        return;
    };
    let last = words.last_mut().unwrap();
    *last = Path::new(last)
        .with_file_name(program)
        .display()
        .to_string();
    let (authority, provider) = (Authority::new("clients"), IdentityProvider::start());
    let folder = credentials(&authority, &provider);
    let settings = listeners(&authority, &provider);
    let mut tarn = broker(&settings);

    let mut run = Command::new(&words[0]);
    run.args(&words[1..]).arg("secured").arg(folder.path());
    let logins = WITH_SASL.map(|protocol| MECHANISMS.map(|mechanism| (protocol, mechanism)));
    let mut expected = String::new();
    for (protocol, mechanism) in logins.concat().into_iter().chain([("SSL", "certificate")]) {
        let (topic, address) = (
            format!("{protocol}-{mechanism}"),
            settings.bootstrap(protocol),
        );
        run.arg(format!("{topic}/{address}/{protocol}/{mechanism}"));
        expected += &format!("{topic}\t20 read\n");
    }
    let output = process::run(run, RUN_LIMIT).unwrap();
    let outcomes = output
        .stdout
        .split_inclusive('\n')
        .filter(|line| line.contains('\t'));
    assert_eq!(outcomes.collect::<String>(), expected, "{}", output.stderr);
    tarn.check_healthy();
}

#[test]
fn java_2_1() {
    in_every_way("java-2.1.1", "Secured");
}

#[test]
fn java_2_8() {
    in_every_way("java-2.8.2", "Secured");
}

#[test]
fn java_3_9() {
    in_every_way("java-3.9.1", "Secured");
}

#[test]
fn java_4_3() {
    in_every_way("java-4.3.1", "Secured");
}

#[test]
fn librdkafka() {
    in_every_way("librdkafka", "secured.py");
}

#[test]
fn kafka_python() {
    in_every_way("kafka-python-2", "secured.py");
}

#[test]
fn kafkajs() {
    in_every_way("kafkajs", "secured.js");
}

#[test]
fn franz_go() {
    in_every_way("franz-go", "client");
}
