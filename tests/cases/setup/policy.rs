//! A setup that lacks permissions, and what each config and permission changes about a command. A
//! Tarn without mirroring stands in for Kafka.

use serde_json::{Value, json};
use tarn_tests::raw::RawClient;
use tarn_tests::sasl::set_scram_user;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{Standby, secured_node};
use crate::fixture::SOON;
use crate::security::acls::{PASSWORD, create_topic, grant};
use crate::subcommands::shell;

const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];

#[test]
fn a_setup_reports_what_is_missing_and_the_commands_obey_its_configs() {
    let settings = secured_node().set("mirror.enable", false);
    let source = Tarn::start_with(&settings.pairs());
    let mut admin = RawClient::connect(source.port()).unwrap();
    // The printed commands must quote the mirror's name.
    for user in ["admin", "it's $HOME", "shop"] {
        set_scram_user(source.port(), user, PASSWORD);
    }
    grant(&mut admin, "shop", &["allow write topic *"]);
    for topic in TOPICS {
        create_topic(&mut admin, topic);
    }
    let standby = Standby::start();
    standby.write_login("mirror.properties", "it's $HOME");
    set_up(&standby, &settings.bootstrap("USERS"));
    promote_without_a_user(&standby);
    fail_over_without_a_point(&standby, &source);
    fail_back_with_every_permission(&standby);
}

#[test]
fn the_acls_of_a_mirror_need_consent_where_they_can_lock_clients_out() {
    let settings = secured_node().set("allow.everyone.if.no.acl.found", true);
    let source = Tarn::start_with(&settings.pairs());
    let run = |line: &str| shell(&source, &format!("$TARN {line} --principal User:mirror"));
    let count = || run("acl list").stdout.lines().count();
    assert!(run("acl create --for-mirror").stderr.contains("lock out"));
    assert_eq!(count(), 0);
    assert_eq!(run("acl create --for-mirror --yes").code, 0);
    assert_eq!(count(), 8);
    assert_eq!(run("acl delete --for-mirror --yes").code, 0);
    assert_eq!(count(), 0);
}

fn set_up(standby: &Standby, source: &str) {
    standby.exits(0, "tarn topic create local; mkdir out");
    let setup = format!("tarn mirror setup prod --source {source} --config-file mirror.properties");
    let blind = standby.json(5, &setup);
    assert_eq!(blind["missingUsers"], Value::Null);
    assert_eq!(blind["disk"]["neededBytes"], Value::Null);
    let incomplete = standby.read("prod.yaml");
    assert!(incomplete.contains("# Not inspected: the source's ACLs."));
    let grants = blind["missingPermissions"].as_array().unwrap();
    assert_eq!(grants.len(), 5);
    for grant in grants {
        standby.exits(0, grant["command"].as_str().unwrap());
    }
    let preset = format!(
        "tarn acl create --principal \"User:it's \\$HOME\" --for-mirror --dry-run -b {source}"
    );
    assert_eq!(standby.json(0, &preset)["acls"], json!([]));
    for rejected in [
        format!("{preset} --topic a"),
        setup.clone(),
        format!("{setup} --overwrite --output ./mirror.properties"),
        setup.replace("prod", "../prod"),
        format!(
            "tarn mirror setup self --source {}",
            standby.tarn.bootstrap()
        ),
    ] {
        assert_eq!(standby.json(1, &rejected)["error"]["kind"], "usage");
    }
    assert_eq!(standby.read("prod.yaml"), incomplete);

    let complete = standby.json(0, &format!("{setup} --overwrite"));
    assert!(!standby.read("prod.yaml").contains("Not inspected"));
    assert_eq!(complete["topics"], json!(TOPICS));
    assert_eq!(complete["missingUsers"], json!(["shop"]));
    assert_eq!(complete["missingPermissions"], json!([]));
    assert!(complete["disk"]["freeBytes"].as_i64() > Some(0));
    assert_eq!(standby.json(0, "tarn mirror list")["mirrors"], json!([]));
    standby.exits(
        0,
        &format!("{setup} --output out/other.yaml --offset-gap 0"),
    );
    standby.exits(0, "tarn mirror apply out/other.yaml");
    // The sync does not copy a wildcard that would open the topic `local`.
    let wildcard = "tarn acl create --topic '*' --principal User:shop --operation write";
    assert!(await_unready(standby, "credentials, acls").contains(wildcard));
    standby.exits(0, wildcard);
    await_unready(standby, "credentials");
}

/// Waits until only these `items` fail the strict check, and returns its error output.
fn await_unready(standby: &Standby, items: &str) -> String {
    wait::until(SOON * 2, items, || {
        let error = standby
            .shell("tarn mirror check prod --strict --wait 1s")
            .stderr;
        match error.ends_with(&format!("not ready: {items}\n")) {
            true => Ok(error),
            false => Err(error),
        }
    })
}

