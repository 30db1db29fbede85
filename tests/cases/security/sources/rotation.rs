//! Password, certificates and authority change at both ends of two mirrors while records flow: one
//! mirror is altered, the files of the other are replaced.

use std::fs;
use std::time::{Duration, Instant};

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use serde_json::json;
use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::link::Link;
use tarn_tests::pki::{Authority, Store};
use tarn_tests::ports::free_port;
use tarn_tests::raw::RawClient;
use tarn_tests::settings::Settings;

use super::{PASSWORD, Pair, SCRAM, configure, jaas, replace, set_password, write};
use crate::fixture::SOON;

const PREFIX: &str = "listener.name.both.";
const MIRRORS: [&str; 2] = ["by-file", "by-alter"];
/// Rounds of the ordinary run, which follow each other at once.
const ROUNDS: u32 = 3;
/// Length of a round in the long form, `TARN_TEST_MIRROR_ROTATIONS`.
const LONG_ROUND: Duration = Duration::from_secs(10);

/// From now on the source shows and trusts certificates of this authority alone.
fn rotate_source(pair: &Pair, authority: &Authority, password: &str) {
    let keystore = authority.issue("kafka").keystore(Store::Inline);
    let keys = [keystore, authority.truststore(Store::Inline)].concat();
    let config = |(key, value): (String, String)| {
        AlterableConfig::default()
            .with_name(format!("{PREFIX}{key}").into())
            .with_value(Some(value.into()))
    };
    let broker = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".into())
        .with_configs(keys.into_iter().map(config).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![broker]);
    let mut client = RawClient::connect(pair.kafka.port()).unwrap();
    let answer = client.call(1, &request).unwrap();
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
    set_password(pair.kafka.port(), "mirror", password);
}

/// Writes the files of the first mirror; gives the keys of both.
fn credentials(pair: &Pair, authority: &Authority, password: &str) -> [Settings; 2] {
    let identity = authority.issue("mirror");
    let mut by_file = pair.scram("BOTH");
    for (role, from) in [
        ("keystore", identity.keystore_file(Store::Pem)),
        ("truststore", authority.certificate_file()),
    ] {
        let path = pair.files.path().join(role);
        replace(&path, fs::read(from).unwrap());
        by_file = by_file.with("", Store::Pem.keys(role, &path));
    }
    pair.write_password(password);
    let by_alter = pair
        .scram("BOTH")
        .set("sasl.jaas.config", jaas(SCRAM, "mirror", password))
        .set("ssl.truststore.location", "")
        .with("", authority.truststore(Store::Inline))
        .with("", identity.keystore(Store::Inline));
    [by_file, by_alter]
}

#[test]
fn password_certificates_and_authority_change_without_a_gap() {
    let long = std::env::var("TARN_TEST_MIRROR_ROTATIONS").ok();
    let rounds = long.as_ref().map_or(ROUNDS, |text| text.parse().unwrap());
    let (front, behind) = (free_port(), free_port());
    let switch = Link::start(front, behind);
    let mut pair = Pair::start(KAFKA_CURRENT, |settings, _, _| {
        let keys = [
            ("ssl.client.auth", "required"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("scram-sha-512.sasl.jaas.config", &format!("{SCRAM};")),
        ];
        settings
            .listener_at("BOTH", "SASL_SSL", behind, front)
            .with(PREFIX, keys)
    });
    let source = pair.kafka.cluster();
    for (name, keys) in MIRRORS
        .iter()
        .zip(credentials(&pair, &pair.authority, PASSWORD))
    {
        pair.mirror(name, &keys);
        source.call(
            "load_start",
            json!({"name": name, "topics": [name], "rate": 200}),
        );
    }
    // How long a record that is written now takes to be here.
    let delay = || {
        let began = Instant::now();
        for name in MIRRORS {
            write(pair.kafka.port(), name, 0);
            let end = source.end_offset(name, 0);
            tarn_tests::wait::until(SOON, "the copy goes on", || {
                let row = &pair.tarn.describe(name)[0];
                assert_eq!(row["state"], "MIRRORING", "{row}");
                let is_here = row["destinationOffset"].as_i64() >= Some(end);
                is_here.then_some(()).ok_or(row.to_string())
            });
        }
        began.elapsed()
    };
    for round in 0..rounds {
        let began = Instant::now();
        let password = format!("round-{round}");
        let authority = Authority::new(&password);
        rotate_source(&pair, &authority, &password);
        delay();
        let [_, keys] = credentials(&pair, &authority, &password);
        let said = configure(&pair.tarn, "--alter", "by-alter", &keys);
        assert_eq!(said.code, 0, "{said:?}");
        let rotated = delay();
        // An old connection would prove nothing.
        switch.to(behind);
        println!(
            "delay after the change {rotated:.1?}, after a cut {:.1?}",
            delay()
        );
        if long.is_some() {
            std::thread::sleep(LONG_ROUND.saturating_sub(began.elapsed()));
        }
    }
    for name in MIRRORS {
        let load = source.call("load_stop", json!({"name": name}));
        assert!(load["failed"] == 0 && load["acked"] != 0, "{load}");
        pair.assert_copies(name);
    }
    pair.tarn.check_healthy();
}
