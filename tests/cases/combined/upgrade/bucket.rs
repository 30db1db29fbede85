//! A killed standby and its bucket, with the kinds of state that format 4 added.
//!
//! Mirror `m` has restore points, a tiered topic, and a topic whose records the source deleted
//! after the recorded point. Mirror `gaps` has failed over with an offset gap.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tarn_tests::cluster::SETTLE_LIMIT;
use tarn_tests::driver::Cluster;
use tarn_tests::process::Scratch;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{Tarn, program};
use tarn_tests::wait;

use super::fixtures::{
    self, FIFTH, FOURTH, SEVENTH, SIXTH, fill, keep_history, open, start_former, unpack,
};
use super::subcommands::{Tool, ask_for_plain_failovers};
use super::{OLDEST_FORMAT, format_level, former_program};
use crate::archive::{await_uploaded, next_point, time_text};
use crate::fixture::three_transactions;
use crate::offset_gap::idle::{QUICK_RETENTION, assert_continues, expire};

const ARCHIVED: [&str; 2] = ["deleted", "tiered"];
const GAPS: [&str; 3] = ["gap-expired", "gap-idle", "gap-written"];
const GAP_START: i64 = 4;
const GAP_END: i64 = 1_004;
/// The archive is kept for 100 years.
const MIRROR_CONFIGS: &str = "--set mirror.archive.retention.ms=3153600000000 \
    --set mirror.archive.point.interval.ms=1000 --set mirror.groups.sync.interval.ms=500";

fn settings(bucket: &Scratch) -> Settings {
    let url = format!("file://{}/data", bucket.path().display());
    Settings::default()
        .with("", [QUICK_RETENTION])
        .set("archive.url", url)
        .set("archive.upload.interval.ms", 300)
        .set("archive.local.min.free.percent", 0)
        .set("transaction.state.log.num.partitions", 1)
}

/// The stored address of the source may belong to another process by now.
fn without_source(bucket: &Scratch) -> Settings {
    settings(bucket).set("mirror.source.allowed.addresses", "127.0.0.1:1")
}

fn tool<'a>(node: &'a Tarn, recorded: &Value) -> Tool<'a> {
    Tool {
        program: program(),
        node,
        source: recorded["source"].as_str().unwrap().to_owned(),
    }
}

/// The committed records of the archived topics, and the offset of their group.
fn content(cluster: &Cluster, prefix: &str) -> Value {
    let records = ARCHIVED.map(|topic| cluster.consume(&format!("{prefix}{topic}"), 0, true));
    let group = json!({"group": format!("{prefix}readers"), "topic": format!("{prefix}tiered")});
    json!({"records": records, "offset": cluster.call("group_offset", group)["offset"]})
}

#[test]
fn an_empty_cluster_restores_from_the_bucket_of_the_fourth_release() {
    restore_from_bucket(FOURTH);
}

#[test]
fn an_empty_cluster_restores_from_the_bucket_of_the_fifth_release() {
    restore_from_bucket(FIFTH);
}

#[test]
fn an_empty_cluster_restores_from_the_bucket_of_the_sixth_release() {
    restore_from_bucket(SIXTH);
}

#[test]
fn an_empty_cluster_restores_from_the_bucket_of_the_seventh_release() {
    restore_from_bucket(SEVENTH);
}

fn restore_from_bucket(release: &str) {
    let recorded = fixtures::read_json(release, "bucket");
    let bucket = unpack(release, "bucket");
    let objects = objects_in(bucket.path());
    let mut node = Tarn::start_with(&settings(&bucket).pairs());
    let restore = recorded["changes"][0]["command"].as_str().unwrap();
    tool(&node, &recorded).json(restore);
    assert_eq!(content(&node.cluster(), "restore."), recorded["atPoint"]);
    // The bucket can belong to a cluster that still runs its release.
    assert!(!objects.is_empty() && objects.is_subset(&objects_in(bucket.path())));
    node.check_healthy();
}

/// The path and the content of each file.
fn objects_in(dir: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let mut objects = BTreeSet::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => objects.extend(objects_in(&path)),
            false => objects.extend(fs::read(&path).map(|content| (path, content))),
        }
    }
    objects
}

#[test]
fn restore_points_tiers_and_offset_gaps_of_the_fourth_release_keep_working() {
    use_standby(FOURTH);
}

#[test]
fn restore_points_tiers_and_offset_gaps_of_the_fifth_release_keep_working() {
    use_standby(FIFTH);
}

#[test]
fn restore_points_tiers_and_offset_gaps_of_the_sixth_release_keep_working() {
    use_standby(SIXTH);
}

#[test]
fn restore_points_tiers_and_offset_gaps_of_the_seventh_release_keep_working() {
    use_standby(SEVENTH);
}

