//! Who is believed, and what the others are told.

use std::sync::Arc;

use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::*;

const VERSIONS: [&str; 2] = ["enabled.protocols=TLSv1.2", "enabled.protocols=TLSv1.3"];
const CONSTRAINED: &str = "basicConstraints=CA:TRUE\nnameConstraints=permitted;DNS:example.com";

#[tokio::test]
async fn both_sides_believe_what_their_truststore_vouches_for_and_nothing_else() {
    let files = Files::new();
    files.issue("namesake", "ca", "namesake", AUTHORITY);
    files.issue("middle", "middle", "ca", AUTHORITY);
    files.issue("stranger", "stranger", "stranger", AUTHORITY);
    files.issue("pinned", "pinned", "pinned", HOST);
    for (name, issuer, extensions, trusted, words) in [
        ("x", "ca", HOST, "ca", ""),
        ("x", "middle", HOST, "ca", ""),
        ("x", "stranger", HOST, "ca", "unknown CA"),
        ("x", "namesake", HOST, "ca", "not trusted"),
        ("x", "x", HOST, "ca", "self-signed"),
        ("x", "x", AUTHORITY, "ca", "self-signed"),
        ("x", "ca", AUTHORITY, "ca", "without CA:TRUE"),
        ("x", "ca", "extendedKeyUsage=codeSigning", "ca", "key usage"),
        ("expired", "ca", HOST, "ca", "has expired"),
        // Itself in the truststore, which does not make it an authority.
        ("x", "x", HOST, "x", ""),
        ("x", "x", AUTHORITY, "x", ""),
        ("x", "stranger", HOST, "x", ""),
        ("expired", "expired", HOST, "expired", "has expired"),
        ("x", "pinned", HOST, "pinned", "not trusted"),
        ("x", "good", HOST, "ca", "its certificate"),
        // Version 1.
        ("x", "ca", "", "ca", ""),
        ("x", "middle", "", "middle", ""),
        ("x", "namesake", "", "ca", "not trusted"),
        ("x", "pinned", "", "pinned", "not trusted"),
        ("x", "good", "", "ca", "its certificate"),
        ("expired", "ca", "", "ca", "has expired"),
    ] {
        files.issue(name, "localhost", issuer, extensions);
        for version in VERSIONS {
            let case = format!("{name} by {issuer} with `{extensions}` at {trusted}, {version}");
            let shows = format!("keystore.location={name}.pem");
            let judges = format!("truststore.location={trusted}.crt {version}");
            for (side, client, server) in [(0, &judges, &shows), (1, &shows, &judges)] {
                let target = files.target(client, "localhost").await;
                assert_says(
                    &connect(&target, &files.server(server)).await[side],
                    words,
                    &case,
                );
            }
        }
    }
}

#[tokio::test]
async fn the_host_is_an_alternative_name_or_else_the_common_name() {
    const OTHER: &str = "does not match the host name";
    const ADDRESS: &str = "subjectAltName=IP:10.0.0.1";
    let files = Files::new();
    files.issue("bound", "bound", "ca", CONSTRAINED);
    for (common_name, issuer, extensions, host, words) in [
        ("k", "ca", HOST, "LOCALHOST", ""),
        ("k", "ca", HOST, "k", "valid for [localhost], not k"),
        ("k", "ca", ADDRESS, "10.0.0.1", ""),
        ("k", "ca", ADDRESS, "10.0.0.2", OTHER),
        ("k", "ca", ADDRESS, "k", ""),
        ("k", "bound", ADDRESS, "k", OTHER),
        ("k", "ca", "", "l", OTHER),
        ("10.0.0.1", "ca", "", "10.0.0.1", OTHER),
        ("*.a.org", "ca", "", "k.a.org", ""),
        ("*.a.org", "ca", "", "k.l.a.org", OTHER),
        ("*.org", "ca", "", "a.org", OTHER),
    ] {
        files.issue("x", common_name, issuer, extensions);
        let server = files.server("keystore.location=x.pem");
        for (keys, words) in [
            ("", words),
            ("endpoint.identification.algorithm=", ""),
            (
                "endpoint.identification.algorithm= truststore.location=good.crt",
                "not trusted",
            ),
        ] {
            let [client, _] = connect(&files.target(keys, host).await, &server).await;
            assert_says(&client, words, &format!("{common_name} at {host}, {keys}"));
        }
    }
}

#[tokio::test]
async fn a_certificate_is_of_no_use_without_its_key_or_with_an_endless_chain() {
    let files = Files::new();
    files.issue("old", "old", "ca", "");
    let identity = |name: &str| {
        let keys = files.keys(&format!("keystore.location={name}.pem"));
        stores::identity(&keys, &provider()).unwrap().unwrap()
    };
    let (good, old) = (identity("good"), identity("old"));
    for (chain, owner, words) in [
        (good.cert.clone(), &old, "a signature is invalid"),
        (old.cert.clone(), &good, "a signature is invalid"),
        (vec![good.cert[0].clone(); 10], &good, ""),
        (vec![good.cert[0].clone(); 11], &good, "more than 9"),
        (vec![good.cert[0].clone(); 120], &good, "longer than 32768"),
    ] {
        for version in VERSIONS {
            let mut target = files.target(version, "localhost").await;
            let shown = SingleCertAndKey::from(CertifiedKey::new(chain.clone(), owner.key.clone()));
            Arc::make_mut(&mut target.config).client_auth_cert_resolver = Arc::new(shown);
            assert_says(
                &connect(&target, &files.server("")).await[1],
                words,
                version,
            );
        }
    }
}

#[tokio::test]
async fn sides_that_do_not_fit_are_told_which_key_to_look_at() {
    const AES_128: &str = "cipher.suites=TLS_RSA_WITH_NULL_MD5,TLS_AES_128_GCM_SHA256";
    const STRANGER: &str = "keystore.location=stranger.pem";
    let files = Files::new();
    files.issue("stranger", "stranger", "stranger", HOST);
    for (client, server, words) in [
        ("keystore.location=", VERSIONS[0], "client certificate"),
        ("keystore.location=", VERSIONS[1], "client certificate"),
        ("keystore.location=", "client.auth=requested", ""),
        (STRANGER, "client.auth=requested", "not trusted"),
        (STRANGER, "client.auth=none", ""),
        (VERSIONS[1], VERSIONS[0], "ssl.enabled.protocols"),
        ("protocol=TLSv1.2", VERSIONS[1], "ssl.enabled.protocols"),
        ("", AES_128, ""),
        (
            "cipher.suites=TLS_AES_256_GCM_SHA384",
            AES_128,
            "ssl.cipher.suites",
        ),
    ] {
        let target = files.target(client, "localhost").await;
        for side in connect(&target, &files.server(server)).await {
            assert_says(&side, words, &format!("{client} at {server}"));
        }
    }
}
