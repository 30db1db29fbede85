//! A drill exposes nothing that its topics hide, and has all group offsets or fails.

use super::*;
use crate::recovery::groups::client::Groups;

#[test]
fn a_user_who_cannot_read_a_topic_cannot_read_its_drill_copy() {
    let (source, node) = (
        start(&[]),
        Secured::start(&[("allow.everyone.if.no.acl.found", "true")]),
    );
    mirror(source.port(), &node.tarn, &["open", "secret"], &[]);
    let drill = || {
        run(&node.tarn, "drill create m", 0, &[]);
        assert_eq!(node.fetch_error("bob", "drill.secret"), DENIED);
        assert_eq!(node.fetch_error("bob", "drill.open"), 0);
        assert_eq!(node.fetch_error("alice", "drill.secret"), 0);
        run(&node.tarn, "drill delete m --yes", 0, &[]);
        assert!(
            ["alice", "bob", "ANONYMOUS"]
                .iter()
                .all(|it| !node.acls_of(it).contains("drill."))
        );
    };
    node.grant("alice", &["allow read topic secret"]);
    drill();
    // As the ACL of the mirror's own user, once it is synced.
    node.grant("ops", &["allow read topic *"]);
    run(&node.tarn, "drill create m", 0, &[]);
    assert_eq!(node.fetch_error("alice", "drill.secret"), 0);
    assert_eq!(node.fetch_error("bob", "drill.secret"), DENIED);
    run(&node.tarn, "drill delete m --yes", 0, &[]);
    node.grant("*", &["allow read topic *"]);
    node.grant("bob", &["deny read topic sec*"]);
    drill();
}

#[test]
fn a_drill_with_the_documented_permissions_has_all_offsets_or_fails() {
    let (source, node) = (start(&[]), Secured::start(&[]));
    let tarn = &node.tarn;
    mirror(source.port(), tarn, &["t", "connect-configs"], &[]);
    Groups::at(source.port(), "t").commit("g", 40);
    Groups::at(tarn.port(), "t").await_offset("g", 40);
    node.grant(
        "ops",
        &[
            "allow alter mirror m",
            "allow read topic t",
            "allow create topic drill.*",
            "allow read topic drill.*",
            "allow delete topic drill.*",
            "allow read group drill.*",
            "allow delete group drill.*",
        ],
    );
    node.grant("alice", &["allow read group g"]);
    let grant = "tarn acl create --group drill.g --principal User:alice --operation read";
    run(tarn, "drill create m t", 0, &[grant]);
    run(tarn, "drill delete m --yes", 0, &[]);
    let printed = ["1 group copied", "Check that the applications have READ"];
    node.run_as("ops", "drill create m t", 0, &printed);
    let mut copies = Groups::at(tarn.port(), "drill.t");
    assert_eq!(copies.offset("drill.g"), 40);
    // A consumer that crashes stays a member until its session expires.
    copies.join("drill.g");
    node.run_as("ops", "drill delete m --yes", 0, &[]);
    await_output(tarn, "history m --kind drill", |text| {
        text.matches("by User:ops").count() == 2
    });
    run(tarn, "drill create m t", 1, &["drill.g", "it has members"]);
    assert_eq!(run(tarn, "drill list m", 0, &[]), "No drills found\n");
    run(
        tarn,
        "drill create m --force",
        0,
        &["drill.g", "not prefixed (check connect-configs)"],
    );
}
