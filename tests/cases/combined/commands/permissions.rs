//! With default configs, a copy has the permissions of its source, and a secret stays where it is.

use std::fs;

use tarn_tests::process::Scratch;

use super::*;
use crate::subcommands::{json, shell};

const QUICK_REFRESH: (&str, &str) = ("mirror.metadata.refresh.interval.ms", "200");
const SYNC: &str = "mirror.acl.sync.enable";
const UNKNOWN_TOPIC: i64 = 3;
const OPEN: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");

/// Runs a command of `tarn mirror` as the user `ops`.
fn as_ops(node: &Secured, line: &str) -> Output {
    let login = with_settings(String::new(), &credentials("ops").pairs());
    fs::write(node.tarn.dir().join("ops.properties"), login).unwrap();
    let port = node.users_port;
    let line = format!("tarn mirror {line} -b 127.0.0.1:{port} --command-config ops.properties");
    shell(&node.tarn, &line)
}

#[track_caller]
fn as_admin(tarn: &Tarn, line: &str, code: i32, phrases: &[&str]) -> String {
    check(&shell(tarn, &format!("tarn mirror {line}")), code, phrases)
}

/// Waits until the command, as `ops`, has this outcome. Brokers apply a new ACL a moment later.
fn await_as_ops(node: &Secured, line: &str, code: i32, phrase: &str) {
    wait::until(LIMIT, line, || {
        let output = as_ops(node, line);
        let text = output.stdout + &output.stderr;
        let is_expected = output.code == code && text.contains(phrase);
        is_expected.then_some(()).ok_or(text)
    });
}

/// Waits until the check gives the item `acls` this status, and has `detail` in it.
fn await_acls_item(tarn: &Tarn, status: &str, detail: &str) {
    wait::until(LIMIT, &format!("acls: {status} {detail}"), || {
        let output = shell(tarn, "tarn mirror check m --json");
        let report: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        let mut items = report["items"].as_array().unwrap().iter();
        let item = items.find(|item| item["id"] == "acls").unwrap();
        let is_expected = item["status"] == status && item.to_string().contains(detail);
        is_expected.then_some(()).ok_or(item.to_string())
    });
}

/// Waits until the status of `m` has one problem, which has `words`, or none.
fn await_problem(tarn: &Tarn, words: Option<&str>) {
    wait::until(LIMIT, &format!("the problem {words:?}"), || {
        let problems = json(tarn, "status m")["mirrors"][0]["problems"].take();
        let is_expected = match (problems.as_array().unwrap().as_slice(), words) {
            ([problem], Some(words)) => problem.to_string().contains(words),
            (all, _) => all.is_empty() && words.is_none(),
        };
        is_expected.then_some(()).ok_or(problems.to_string())
    });
}

#[test]
fn a_new_mirror_syncs_acls_and_its_unchanged_file_changes_nothing() {
    let (source, node) = (Secured::start(&[OPEN]), Secured::start(&[OPEN]));
    let tarn = &node.tarn;
    acls::create_topic(&mut admin(source.tarn.port()), "salaries");
    source.grant("alice", &["allow read topic salaries"]);
    let file = format!(
        "mirrors:\n  m:\n    source: {}\n    topics: [salaries]\n",
        source.tarn.bootstrap()
    );
    fs::write(tarn.dir().join("m.yaml"), file).unwrap();
    let apply = || json(tarn, "apply m.yaml")["mirrors"][0]["configs"].take();
    apply();
    node.await_fetch_error("bob", "salaries", DENIED);
    assert_eq!(node.fetch_error("alice", "salaries"), 0);
    assert_eq!(apply(), json!([]));
    as_admin(tarn, "config m", 0, &[SYNC]);

    // A mirror of an earlier release has no such config.
    as_admin(tarn, &format!("config m --unset {SYNC} --yes"), 0, &[]);
    assert_eq!(apply(), json!([]));
    assert!(!as_admin(tarn, "config m", 0, &[]).contains(SYNC));
}

