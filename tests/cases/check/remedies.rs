//! Runs the commands that a check prints, as an operator would paste them into a shell.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tarn_mirror_model::remedy::Remedy;
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::process::{self, Scratch};
use tarn_tests::raw::{self, RawClient};
use tarn_tests::sasl::PLAIN_MODULE;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::{ANY_DISK, NO_GAP, Tool};
use crate::fixture::{leave_open, three_transactions, unique};
use crate::security::acls::{PASSWORD, call_until, create_topic, grant, guarded, log_in, produce};
use crate::transactions::adoption::{CONSISTENT, await_preview};

/// The kinds whose commands can ask for confirmation.
const ASKING: [&str; 6] = [
    "set-topic-config",
    "set-broker-config",
    "delete-acl",
    "delete-fence",
    "add-replicas",
    "set-listener-mode",
];

/// Runs an advised `line` on `destination`. `source_config` is the content of its config file.
#[track_caller]
pub(crate) fn follow(kind: &str, line: &str, destination: &str, source_config: &str) {
    let scratch = Scratch::new("remedy");
    fs::write(
        scratch.path().join("source-admin.properties"),
        source_config,
    )
    .unwrap();
    std::os::unix::fs::symlink(program(), scratch.path().join("tarn")).unwrap();
    let consent = if ASKING.contains(&kind) { " --yes" } else { "" };
    let mut shell = Command::new("/bin/sh");
    shell
        .args(["-c", &format!("echo \"$PASSWORD\" | {line}{consent}")])
        .current_dir(scratch.path())
        .env("PATH", scratch.path())
        .env("PASSWORD", PASSWORD)
        .env("TARN_BOOTSTRAP_SERVER", destination);
    let output = process::run(shell, SETTLE_LIMIT * 2).unwrap();
    assert_eq!(output.code, 0, "{line}: {output:?}");
}

