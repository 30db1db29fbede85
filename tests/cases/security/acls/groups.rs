//! The rights for the sync of group offsets, at the source and here.

use serde_json::{Value, json};
use tarn_tests::jars;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;
use tarn_tests::wait;

use super::{
    CLUSTER_DENIED, PASSWORD, PLAIN_MODULE, call, call_until, create_topic, error, grant, guarded,
    log_in, write_one,
};
use crate::fixture::SOON;
use crate::recovery::groups::client::Groups;
use crate::subcommands::{shell, text};

const MIRROR_DENIED: i64 = 143;
const HIDDEN: &str = "the mirror sees no group and lacks DESCRIBE on the source cluster";

/// Mirrors the topic `t` as the user `mirror`.
fn mirror_as_user(tarn: &Tarn, source: &str, configs: &[(&str, &str)]) {
    let jaas = format!("{PLAIN_MODULE} required username=\"mirror\" password=\"{PASSWORD}\";");
    let login = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &jaas),
    ];
    tarn.create_mirror("m", source, &[&login, configs].concat());
    tarn.add_topics("m", "t");
}

/// Waits until the status has this diagnosis, and the item `groups` of the check has this status.
#[track_caller]
fn await_verdicts(tarn: &Tarn, expected: [&str; 2]) {
    wait::until(SOON, &format!("{expected:?}"), || {
        let [status, check] = ["status", "check"].map(|command| {
            let output = shell(tarn, &format!("tarn mirror {command} m --json"));
            serde_json::from_str::<Value>(&output.stdout).expect(&output.stderr)
        });
        let mut items = check["items"].as_array().unwrap().iter();
        let groups = items.find(|item| item["id"] == "groups").unwrap();
        let found = [
            &status["mirrors"][0]["verdict"]["diagnosis"],
            &groups["status"],
        ];
        (found == expected)
            .then_some(())
            .ok_or(format!("{status} {groups}"))
    });
}

#[test]
fn a_mirror_from_which_kafka_may_hide_groups_is_not_ready() {
    let theirs = guarded(&["mirror"]);
    let source = Kafka::start_with(jars::KAFKA_CURRENT, &theirs.pairs());
    let mut admin = RawClient::connect(source.port()).unwrap();
    grant(&mut admin, "mirror", &["allow all topic t"]);
    create_topic(&mut admin, "t");
    write_one(&mut admin, "t");
    for group in ["billing", "payroll"] {
        Groups::at(source.port(), "t").commit(group, 1);
    }
    let (tarn, public) = (Tarn::start(), ("mirror.acl.sync.enable", "false"));
    mirror_as_user(&tarn, &theirs.bootstrap("USERS"), &[public]);
    text(&tarn, "config m --set mirror.check.interval.ms=0 --yes");
    tarn.await_caught_up(&source.cluster(), "t", 1, SOON);
    await_verdicts(&tarn, ["problems", "fail"]);
    // The required check rejects a promote first. Without it, the promote still stops.
    assert_eq!(
        shell(&tarn, "tarn mirror promote m --all --dry-run").code,
        4
    );
    let no_check = "config m --set mirror.promote.require.check=false --yes";
    text(&tarn, no_check);
    for (command, code) in [("failover", 0), ("promote", 1)] {
        let plan = shell(&tarn, &format!("tarn mirror {command} m --all --dry-run"));
        assert!(
            plan.code == code && format!("{plan:?}").contains(HIDDEN),
            "{plan:?}"
        );
    }

    text(&tarn, "config m --set mirror.groups.include= --yes");
    await_verdicts(&tarn, ["healthy", "pass"]);
    text(&tarn, "config m --unset mirror.groups.include --yes");
    await_verdicts(&tarn, ["problems", "fail"]);

    // Kafka now hides only one of the two groups.
    let on_one = [
        "allow describe group billing",
        "allow describe_configs group *",
    ];
    grant(&mut admin, "mirror", &on_one);
    Groups::at(tarn.port(), "t").await_offset("billing", 1);
    await_verdicts(&tarn, ["healthy", "unknown"]);
    text(&tarn, "config m --set mirror.groups.include=billing --yes");
    await_verdicts(&tarn, ["healthy", "pass"]);
    text(&tarn, "config m --unset mirror.groups.include --yes");
    grant(&mut admin, "mirror", &["allow describe group payroll"]);
    grant(&mut admin, "mirror", &["allow describe cluster"]);
    Groups::at(tarn.port(), "t").await_offset("payroll", 1);
    await_verdicts(&tarn, ["healthy", "pass"]);
}

