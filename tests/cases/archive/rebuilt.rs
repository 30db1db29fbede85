//! A cluster with a small disk replaces a lost one, of which only the bucket is left.
//! `TARN_TEST_DISKS` is the size of the topic, as a multiple of that disk.

use std::os::unix::fs::symlink;

use serde_json::json;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::not_run;
use tarn_tests::ports::placements;
use tarn_tests::process::Scratch;
use tarn_tests::tarn::Tarn;

use super::tiering::small_disk;
use super::{
    ARCHIVE, await_output, await_uploaded, directory_bucket, fails, next_point, succeeds, time_text,
};
use crate::cluster::kills::number_of;
use crate::damage::SmallDisk;
use crate::fixture::{SOON, leave_open, three_transactions, unique};

const DISK_MB: u32 = 48;

#[test]
fn a_topic_larger_than_the_disk_is_found_and_restored() {
    let scratch = Scratch::new("rebuilt");
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), DISK_MB) else {
        return not_run::note("device: no small file system can be mounted here");
    };
    let bucket = scratch.path().join("bucket");
    let source = Kafka::shared().cluster();
    let topic = &unique("t");
    let writer = &unique("writer");
    source.create_topic(topic, 1, json!({}));
    three_transactions(&source, topic, &unique("writer"));
    let megabytes = number_of("TARN_TEST_DISKS", 2) as u32 * DISK_MB;
    source.produce_many(topic, 1, 2 * megabytes, 1 << 19, json!({}));
    leave_open(&source, topic, writer, 5);
    let create = &format!("create m --source {} {ARCHIVE}", source.bootstrap);
    let mut lost = Tarn::start_with(&directory_bucket(&bucket).pairs());
    succeeds(&lost.bootstrap(), create);
    succeeds(&lost.bootstrap(), &format!("add m {topic}"));
    lost.await_caught_up(&source, topic, 1, 4 * SOON);
    let point_ms = next_point(&lost.bootstrap());
    source.call("txn_abort", json!({"name": writer}));
    source.call("producer_close", json!({"name": writer}));
    await_uploaded(&lost.bootstrap(), point_ms);
    lost.kill();

    let settings = small_disk(directory_bucket(&bucket))
        .set("archive.cache.bytes", 32 << 20)
        .set("default.replication.factor", 1);
    let mut nodes = TarnCluster::start_at(placements(1), &settings.pairs(), |_, dir| {
        symlink(&disk.0, dir.join("data")).unwrap();
    });
    let at = &nodes.bootstrap();
    let folder = bucket.read_dir().unwrap().next().unwrap().unwrap();
    let from = &format!("--from {}", folder.file_name().display());
    fails(
        at,
        "restore other --list",
        &format!("the mirrors m; use {from}"),
    );
    succeeds(at, create);
    let list = succeeds(at, "restore m --list");
    assert!(list["warnings"].to_string().contains(from), "{list}");
    let restore = format!("restore m {topic} --to {}", time_text(point_ms));
    fails(at, &restore, from);

    let restore = format!("{restore} {from}");
    let untiered = format!("{restore} --config remote.storage.enable=false --dry-run");
    fails(at, &untiered, "MB on broker 1");
    await_output(at, &format!("{restore} --dry-run --json"), "will be tiered");
    succeeds(at, &restore);
    std::fs::remove_dir_all(folder.path()).unwrap();
    nodes.node(1).kill();
    nodes.node(1).restart();
    let restored = &format!("restore.{topic}");
    let here = nodes.cluster();
    here.produce_many(restored, 1, 1, 10, json!({}));
    let mut found = here.consume(restored, 0, true);
    found.pop();
    assert!(found == source.consume(topic, 0, true));
    source.call("delete_topic", json!({"topic": topic}));
    nodes.check_healthy();
}
