//! Oversized and pathological files of each format, under a cap on memory and CPU time.

use std::fs;
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use tarn_tests::oauth::IdentityProvider;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::process::{self, Scratch};
use tarn_tests::tarn::{run_under, write_config};
use tarn_tests::wait;

use super::tokens::trusting;
use super::{CAPS, capped, create_huge, numbered};
use crate::fixture::SOON;

// Each command reads the file `f`.
const SERVER: &str = "server --config f";
const CLIENT: &str = "mirror list --command-config f";
const STORE: &str = "mirror list --command-config store";
const REFERENCE: &str = "mirror list --command-config reference";
const TOKEN: &str = "mirror list --command-config token";
const APPLY: &str = "mirror apply f --dry-run";
const INCLUDED: &str = "mirror apply mirrors --dry-run";
const CONVERT: &str = "mirror from-mm2 f";
const USERS: &str = "user import f";
const PASSWORD: &str = "user create u --password-file f";
const STDIN: &str = "user create u < f";

/// The files that name `f`.
const NAMING: [(&str, &str); 4] = [
    (
        "store",
        "security.protocol=SSL\nssl.truststore.location=DIR/f",
    ),
    (
        "reference",
        "config.providers=file\nsecurity.protocol=${file:DIR/f:k}",
    ),
    (
        "token",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url=file://DIR/f",
    ),
    ("mirrors", "mirrors: {m: {config-file: f}}"),
];

/// Commands with a file below the size limit, and a part of the error.
fn pathological_lines() -> Vec<(&'static str, String, &'static str)> {
    let keys = numbered("key.#=v\n", 200_000);
    let jaas = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required ";
    let claims = BASE64_URL_SAFE_NO_PAD.encode("[".repeat(12_000));
    let flows = |count| format!("enabled=true\nclusters={}\n", numbered("c#,", count));
    vec![
        (SERVER, format!("{keys}num.partitions=x"), "f:200001"),
        (
            CLIENT,
            format!("{keys}security.protocol=x"),
            "security.protocol",
        ),
        (
            CLIENT,
            jaas.to_owned() + &numbered("k#=v ", 200_000),
            "must end with",
        ),
        (REFERENCE, keys.clone(), "has no key k"),
        (INCLUDED, numbered("key.#=v\n", 50_000), "has no source"),
        (
            STORE,
            "-----BEGIN A----- -----END A-----".repeat(100_000),
            "no certificate",
        ),
        (TOKEN, format!("e30.{claims}."), "not a JWT"),
        (
            USERS,
            numbered("u#=password\n", 200_000) + "u0=again",
            "f:200001",
        ),
        (
            USERS,
            "a=has\u{fffd}o".to_owned(),
            "f:1: the text is not valid UTF-8",
        ),
        (PASSWORD, "a\n".repeat(1 << 20), "one line"),
        (STDIN, "a\0".repeat(1 << 20), "save the file as UTF-8"),
        (CONVERT, keys.clone(), "needs clusters"),
        (CONVERT, flows(100_000), "more than 100 clusters"),
        (CONVERT, flows(100), "more than 1000 flows"),
        (
            CONVERT,
            flows(30) + &numbered("key.#=v\n", 20_000),
            "larger than 8 MiB",
        ),
    ]
}

/// As [`pathological_lines`], for YAML and JSON.
fn pathological_trees() -> Vec<(&'static str, String, &'static str)> {
    let aliases = |first: &str| {
        let line = |n: usize| format!("a{0}: &a{0} [{1}]\n", n + 1, format!("*a{n},").repeat(9));
        let lines = String::from_iter((0..9).map(line));
        format!("apiVersion: v1\na0: &a0 {first}\n{lines}")
    };
    let strimzi = format!(
        "apiVersion: v1\nkind: KafkaMirrorMaker2\nspec:\n clusters: [{{config: {{k: {}}}}}]\n \
         mirrors: [{}]",
        "v".repeat(1 << 20),
        "{sourceConnector: {}},".repeat(10_000)
    );
    vec![
        (APPLY, "[".repeat(1 << 20), "32 levels"),
        (APPLY, "- ".repeat(1 << 20), "32 levels"),
        (
            APPLY,
            numbered("k#: v\n", 250_000),
            "500000 keys and values",
        ),
        (APPLY, aliases("x"), "aliases and tags are not supported"),
        (CONVERT, aliases("x"), "500000 keys and values"),
        (CONVERT, aliases(&"x".repeat(1 << 20)), "16 MiB of text"),
        (CONVERT, strimzi, "larger than 8 MiB"),
        (CONVERT, "[".repeat(1 << 20), "127 levels of nesting"),
    ]
}

/// Files below the size limit that references name, and a part of the error.
fn pathological_references() -> [(String, &'static str); 2] {
    [
        (numbered("key.#=v\n", 200_000) + "k=x", "security.protocol"),
        (format!("k={}", "v".repeat(1 << 20)), "at most 16 MiB"),
    ]
}

/// An element in DER, whose length has as few bytes as possible.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = (content.len() as u32).to_be_bytes();
    let length = match content.len() {
        ..0x80 => vec![length[3]],
        _ => {
            let digits = &length[(content.len() as u32).leading_zeros() as usize / 8..];
            [&[0x80 + digits.len() as u8], digits].concat()
        }
    };
    [&[tag], &length[..], content].concat()
}

