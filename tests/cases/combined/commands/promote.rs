//! After a promote or a failback, the synchronized state is that of the side that was active.

use std::os::unix::fs::FileExt;

use tarn_tests::jars::KAFKA_CURRENT;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::Process;

use super::*;
use crate::recovery::groups::client::Groups;

const SYNC_ACLS: (&str, &str) = ("mirror.acl.sync.enable", "true");
/// For the cases whose fault the readiness check would report before the promote does.
const NO_CHECK: (&str, &str) = ("mirror.promote.require.check", "false");

#[track_caller]
fn promote(tarn: &Tarn, options: &str, code: i32, phrases: &[&str]) {
    run(tarn, &format!("{PROMOTE} {options}"), code, phrases);
}

#[track_caller]
fn dry_run_rejects(tarn: &Tarn, arguments: &str, reason: &str) {
    let line = format!("promote m {arguments} --dry-run");
    let report = crate::subcommands::fails(tarn, &line, (1, "rejected"));
    assert!(report["error"].to_string().contains(reason), "{report}");
    crate::subcommands::text(tarn, &format!("{line} --force"));
}

#[test]
fn each_promote_syncs_the_acls_of_its_topics() {
    let (source, node) = (Secured::start(&[]), Secured::start(&[]));
    let rules = ["allow read topic first", "allow read topic second"];
    source.grant("alice", &rules);
    mirror(
        source.tarn.port(),
        &node.tarn,
        &["first", "second", "bare"],
        &[SYNC_ACLS, NO_REFRESH, NO_CHECK],
    );
    node.await_fetch_error("alice", "first", 0);
    for (topic, old, new) in [("first", "alice", "bob"), ("second", "bob", "alice")] {
        source.revoke_all(old);
        source.grant(new, &rules);
        promote(&node.tarn, topic, 0, &[]);
        assert_eq!(
            [old, new].map(|it| node.fetch_error(it, topic)),
            [DENIED, 0]
        );
    }
    // The source no longer decides about a topic that has moved, or an ACL that it may share.
    assert_eq!(node.fetch_error("bob", "first"), 0);
    source.grant("*", &["deny read group shared"]);
    promote(&node.tarn, "bare", 1, &["GROUP:LITERAL:shared"]);
    promote(
        &node.tarn,
        "bare --force",
        0,
        &["GROUP:LITERAL:shared", "No ACL covers topic bare"],
    );
    assert!(!node.acls_of("*").contains("shared"));
}

#[test]
fn a_promote_lowers_a_group_that_is_ahead_and_stops_at_one_with_members() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["t"], &[]);
    let [mut there, mut here] = [&source, &tarn].map(|it| Groups::at(it.port(), "t"));
    here.join("busy");
    for group in ["ahead", "busy"] {
        here.commit(group, 100);
        there.commit(group, 20);
    }
    promote(&tarn, "t", 1, &["Group busy is not synced: it has members"]);
    assert_all_mirrored(&tarn);
    assert_eq!(here.offset("ahead"), 100);
    here.leave("busy");
    promote(&tarn, "t", 0, &[]);
    assert_eq!(["ahead", "busy"].map(|it| here.offset(it)), [20, 20]);
}

#[test]
fn a_promote_names_a_group_that_it_divides_and_stops_at_its_member() {
    let (source, tarn) = (Kafka::start(), start(&[]));
    mirror(source.port(), &tarn, &["orders", "payments"], &[]);
    let [mut orders, mut payments] = ["orders", "payments"].map(|it| Groups::at(source.port(), it));
    orders.commit("lake", 20);
    payments.commit("lake", 20);
    let named = "Group lake reads orders, and also payments, which will not move";
    let plan = |topics| crate::subcommands::text(&tarn, &format!("promote m {topics} --dry-run"));
    assert!(plan("orders").contains(named));

    orders.join("lake");
    dry_run_rejects(&tarn, "orders", named);
    promote(&tarn, "orders", 1, &[named, "stop the members"]);
    assert_all_mirrored(&tarn);
    assert!(!plan("--all").contains("will not move"));
    orders.leave("lake");
    promote(&tarn, "orders", 0, &[named]);
    let last = run(&tarn, &format!("{PROMOTE} payments"), 0, &[]);
    assert!(!last.contains("will not move"), "{last}");
}