#[test]
fn a_mirror_that_may_list_groups_but_describe_none_is_unhealthy() {
    let theirs = guarded(&["mirror"]);
    let source = Kafka::start_with(jars::KAFKA_CURRENT, &theirs.pairs());
    let mut admin = RawClient::connect(source.port()).unwrap();
    grant(
        &mut admin,
        "mirror",
        &["allow all topic t", "allow describe cluster"],
    );
    create_topic(&mut admin, "t");
    write_one(&mut admin, "t");
    Groups::at(source.port(), "t").commit("billing", 1);
    let configs = [
        ("mirror.acl.sync.enable", "false"),
        ("mirror.check.interval.ms", "0"),
        ("mirror.groups.sync.interval.ms", "250"),
    ];
    let tarn = Tarn::start();
    mirror_as_user(&tarn, &theirs.bootstrap("USERS"), &configs);
    // No check runs, so only the sync can report it.
    let await_report = |is_reported: bool| {
        wait::until(SOON, "the notice of hidden groups", || {
            let status = shell(&tarn, "tarn mirror status m --json").stdout;
            let is_it = status.contains(HIDDEN) == is_reported;
            is_it.then_some(()).ok_or(status)
        });
    };
    await_report(true);
    grant(&mut admin, "mirror", &["allow describe group billing"]);
    Groups::at(tarn.port(), "t").await_offset("billing", 1);
    await_report(false);
}

#[test]
fn offsets_are_synced_and_shown_only_of_groups_that_may_be_described() {
    let (theirs, ours) = (guarded(&["mirror"]), guarded(&["ann"]));
    let source = Kafka::start_with(jars::KAFKA_CURRENT, &theirs.pairs());
    let mut admin = RawClient::connect(source.port()).unwrap();
    // The right on the cluster lists all groups, and gives none of their offsets.
    let rights = [
        "allow all topic t",
        "allow describe group team-*",
        "allow describe cluster",
    ];
    grant(&mut admin, "mirror", &rights);
    create_topic(&mut admin, "t");
    write_one(&mut admin, "t");
    for group in ["team-a", "team-b", "payroll"] {
        Groups::at(source.port(), "t").commit(group, 1);
    }
    let tarn = Tarn::start_with(&ours.pairs());
    mirror_as_user(&tarn, &theirs.bootstrap("USERS"), &[]);
    let mut here = Groups::at(tarn.port(), "t");
    here.await_offset("team-a", 1);
    assert_eq!(here.sync("m")["SkippedGroups"], 1);
    assert_eq!(here.offset("payroll"), -1);
    let table = tarn.subcommand_ok("status --groups --full");
    assert!(
        table.contains("lacks DESCRIBE on it at the source"),
        "{table}"
    );

    let mut admin = RawClient::connect(tarn.port()).unwrap();
    let (mut ann, m) = (
        log_in(ours.port("USERS"), "ann"),
        json!({"MirrorName": "m"}),
    );
    let answer = call(&mut ann, "DescribeMirrorGroups", 0, m.clone());
    assert_eq!(error(&answer), MIRROR_DENIED);
    let mut shown_with = |acls: &[&str]| -> Vec<Value> {
        grant(&mut admin, "ann", acls);
        let answer = call_until(&mut ann, 0, "DescribeMirrorGroups", 0, m.clone());
        let groups = answer["Groups"].as_array().unwrap().iter();
        groups.map(|group| group["GroupId"].clone()).collect()
    };
    assert!(shown_with(&["allow describe mirror m", "allow describe group team-a"]).is_empty());
    assert_eq!(shown_with(&["allow describe topic t"]), ["team-a"]);
    assert_eq!(
        error(&call(&mut ann, "SyncMirrorGroups", 0, m)),
        MIRROR_DENIED
    );
    for api in [
        "ReadGroupOffsets",
        "WriteGroupOffsets",
        "ReadMirrorBounds",
        "ReadReplica",
    ] {
        assert_eq!(
            error(&call(&mut ann, api, 0, json!({}))),
            CLUSTER_DENIED,
            "{api}"
        );
    }
}