/// Stores whose counts, lengths and iterations are as large as their fields allow.
fn pathological_stores() -> Vec<(Vec<u8>, &'static str)> {
    let jks = |entries: &[u8]| {
        let head = b"\xfe\xed\xfe\xed\0\0\0\x02\xff\xff\xff\xff";
        [&head[..], entries, &[0; 20]].concat()
    };
    // The kind, an empty alias, the time and an empty type of certificate.
    let entry = [&[0, 0, 0, 2][..], &[0; 12]].concat();
    let empty_certificate = [&entry[..], &[0; 4]].concat();
    let sequence = |parts: &[Vec<u8>]| der(0x30, &parts.concat());
    let data = der(6, b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01");
    let sha_256 = der(6, b"\x60\x86\x48\x01\x65\x03\x04\x02\x01");
    let digest = sequence(&[sequence(&[sha_256, der(5, &[])]), der(4, &[0; 32])]);
    let iterations = der(2, &i32::MAX.to_be_bytes());
    let slow_pkcs12 = sequence(&[
        der(2, &[3]),
        sequence(&[data, der(0xa0, &der(4, &sequence(&[])))]),
        sequence(&[digest, der(4, &[0; 64]), iterations]),
    ]);
    vec![
        (jks(&empty_certificate.repeat(200_000)), "corrupt JKS"),
        (jks(&[&entry[..], &[0xff; 4]].concat()), "corrupt JKS"),
        (b"\x30\x80".repeat(1 << 20), "as PKCS12"),
        (b"\x30\x84\x7f\xff\xff\xff".to_vec(), "as PKCS12"),
        (slow_pkcs12, "as PKCS12"),
    ]
}

#[track_caller]
fn assert_fails(command: Command, expected: &str) {
    let line = format!("{command:?}");
    let output = process::run(command, 10 * SOON).unwrap();
    let is_rejected = matches!(output.code, 1 | 2) && output.stderr.contains(expected);
    let (code, stderr) = (output.code, output.stderr);
    assert!(is_rejected, "{line}, {expected}: {code}, {stderr:.1000}");
}

#[test]
fn every_format_rejects_a_huge_or_pathological_file_with_little_memory_and_time() {
    let provider = IdentityProvider::start();
    let (_tarn, settings) = trusting(&provider.jwks_url(), "");
    let scratch = Scratch::new("limits");
    let (dir, file) = (scratch.path(), scratch.path().join("f"));
    let write = |name: &str, text: &str| {
        fs::write(dir.join(name), text.replace("DIR", dir.to_str().unwrap())).unwrap();
    };
    for (name, text) in NAMING {
        write(name, text);
    }
    let assert_rejected = |arguments: &str, expected: &str| {
        let mut command = capped(dir, arguments);
        command.env("TARN_BOOTSTRAP_SERVER", settings.bootstrap("USERS"));
        assert_fails(command, expected);
    };
    create_huge(&file);
    for arguments in [
        SERVER, CLIENT, STORE, REFERENCE, TOKEN, APPLY, INCLUDED, CONVERT, USERS, PASSWORD, STDIN,
    ] {
        assert_rejected(arguments, "larger than 4 MiB");
    }
    for (arguments, text, expected) in [pathological_lines(), pathological_trees()].concat() {
        fs::write(&file, text).unwrap();
        assert_rejected(arguments, expected);
    }
    for (bytes, expected) in pathological_stores() {
        fs::write(&file, bytes).unwrap();
        assert_rejected(STORE, expected);
    }
    let references = numbered("key.#=${file:DIR/f:k}\n", 10_000);
    write(
        "reference",
        &(references + "security.protocol=${file:DIR/f:k}"),
    );
    for (text, expected) in pathological_references() {
        fs::write(&file, text).unwrap();
        assert_rejected(REFERENCE, expected);
    }
}

#[test]
fn a_broker_rejects_a_huge_or_pathological_ca_file_or_secret() {
    let scratch = Scratch::new("limits");
    let (dir, file) = (scratch.path(), scratch.path().join("f"));
    let endpoint = format!("https://127.0.0.1:{}", free_port());
    let archive = [
        ("archive.url", "s3://bucket"),
        ("archive.s3.endpoint", &endpoint),
        ("archive.s3.access.key.id", "id"),
        ("archive.s3.secret.access.key", "key"),
        ("archive.s3.ca.file", file.to_str().unwrap()),
    ];
    write_config(dir, &placements(1)[0], &archive);
    let server = || capped(dir, "server --from-env --config server.properties");
    let with_secret = || {
        let mut command = server();
        command.env("KAFKA_SSL_KEY_CREDENTIALS", &file);
        command
    };
    create_huge(&file);
    assert_fails(server(), "archive.s3.ca.file: it is larger than 4 MiB");
    assert_fails(with_secret(), "secrets: it is larger than 4 MiB");
    fs::write(&file, "-----BEGIN CERTIFICATE-----\n".repeat(100_000)).unwrap();
    assert_fails(server(), "has no certificate");
    fs::write(&file, "a\0".repeat(1 << 20)).unwrap();
    assert_fails(with_secret(), "save the file as UTF-8");
}

#[test]
fn a_broker_reports_a_huge_or_pathological_key_set_and_keeps_running() {
    let scratch = Scratch::new("limits");
    let file = scratch.path().join("f");
    let (mut tarn, _) = trusting(&format!("file://{}", file.display()), "");
    let script = format!("{CAPS} && exec \"$0\" \"$@\"");
    run_under(tarn.dir(), &["/bin/sh".into(), "-c".into(), script]);
    let mut assert_reported = |write: &dyn Fn(), expected: &str| {
        tarn.kill();
        write();
        tarn.restart();
        wait::until(SOON, expected, || {
            let log = tarn.process().output();
            log.contains(expected).then_some(()).ok_or(log)
        });
        tarn.check_healthy();
    };
    assert_reported(&|| create_huge(&file), "larger than 4 MiB");
    let nest = || fs::write(&file, "[".repeat(1 << 20)).unwrap();
    assert_reported(&nest, "did not return a JSON Web Key Set");
}