/// The client configs of a user on the listener USERS.
pub(super) fn login(mechanism: &str, module: &str, user: &str) -> [(&'static str, String); 3] {
    let jaas = format!("{module} required username=\"{user}\" password=\"{PASSWORD}\";");
    [
        ("security.protocol", "SASL_PLAINTEXT".into()),
        ("sasl.mechanism", mechanism.into()),
        ("sasl.jaas.config", jaas),
    ]
}

impl Tool {
    /// Waits until `item` advises commands of this kind, and runs them.
    #[track_caller]
    pub(super) fn follow(&self, kind: &str, item: &str) {
        self.follow_as(kind, item, &[]);
    }

    /// The same, with the login of the source's administrator.
    #[track_caller]
    pub(super) fn follow_as(&self, kind: &str, item: &str, login: &[(&str, String)]) {
        let lines = wait::until(SETTLE_LIMIT, &format!("{item} advises {kind}"), || {
            let report = self.check("");
            let remedies = report.item(item)["remedies"].as_array().unwrap().iter();
            let remedies = remedies.filter(|remedy| remedy["kind"] == kind);
            let lines = remedies.map(|remedy| remedy["command"].as_str().unwrap().to_owned());
            let lines = Vec::from_iter(lines);
            let printed = self.run("check m --full").stdout;
            let is_printed = lines
                .iter()
                .all(|line| printed.contains(&format!(": {line}\n")));
            (is_printed && !lines.is_empty())
                .then_some(lines)
                .ok_or(printed)
        });
        let config = String::from_iter(login.iter().map(|(key, value)| format!("{key}={value}\n")));
        for line in lines {
            follow(kind, &line, &self.0, &config);
        }
    }

    /// Waits until the status has these numbers of problems, grouped and in all.
    #[track_caller]
    fn expect_problems(&self, expected: [usize; 2], text: &str) -> Value {
        wait::until(
            SETTLE_LIMIT,
            &format!("{expected:?} problems, {text}"),
            || {
                let printed = self.ok("status m --json");
                let status = serde_json::from_str::<Value>(&printed).unwrap()["mirrors"][0].take();
                let found = ["problems", "problemDetails"]
                    .map(|list| status[list].as_array().unwrap().len());
                (found == expected && printed.contains(text))
                    .then_some(status)
                    .ok_or(printed)
            },
        )
    }
}

#[test]
fn a_case_follows_every_remedy_that_is_a_command() {
    let cases = [
        include_str!("configs.rs"),
        include_str!("kafka.rs"),
        include_str!("nodes.rs"),
        include_str!("remedies.rs"),
        include_str!("standby.rs"),
        include_str!("../combined/commands/promote.rs"),
    ];
    let cases = cases.concat().replace("follow_as(", "follow(");
    for kind in Remedy::COMMAND_KINDS {
        assert!(cases.contains(&format!("follow(\"{kind}\"")), "{kind}");
    }
}

#[test]
fn the_remedies_lead_from_missing_permissions_to_a_fenced_consistent_failover() {
    let of_source = guarded(&["mirror", "super", "shop"])
        .set("mirror.enable", false)
        .with("", super::nodes::SMALL);
    let of_tarn = guarded(&["shop"]).with("", super::nodes::SMALL);
    let source = Tarn::start_with(&of_source.pairs());
    let mut tarn = Tarn::start_with(&of_tarn.pairs());
    let job = unique("job");
    mirror_with_few_permissions(&source, &of_source.bootstrap("USERS"), &tarn, &job);
    let tool = Tool(tarn.bootstrap());
    let admin = &login("PLAIN", PLAIN_MODULE, "super");

    let status = tool.expect_problems([2, 11], "retention at the source is unknown: 5.");
    let remedies = status["remedies"].as_array().unwrap();
    let clusters = Vec::from_iter(remedies.iter().map(|remedy| &remedy["cluster"]));
    assert_eq!(clusters, ["destination", "source"]);
    tool.follow_as("grant-at-source", "configs", admin);
    tool.follow("sync-acls", "acls");
    tool.expect_problems([0, 0], "cluster-acl");
    tool.set("mirror.failover.consistent=true");
    tool.set("mirror.failover.fence=true");
    tool.expect("consistent-point=fail fences=fail");
    tool.follow_as("grant-at-source", "consistent-point", admin);
    tool.follow_as("grant-at-source", "fences", admin);
    tool.follow("set-offset-gap", "applications");
    tool.follow("select-two-phase", "applications");
    tool.expect("");

    // A Flink sink begins its next transaction when it has prepared the previous one.
    let transactions = [2, 3].map(|checkpoint| format!("{job}-0-{checkpoint}"));
    for name in &transactions {
        leave_open(&source.cluster(), "t0", name, 2);
    }
    tarn.await_caught_up(&source.cluster(), "t0", 1, SETTLE_LIMIT);
    await_preview(&tarn, CONSISTENT, |point| {
        point["preparedIds"][0].is_string()
    });
    tool.ok("failover m --all --yes");
    tool.expect_problems([0, 0], "prepared-transaction");
    let write = |port, code| {
        let request = produce("t1", &raw::batch(raw::PLAIN, &["v"]));
        call_until(&mut log_in(port, "shop"), code, "Produce", 9, request);
    };
    write(of_tarn.port("USERS"), 0);
    assert!(tarn.cluster().end_offset("t1", 0) > 1_000_000);
    write(of_source.port("USERS"), 29);
    tool.ok("unfence m --all");
    write(of_source.port("USERS"), 0);
    for name in transactions {
        source
            .cluster()
            .call("producer_close", json!({"name": name}));
    }

    tarn.create_mirror(
        "other",
        &source.bootstrap(),
        &[("mirror.failover.fence", "true")],
    );
    tarn.add_topics("other", "unlisted");
    let report = tool.run("check other").stdout;
    assert!(
        report.contains("Topics that a failover cannot fence: 1"),
        "{report}"
    );
    tarn.check_healthy();
}

fn mirror_with_few_permissions(source: &Tarn, bootstrap: &str, tarn: &Tarn, job: &str) {
    let mut admin = RawClient::connect(source.port()).unwrap();
    for topic in ["t0", "t1", "t2", "t3", "t4", "unlisted"] {
        create_topic(&mut admin, topic);
    }
    three_transactions(&source.cluster(), "t0", &format!("{job}-0-1"));
    let acls = [
        "allow read topic t*",
        "allow describe group *",
        "allow describe cluster",
    ];
    grant(&mut admin, "mirror", &acls);
    grant(&mut admin, "shop", &["allow write topic t*"]);
    let login = login("PLAIN", PLAIN_MODULE, "mirror");
    let mut configs = Vec::from_iter(login.iter().map(|(key, value)| (*key, value.as_str())));
    configs.extend([ANY_DISK, NO_GAP, ("mirror.check.ignore.items", "verify")]);
    tarn.create_mirror("m", bootstrap, &configs);
    // As a mirror of an earlier release.
    Tool(tarn.bootstrap()).ok("config m --unset mirror.acl.sync.enable --yes");
    tarn.add_topics("m", "t.");
}
