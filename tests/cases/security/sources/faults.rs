//! Everything that can be wrong with the way to a secured source: create is refused with the
//! cause; a running mirror tells the cause, is read from meanwhile, and heals by itself.

use std::time::Instant;

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::pki::{Identity, Store};
use tarn_tests::raw::{self, Topic};
use tarn_tests::settings::Settings;
use tarn_tests::wait;

use super::{Pair, SCRAM, await_words, configure, jaas, set_password};
use crate::fixture::SOON;

const ANY_HOST: &str = "host name verification is off";

/// Keys with one fault each, and words of its cause.
fn faults(pair: &Pair) -> Vec<(Settings, &'static str)> {
    let scram = || pair.scram("SECURE");
    vec![
        (
            scram().set("sasl.jaas.config", jaas(SCRAM, "mirror", "wrong")),
            "invalid credentials",
        ),
        (
            scram().set("sasl.mechanism", "SCRAM-SHA-256"),
            "OAUTHBEARER",
        ),
        (pair.to("EXPIRED", "SSL"), "expired"),
        (pair.to("SELF", "SSL"), "not trusted"),
        (pair.to("ELSEWHERE", "SSL"), "elsewhere.example"),
        (pair.to("MUTUAL", "SSL"), "ssl.keystore"),
        (pair.to("MUTUAL", "PLAINTEXT"), "TLS"),
        (pair.to("LOGIN", "SSL"), "SASL_PLAINTEXT?"),
        (pair.to("SECURE", "SSL"), "requires SASL authentication"),
        (pair.token_file(), "expired"),
    ]
}

/// A broker that retries until its timeout reports a missing response instead of `words`.
fn assert_refused(pair: &Pair, verb: &str, mirror: &str, keys: &Settings, words: &str) {
    let began = Instant::now();
    let said = configure(&pair.tarn, verb, mirror, keys);
    print!("{verb} after {:.1?}: {}", began.elapsed(), said.stderr);
    assert!(
        said.code != 0 && said.stderr.contains(words),
        "{words}: {said:?}"
    );
}

fn alter(pair: &Pair, keys: &Settings) {
    let said = configure(&pair.tarn, "--alter", "m", keys);
    assert_eq!(said.code, 0, "{said:?}");
}

/// Mirror `m` tells the cause and is read from; after `mend` it copies and tells nothing.
fn assert_told_and_healed(pair: &Pair, words: &str, mend: impl FnOnce()) {
    let began = Instant::now();
    let text = await_words(&pair.tarn, "m", words);
    println!("describe after {:.1?}: {text}", began.elapsed());
    let read = raw::consume(pair.tarn.port(), &Topic::Name("m".into()), 0, false);
    assert!(read.unwrap().len() > 300);
    mend();
    pair.assert_copies("m");
    wait::until(SOON, "the cause is gone", || {
        let row = &pair.tarn.describe("m")[0];
        let is_well = row["state"] == "MIRRORING" && row["errorMessage"].is_null();
        is_well.then_some(()).ok_or(row.to_string())
    });
}

#[test]
fn each_fault_is_refused_at_create_told_at_run_time_and_heals() {
    let mut pair = Pair::start(KAFKA_CURRENT, |mut settings, authority, _| {
        for (name, identity) in [
            ("EXPIRED", authority.issue_expired("kafka")),
            ("SELF", Identity::self_signed("kafka")),
            (
                "ELSEWHERE",
                authority.issue_for("kafka", &["elsewhere.example"]),
            ),
        ] {
            let prefix = format!("listener.name.{}.", name.to_lowercase());
            settings = settings
                .listener(name, "SSL")
                .with(&prefix, identity.keystore(Store::Inline));
        }
        settings.set("connections.max.reauth.ms", 3000)
    });
    // Some faults remove the login, and Tarn then cannot learn that Kafka has no authorizer.
    let good = pair.scram("SECURE").set("mirror.acl.sync.enable", false);
    pair.mirror("m", &good);
    pair.write_token(-600);
    for (keys, words) in faults(&pair) {
        assert_refused(&pair, "--create", "refused", &keys, words);
        alter(&pair, &keys);
        assert_told_and_healed(&pair, words, || alter(&pair, &good));
    }
    // What is wrong whatever the source says is not stored at all.
    let locked = good.clone().with("", pair.client.keystore(Store::Pkcs12));
    for (key, value) in [
        ("sasl.mechanism", "GSSAPI"),
        ("sasl.mechanism", "NO-SUCH"),
        (
            "sasl.jaas.config",
            "com.sun.security.auth.module.JndiLoginModule required;",
        ),
        ("ssl.enabled.protocols", "TLSv1"),
        ("ssl.keystore.password", "wrong"),
    ] {
        let keys = locked.clone().set(key, value);
        assert_refused(&pair, "--create", "refused", &keys, key);
        assert_refused(&pair, "--alter", "m", &keys, key);
    }
    assert!(!pair.tarn.mirrors_ok(&["--list"]).contains("refused"));
    // Faults that come and go while nobody touches the mirror.
    set_password(pair.kafka.port(), "mirror", "changed");
    assert_told_and_healed(&pair, "invalid credentials", || {
        pair.write_password("changed")
    });
    pair.write_token(3);
    alter(&pair, &pair.token_file());
    assert_told_and_healed(&pair, "expired", || pair.write_token(3600));

    let log = pair.tarn.process().output();
    assert!(log.contains("nothing is encrypted") && log.contains("sasl.jaas.config is not used"));
    assert!(!log.contains(ANY_HOST));
    let unverified = |to| {
        pair.to(to, "SSL")
            .set("ssl.endpoint.identification.algorithm", "")
    };
    alter(&pair, &unverified("SELF"));
    assert_told_and_healed(&pair, "not trusted", || {
        alter(&pair, &unverified("ELSEWHERE"))
    });
    assert_eq!(pair.tarn.process().output().matches(ANY_HOST).count(), 1);
    pair.tarn.check_healthy();
}
