//! Objects and brokers that go away while they have a part of the archive.

use std::fs;
use std::process::Command;

use serde_json::json;
use tarn_tests::cluster::{SETTLE_LIMIT, TarnCluster};
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Scratch};
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{self, Tarn};
use tarn_tests::wait;

use super::{
    ARCHIVE, await_output, await_start, await_uploaded, delete_records, directory_bucket, files,
    next_point, points, quick, succeeds, time_text,
};
use crate::fixture::{SOON, sample_topic, unique};

#[test]
fn an_audit_uploads_lost_objects_and_points_again() {
    let kafka = Kafka::shared();
    let topic = sample_topic(kafka, "t", 1, 10);
    let bucket = Scratch::new("bucket");
    let settings = directory_bucket(bucket.path()).set("archive.upload.interval.ms", 100);
    let mut tarn = Tarn::start_with(&settings.pairs());
    let at = &tarn.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {ARCHIVE}", kafka.bootstrap()),
    );
    succeeds(at, &format!("add m {topic}"));
    tarn.await_caught_up(&kafka.cluster(), &topic, 1, SOON);
    let earlier_ms = next_point(at);
    kafka
        .cluster()
        .produce(&topic, json!([{"value": "last"}]), json!({}));
    await_uploaded(at, earlier_ms + 1);
    let with_extension = |extension: &str| {
        let mut found = files(bucket.path());
        found.retain(|path| path.extension().is_some_and(|found| found == extension));
        found
    };
    wait::until(SOON, "the garbage is deleted", || {
        let newest = with_extension("log")
            .pop()
            .and_then(|path| fs::read(path).ok());
        let is_uploaded = newest.is_some_and(|bytes| bytes.ends_with(b"last\0"));
        let manifests = with_extension("manifest");
        (is_uploaded && manifests.len() == 1)
            .then_some(())
            .ok_or(format!("{manifests:?}"))
    });

    let lost = ["log", "point"].map(|extension| with_extension(extension).pop().unwrap());
    let content = || lost.each_ref().map(|path| fs::read(path).ok());
    let expected = content();
    lost.iter().for_each(|path| fs::remove_file(path).unwrap());
    wait::until(2 * SOON, "both are uploaded again", || {
        (content() == expected)
            .then_some(())
            .ok_or(format!("{:?}", files(bucket.path())))
    });
    tarn.check_healthy();
}

#[test]
fn a_drain_moves_the_only_archive_and_lost_points_are_not_listed() {
    let source = Kafka::shared().cluster();
    let topic = &unique("t");
    let mut nodes = TarnCluster::start_separate(2, 1, |_| {
        quick(Settings::default())
            .set("mirror.state.topic.replication.factor", 1)
            .set("offsets.topic.replication.factor", 1)
            .set("min.insync.replicas", 1)
    });
    source.create_topic(topic, 1, json!({"segment.bytes": "5000000"}));
    source.produce_many(topic, 1, 6_000, 1_000, json!({}));
    let expected = source.consume(topic, 0, true);
    let at = &nodes.bootstrap();
    succeeds(
        at,
        &format!("create m --source {} {ARCHIVE}", source.bootstrap),
    );
    succeeds(at, &format!("add m {topic} --replication-factor 1"));
    let drained = nodes.leader(topic, 0);
    let staying = 3 - drained;
    nodes.node(drained).await_caught_up(&source, topic, 1, SOON);
    let point_ms = next_point(at);
    delete_records(&source, topic, 0, 5_900);
    await_start(&nodes.cluster(), topic, 0, 5_900);

    let mut drain = Command::new(tarn::program());
    drain.args(["cluster", "drain", &drained.to_string(), "--yes", "-b", at]);
    let output = process::run(drain, 2 * SETTLE_LIMIT).unwrap();
    assert_eq!(output.code, 0, "{output:?}");
    nodes.node(drained).stop();
    let node = nodes.node(staying);
    let at = &node.bootstrap();
    node.stop();
    node.restart();
    assert!(points(at).contains(&point_ms));
    succeeds(
        at,
        &format!("restore m {topic} --to {}", time_text(point_ms)),
    );
    assert!(node.cluster().consume(&format!("restore.{topic}"), 0, true) == expected);

    node.stop();
    for entry in fs::read_dir(node.dir().join("data/archive/m"))
        .unwrap()
        .flatten()
    {
        if entry.file_name().to_string_lossy().contains('@') {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    node.restart();
    await_output(at, "restore m --list --json", "no running broker has");
    let later_ms = next_point(at);
    let first_ms = points(at)[0];
    assert!(point_ms < first_ms && first_ms <= later_ms);
    succeeds(
        at,
        &format!(
            "restore m {topic} --to {} --prefix later.",
            time_text(first_ms)
        ),
    );
}
