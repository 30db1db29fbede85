//! The rights for the sync of group offsets, at the source and here.

use serde_json::{Value, json};
use tarn_tests::jars;
use tarn_tests::kafka::Kafka;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::Tarn;

use super::{
    CLUSTER_DENIED, PASSWORD, PLAIN_MODULE, call, call_until, create_topic, error, grant, guarded,
    log_in, write_one,
};
use crate::recovery::groups::client::Groups;

const MIRROR_DENIED: i64 = 143;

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
    let jaas = format!("{PLAIN_MODULE} required username=\"mirror\" password=\"{PASSWORD}\";");
    let login = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", &jaas),
    ];
    tarn.create_mirror("m", &theirs.bootstrap("USERS"), &login);
    tarn.add_topics("m", "t");
    let mut here = Groups::at(tarn.port(), "t");
    here.await_offset("team-a", 1);
    assert_eq!(here.sync("m")["SkippedGroups"], 1);
    assert_eq!(here.offset("payroll"), -1);
    let table = tarn.mirrors_ok(&["--describe", "--groups"]);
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