#[test]
fn a_plain_mirror_is_not_promoted_while_its_applications_could_not_log_in() {
    let (source, tarn) = (Secured::start(&[]), start(&[]));
    source.grant("alice", &["allow write topic t"]);
    mirror(source.tarn.port(), &tarn, &["t"], &[]);
    promote(&tarn, "t", 4, &["credentials fails", "User:alice"]);
    assert_all_mirrored(&tarn);
    promote(&tarn, "t --force", 0, &["credentials fails"]);
}

#[test]
fn a_promote_names_what_kafka_hides_from_the_mirror() {
    let settings = acls::guarded(&["mirror"]);
    let (source, tarn) = (
        Kafka::start_with(KAFKA_CURRENT, &settings.pairs()),
        start(&[]),
    );
    let grant = |rules: &[&str]| acls::grant(&mut admin(source.port()), "mirror", rules);
    grant(&[
        "allow read topic *",
        "allow describe_configs topic t",
        "allow describe group g",
    ]);
    let configs = credentials("mirror").set("bootstrap.servers", settings.bootstrap("USERS"));
    let configs = configs.set(NO_CHECK.0, NO_CHECK.1).set(SYNC_ACLS.0, false);
    mirror(source.port(), &tarn, &["t", "opaque"], &configs.pairs());

    let retention = "Topic opaque: the source's retention is unknown";
    run(&tarn, "--remove --topic opaque --dry-run", 0, &[retention]);
    promote(&tarn, "opaque", 1, &[retention]);
    dry_run_rejects(&tarn, "opaque", retention);
    promote(
        &tarn,
        "opaque --force",
        0,
        &[retention, "the mirror sees no group"],
    );

    Groups::at(source.port(), "t").commit("g", 20);
    Groups::at(tarn.port(), "t").await_offset("g", 20);
    grant(&["deny describe group g"]);
    await_output(&tarn, "status m --groups", |text| text.contains("20*"));
    promote(
        &tarn,
        "t",
        1,
        &["Group g is not synced: the mirror lacks DESCRIBE"],
    );
    dry_run_rejects(&tarn, "t", "Group g is not synced");
    run(
        &tarn,
        "--alter --add-config mirror.groups.exclude=g",
        0,
        &[],
    );
    promote(&tarn, "t", 1, &["the mirror sees no group"]);
    grant(&["allow describe cluster"]);
    await_output(&tarn, "status m --full", |text| {
        !text.contains("sees no group")
    });
    promote(&tarn, "t", 0, &[]);
}

/// `t` has failed over from the first cluster to the second, where alice is revoked and group `g`
/// is reset from 90 to 10. The first cluster now mirrors it back.
fn failing_back(outbound: &[(&str, &str)]) -> (Secured, Secured) {
    let (a, b) = (Secured::start(&[]), Secured::start(&[]));
    acls::create_topic(&mut admin(a.tarn.port()), "local");
    a.grant("alice", &["allow read topic t", "allow read topic local"]);
    a.grant("bob", &["allow read topic t"]);
    mirror(
        a.tarn.port(),
        &b.tarn,
        &["t"],
        &[outbound, &[NO_CHECK]].concat(),
    );
    Groups::at(a.tarn.port(), "t").commit("g", 90);
    promote(&b.tarn, "t", 0, &[]);
    b.revoke_all("alice");
    Groups::at(b.tarn.port(), "t").commit("g", 10);
    a.tarn.create_mirror("m", &b.tarn.bootstrap(), &[SYNC_ACLS]);
    a.tarn.add_topics("m", "t");
    (a, b)
}

#[test]
fn a_failback_brings_back_revoked_acls_and_reset_offsets() {
    let (a, b) = failing_back(&[SYNC_ACLS]);
    // Already before the switch, so that it also holds if the other side dies.
    Groups::at(a.tarn.port(), "t").await_offset("g", 10);
    a.await_fetch_error("alice", "t", DENIED);
    await_output(&a.tarn, "history m --kind acl", |text| {
        text.contains("User:alice")
    });
    await_output(&b.tarn, "--describe", |text| !text.contains("fence"));
    let alter = |request| a.tarn.cluster().call("alter_topic", request);
    alter(json!({"topic": "t", "set": {"retention.bytes": "123456"}}));
    promote(
        &a.tarn,
        "t",
        1,
        &["sets retention.bytes only on the destination"],
    );
    // The time limit shortens the wait for a refresh.
    dry_run_rejects(&a.tarn, "t --timeout 8s", "sets retention.bytes only on");
    alter(json!({"topic": "t", "delete": ["retention.bytes"]}));
    promote(&a.tarn, "t", 0, &[]);
    let fetches = [("alice", "t"), ("alice", "local"), ("bob", "t")];
    assert_eq!(fetches.map(|it| a.fetch_error(it.0, it.1)), [DENIED, 0, 0]);
    assert_eq!(Groups::at(a.tarn.port(), "t").offset("g"), 10);
}

