//! A cause of failure has the same `error.kind` in every command.

use std::fs;

use serde_json::Value;

use super::*;
use crate::subcommands::shell;

/// The commands for one mirror, whose name replaces `M`.
const OF_ONE_MIRROR: &[&str] = &[
    "accept M t --yes",
    "add M t",
    "check M",
    "config M",
    "config M --set mirror.groups.include=a",
    "delete M --yes",
    "drill create M t",
    "drill delete M --yes",
    "drill list M",
    "failback M --all --yes",
    "failover M --all --yes",
    "failover M t --dry-run",
    "history M",
    "pause M --all",
    "promote M --all --yes",
    "promote M t --dry-run",
    "purge M t --yes",
    "report M --output report.html",
    "restore M --list",
    "restore M t --to 1h",
    "resume M --all",
    "salvage M --all",
    "status M",
    "status M --groups",
    "truncated delete M t --yes",
    "truncated export M --output saved.json",
    "truncated list M",
    "undo M t --yes",
    "unfence M --all",
    "verify M",
    "verify M t",
];

/// Other commands that need a permission. `SOURCE` is the address of the source.
const GUARDED: &[&str] = &[
    "mirror create new --source SOURCE",
    "mirror replace-bucket --yes",
    "acl list",
    "cluster status",
    "topic create new",
    "user list",
];

/// Commands that any user can begin.
const OPEN: &[&str] = &[
    "mirror apply new.yaml",
    "mirror list",
    "mirror setup new --source SOURCE",
    "group list",
    "topic list",
];

#[test]
fn the_kind_of_an_error_follows_from_its_cause() {
    let (source, node) = (start(&[]), Secured::start(&[]));
    let (tarn, address) = (&node.tarn, source.bootstrap());
    mirror(source.port(), tarn, &["t"], &[]);
    let bob = with_settings(String::new(), &credentials("bob").pairs());
    let yaml = format!("mirrors:\n  new:\n    source: {address}\n");
    let wrong = bob.replace(PASSWORD, "mistyped");
    for (name, text) in [("bob", bob), ("wrong", wrong), ("new.yaml", yaml)] {
        fs::write(tarn.dir().join(name), text).unwrap();
    }
    let login = |file| format!("-b 127.0.0.1:{} --command-config {file}", node.users_port);
    let every_other = [GUARDED, OPEN].concat();
    let mut mismatches = Vec::new();
    for (mirror, options, others, kind) in [
        ("missing", String::new(), &[][..], "notFound"),
        ("m", login("bob"), GUARDED, "rejected"),
        ("m", login("wrong"), &every_other[..], "rejected"),
    ] {
        let named = |line: &&str| format!("mirror {}", line.replace('M', mirror));
        let others = others.iter().map(|line| line.replace("SOURCE", &address));
        for line in OF_ONE_MIRROR.iter().map(named).chain(others) {
            let output = shell(tarn, &format!("$TARN {line} {options} --json"));
            let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
            let error = &report["error"];
            // A mirror that is missing or hidden must not be reported as an empty one.
            if output.code != 1 || error["kind"] != kind || output.stderr.contains("no topics") {
                mismatches.push(format!("{line} {options}: {error}"));
            }
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn a_wrong_password_for_the_source_is_a_rejection() {
    let (source, tarn) = (Secured::start(&[]), Secured::start(&[]).tarn);
    let address = format!("127.0.0.1:{}", source.users_port);
    let wrong = with_settings(String::new(), &credentials("bob").pairs());
    fs::write(
        tarn.dir().join("wrong"),
        wrong.replace(PASSWORD, "mistyped"),
    )
    .unwrap();
    let yaml = format!("mirrors:\n  new:\n    source: {address}\n    config-file: wrong\n");
    fs::write(tarn.dir().join("mirrors.yaml"), yaml).unwrap();
    let login = format!("--source {address} --config-file wrong");
    let created = shell(
        &tarn,
        &format!("$TARN mirror create m {login} --allow-unreachable"),
    );
    assert_eq!(created.code, 0, "{created:?}");
    for (line, kind) in [
        (format!("create new {login}"), "rejected"),
        (format!("setup new {login}"), "rejected"),
        ("apply mirrors.yaml".to_owned(), "rejected"),
        ("add m t".to_owned(), "rejected"),
        // The check itself has worked, and reports the login as one of its items.
        ("check m".to_owned(), "notReady"),
    ] {
        let output = shell(&tarn, &format!("$TARN mirror {line} --json"));
        let report: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        assert_eq!(report["error"]["kind"], kind, "{line}: {report}");
        assert!(output.stdout.contains("authentication"), "{line}: {report}");
    }
}
