//! SCRAM users: made by a format and by Kafka's tool, refused as Kafka refuses them, and kept.

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::sasl::upsertion;
use tarn_tests::settings::with_settings;
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::tools;

use super::{
    LISTENER, PASSWORD, assert_refused, client_keys, connect, launch_formatted, scram, settings,
};
use crate::fixture::SOON;

fn deletion(user: &'static str, mechanism: i8) -> ScramCredentialDeletion {
    ScramCredentialDeletion::default()
        .with_name(user.into())
        .with_mechanism(mechanism)
}

/// The codes of the users, in the order of their names.
fn codes(port: u16, request: &AlterUserScramCredentialsRequest) -> Vec<i16> {
    let mut results = connect(port).call(0, request).unwrap().results;
    results.sort_by_key(|result| result.user.to_string());
    results.iter().map(|result| result.error_code).collect()
}

#[test]
fn the_user_of_a_format_makes_the_others_with_kafka_configs() {
    let settings = settings();
    let mut tarn = launch_formatted(&settings, &placements(1)[0]);
    tarn.await_ready();

    let (file, port) = (tarn.dir().join("admin.properties"), settings.port(LISTENER));
    let keys = client_keys("SCRAM-SHA-512", PASSWORD);
    std::fs::write(&file, with_settings(String::new(), &keys.pairs())).unwrap();
    let configs = |line: &str| {
        let line = format!("--bootstrap-server localhost:{port} --entity-type users {line}");
        let arguments = line
            .split(' ')
            .chain(["--command-config", file.to_str().unwrap()]);
        let said = tools::run("kafka.admin.ConfigCommand", &arguments.collect::<Vec<_>>());
        assert_eq!(said.code, 0, "{said:?}");
        said.stdout
    };
    configs("--alter --entity-name bob --add-config SCRAM-SHA-256=[iterations=8192,password=bobs]");
    scram(&mut connect(port), "n,,n=alice,r=nonce", PASSWORD).unwrap();
    configs("--alter --entity-name alice --delete-config SCRAM-SHA-256");

    // The format's file is still there, and must not bring back what was deleted.
    tarn.kill();
    tarn.restart();
    scram(&mut connect(port), "n,,n=bob,r=nonce", "bobs").unwrap();
    assert_refused(port, "error 58", |client| {
        scram(client, "n,,n=alice,r=nonce", PASSWORD)
    });
    let described = configs("--describe");
    for line in [
        "'alice' are SCRAM-SHA-512=iterations=4096\n",
        "'bob' are SCRAM-SHA-256=iterations=8192\n",
    ] {
        assert!(described.contains(line), "{described}");
    }
}

#[test]
fn bad_credentials_are_refused_as_by_kafka() {
    let tarn = Tarn::start();
    let good = upsertion("good", 1, PASSWORD);
    let of = |user: &str| good.clone().with_name(user.to_owned().into());
    let request = AlterUserScramCredentialsRequest::default()
        .with_deletions(vec![deletion("a", 1), deletion("b", 9)])
        .with_upsertions(vec![
            of(""),
            of("c").with_iterations(0),
            of("d").with_iterations(4095),
            of("e").with_iterations(16_385),
            of("f").with_iterations(i32::MAX),
            of("g").with_mechanism(0),
            of("good").with_iterations(16_384),
            of("twice"),
            of("twice"),
        ]);
    assert_eq!(
        codes(tarn.port(), &request),
        codes(Kafka::shared().port(), &request)
    );

    let upsert = |all| {
        codes(
            tarn.port(),
            &AlterUserScramCredentialsRequest::default().with_upsertions(all),
        )
    };
    assert_eq!(
        upsert(vec![
            of(&"n".repeat(1025)),
            of("s").with_salt(vec![1; 1025].into())
        ]),
        [93, 93]
    );
    assert_eq!(
        upsert((0..10_001).map(|n| of(&n.to_string())).collect())[0],
        44
    );
    let all = connect(tarn.port()).call(0, &DescribeUserScramCredentialsRequest::default());
    let users: Vec<_> = all
        .unwrap()
        .results
        .iter()
        .map(|result| result.user.to_string())
        .collect();
    assert_eq!(users, ["good"]);
}

#[test]
fn a_login_that_cannot_be_given_ends_the_start_with_a_sentence() {
    let mechanisms = "sasl.enabled.mechanisms";
    let issuer = [("sasl.oauthbearer.expected.issuer", "x")];
    let voter = settings()
        .set(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        )
        .set("controller.quorum.voters+", "9@127.0.0.1:9")
        .set(mechanisms, "SCRAM-SHA-256")
        .set("sasl.mechanism.controller.protocol", "SCRAM-SHA-256")
        .set(
            "listener.name.controller.scram-sha-256.sasl.jaas.config",
            super::jaas("SCRAM-SHA-256", PASSWORD),
        );
    for (settings, why) in [
        (
            settings().set(mechanisms, "PLAIN,GSSAPI"),
            "no Krb5LoginModule",
        ),
        (
            settings().set("delegation.token.secret.key", PASSWORD),
            "no delegation tokens",
        ),
        (
            settings().set(super::VALIDATOR, "com.example.Validator"),
            "cannot run Java classes",
        ),
        (settings().set(super::VALIDATOR, ""), "Unsigned tokens"),
        (
            settings().with("listener.name.controller.", [(mechanisms, "PLAIN")]),
            "does not use SASL",
        ),
        (
            settings().with("listener.name.LOGIN.", issuer),
            "must be lowercase",
        ),
        (
            settings().with("listener.name.login.oauth.", issuer),
            "unknown mechanism",
        ),
        (voter, "only after an election"),
    ] {
        let (scratch, placement) = (Scratch::new("tarn"), placements(1).remove(0));
        tarn::write_config(scratch.path(), &placement, &settings.pairs());
        let mut tarn = Tarn::launch_in(scratch, &placement);
        assert_eq!(tarn.process().wait(SOON).expect(why).code(), Some(1));
        let said = tarn.process().output();
        assert!(said.contains(why) && !said.contains(PASSWORD), "{said}");
    }
}