#[test]
fn a_failback_keeps_and_names_acls_that_the_other_side_never_copied() {
    let (a, _b) = failing_back(&[("mirror.acl.sync.enable", "false")]);
    promote(&a.tarn, "t", 0, &["User:bob", "only on the destination"]);
    assert_eq!(a.fetch_error("bob", "t"), 0);
}

#[test]
fn a_fence_is_shown_lifted_by_an_add_and_named_by_a_delete() {
    let (source, tarn) = (Secured::start(&[]), start(&[]));
    source.grant("alice", &["allow write topic t"]);
    mirror(source.tarn.port(), &tarn, &["t"], &[NO_CHECK]);
    let await_produce_error = |code| {
        let request = acls::produce("t", &raw::batch(raw::PLAIN, &["v"]));
        acls::call_until(
            &mut acls::log_in(source.users_port, "alice"),
            code,
            "Produce",
            9,
            request,
        );
    };
    promote(&tarn, "t", 0, &["1 of 1 topic fenced"]);
    await_produce_error(DENIED);
    let described = run(&tarn, "--describe", 0, &["has fenced writes at the source"]);
    assert!(!described.contains("unfence"), "{described}");
    tarn.add_topics("m", "t");
    await_produce_error(0);
    await_output(&tarn, "--describe", |text| !text.contains("fence"));

    promote(&tarn, "t", 0, &["1 of 1 topic fenced"]);
    let text = run(&tarn, "--delete", 0, &["still fenced"]);
    await_produce_error(DENIED);
    let (_, command) = text.trim().split_once("lift the fence: ").unwrap();
    let command = command.replace("SOURCE", &source.tarn.bootstrap());
    crate::check::remedies::follow("delete-fence", &command, &tarn.bootstrap(), "");
    await_produce_error(0);
}

#[test]
fn a_promote_of_other_topics_leaves_a_running_promote_alone() {
    let (mut source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["a", "b", "c"], &[]);
    let command = command(&tarn.bootstrap(), &format!("{PROMOTE} a --lease 10m"));
    // The first run cannot finish while the source is frozen.
    source.process().freeze(true);
    let mut first = Process::spawn("tool", command, &tarn.dir().join("tool.log")).unwrap();
    await_output(&tarn, "history m --kind promote", |text| {
        text.contains("begun")
    });
    promote(
        &tarn,
        "b",
        1,
        &["another promote command for this mirror is running"],
    );
    source.process().freeze(false);
    assert!(first.wait(LIMIT).unwrap().success(), "{}", first.output());
    promote(&tarn, "b", 0, &[]);
    let line = "promote m c --quiet-period 200ms";
    crate::subcommands::confirm_on_one_screen(&tarn, line, "Promoted 1 topic");
}

#[test]
fn a_promote_compares_the_tails_before_it_commits() {
    let (source, tarn) = (start(&[]), start(&[]));
    mirror(source.port(), &tarn, &["t"], &[]);
    // The mirror itself looks at the last batch only.
    write(source.port(), "t", 0, 1);
    tarn.await_caught_up(&source.cluster(), "t", 1, LIMIT);
    let path = tarn.partition_dir("t", 0).join(format!("{:020}.log", 0));
    let segment = std::fs::File::options().write(true).open(path).unwrap();
    segment.write_all_at(b"corrupt", 100).unwrap();
    run(&tarn, "verify m", 3, &["DIFFERENT"]);
    promote(&tarn, "t", 4, &["verify fails", "require.check"]);
    let unchecked = format!("--alter --add-config {}={}", NO_CHECK.0, NO_CHECK.1);
    run(&tarn, &unchecked, 0, &[]);
    promote(&tarn, "t", 1, &["t-0", "--force"]);
    assert_all_mirrored(&tarn);
}