fn promote_without_a_user(standby: &Standby) {
    let promote = |code, arguments: &str| {
        let line = format!("tarn mirror promote prod {arguments} --quiet-period 100ms");
        let output = standby.exits(code, &line);
        assert!(format!("{output:?}").contains("User:shop"));
    };
    promote(4, "a --yes");
    assert_eq!(standby.tarn.describe("prod")[0]["state"], "MIRRORING");
    promote(0, "a --yes --force");
    standby.exits(
        0,
        "tarn mirror config prod --set mirror.promote.require.check=false",
    );
    promote(0, "b --dry-run");
    promote(0, "b --yes");
}

fn add_user(standby: &Standby, user: &str, acls: &[&str]) -> String {
    set_scram_user(standby.tarn.port(), user, PASSWORD);
    grant(
        &mut RawClient::connect(standby.tarn.port()).unwrap(),
        user,
        acls,
    );
    standby.write_login(user, user);
    format!("--command-config {user}")
}

fn fail_over_without_a_point(standby: &Standby, source: &Tarn) {
    let create = "$TARN topic create connect-offsets --set cleanup.policy=compact";
    assert_eq!(shell(source, create).code, 0);
    standby.exits(0, "tarn mirror add prod connect-offsets");
    let configs = "--set mirror.failover.consistent=true \
                   --set mirror.transactions.tracking.enable=false";
    standby.exits(0, &format!("tarn mirror config prod {configs}"));
    // The configs also bind an operator who may not list them.
    let acls = ["allow alter mirror prod", "allow alter_configs topic *"];
    let operator = add_user(standby, "operator", &acls);
    standby.exits(1, &format!("tarn mirror config prod {operator}"));
    let failover = format!("tarn mirror failover prod c --yes --fence=false {operator}");
    assert!(
        standby
            .exits(1, &failover)
            .stderr
            .contains("--consistent=false")
    );
    standby.exits(0, &format!("{failover} --consistent=false"));

    let script = ["--remove", "--mirror", "prod", "--topic", "d"];
    let rejected = standby.tarn.mirrors(&script);
    assert!(
        rejected.code == 1 && rejected.stderr.contains("--consistent=false"),
        "{rejected:?}"
    );
    standby
        .tarn
        .mirrors_ok(&[&script[..], &["--consistent=false"]].concat());
    standby.exits(0, "tarn mirror failover prod e --yes --consistent=false");
    let mut fenced = standby.json(0, "tarn mirror unfence prod c d e --dry-run");
    assert_eq!(fenced["topics"].take(), json!(["d", "e"]));
    // The verdicts of the way back need a mirror whose topics have all failed over.
    let rest = "tarn mirror failover prod connect-offsets --yes --consistent=false --fence=false";
    standby.exits(0, rest);
}

fn fail_back_with_every_permission(standby: &Standby) {
    let acls = [
        "allow describe mirror prod",
        "allow describe_configs mirror prod",
        "allow read topic c",
        "allow describe_configs topic c",
        "allow read group *",
    ];
    let reader = add_user(standby, "reader", &acls);
    standby
        .tarn
        .cluster()
        .produce_many("c", 1, 3, 10, json!({}));
    let failback = "tarn mirror failback prod c --yes --quiet-period 100ms --copy-acls=false \
                    --to-command-config source-admin.properties";
    let owner = add_user(
        standby,
        "owner",
        &[&acls[..], &["allow alter mirror prod"]].concat(),
    );
    let is_denied = |line: &str, user: &str, words: &str| {
        let output = standby.exits(1, &format!("{line} {user}"));
        assert!(output.stderr.contains(words), "{line}: {output:?}");
    };
    let release = "tarn mirror failback prod c --release --dry-run";

    let to_finish = "on Tarn: ALTER_CONFIGS on topic c, DELETE on group tarn-failback-prod";
    is_denied(release, &reader, "needs ALTER on mirror prod");
    is_denied(release, &owner, "on Tarn: ALTER_CONFIGS on topic c");
    standby.exits(0, release);
    for line in [failback, &format!("{failback} --dry-run")] {
        is_denied(line, &reader, "needs ALTER on mirror prod");
        is_denied(line, &owner, to_finish);
    }
    let plan = standby.json(0, &format!("{failback} --dry-run"));
    assert_eq!(plan["partitions"][0]["copiedRecords"], 0);
    let report = standby.json(0, failback);
    assert_eq!(report["partitions"][0]["copiedRecords"], 3);
    assert_eq!(report["resumed"], true);
}