/// A source on which `ops` may read `salaries`, but no ACL.
fn source_that_hides_its_acls() -> Secured {
    let source = Secured::start(&[]);
    acls::create_topic(&mut admin(source.tarn.port()), "salaries");
    source.grant("alice", &["allow read topic salaries"]);
    source.grant("ops", &["allow all topic salaries"]);
    source.await_fetch_error("ops", "salaries", 0);
    source
}

/// Writes the file `login` of a mirror that logs in to `source` as `ops`.
fn write_login(tarn: &Tarn, source: &Secured) {
    let address = format!("127.0.0.1:{}", source.users_port);
    let login = credentials("ops").set("bootstrap.servers", address);
    let login = with_settings(String::new(), &login.pairs());
    fs::write(tarn.dir().join("login"), login).unwrap();
}

#[test]
fn a_restricted_source_is_not_copied_to_a_cluster_without_an_authorizer() {
    let (source, tarn) = (source_that_hides_its_acls(), &start(&[]));
    write_login(tarn, &source);
    let create = "create m --config-file login --set mirror.topics.include=salaries";
    let rejection = "has an authorizer, but this cluster has none";
    as_admin(tarn, create, 1, &[rejection]);
    as_admin(
        tarn,
        &format!("{create} --set {SYNC}=true"),
        1,
        &[rejection],
    );
    let unreachable = "--source 127.0.0.1:1 --allow-unreachable";
    as_admin(tarn, &format!("{create} {unreachable}"), 1, &["may have"]);
    assert_eq!(json(tarn, "list")["mirrors"], json!([]));

    let anonymous = format!("create anonymous --source {}", source.tarn.bootstrap());
    as_admin(tarn, &anonymous, 0, &[]);
    let log_in = "config anonymous --config-file login --yes";
    as_admin(tarn, log_in, 1, &[rejection]);
    as_admin(tarn, &format!("{log_in} --set {SYNC}=false"), 0, &[]);

    source.grant("ops", &["allow describe cluster"]);
    as_admin(tarn, &format!("{create} --set {SYNC}=false"), 0, &[]);
    await_acls_item(tarn, "warn", "has no authorizer");
    // A mirror of an earlier release keeps copying, and can change its login.
    as_admin(tarn, &format!("config m --unset {SYNC} --yes"), 0, &[]);
    await_acls_item(tarn, "fail", "has no authorizer");
    as_admin(tarn, "config m --config-file login --yes", 0, &[]);
    write(source.tarn.port(), "salaries", 0, 1);
    await_output(tarn, "--describe --json", |text| {
        text.contains(r#""destinationOffset":1"#)
    });
}

#[test]
fn a_copy_is_not_created_before_its_acls() {
    let (source, node) = (source_that_hides_its_acls(), Secured::start(&[OPEN]));
    let tarn = &node.tarn;
    write_login(tarn, &source);
    let (key, interval) = NO_REFRESH;
    let create = format!("create m --config-file login --set {key}={interval}");
    as_admin(tarn, &create, 0, &[]);
    let open = "every client could read it";
    run(tarn, "--add --topic salaries", 1, &[open]);
    as_admin(
        tarn,
        "config m --set mirror.topics.include=sal.* --yes",
        0,
        &[],
    );
    await_output(tarn, "--describe", |text| text.contains(open));
    assert_eq!(node.fetch_error("bob", "salaries"), UNKNOWN_TOPIC);

    source.grant("ops", &["allow describe cluster"]);
    let (key, interval) = QUICK_REFRESH;
    as_admin(tarn, &format!("config m --set {key}={interval}"), 0, &[]);
    wait::until(LIMIT, "the copy exists", || {
        let codes = ["bob", "alice"].map(|user| node.fetch_error(user, "salaries"));
        assert_ne!(codes[0], 0);
        (codes == [DENIED, 0])
            .then_some(())
            .ok_or(format!("{codes:?}"))
    });
}

#[test]
fn a_wildcard_of_one_source_opens_no_topic_of_another() {
    let [lax, strict, node] = [(); 3].map(|()| Secured::start(&[]));
    let tarn = &node.tarn;
    lax.grant("bob", &["allow read topic *"]);
    mirror(lax.tarn.port(), tarn, &["news"], &[QUICK_REFRESH]);
    node.await_fetch_error("bob", "news", 0);
    acls::create_topic(&mut admin(strict.tarn.port()), "salaries");
    tarn.create_mirror("strict", &strict.tarn.bootstrap(), &[]);
    let add = "--add --mirror strict --topic salaries";
    run(tarn, add, 1, &["copied from another source"]);
    lax.revoke_all("bob");
    node.await_fetch_error("bob", "news", DENIED);
    run(tarn, add, 0, &[]);

    lax.grant("bob", &["allow read topic *"]);
    await_problem(tarn, Some("may affect other topics"));
    await_acls_item(tarn, "fail", "User:bob");
    assert_eq!(node.fetch_error("bob", "salaries"), DENIED);
    node.grant("bob", &["allow read topic *"]);
    await_problem(tarn, None);
    acls::create_topic(&mut admin(strict.tarn.port()), "bonuses");
    run(tarn, "--add --mirror strict --topic bonuses", 0, &[]);
}

#[test]
fn a_drill_withholds_no_wildcard() {
    let [source, node] = [(); 2].map(|()| Secured::start(&[]));
    mirror(source.tarn.port(), &node.tarn, &["news"], &[QUICK_REFRESH]);
    as_admin(&node.tarn, "drill create m", 0, &[]);
    assert_eq!(node.fetch_error("bob", "news"), DENIED);
    source.grant("bob", &["allow read topic *"]);
    node.await_fetch_error("bob", "news", 0);
}

#[test]
fn a_user_who_may_not_alter_acls_neither_gets_the_sync_nor_steers_it() {
    let (source, node) = (Secured::start(&[]), Secured::start(&[OPEN]));
    let (tarn, address) = (&node.tarn, source.tarn.bootstrap());
    acls::create_topic(&mut admin(source.tarn.port()), "salaries");
    source.grant("alice", &["allow read topic salaries"]);
    node.grant("ops", &["allow describe cluster", "allow all mirror m"]);
    wait::until(LIMIT, "the cluster has an ACL", || {
        let acls = node.acls_of("ops");
        acls.contains("kafka-cluster").then_some(()).ok_or(acls)
    });
    let (key, interval) = QUICK_REFRESH;
    let create = format!("create m --source {address} --set {key}={interval}");
    check(&as_ops(&node, &create), 0, &[]);
    tarn.add_topics("m", "salaries");
    await_problem(tarn, Some("mirror.acl.sync.enable is not set"));
    await_acls_item(tarn, "fail", "Only the source restricts");
    assert!(!node.acls_of("alice").contains("salaries"));

    let needs_alter = |change: &str| {
        let output = as_ops(&node, &format!("config m {change} --yes"));
        check(&output, 1, &["needs ALTER on CLUSTER"]);
    };
    needs_alter(&format!("--set {SYNC}=true"));
    check(
        &as_ops(&node, &format!("config m --set {SYNC}=false --yes")),
        0,
        &[],
    );
    await_problem(tarn, None);
    await_acls_item(tarn, "pass", "");

    as_admin(tarn, &format!("config m --set {SYNC}=true"), 0, &[]);
    node.await_fetch_error("bob", "salaries", DENIED);
    needs_alter(&format!("--set bootstrap.servers={}", tarn.bootstrap()));
    needs_alter("--set mirror.acl.include=CLUSTER");
    needs_alter(&format!("--unset {SYNC}"));
    check(
        &as_ops(&node, "config m --set mirror.throttled.rate=1000000"),
        0,
        &[],
    );
}

#[test]
fn moving_one_topic_changes_nothing_for_the_acls_of_the_others() {
    let (source, node) = (Secured::start(&[]), Secured::start(&[]));
    let tarn = &node.tarn;
    source.grant(
        "alice",
        &["allow read topic t-pilot", "allow read group pilots"],
    );
    source.grant(
        "bob",
        &["allow read topic t-salaries", "allow read group guests"],
    );
    source.grant("ops", &["allow read topic t-*"]);
    mirror(
        source.tarn.port(),
        tarn,
        &["t-pilot", "t-salaries"],
        &[QUICK_REFRESH],
    );
    node.await_fetch_error("bob", "t-salaries", 0);
    as_admin(tarn, "failover m t-pilot --yes", 0, &[]);

    // The pilot's team cleans up, and a guest is revoked.
    source.grant("*", &["deny write topic t-pilot"]);
    source.revoke_all("alice");
    source.revoke_all("bob");
    node.await_fetch_error("bob", "t-salaries", DENIED);
    assert!(!node.acls_of("bob").contains("guests"));
    assert!(node.acls_of("alice").contains("pilots"));
    assert!(!node.acls_of("*").contains("t-pilot"));
    assert_eq!(node.fetch_error("alice", "t-pilot"), 0);
    source.grant(
        "bob",
        &["allow read topic t-salaries", "allow read group new"],
    );
    node.await_fetch_error("bob", "t-salaries", 0);
    await_acls_item(tarn, "pass", "");

    source.revoke_all("ops");
    await_acls_item(tarn, "fail", "User:ops");
    assert_eq!(node.fetch_error("ops", "t-pilot"), 0);
    node.grant("ops", &["allow read topic t-*"]);
    await_acls_item(tarn, "pass", "");
}

#[test]
fn clusters_that_mirror_each_other_do_not_bring_a_revoked_acl_back() {
    let (a, b) = (Secured::start(&[]), Secured::start(&[]));
    a.grant("alice", &["allow read topic of-a"]);
    b.grant("bob", &["allow read topic of-b"]);
    mirror(a.tarn.port(), &b.tarn, &["of-a"], &[QUICK_REFRESH]);
    mirror(b.tarn.port(), &a.tarn, &["of-b"], &[QUICK_REFRESH]);
    b.await_fetch_error("alice", "of-a", 0);
    a.await_fetch_error("bob", "of-b", 0);
    a.revoke_all("alice");
    b.await_fetch_error("alice", "of-a", DENIED);
    assert_eq!(a.fetch_error("alice", "of-a"), DENIED);
}

#[test]
fn a_stored_password_does_not_follow_a_new_address() {
    let secrets = Scratch::new("secrets");
    let directory = secrets.path().display().to_string();
    fs::write(secrets.path().join("password"), PASSWORD).unwrap();
    let source = Secured::start(&[]);
    let node = Secured::start(&[("config.providers.remote.allowed.paths", &directory)]);
    let (tarn, port) = (&node.tarn, source.users_port);
    let inline = with_settings(String::new(), &credentials("alice").pairs());
    let reference = format!("\"${{directory:{directory}:password}}\"");
    let borrowed = inline.replace(&format!("\"{PASSWORD}\""), &reference);
    for (mirror, login) in [("inline", inline), ("borrowed", borrowed)] {
        fs::write(tarn.dir().join(mirror), login).unwrap();
        let source = format!("--source 127.0.0.1:{port} --config-file {mirror}");
        as_admin(
            tarn,
            &format!("create {mirror} {source} --set {SYNC}=false"),
            0,
            &[],
        );
    }
    node.grant("ops", &["allow all mirror *"]);
    let moved = format!("--set bootstrap.servers=localhost:{port}");
    let again = "Give sasl.jaas.config again";

    for change in [&moved, "--set sasl.mechanism=SCRAM-SHA-512"] {
        as_admin(tarn, &format!("config inline {change}"), 1, &[again]);
    }
    // A detour through a protocol without a login does not help.
    let detour = format!("config inline {moved} --set security.protocol=PLAINTEXT --yes");
    await_as_ops(&node, &detour, 0, "Altered");
    let back = "config inline --set security.protocol=SASL_PLAINTEXT --yes";
    check(&as_ops(&node, back), 1, &[again]);
    check(
        &as_ops(&node, "config inline --config-file inline --yes"),
        0,
        &[],
    );

    let repeated = format!("config borrowed {moved} --config-file borrowed");
    let needed = "needs ALTER on the cluster, or mirror.source.allowed.addresses";
    check(&as_ops(&node, &repeated), 1, &[needed]);
    check(
        &as_ops(&node, "config borrowed --config-file borrowed"),
        0,
        &[],
    );
    as_admin(tarn, &format!("config borrowed {moved}"), 0, &[]);
}
