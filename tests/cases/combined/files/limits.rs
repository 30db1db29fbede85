//! Oversized and pathological files of each format, under a cap on memory and CPU time.

use std::fs::{self, File};
use std::process::Command;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use tarn_tests::oauth::IdentityProvider;
use tarn_tests::process::{self, Scratch};
use tarn_tests::tarn::program;

use super::tokens::trusting;
use crate::fixture::SOON;

/// 1 GiB of memory and 20 s of CPU. Quadratic time would take minutes for these files.
const CAPS: &str = "ulimit -d 1048576 && ulimit -t 20";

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

/// `line` for each number below `count`, which replaces `#`.
fn numbered(line: &str, count: usize) -> String {
    String::from_iter((0..count).map(|n| line.replace('#', &n.to_string())))
}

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
        (CONVERT, "[".repeat(1 << 20), "recursion limit"),
    ]
}

#[test]
fn every_format_rejects_a_huge_or_pathological_file_with_little_memory_and_time() {
    let provider = IdentityProvider::start();
    let (_tarn, settings) = trusting(&provider.jwks_url(), "");
    let scratch = Scratch::new("limits");
    let (dir, file) = (scratch.path(), scratch.path().join("f"));
    for (name, text) in NAMING {
        fs::write(dir.join(name), text.replace("DIR", dir.to_str().unwrap())).unwrap();
    }
    let assert_rejected = |arguments: &str, expected: &str| {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("{CAPS} && exec \"$0\" {arguments}")]);
        command.arg(program().canonicalize().unwrap());
        command.current_dir(dir).env_clear();
        command.env("TARN_BOOTSTRAP_SERVER", settings.bootstrap("USERS"));
        let output = process::run(command, 10 * SOON).unwrap();
        let is_rejected = matches!(output.code, 1 | 2) && output.stderr.contains(expected);
        let (code, stderr) = (output.code, output.stderr);
        assert!(
            is_rejected,
            "{arguments}, {expected}: {code}, {stderr:.1000}"
        );
    };
    // The file is sparse.
    File::create(&file).unwrap().set_len(2 << 30).unwrap();
    for arguments in [
        SERVER, CLIENT, STORE, REFERENCE, TOKEN, APPLY, INCLUDED, CONVERT, USERS, PASSWORD, STDIN,
    ] {
        assert_rejected(arguments, "larger than 4 MiB");
    }
    for (arguments, text, expected) in [pathological_lines(), pathological_trees()].concat() {
        fs::write(&file, text).unwrap();
        assert_rejected(arguments, expected);
    }
}
