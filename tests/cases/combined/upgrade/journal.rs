//! The journal of a cluster that was upgraded from a release without one.

use std::fs::File;

use tarn_tests::raw::{self, Topic};
use tarn_tests::tarn::Tarn;

use super::fixtures::{SECOND, open};
use crate::quotas::connect;
use crate::security::acls::{create_topic, write_one};

fn write(node: &Tarn, topic: &str) {
    let mut admin = connect(node.port(), "admin");
    create_topic(&mut admin, topic);
    write_one(&mut admin, topic);
}

#[test]
fn the_journal_starts_with_the_upgrade_and_a_clean_shutdown_removes_it() {
    let mut node = open(SECOND, "source", &[]);
    let has_journal = |node: &Tarn| node.dir().join("data/replay-checkpoint").exists();
    write(&node, "after");
    assert!(has_journal(&node));
    node.kill();
    let segment = node.partition_dir("after", 0);
    File::create(segment.join("00000000000000000000.log")).unwrap();
    node.restart();
    write(&node, "later");
    let records = raw::consume(node.port(), &Topic::Name("after".into()), 0, false);
    assert_eq!(records.unwrap().len(), 1);
    node.stop();
    assert!(!has_journal(&node));
}