fn use_standby(release: &str) {
    let mut recorded = fixtures::read_json(release, "bucket");
    ask_for_plain_failovers(&mut recorded["changes"]);
    let bucket = unpack(release, "bucket");
    let mut node = open(release, "bucket-standby", &without_source(&bucket).pairs());
    let cluster = node.cluster();
    tool(&node, &recorded).await_queries(&recorded["queries"]);
    assert_eq!(content(&cluster, ""), recorded["content"]);
    tool(&node, &recorded).check_changes(&recorded["changes"]);
    assert_eq!(content(&cluster, "restore."), recorded["atPoint"]);
    // The fourth release wrote the gap at the failover. It now waits for the first record.
    let deferred = if release == FOURTH {
        GAP_END - GAP_START
    } else {
        0
    };
    assert_eq!(
        cluster.end_offset("tiered", 0) + deferred,
        recorded["tieredEnd"]
    );
    cluster.produce_many("gap-expired", 1, 1, 8, json!({}));
    assert_continues(&cluster, "gap-expired", GAP_START, GAP_END);

    tool(&node, &recorded).json("delete gaps --yes");
    node.kill();
    node.restart();
    assert_eq!(format_level(&node), OLDEST_FORMAT);
    assert_eq!(content(&cluster, ""), recorded["content"]);
    expire(&cluster, "gap-idle");
    cluster.produce_many("gap-idle", 1, 1, 8, json!({}));
    for topic in GAPS {
        assert_continues(&cluster, topic, GAP_START + 1, GAP_END);
    }
    node.check_healthy();
}

fn populate_gaps(source: &Cluster, tool: &Tool<'_>) {
    tool.json(&format!("create gaps --source {}", tool.source));
    for topic in GAPS {
        fill(source, topic);
        tool.json(&format!("add gaps {topic}"));
        tool.node.await_caught_up(source, topic, 1, SETTLE_LIMIT);
    }
    tool.json("failover gaps --all --offset-gap 1000 --yes");
    let cluster = tool.node.cluster();
    cluster.produce_many("gap-written", 1, 2, 8, json!({}));
    expire(&cluster, "gap-expired");
}

/// Returns the time of a restore point, and the content at that time.
fn populate_archive(source: &Cluster, tool: &Tool<'_>) -> (i64, Value) {
    let cluster = tool.node.cluster();
    for topic in ARCHIVED {
        source.create_topic(topic, 1, json!({"retention.ms": "-1", "segment.ms": "1"}));
        three_transactions(source, topic, topic);
    }
    let offset = json!({"group": "readers", "topic": "tiered", "offset": 2});
    source.call("commit_offset", offset);
    tool.json(&format!(
        "create m --source {} {MIRROR_CONFIGS}",
        tool.source
    ));
    tool.json("add m deleted tiered");
    let tiering = json!({"remote.storage.enable": "true", "local.retention.bytes": "1"});
    cluster.call("alter_topic", json!({"topic": "tiered", "set": tiering}));
    let await_copy = || {
        wait::until(SETTLE_LIMIT, "the copy is complete", || {
            let copy = content(&cluster, "");
            (copy == content(source, ""))
                .then(|| copy.clone())
                .ok_or(copy.to_string())
        })
    };
    let at_point = await_copy();
    let point_ms = next_point(&cluster.bootstrap);

    let end = source.end_offset("deleted", 0);
    for topic in ARCHIVED {
        source.produce_many(topic, 1, 1, 8, json!({}));
    }
    source.call("delete_records", json!({"topic": "deleted", "before": end}));
    await_copy();
    await_uploaded(&cluster.bootstrap, point_ms + 1);
    let first = tool
        .node
        .partition_dir("tiered", 0)
        .join("00000000000000000000.log");
    wait::until(SETTLE_LIMIT, "the first segment is only remote", || {
        (!first.exists()).then_some(()).ok_or(String::new())
    });
    (point_ms, at_point)
}

#[test]
#[ignore = "rewrites the bucket of tests/releases/$TARN_TEST_RELEASE with TARN_TEST_FORMER_BIN"]
fn record() {
    let release = fixtures::release_to_record();
    let bucket = Scratch::new("bucket");
    fs::create_dir(bucket.path().join("data")).unwrap();
    let source = start_former(Scratch::new("source"), &[]);
    let mut node = start_former(Scratch::new("standby"), &settings(&bucket).pairs());
    let mut recorded = json!({"source": source.bootstrap()});
    let former = Tool {
        program: former_program(),
        ..tool(&node, &recorded)
    };
    populate_gaps(&source.cluster(), &former);
    let (point_ms, at_point) = populate_archive(&source.cluster(), &former);
    keep_history(&node);
    node.kill();
    fixtures::archive(&release, "bucket-standby", node.dir());
    fixtures::archive(&release, "bucket", bucket.path());

    let standby = unpack(&release, "bucket-standby");
    let node = start_former(standby, &without_source(&bucket).pairs());
    let former = Tool {
        program: former_program(),
        ..tool(&node, &recorded)
    };
    let restore = format!("restore m --all --to {}", time_text(point_ms));
    let preview = format!("{restore} --dry-run");
    wait::until(SETTLE_LIMIT, "the archive is loaded", || {
        let output = former.run(&preview);
        (output.code == 0).then_some(()).ok_or(output.stdout)
    });
    recorded["atPoint"] = at_point;
    recorded["content"] = content(&node.cluster(), "");
    recorded["queries"] = former.record(&[&preview, "failover gaps --all --yes"]);
    recorded["changes"] = former.record(&[&restore, "failover m tiered --offset-gap 1000 --yes"]);
    recorded["tieredEnd"] = node.cluster().end_offset("tiered", 0).into();
    fixtures::write_json(&release, "bucket", &recorded);
}
